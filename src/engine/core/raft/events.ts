// The input and output of a step.
import type { RaftMessage } from './messages.ts';
import type { RaftState } from './raft-state.ts';
import type { HardState, Member, ProposalKind, RaftEntry, Snapshot } from './types.ts';

/**
 * `nowMs`: the node's monotonic clock. `id`: chosen by the driver, and returned with the result of the request.
 */
export type RaftEvent = { readonly nowMs: number } & (
  | { readonly kind: 'tick' }
  | { readonly kind: 'message'; readonly message: RaftMessage }
  | {
      readonly kind: 'propose';
      readonly id: number;
      readonly data: Uint8Array;
      /** Default: 'data'. */
      readonly as?: ProposalKind | undefined;
    }
  | { readonly kind: 'add-voter'; readonly id: number; readonly voter: Member }
  | { readonly kind: 'remove-voter'; readonly id: number; readonly voter: Member }
  | { readonly kind: 'transfer'; readonly id: number; readonly to: number }
  /** The driver's snapshot of its state machine after the entry `index`. */
  | { readonly kind: 'compact'; readonly index: number; readonly data: Uint8Array }
  /** The driver reports a voter dead. A later message from the voter shows that it is alive again. */
  | { readonly kind: 'peer-lost'; readonly peer: number }
  /** The driver's thread was blocked, so missing messages from that time are not a sign of failure. */
  | { readonly kind: 'resumed' }
  /** Starts an election without waiting for a timeout, for example at the first start. */
  | { readonly kind: 'campaign' }
  /** From now on the node rejects requests and does not campaign. */
  | { readonly kind: 'close' }
);

/**
 * Why a request was rejected. Nothing has changed, except that with LEADERSHIP_LOST the outcome of a
 * membership change is unknown.
 */
export type RaftError =
  | 'NOT_LEADER'
  | 'BUSY'
  | 'SHUTTING_DOWN'
  | 'DUPLICATE_VOTER'
  | 'VOTER_NOT_FOUND'
  | 'LAST_VOTER'
  | 'TIMED_OUT'
  | 'LEADERSHIP_LOST';

/**
 * - `appended`: a proposal is in the leader's log. It has succeeded once `committed` contains the entry with
 *   this index and term. It has failed once `committed` contains an entry with this index and another term. A
 *   snapshot that covers the index, or the loss of leadership, leaves the outcome open.
 * - `done`: the change of voters is committed, or the target of a transfer campaigns.
 */
export type RaftResult =
  | { readonly kind: 'appended'; readonly id: number; readonly index: number; readonly term: number }
  | { readonly kind: 'done'; readonly id: number }
  | { readonly kind: 'rejected'; readonly id: number; readonly error: RaftError };

/** The writes of a step, in the order of the fields. Undefined or empty fields are skipped. */
export interface Persist {
  /** 1. Replaces the term and the vote. */
  hardState: HardState | undefined;
  /** 2. Replaces the snapshot. */
  snapshot: Snapshot | undefined;
  /**
   * 3. Empties the log, which then starts at this index, right after the snapshot. A store that crashes
   * between 2 and 3 does this when it reopens: a log that lacks the snapshot's last entry is invalid.
   */
  restartAt: number | undefined;
  /** 4. Removes the entries from this index on. */
  truncateFrom: number | undefined;
  /** 5. Appends these entries. */
  entries: RaftEntry[];
  /** 6. Once the snapshot is durable, entries below this index may be removed at any time. */
  firstIndex: number | undefined;
}

/**
 * The effects of one step, or of several consecutive steps with the same object. The driver carries them out in
 * this order:
 *
 * 1. Persist `persist`, in the order of its fields, and wait until it is durable. If that fails, the node
 *    must not be stepped again, because its messages would no longer be true.
 * 2. Send `messages`, in order. None of them has to arrive.
 * 3. Replace the state machine by `snapshot`, if there is one, and then apply `committed`, in order.
 * 4. Settle the requests in `results`.
 *
 * Then the driver calls `clearOutput`, and only then steps the node again. Events that arrive in the meantime
 * wait, and are stepped together. The node counts its own entries and votes as persisted as soon as they are
 * in `persist`. That is safe because nothing that relies on them leaves the driver earlier.
 *
 * The driver reads from the node after each step whether it leads, and in which term.
 */
export interface RaftOutput {
  readonly persist: Persist;
  readonly messages: RaftMessage[];
  snapshot: Snapshot | undefined;
  readonly committed: RaftEntry[];
  readonly results: RaftResult[];
}

export function newOutput(): RaftOutput {
  return {
    persist: {
      hardState: undefined,
      snapshot: undefined,
      restartAt: undefined,
      truncateFrom: undefined,
      entries: [],
      firstIndex: undefined,
    },
    messages: [],
    snapshot: undefined,
    committed: [],
    results: [],
  };
}

export function clearOutput(out: RaftOutput): void {
  const { persist } = out;
  persist.hardState = undefined;
  persist.snapshot = undefined;
  persist.restartAt = undefined;
  persist.truncateFrom = undefined;
  persist.entries.length = 0;
  persist.firstIndex = undefined;
  out.messages.length = 0;
  out.snapshot = undefined;
  out.committed.length = 0;
  out.results.length = 0;
}

/** Whether the driver has to wait for the disk before it sends messages. */
export function hasToPersist({ persist }: RaftOutput): boolean {
  return (
    persist.hardState !== undefined ||
    persist.snapshot !== undefined ||
    persist.restartAt !== undefined ||
    persist.truncateFrom !== undefined ||
    persist.entries.length > 0
  );
}

export function reject(out: RaftOutput, id: number, error: RaftError): void {
  out.results.push({ kind: 'rejected', id, error });
}

/** Returns why this node cannot accept a request, or undefined if it can. */
export function requestError({ role, isClosing }: RaftState): RaftError | undefined {
  if (isClosing) return 'SHUTTING_DOWN';
  if (role !== 'leader') return 'NOT_LEADER';
  return undefined;
}
