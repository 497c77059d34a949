import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { RaftMessage, RaftOutput } from '../../../../src/engine/core/raft/index.ts';
import { isolate, LoneNode, member, RaftCluster } from './raft-cluster.ts';

function only(out: RaftOutput): RaftMessage {
  assert.is(out.messages.length, 1);
  return out.messages[0];
}

function isGranted(out: RaftOutput): boolean {
  const message = only(out);
  return message.kind === 'vote-response' && message.isGranted;
}

function askFirst(lone: LoneNode, term: number, lastIndex: number, lastTerm: number): RaftOutput {
  const isPreVote = true;
  return lone.receive(2, { kind: 'vote-request', term, isPreVote, isTransfer: false, lastIndex, lastTerm });
}

test('a node votes once in a term, and repeats that vote', () => {
  const lone = new LoneNode();
  assert.is(isGranted(lone.requestVote(2, 5, [0, 0])), true);
  assert.is(isGranted(lone.requestVote(3, 5, [0, 0])), false);
  assert.is(isGranted(lone.requestVote(2, 5, [0, 0])), true);
  assert.equal(lone.node.vote, member(2));
});

test('a node can vote again in a new term', () => {
  const lone = new LoneNode();
  lone.requestVote(2, 5, [0, 0]);
  assert.is(isGranted(lone.requestVote(3, 6, [0, 0])), true);
});

test('a vote is persisted before it is sent', () => {
  const out = new LoneNode().requestVote(2, 5, [0, 0]);
  assert.equal(out.persist.hardState, { term: 5, vote: member(2) });
});

test('a new term is persisted before it is sent, even if the vote is rejected', () => {
  const out = new LoneNode({ terms: [4] }).requestVote(2, 5, [0, 0]);
  assert.is(isGranted(out), false);
  assert.equal(out.persist.hardState, { term: 5, vote: undefined });
});

test('a node does not vote for a candidate with an older log', () => {
  const lone = new LoneNode({ terms: [1, 2, 2] });
  assert.is(isGranted(lone.requestVote(2, 5, [2, 2])), false);
  assert.is(isGranted(lone.requestVote(2, 5, [9, 1])), false);
  assert.is(isGranted(lone.requestVote(2, 5, [3, 2])), true);
});

test('a candidate of an earlier term learns the current term', () => {
  const out = new LoneNode({ term: 7 }).requestVote(2, 5, [9, 5]);
  assert.is(isGranted(out), false);
  assert.is(only(out).term, 7);
});

test('a pre-vote changes neither term nor vote, and is granted to every candidate that could win', () => {
  const lone = new LoneNode({ terms: [1] });
  for (const last of [1, 2]) {
    const out = askFirst(lone, 2, last, 1);
    assert.is(isGranted(out), true);
    assert.is(out.persist.hardState, undefined);
  }
  assert.is(isGranted(askFirst(lone, 2, 0, 0)), false);
  assert.is(isGranted(askFirst(lone, 1, 1, 1)), false);
  assert.equal([lone.node.term, lone.node.vote], [1, undefined]);
});

test('votes are rejected while a leader is alive, except for a transfer', () => {
  const following = (): LoneNode => {
    const lone = new LoneNode();
    lone.append(3, 1, [0, 0], []);
    lone.nowMs = 199;
    return lone;
  };
  const heard = following();
  assert.is(isGranted(askFirst(heard, 2, 0, 0)), false);
  assert.equal(heard.requestVote(2, 2, [0, 0]).messages, []);
  assert.is(heard.node.term, 1);
  heard.nowMs = 200;
  assert.is(isGranted(askFirst(heard, 2, 0, 0)), true);
  assert.is(isGranted(heard.requestVote(2, 2, [0, 0])), true);
  assert.is(isGranted(following().requestVote(2, 2, [0, 0], true)), true);
  const told = following();
  told.step({ kind: 'peer-lost', peer: 3 });
  assert.is(isGranted(askFirst(told, 2, 0, 0)), true);
  assert.is(isGranted(told.requestVote(2, 2, [0, 0])), true);
});

test('a leader that asks for votes does not count as alive', () => {
  const lone = new LoneNode();
  lone.append(2, 1, [0, 0], []);
  lone.nowMs = 5;
  assert.is(isGranted(askFirst(lone, 2, 0, 0)), true);
  // The same broker with a new directory is another voter.
  const vote = { kind: 'vote-request', term: 2, isTransfer: false, lastIndex: 0, lastTerm: 0 } as const;
  const message = { ...vote, isPreVote: true, from: member(2, 1), to: member(1) };
  assert.is(isGranted(lone.step({ kind: 'message', message })), false);
  assert.is(isGranted(lone.requestVote(2, 2, [0, 0])), true);
});

test('a campaign is a pre-vote, then an election in a new term, then the first entry as leader', () => {
  const lone = new LoneNode({ terms: [1] });
  const asked = lone.step({ kind: 'campaign' });
  assert.equal([lone.node.role, lone.node.term], ['pre-candidate', 1]);
  assert.is(asked.persist.hardState, undefined);
  const candidate = lone.receive(2, { kind: 'vote-response', term: 2, isPreVote: true, isGranted: true });
  assert.equal([lone.node.role, lone.node.term], ['candidate', 2]);
  assert.equal(candidate.persist.hardState, { term: 2, vote: member(1) });
  const led = lone.receive(3, { kind: 'vote-response', term: 2, isPreVote: false, isGranted: true });
  assert.is(lone.node.role, 'leader');
  assert.equal(
    led.persist.entries.map(({ index, term, kind }) => [index, term, kind]),
    [[2, 2, 'noop']],
  );
});

test('the first entry of a log is the configuration', () => {
  const led = new LoneNode({ voters: [1] }).step({ kind: 'campaign' });
  assert.is(led.persist.entries[0].kind, 'config');
});

test('votes of other nodes, lost directories and other terms do not count', () => {
  const lone = new LoneNode({ term: 1 });
  lone.step({ kind: 'campaign' });
  const grant = { kind: 'vote-response', isPreVote: true, isGranted: true } as const;
  lone.receive(4, { ...grant, term: 2 });
  const from = member(2, 1);
  lone.step({ kind: 'message', message: { ...grant, term: 2, from, to: member(1) } });
  lone.receive(3, { ...grant, term: 3 });
  lone.receive(3, { ...grant, term: 1, isPreVote: false });
  assert.is(lone.node.role, 'pre-candidate');
});

test('a candidate that a majority has rejected becomes a follower', () => {
  const lone = new LoneNode();
  lone.step({ kind: 'campaign' });
  lone.receive(2, { kind: 'vote-response', term: 0, isPreVote: true, isGranted: false });
  assert.is(lone.node.role, 'pre-candidate');
  lone.receive(3, { kind: 'vote-response', term: 0, isPreVote: true, isGranted: false });
  assert.is(lone.node.role, 'follower');
});

test('after a death a split vote is repeated at once', () => {
  const cluster = new RaftCluster({ options: { lostLeaderDelayMs: 30 } }).start(1, 2, 3).elect(3);
  cluster.crash(3);
  for (const id of [1, 2]) cluster.step(id, { kind: 'peer-lost', peer: 3 }, { kind: 'campaign' });
  cluster.settle();
  assert.equal([cluster.raft(1).role, cluster.raft(2).role], ['candidate', 'candidate']);
  cluster.advance(60);
  assert.equal([cluster.raft(1).role, cluster.raft(2).role].sort(), ['follower', 'leader']);
});

test('a leader that loses its majority to deaths campaigns at once', () => {
  const cluster = new RaftCluster({ options: { lostLeaderDelayMs: 30 } }).start(1, 2, 3).elect(1);
  cluster.crash(2);
  for (const id of [1, 3]) cluster.step(id, { kind: 'peer-lost', peer: 2 });
  cluster.advance(100);
  cluster.restart(2);
  cluster.crash(3);
  for (const id of [1, 2]) cluster.step(id, { kind: 'peer-lost', peer: 3 });
  assert.is(cluster.raft(1).role, 'follower');
  cluster.advance(60);
  assert.equal([cluster.raft(1).role, cluster.raft(1).term, cluster.raft(2).role], ['leader', 2, 'follower']);
});

test('a split vote is repeated at once when the last voter without a vote dies', () => {
  const candidate = new LoneNode({ options: { lostLeaderDelayMs: 30 } });
  candidate.step({ kind: 'campaign' });
  candidate.receive(2, { kind: 'vote-response', term: 1, isPreVote: true, isGranted: true });
  candidate.receive(2, { kind: 'vote-response', term: 1, isPreVote: false, isGranted: false });
  candidate.step({ kind: 'peer-lost', peer: 3 });
  assert.is(candidate.node.role, 'candidate');
  assert.ok(candidate.node.dueMs <= candidate.nowMs + 30, `${candidate.node.dueMs - candidate.nowMs} ms`);
});

test('a candidate waits for the timeout while votes may still arrive, or if it was rejected', () => {
  const candidate = new LoneNode({ options: { lostLeaderDelayMs: 30 } });
  candidate.step({ kind: 'campaign' });
  candidate.receive(2, { kind: 'vote-response', term: 1, isPreVote: true, isGranted: true });
  candidate.receive(2, { kind: 'vote-response', term: 1, isPreVote: false, isGranted: false });
  assert.is(candidate.node.role, 'candidate');
  assert.ok(candidate.node.dueMs >= candidate.nowMs + 200, `${candidate.node.dueMs - candidate.nowMs} ms`);
  const rejected = new LoneNode({ options: { lostLeaderDelayMs: 30 } });
  rejected.step({ kind: 'peer-lost', peer: 3 }, { kind: 'campaign' });
  rejected.receive(2, { kind: 'vote-response', term: 0, isPreVote: true, isGranted: false });
  assert.is(rejected.node.role, 'pre-candidate');
  assert.ok(rejected.node.dueMs >= rejected.nowMs + 200, `${rejected.node.dueMs - rejected.nowMs} ms`);
});

test('a voter that was isolated returns without a new term', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.advance(20_000, isolate(3));
  assert.is(cluster.raft(3).role, 'pre-candidate');
  cluster.advance(1_000);
  assert.equal([cluster.raft(3).term, cluster.raft(1).role, cluster.raft(3).role], [1, 'leader', 'follower']);
});

test('a node that is not a voter by its own log still responds to a candidate', () => {
  const lone = new LoneNode({ id: 4 });
  assert.is(lone.node.role, 'observer');
  assert.is(isGranted(lone.requestVote(2, 5, [0, 0])), true);
});

test('a node that has voted waits before it campaigns', () => {
  const lone = new LoneNode();
  lone.nowMs = 250;
  const before = lone.node.dueMs;
  lone.requestVote(2, 5, [0, 0]);
  assert.ok(lone.node.dueMs > before);
});

test('a pre-candidate that votes for another node stops its campaign', () => {
  const lone = new LoneNode();
  lone.step({ kind: 'campaign' });
  lone.requestVote(2, 1, [0, 0]);
  lone.receive(3, { kind: 'vote-response', term: 2, isPreVote: true, isGranted: true });
  assert.equal([lone.node.role, lone.node.term], ['follower', 1]);
});

test.run();
