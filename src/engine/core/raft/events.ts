// The input and output of RaftNode.step(). The "driver" is the code that calls step() and performs the node's I/O.
import type { RaftMessage } from './messages.ts';
import type { RaftState } from './raft-state.ts';
import type { HardState, Member, ProposalKind, RaftEntry, Snapshot } from './types.ts';

/**
 * An input to a node. `nowMs` is the time on the node's monotonic clock. Events that are requests have an `id`, which
 * the driver chooses. The result of the request carries the same `id`.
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
  /** Compacts the log. `data` is a snapshot of the driver's state machine after it applied the entry `index`. */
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
 * Why a request was rejected. A rejected request adds nothing to the log. The exception is LEADERSHIP_LOST, after which
 * the next leader may still commit the requested change of voters.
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
 * The result of a request:
 * - `appended`: the proposal is in the leader's log. Watch `RaftOutput.committed` for the entry with this index. If
 *   that entry has the same term, the proposal succeeded, and otherwise it failed. The outcome is unknown if the node
 *   first loses its leadership, or installs a snapshot that covers the index.
 * - `done`: the change of voters is committed, or the target of the leadership transfer has started its election.
 */
export type RaftResult =
  | { readonly kind: 'appended'; readonly id: number; readonly index: number; readonly term: number }
  | { readonly kind: 'done'; readonly id: number }
  | { readonly kind: 'rejected'; readonly id: number; readonly error: RaftError };

/**
 * What the driver must write to disk after a step, in the order of the fields. Undefined or empty fields are skipped.
 */
export interface Persist {
  /** 1. Replaces the term and the vote. */
  hardState: HardState | undefined;
  /** 2. Replaces the snapshot. */
  snapshot: Snapshot | undefined;
  /**
   * 3. Empties the log, which then starts at this index, right after the snapshot. A crash between steps 2 and 3 leaves
   * a log that does not contain the snapshot's last entry. The store must empty such a log when it reopens.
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
 * The driver then calls `clearOutput`, and must not step the node before that. It queues the events that arrive in the
 * meantime, and steps through them together afterwards.
 *
 * The node treats its own entries and votes as durable as soon as they are in `persist`. This is safe because the
 * driver sends and applies nothing until step 1 has finished. The driver may skip the wait for a sync of 'urgent'
 * entries, which a power failure can then lose.
 *
 * The output does not report changes of role or term. The driver reads them from the node after each step.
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
