// Leader election. A node runs a pre-vote to learn whether it would win before it starts a new term.
import { encodeConfiguration, isVoter, majorityOf } from './configuration.ts';
import type { RaftOutput } from './events.ts';
import type { VoteRequest, VoteResponse } from './messages.ts';
import type { RaftState } from './raft-state.ts';
import {
  becomeCandidate,
  becomeFollower,
  becomeLeader,
  becomePreCandidate,
  campaignSoon,
  castVote,
  restartElectionTimer,
} from './roles.ts';
import { appendAsLeader } from './storage.ts';
import { isSameMember } from './types.ts';

export function mayCampaign({ role, isClosing }: RaftState): boolean {
  return role !== 'observer' && role !== 'leader' && !isClosing;
}

/**
 * Tries to become the leader, starting with a pre-vote. Without the pre-vote, an isolated voter would keep raising its
 * term, and force a healthy leader to step down when it reconnects.
 */
export function campaign(state: RaftState, out: RaftOutput): void {
  becomePreCandidate(state);
  requestVotes(state, out);
  tally(state, out);
}

function startElection(state: RaftState, isTransfer: boolean, out: RaftOutput): void {
  becomeCandidate(state, isTransfer, out);
  requestVotes(state, out);
  tally(state, out);
}

function requestVotes(state: RaftState, out: RaftOutput): void {
  const { log, self } = state;
  const isPreVote = state.role === 'pre-candidate';
  for (const voter of state.configuration.voters) {
    if (isSameMember(voter, self)) continue;
    out.messages.push({
      kind: 'vote-request',
      from: self,
      to: voter,
      term: isPreVote ? state.term + 1 : state.term,
      isPreVote,
      isTransfer: state.isTransfer,
      lastIndex: log.lastIndex,
      lastTerm: log.lastTerm,
    });
  }
}

function tally(state: RaftState, out: RaftOutput): void {
  const { voters } = state.configuration;
  const granted = voters.filter(({ id }) => state.votes.get(id) === true).length;
  const rejected = voters.filter(({ id }) => state.votes.get(id) === false).length;
  if (granted >= majorityOf(voters.length)) {
    if (state.role === 'pre-candidate') startElection(state, false, out);
    else winElection(state, out);
  } else if (rejected >= majorityOf(voters.length)) {
    becomeFollower(state, state.term, undefined, out);
  } else if (state.role === 'candidate' && isSplit(state)) {
    campaignSoon(state);
  }
}

/** Whether the vote is split: no more votes will come, because all other voters have voted or are dead. */
function isSplit({ configuration, votes, lostPeers }: RaftState): boolean {
  return configuration.voters.every(({ id }) => votes.has(id) || lostPeers.has(id));
}

/**
 * Handles the death of another voter. This node campaigns without waiting for its election timeout in two cases: the
 * dead voter was its leader, or this node is a candidate and no more votes can arrive.
 */
export function onVoterLost(state: RaftState, id: number): void {
  const isLeader = state.leader?.id === id;
  if (isLeader) state.leader = undefined;
  if (isLeader || (state.role === 'candidate' && isSplit(state))) campaignSoon(state);
}

function winElection(state: RaftState, out: RaftOutput): void {
  becomeLeader(state);
  // Begin an empty log with the list of voters, so that every log records its own configuration.
  if (state.log.lastIndex === 0) {
    appendAsLeader(state, 'config', encodeConfiguration(state.configuration), out);
  } else {
    appendAsLeader(state, 'noop', new Uint8Array(0), out);
  }
}

/**
 * Grants or denies a vote. The candidate need not be a voter according to this node's log, because this log may not yet
 * have the entry that added the candidate.
 */
export function onVoteRequest(state: RaftState, message: VoteRequest, out: RaftOutput): void {
  if (message.isPreVote) {
    onPreVoteRequest(state, message, out);
    return;
  }
  const hasOtherLeader = isLedByAnother(state, message) && !message.isTransfer;
  if (message.term > state.term) {
    if (hasOtherLeader) return;
    finishTransfer(state, message, out);
    becomeFollower(state, message.term, undefined, out);
  }
  const isCurrent = message.term === state.term;
  const isVoteFree = state.vote === undefined || isSameMember(state.vote, message.from);
  const isUpToDate = state.log.isUpToDate(message.lastIndex, message.lastTerm);
  const isGranted = isCurrent && isVoteFree && isUpToDate && !hasOtherLeader;
  if (isGranted) {
    if (state.role === 'pre-candidate') becomeFollower(state, state.term, undefined, out);
    castVote(state, message.from, out);
    restartElectionTimer(state);
  }
  respond(state, message, isGranted, state.term, out);
}

/**
 * Whether this node has a live leader other than the candidate. A request from the leader itself need not be denied. If
 * it is for a later term, the sender has already lost its leadership. If it is for the current term, the sender has
 * already won, and another vote changes nothing.
 */
function isLedByAnother({ hasLiveLeader, leader }: RaftState, { from }: VoteRequest): boolean {
  return hasLiveLeader && leader !== undefined && !isSameMember(leader, from);
}

function onPreVoteRequest(state: RaftState, message: VoteRequest, out: RaftOutput): void {
  const isNewer = message.term > state.term;
  const isUpToDate = state.log.isUpToDate(message.lastIndex, message.lastTerm);
  const isGranted = isNewer && isUpToDate && !isLedByAnother(state, message);
  respond(state, message, isGranted, isGranted ? message.term : state.term, out);
}

function respond(
  { self }: RaftState,
  request: VoteRequest,
  isGranted: boolean,
  term: number,
  out: RaftOutput,
): void {
  const { from, isPreVote } = request;
  out.messages.push({ kind: 'vote-response', from: self, to: from, term, isPreVote, isGranted });
}

/** Completes this node's leadership transfer, if the vote request comes from the transfer's target. */
function finishTransfer({ leadership }: RaftState, { from, isTransfer }: VoteRequest, out: RaftOutput): void {
  const transfer = leadership?.transfer;
  if (leadership === undefined || transfer === undefined) return;
  if (!isTransfer || !isSameMember(transfer.to, from)) return;
  out.results.push({ kind: 'done', id: transfer.id });
  leadership.transfer = undefined;
}

export function onVoteResponse(state: RaftState, message: VoteResponse, out: RaftOutput): void {
  const expectedRole = message.isPreVote ? 'pre-candidate' : 'candidate';
  if (state.role !== expectedRole || !isVoter(state.configuration, message.from)) return;
  const grantedTerm = message.isPreVote ? state.term + 1 : state.term;
  if (message.isGranted && message.term !== grantedTerm) return;
  state.votes.set(message.from.id, message.isGranted);
  tally(state, out);
}

export function onTimeoutNow(state: RaftState, out: RaftOutput): void {
  if (mayCampaign(state)) startElection(state, true, out);
}
