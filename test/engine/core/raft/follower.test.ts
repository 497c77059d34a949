import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { RaftOutput } from '../../../../src/engine/core/raft/index.ts';
import type { AppendResponse } from '../../../../src/engine/core/raft/messages.ts';
import { bytes, entry, isInvariantError, LoneNode, member, votersOf } from './raft-cluster.ts';

function respond(out: RaftOutput): AppendResponse {
  assert.is(out.messages.length, 1);
  return out.messages[0] as AppendResponse;
}

function terms(lone: LoneNode): (number | undefined)[] {
  return Array.from({ length: lone.node.lastIndex }, (_, at) => lone.node.termAt(at + 1));
}

test('entries that follow the log are appended, persisted and then confirmed', () => {
  const lone = new LoneNode({ terms: [1] });
  const out = lone.append(2, 3, [1, 1], [2, 3]);
  assert.equal(out.persist.entries, [entry(2, 2), entry(3, 3)]);
  assert.equal([respond(out).isAccepted, respond(out).index], [true, 3]);
  assert.equal(lone.node.leader, member(2));
});

test('entries after a gap are rejected, with the index from which to continue', () => {
  const lone = new LoneNode({ terms: [1, 1, 2, 2] });
  const short = respond(lone.append(2, 3, [9, 3], [3]));
  assert.equal([short.isAccepted, short.index, short.conflictTerm, short.conflictIndex], [false, 9, 0, 5]);
  const other = respond(lone.append(2, 3, [4, 3], [3]));
  assert.equal([other.isAccepted, other.index, other.conflictTerm, other.conflictIndex], [false, 4, 2, 3]);
  assert.equal(terms(lone), [1, 1, 2, 2]);
});

test('entries that conflict with the leader’s are removed, with all that follow', () => {
  const lone = new LoneNode({ terms: [1, 1, 1, 2] });
  const out = lone.append(2, 3, [1, 1], [1, 3]);
  assert.equal(terms(lone), [1, 1, 3]);
  assert.is(out.persist.truncateFrom, 3);
  assert.equal(out.persist.entries, [entry(3, 3)]);
});

test('an old append removes nothing that came after it', () => {
  const lone = new LoneNode({ terms: [1, 1, 1, 1] });
  const out = lone.append(2, 3, [1, 1], [1]);
  assert.equal(terms(lone), [1, 1, 1, 1]);
  assert.is(out.persist.truncateFrom, undefined);
  assert.is(respond(out).index, 2);
});

test('a follower commits only what it shares with the leader', () => {
  const lone = new LoneNode({ terms: [1, 1, 1, 1] });
  const out = lone.append(2, 3, [1, 1], [1], 4);
  assert.is(lone.node.commit, 2);
  assert.equal(
    out.committed.map(({ index }) => index),
    [1, 2],
  );
});

test('an append of an earlier term is rejected, and its sender learns the term', () => {
  const lone = new LoneNode({ terms: [1], term: 5 });
  const out = lone.append(2, 4, [1, 1], [4], 2);
  assert.equal(
    out.messages.map(({ term, to }) => [term, to.id]),
    [[5, 2]],
  );
  assert.equal([lone.node.lastIndex, lone.node.commit, lone.node.leader], [1, 0, undefined]);
});

test('a candidate follows the leader that was elected in its term', () => {
  const lone = new LoneNode({ term: 1 });
  lone.step({ kind: 'campaign' });
  lone.receive(2, { kind: 'vote-response', term: 2, isPreVote: true, isGranted: true });
  assert.is(lone.node.role, 'candidate');
  lone.append(3, 2, [0, 0], [2]);
  assert.equal([lone.node.role, lone.node.leader], ['follower', member(3)]);
});

test('two leaders in one term are detected', () => {
  const lone = new LoneNode();
  lone.append(2, 1, [0, 0], []);
  assert.throws(() => lone.append(3, 1, [0, 0], []), isInvariantError);
});

test('an append never removes committed entries', () => {
  const lone = new LoneNode({ terms: [1, 1] });
  lone.append(2, 1, [2, 1], [], 2);
  const old = lone.append(3, 2, [0, 0], [2, 2, 2]);
  assert.equal(
    [respond(old).isAccepted, lone.node.termAt(2)],
    [true, 1],
    'entries below the commit index are not compared',
  );
  const installed = new LoneNode({ terms: [1, 1] });
  installed.append(2, 1, [2, 1], [], 1);
  assert.is(installed.node.commit, 1);
  installed.append(3, 2, [1, 1], [2]);
  assert.is(installed.node.termAt(2), 2);
});

test('an append from below the commit index is used from there on', () => {
  const lone = new LoneNode({ terms: [1, 1, 1] });
  lone.append(2, 1, [3, 1], [], 3);
  const out = lone.append(2, 1, [1, 1], [1, 1, 1], 4);
  assert.equal(out.persist.entries, [entry(4, 1)]);
  assert.equal([respond(out).index, lone.node.commit], [4, 4]);
  assert.is(respond(lone.append(2, 1, [0, 0], [1])).index, 4);
});

test('a heartbeat commits what the leader knows to be in this log', () => {
  const lone = new LoneNode({ terms: [1, 1] });
  const out = lone.receive(2, { kind: 'heartbeat', term: 1, commit: 1 });
  assert.equal(
    out.committed.map(({ index }) => index),
    [1],
  );
  const [message] = out.messages;
  assert.is(message.kind, 'heartbeat-response');
});

test('a snapshot replaces a log that conflicts with it', () => {
  const lone = new LoneNode({ terms: [1, 1, 1] });
  const snapshot = { index: 2, term: 2, configuration: votersOf(1, 2), data: bytes('s') };
  const out = lone.receive(2, { kind: 'snapshot', term: 2, snapshot });
  assert.is(out.snapshot, snapshot);
  assert.equal([out.persist.snapshot, out.persist.restartAt], [snapshot, 3]);
  assert.equal([lone.node.firstIndex, lone.node.lastIndex, lone.node.commit], [3, 2, 2]);
  assert.equal(lone.node.configuration, votersOf(1, 2));
  assert.is(respond(out).index, 2);
});

test('a snapshot of entries that the log has commits them and removes nothing', () => {
  const lone = new LoneNode({ terms: [1, 1, 1] });
  const snapshot = { index: 2, term: 1, configuration: votersOf(1, 2, 3), data: bytes('s') };
  const out = lone.receive(2, { kind: 'snapshot', term: 2, snapshot });
  assert.equal([out.snapshot, out.persist.snapshot], [undefined, undefined]);
  assert.equal([lone.node.lastIndex, lone.node.commit, respond(out).index], [3, 2, 2]);
  lone.receive(2, { kind: 'snapshot', term: 2, snapshot });
  assert.is(lone.node.commit, 2);
});

test.run();
