// One Raft node, which has no clock, timers, randomness or I/O of its own. It takes events and returns effects, such as
// messages to send. The code that carries out the effects is called the driver (see Voter in coordinator/metadata).
// RaftOutput in events.ts describes the driver's duties.
import { assert } from './assert.ts';
import {
  campaign,
  mayCampaign,
  onTimeoutNow,
  onVoteRequest,
  onVoteResponse,
  onVoterLost,
} from './election.ts';
import { newOutput, type RaftEvent, type RaftOutput } from './events.ts';
import { onAppend, onHeartbeat, onSnapshot } from './follower.ts';
import {
  advanceLeader,
  leaderDueMs,
  onPeerLost,
  propose,
  resumeLeader,
  tickLeader,
  transfer,
} from './leader.ts';
import { addVoter, removeVoter } from './membership.ts';
import type { RaftMessage } from './messages.ts';
import { assertInvariants, type RaftSetup, RaftState } from './raft-state.ts';
import { onAppendResponse, onHeartbeatResponse } from './replication.ts';
import { applyConfiguration, becomeFollower, restartElectionTimer } from './roles.ts';
import { compact } from './storage.ts';
import { type Configuration, isSameMember, type Member, type RaftEntry, type RaftRole } from './types.ts';

/**
 * The election timeout is at least this many times the duration of a disk write. An election has to persist two votes
 * in sequence, and persisting a vote takes as long as three writes.
 */
const WRITES_PER_TIMEOUT = 8;
/** A slow disk stretches the configured election timeout by at most this factor. */
const MAX_TIMEOUT_FACTOR = 10;

export class RaftNode {
  readonly self: Member;
  readonly #state: RaftState;

  constructor(setup: RaftSetup) {
    this.self = setup.self;
    this.#state = new RaftState(setup);
    becomeFollower(this.#state, this.#state.term, undefined, newOutput());
    assertInvariants(this.#state);
  }

  /**
   * Stretches the election timeout to fit the duration of the last write. An election takes several writes,
   * so with a fixed timeout, voters on a slow disk would start one election after the other.
   */
  onPersisted(durationMs: number): void {
    const state = this.#state;
    const { electionTimeoutMs } = state.options;
    const neededMs = Math.min(WRITES_PER_TIMEOUT * durationMs, MAX_TIMEOUT_FACTOR * electionTimeoutMs);
    state.electionTimeoutMs = Math.max(electionTimeoutMs, neededMs);
  }

  /** Applies one event and adds its effects to `out`. See RaftOutput for how to carry them out. */
  step(event: RaftEvent, out: RaftOutput): void {
    const state = this.#state;
    assert(event.nowMs >= state.nowMs, `the clock goes back from ${state.nowMs} to ${event.nowMs}`);
    state.nowMs = event.nowMs;
    dispatch(state, event, out);
    if (state.leadership !== undefined) advanceLeader(state, out);
    applyConfiguration(state, out);
    assertInvariants(state);
  }

  /** When the node needs the next tick. May change with every step. */
  get dueMs(): number {
    const state = this.#state;
    if (state.role === 'leader') return leaderDueMs(state);
    return mayCampaign(state) ? state.electionDueMs : Number.POSITIVE_INFINITY;
  }

  get role(): RaftRole {
    return this.#state.role;
  }

  get term(): number {
    return this.#state.term;
  }

  get vote(): Member | undefined {
    return this.#state.vote;
  }

  /** The leader of this term, if known. */
  get leader(): Member | undefined {
    return this.#state.leader;
  }

  get commit(): number {
    return this.#state.commit;
  }

  get firstIndex(): number {
    return this.#state.log.firstIndex;
  }

  get lastIndex(): number {
    return this.#state.log.lastIndex;
  }

  get snapshotIndex(): number {
    return this.#state.log.snapshotIndex;
  }

  /** The latest configuration in the log, committed or not. */
  get configuration(): Configuration {
    return this.#state.configuration;
  }

  get isVoter(): boolean {
    return this.#state.isVoter;
  }

  /** Returns the term of an entry in the log, or of the snapshot's last entry. Undefined for any other entry. */
  termAt(index: number): number | undefined {
    return this.#state.log.termAt(index);
  }

  entryAt(index: number): RaftEntry {
    return this.#state.log.entryAt(index);
  }
}

function dispatch(state: RaftState, event: RaftEvent, out: RaftOutput): void {
  switch (event.kind) {
    case 'tick':
      if (state.role === 'leader') tickLeader(state, out);
      else if (mayCampaign(state) && state.nowMs >= state.electionDueMs) campaign(state, out);
      return;
    case 'message':
      receive(state, event.message, out);
      return;
    case 'propose':
      propose(state, event, out);
      return;
    case 'add-voter':
      addVoter(state, event.id, event.voter, out);
      return;
    case 'remove-voter':
      removeVoter(state, event.id, event.voter, out);
      return;
    case 'transfer':
      transfer(state, event.id, event.to, out);
      return;
    case 'compact':
      compact(state, event.index, event.data, out);
      return;
    case 'peer-lost':
      state.lostPeers.add(event.peer);
      if (state.role === 'leader') onPeerLost(state, event.peer, out);
      else onVoterLost(state, event.peer);
      return;
    case 'resumed':
      resume(state, out);
      return;
    case 'campaign':
      if (mayCampaign(state)) campaign(state, out);
      return;
    case 'close':
      state.isClosing = true;
      return;
  }
}

/** Restarts the timeouts after this node's thread was blocked, because it could not receive messages meanwhile. */
function resume(state: RaftState, out: RaftOutput): void {
  if (state.role === 'leader') {
    resumeLeader(state, out);
    return;
  }
  if (state.leader !== undefined) state.leaderHeardMs = state.nowMs;
  restartElectionTimer(state);
}

/** Checks a message's term against the node's term, and delivers the message. onVoteRequest() does its own check. */
function receive(state: RaftState, message: RaftMessage, out: RaftOutput): void {
  if (!isSameMember(message.to, state.self)) return;
  state.lostPeers.delete(message.from.id);
  if (message.kind === 'vote-request') {
    onVoteRequest(state, message, out);
    return;
  }
  if (message.term < state.term) {
    onStaleMessage(state, message, out);
    return;
  }
  // Do not adopt the term of a granted pre-vote. It is the term of an election that has not started yet.
  const isGrantedPreVote = message.kind === 'vote-response' && message.isPreVote && message.isGranted;
  if (message.term > state.term && !isGrantedPreVote) {
    becomeFollower(state, message.term, isFromLeader(message) ? message.from : undefined, out);
  }
  deliver(state, message, out);
}

function isFromLeader({ kind }: RaftMessage): boolean {
  return kind === 'append' || kind === 'heartbeat' || kind === 'snapshot';
}

/** Notifies a stale leader of the current term. Other stale messages are ignored. */
function onStaleMessage(state: RaftState, message: RaftMessage, out: RaftOutput): void {
  if (!isFromLeader(message)) return;
  const { self, term } = state;
  out.messages.push({ kind: 'heartbeat-response', from: self, to: message.from, term });
}

function deliver(state: RaftState, message: RaftMessage, out: RaftOutput): void {
  switch (message.kind) {
    case 'vote-response':
      onVoteResponse(state, message, out);
      return;
    case 'append':
      onAppend(state, message, out);
      return;
    case 'append-response':
      onAppendResponse(state, message);
      return;
    case 'heartbeat':
      onHeartbeat(state, message, out);
      return;
    case 'heartbeat-response':
      onHeartbeatResponse(state, message);
      return;
    case 'snapshot':
      onSnapshot(state, message, out);
      return;
    case 'timeout-now':
      onTimeoutNow(state, out);
      return;
    case 'vote-request':
      return;
  }
}
