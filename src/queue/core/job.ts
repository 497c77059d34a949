// The data that a queue's leader keeps in memory for each job, and the interface of the journal, which stores the rest
// in the log.
//
// The times of a job are wall-clock times, in milliseconds since the journal's `originMs`. The `untilMs` of a journal
// record is on the monotonic clock.

import { MAX_JOB_STEP_BYTES } from '../limits.ts';
import type { JobOptions } from './job-options.ts';

export const UNFINISHED_STATES = ['waiting', 'delayed', 'running', 'suspended'] as const;
export const FINISHED_STATES = ['completed', 'failed', 'cancelled'] as const;
export const JOB_STATES = [
  'waiting',
  'delayed',
  'running',
  'suspended',
  'completed',
  'failed',
  'cancelled',
] as const;
export const EVENT_TYPES = [
  'completed',
  'failed',
  'cancelled',
  'removed',
  'retrying',
  'stalled',
  'progress',
  'moved',
] as const;

/** The state of a job. The states of a finished job are 'completed', 'failed' and 'cancelled'. */
export type JobState = (typeof JOB_STATES)[number];
export type FinishedState = (typeof FINISHED_STATES)[number];
export type EventType = (typeof EVENT_TYPES)[number];
/** Adds the internal state 'reserved': the finished job was evicted, but its id is still taken due to `uniqueForMs`. */
export type StoredState = JobState | 'reserved';

export function isFinished(state: StoredState): state is FinishedState {
  return state === 'completed' || state === 'failed' || state === 'cancelled';
}

/** Where a job's body, a part or a record is stored in the log. Only the journal changes these fields. */
export interface Location {
  offset: number;
  position: number;
  bytes: number;
}

/**
 * The names of a job's parts. A part is a piece of data that is stored separately from the job's body. `ERROR` is a
 * prefix, which is followed by the error's number.
 */
export const Part = {
  RESULT: 'result',
  PROGRESS: 'progress',
  SUCCESSOR: 'successor',
  PARENT: 'parent',
  /** The name of the timer that resumes a suspended job. */
  NEXT_TIMER: 'next',
  /** Marks a suspended job that has received an event, and will therefore resume before its NEXT_TIMER is due. */
  RESUMING: 'resuming',
  /** The last error of a step that waits for another attempt. */
  STEP_ERROR: 'retrying',
  ERROR: 'error ',
};

/**
 * The name prefixes of step entries, which are the parts that store the progress of a job's steps. A STEP entry records
 * one step. A CALL entry holds a child job until its outcome arrives. SIGNAL, TIMER and CHILD entries are called
 * events, and a new event resumes a suspended job.
 */
export const StepEntry = {
  STEP: 'step ',
  CALL: 'call ',
  SIGNAL: 'signal ',
  /** A full name, not a prefix: a job stores only the timer that fired most recently. */
  TIMER: 'timer',
  CHILD: 'child ',
};
const ENTRY_NAME = new RegExp(`^(?:${Object.values(StepEntry).join('|')})`);

/** Whether a part is a step entry. The most common part, the result, is ruled out first to avoid the slower regex. */
export const isStepEntry = (name: string): boolean => name !== Part.RESULT && ENTRY_NAME.test(name);
export const isEvent = (name: string): boolean =>
  isStepEntry(name) && !name.startsWith(StepEntry.STEP) && !name.startsWith(StepEntry.CALL);

export interface StoredPart extends Location {
  readonly name: string;
}

/** The locations of a job's step entries, by name. A job can have thousands, too many for the array `History.parts`. */
export class StepEntryIndex extends Map<string, StoredPart> {
  calls = 0;
  events = 0;
  signals = 0;
  /** The total stored size of the job's events. */
  eventBytes = 0;
  /** How many of the job's step entries were lost to corruption. Their names are unknown. */
  lost = 0;

  put(name: string, part: StoredPart | undefined): void {
    const change = Number(part !== undefined) - Number(this.has(name));
    if (name.startsWith(StepEntry.CALL)) this.calls += change;
    else if (!name.startsWith(StepEntry.STEP)) {
      this.events += change;
      this.eventBytes += (part?.bytes ?? 0) - (this.get(name)?.bytes ?? 0);
    }
    if (name.startsWith(StepEntry.SIGNAL)) this.signals += change;
    if (part === undefined) this.delete(name);
    else this.set(name, part);
  }
}

/** The fields that most jobs need only after they have started. A separate object keeps waiting jobs small. */
export class History {
  /** How many attempts have failed. */
  failures = 0;
  /** How many times the job's worker has died or stopped responding. Storing a step resets the count. */
  stalls = 0;
  /** When the last run started. Undefined if the job has not started since it was sent, or since `queue.retry()`. */
  startedMs: number | undefined = undefined;
  /**
   * The job's `timeMs` from before its first run. If the worker never calls the handler, the start is undone and this
   * time is restored. Undefined in later runs and after a step is stored, when the start can no longer be undone.
   */
  firstDueMs: number | undefined = undefined;
  /**
   * The lease of a running job. A stalled job keeps its expired lease here, so that the same worker can reclaim the job
   * if no other worker has started it.
   */
  lease: GrantedLease | undefined = undefined;
  parts: readonly StoredPart[] = NO_PARTS;
  entries: StepEntryIndex | undefined = undefined;

  /** Detects lost step entries during a replay. `count` is how many entries the log says that the job should have. */
  expectEntries(count: number): void {
    this.entries ??= new StepEntryIndex();
    this.entries.lost = Math.max(0, count - this.entries.size);
  }

  /** Records where a part is stored, or forgets the part if `part` is undefined. Only the journal calls this. */
  setPart(name: string, part: StoredPart | undefined): void {
    if (isStepEntry(name)) {
      this.entries ??= new StepEntryIndex();
      this.entries.put(name, part);
      return;
    }
    const others = this.parts.length === 0 ? NO_PARTS : this.parts.filter((other) => other.name !== name);
    this.parts = part === undefined ? others : others.length === 0 ? [part] : [...others, part];
  }
}

const NO_PARTS: readonly StoredPart[] = [];

/** A job as the leader keeps it in memory. The Location fields point to the job's body in the log. */
export class IndexedJob implements Location {
  readonly id: string;
  key: string | undefined;
  options: JobOptions;
  state: StoredState = 'waiting';
  /** The job's position in the queue. Most changes of state assign a new number, which moves the job to the back. */
  sequence: number;
  /**
   * The sequence number that the job got when it arrived, which never changes. If the job replaces a started job
   * (`ifExists: 'replace'`), it inherits that job's number.
   */
  firstSequence: number;
  /**
   * For a delayed or suspended job, when the job is due. For a reserved id, when the reservation ends. In any other
   * state, when the job entered that state.
   */
  timeMs: number;
  history: History | undefined = undefined;
  /** The job's index in the DeadlineHeap. Valid only while the job has a deadline. */
  heapIndex: number;
  offset: number;
  position: number;
  bytes: number;

  constructor(id: string, key: string | undefined, options: JobOptions) {
    this.id = id;
    this.key = key;
    this.options = options;
    // These fields are set here on purpose. If they had numeric initializers, a single value outside V8's small integer
    // range would make V8 allocate a heap number for that field in every job.
    this.sequence = 0;
    this.firstSequence = 0;
    this.timeMs = 0;
    this.heapIndex = 0;
    this.offset = -1;
    this.position = 0;
    this.bytes = 0;
  }

  get hasStarted(): boolean {
    return this.history?.startedMs !== undefined;
  }

  /** How much this job counts toward the broker's job limit. A job without a key and without parts counts as 1. */
  get size(): number {
    return this.baseSize + this.partsSize;
  }

  /** The job's `size` without its parts. A key counts as one more job, because the scheduler may need a Lane for it. */
  get baseSize(): number {
    return this.key === undefined ? 1 : 2;
  }

  /** The size of the parts, including the step entries. Each counts as half a job. */
  get partsSize(): number {
    const { history } = this;
    return history === undefined ? 0 : (history.parts.length + (history.entries?.size ?? 0)) / 2;
  }

  ensureHistory(): History {
    this.history ??= new History();
    return this.history;
  }

  part(name: string): StoredPart | undefined {
    const { history } = this;
    if (history === undefined) return undefined;
    for (const part of history.parts) if (part.name === name) return part;
    return history.entries?.get(name);
  }

  /**
   * The stored size of the job's body and parts, excluding step entries. It estimates how many bytes a change to the
   * job has to read or copy.
   */
  get storedBytes(): number {
    return (this.history?.parts ?? NO_PARTS).reduce((sum, part) => sum + part.bytes, this.bytes);
  }

  /** Whether the job's events would stay within MAX_JOB_STEP_BYTES if this event were added. */
  hasRoomFor(event: string): boolean {
    return (this.history?.entries?.eventBytes ?? 0) + event.length <= MAX_JOB_STEP_BYTES;
  }

  /** The numbers of the job's stored errors, oldest first. */
  get errorNumbers(): number[] {
    return (this.history?.parts ?? NO_PARTS)
      .filter(({ name }) => name.startsWith(Part.ERROR))
      .map(({ name }) => Number(name.slice(Part.ERROR.length)))
      .sort((one, other) => one - other);
  }

  get lastError(): StoredPart | undefined {
    return this.part(Part.ERROR + this.errorNumbers.at(-1));
  }
}

export const bySequence = (one: IndexedJob, other: IndexedJob): number => one.sequence - other.sequence;

/**
 * The leader's record of a job that it has handed to a worker. The lease lasts until the handler settles, even if the
 * job times out or is cancelled first. Until then, the lease occupies a concurrency slot and the job's key.
 */
export interface GrantedLease {
  readonly worker: string;
  /** Identifies the lease among the leases of the same worker. */
  readonly number: number;
  readonly key: string | undefined;
  /** The leased job. Undefined if the run is over but the handler has not settled, as after a cancellation. */
  job: IndexedJob | undefined;
  /** Set if the run's outcome is already stored but the handler is still running, as after a timeout. */
  hasOutcome?: true;
}

/**
 * Why a worker's lease is no longer valid. 'cancelled': the job was cancelled. 'lost': the lease expired or was
 * revoked. 'settled': an earlier request from the worker already stored the run's outcome.
 */
export type LeaseLoss = 'cancelled' | 'lost' | 'settled';

/**
 * The interface through which the state machine writes to the queue's log. It stores the results of decisions, so a new
 * leader can restore the queue without deciding anything again. Everything that a Task writes between two yields is
 * stored atomically.
 */
export interface Journal {
  /** The zero point for the times of jobs. Relative times are small integers, which V8 stores without allocating. */
  readonly originMs: number;
  /** Stores a job's state together with its key, its options and its body. */
  add(job: IndexedJob, body: Uint8Array): void;
  /**
   * Stores a job's state, and optionally an event for the queue's listeners. If the event has a payload, such as a
   * result, `part` and `content` store the payload as `putPart` does.
   */
  update(job: IndexedJob, event?: EventType, part?: string, content?: Uint8Array | string): void;
  /** Stores a job's state, and adds or replaces one of its parts. Empty content has the effect of `deletePart`. */
  putPart(job: IndexedJob, name: string, content: Uint8Array | string): void;
  /** Stores a job's state, and deletes one of its parts. The state is stored even if the job has no such part. */
  deletePart(job: IndexedJob, name: string): void;
  remove(job: IndexedJob, event?: EventType): void;
  /** Returns a body or a part, or undefined if it is corrupt. The bytes are valid until the next read. */
  read(location: Location): Uint8Array | undefined;
  /**
   * Stores a record: a named JSON value that is not a job, such as the queue's settings. A value of undefined deletes
   * the record. With `untilMs`, the record may be dropped after that time.
   */
  put(name: string, value: unknown, untilMs?: number): void;
  /** Like `put`, but the content is not kept in memory. To load the content, pass the result of `get` to `read`. */
  putBytes(name: string, content: Uint8Array): void;
  get(name: string): (StoredRecord & Location) | undefined;
  /**
   * Drops a record whose `untilMs` has passed. Nothing is logged, because a replay can tell that the record expired.
   */
  expire(name: string): void;
}

/** Returns a part as text, or undefined if it is missing or corrupt. */
export function readText(
  journal: Journal,
  part: Location | undefined,
  encoding?: BufferEncoding,
): string | undefined {
  const bytes = part && journal.read(part);
  return bytes && Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString(encoding);
}

/** A record that was stored with `Journal.put`. */
export interface StoredRecord {
  readonly value: unknown;
  readonly untilMs: number;
}
