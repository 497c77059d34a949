import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  admitFollower,
  commonEnd,
  handleReplicaFetch,
  hwmAtStart,
  isTransferDone,
  type ReplicaFetch,
  startTransfer,
} from '../../../../src/engine/core/replication/partition-leader.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import { newTestLog } from '../../log/log-fixtures.ts';
import { append, replicaOf } from './partition-fixtures.ts';

const EPOCH = 5;

function fetch(change: Partial<ReplicaFetch> = {}): ReplicaFetch {
  return { id: 4, epoch: EPOCH, leo: 0, lastEpoch: undefined, ...change };
}

test('a follower can read from its LEO on, up to the end of the leader’s log', () => {
  const { replica } = replicaOf({ epoch: EPOCH, records: 3 });
  for (const leo of [0, 1, 3])
    assert.equal(handleReplicaFetch(replica, fetch({ leo })), { error: 'NONE', logStart: 0, logEnd: 3 });
});

test('a fetch with an older leader epoch is fenced, one with a newer epoch has to wait', () => {
  const { replica } = replicaOf({ epoch: EPOCH, records: 3 });
  assert.is(handleReplicaFetch(replica, fetch({ epoch: EPOCH - 1 })).error, 'FENCED_LEADER_EPOCH');
  assert.is(handleReplicaFetch(replica, fetch({ epoch: EPOCH + 1 })).error, 'UNKNOWN_LEADER_EPOCH');
});

test('neither a follower nor a replica with a failed disk responds to fetches', () => {
  assert.is(handleReplicaFetch(undefined, fetch()).error, 'NOT_LEADER_OR_FOLLOWER');
  assert.is(
    handleReplicaFetch(replicaOf({ epoch: EPOCH, brokerId: 2 }).replica, fetch()).error,
    'NOT_LEADER_OR_FOLLOWER',
  );
  const { replica } = replicaOf({ epoch: EPOCH, records: 3 });
  replica.becomeOffline();
  assert.is(handleReplicaFetch(replica, fetch()).error, 'KAFKA_STORAGE_ERROR');
});

test('a fetch below the log start or above the log end is out of range', () => {
  const { replica, log } = replicaOf({ epoch: EPOCH });
  log.restartAt(10);
  append(log, EPOCH, 2);
  const outside = { error: 'OFFSET_OUT_OF_RANGE', logStart: 10, logEnd: 12 };
  assert.equal(handleReplicaFetch(replica, fetch({ leo: 9 })), outside);
  assert.equal(handleReplicaFetch(replica, fetch({ leo: 13 })), outside);
  assert.is(handleReplicaFetch(replica, fetch({ leo: 10 })).error, 'NONE');
});

test('a follower with more of an epoch than its leader learns where that epoch ended', () => {
  const { replica, log } = replicaOf({ epoch: EPOCH });
  append(log, 1, 4);
  append(log, 3, 2);
  const first = handleReplicaFetch(replica, fetch({ leo: 9, lastEpoch: 1 }));
  assert.is(first.error, 'DIVERGED');
  assert.equal(first.epochEnd, { epoch: 1, endOffset: 4 });
  // The leader does not know the epoch, so it responds with the one before.
  const unknown = handleReplicaFetch(replica, fetch({ leo: 5, lastEpoch: 2 }));
  assert.is(unknown.error, 'DIVERGED');
  assert.equal(unknown.epochEnd, { epoch: 1, endOffset: 4 });
  assert.is(handleReplicaFetch(replica, fetch({ leo: 4, lastEpoch: 1 })).error, 'NONE');
  assert.is(handleReplicaFetch(replica, fetch({ leo: 5, lastEpoch: 3 })).error, 'NONE');
  // A log without any epoch is empty, so it cannot diverge.
  assert.is(handleReplicaFetch(replica, fetch({ leo: 0, lastEpoch: -1 })).error, 'NONE');
});

test('a leader’s log has the new epoch before any record, and followers can fetch by it', () => {
  const { replica, log } = replicaOf({ epoch: EPOCH });
  append(log, 1, 4);
  replica.beginLeaderEpoch(4);
  assert.is(log.lastEpoch, EPOCH);
  assert.equal(log.endOfEpoch(EPOCH), { epoch: EPOCH, endOffset: 4 });
  assert.is(log.committed, 4);
  assert.is(handleReplicaFetch(replica, fetch({ leo: 4, lastEpoch: 1 })).error, 'NONE');
  assert.is(handleReplicaFetch(replica, fetch({ leo: 4, lastEpoch: EPOCH })).error, 'NONE');
  assert.is(handleReplicaFetch(replica, fetch({ leo: 6, lastEpoch: 1 })).error, 'DIVERGED');
});

test('the HWM waits for an admitted follower until the next announcement of the ISR', () => {
  const { replica } = replicaOf({ epoch: EPOCH, records: 3, isr: [1, 2] });
  const leos: Record<number, number> = { 2: 3, 3: 1 };
  const leoOf = (broker: number): number => leos[broker];
  assert.is(replica.committable(leoOf), 3);
  replica.raiseHwm(1);
  assert.is(admitFollower(replica, EPOCH, 3, 1), true);
  assert.is(replica.committable(leoOf), 1);
  assert.equal(replica.info.isr, [1, 2]);
  leos[3] = 2;
  assert.is(replica.committable(leoOf), 2);
  replica.update(replica.info);
  assert.is(replica.committable(leoOf), 3);
});

test('an admitted follower does not count for min.insync.replicas until the larger ISR is committed', () => {
  const { replica } = replicaOf({ epoch: EPOCH, isr: [1], config: { 'min.insync.replicas': 2 } });
  assert.is(admitFollower(replica, EPOCH, 2, 0), true);
  assert.is(replica.hasMinIsr, false);
  replica.update({ ...replica.info, isr: [1, 2] });
  assert.is(replica.hasMinIsr, true);
});

test('a leader admits no follower below its HWM, or without an LEO in the same epoch', () => {
  const { replica } = replicaOf({ epoch: EPOCH, records: 3, isr: [1] });
  replica.raiseHwm(3);
  for (const leo of [-1, 0, 2]) assert.is(admitFollower(replica, EPOCH, 2, leo), false);
  assert.is(admitFollower(replica, EPOCH - 1, 2, 3), false);
  assert.is(admitFollower(replica, EPOCH + 1, 2, 3), false);
  assert.is(replica.isAwaited(2), false);
  const follower = replicaOf({ epoch: EPOCH, brokerId: 2 }).replica;
  assert.is(admitFollower(follower, EPOCH, 3, 3), false);
  replica.becomeOffline();
  assert.is(admitFollower(replica, EPOCH, 2, 3), false);
});

test('a leader admits no broker without a replica, since its lag would never be checked', () => {
  const { replica } = replicaOf({ epoch: EPOCH, records: 3, isr: [1, 2] });
  replica.update({ ...replica.info, replicas: [1, 2] });
  assert.is(admitFollower(replica, EPOCH, 3, 3), false);
  assert.is(replica.isAwaited(3), false);
});

test('a leader admits no follower that lacks records from before its epoch', () => {
  const { replica, log } = replicaOf({ epoch: EPOCH, isr: [1] });
  append(log, 1, 4);
  replica.beginLeaderEpoch(1);
  append(log, EPOCH, 2);
  for (const leo of [1, 3]) assert.is(admitFollower(replica, EPOCH, 2, leo), false);
  assert.is(replica.isAwaited(2), false);
  assert.is(admitFollower(replica, EPOCH, 2, 4), true);
});

test('with replica.lag.max.messages a follower returns to the ISR within half of it', () => {
  const config = { 'replica.lag.max.messages': 4 };
  const { replica } = replicaOf({ epoch: EPOCH, records: 10, isr: [1], config });
  assert.is(admitFollower(replica, EPOCH, 2, 7), false);
  assert.is(admitFollower(replica, EPOCH, 2, 8), true);
});

test('a start commits what the whole ISR has, and never less than the saved HWM', () => {
  const { replica, log } = replicaOf({ epoch: EPOCH });
  append(log, 4, 6);
  assert.is(
    hwmAtStart(replica, [
      { leo: 6, lastEpoch: 4 },
      { leo: 5, lastEpoch: 4 },
    ]),
    5,
  );
  assert.is(hwmAtStart(replica, [{ leo: 9, lastEpoch: 3 }]), 0);
  replica.raiseHwm(2);
  assert.is(hwmAtStart(replica, [{ leo: 1, lastEpoch: 4 }]), 2);
});

test('a start commits what too few in-sync replicas have, unless another replica may lead', () => {
  const config = { 'min.insync.replicas': 2 };
  const alone = replicaOf({ epoch: EPOCH, isr: [1], config, records: 3 }).replica;
  assert.is(hwmAtStart(alone, []), 3);
  const watched = replicaOf({ epoch: EPOCH, isr: [1], eligible: [2], config, records: 3 }).replica;
  assert.is(hwmAtStart(watched, []), 0);
});

test('two logs agree up to where the newest epoch that both know ended first', () => {
  const log = { endOfEpoch: (epoch: number) => ({ epoch: Math.min(epoch, 4), endOffset: 50 }) };
  assert.is(commonEnd(log, { leo: 60, lastEpoch: 4 }), 50);
  assert.is(commonEnd(log, { leo: 40, lastEpoch: 3 }), 40);
  assert.is(commonEnd(log, { leo: 40, lastEpoch: 5 }), 0);
  assert.equal(newTestLog().endOfEpoch(3).epoch, -1);
});

test('a leader transfers leadership in a later epoch only, and until the next one has all that it had then', () => {
  const { replica, log } = replicaOf({ epoch: EPOCH, records: 3 });
  const next = { ...replica.info, leader: 2, epoch: EPOCH + 1 };
  assert.is(startTransfer(replica, { ...next, epoch: EPOCH }), false);
  assert.is(startTransfer(replicaOf({ epoch: EPOCH, brokerId: 3 }).replica, next), false);
  assert.is(startTransfer(replica, next), true);
  append(log, EPOCH);
  const leos = new Map([
    [2, 2],
    [3, 4],
  ]);
  const leoOf = (broker: number): number => leos.get(broker) ?? -1;
  assert.is(isTransferDone(replica, leoOf), false);
  leos.set(2, 3);
  assert.is(isTransferDone(replica, leoOf), true);
});

test('a leadership transfer ends with the next announcement, or with the disk', () => {
  for (const end of [
    (replica: Replica) => replica.update(replica.info),
    (replica: Replica) => replica.becomeOffline(),
  ]) {
    const { replica } = replicaOf({ epoch: EPOCH, records: 3 });
    startTransfer(replica, { ...replica.info, leader: 2, epoch: EPOCH + 1 });
    end(replica);
    assert.is(
      isTransferDone(replica, () => -1),
      true,
    );
  }
});

test.run();
