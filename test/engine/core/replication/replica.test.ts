import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { PartitionInfo, PartitionLog } from '../../../../src/engine/common/types.ts';
import { Replica } from '../../../../src/engine/core/replication/replica.ts';
import * as fc from '../../../tools/fast-check.ts';
import { replicaOf as withLog } from './partition-fixtures.ts';

/** A log that has nothing but its ends. */
interface Ends {
  logStart: number;
  written: number;
  readonly leo: number;
}

function settle(replica: Replica, log: Ends, end: number): void {
  log.written = end;
  replica.markStored(end);
}

interface ReplicaOptions {
  readonly replicas?: readonly number[];
  readonly isr?: readonly number[];
  readonly leader?: number;
  readonly brokerId?: number;
  readonly minInsync?: number;
}

function replicaOf(options: ReplicaOptions = {}): { replica: Replica; log: Ends } {
  const { replicas = [1, 2, 3], isr = replicas, leader = 1, brokerId = leader, minInsync = 1 } = options;
  const info: PartitionInfo = { id: 4, topic: 't', partition: 0, replicas, isr, leader, epoch: 0 };
  const log: Ends = {
    logStart: 0,
    written: 0,
    get leo() {
      return this.written;
    },
  };
  const config = topicConfig({ 'min.insync.replicas': minInsync });
  return { replica: new Replica(info, config, log as unknown as PartitionLog, brokerId), log };
}

/** Returns followers' LEOs. Throws for a broker whose LEO must not be read. */
function leosOf(leos: Record<number, number>): (broker: number, partition: number) => number {
  return (broker, partition) => {
    assert.is(partition, 4);
    const leo = leos[broker];
    if (leo === undefined) throw new Error(`The LEO of broker ${broker} must not be read.`);
    return leo;
  };
}

test('only the leader of a partition leads', () => {
  assert.is(replicaOf({ leader: 2, brokerId: 2 }).replica.isLeader, true);
  assert.is(replicaOf({ leader: 2, brokerId: 3 }).replica.isLeader, false);
});

test('the HWM is an exclusive end: the first offset that is not committed', () => {
  const { replica, log } = replicaOf();
  settle(replica, log, 1);
  assert.is(replica.committable(leosOf({ 2: 0, 3: 1 })), 0);
  assert.is(replica.committable(leosOf({ 2: 1, 3: 1 })), 1);
});

test('a commit does not wait for replicas outside the ISR', () => {
  const { replica, log } = replicaOf({ isr: [1, 3] });
  settle(replica, log, 9);
  assert.is(replica.committable(leosOf({ 3: 7 })), 7);
});

test('nothing is committed while the ISR is smaller than min.insync.replicas', () => {
  const { replica, log } = replicaOf({ isr: [1], minInsync: 2 });
  settle(replica, log, 9);
  assert.is(replica.committable(leosOf({})), 0);
});

test('a leader alone in its ISR commits what it has, if min.insync.replicas allows it', () => {
  const { replica, log } = replicaOf({ isr: [1], minInsync: 1 });
  settle(replica, log, 9);
  assert.is(replica.committable(leosOf({})), 9);
});

test('a commit waits for the leader itself if its own log is behind', () => {
  const { replica, log } = replicaOf();
  settle(replica, log, 3);
  assert.is(replica.committable(leosOf({ 2: 5, 3: 6 })), 3);
});

test('the HWM never goes back, and never rises above the LEO of an ISR member', () => {
  const leos = fc.record({
    more: fc.integer({ min: 0, max: 5 }),
    second: fc.integer({ min: 0, max: 20 }),
    third: fc.integer({ min: 0, max: 20 }),
  });
  const isr = fc.constantFrom([1], [1, 2], [1, 3], [1, 2, 3], [3, 2, 1]);
  fc.assert(
    fc.property(isr, fc.integer({ min: 1, max: 4 }), fc.array(leos), (members, minInsync, states) => {
      const { replica, log } = replicaOf({ isr: members, minInsync });
      for (const { more, second, third } of states) {
        const own = replica.storedEnd + more;
        settle(replica, log, own);
        const all: Record<number, number> = { 1: own, 2: second, 3: third };
        const hwm = replica.committable((broker) => all[broker]);
        assert.ok(hwm >= replica.hwm);
        if (members.length < minInsync) assert.is(hwm, 0);
        else if (hwm > replica.hwm) assert.is(hwm, Math.min(...members.map((member) => all[member])));
        replica.raiseHwm(hwm);
      }
    }),
  );
});

test('only the durable part of the leader’s log counts for the HWM', () => {
  const { replica, log } = replicaOf();
  log.written = 9;
  assert.is(replica.committable(leosOf({ 2: 9, 3: 9 })), 0);
  replica.markStored(4);
  assert.is(replica.committable(leosOf({ 2: 9, 3: 9 })), 4);
});

test('the stored end cannot be moved back, or beyond what is written', () => {
  const { replica, log } = replicaOf();
  settle(replica, log, 9);
  assert.throws(() => replica.markStored(8));
  assert.throws(() => replica.markStored(10));
  assert.is(replica.storedEnd, 9);
});

test('the stored end follows a log that is truncated or begins elsewhere', () => {
  const { replica, log } = replicaOf();
  settle(replica, log, 9);
  log.written = 5;
  replica.onTruncated();
  assert.is(replica.storedEnd, 5);
  log.logStart = 20;
  log.written = 20;
  replica.onTruncated();
  assert.is(replica.storedEnd, 20);
  assert.is(replica.truncations, 2);
});

test('the HWM cannot be lowered, or raised beyond the LEO', () => {
  const { replica, log } = replicaOf();
  settle(replica, log, 9);
  replica.raiseHwm(5);
  assert.throws(() => replica.raiseHwm(4));
  assert.throws(() => replica.raiseHwm(10));
  assert.equal([replica.hwm, replica.log.committed], [5, 5]);
});

test('a follower’s HWM stays within its log, and does not fall to that of a new leader', () => {
  const { replica, log } = replicaOf({ brokerId: 2 });
  settle(replica, log, 9);
  replica.followHwm(20);
  assert.equal([replica.hwm, replica.log.committed], [9, 20]);
  replica.followHwm(4);
  assert.equal([replica.hwm, replica.log.committed], [9, 9]);
});

test('the HWM falls as far as the log is cut back', () => {
  const { replica, log } = replicaOf({ brokerId: 2 });
  settle(replica, log, 9);
  replica.followHwm(7);
  for (const [end, hwm] of [
    [8, 7],
    [5, 5],
  ]) {
    log.written = end;
    replica.onTruncated();
    assert.equal([replica.hwm, replica.log.committed], [hwm, hwm]);
  }
});

test('a follower makes none of a leader’s transitions, and a leader deletes only committed records', () => {
  const { replica, log } = withLog({ brokerId: 2, records: 3 });
  replica.followHwm(2);
  assert.throws(() => replica.beginLeaderEpoch(2));
  assert.throws(() => replica.transferTo(3));
  assert.throws(() => replica.deleteBefore(1));
  replica.update({ ...replica.info, leader: 2, epoch: 1 });
  replica.beginLeaderEpoch(2);
  assert.throws(() => replica.deleteBefore(3));
  replica.deleteBefore(2);
  assert.equal([log.logStart, replica.deletedTo, replica.leaderEpochStart], [2, 2, 3]);
});

test('only a verified log joins the ring', () => {
  const { replica } = replicaOf({ brokerId: 2 });
  replica.switchSource('unverified');
  assert.throws(() => replica.switchSource('ring'));
  replica.switchSource('log');
  replica.switchSource('ring');
  assert.is(replica.source, 'ring');
});

test.run();
