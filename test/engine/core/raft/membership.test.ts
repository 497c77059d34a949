import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { bytes, isolate, LoneNode, member, RaftCluster, votersOf } from './raft-cluster.ts';

function newCluster(...ids: number[]): RaftCluster {
  return new RaftCluster().start(...ids).elect(1);
}

test('a new voter catches up before it counts', () => {
  const cluster = newCluster(1, 2, 3);
  for (let id = 1; id <= 50; id++) cluster.step(1, { kind: 'propose', id, data: bytes(`${id}`) });
  cluster.settle();
  cluster.takeReports();
  cluster.add(member(4));
  cluster.step(1, { kind: 'add-voter', id: 99, voter: member(4) });
  assert.equal(cluster.raft(1).configuration, votersOf(1, 2, 3));
  cluster.settle();
  assert.equal(cluster.takeReports(), ['1: 99 done']);
  for (const id of [1, 2, 3, 4]) assert.equal(cluster.raft(id).configuration, votersOf(1, 2, 3, 4));
  assert.equal(cluster.host(4).machine.applied, cluster.host(1).machine.applied);
  assert.is(cluster.raft(4).role, 'follower');
});

test('a cluster can grow from one voter to three', () => {
  const cluster = newCluster(1);
  for (const id of [2, 3]) {
    cluster.add(member(id));
    cluster.step(1, { kind: 'add-voter', id, voter: member(id) });
    cluster.settle();
  }
  assert.equal(cluster.takeReports(), ['1: 2 done', '1: 3 done']);
  cluster.crash(1);
  cluster.advance(2_000);
  assert.ok([2, 3].some((id) => cluster.raft(id).role === 'leader'));
});

test('a voter that does not catch up is not added', () => {
  const cluster = new RaftCluster({ options: { catchUpTimeoutMs: 1_000 } }).start(1, 2, 3).elect(1);
  cluster.step(1, { kind: 'add-voter', id: 9, voter: member(4) });
  cluster.advance(999);
  assert.equal(cluster.takeReports(), []);
  cluster.advance(1);
  assert.equal(cluster.takeReports(), ['1: 9 rejected TIMED_OUT']);
  cluster.network.length = 0;
  cluster.nowMs = cluster.raft(1).dueMs;
  cluster.step(1, { kind: 'tick' });
  assert.equal(
    cluster.network.map(({ to }) => to.id),
    [2, 3],
    'it gets no more heartbeats',
  );
});

test('a voter that needs longer than an election timeout for a round has to do another', () => {
  const lone = new LoneNode();
  lone.lead();
  lone.accept(2, 1);
  lone.step({ kind: 'add-voter', id: 9, voter: member(4) }, { kind: 'propose', id: 1, data: bytes('a') });
  lone.nowMs = 300;
  lone.accept(4, 1);
  assert.is(lone.node.configuration.voters.length, 3);
  lone.nowMs = 310;
  lone.accept(4, 2);
  assert.is(lone.node.configuration.voters.length, 4);
});

test('a change of voters is rejected during another one, or before the first commit of the term', () => {
  const lone = new LoneNode();
  lone.lead();
  const remove = (id: number, voter: number) => ({ kind: 'remove-voter', id, voter: member(voter) }) as const;
  const errors = (...events: ReturnType<typeof remove>[]) =>
    lone.step(...events).results.map((result) => result.kind === 'rejected' && result.error);
  assert.equal(errors(remove(1, 3)), ['BUSY']);
  lone.accept(2, 1);
  assert.equal(errors(remove(2, 3), remove(3, 2)), ['BUSY']);
});

test('an uncommitted change by an earlier leader delays the next', () => {
  const cluster = newCluster(1, 2, 3);
  cluster.step(1, { kind: 'remove-voter', id: 1, voter: member(3) });
  cluster.settle(({ kind }) => kind === 'append-response');
  cluster.crash(1);
  for (const id of [2, 3]) cluster.step(id, { kind: 'peer-lost', peer: 1 });
  assert.equal(cluster.raft(2).configuration, votersOf(1, 2));
  cluster.restart(1);
  cluster.advance(1_000);
  const leader = [1, 2].find((id) => cluster.raft(id).role === 'leader') as number;
  assert.ok(leader !== undefined);
  cluster.takeReports();
  cluster.step(leader, { kind: 'add-voter', id: 2, voter: member(3) });
  cluster.advance(500);
  assert.equal(cluster.takeReports(), [`${leader}: 2 done`]);
});

test('a known voter cannot be added, and an unknown one cannot be removed', () => {
  const cluster = newCluster(1, 2);
  cluster.step(1, { kind: 'add-voter', id: 1, voter: member(2) });
  cluster.step(1, { kind: 'add-voter', id: 2, voter: member(2, 1) });
  cluster.step(1, { kind: 'remove-voter', id: 3, voter: member(3) });
  cluster.step(1, { kind: 'remove-voter', id: 4, voter: member(2, 1) });
  cluster.step(1, { kind: 'remove-voter', id: 5, voter: member(2) });
  cluster.settle();
  cluster.step(1, { kind: 'remove-voter', id: 6, voter: member(1) });
  assert.equal(cluster.takeReports(), [
    '1: 1 rejected DUPLICATE_VOTER',
    '1: 2 rejected DUPLICATE_VOTER',
    '1: 3 rejected VOTER_NOT_FOUND',
    '1: 4 rejected VOTER_NOT_FOUND',
    '1: 5 done',
    '1: 6 rejected LAST_VOTER',
  ]);
});

test('a removed voter learns of its removal and does not campaign', () => {
  const cluster = newCluster(1, 2, 3);
  cluster.step(1, { kind: 'remove-voter', id: 1, voter: member(3) });
  cluster.settle();
  assert.is(cluster.raft(3).role, 'observer');
  assert.is(cluster.raft(3).dueMs, Number.POSITIVE_INFINITY);
  cluster.advance(2_000);
  assert.equal([cluster.raft(1).role, cluster.raft(1).term], ['leader', 1]);
});

test('a removed leader leads until the removal is committed, without its own vote', () => {
  const cluster = newCluster(1, 2, 3);
  cluster.step(1, { kind: 'remove-voter', id: 1, voter: member(1) });
  cluster.settle(isolate(3));
  assert.is(cluster.raft(1).role, 'leader', 'one of nodes 2 and 3 is no majority');
  cluster.advance(500);
  assert.is(cluster.raft(1).role, 'observer');
  assert.ok([2, 3].some((id) => cluster.raft(id).role === 'leader'));
  assert.equal(cluster.takeReports(), ['1: 1 done']);
});

test('a leader that removed itself can be elected again if the only other voter does not know it', () => {
  const cluster = newCluster(1, 2);
  cluster.step(1, { kind: 'remove-voter', id: 1, voter: member(1) });
  cluster.crash(1);
  cluster.restart(1);
  assert.is(cluster.raft(1).isVoter, false);
  cluster.advance(3_000);
  assert.equal([cluster.raft(1).role, cluster.raft(2).role], ['observer', 'leader']);
  assert.equal(cluster.raft(2).configuration, votersOf(2));
});

test('a lost directory is replaced by removing the old voter and adding the new one', () => {
  const cluster = newCluster(1, 2, 3);
  cluster.step(1, { kind: 'propose', id: 1, data: bytes('a') });
  cluster.settle();
  cluster.crash(3);
  cluster.add(member(3, 1));
  cluster.takeReports();
  cluster.step(1, { kind: 'remove-voter', id: 2, voter: member(3) });
  cluster.settle();
  cluster.step(1, { kind: 'add-voter', id: 3, voter: member(3, 1) });
  cluster.advance(500);
  assert.equal(cluster.takeReports(), ['1: 2 done', '1: 3 done']);
  assert.equal(cluster.host(3).machine.applied, cluster.host(1).machine.applied);
  assert.is(cluster.raft(3).role, 'follower');
});

test('the loss of the leader leaves a change open, unless the voter was still catching up', () => {
  const lone = new LoneNode();
  lone.lead();
  lone.accept(2, 1);
  lone.step({ kind: 'add-voter', id: 1, voter: member(4) });
  const out = lone.append(2, 2, [1, 1], [2]);
  assert.equal(out.results, [{ kind: 'rejected', id: 1, error: 'NOT_LEADER' }]);
});

test('a new voter can learn everything from a snapshot', () => {
  const cluster = new RaftCluster({ options: { tailEntries: 0 } }).start(1).elect(1);
  for (let id = 1; id <= 9; id++) cluster.step(1, { kind: 'propose', id, data: bytes(`${id}`) });
  cluster.step(1, { kind: 'compact', index: 10, data: cluster.host(1).machine.snapshot });
  cluster.add(member(2));
  cluster.step(1, { kind: 'add-voter', id: 99, voter: member(2) });
  cluster.settle();
  assert.is(cluster.raft(2).snapshotIndex, 10);
  assert.equal(cluster.host(2).machine.applied, cluster.host(1).machine.applied);
  assert.is(cluster.raft(2).role, 'follower');
});

test.run();
