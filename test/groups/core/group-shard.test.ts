import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { GroupError } from '../../../src/groups/core/membership.ts';
import { GROUP, SESSION_MS, TestCoordinator } from './group-fixtures.ts';

const RETENTION_MS = 1_000_000;

test('a client that is no member commits offsets as long as the group has no members', () => {
  const coordinator = new TestCoordinator();
  assert.is(coordinator.commit(1).result, 'NONE');
  const [only] = coordinator.form(1);
  assert.is(coordinator.commit(2).result, 'UNKNOWN_MEMBER_ID');
  coordinator.leave(only);
  assert.is(coordinator.commit(3).result, 'NONE');
  assert.is(coordinator.commit(4, only, 0).result, 'UNKNOWN_MEMBER_ID');
  assert.is(coordinator.committed(), 3);
});

test('a member commits in its own generation only', () => {
  const coordinator = new TestCoordinator();
  const [only] = coordinator.form(1);
  const { generation } = coordinator.group;
  assert.is(coordinator.commit(1, only, generation).result, 'NONE');
  assert.is(coordinator.commit(2, only, generation - 1).result, 'ILLEGAL_GENERATION');
  assert.is(coordinator.commit(2, only, -1).result, 'ILLEGAL_GENERATION');
  assert.is(coordinator.commit(2, 'x', generation).result, 'UNKNOWN_MEMBER_ID');
  assert.is(coordinator.committed(), 1);
});

test('a member commits what it has read while a rebalance waits for it, and not once it has joined', () => {
  const coordinator = new TestCoordinator();
  const [first] = coordinator.form(1);
  coordinator.join();
  assert.is(coordinator.group.state, 'joining');
  assert.is(coordinator.commit(1, first, 1).result, 'NONE');
  coordinator.join({ memberId: first });
  assert.is(coordinator.group.state, 'syncing');
  assert.is(coordinator.commit(2, first, 2).result, 'REBALANCE_IN_PROGRESS');
  assert.is(coordinator.commit(2, first, 1).result, 'ILLEGAL_GENERATION');
  assert.is(coordinator.committed(), 1);
});

test('a member of a group that is gone cannot commit', () => {
  const coordinator = new TestCoordinator();
  assert.is(coordinator.commit(1, 'x', 3).result, 'GROUP_ID_NOT_FOUND');
});

test('a commit keeps the session of its member alive', () => {
  const coordinator = new TestCoordinator();
  const [only] = coordinator.form(1);
  coordinator.advance(SESSION_MS - 100);
  coordinator.commit(1, only, 1);
  coordinator.advance(SESSION_MS - 100);
  assert.is(coordinator.heartbeat(only), 'NONE');
});

test('an offset is acknowledged and visible once it is committed', () => {
  const coordinator = new TestCoordinator();
  coordinator.commitsAtOnce = false;
  const commit = coordinator.commit(1);
  assert.is(commit.result, undefined);
  assert.is(coordinator.committed(), undefined);
  coordinator.settle();
  assert.is(commit.result, 'NONE');
  assert.equal(coordinator.shard.offsets.committed(GROUP, 't', 0), {
    offset: 1,
    leaderEpoch: 3,
    metadata: 'm',
    committedAtMs: coordinator.nowMs,
  });
});

test('an offset that cannot be written leaves the last one in place', () => {
  const coordinator = new TestCoordinator();
  coordinator.commit(1);
  coordinator.commitsAtOnce = false;
  const commit = coordinator.commit(2);
  coordinator.settle('COORDINATOR_NOT_AVAILABLE');
  assert.is(commit.result, 'COORDINATOR_NOT_AVAILABLE');
  assert.is(coordinator.committed(), 1);
});

test('requests for a group that does not exist say so', () => {
  const coordinator = new TestCoordinator();
  assert.is(coordinator.heartbeat('x', 1), 'UNKNOWN_MEMBER_ID');
  assert.equal(coordinator.leave('x', 'x'), ['UNKNOWN_MEMBER_ID', 'UNKNOWN_MEMBER_ID']);
  assert.not(coordinator.shard.has(GROUP));
});

test('only a group without members can be deleted, and its offsets go with it', () => {
  const coordinator = new TestCoordinator();
  assert.is(coordinator.delete().result, 'GROUP_ID_NOT_FOUND');
  const [only] = coordinator.form(1);
  coordinator.commit(1, only, 1);
  assert.is(coordinator.delete().result, 'NON_EMPTY_GROUP');
  coordinator.leave(only);
  assert.is(coordinator.delete().result, 'NONE');
  for (let n = 0; n < 2; n++) {
    assert.not(coordinator.shard.has(GROUP));
    assert.is(coordinator.committed(), undefined);
    coordinator.failOver();
  }
});

test('a deletion includes the offsets that were being written before it', () => {
  const coordinator = new TestCoordinator();
  coordinator.commit(1);
  coordinator.commitsAtOnce = false;
  coordinator.commit(2, '', -1, 1);
  const deleted = coordinator.delete();
  coordinator.commit(3);
  while (coordinator.uncommitted > 0) coordinator.settle();
  assert.is(deleted.result, 'NONE');
  for (let n = 0; n < 2; n++) {
    assert.is(coordinator.committed(0), 3);
    assert.is(coordinator.committed(1), undefined);
    coordinator.failOver();
  }
});

test('a member that joins while its group is being deleted keeps the group', () => {
  const coordinator = new TestCoordinator();
  const [old] = coordinator.form(1);
  coordinator.leave(old);
  coordinator.commitsAtOnce = false;
  coordinator.delete();
  const { result } = coordinator.join();
  coordinator.settle();
  assert.is(coordinator.heartbeat(result?.memberId as string), 'NONE');
});

test('a client that is about to join a deleted group has to begin anew', () => {
  const coordinator = new TestCoordinator();
  const { result } = coordinator.join({ needsKnownId: true });
  assert.is(coordinator.delete().result, 'NONE');
  assert.is(coordinator.join({ memberId: result?.memberId }).result?.error, 'UNKNOWN_MEMBER_ID');
});

test('offsets expire once their group has been empty for the retention time', () => {
  const coordinator = new TestCoordinator({ offsetsRetentionMs: RETENTION_MS });
  const [only] = coordinator.form(1, { sessionTimeoutMs: 10 * RETENTION_MS });
  coordinator.commit(1, only, 1);
  coordinator.nowMs += 2 * RETENTION_MS;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.is(coordinator.committed(), 1);
  coordinator.leave(only);
  coordinator.nowMs += RETENTION_MS - 1;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.is(coordinator.committed(), 1);
  coordinator.nowMs += 1;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  for (let n = 0; n < 2; n++) {
    assert.not(coordinator.shard.has(GROUP));
    coordinator.failOver();
  }
});

test('offsets of clients that are no members expire one by one', () => {
  const coordinator = new TestCoordinator({ offsetsRetentionMs: RETENTION_MS });
  coordinator.commit(1, '', -1, 0);
  coordinator.nowMs += RETENTION_MS / 2;
  coordinator.commit(2, '', -1, 1);
  coordinator.nowMs += RETENTION_MS / 2;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  for (let n = 0; n < 2; n++) {
    assert.is(coordinator.committed(0), undefined);
    assert.is(coordinator.committed(1), 2);
    coordinator.failOver();
  }
});

test('an offset that is being written while the last one expires is kept', () => {
  const coordinator = new TestCoordinator({ offsetsRetentionMs: RETENTION_MS });
  coordinator.commit(1);
  coordinator.nowMs += RETENTION_MS;
  coordinator.commitsAtOnce = false;
  const commit = coordinator.commit(2);
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  while (coordinator.uncommitted > 0) coordinator.settle();
  assert.is(commit.result, 'NONE');
  assert.is(coordinator.committed(), 2);
});

test('a group without members and offsets is forgotten, unless a client is about to join it', () => {
  const coordinator = new TestCoordinator();
  coordinator.join({ needsKnownId: true });
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.ok(coordinator.shard.has(GROUP));
  coordinator.advance(SESSION_MS);
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.not(coordinator.shard.has(GROUP));
});

test('after a failover a stable group goes on with its members, assignments and offsets', () => {
  const coordinator = new TestCoordinator();
  const [leader, follower] = coordinator.form(2);
  const { generation, protocol, protocolType } = coordinator.group;
  coordinator.commit(7, follower, generation);
  coordinator.advance(SESSION_MS - 100);
  coordinator.failOver();
  assert.is(coordinator.group.state, 'stable');
  assert.is(coordinator.group.leader, leader);
  assert.equal([coordinator.group.protocolType, coordinator.group.protocol], [protocolType, protocol]);
  assert.is(coordinator.committed(), 7);
  // Members have a whole session to find the new coordinator.
  coordinator.advance(SESSION_MS - 100);
  assert.is(coordinator.heartbeat(follower, generation), 'NONE');
  const { result } = coordinator.sync({ memberId: follower, generation });
  assert.is(Buffer.from(result?.assignment ?? []).toString(), follower);
  coordinator.advance(100);
  assert.is(coordinator.heartbeat(follower, generation), 'REBALANCE_IN_PROGRESS');
});

test('a failover sends the members that wait to the new coordinator', () => {
  const coordinator = new TestCoordinator();
  const [leader, follower] = coordinator.form(2);
  coordinator.join({ memberId: leader });
  coordinator.join({ memberId: follower });
  const synced = coordinator.sync({ memberId: follower, generation: coordinator.group.generation });
  const joined = new TestCoordinator();
  joined.form(1);
  const waiting = joined.join();
  for (const each of [coordinator, joined]) each.failOver();
  assert.is(synced.result?.error, 'NOT_COORDINATOR');
  assert.is(waiting.result?.error, 'NOT_COORDINATOR');
});

test('a failover during a rebalance falls back to the last generation that was written', () => {
  const coordinator = new TestCoordinator();
  const [only] = coordinator.form(1);
  coordinator.join();
  const { result } = coordinator.join({ memberId: only });
  assert.is(result?.generation, 2);
  coordinator.failOver();
  assert.is(coordinator.heartbeat(only, 2), 'ILLEGAL_GENERATION');
  assert.equal([...coordinator.group.members.keys()], [only]);
  assert.is(coordinator.join({ memberId: only }).result?.generation, 2);
});

test('members can join after a failover, if one had left during the first rebalance', () => {
  const coordinator = new TestCoordinator({ initialRebalanceDelayMs: 1_000 });
  coordinator.join();
  coordinator.join();
  const [leaving, memberId] = coordinator.group.members.keys();
  coordinator.leave(leaving);
  coordinator.failOver();
  const joined = [coordinator.join(), coordinator.join({ memberId })];
  assert.equal(
    joined.map(({ result }) => result?.error),
    ['NONE', 'NONE'],
  );
});

test('an empty group keeps its generation through a failover', () => {
  const coordinator = new TestCoordinator();
  const [only] = coordinator.form(1);
  coordinator.leave(only);
  coordinator.failOver();
  assert.is(coordinator.group.state, 'empty');
  assert.is(coordinator.join().result?.generation, 3);
});

test('a static member is known by its instance id after a failover', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1, { instanceId: 'i' });
  coordinator.failOver();
  const { result } = coordinator.join({ instanceId: 'i' });
  assert.is(result?.skipAssignment, true);
  assert.is(coordinator.group.members.size, 1);
});

test('a group that is larger than a lowered limit shrinks after the restart', () => {
  const options = { groupMaxSize: 3 };
  const coordinator = new TestCoordinator(options);
  const ids = coordinator.form(3);
  options.groupMaxSize = 2;
  coordinator.failOver();
  assert.is(coordinator.heartbeat(ids[0]), 'REBALANCE_IN_PROGRESS');
  const joined = ids.map((memberId) => coordinator.join({ memberId }));
  assert.equal(
    joined.map(({ result }) => result?.error),
    ['NONE', 'NONE', 'GROUP_MAX_SIZE_REACHED'],
  );
  assert.is(coordinator.group.members.size, 2);
});

/** Commits an offset in the transaction of a producer. */
function commitIn(
  coordinator: TestCoordinator,
  producerId: number,
  offset: number,
  memberId = '',
  generation = -1,
): GroupError[] {
  const responses: GroupError[] = [];
  const value = { offset, leaderEpoch: -1, metadata: '', committedAtMs: coordinator.nowMs };
  const offsets = [{ topic: 't', partition: 0, value }];
  const producer = { producerId, producerEpoch: 0 };
  const commit = { group: GROUP, memberId, instanceId: null, generation, offsets, producer };
  coordinator.shard.commit(commit, coordinator.nowMs, (error) => responses.push(error));
  return responses;
}

test('while its group syncs, a member may commit only in a transaction', () => {
  const coordinator = new TestCoordinator();
  const memberId = coordinator.join().result?.memberId;
  const { state, generation } = coordinator.group;
  assert.is(state, 'syncing');
  assert.is(coordinator.commit(7, memberId, generation).result, 'REBALANCE_IN_PROGRESS');
  assert.equal(commitIn(coordinator, 1, 7, memberId, generation), ['NONE']);
  assert.equal(commitIn(coordinator, 2, 8, memberId, generation - 1), ['ILLEGAL_GENERATION']);
});

test('an offset of a transaction counts once that is committed, unless a later one has replaced it', () => {
  const coordinator = new TestCoordinator();
  const offsetNow = () => coordinator.shard.offsets.committed(GROUP, 't', 0)?.offset;
  for (const [producerId, offset] of [
    [1, 10],
    [2, 20],
    [3, 30],
  ])
    assert.equal(commitIn(coordinator, producerId, offset), ['NONE']);
  assert.is(offsetNow(), undefined);
  assert.ok(coordinator.shard.offsets.isUnstable(GROUP, 't', 0));
  coordinator.shard.offsets.endTransaction(3, false);
  coordinator.shard.offsets.endTransaction(2, true);
  assert.is(offsetNow(), 20);
  coordinator.shard.offsets.endTransaction(1, true);
  assert.is(offsetNow(), 20, 'the log has 20 after 10');
  assert.not(coordinator.shard.offsets.isUnstable(GROUP, 't', 0));
});

test('an offset that comes after the end of its transaction is not taken for one of the next', () => {
  const coordinator = new TestCoordinator();
  coordinator.commitsAtOnce = false;
  const responses = commitIn(coordinator, 1, 10);
  coordinator.settle('INVALID_PRODUCER_EPOCH');
  assert.equal(responses, ['INVALID_PRODUCER_EPOCH']);
  assert.not(coordinator.shard.offsets.isUnstable(GROUP, 't', 0));
  coordinator.shard.offsets.endTransaction(1, true);
  assert.is(coordinator.shard.offsets.committed(GROUP, 't', 0), undefined);
});

test.run();
