// The leader's handling of requests, ticks and the end of each step.
import { type RaftEvent, type RaftOutput, reject, requestError } from './events.ts';
import { advanceChange, expireChange, isChanging } from './membership.ts';
import type { Leadership, RaftState } from './raft-state.ts';
import { advanceCommit, hasQuorum, quorumLostMs, replicateToAll, sendHeartbeats } from './replication.ts';
import { becomeFollower, campaignSoon } from './roles.ts';
import { appendAsLeader } from './storage.ts';
import { isSameMember } from './types.ts';

type Proposal = Extract<RaftEvent, { kind: 'propose' }>;

export function propose(state: RaftState, { id, data, as: kind = 'data' }: Proposal, out: RaftOutput): void {
  const error = requestError(state) ?? (isFull(state, data.length) ? 'BUSY' : undefined);
  if (error !== undefined) {
    reject(out, id, error);
    return;
  }
  const { index, term } = appendAsLeader(state, kind, data, out);
  out.results.push({ kind: 'appended', id, index, term });
}

/**
 * Whether the leader must reject a proposal, because it is transferring its leadership or has too many uncommitted
 * entries or bytes. A proposal larger than the byte limit is accepted if no other bytes are uncommitted.
 */
function isFull(state: RaftState, bytes: number): boolean {
  const { log, commit, options } = state;
  const { transfer, uncommittedBytes } = state.requireLeadership();
  if (transfer !== undefined || log.lastIndex - commit >= options.maxUncommittedEntries) return true;
  return uncommittedBytes > 0 && uncommittedBytes + bytes > options.maxUncommittedBytes;
}

/**
 * Starts a leadership transfer. The target voter takes over once it has the whole log and all entries are committed.
 */
export function transfer(state: RaftState, id: number, to: number, out: RaftOutput): void {
  const { configuration, nowMs, options, self } = state;
  const target = configuration.voters.find((voter) => voter.id === to && voter.id !== self.id);
  const error = requestError(state) ?? (isChanging(state.requireLeadership()) ? 'BUSY' : undefined);
  if (error !== undefined || target === undefined) {
    reject(out, id, error ?? 'VOTER_NOT_FOUND');
    return;
  }
  const deadlineMs = nowMs + options.electionTimeoutMs;
  state.requireLeadership().transfer = { id, to: target, deadlineMs, isSent: false };
}

function cancelTransfer(leadership: Leadership, out: RaftOutput): void {
  if (leadership.transfer !== undefined) reject(out, leadership.transfer.id, 'TIMED_OUT');
  leadership.transfer = undefined;
}

function advanceTransfer({ leadership, log, commit, self, term }: RaftState, out: RaftOutput): void {
  const pending = leadership?.transfer;
  if (leadership === undefined || pending === undefined || pending.isSent) return;
  // The transfer waits for all commits, so that the proposers of the last entries learn their outcome.
  if (commit !== log.lastIndex) return;
  if (leadership.peers.get(pending.to.id)?.match !== log.lastIndex) return;
  out.messages.push({ kind: 'timeout-now', from: self, to: pending.to, term });
  pending.isSent = true;
}

/**
 * Commits entries, advances any change of voters or leadership transfer, and replicates. Runs at the end of each of the
 * leader's steps. The order matters, because each action can enable the next.
 */
export function advanceLeader(state: RaftState, out: RaftOutput): void {
  do advanceCommit(state, out);
  while (advanceChange(state, out));
  if (!state.isVoter && state.configurations.latestIndex <= state.commit) {
    stepDown(state, out);
    return;
  }
  advanceTransfer(state, out);
  replicateToAll(state, out);
}

/**
 * Resigns once this leader's removal from the voters is committed. Asks the voter with the longest log to take over.
 */
function stepDown(state: RaftState, out: RaftOutput): void {
  const { self, term } = state;
  const leadership = state.requireLeadership();
  replicateToAll(state, out);
  const [best] = [...leadership.peers.values()].sort((one, other) => other.match - one.match);
  if (best !== undefined) out.messages.push({ kind: 'timeout-now', from: self, to: best.member, term });
  becomeFollower(state, term, undefined, out);
}

export function tickLeader(state: RaftState, out: RaftOutput): void {
  const { nowMs } = state;
  const leadership = state.requireLeadership();
  if (!hasQuorum(state)) {
    becomeFollower(state, state.term, undefined, out);
    return;
  }
  if (leadership.transfer !== undefined && nowMs >= leadership.transfer.deadlineMs)
    cancelTransfer(leadership, out);
  expireChange(state, out);
  if (nowMs >= leadership.heartbeatDueMs) sendHeartbeats(state, out);
}

/** Returns when this leader needs its next tick. A leader without peers needs no ticks for heartbeats. */
export function leaderDueMs(state: RaftState): number {
  const leadership = state.requireLeadership();
  const { change, transfer: pending, peers } = leadership;
  const heartbeatDueMs = peers.size > 0 ? leadership.heartbeatDueMs : Number.POSITIVE_INFINITY;
  const changeDueMs = change?.phase === 'catching-up' ? change.deadlineMs : Number.POSITIVE_INFINITY;
  const transferDueMs = pending?.deadlineMs ?? Number.POSITIVE_INFINITY;
  return Math.min(heartbeatDueMs, quorumLostMs(state), changeDueMs, transferDueMs);
}

/** Handles the report that a peer is dead. The leader steps down if the remaining voters are not a majority. */
export function onPeerLost(state: RaftState, id: number, out: RaftOutput): void {
  const leadership = state.requireLeadership();
  const peer = leadership.peers.get(id);
  if (peer === undefined) return;
  peer.onLost();
  expireChange(state, out, id);
  if (leadership.transfer !== undefined && isSameMember(leadership.transfer.to, peer.member)) {
    cancelTransfer(leadership, out);
  }
  if (hasQuorum(state)) return;
  becomeFollower(state, state.term, undefined, out);
  // Try to lead again soon, because a voter that was reported dead may have restarted without sending anything yet.
  campaignSoon(state);
}

/** Extends the leader's deadlines after its thread was blocked, because it could not receive responses meanwhile. */
export function resumeLeader(state: RaftState, out: RaftOutput): void {
  const { nowMs, options } = state;
  const leadership = state.requireLeadership();
  for (const peer of leadership.peers.values()) {
    if (peer.heardMs !== Number.NEGATIVE_INFINITY) peer.heardMs = nowMs;
  }
  const { change, transfer: pending } = leadership;
  if (pending !== undefined) {
    leadership.transfer = { ...pending, deadlineMs: nowMs + options.electionTimeoutMs };
  }
  if (change?.phase === 'catching-up') {
    leadership.change = { ...change, deadlineMs: nowMs + options.catchUpTimeoutMs, roundStartMs: nowMs };
  }
  sendHeartbeats(state, out);
}
