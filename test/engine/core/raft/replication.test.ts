import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { RaftOutput } from '../../../../src/engine/core/raft/index.ts';
import type { AppendRequest } from '../../../../src/engine/core/raft/messages.ts';
import { bytes, isInvariantError, LoneNode, member, RaftCluster } from './raft-cluster.ts';

function appends(out: RaftOutput, to: number): AppendRequest[] {
  return out.messages.filter(
    (message): message is AppendRequest => message.kind === 'append' && message.to.id === to,
  );
}

/** The leader of term 5, with two uncommitted entries of earlier terms. Its own first entry is 3. */
function withOldEntries(): LoneNode {
  const lone = new LoneNode({ terms: [2, 4] });
  lone.lead();
  assert.is(lone.node.term, 5);
  return lone;
}

test('an entry of an earlier term is not committed because a majority has it', () => {
  const lone = withOldEntries();
  lone.accept(2, 2);
  assert.is(lone.node.commit, 0);
  lone.accept(2, 3);
  assert.is(lone.node.commit, 3);
});

test('an entry is committed once a majority of the voters has it', () => {
  const lone = new LoneNode({ voters: [1, 2, 3, 4, 5] });
  lone.step({ kind: 'campaign' });
  for (const isPreVote of [true, false]) {
    for (const from of [2, 3])
      lone.receive(from, { kind: 'vote-response', term: 1, isPreVote, isGranted: true });
  }
  lone.accept(2, 1);
  assert.is(lone.node.commit, 0);
  lone.accept(2, 1);
  assert.is(lone.node.commit, 0);
  lone.accept(3, 1);
  assert.is(lone.node.commit, 1);
});

test('a new voter does not count while it catches up', () => {
  const lone = new LoneNode({ voters: [1, 2] });
  lone.lead();
  lone.accept(2, 1);
  lone.step({ kind: 'add-voter', id: 1, voter: member(4) }, { kind: 'propose', id: 2, data: bytes('x') });
  // This late, it needs another round to show that it keeps up. Until then it is not a voter.
  lone.nowMs = 500;
  lone.accept(4, 2);
  assert.is(lone.node.configuration.voters.length, 2);
  assert.is(lone.node.commit, 1);
  lone.accept(2, 2);
  assert.is(lone.node.commit, 2);
});

test('responses from lost directories, unknown nodes and earlier terms do not count', () => {
  const lone = withOldEntries();
  const response = {
    kind: 'append-response',
    isAccepted: true,
    index: 3,
    conflictTerm: 0,
    conflictIndex: 0,
  } as const;
  lone.step({ kind: 'message', message: { ...response, term: 5, from: member(2, 1), to: member(1) } });
  lone.receive(4, { ...response, term: 5 });
  lone.receive(2, { ...response, term: 4 });
  assert.is(lone.node.commit, 0);
});

test('a commit is announced at once to the peers that have the entry', () => {
  const lone = withOldEntries();
  const out = lone.accept(2, 3);
  assert.equal(
    appends(out, 2).map(({ commit, entries, prevIndex }) => [commit, entries.length, prevIndex]),
    [[3, 0, 3]],
  );
});

test('after a rejection the leader goes back by whole terms', () => {
  const lone = new LoneNode({ terms: [1, 1, 1, 4, 4, 4] });
  const [probe] = appends(lone.lead(), 2);
  assert.equal([probe.prevIndex, probe.prevTerm], [6, 4]);
  const rejection = { kind: 'append-response', term: 5, isAccepted: false } as const;
  const back = lone.receive(2, { ...rejection, index: 6, conflictTerm: 2, conflictIndex: 4 });
  assert.is(appends(back, 2)[0].prevIndex, 3);
  const again = lone.receive(2, { ...rejection, index: 6, conflictTerm: 1, conflictIndex: 1 });
  assert.equal(again.messages, [], 'the same rejection again causes no message');
});

test('a follower that is far behind gets messages of limited size, and a limited number at a time', () => {
  const options = { maxAppendEntries: 3, maxInFlightEntries: 7 };
  const lone = new LoneNode({ terms: Array(20).fill(1), options });
  lone.lead();
  lone.receive(2, {
    kind: 'append-response',
    term: 2,
    isAccepted: false,
    index: 20,
    conflictTerm: 0,
    conflictIndex: 1,
  });
  const sizes = (out: RaftOutput): number[] => appends(out, 2).map(({ entries }) => entries.length);
  assert.equal(sizes(lone.accept(2, 3)), [3, 3, 1]);
  assert.equal(sizes(lone.accept(2, 6)), [3]);
});

test('lost messages are sent again', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.step(1, { kind: 'propose', id: 1, data: bytes('a') });
  cluster.settle(({ kind }) => kind === 'append');
  assert.is(cluster.raft(2).lastIndex, 1);
  cluster.advance(500);
  assert.is(cluster.host(2).machine.applied.length, 2);
});

test('a follower that is behind the log gets the snapshot and the entries after it', () => {
  const cluster = new RaftCluster({ options: { tailEntries: 0 } }).start(1, 2, 3).elect(1);
  cluster.crash(3);
  for (let id = 1; id <= 5; id++) cluster.step(1, { kind: 'propose', id, data: bytes(`${id}`) });
  cluster.settle();
  cluster.step(1, { kind: 'compact', index: 4, data: cluster.host(1).machine.snapshot });
  // The state machine was ahead of the snapshot's index. The host is responsible for what it holds beyond.
  cluster.step(1, { kind: 'compact', index: 6, data: cluster.host(1).machine.snapshot });
  cluster.step(1, { kind: 'propose', id: 6, data: bytes('6') });
  cluster.settle();
  cluster.restart(3);
  cluster.advance(1_000);
  assert.equal(cluster.host(3).machine.applied, cluster.host(1).machine.applied);
  assert.equal(
    [cluster.raft(3).snapshotIndex, cluster.raft(3).firstIndex, cluster.raft(3).commit],
    [6, 7, 7],
  );
});

test('a follower within the tail below the snapshot gets entries', () => {
  const cluster = new RaftCluster({ options: { tailEntries: 4 } }).start(1, 2, 3).elect(1);
  cluster.settle();
  cluster.step(1, { kind: 'propose', id: 1, data: bytes('1') });
  cluster.settle();
  cluster.crash(3);
  for (let id = 2; id <= 4; id++) cluster.step(1, { kind: 'propose', id, data: bytes(`${id}`) });
  cluster.settle();
  cluster.step(1, { kind: 'compact', index: 5, data: cluster.host(1).machine.snapshot });
  assert.is(cluster.raft(1).firstIndex, 2);
  cluster.restart(3);
  cluster.advance(1_000);
  assert.equal([cluster.raft(3).snapshotIndex, cluster.raft(3).commit], [0, 5]);
});

test('a confirmation of entries that the leader does not have is detected', () => {
  const lone = withOldEntries();
  assert.throws(() => lone.accept(2, 9), isInvariantError);
});

test.run();
