// The only functions that change a node's role, term and vote.
import { assert } from './assert.ts';
import { type RaftOutput, reject } from './events.ts';
import { Progress } from './progress.ts';
import type { RaftState } from './raft-state.ts';
import { isSameMember, type Member } from './types.ts';

/** Asks the driver to persist the term and the vote. The driver does so before it sends the messages of this step. */
function saveHardState({ term, vote }: RaftState, out: RaftOutput): void {
  out.persist.hardState = { term, vote };
}

export function restartElectionTimer(state: RaftState): void {
  state.electionDueMs = state.nowMs + state.electionTimeoutMs * (1 + state.random());
}

/** Schedules a campaign after a short random delay, instead of a full election timeout. */
export function campaignSoon(state: RaftState): void {
  state.electionDueMs = state.nowMs + state.options.lostLeaderDelayMs * state.random();
}

/** Makes the node a follower in `term`, or an observer if it may not lead. The leader may be unknown. */
export function becomeFollower(
  state: RaftState,
  term: number,
  leader: Member | undefined,
  out: RaftOutput,
): void {
  assert(term >= state.term, 'the term decreases');
  state.leader = leader;
  if (state.leadership !== undefined) endLeadership(state, out);
  state.role = state.isElectable ? 'follower' : 'observer';
  state.votes.clear();
  state.isTransfer = false;
  if (leader !== undefined) state.leaderHeardMs = state.nowMs;
  enterTerm(state, term, out);
  restartElectionTimer(state);
}

/**
 * Switches this node between observer and follower after a configuration has added or removed it as a voter. A leader
 * is not affected: advanceLeader() makes it step down once its removal is committed.
 */
export function applyConfiguration(state: RaftState, out: RaftOutput): void {
  if (state.role === 'leader' || (state.role === 'observer') !== state.isElectable) return;
  becomeFollower(state, state.term, state.leader, out);
}

function enterTerm(state: RaftState, term: number, out: RaftOutput): void {
  if (term === state.term) return;
  state.term = term;
  // A vote only counts in its own term.
  state.vote = undefined;
  saveHardState(state, out);
}

export function castVote(state: RaftState, candidate: Member, out: RaftOutput): void {
  assert(state.vote === undefined || isSameMember(state.vote, candidate), 'a node votes twice in a term');
  state.vote = candidate;
  saveHardState(state, out);
}

/** Starts a pre-vote, which changes neither the node's term nor its vote. */
export function becomePreCandidate(state: RaftState): void {
  assert(state.role === 'follower' || isCandidate(state), `a node goes from ${state.role} to pre-candidate`);
  assert(state.isElectable, 'a node that may not lead campaigns');
  state.role = 'pre-candidate';
  state.leader = undefined;
  state.isTransfer = false;
  state.votes.clear();
  state.votes.set(state.self.id, true);
  restartElectionTimer(state);
}

function isCandidate({ role }: RaftState): boolean {
  return role === 'pre-candidate' || role === 'candidate';
}

export function becomeCandidate(state: RaftState, isTransfer: boolean, out: RaftOutput): void {
  assert(state.role === 'follower' || isCandidate(state), `a node goes from ${state.role} to candidate`);
  assert(state.isElectable, 'a node that may not lead campaigns');
  enterTerm(state, state.term + 1, out);
  castVote(state, state.self, out);
  state.role = 'candidate';
  state.leader = undefined;
  state.isTransfer = isTransfer;
  state.votes.clear();
  state.votes.set(state.self.id, true);
  restartElectionTimer(state);
}

/**
 * Makes the candidate the leader. The caller must append an entry immediately, because a leader can commit nothing
 * until it has an entry of its own term.
 */
export function becomeLeader(state: RaftState): void {
  assert(state.role === 'candidate', `a node goes from ${state.role} to leader`);
  const { log, nowMs, options, self } = state;
  const peers = new Map<number, Progress>();
  for (const voter of state.configuration.voters) {
    if (isSameMember(voter, self)) continue;
    const peer = new Progress(voter, options, log.lastIndex, nowMs);
    if (state.lostPeers.has(voter.id)) peer.onLost();
    peers.set(voter.id, peer);
  }
  let uncommittedBytes = 0;
  for (let index = state.commit + 1; index <= log.lastIndex; index++) {
    uncommittedBytes += log.entryAt(index).data.length;
  }
  state.role = 'leader';
  state.leader = self;
  state.votes.clear();
  state.isTransfer = false;
  state.electionDueMs = Number.POSITIVE_INFINITY;
  state.leadership = {
    termStart: log.lastIndex + 1,
    peers,
    heartbeatDueMs: nowMs + options.heartbeatMs,
    change: undefined,
    transfer: undefined,
    uncommittedBytes,
  };
}

/** Drops the leader's state, and rejects any leadership transfer or change of voters that is in progress. */
function endLeadership(state: RaftState, out: RaftOutput): void {
  const leadership = state.requireLeadership();
  state.leadership = undefined;
  if (leadership.transfer !== undefined) reject(out, leadership.transfer.id, 'NOT_LEADER');
  const { change } = leadership;
  if (change === undefined) return;
  reject(out, change.id, change.phase === 'committing' ? 'LEADERSHIP_LOST' : 'NOT_LEADER');
}
