// The stored form of a job's steps and events, each of which is a named JSON entry. A step records a call that the
// handler made, such as job.sleep(). An event comes from outside the handler, and resumes the job: it is a signal, a
// fired timer or a child's outcome. Times are milliseconds since 1970.

import { type IndexedJob, StepEntry } from './job.ts';
import type { ErrorData } from './outcomes.ts';

export type StepType = 'step' | 'sleep' | 'waitFor' | 'call' | 'race';

export interface StoredStep {
  readonly type: StepType;
  /**
   * Each job has a counter that increases when a step is first called, and when a step ends. `position` is its value at
   * this step's first call, and `endPosition` is its value at this step's end.
   */
  readonly position: number;
  readonly endPosition?: number | undefined;
  readonly started: number;
  /** When a sleep or a timeout ends, or the next attempt may start. */
  readonly due?: number | undefined;
  readonly child?: { readonly queue: string; readonly id: string };
  /** How many times the step's function has returned or thrown. */
  readonly attempts?: number;
  /** When the step ended. For a wait, this is the time of its event, so an early signal puts it before `started`. */
  readonly finished?: number | undefined;
  /** The return value of the step's function. For a race, the key of the winner. */
  readonly result?: unknown;
  /** For `waitFor` and `call`, the name of the event entry that contains the result. */
  readonly event?: string;
  /** Why the step failed. If `finished` is not set, only its last attempt failed, and another attempt will follow. */
  readonly error?: ErrorData | undefined;
  /**
   * The job's retry count at the time when this step failed or was reset. That count increases whenever queue.retry()
   * resets a failed step, so a lower value here shows that this failure predates the latest retry.
   */
  readonly retries?: number | undefined;
  /** When queue.retry() resets this failed step, it saves the old `endPosition` here. The next run clears the field. */
  readonly failedPosition?: number | undefined;
  /** Set if this step is a wait that lost a `job.race()`. */
  readonly isClosed?: true;
}

/** A signal, the end of the job's latest timer, or the outcome of a child. */
export interface StoredEvent {
  readonly time: number;
  /**
   * How a child ended. 'dropped' means that its outcome was discarded, to keep the parent within MAX_JOB_STEP_BYTES.
   */
  readonly state?: 'completed' | 'failed' | 'cancelled' | 'removed' | 'dropped';
  /** The body of a signal, the name of a timer, or a child's result or last error. */
  readonly content?: unknown;
  /**
   * Orders signals and child outcomes: the number of events that the job already had when this event was stored. `time`
   * is too coarse for that, because many events can share a millisecond.
   */
  readonly number?: number;
}

/**
 * Identifies the newest step entry that a run has read or stored. The first digest is the hash of the entry's content.
 * Any further digests are for writes to the same entry that are not confirmed yet.
 *
 * A log can lose only its newest entries, for example in a power failure. So if the stored entry matches one of the
 * digests, the log still has everything that the run relies on.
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

/** Returns a copy of a failed step without its error, attempts and end, so that the step can run again. */
export function withoutFailure({ type, position, started, child }: StoredStep, retries: number): StoredStep {
  return { type, position, started, child, retries };
}

/**
 * Resets a failed step for queue.retry(). `error` is the job's last error. If it came from a step, returns the name and
 * the new content of that step's entry. Otherwise returns undefined.
 */
export function entryAfterRetry(error: unknown, read: (name: string) => string | undefined) {
  const name = (error as { step?: unknown } | undefined)?.step;
  const step = typeof name === 'string' ? parseObject<StoredStep>(read(StepEntry.STEP + name)) : undefined;
  if (step?.error === undefined) return undefined;
  const retries = Number.isInteger(step.retries) ? (step.retries as number) : 0;
  const reset = { ...withoutFailure(step, retries + 1), failedPosition: step.endPosition };
  return { name: StepEntry.STEP + name, content: JSON.stringify(reset) };
}

/**
 * Returns how long a suspended job waits before it resumes after an event. Each run reads all of the job's step
 * entries, so one run per child would be too slow for thousands of children. The delay lets one run handle many
 * outcomes.
 */
export function resumeDelayMs(unfinishedChildren: number): number {
  return Math.floor(unfinishedChildren / 4);
}
