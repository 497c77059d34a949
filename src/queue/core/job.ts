// What a queue's leader keeps in memory of a job, and the journal in which it stores the rest. A job's times are
// on the wall clock, and count from the journal's `originMs`. A record's `untilMs` is on the monotonic clock.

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

/** A job is in exactly one state. It ends in one of the last three. */
export type JobState = (typeof JOB_STATES)[number];
export type FinishedState = (typeof FINISHED_STATES)[number];
export type EventType = (typeof EVENT_TYPES)[number];
/** 'reserved' is invisible to users: the job is no longer kept, but `uniqueForMs` still holds its id. */
export type StoredState = JobState | 'reserved';

export function isFinished(state: StoredState): state is FinishedState {
  return state === 'completed' || state === 'failed' || state === 'cancelled';
}

/** Where the journal has stored something. Only the journal uses these fields. */
export interface Location {
  offset: number;
  position: number;
  bytes: number;
}

/** The parts that a job may have besides its body. The name of an error is this prefix and a number. */
export const Part = {
  RESULT: 'result',
  PROGRESS: 'progress',
  SUCCESSOR: 'successor',
  PARENT: 'parent',
  /** The name of the timer that resumes a suspended job. */
  NEXT_TIMER: 'next',
  /** Marks a suspended job that an event resumes before that timer ends. */
  RESUMING: 'resuming',
  /** The last error of a step that waits for another attempt. */
  STEP_ERROR: 'retrying',
  ERROR: 'error ',
};

/**
 * The prefixes of the step entries, which are the parts that belong to a job's steps. The job's worker writes steps. A
 * call is a child whose outcome has not arrived. All others are events, which resume the job.
 */
export const StepEntry = {
  STEP: 'step ',
  CALL: 'call ',
  SIGNAL: 'signal ',
  /** A job has one, for the timer that has ended last. */
  TIMER: 'timer',
  CHILD: 'child ',
};
const ENTRY_NAME = new RegExp(`^(?:${Object.values(StepEntry).join('|')})`);

/** The result is the most common part, so it is ruled out before the slower regular expression. */
export const isStepEntry = (name: string): boolean => name !== Part.RESULT && ENTRY_NAME.test(name);
export const isEvent = (name: string): boolean =>
  isStepEntry(name) && !name.startsWith(StepEntry.STEP) && !name.startsWith(StepEntry.CALL);

export interface StoredPart extends Location {
  readonly name: string;
}

/** The locations of a job's step entries. There may be thousands, so they are in a map, unlike its other parts. */
export class StepEntryIndex extends Map<string, StoredPart> {
  calls = 0;
  events = 0;
  signals = 0;
  /** The size of the events. */
  eventBytes = 0;
  /** How many entries corruption has cost the job. Their names are unknown. */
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

/** The fields that a job needs only once it has run. Keeping them apart makes waiting jobs smaller. */
export class History {
  /** How many attempts have failed. */
  failures = 0;
  /** How often a worker has died or gone silent while it held the job, since the job last stored a step. */
  stalls = 0;
  /** When the last run started. Undefined if the job has not started since it was sent or retried by hand. */
  startedMs: number | undefined = undefined;
  /** When a running job became due, if this is its first run and has stored no step. Such a start can be undone. */
  firstDueMs: number | undefined = undefined;
  /** The lease of a running job. After a stall it is the expired one, which its worker may take up again. */
  lease: GrantedLease | undefined = undefined;
  parts: readonly StoredPart[] = NO_PARTS;
  entries: StepEntryIndex | undefined = undefined;

  /** A replay calls this with the number of step entries that the job should have. */
  expectEntries(count: number): void {
    this.entries ??= new StepEntryIndex();
    this.entries.lost = Math.max(0, count - this.entries.size);
  }

  /** Only the journal calls this. Undefined deletes the part. */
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

/** What the leader keeps in memory of a job. Its location is that of its body, which contains its value. */
export class IndexedJob implements Location {
  readonly id: string;
  key: string | undefined;
  options: JobOptions;
  state: StoredState = 'waiting';
  /** Orders the jobs of a queue. Most changes of state give a job a new number, which puts it last. */
  sequence: number;
  /** The number that the job got when it arrived. It never changes, and a job that replaces a started one inherits it. */
  firstSequence: number;
  /** When a delayed or suspended job is due, or a reservation ends. Otherwise, when the job entered its state. */
  timeMs: number;
  history: History | undefined = undefined;
  /** Its place in the DeadlineHeap, while it has a deadline. */
  heapIndex: number;
  offset: number;
  position: number;
  bytes: number;

  constructor(id: string, key: string | undefined, options: JobOptions) {
    this.id = id;
    this.key = key;
    this.options = options;
    // With initializers, one number beyond the small integers would make V8 box that field in every job.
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

  /** The job's memory, as the limit on jobs counts it. A job without a key and without parts has a size of 1. */
  get size(): number {
    return this.baseSize + this.partsSize;
  }

  /** The size without the parts. A key counts as another job, for its lane in the scheduler. */
  get baseSize(): number {
    return this.key === undefined ? 1 : 2;
  }

  /** The size of the parts, including the step entries. Each counts as half a job. */
  get partsSize(): number {
    const { history } = this;
    return history === undefined ? 0 : (history.parts.length + (history.entries?.size ?? 0)) / 2;
  }

  /** Returns the history, which is created on first use. */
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

  /** The size of its body and its parts, apart from steps and events. A change of the job reads or copies at most those. */
  get storedBytes(): number {
    return (this.history?.parts ?? NO_PARTS).reduce((sum, part) => sum + part.bytes, this.bytes);
  }

  /** Whether an event of this size fits within the job's limit. Each run reads all events. */
  hasRoomFor(event: string): boolean {
    return (this.history?.entries?.eventBytes ?? 0) + event.length <= MAX_JOB_STEP_BYTES;
  }

  /** The numbers of its errors, the oldest first. */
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
 * Stands for a handler that was called and has not settled. It holds a slot and a key, even after its job has
 * timed out or was cancelled.
 */
export interface GrantedLease {
  readonly worker: string;
  /** Unique for its worker. */
  readonly number: number;
  readonly key: string | undefined;
  /** Undefined once the job no longer depends on the handler. */
  job: IndexedJob | undefined;
  /** Set if its handler still runs although its outcome, such as a timeout, is stored. */
  hasOutcome?: true;
}

/**
 * Why a lease no longer counts: its job was cancelled, the lease has expired, or an earlier request of its worker
 * has stored the outcome.
 */
export type LeaseLoss = 'cancelled' | 'lost' | 'settled';

/**
 * The durable record of a queue. A new leader restores the queue from it, without deciding anything again. What a
 * Task writes between two yields is stored atomically.
 */
export interface Journal {
  /** The instant from which times count. That keeps them small integers, which need no allocation. */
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
  /** Stores something that is not a job as JSON, at least until `untilMs`. Undefined deletes it. */
  put(name: string, value: unknown, untilMs?: number): void;
  /** Like `put`, but the content does not stay in memory. `read` returns it. */
  putBytes(name: string, content: Uint8Array): void;
  get(name: string): (StoredRecord & Location) | undefined;
  /** Forgets a record whose `untilMs` has passed. It writes nothing, because a replay sees that time too. */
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

/** What a journal returns for a call of `put`. */
export interface StoredRecord {
  readonly value: unknown;
  readonly untilMs: number;
}
