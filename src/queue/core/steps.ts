// What is stored of a job's steps, as entries of JSON by name. Only the job's worker writes steps. Everything else
// is an event, which comes from outside and resumes the job. Times are milliseconds since 1970.

import { type IndexedJob, StepEntry } from './job.ts';
import type { ErrorData } from './outcomes.ts';

export type StepType = 'step' | 'sleep' | 'waitFor' | 'call' | 'race';

export interface StoredStep {
  readonly type: StepType;
  /** The first calls and the ends of a job's steps are numbered in one series. These are the step's two numbers. */
  readonly position: number;
  readonly endPosition?: number | undefined;
  readonly started: number;
  /** When a sleep or a timeout ends, or the next attempt may start. */
  readonly due?: number | undefined;
  readonly child?: { readonly queue: string; readonly id: string };
  /** How often its function has returned, thrown or timed out. */
  readonly attempts?: number;
  /** For a wait, this is the time of its event, which may be before `started`. */
  readonly finished?: number | undefined;
  /** What its function has returned, or the winner of a race. */
  readonly result?: unknown;
  /** The name of the event that has the result of a wait. */
  readonly event?: string;
  /** Without `finished`, the error of the last attempt. */
  readonly error?: ErrorData | undefined;
  /** How often queue.retry() had reset a failed step of the job when this step failed, or was reset itself. */
  readonly retries?: number | undefined;
  /** The end position of the failure that queue.retry() has reset. The next run removes it. */
  readonly failedPosition?: number | undefined;
  /** Whether it is a wait that has lost a race. */
  readonly isClosed?: true;
}

/** A signal, the end of the job's latest timer, or the outcome of a child. */
export interface StoredEvent {
  readonly time: number;
  /** How a child has ended. 'dropped' means that its outcome would exceed the job's limit of bytes. */
  readonly state?: 'completed' | 'failed' | 'cancelled' | 'removed' | 'dropped';
  /** The body of a signal, the name of a timer, or a child's result or last error. */
  readonly content?: unknown;
  /** How many events the job had when this one was stored. Times cannot order them, because many share a millisecond. */
  readonly number?: number;
}

/**
 * The newest entry that a run has read or stored: its name, the digest of its content, and the digests of the run's
 * unconfirmed writes to it. A log loses only its tail, so if it has one of these, it has all that the run relies on.
 */
export type LastEntry = readonly [name: string, ...digests: string[]];

/** Adds `number` to the JSON of an event. */
export function numberedEvent(event: string, job: IndexedJob): string {
  return `${event.slice(0, -1)},"number":${job.history?.entries?.events ?? 0}}`;
}

/** Parses a JSON object. Returns undefined if the text is missing, or is anything else. */
export function parseObject<T>(content: string | undefined): T | undefined {
  try {
    return content?.startsWith('{') ? JSON.parse(content) : undefined;
  } catch {
    return undefined;
  }
}

/** Returns a failed step as it was before it ran or ended. */
export function withoutFailure({ type, position, started, child }: StoredStep, retries: number): StoredStep {
  return { type, position, started, child, retries };
}

/** If a job's last error is a step's failure, returns that step's entry as queue.retry() resets it. */
export function entryAfterRetry(error: unknown, read: (name: string) => string | undefined) {
  const name = (error as { step?: unknown } | undefined)?.step;
  const step = typeof name === 'string' ? parseObject<StoredStep>(read(StepEntry.STEP + name)) : undefined;
  if (step?.error === undefined) return undefined;
  const retries = Number.isInteger(step.retries) ? (step.retries as number) : 0;
  const reset = { ...withoutFailure(step, retries + 1), failedPosition: step.endPosition };
  return { name: StepEntry.STEP + name, content: JSON.stringify(reset) };
}

/**
 * Returns how long a suspended job waits after an event. Each run reads all entries, so the outcomes of thousands
 * of children should share a few runs.
 */
export function resumeDelayMs(unfinishedChildren: number): number {
  return Math.floor(unfinishedChildren / 4);
}
