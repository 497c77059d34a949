// The messages between nodes. They may be lost, duplicated, delayed and reordered.
import type { Member, RaftEntry, Snapshot } from './types.ts';

interface Envelope {
  readonly from: Member;
  /** The recipient. A node ignores the message unless both its broker id and its directory id match. */
  readonly to: Member;
  /** The sender's term. A pre-vote request, and a granted pre-vote, have the term of the election to come. */
  readonly term: number;
}

export interface VoteRequest extends Envelope {
  readonly kind: 'vote-request';
  /** Only asks whether the vote would be granted. No term or vote changes. */
  readonly isPreVote: boolean;
  /** Set if the leader asked for this election. Voters may then grant their votes although the leader is alive. */
  readonly isTransfer: boolean;
  readonly lastIndex: number;
  readonly lastTerm: number;
}

export interface VoteResponse extends Envelope {
  readonly kind: 'vote-response';
  readonly isPreVote: boolean;
  readonly isGranted: boolean;
}

/**
 * Sends the entries that follow `prevIndex`. A request without entries either tests whether the logs match at
 * `prevIndex`, or announces a new commit index.
 */
export interface AppendRequest extends Envelope {
  readonly kind: 'append';
  readonly prevIndex: number;
  readonly prevTerm: number;
  readonly entries: readonly RaftEntry[];
  /** The leader's commit index. The receiver commits only entries that it knows to match the leader's log. */
  readonly commit: number;
}

export interface AppendResponse extends Envelope {
  readonly kind: 'append-response';
  readonly isAccepted: boolean;
  /**
   * If accepted: the index up to which the follower has persisted the leader's log. If rejected: the `prevIndex` of the
   * request.
   */
  readonly index: number;
  /** If rejected: the term of the follower's entry at `index`, or 0 if it has no such entry. */
  readonly conflictTerm: number;
  /** If rejected: the follower's first index in `conflictTerm`. If that term is 0, the index after its last entry. */
  readonly conflictIndex: number;
}

/** Keeps followers from campaigning. The responses tell the leader that it still has a majority. */
export interface HeartbeatRequest extends Envelope {
  readonly kind: 'heartbeat';
  /** The leader's commit index, capped at the last entry that the receiver has acknowledged. */
  readonly commit: number;
}

export interface HeartbeatResponse extends Envelope {
  readonly kind: 'heartbeat-response';
}

/** Sends a snapshot to a follower that needs entries which the leader has dropped. The reply is an AppendResponse. */
export interface SnapshotRequest extends Envelope {
  readonly kind: 'snapshot';
  readonly snapshot: Snapshot;
}

/** Makes the target of a leadership transfer start an election immediately. */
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
