import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { bytes, isolate, LoneNode, member, RaftCluster } from './raft-cluster.ts';

test('a proposal completes with its index and term', () => {
  const lone = new LoneNode();
  lone.lead();
  const out = lone.step({ kind: 'propose', id: 9, data: bytes('a') });
  assert.equal(out.results, [{ kind: 'appended', id: 9, index: 2, term: 1 }]);
});

test('a leader is busy while too many entries or bytes are uncommitted', () => {
  const lone = new LoneNode({ options: { maxUncommittedEntries: 3, maxUncommittedBytes: 10 } });
  lone.lead();
  lone.accept(2, 1);
  const propose = (bytesOfData: number): string => {
    const [result] = lone.step({ kind: 'propose', id: 1, data: new Uint8Array(bytesOfData) }).results;
    return result.kind === 'rejected' ? result.error : result.kind;
  };
  assert.equal(
    [propose(1), propose(1), propose(1), propose(1)],
    ['appended', 'appended', 'appended', 'BUSY'],
  );
  lone.accept(2, 4);
  assert.equal([propose(6), propose(5), propose(4)], ['appended', 'BUSY', 'appended']);
  lone.accept(2, 6);
  assert.is(propose(50), 'appended', 'a proposal above the limit is accepted alone');
  assert.is(propose(1), 'BUSY');
});

test('uncommitted entries of earlier leaders count too', () => {
  const lone = new LoneNode({ terms: [1, 1, 1], options: { maxUncommittedEntries: 4 } });
  lone.lead();
  const [result] = lone.step({ kind: 'propose', id: 1, data: bytes('a') }).results;
  assert.is(result.kind, 'rejected');
});

test('a leader that does not hear from a majority for an election timeout steps down', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.advance(190, isolate(1));
  assert.is(cluster.raft(1).role, 'leader');
  cluster.advance(60, isolate(1));
  assert.is(cluster.raft(1).role, 'follower');
});

test('a leader that hears from a bare majority stays', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.crash(2);
  cluster.advance(5_000);
  assert.is(cluster.raft(1).role, 'leader');
});

test('leadership is transferred without waiting for a timeout', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.step(1, { kind: 'transfer', id: 5, to: 3 });
  cluster.settle();
  assert.is(cluster.raft(3).role, 'leader');
  assert.equal(cluster.takeReports(), ['1: 5 done']);
});

test('the target of a transfer first gets what it lacks, and nothing is proposed meanwhile', () => {
  const lone = new LoneNode();
  lone.lead();
  const begun = lone.step({ kind: 'transfer', id: 5, to: 2 }, { kind: 'propose', id: 6, data: bytes('a') });
  assert.not(begun.messages.some(({ kind }) => kind === 'timeout-now'));
  assert.equal(begun.results, [{ kind: 'rejected', id: 6, error: 'BUSY' }]);
  assert.ok(lone.accept(2, 1).messages.some(({ kind, to }) => kind === 'timeout-now' && to.id === 2));
});

test('a transfer without progress is cancelled after an election timeout', () => {
  const cluster = new RaftCluster().start(1, 2, 3).elect(1);
  cluster.step(1, { kind: 'transfer', id: 5, to: 2 });
  cluster.advance(210, isolate(2));
  assert.equal(cluster.takeReports(), ['1: 5 rejected TIMED_OUT']);
  cluster.step(1, { kind: 'propose', id: 6, data: bytes('a') });
  assert.equal(cluster.takeReports(), ['1: 6 appended at 2/1']);
});

test('a transfer is rejected if the target cannot lead, or during another transfer', () => {
  const lone = new LoneNode();
  lone.lead();
  const transfer = (id: number, to: number) => ({ kind: 'transfer', id, to }) as const;
  const out = lone.step(transfer(1, 9), transfer(2, 1), transfer(3, 2), transfer(4, 3), {
    kind: 'peer-lost',
    peer: 2,
  });
  assert.equal(
    out.results.map((result) => [result.id, result.kind === 'rejected' && result.error]),
    [
      [1, 'VOTER_NOT_FOUND'],
      [2, 'VOTER_NOT_FOUND'],
      [4, 'BUSY'],
      [3, 'TIMED_OUT'],
    ],
  );
});

test('a leader that loses its term responds to all waiting requests', () => {
  const lone = new LoneNode();
  lone.lead();
  lone.accept(2, 1);
  lone.step({ kind: 'remove-voter', id: 2, voter: member(3) });
  const out = lone.append(2, 2, [1, 1], [2]);
  assert.equal(out.results, [{ kind: 'rejected', id: 2, error: 'LEADERSHIP_LOST' }]);
  assert.is(lone.node.configuration.voters.length, 3);
});

test('a tick is due at the next heartbeat, and sends one', () => {
  const lone = new LoneNode();
  lone.lead();
  assert.is(lone.node.dueMs, 40);
  lone.nowMs = 40;
  const out = lone.step({ kind: 'tick' });
  assert.equal(
    out.messages.map(({ kind, to }) => [kind, to.id]),
    [
      ['heartbeat', 2],
      ['heartbeat', 3],
    ],
  );
  assert.is(lone.node.dueMs, 80);
});

test.run();
