// A leader's replication state and flow control for one peer.
import { assert } from './assert.ts';
import type { RaftOptions } from './options.ts';
import type { Member } from './types.ts';

/**
 * How the leader sends to a peer:
 * - `probe`: the leader searches for the last entry that both logs share. After each message, it waits for a response
 *   to an append or a heartbeat.
 * - `replicate`: the logs match, so the leader sends entries without waiting for responses.
 * - `snapshot`: the leader has sent a snapshot, and sends no entries until the peer confirms it.
 */
type ProgressState = 'probe' | 'replicate' | 'snapshot';

export class Progress {
  readonly member: Member;
  readonly #options: RaftOptions;
  #state: ProgressState = 'probe';
  /** The peer has persisted the leader's log up to here. Never decreases. */
  #match = 0;
  /** The next entry to send. Entries between `match` and this one are in flight. Always above `match`. */
  #next: number;
  /** Whether a probe is in flight. */
  #isPaused = false;
  /** The appends in flight, in order. Only in `replicate`. */
  #inFlight: { readonly lastIndex: number; readonly bytes: number }[] = [];
  #inFlightBytes = 0;
  /** The start of the current wait for an acknowledgement. If the wait lasts too long, the leader sends again. */
  #progressMs: number;
  #snapshotIndex = 0;
  /** When the peer last responded in this term. -Infinity if the driver has reported it dead. */
  heardMs: number;
  /** The commit index that the peer will know once it has everything that was sent. */
  sentCommit = 0;

  constructor(member: Member, options: RaftOptions, lastIndex: number, nowMs: number) {
    this.member = member;
    this.#options = options;
    this.#next = lastIndex + 1;
    this.#progressMs = nowMs;
    this.heardMs = nowMs;
  }

  get state(): ProgressState {
    return this.#state;
  }

  get match(): number {
    return this.#match;
  }

  get next(): number {
    return this.#next;
  }

  /** How many entries may be sent now. */
  get sendableEntries(): number {
    if (this.#state === 'probe') return this.#isPaused ? 0 : this.#options.maxAppendEntries;
    if (this.#state === 'snapshot' || this.#inFlightBytes >= this.#options.maxInFlightBytes) return 0;
    return this.#options.maxInFlightEntries - (this.#next - 1 - this.#match);
  }

  /** Whether to send a message without entries, as a probe or to announce a commit. */
  shouldSendEmpty(commit: number): boolean {
    if (this.#state === 'probe') return !this.#isPaused;
    return this.#state === 'replicate' && Math.min(commit, this.#next - 1) > this.sentCommit;
  }

  becomeProbe(next: number): void {
    this.#reset('probe');
    this.#next = Math.max(next, this.#match + 1);
    this.sentCommit = Math.min(this.sentCommit, this.#match);
  }

  becomeReplicate(): void {
    this.#reset('replicate');
    this.#next = this.#match + 1;
    this.sentCommit = Math.min(this.sentCommit, this.#match);
  }

  becomeSnapshot(index: number, nowMs: number): void {
    this.#reset('snapshot');
    this.#snapshotIndex = index;
    this.#progressMs = nowMs;
  }

  #reset(state: ProgressState): void {
    this.#state = state;
    this.#isPaused = false;
    this.#inFlight = [];
    this.#inFlightBytes = 0;
    this.#snapshotIndex = 0;
  }

  onSent(entries: number, bytes: number, commit: number, nowMs: number): void {
    assert(this.#state !== 'snapshot', 'an append is sent before the snapshot is confirmed');
    if (this.#state === 'probe') {
      this.#isPaused = true;
      return;
    }
    if (entries > 0) {
      if (this.#inFlight.length === 0) this.#progressMs = nowMs;
      this.#next += entries;
      this.#inFlight.push({ lastIndex: this.#next - 1, bytes });
      this.#inFlightBytes += bytes;
    }
    this.sentCommit = Math.max(this.sentCommit, Math.min(commit, this.#next - 1));
  }

  /** Records that the peer has all entries up to `index`. Responses may arrive out of order, or more than once. */
  onMatched(index: number, nowMs: number): void {
    // Ignore a stale response. If it ended the `probe` state, the leader would resend entries, which would cause more
    // stale responses.
    if (index < this.#match) return;
    if (index > this.#match) this.#progressMs = nowMs;
    this.#match = index;
    this.#next = Math.max(this.#next, this.#match + 1);
    if (this.#state === 'snapshot' && this.#match < this.#snapshotIndex) return;
    if (this.#state !== 'replicate') {
      this.becomeReplicate();
      return;
    }
    while (this.#inFlight.length > 0 && this.#inFlight[0].lastIndex <= this.#match) {
      this.#inFlightBytes -= this.#inFlight[0].bytes;
      this.#inFlight.shift();
    }
    assert(this.#inFlightBytes >= 0, 'a peer has confirmed more than was sent');
  }

  /** Whether a rejected append is one that the leader is still waiting for. The leader ignores stale rejections. */
  isCurrent(rejectedIndex: number): boolean {
    if (this.#state === 'replicate') return rejectedIndex > this.#match && rejectedIndex < this.#next;
    return this.#state === 'probe' && rejectedIndex === this.#next - 1;
  }

  /**
   * Allows the next probe, because the peer is alive. If the peer has acknowledged nothing for an election timeout, the
   * entries or snapshot in flight count as lost, and are sent again.
   */
  onHeartbeatResponse(nowMs: number): void {
    this.#isPaused = false;
    const isOverdue = nowMs - this.#progressMs >= this.#options.electionTimeoutMs;
    const isWaiting = this.#state === 'snapshot' || this.#next - 1 > this.#match;
    if (isOverdue && isWaiting && this.#state !== 'probe') this.becomeProbe(this.#match + 1);
  }

  /**
   * Handles the report that the peer is dead. Messages in flight count as lost, and the peer no longer counts toward
   * the leader's quorum until it responds again.
   */
  onLost(): void {
    this.heardMs = Number.NEGATIVE_INFINITY;
    if (this.#state !== 'probe') this.becomeProbe(this.#match + 1);
  }
}
