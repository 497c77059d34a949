// Log replication on the leader: appends, heartbeats, their responses, and commits.
import { assert } from './assert.ts';
import { reachedByMajority } from './configuration.ts';
import type { RaftOutput } from './events.ts';
import type { AppendRequest, AppendResponse, HeartbeatResponse } from './messages.ts';
import type { Progress } from './progress.ts';
import type { RaftState } from './raft-state.ts';
import { commitTo } from './storage.ts';
import { isSameMember, type Member, type RaftEntry } from './types.ts';

/** Records that the sender is alive, and returns its Progress. Returns undefined if the sender is not a known peer. */
function markAlive(state: RaftState, from: Member): Progress | undefined {
  const peer = state.leadership?.peers.get(from.id);
  if (peer === undefined || !isSameMember(peer.member, from)) return undefined;
  peer.heardMs = state.nowMs;
  return peer;
}

export function onAppendResponse(state: RaftState, message: AppendResponse): void {
  const peer = markAlive(state, message.from);
  if (peer === undefined) return;
  if (message.isAccepted) {
    assert(message.index <= state.log.lastIndex, `node ${message.from.id} has more than its leader`);
    peer.onMatched(message.index, state.nowMs);
    return;
  }
  if (!peer.isCurrent(message.index)) return;
  const conflict = { term: message.conflictTerm, index: message.conflictIndex };
  const next = state.log.nextAfter(conflict, message.index);
  peer.becomeProbe(Math.min(next, message.index));
}

export function onHeartbeatResponse(state: RaftState, message: HeartbeatResponse): void {
  markAlive(state, message.from)?.onHeartbeatResponse(state.nowMs);
}

/** Commits what a majority of the voters has persisted. Nodes without a vote do not count. */
export function advanceCommit(state: RaftState, out: RaftOutput): void {
  const index = reachedByMajority(state.valuesOfVoters(state.log.lastIndex, ({ match }) => match));
  if (index <= state.commit) return;
  // A majority commits only entries of the current term. An entry of an earlier term could still be overwritten by
  // another leader, even if a majority has it.
  if (state.log.termAt(index) !== state.term) return;
  commitTo(state, index, out);
}

/**
 * Whether a majority has responded within an election timeout. If not, there may already be another leader.
 */
export function hasQuorum(state: RaftState): boolean {
  return state.nowMs < quorumLostMs(state);
}

export function quorumLostMs(state: RaftState): number {
  const heardMs = reachedByMajority(state.valuesOfVoters(Number.POSITIVE_INFINITY, (peer) => peer.heardMs));
  return heardMs + state.electionTimeoutMs;
}

export function sendHeartbeats(state: RaftState, out: RaftOutput): void {
  const { self, term, commit } = state;
  const leadership = state.requireLeadership();
  leadership.heartbeatDueMs = state.nowMs + state.options.heartbeatMs;
  for (const { member, match } of leadership.peers.values()) {
    out.messages.push({ kind: 'heartbeat', from: self, to: member, term, commit: Math.min(commit, match) });
  }
}

export function replicateToAll(state: RaftState, out: RaftOutput): void {
  for (const peer of state.leadership?.peers.values() ?? []) replicateTo(state, peer, out);
}

/** Sends the peer the entries or the snapshot that it lacks, within the limits for data in flight. */
export function replicateTo(state: RaftState, peer: Progress, out: RaftOutput): void {
  const { log, commit, options } = state;
  for (;;) {
    const maxEntries = Math.min(peer.sendableEntries, options.maxAppendEntries);
    const hasEntries = maxEntries > 0 && peer.next <= log.lastIndex;
    if (!hasEntries && !peer.shouldSendEmpty(commit)) return;
    const prevIndex = peer.next - 1;
    const prevTerm = log.termAt(prevIndex);
    if (prevTerm === undefined || peer.next < log.firstIndex) {
      sendSnapshot(state, peer, out);
      return;
    }
    const entries = hasEntries ? log.slice(peer.next, maxEntries, options.maxAppendBytes) : [];
    sendAppend(state, peer.member, prevIndex, prevTerm, entries, out);
    peer.onSent(entries.length, bytesOf(entries), commit, state.nowMs);
  }
}

function bytesOf(entries: readonly RaftEntry[]): number {
  return entries.reduce((bytes, { data }) => bytes + data.length, 0);
}

function sendAppend(
  { self, term, commit, options }: RaftState,
  to: Member,
  prevIndex: number,
  prevTerm: number,
  entries: readonly RaftEntry[],
  out: RaftOutput,
): void {
  // If the output already has an unsent append for this peer, try to add the entries to that message.
  const at = out.messages.findLastIndex((message) => isSameMember(message.to, to));
  const last = out.messages[at];
  if (last?.kind === 'append' && last.term === term && last.prevIndex + last.entries.length === prevIndex) {
    const joined = [...last.entries, ...entries];
    if (joined.length <= options.maxAppendEntries && bytesOf(joined) <= options.maxAppendBytes) {
      out.messages[at] = { ...last, entries: joined, commit };
      return;
    }
  }
  const message: AppendRequest = {
    kind: 'append',
    from: self,
    to,
    term,
    prevIndex,
    prevTerm,
    entries,
    commit,
  };
  out.messages.push(message);
}

function sendSnapshot(state: RaftState, peer: Progress, out: RaftOutput): void {
  const { log, self, term } = state;
  const { snapshot } = log;
  assert(snapshot !== undefined, `entry ${peer.next} is neither in the log nor in a snapshot`);
  out.messages.push({ kind: 'snapshot', from: self, to: peer.member, term, snapshot });
  peer.becomeSnapshot(snapshot.index, state.nowMs);
}
