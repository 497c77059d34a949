import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkedOptions } from '../../../../src/engine/core/raft/options.ts';
import { Progress } from '../../../../src/engine/core/raft/progress.ts';
import { isInvariantError, member } from './raft-cluster.ts';

const options = checkedOptions({
  maxAppendEntries: 3,
  maxAppendBytes: 10,
  maxInFlightEntries: 5,
  maxInFlightBytes: 20,
});

function peerAt(lastIndex: number): Progress {
  return new Progress(member(2), options, lastIndex, 0);
}

test('a probe is sent once, and again after the peer was heard', () => {
  const peer = peerAt(10);
  assert.is(peer.sendableEntries, 3);
  peer.onSent(1, 1, 0, 0);
  assert.is(peer.sendableEntries, 0);
  assert.is(peer.shouldSendEmpty(10), false);
  assert.is(peer.next, 11);
  peer.onHeartbeatResponse(1);
  assert.is(peer.sendableEntries, 3);
});

test('entries in flight are limited in number and bytes, until they are confirmed', () => {
  const peer = peerAt(10);
  peer.onMatched(10, 0);
  peer.onSent(3, 3, 0, 0);
  assert.is(peer.sendableEntries, 2);
  peer.onSent(2, 17, 0, 0);
  assert.is(peer.sendableEntries, 0);
  peer.onMatched(13, 0);
  assert.is(peer.sendableEntries, 3);
  peer.onSent(1, 3, 0, 0);
  assert.is(peer.sendableEntries, 0);
  peer.onMatched(16, 0);
  assert.is(peer.sendableEntries, 5);
});

test('an older response does not end a probe', () => {
  const peer = peerAt(10);
  peer.onMatched(10, 0);
  peer.becomeProbe(11);
  peer.onMatched(4, 0);
  assert.is(peer.state, 'probe');
});

test('an older response does not lower what the peer has', () => {
  const peer = peerAt(10);
  peer.onMatched(10, 0);
  peer.onMatched(4, 0);
  assert.is(peer.match, 10);
  assert.is(peer.next, 11);
});

test('an old rejection is ignored', () => {
  const peer = peerAt(10);
  assert.is(peer.isCurrent(9), false);
  assert.is(peer.isCurrent(10), true);
  peer.onMatched(10, 0);
  peer.onSent(3, 3, 0, 0);
  assert.equal(
    [10, 11, 13, 14].map((index) => peer.isCurrent(index)),
    [false, true, true, false],
  );
});

test('unconfirmed entries are sent again after an election timeout, and not earlier', () => {
  const peer = peerAt(10);
  peer.onMatched(10, 0);
  peer.onSent(3, 3, 0, 50);
  peer.onHeartbeatResponse(50 + options.electionTimeoutMs - 1);
  assert.equal([peer.state, peer.next], ['replicate', 14]);
  peer.onHeartbeatResponse(50 + options.electionTimeoutMs);
  assert.equal([peer.state, peer.next], ['probe', 11]);
});

test('nothing is sent while a snapshot is in flight, until it is confirmed or overdue', () => {
  const peer = peerAt(10);
  peer.becomeSnapshot(8, 0);
  assert.is(peer.sendableEntries, 0);
  peer.onMatched(5, 0);
  assert.equal([peer.state, peer.match, peer.next], ['snapshot', 5, 11]);
  peer.onMatched(8, 0);
  assert.equal([peer.state, peer.next], ['replicate', 9]);
  peer.becomeSnapshot(12, 0);
  peer.onHeartbeatResponse(options.electionTimeoutMs);
  assert.equal([peer.state, peer.next], ['probe', 9]);
  peer.becomeSnapshot(12, 0);
  assert.throws(() => peer.onSent(1, 1, 0, 0), isInvariantError);
});

test('a commit is announced once, as far as the peer has the entries', () => {
  const peer = peerAt(10);
  peer.onMatched(10, 0);
  assert.is(peer.shouldSendEmpty(12), true);
  peer.onSent(0, 0, 12, 0);
  assert.is(peer.shouldSendEmpty(12), false);
  peer.onSent(2, 2, 12, 0);
  assert.is(peer.shouldSendEmpty(12), false);
  assert.is(peer.shouldSendEmpty(13), false);
});

test('a dead peer counts as never heard, and starts with a probe', () => {
  const peer = peerAt(10);
  peer.onMatched(10, 0);
  peer.onSent(3, 3, 0, 0);
  peer.onLost();
  assert.equal([peer.state, peer.next, peer.heardMs], ['probe', 11, Number.NEGATIVE_INFINITY]);
});

test.run();
