// The messages between nodes. They may be lost, duplicated, delayed and reordered.
import type { Member, RaftEntry, Snapshot } from './types.ts';

interface Envelope {
  readonly from: Member;
  /** A broker with this id, but with another directory, ignores the message. */
  readonly to: Member;
  /** The sender's term. A pre-vote request, and a granted pre-vote, have the term of the election to come. */
  readonly term: number;
}

export interface VoteRequest extends Envelope {
  readonly kind: 'vote-request';
  /** Only asks whether the vote would be granted. No term or vote changes. */
  readonly isPreVote: boolean;
  /** The leader requested this election, so voters grant it although the leader is alive. */
  readonly isTransfer: boolean;
  readonly lastIndex: number;
  readonly lastTerm: number;
}

export interface VoteResponse extends Envelope {
  readonly kind: 'vote-response';
  readonly isPreVote: boolean;
  readonly isGranted: boolean;
}

/** Entries that follow `prevIndex`. Without entries it is a probe, or announces a commit. */
export interface AppendRequest extends Envelope {
  readonly kind: 'append';
  readonly prevIndex: number;
  readonly prevTerm: number;
  readonly entries: readonly RaftEntry[];
  /** The leader's commit index. The receiver commits the part of it that it shares with the leader. */
  readonly commit: number;
}

export interface AppendResponse extends Envelope {
  readonly kind: 'append-response';
  readonly isAccepted: boolean;
  /**
   * If accepted, the sender has persisted the leader's log up to here. Otherwise the rejected `prevIndex`.
   */
  readonly index: number;
  /** If rejected: the term that the sender has at `index`, or 0 if its log ends before. */
  readonly conflictTerm: number;
  /** If rejected: the first index of that term in the sender's log, or the index after its last entry. */
  readonly conflictIndex: number;
}

/** Keeps followers from campaigning. The responses tell the leader that it still has a majority. */
export interface HeartbeatRequest extends Envelope {
  readonly kind: 'heartbeat';
  /** Never above the receiver's match index. */
  readonly commit: number;
}

export interface HeartbeatResponse extends Envelope {
  readonly kind: 'heartbeat-response';
}

/** Acknowledged with an AppendResponse. */
export interface SnapshotRequest extends Envelope {
  readonly kind: 'snapshot';
  readonly snapshot: Snapshot;
}

/** Makes the target of a leadership transfer start an election at once. */
export interface TimeoutNow extends Envelope {
  readonly kind: 'timeout-now';
}

export type RaftMessage =
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | HeartbeatRequest
  | HeartbeatResponse
  | SnapshotRequest
  | TimeoutNow;
