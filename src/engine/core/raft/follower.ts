// Handles messages from the leader of the current term.
import { assert } from './assert.ts';
import type { RaftOutput } from './events.ts';
import type { AppendRequest, HeartbeatRequest, SnapshotRequest } from './messages.ts';
import type { RaftState } from './raft-state.ts';
import { becomeFollower, restartElectionTimer } from './roles.ts';
import { appendAsFollower, commitTo, installSnapshot } from './storage.ts';
import { isSameMember, type Member } from './types.ts';

/** Follows the sender of an append, heartbeat or snapshot. Only the winner of the term's election sends these. */
function acceptLeader(state: RaftState, leader: Member, out: RaftOutput): void {
  assert(state.role !== 'leader', `${leader.id} and this node both lead in term ${state.term}`);
  assert(
    state.leader === undefined || isSameMember(state.leader, leader),
    `${state.leader?.id} and ${leader.id} both lead in term ${state.term}`,
  );
  const isCandidate = state.role === 'candidate' || state.role === 'pre-candidate';
  if (isCandidate || state.leader === undefined) becomeFollower(state, state.term, leader, out);
  state.leaderHeardMs = state.nowMs;
  restartElectionTimer(state);
}

export function onAppend(state: RaftState, message: AppendRequest, out: RaftOutput): void {
  const { log, self, term } = state;
  acceptLeader(state, message.from, out);
  const lastNew = message.prevIndex + message.entries.length;
  if (lastNew <= state.commit) {
    respond(state, message.from, state.commit, out);
    return;
  }
  // A delayed message may begin with entries that this node has already committed. Skip them without comparing, because
  // committed entries are the same on all nodes.
  const isBelowCommit = message.prevIndex < state.commit;
  const entries = isBelowCommit ? message.entries.slice(state.commit - message.prevIndex) : message.entries;
  const isMatch = isBelowCommit || log.termAt(message.prevIndex) === message.prevTerm;
  if (!isMatch) {
    const conflict = log.conflictAt(message.prevIndex);
    out.messages.push({
      kind: 'append-response',
      from: self,
      to: message.from,
      term,
      isAccepted: false,
      index: message.prevIndex,
      conflictTerm: conflict.term,
      conflictIndex: conflict.index,
    });
    return;
  }
  appendAsFollower(state, entries, out);
  // Entries after lastNew may differ from the leader's, so they are not committed yet.
  const commit = Math.min(message.commit, lastNew);
  if (commit > state.commit) commitTo(state, commit, out);
  respond(state, message.from, lastNew, out);
}

/** Acknowledges that this log matches the leader's up to `index`. */
function respond({ self, term }: RaftState, leader: Member, index: number, out: RaftOutput): void {
  out.messages.push({
    kind: 'append-response',
    from: self,
    to: leader,
    term,
    isAccepted: true,
    index,
    conflictTerm: 0,
    conflictIndex: 0,
  });
}

export function onHeartbeat(state: RaftState, message: HeartbeatRequest, out: RaftOutput): void {
  const { self, term } = state;
  acceptLeader(state, message.from, out);
  if (message.commit > state.commit) commitTo(state, message.commit, out);
  out.messages.push({ kind: 'heartbeat-response', from: self, to: message.from, term });
}

export function onSnapshot(state: RaftState, message: SnapshotRequest, out: RaftOutput): void {
  acceptLeader(state, message.from, out);
  installSnapshot(state, message.snapshot, out);
  respond(state, message.from, state.commit, out);
}
