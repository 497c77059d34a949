// Adds and removes voters one at a time, so that the majorities of consecutive configurations overlap.
import { assert } from './assert.ts';
import { encodeConfiguration, isVoter, votersWith, votersWithout } from './configuration.ts';
import { type RaftError, type RaftOutput, reject, requestError } from './events.ts';
import { Progress } from './progress.ts';
import type { Leadership, RaftState, VoterChange } from './raft-state.ts';
import { replicateTo } from './replication.ts';
import { appendAsLeader } from './storage.ts';
import type { Configuration, Member } from './types.ts';

export function addVoter(state: RaftState, id: number, voter: Member, out: RaftOutput): void {
  const { configuration, log, nowMs, options } = state;
  const isKnown = configuration.voters.some((other) => other.id === voter.id);
  const error = changeError(state) ?? (isKnown ? 'DUPLICATE_VOTER' : undefined);
  if (error !== undefined) {
    reject(out, id, error);
    return;
  }
  const leadership = state.requireLeadership();
  leadership.peers.set(voter.id, new Progress(voter, options, log.lastIndex, nowMs));
  leadership.change = {
    phase: 'catching-up',
    id,
    voter,
    deadlineMs: nowMs + options.catchUpTimeoutMs,
    roundTarget: log.lastIndex,
    roundStartMs: nowMs,
  };
}

export function removeVoter(state: RaftState, id: number, voter: Member, out: RaftOutput): void {
  const { configuration } = state;
  const error =
    changeError(state) ??
    (isVoter(configuration, voter) ? undefined : 'VOTER_NOT_FOUND') ??
    (configuration.voters.length === 1 ? 'LAST_VOTER' : undefined);
  if (error !== undefined) {
    reject(out, id, error);
    return;
  }
  changeVoters(state, id, votersWithout(configuration, voter), voter, out);
}

/** Returns why the voters cannot be changed now, or undefined if they can. */
function changeError(state: RaftState): RaftError | undefined {
  const error = requestError(state);
  if (error !== undefined) return error;
  const { commit, configurations } = state;
  const leadership = state.requireLeadership();
  const hasUncommittedChange = commit < leadership.termStart || configurations.latestIndex > commit;
  return hasUncommittedChange || isChanging(leadership) ? 'BUSY' : undefined;
}

/** Whether a change of voters or a leadership transfer is in progress. Only one such operation may run at a time. */
export function isChanging({ change, transfer }: Leadership): boolean {
  return change !== undefined || transfer !== undefined;
}

function changeVoters(
  state: RaftState,
  id: number,
  configuration: Configuration,
  leaving: Member | undefined,
  out: RaftOutput,
): void {
  const { index } = appendAsLeader(state, 'config', encodeConfiguration(configuration), out);
  state.requireLeadership().change = { phase: 'committing', id, index, leaving };
}

/**
 * Advances the change of voters that is in progress, if any. Returns true if it appended a new configuration, in which
 * case the caller should check again what can be committed.
 */
export function advanceChange(state: RaftState, out: RaftOutput): boolean {
  const change = state.leadership?.change;
  if (change === undefined) return false;
  if (change.phase === 'catching-up') return advanceCatchUp(state, change, out);
  if (change.index <= state.commit) finishChange(state, change, out);
  return false;
}

function advanceCatchUp(
  state: RaftState,
  change: VoterChange & { phase: 'catching-up' },
  out: RaftOutput,
): boolean {
  const { leadership, nowMs, log, options } = state;
  const peer = leadership?.peers.get(change.voter.id);
  assert(leadership !== undefined && peer !== undefined, 'the leader does not replicate to the new voter');
  if (peer.match < change.roundTarget) return false;
  if (nowMs - change.roundStartMs >= options.electionTimeoutMs) {
    leadership.change = { ...change, roundTarget: log.lastIndex, roundStartMs: nowMs };
    return false;
  }
  changeVoters(state, change.id, votersWith(state.configuration, change.voter), undefined, out);
  return true;
}

function finishChange(
  state: RaftState,
  { id, leaving }: VoterChange & { phase: 'committing' },
  out: RaftOutput,
): void {
  const leadership = state.requireLeadership();
  leadership.change = undefined;
  out.results.push({ kind: 'done', id });
  const peer = leaving === undefined ? undefined : leadership.peers.get(leaving.id);
  if (peer === undefined) return;
  replicateTo(state, peer, out);
  leadership.peers.delete(peer.member.id);
}

/** Gives up on a new voter that does not catch up in time, or that is the peer `lostId`, which was reported dead. */
export function expireChange(state: RaftState, out: RaftOutput, lostId?: number): void {
  const { leadership, nowMs } = state;
  const change = leadership?.change;
  if (leadership === undefined || change?.phase !== 'catching-up') return;
  if (nowMs < change.deadlineMs && change.voter.id !== lostId) return;
  leadership.peers.delete(change.voter.id);
  leadership.change = undefined;
  reject(out, change.id, 'TIMED_OUT');
}
