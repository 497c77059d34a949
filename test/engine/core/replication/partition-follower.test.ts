// The decisions of leader and follower, connected by nothing but the test: no ports, rings or threads.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { PartitionInfo } from '../../../../src/engine/common/types.ts';
import {
  checkFrame,
  handleFetchResponse,
  type LogResponse,
  replicaFetchOf,
  retryAfterMs,
  roleChange,
} from '../../../../src/engine/core/replication/partition-follower.ts';
import {
  admitFollower,
  handleReplicaFetch,
  type ReplicaFetch,
  type ReplicaFetchError,
} from '../../../../src/engine/core/replication/partition-leader.ts';
import { Replica } from '../../../../src/engine/core/replication/replica.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import * as fc from '../../../tools/fast-check.ts';
import { isQuick } from '../../../tools/quick.ts';
import { openTestLog } from '../../log/log-fixtures.ts';
import { append, batchesOf, copyFrom, replicaOf } from './partition-fixtures.ts';

const info: PartitionInfo = {
  id: 4,
  topic: 't',
  partition: 0,
  replicas: [1, 2, 3],
  isr: [1, 2, 3],
  leader: 1,
  epoch: 5,
};

function responseTo(leader: Replica | undefined, fetch: ReplicaFetch): LogResponse {
  return { epoch: fetch.epoch, leo: fetch.leo, ...handleReplicaFetch(leader, fetch) };
}

function unproven(epoch: number): { replica: Replica; log: ReturnType<typeof replicaOf>['log'] } {
  const follower = replicaOf({ epoch, brokerId: 2 });
  follower.replica.switchSource('unverified');
  return follower;
}

test('an announcement of an earlier leader epoch changes nothing', () => {
  assert.is(roleChange(info, { ...info, epoch: 4, leader: 2 }, 2), 'outdated');
  assert.is(roleChange(info, { ...info, isr: [1] }, 1), 'same epoch');
  assert.is(roleChange(info, { ...info, isr: [1] }, 2), 'same epoch');
  assert.is(roleChange(info, { ...info, epoch: 6 }, 1), 'leads');
  assert.is(roleChange(info, { ...info, epoch: 6, leader: 2 }, 2), 'leads');
  assert.is(roleChange(info, { ...info, epoch: 6, leader: 2 }, 1), 'follows');
  assert.is(roleChange(info, { ...info, epoch: 6, leader: -1 }, 1), 'follows');
  // A replica that has just been opened has no leader yet, in whatever epoch.
  assert.is(roleChange({ ...info, leader: -1 }, info, 2), 'follows');
});

test('an older ISR does not replace a newer one', () => {
  const newer = { ...info, isr: [1], partitionEpoch: 4 };
  assert.is(roleChange(newer, { ...info, partitionEpoch: 3 }, 1), 'outdated');
  assert.is(roleChange(newer, newer, 1), 'same epoch');
});

test('a broker that leaves a partition and returns follows anew', () => {
  const away = { ...info, replicas: [1] };
  assert.is(roleChange(info, away, 2), 'leaves');
  assert.is(roleChange(info, { ...away, epoch: 6 }, 2), 'leaves');
  assert.is(roleChange(away, info, 2), 'follows');
});

test('with every new epoch a follower compares its log, even if the leader stays the same', () => {
  assert.is(roleChange(info, { ...info, epoch: 6 }, 2), 'follows');
  const { replica, log } = replicaOf({ epoch: 5, brokerId: 2 });
  append(log, 5, 2);
  assert.is(replicaFetchOf(replica).lastEpoch, undefined);
  replica.switchSource('unverified');
  assert.equal(replicaFetchOf(replica), { id: 4, epoch: 5, leo: 2, lastEpoch: 5 });
});

test('a follower ignores responses for another epoch, log or leader, and late ones', () => {
  const { replica: leader } = replicaOf({ epoch: 5, records: 3 });
  const { replica, log } = unproven(5);
  const response = responseTo(leader, replicaFetchOf(replica));
  assert.is(handleFetchResponse(replica, 3, response), 'ignore');
  assert.is(handleFetchResponse(replica, 1, { ...response, epoch: 4 }), 'ignore');
  assert.is(handleFetchResponse(replica, 1, { ...response, leo: 1 }), 'ignore');
  assert.is(replica.source, 'unverified');
  append(log, 5, 1);
  assert.is(handleFetchResponse(replica, 1, response), 'ignore');
  replica.switchSource('log');
  replica.switchSource('ring');
  assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'ignore');
});

test('a follower truncates its log to where it diverges by epoch, and not to the HWM', () => {
  const { replica: leader, log: theirs } = replicaOf({ epoch: 5 });
  const { replica, log: ours } = unproven(5);
  append(theirs, 1, 4);
  copyFrom(theirs, ours, 3);
  append(ours, 2, 3);
  append(ours, 3, 3);
  append(theirs, 4, 2);
  leader.beginLeaderEpoch(3);
  assert.is(replica.hwm, 0, 'this follower does not know of any commit');
  const steps: string[] = [];
  for (let step = ''; step !== 'append'; steps.push(step))
    step = handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica)));
  assert.is(ours.leo, 3);
  assert.is(ours.lastEpoch, 1);
  assert.is(replica.source, 'log');
  assert.ok(steps.length <= 4, steps.join());
  assert.ok(batchesOf(ours).every((batch, n) => batch.equals(batchesOf(theirs)[n])));
});

test('a truncation that fails halfway leaves neither the HWM nor the stored end above the LEO', () => {
  const { replica: leader, log: theirs } = replicaOf({ epoch: 5 });
  append(theirs, 1, 2);
  leader.beginLeaderEpoch(2);
  const { replica, log } = unproven(5);
  append(log, 1, 6);
  replica.markStored(6);
  replica.followHwm(6);
  // The later segments are gone when the one with the new end turns out to be corrupt.
  const truncateTo = log.truncateTo.bind(log);
  log.truncateTo = () => {
    truncateTo(4);
    throw new CorruptSegmentError('segment', 0, 'a flipped bit');
  };
  assert.throws(() => handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))));
  assert.equal([log.leo, replica.hwm, replica.storedEnd], [4, 4, 4]);
});

test('a follower below the leader’s log start empties its log and begins there', () => {
  const { replica: leader, log: theirs } = replicaOf({ epoch: 5 });
  theirs.restartAt(20);
  append(theirs, 5, 2);
  const { replica, log } = replicaOf({ epoch: 5, brokerId: 2 });
  append(log, 5, 3);
  replica.switchSource('log');
  replica.raiseHwm(3);
  assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'restarted');
  assert.equal([log.logStart, log.leo, replica.storedEnd, replica.hwm], [20, 20, 20, 3]);
  assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'append');
});

test('a follower whose epochs the leader has deleted moves to the leader’s log start in one step', () => {
  const { replica: leader, log: theirs } = replicaOf({ epoch: 5 });
  const { replica, log } = replicaOf({ epoch: 5, brokerId: 2 });
  append(theirs, 4, 3);
  copyFrom(theirs, log, 3);
  leader.beginLeaderEpoch(3);
  theirs.deleteBefore(3);
  replica.switchSource('unverified');
  assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'restarted');
  assert.equal([log.logStart, log.leo], [3, 3]);
});

test('a follower that has deleted beyond the point of divergence begins again at its leader’s log start', async () => {
  const { replica: leader, log: theirs } = replicaOf({ epoch: 5 });
  append(theirs, 4);
  leader.beginLeaderEpoch(1);
  append(theirs, 5, 5);
  const { disk, log: before } = await openTestLog();
  for (let n = 0; n < 4; n++) append(before, 4);
  const { log } = await openTestLog({ disk, logStart: 2 });
  const replica = new Replica(leader.info, leader.config, log, 2);
  replica.switchSource('unverified');
  for (let step = '', left = 5; step !== 'append' && left > 0; left--)
    step = handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica)));
  assert.equal([log.logStart, log.leo, replica.source], [0, 0, 'log']);
});

test('a follower with a longer log than its leader keeps what both share by epoch', () => {
  const { replica: leader, log: theirs } = replicaOf({ epoch: 5 });
  append(theirs, 4, 3);
  leader.beginLeaderEpoch(0);
  const { replica, log } = replicaOf({ epoch: 5, brokerId: 2 });
  copyFrom(theirs, log, 3);
  append(log, 4, 2);
  replica.switchSource('log');
  assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'refetch');
  assert.is(replica.source, 'unverified');
  assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'refetch');
  assert.is(log.leo, 3);
  assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'append');
});

test('an empty log that began elsewhere begins again where its new leader’s log begins', () => {
  const { replica: leader, log: theirs } = replicaOf({ epoch: 6, isr: [1] });
  append(theirs, 5, 50);
  leader.beginLeaderEpoch(50);
  for (const more of [0, 50]) {
    append(theirs, 6, more);
    const { replica, log } = replicaOf({ epoch: 6, isr: [1], brokerId: 2 });
    log.restartAt(more === 0 ? 100 : 70);
    replica.switchSource('unverified');
    assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'restarted');
    assert.equal([log.logStart, log.leo, replica.source], [0, 0, 'log']);
    assert.is(handleFetchResponse(replica, 1, responseTo(leader, replicaFetchOf(replica))), 'append');
    assert.is(admitFollower(leader, 6, 2, log.leo), false);
  }
});

test('a follower waits after a response without progress, each time longer, up to a second', () => {
  const { replica } = unproven(5);
  const rejections: ReplicaFetchError[] = [
    'FENCED_LEADER_EPOCH',
    'UNKNOWN_LEADER_EPOCH',
    'NOT_LEADER_OR_FOLLOWER',
    'KAFKA_STORAGE_ERROR',
    'NOT_READABLE',
  ];
  for (const error of rejections) {
    const response = { epoch: 5, leo: 0, logStart: 7, logEnd: 9, error };
    assert.is(handleFetchResponse(replica, 1, response), 'wait', error);
    assert.equal([replica.log.leo, replica.source], [0, 'unverified']);
  }
  const pauses = [1, 2, 3, 4, 50].map(retryAfterMs);
  assert.equal(pauses, [50, 100, 200, 400, 1_000]);
});

test('a follower takes a batch from the ring only at the end of its log and in its leader epoch', () => {
  const { replica } = replicaOf({ epoch: 5, brokerId: 2, records: 3 });
  assert.is(checkFrame(replica, 2, 5), 'known');
  assert.is(checkFrame(replica, 3, 5), 'next');
  assert.is(checkFrame(replica, 4, 5), 'out of order');
  assert.is(checkFrame(replica, 3, 4), 'out of order');
  assert.is(checkFrame(replica, 3, 6), 'out of order');
});

/** Three replicas of a partition. Announcements and messages arrive in random order and at random times. */
class Partition {
  readonly replicas = [1, 2, 3].map(
    (brokerId) => replicaOf({ epoch: 0, brokerId, config: { 'min.insync.replicas': 1 } }).replica,
  );
  /** The committed metadata. */
  info: PartitionInfo = { ...info, epoch: 0 };
  /** Every batch that was ever committed, by offset. */
  readonly committed: Buffer[] = [];
  /** Responses that have not arrived yet. */
  readonly #responses: { to: Replica; from: number; response: LogResponse; batches: Buffer[] }[] = [];

  constructor() {
    for (const replica of this.replicas) this.announce(replica.brokerId);
  }

  get(broker: number): Replica {
    return this.replicas[broker - 1];
  }

  /** A broker learns the committed metadata. */
  announce(broker: number): void {
    const replica = this.get(broker);
    const isFirst = replica.log.lastEpoch === -1 && this.info.epoch === 0;
    const change = roleChange(replica.info, this.info, broker);
    replica.update(this.info);
    if (change === 'leads' || (isFirst && broker === this.info.leader)) {
      replica.onTruncated();
      replica.beginLeaderEpoch(replica.hwm);
    } else if (change === 'follows') {
      replica.switchSource('unverified');
    }
  }

  /** Another ISR member becomes the leader and learns it first. */
  elect(broker: number): void {
    if (!this.info.isr.includes(broker)) return;
    this.info = { ...this.info, leader: broker, epoch: this.info.epoch + 1 };
    this.announce(broker);
  }

  /** A broker that takes itself for the leader appends a record. */
  append(broker: number): void {
    const replica = this.get(broker);
    if (!replica.isLeader) return;
    append(replica.log, replica.info.epoch);
    replica.markStored(replica.log.written);
  }

  /** A follower fetches from the broker that it takes for the leader. The response arrives later. */
  fetch(broker: number): void {
    const to = this.get(broker);
    const from = to.info.leader;
    if (from === broker) return;
    if (to.source === 'ring') to.switchSource('log');
    const fetch = replicaFetchOf(to);
    const leader = this.get(from);
    const response = responseTo(leader, fetch);
    const isGiven = response.error === 'NONE';
    const batches = isGiven ? batchesOf(leader.log).slice(fetch.leo, fetch.leo + 2) : [];
    this.#responses.push({ to, from, response, batches });
  }

  deliver(pick: number): void {
    if (this.#responses.length === 0) return;
    const [{ to, from, response, batches }] = this.#responses.splice(pick % this.#responses.length, 1);
    if (handleFetchResponse(to, from, response) !== 'append') return;
    for (const batch of batches) to.log.append(batch, 0, batch.length);
    to.log.flush();
    to.markStored(to.log.written);
  }

  /** The leader raises its HWM, by the LEOs that count in its epoch. */
  commit(broker: number): void {
    const leader = this.get(broker);
    if (!leader.isLeader) return;
    const hwm = leader.committable((id) => this.#leoIn(leader.info.epoch, id));
    assert.ok(hwm >= leader.hwm && hwm <= leader.log.leo);
    leader.raiseHwm(hwm);
    const batches = batchesOf(leader.log);
    for (let offset = 0; offset < hwm; offset++) {
      this.committed[offset] ??= batches[offset];
      assert.ok(this.committed[offset].equals(batches[offset]), `what is committed at ${offset} has changed`);
    }
  }

  /** A follower returns to the ISR. The leader waits for it at once, and learns of the new ISR later. */
  expand(broker: number): void {
    const leader = this.get(this.info.leader);
    if (this.info.isr.includes(broker) || leader.info.epoch !== this.info.epoch) return;
    const leo = this.#leoIn(this.info.epoch, broker);
    if (!admitFollower(leader, this.info.epoch, broker, leo)) return;
    this.info = {
      ...this.info,
      isr: this.info.replicas.filter((id) => id === broker || this.info.isr.includes(id)),
    };
  }

  /** A follower leaves the ISR. The leader waits for it until it learns of that. */
  shrink(broker: number): void {
    if (broker === this.info.leader) return;
    this.info = { ...this.info, isr: this.info.isr.filter((id) => id !== broker) };
  }

  #leoIn(epoch: number, broker: number): number {
    const replica = this.get(broker);
    return replica.info.epoch === epoch && replica.source !== 'unverified' ? replica.storedEnd : -1;
  }
}

const broker = fc.integer({ min: 1, max: 3 });
const act = fc.record({
  kind: fc.constantFrom(
    'append',
    'append',
    'fetch',
    'fetch',
    'fetch',
    'deliver',
    'deliver',
    'deliver',
    'commit',
    'commit',
    'elect',
    'announce',
    'shrink',
    'expand',
  ),
  broker,
  pick: fc.nat(7),
});

test('in any order of elections and messages, committed records are kept and replicas end up equal', () => {
  fc.assert(
    fc.property(fc.array(act, { minLength: 30, maxLength: 120 }), broker, (acts, last) => {
      const partition = new Partition();
      for (const { kind, broker: id, pick } of acts) {
        if (kind === 'deliver') partition.deliver(pick);
        else partition[kind](id);
      }
      // At the end one ISR member leads, every broker learns it, and every message arrives.
      const leader = partition.info.isr.includes(last) ? last : partition.info.isr[0];
      partition.elect(leader);
      for (const id of [1, 2, 3]) partition.announce(id);
      partition.append(leader);
      for (let round = 0; round < 200; round++) {
        for (const id of [1, 2, 3]) partition.fetch(id);
        for (let n = 0; n < 9; n++) partition.deliver(0);
      }
      for (const id of [1, 2, 3]) partition.expand(id);
      partition.commit(leader);
      const batches = batchesOf(partition.get(leader).log);
      assert.is(partition.committed.length, batches.length);
      for (const id of [1, 2, 3])
        assert.ok(Buffer.concat(batchesOf(partition.get(id).log)).equals(Buffer.concat(batches)));
    }),
    { numRuns: isQuick ? 20 : 120 },
  );
});

test.run();
