import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { newOutput, RaftNode } from '../../../../src/engine/core/raft/index.ts';
import { bytes, isInvariantError, isolate, member, RaftCluster, votersOf } from './raft-cluster.ts';

test('a single voter leads and commits in one step', () => {
  const cluster = new RaftCluster().start(1);
  cluster.step(1, { kind: 'campaign' }, { kind: 'propose', id: 7, data: bytes('a') });
  assert.equal(cluster.host(1).machine.applied, ['1/1 config', '2/1 data a']);
  assert.equal(cluster.takeReports(), ['1: 7 appended at 2/1']);
  assert.equal(cluster.network, []);
});

test('without a leader, one is elected within two timeouts and a round', () => {
  for (let seed = 0; seed < 50; seed++) {
    const cluster = new RaftCluster({ seed }).start(1, 2, 3);
    cluster.advance(1_000);
    assert.is([1, 2, 3].filter((id) => cluster.raft(id).role === 'leader').length, 1);
    assert.ok(cluster.raft(1).term <= 3, `term ${cluster.raft(1).term}`);
  }
});

test('a leader that others hear from stays the leader', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(2);
  cluster.advance(60_000);
  assert.is(cluster.raft(2).role, 'leader');
  assert.is(cluster.raft(1).term, 1);
});

test('after a restart a node has what it persisted, and applies it again once a leader confirms it', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.step(1, { kind: 'propose', id: 1, data: bytes('a') });
  cluster.settle();
  for (const id of [1, 2, 3]) cluster.crash(id);
  for (const id of [1, 2, 3]) cluster.restart(id);
  assert.equal(cluster.host(3).machine.applied, []);
  assert.is(cluster.raft(3).term, 1);
  cluster.elect(3);
  for (const id of [1, 2, 3]) {
    assert.equal(cluster.host(id).machine.applied, ['1/1 config', '2/1 data a', '3/2 noop']);
  }
});

test('a clock that goes back is an error of the host', () => {
  const node = new RaftNode({ self: member(1), random: () => 0, nowMs: 5 });
  try {
    node.step({ kind: 'tick', nowMs: 4 }, newOutput());
  } catch (error) {
    assert.ok(isInvariantError(error));
    return;
  }
  assert.unreachable();
});

test('a log of a later term than the hard state is an error of the store', () => {
  const entries = [{ index: 1, term: 3, kind: 'noop', data: bytes('') }] as const;
  const build = (): RaftNode =>
    new RaftNode({
      self: member(1),
      random: () => 0,
      nowMs: 0,
      hardState: { term: 2, vote: undefined },
      entries,
    });
  assert.throws(build, isInvariantError);
});

test('a closing node rejects requests and does not campaign', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.step(
    1,
    { kind: 'close' },
    { kind: 'propose', id: 1, data: bytes('a') },
    { kind: 'add-voter', id: 2, voter: member(4) },
  );
  cluster.step(1, { kind: 'transfer', id: 3, to: 2 }, { kind: 'remove-voter', id: 4, voter: member(2) });
  assert.equal(
    cluster.takeReports(),
    [1, 2, 3, 4].map((id) => `1: ${id} rejected SHUTTING_DOWN`),
  );
  cluster.step(2, { kind: 'close' });
  assert.is(cluster.raft(2).dueMs, Number.POSITIVE_INFINITY);
  cluster.step(2, { kind: 'campaign' });
  assert.is(cluster.raft(2).role, 'follower');
});

test('a follower rejects all requests', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(2);
  cluster.step(
    1,
    { kind: 'propose', id: 1, data: bytes('a') },
    { kind: 'remove-voter', id: 2, voter: member(3) },
  );
  cluster.step(1, { kind: 'transfer', id: 3, to: 1 }, { kind: 'add-voter', id: 4, voter: member(4) });
  assert.equal(
    cluster.takeReports(),
    [1, 2, 3, 4].map((id) => `1: ${id} rejected NOT_LEADER`),
  );
});

test('a message to a lost directory has no response', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.crash(3);
  cluster.add(member(3, 1));
  cluster.advance(300);
  assert.is(cluster.raft(3).lastIndex, 0);
  assert.is(cluster.raft(3).role, 'observer');
  assert.is(cluster.raft(3).dueMs, Number.POSITIVE_INFINITY);
});

test('a broker with a new directory does not vote as the old voter', () => {
  const cluster = new RaftCluster().start(1, 2, 3);
  cluster.crash(3);
  cluster.add(member(3, 1));
  cluster.advance(5_000, isolate(2));
  assert.is(cluster.raft(1).role === 'leader', false);
  assert.is(cluster.raft(3).vote, undefined);
});

test('an election begins at once after the host has reported the leader dead', () => {
  for (let seed = 0; seed < 50; seed++) {
    const cluster = new RaftCluster({ seed }).start(1, 2, 3).elect(1);
    cluster.advance(10);
    cluster.crash(1);
    for (const id of [2, 3]) cluster.step(id, { kind: 'peer-lost', peer: 1 });
    cluster.advance(31);
    assert.ok([2, 3].some((id) => cluster.raft(id).role === 'leader'));
    assert.is(cluster.raft(2).term, 2);
  }
});

test('a leader continues after the death of one of two followers, and steps down after both', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.step(1, { kind: 'peer-lost', peer: 2 });
  assert.is(cluster.raft(1).role, 'leader');
  cluster.step(1, { kind: 'peer-lost', peer: 3 });
  assert.is(cluster.raft(1).role, 'follower');
  assert.is(cluster.raft(1).leader, undefined);
});

test('a new leader knows which peers the host has reported dead before', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.crash(1);
  for (const id of [2, 3]) cluster.step(id, { kind: 'peer-lost', peer: 1 });
  cluster.elect(2);
  cluster.step(2, { kind: 'peer-lost', peer: 3 });
  assert.is(cluster.raft(2).role, 'follower');
});

test('a dead peer that responds is alive again', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.step(1, { kind: 'peer-lost', peer: 2 });
  cluster.advance(50);
  cluster.step(1, { kind: 'peer-lost', peer: 3 });
  assert.is(cluster.raft(1).role, 'leader');
});

test('a host that was blocked causes no election', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.advance(10);
  cluster.nowMs += 5_000;
  for (const id of [1, 2, 3]) cluster.step(id, { kind: 'resumed' }, { kind: 'tick' });
  cluster.advance(1_000);
  assert.is(cluster.raft(1).role, 'leader');
  assert.is(cluster.raft(1).term, 1);
});

test('events that are stepped together give one append message for each follower', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  const proposals = [1, 2, 3, 4].map((id) => ({ kind: 'propose', id, data: bytes('x') }) as const);
  cluster.step(1, ...proposals);
  assert.equal(
    cluster.network.map((message) => message.kind === 'append' && message.entries.length),
    [4, 4],
  );
  cluster.settle();
  assert.is(cluster.host(2).machine.applied.length, 5);
});

test('a follower knows the voters and its leader', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.advance(100);
  assert.equal(cluster.raft(2).configuration, votersOf(1, 2, 3));
  assert.equal(cluster.raft(2).leader, member(1));
  assert.is(cluster.raft(2).isVoter, true);
});

test.run();
