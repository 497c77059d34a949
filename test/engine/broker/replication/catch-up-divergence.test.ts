// Logs that diverged under different leaders. A follower drops, by epoch, what its new leader does not have.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { PartitionInfo, PartitionLog } from '../../../../src/engine/common/types.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import {
  nextOffset,
  readBaseOffset,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { stamp } from '../../../../src/engine/log/batch/stamp.ts';
import * as fc from '../../../tools/fast-check.ts';
import { isQuick } from '../../../tools/quick.ts';
import { encodeBatch } from '../../log/batch/record-batch-fixtures.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

let written = 0;

/** Appends two records that no other log has. `sequence`: the sequence number of an idempotent producer. */
function append(log: PartitionLog, epoch: number, sequence?: number): void {
  const value = new TextEncoder().encode(`${written++}`.padEnd(20));
  const producer = [9, 0, sequence ?? 0] as const;
  const batch = encodeBatch([{ value }, { value }], sequence === undefined ? {} : { producer });
  writeBaseOffset(batch, 0, log.leo);
  writeLeaderEpoch(batch, 0, epoch);
  stamp(batch, 0, log.stampSeed);
  log.append(batch, 0, batch.length);
  log.flush();
}

/** Copies the next batch from another log, as a follower does. */
function copyNext(from: PartitionLog, to: PartitionLog): void {
  const extent = from.read(to.leo, 1, from.leo);
  if (extent === undefined || readBaseOffset(extent.bytes, extent.from) !== to.leo) return;
  const batch = Uint8Array.prototype.slice.call(extent.bytes, extent.from, extent.to);
  to.append(batch, 0, batch.length);
  to.flush();
}

/** Where two logs diverge, found by comparing every batch. */
function partingOf(one: PartitionLog, other: PartitionLog): number {
  let offset = 0;
  while (offset < Math.min(one.leo, other.leo)) {
    const [mine, theirs] = [one, other].map((log) => {
      const { bytes, from, to } = log.read(offset, 1, log.leo) as NonNullable<
        ReturnType<PartitionLog['read']>
      >;
      return Buffer.from(Uint8Array.prototype.slice.call(bytes, from, to));
    });
    if (!mine.equals(theirs)) return offset;
    offset = nextOffset(mine, 0);
  }
  return offset;
}

/** Both replicas, with everything in their logs durable, as after opening them. */
function opened(brokers: Brokers, partition: number): Replica[] {
  const replicas = [1, 2].map((id) => brokers.replica(id, partition));
  for (const replica of replicas) {
    replica.onTruncated();
    replica.markStored(replica.log.written);
  }
  return replicas;
}

/** Begins an epoch as a start does: broker 1 leads, and knows where the follower's log ends. */
async function reopen(brokers: Brokers, partition: number, epoch: number): Promise<void> {
  const [leader, follower] = opened(brokers, partition);
  const info: PartitionInfo = { ...leader.info, leader: 1, epoch };
  const { leo, lastEpoch } = follower.log;
  const parting = partingOf(leader.log, follower.log);
  brokers.get(1).lead([{ info, followers: [{ leo, lastEpoch }] }]);
  assert.ok(leader.hwm <= parting, `HWM ${leader.hwm}, but the logs diverge at ${parting}`);
  await brokers.get(2).applyLeaderAndIsr([info]);
  await brokers.settle();
  assert.ok(brokers.isEqual(partition));
  assert.is(follower.log.leo, leader.log.leo);
  assert.is(follower.source, 'ring');
  assert.is(brokers.get(1).table.loadHwm(partition), leader.log.leo);
}

function logsOf(brokers: Brokers): { partition: number; logs: PartitionLog[] } {
  const first = { leader: -1, epoch: 0 };
  const partition = brokers.addPartition({}, { 1: first, 2: first });
  return { partition, logs: [1, 2].map((id) => brokers.replica(id, partition).log) };
}

test('a follower drops what only an old leader had', () =>
  withBrokers({}, async (brokers) => {
    const { partition, logs } = logsOf(brokers);
    const [leader, follower] = logs;
    for (let n = 0; n < 5; n++) append(leader, 1);
    for (let n = 0; n < 5; n++) copyNext(leader, follower);
    for (let n = 0; n < 4; n++) append(follower, 2);
    for (let n = 0; n < 2; n++) append(leader, 3);
    await reopen(brokers, partition, 4);
    assert.is(leader.leo, 14);
    brokers.append(partition, 3);
    await brokers.settle();
    assert.is(follower.leo, 17);
    assert.ok(brokers.isEqual(partition));
  }));

test('a longer log of an older epoch is truncated', () =>
  withBrokers({}, async (brokers) => {
    const { partition, logs } = logsOf(brokers);
    const [leader, follower] = logs;
    for (let n = 0; n < 3; n++) append(leader, 1);
    for (let n = 0; n < 2; n++) copyNext(leader, follower);
    for (let n = 0; n < 30; n++) append(follower, 2);
    await reopen(brokers, partition, 5);
    assert.is(follower.leo, 6);
  }));

test('an epoch without any batch does not make a follower fetch forever', () =>
  withBrokers({}, async (brokers) => {
    const { partition, logs } = logsOf(brokers);
    const [leader, follower] = logs;
    for (let n = 0; n < 3; n++) append(leader, 1);
    for (let n = 0; n < 3; n++) copyNext(leader, follower);
    follower.beginEpoch(7);
    const before = brokers.counters(2).catchUps;
    await reopen(brokers, partition, 8);
    assert.ok(brokers.counters(2).catchUps - before <= 3);
  }));

test('an empty log that begins elsewhere starts over, and gets the states of idempotent producers', () =>
  withBrokers({}, async (brokers) => {
    const { partition, logs } = logsOf(brokers);
    const [leader, follower] = logs;
    for (let n = 0; n < 5; n++) append(leader, 1, 2 * n);
    leader.committed = 10;
    leader.deleteBefore(4);
    follower.restartAt(7);
    const [replica] = opened(brokers, partition);
    const info: PartitionInfo = { ...replica.info, leader: 1, epoch: 2 };
    brokers.get(1).lead([{ info, followers: [{ leo: 7, lastEpoch: -1 }] }]);
    await brokers.get(2).applyLeaderAndIsr([info]);
    await brokers.settle();
    assert.equal([follower.logStart, follower.leo], [4, 10]);
    assert.ok(brokers.isEqual(partition));
    assert.ok(leader.producers.snapshotAt(4).length > 100);
    assert.equal(Buffer.from(follower.producers.snapshotAt(4)), Buffer.from(leader.producers.snapshotAt(4)));
  }));

test('a follower does not count for a commit before its log was compared with the leader’s', () =>
  withBrokers({}, async (brokers) => {
    const { partition, logs } = logsOf(brokers);
    const [leader, follower] = logs;
    append(leader, 1);
    for (let n = 0; n < 5; n++) append(follower, 2);
    for (let n = 0; n < 5; n++) append(leader, 3);
    const [replica] = opened(brokers, partition);
    const info: PartitionInfo = { ...replica.info, leader: 1, epoch: 4 };
    brokers.get(1).lead([{ info, followers: [{ leo: follower.leo, lastEpoch: follower.lastEpoch }] }]);
    const applied = brokers.get(2).applyLeaderAndIsr([info]);
    brokers.get(1).runOnce();
    assert.is(brokers.get(2).table.loadLeo(partition), 0);
    assert.is(brokers.get(1).table.loadHwm(partition), 0);
    await applied;
    await brokers.settle();
    assert.is(brokers.get(1).table.loadHwm(partition), 12);
    assert.ok(brokers.isEqual(partition));
  }));

test('the logs agree in the end, whatever leaders there were', async () => {
  const leaderEpoch = fc.record({
    leader: fc.nat(1),
    batches: fc.nat(4),
    copied: fc.nat(6),
    reaches: fc.boolean(),
  });
  await fc.assert(
    fc.asyncProperty(fc.array(leaderEpoch, { maxLength: 8 }), (assignments) =>
      withBrokers({}, async (brokers) => {
        const { partition, logs } = logsOf(brokers);
        for (const [index, { leader, batches, copied, reaches }] of assignments.entries()) {
          const [own, other] = leader === 0 ? logs : [logs[1], logs[0]];
          own.beginEpoch(index + 1);
          for (let n = 0; n < batches; n++) append(own, index + 1);
          // The other broker may have been down in this epoch.
          if (!reaches) continue;
          other.truncateTo(partingOf(own, other));
          for (let n = 0; n < copied; n++) copyNext(own, other);
        }
        await reopen(brokers, partition, assignments.length + 1);
      }),
    ),
    { numRuns: isQuick ? 20 : 150 },
  );
});

test.run();
