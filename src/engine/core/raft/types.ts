// Raft's data types. All are immutable, because the nodes of one process share these objects.

/** A voter is a broker with one particular directory. With a new directory it is a different voter. */
export interface Member {
  readonly id: number;
  readonly directoryId: string;
}

/** The set of voters. A node uses the latest configuration in its log, even if it is not committed yet. */
export interface Configuration {
  readonly voters: readonly Member[];
}

/**
 * - `data`: a proposal, opaque to Raft.
 * - `urgent`: a proposal that is committed without waiting for a sync, unless durability is 'fsync'.
 * - `noop`: the first entry of a leader's term, without data.
 * - `config`: a new Configuration, encoded as in configuration.ts.
 */
export type RaftEntryKind = ProposalKind | 'noop' | 'config';
export type ProposalKind = 'data' | 'urgent';

/** Checks a kind that was read from disk. */
export function isEntryKind(value: string): value is RaftEntryKind {
  return isProposal(value) || value === 'noop' || value === 'config';
}

export function isProposal(kind: string): kind is ProposalKind {
  return kind === 'data' || kind === 'urgent';
}

export interface RaftEntry {
  /** Consecutive, from 1. */
  readonly index: number;
  /** The term of the leader that appended the entry. Terms never decrease along the log. */
  readonly term: number;
  readonly kind: RaftEntryKind;
  readonly data: Uint8Array;
}

/** The state machine after the entry `index`, and the configuration at that point. */
export interface Snapshot {
  readonly index: number;
  readonly term: number;
  readonly configuration: Configuration;
  readonly data: Uint8Array;
}

/** What a node must persist. The term never decreases, and a vote never changes within its term. */
export interface HardState {
  readonly term: number;
  readonly vote: Member | undefined;
}

/**
 * - `observer`: not a voter according to its own log. It follows a leader, and never campaigns.
 * - `pre-candidate`: asks whether it would win an election, without beginning a term.
 */
export type RaftRole = 'observer' | 'follower' | 'pre-candidate' | 'candidate' | 'leader';

export function isSameMember(one: Member | undefined, other: Member | undefined): boolean {
  return one?.id === other?.id && one?.directoryId === other?.directoryId;
}
