import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { GroupError } from '../../../src/groups/core/membership.ts';
import { GROUP, protocolsOf, REBALANCE_MS, SESSION_MS, TestCoordinator } from './group-fixtures.ts';

const text = (bytes: Uint8Array | undefined): string => Buffer.from(bytes ?? []).toString();

test('the first member of a group leads its first generation and gets to know all members', () => {
  const { result } = new TestCoordinator().join({ instanceId: 'i' });
  assert.is(result?.error, 'NONE');
  assert.is(result?.generation, 1);
  assert.is(result?.protocol, 'range');
  assert.is(result?.leader, result?.memberId);
  assert.equal(
    result?.members.map(({ id, instanceId, metadata }) => [id, instanceId, text(metadata)]),
    [[result?.memberId, 'i', 'by range']],
  );
});

test('a new member gets an id first, and joins with it', () => {
  const coordinator = new TestCoordinator();
  const { result: rejected } = coordinator.join({ needsKnownId: true });
  assert.is(rejected?.error, 'MEMBER_ID_REQUIRED');
  assert.is(coordinator.group.members.size, 0);
  const { result } = coordinator.join({ needsKnownId: true, memberId: rejected?.memberId });
  assert.is(result?.error, 'NONE');
  assert.is(result?.memberId, rejected?.memberId);
});

test('a static member joins without an id', () => {
  const { result } = new TestCoordinator().join({ needsKnownId: true, instanceId: 'i' });
  assert.is(result?.error, 'NONE');
  assert.match(result?.memberId ?? '', /^i-/);
});

test('a member id that the group did not give out is rejected', () => {
  const coordinator = new TestCoordinator();
  assert.is(coordinator.join({ memberId: 'x' }).result?.error, 'UNKNOWN_MEMBER_ID');
  coordinator.form(1);
  assert.is(coordinator.join({ memberId: 'x' }).result?.error, 'UNKNOWN_MEMBER_ID');
});

test('a rebalance waits for a client that has got an id, until its session would end', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1);
  coordinator.join({ needsKnownId: true });
  const [leader] = coordinator.group.members.keys();
  const rejoined = coordinator.join({ memberId: leader });
  assert.is(rejoined.result, undefined);
  coordinator.advance(SESSION_MS);
  assert.is(rejoined.result?.generation, 2);
});

test('a new member makes the others join again, and learns its generation when they have', () => {
  const coordinator = new TestCoordinator();
  const [first] = coordinator.form(1);
  const joined = coordinator.join();
  assert.is(coordinator.heartbeat(first), 'REBALANCE_IN_PROGRESS');
  assert.is(joined.result, undefined);
  const rejoined = coordinator.join({ memberId: first });
  assert.is(joined.result?.generation, 2);
  assert.is(joined.result?.leader, first);
  assert.equal(joined.result?.members, []);
  assert.is(rejoined.result?.members.length, 2);
});

test('a rebalance goes on without the members that miss its timeout, even if they send heartbeats', () => {
  const coordinator = new TestCoordinator();
  const [slow] = coordinator.form(1);
  const joined = coordinator.join();
  for (let ms = 0; ms < REBALANCE_MS; ms += SESSION_MS / 2) {
    assert.is(joined.result, undefined);
    assert.is(coordinator.heartbeat(slow), 'REBALANCE_IN_PROGRESS');
    coordinator.advance(SESSION_MS / 2);
  }
  assert.is(joined.result?.leader, joined.result?.memberId);
  assert.equal([...coordinator.group.members.keys()], [joined.result?.memberId]);
  assert.is(coordinator.heartbeat(slow), 'UNKNOWN_MEMBER_ID');
});

test('the first rebalance is delayed for as long as new members keep joining', () => {
  const coordinator = new TestCoordinator({ initialRebalanceDelayMs: 3_000 });
  const first = coordinator.join();
  coordinator.advance(2_900);
  const second = coordinator.join();
  // A client that only gets an id does not extend the delay.
  coordinator.join({ needsKnownId: true });
  coordinator.advance(2_900);
  assert.is(first.result, undefined);
  coordinator.advance(200);
  assert.is(first.result?.members.length, 2);
  assert.is(second.result?.generation, 1);
});

test('the delay of the first rebalance ends with the rebalance timeout', () => {
  const coordinator = new TestCoordinator({ initialRebalanceDelayMs: 3_000 });
  const first = coordinator.join({ rebalanceTimeoutMs: 5_000 });
  for (let n = 0; n < 10; n++) {
    coordinator.advance(500);
    if (first.result === undefined) coordinator.join();
  }
  assert.is(first.result?.members.length, 10);
});

test('a joining member that repeats its request gets a response once, with the last request', () => {
  const coordinator = new TestCoordinator();
  const [first] = coordinator.form(1);
  const { result } = coordinator.join({ needsKnownId: true });
  const memberId = result?.memberId;
  const one = coordinator.join({ memberId });
  const other = coordinator.join({ memberId });
  assert.is(one.result?.error, 'REBALANCE_IN_PROGRESS');
  coordinator.join({ memberId: first });
  assert.is(other.result?.error, 'NONE');
  assert.is(coordinator.group.members.size, 2);
});

test('the leader of a stable group begins a rebalance by joining again, another member does not', () => {
  const coordinator = new TestCoordinator();
  const [leader, follower] = coordinator.form(2);
  const { generation } = coordinator.group;
  assert.is(coordinator.join({ memberId: follower }).result?.generation, generation);
  assert.is(coordinator.group.state, 'stable');
  assert.is(coordinator.join({ memberId: leader }).result, undefined);
  assert.is(coordinator.group.state, 'joining');
});

test('a member whose metadata has changed begins a rebalance', () => {
  const coordinator = new TestCoordinator();
  const [, follower] = coordinator.form(2);
  const protocols = [{ name: 'range', metadata: Buffer.from('other topics') }];
  assert.is(coordinator.join({ memberId: follower, protocols }).result, undefined);
  assert.is(coordinator.group.state, 'joining');
});

test('a member that joins again before the assignments are made gets the same generation', () => {
  const coordinator = new TestCoordinator();
  const { result } = coordinator.join();
  const again = coordinator.join({ memberId: result?.memberId });
  assert.equal(again.result, result);
});

test('the group elects the protocol that most members prefer among those that all support', () => {
  const coordinator = new TestCoordinator();
  const preferences = [
    ['only mine', 'range', 'sticky'],
    ['sticky', 'range'],
    ['sticky', 'range'],
  ];
  const ids: string[] = [];
  for (const names of preferences) {
    coordinator.join({ protocols: protocolsOf(...names) });
    for (const [n, memberId] of ids.entries())
      coordinator.join({ memberId, protocols: protocolsOf(...preferences[n]) });
    ids.splice(0, ids.length, ...coordinator.group.members.keys());
  }
  assert.is(coordinator.group.members.size, 3);
  assert.is(coordinator.group.protocol, 'sticky');
});

test('a member without a protocol in common with all others is rejected', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1);
  const { generation } = coordinator.group;
  for (const request of [
    { protocols: protocolsOf('sticky') },
    { protocols: [] },
    { protocolType: 'connect' },
    { protocolType: '' },
  ])
    assert.is(coordinator.join(request).result?.error, 'INCONSISTENT_GROUP_PROTOCOL');
  assert.is(coordinator.group.generation, generation);
  assert.is(coordinator.group.state, 'stable');
});

test('an empty group accepts another type of protocol', () => {
  const coordinator = new TestCoordinator();
  const [only] = coordinator.form(1);
  coordinator.leave(only);
  const { result } = coordinator.join({ protocolType: 'connect' });
  assert.is(result?.protocolType, 'connect');
});

test('a full group rejects new members and keeps its own', () => {
  const coordinator = new TestCoordinator({ groupMaxSize: 2 });
  const [leader, follower] = coordinator.form(2);
  assert.is(coordinator.join().result?.error, 'GROUP_MAX_SIZE_REACHED');
  assert.is(coordinator.group.state, 'stable');
  coordinator.join({ memberId: leader });
  assert.is(coordinator.join({ memberId: follower }).result?.error, 'NONE');
});

test('a static member can restart in a full group', () => {
  const coordinator = new TestCoordinator({ groupMaxSize: 1 });
  const { result } = coordinator.join({ instanceId: 'i' });
  coordinator.sync(result as { memberId: string; generation: number });
  assert.is(coordinator.join({ instanceId: 'i' }).result?.error, 'NONE');
});

test('ids that are given out do not count as members of a full group', () => {
  const coordinator = new TestCoordinator({ groupMaxSize: 1 });
  const ids = [1, 2].map(() => coordinator.join({ needsKnownId: true }).result?.memberId);
  const first = coordinator.join({ memberId: ids[0] });
  assert.is(coordinator.join({ memberId: ids[1] }).result?.error, 'GROUP_MAX_SIZE_REACHED');
  assert.is(first.result?.error, 'NONE');
});

test('the members get the assignments of their leader', () => {
  const coordinator = new TestCoordinator();
  const [leader, follower] = coordinator.form(2);
  coordinator.join({ memberId: leader });
  coordinator.join({ memberId: follower });
  const { generation } = coordinator.group;
  const waiting = coordinator.sync({ memberId: follower, generation });
  assert.is(waiting.result, undefined);
  coordinator.sync({ memberId: leader, generation }, { [follower]: 'p1' });
  assert.is(text(waiting.result?.assignment), 'p1');
  assert.is(text(coordinator.sync({ memberId: leader, generation }).result?.assignment), '');
  assert.is(text(coordinator.sync({ memberId: follower, generation }).result?.assignment), 'p1');
});

test('assignments are told only once they are committed', () => {
  const coordinator = new TestCoordinator();
  const { result } = coordinator.join();
  const joined = result as { memberId: string; generation: number };
  coordinator.commitsAtOnce = false;
  const synced = coordinator.sync(joined, { [joined.memberId]: 'p0' });
  assert.is(synced.result, undefined);
  assert.is(coordinator.group.state, 'syncing');
  coordinator.settle();
  assert.is(text(synced.result?.assignment), 'p0');
  assert.is(coordinator.group.state, 'stable');
});

test('a leader that repeats its request cannot change assignments that are being written', () => {
  const coordinator = new TestCoordinator();
  const { result } = coordinator.join();
  const joined = result as { memberId: string; generation: number };
  coordinator.commitsAtOnce = false;
  coordinator.sync(joined, { [joined.memberId]: 'p0' });
  const repeated = coordinator.sync(joined, { [joined.memberId]: 'p1' });
  assert.is(coordinator.uncommitted, 1);
  coordinator.settle();
  assert.is(text(repeated.result?.assignment), 'p0');
});

test('if the assignments cannot be written, the members learn why and join again', () => {
  const coordinator = new TestCoordinator();
  const { result } = coordinator.join();
  const joined = result as { memberId: string; generation: number };
  coordinator.commitsAtOnce = false;
  const synced = coordinator.sync(joined, { [joined.memberId]: 'p0' });
  coordinator.settle('COORDINATOR_NOT_AVAILABLE');
  assert.is(synced.result?.error, 'COORDINATOR_NOT_AVAILABLE');
  assert.is(coordinator.heartbeat(joined.memberId), 'REBALANCE_IN_PROGRESS');
  assert.is(coordinator.join({ memberId: joined.memberId }).result?.generation, 2);
});

test('a member that has waited longer than its session for an assignment keeps its place', () => {
  const coordinator = new TestCoordinator();
  const [leader, follower] = coordinator.form(2);
  coordinator.join({ memberId: leader });
  coordinator.join({ memberId: follower });
  const { generation } = coordinator.group;
  coordinator.sync({ memberId: follower, generation });
  for (let n = 0; n < 4; n++) {
    coordinator.advance(SESSION_MS / 2);
    coordinator.heartbeat(leader);
  }
  coordinator.sync({ memberId: leader, generation }, {});
  coordinator.advance(SESSION_MS / 2);
  assert.is(coordinator.heartbeat(follower), 'NONE');
});

test('a sync with a stale generation, another protocol, or during a rebalance is rejected', () => {
  const coordinator = new TestCoordinator();
  const [leader] = coordinator.form(1);
  const errorOf = (generation: number): string | undefined =>
    coordinator.sync({ memberId: leader, generation }).result?.error;
  assert.is(errorOf(0), 'ILLEGAL_GENERATION');
  coordinator.join();
  assert.is(errorOf(1), 'REBALANCE_IN_PROGRESS');
  assert.is(coordinator.sync({ memberId: 'x', generation: 1 }).result?.error, 'UNKNOWN_MEMBER_ID');
  const other = {
    memberId: leader,
    instanceId: null,
    generation: 1,
    protocolType: 'consumer',
    protocol: 'x',
  };
  let error = '';
  coordinator.shard.sync(GROUP, { ...other, assignments: [] }, coordinator.nowMs, (result) => {
    error = result.error;
  });
  assert.is(error, 'INCONSISTENT_GROUP_PROTOCOL');
});

test('members that never ask for their assignment are removed, the leader too', () => {
  for (const isLeader of [true, false]) {
    const coordinator = new TestCoordinator();
    const [leader, follower] = coordinator.form(2);
    coordinator.join({ memberId: leader });
    coordinator.join({ memberId: follower });
    const { generation } = coordinator.group;
    const [stalled, active] = isLeader ? [leader, follower] : [follower, leader];
    const synced = coordinator.sync({ memberId: active, generation });
    for (let ms = 0; ms < REBALANCE_MS; ms += SESSION_MS / 2) {
      coordinator.heartbeat(stalled);
      if (!isLeader) coordinator.heartbeat(active);
      coordinator.advance(SESSION_MS / 2);
    }
    assert.is(synced.result?.error, isLeader ? 'REBALANCE_IN_PROGRESS' : 'NONE');
    assert.equal([...coordinator.group.members.keys()], [active]);
    assert.is(coordinator.group.state, 'joining');
  }
});

test('a silent member is removed when its session ends, and the others share its partitions', () => {
  const coordinator = new TestCoordinator();
  const [leader, follower] = coordinator.form(2);
  coordinator.advance(SESSION_MS - 100);
  assert.is(coordinator.heartbeat(leader), 'NONE');
  coordinator.advance(100);
  assert.is(coordinator.heartbeat(leader), 'REBALANCE_IN_PROGRESS');
  assert.is(coordinator.heartbeat(follower), 'UNKNOWN_MEMBER_ID');
  assert.is(coordinator.join({ memberId: leader }).result?.members.length, 1);
});

test('a group whose members are all silent becomes empty', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(3);
  const { generation } = coordinator.group;
  coordinator.advance(SESSION_MS);
  assert.is(coordinator.group.state, 'empty');
  assert.is(coordinator.group.generation, generation + 1);
  assert.is(coordinator.group.leader, null);
});

test('a member that leaves starts a rebalance at once', () => {
  const coordinator = new TestCoordinator();
  const [leader, follower] = coordinator.form(2);
  assert.equal(coordinator.leave(leader), ['NONE']);
  assert.equal(coordinator.leave(leader), ['UNKNOWN_MEMBER_ID']);
  const { result } = coordinator.join({ memberId: follower });
  assert.is(result?.leader, follower);
});

test('several members can leave at once, each with its own error and a single rebalance', () => {
  const coordinator = new TestCoordinator();
  const ids = coordinator.form(3);
  const { generation } = coordinator.group;
  const rejoined = coordinator.join({ memberId: ids[0] });
  assert.equal(coordinator.leave(ids[1], 'x', ids[2]), ['NONE', 'UNKNOWN_MEMBER_ID', 'NONE']);
  assert.is(rejoined.result?.generation, generation + 1);
  assert.is(rejoined.result?.members.length, 1);
});

test('the next coordinator shares out the partitions of a member that has left just before', () => {
  const coordinator = new TestCoordinator();
  const [gone, ...others] = coordinator.form(3);
  assert.equal(coordinator.leave(gone), ['NONE']);
  coordinator.failOver();
  assert.equal([...coordinator.group.members.keys()], others);
  assert.is(coordinator.heartbeat(others[0]), 'REBALANCE_IN_PROGRESS');
  const joined = others.map((memberId) => coordinator.join({ memberId }));
  assert.equal(
    joined.map(({ result }) => result?.error),
    ['NONE', 'NONE'],
  );
});

test('members that leave at once get a response when that is committed, and share its records', () => {
  const coordinator = new TestCoordinator();
  const ids = coordinator.form(6);
  coordinator.commitsAtOnce = false;
  const results: GroupError[] = [];
  const leave = (id: string): void => {
    const leaving = [{ memberId: id, instanceId: null }];
    coordinator.shard.leave(GROUP, leaving, coordinator.nowMs, (errors) => results.push(...errors));
  };
  for (const id of ids.slice(0, 4)) leave(id);
  assert.is(coordinator.uncommitted, 1);
  coordinator.settle();
  assert.equal(results, ['NONE']);
  assert.is(coordinator.uncommitted, 1);
  coordinator.settle('NOT_COORDINATOR');
  assert.equal(results, ['NONE', 'NOT_COORDINATOR', 'NOT_COORDINATOR', 'NOT_COORDINATOR']);
  // The group may be deleted once it is empty: nothing of it is written later.
  for (const id of ids.slice(4)) leave(id);
  assert.is(coordinator.uncommitted, 2);
  coordinator.delete();
  while (coordinator.uncommitted > 0) coordinator.settle();
  coordinator.failOver();
  assert.not(coordinator.shard.has(GROUP));
});

test('a client that gives up before it has joined disturbs no other member', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1);
  const { result } = coordinator.join({ needsKnownId: true });
  assert.equal(coordinator.leave(result?.memberId as string), ['NONE']);
  assert.is(coordinator.group.state, 'stable');
  assert.is(coordinator.join({ memberId: result?.memberId }).result?.error, 'UNKNOWN_MEMBER_ID');
});

test('a static member that restarts keeps its assignment without a rebalance', () => {
  const coordinator = new TestCoordinator();
  const [old] = coordinator.form(1, { instanceId: 'i' });
  const { result } = coordinator.join({ instanceId: 'i' });
  assert.is(result?.generation, 1);
  assert.is(result?.leader, result?.memberId);
  assert.is(result?.skipAssignment, true);
  const synced = coordinator.sync(result as { memberId: string; generation: number }, {}, 'i');
  assert.is(text(synced.result?.assignment), old);
});

test('the process before a static member is fenced', () => {
  const coordinator = new TestCoordinator();
  const [old] = coordinator.form(1, { instanceId: 'i' });
  coordinator.join({ instanceId: 'i' });
  assert.is(coordinator.heartbeat(old, 1, 'i'), 'FENCED_INSTANCE_ID');
  assert.is(coordinator.join({ instanceId: 'i', memberId: old }).result?.error, 'FENCED_INSTANCE_ID');
  assert.equal(coordinator.leave({ memberId: old, instanceId: 'i' }), ['FENCED_INSTANCE_ID']);
  assert.is(coordinator.group.members.size, 1);
});

test('a static member that restarts while it waits fences its earlier request', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1);
  const before = coordinator.join({ instanceId: 'i' });
  const after = coordinator.join({ instanceId: 'i' });
  assert.is(before.result?.error, 'FENCED_INSTANCE_ID');
  assert.is(after.result, undefined);
  assert.is(coordinator.group.members.size, 2);
});

test('a static member that restarts before the assignments are made begins a rebalance', () => {
  const coordinator = new TestCoordinator();
  coordinator.join({ instanceId: 'i' });
  assert.is(coordinator.join({ instanceId: 'i' }).result?.generation, 2);
});

test('a static member that restarts gets a response once its new id is committed', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1, { instanceId: 'i' });
  coordinator.commitsAtOnce = false;
  const first = coordinator.join({ instanceId: 'i' });
  const second = coordinator.join({ instanceId: 'i' });
  assert.is(first.result?.error, 'FENCED_INSTANCE_ID');
  coordinator.settle();
  assert.is(second.result, undefined);
  coordinator.settle();
  assert.is(second.result?.error, 'NONE');
});

test('a rebalance that begins while a static member restarts responds to it', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1, { instanceId: 'i' });
  coordinator.commitsAtOnce = false;
  const restarted = coordinator.join({ instanceId: 'i' });
  const joined = coordinator.join();
  assert.is(restarted.result?.generation, 2);
  assert.is(joined.result?.generation, 2);
  coordinator.settle();
  assert.is(restarted.result?.skipAssignment, false);
});

test('a static member that is away keeps its place in a rebalance until its session ends', () => {
  const coordinator = new TestCoordinator();
  const sessionTimeoutMs = 10 * REBALANCE_MS;
  coordinator.form(1, { instanceId: 'i', sessionTimeoutMs });
  const joined = coordinator.join({ sessionTimeoutMs });
  coordinator.advance(REBALANCE_MS);
  assert.is(joined.result?.members.length, 2);
  assert.is(joined.result?.leader, joined.result?.memberId);
});

test('a rebalance in which only static members are missing ends when their sessions do', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1, { instanceId: 'i', sessionTimeoutMs: 3 * REBALANCE_MS });
  coordinator.join();
  const [, newcomer] = coordinator.group.members.keys();
  coordinator.leave(newcomer);
  coordinator.advance(2 * REBALANCE_MS);
  assert.is(coordinator.group.state, 'joining');
  coordinator.advance(REBALANCE_MS);
  assert.is(coordinator.group.state, 'empty');
});

test('a static member can be removed by its instance id alone', () => {
  const coordinator = new TestCoordinator();
  coordinator.form(1, { instanceId: 'i' });
  assert.equal(coordinator.leave({ memberId: '', instanceId: 'x' }, { memberId: '', instanceId: 'i' }), [
    'UNKNOWN_MEMBER_ID',
    'NONE',
  ]);
  assert.is(coordinator.group.state, 'empty');
});

test.run();
