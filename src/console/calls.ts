// The calls that the console's page makes to the server, with their JSON arguments and results. The page imports this
// file in the browser, so the file must import no server code. Times are milliseconds since 1970.

import type { Role } from '../cluster/http-roles.ts';

/**
 * The page sends this header with every request that changes something. It protects against cross-site requests,
 * because another site cannot set a custom header without a CORS preflight.
 */
export const CHANGE_HEADER = 'x-tidemark';

/** The response to a call that has failed. */
export interface CallError {
  readonly code: string;
  readonly message: string;
}

/** Something that needs attention, with the path of the view that shows it. */
export interface ShownProblem {
  readonly severity: 'critical' | 'major' | 'minor';
  readonly text: string;
  readonly path: readonly string[];
  readonly query?: Readonly<Record<string, string>> | undefined;
}

/** A value of any size and type, prepared for display. */
export interface Shown {
  readonly text: string;
  readonly type: 'json' | 'text' | 'binary';
  /** The size of the whole value, if `text` is only its beginning. */
  readonly fullBytes?: number;
}

export type JobState = 'waiting' | 'delayed' | 'running' | 'suspended' | 'completed' | 'failed' | 'cancelled';
export type JobAction = 'retry' | 'cancel' | 'remove' | 'promote';

export interface QueueCounts extends Readonly<Record<JobState, number>> {
  readonly workers: number;
  readonly oldestWaitingMs: number;
  readonly isPaused: boolean;
}

export interface QueueRow {
  readonly name: string;
  /** Missing if the queue could not be read. */
  readonly counts?: QueueCounts;
}

/** Events per second, since the previous sample. A rate that is not known is missing. */
export type RateSample = { readonly time: number } & Partial<
  Record<'completed' | 'failed' | 'retrying', number>
>;

export type BacklogSample = Record<'time' | 'waiting' | 'oldestWaitingMs', number>;

interface ShownLimits {
  readonly running: number | null;
  readonly rate: Record<'jobs' | 'perMs', number> | null;
}

export interface ShownQueue {
  readonly counts: QueueCounts;
  readonly rates: readonly RateSample[];
  readonly backlog: readonly BacklogSample[];
  readonly settings: {
    readonly orderBy: 'key' | 'none';
    readonly limit: ShownLimits & { readonly perKey: ShownLimits | null };
    readonly keep: Record<'completed' | 'failed', Record<'count' | 'ageMs', number | null>>;
    readonly deadLetter: string | null;
  };
}

export interface JobFilter {
  readonly state?: JobState | undefined;
  readonly name?: string | undefined;
  readonly key?: string | undefined;
  /** Selects the failed jobs whose error has this `pattern`. See `Cause`. */
  readonly cause?: string | undefined;
}

/**
 * A group of failed jobs with the same root cause. `pattern` is the error message with its numbers, ids and addresses
 * masked. `text` is the unmasked message if all the jobs share it, and otherwise equals `pattern`.
 */
export interface Cause {
  readonly pattern: string;
  readonly text: string;
  readonly count: number;
  readonly lastTime: number | undefined;
}

/**
 * The most frequent causes of failure. `searched` is the number of failed jobs that were read, newest first.
 * `isPartial` is true if the search stopped early, so older jobs may not be counted.
 */
export interface FoundCauses {
  readonly causes: readonly Cause[];
  readonly searched: number;
  readonly isPartial: boolean;
}

export interface JobRow {
  readonly id: string;
  readonly name?: string | undefined;
  readonly key?: string | undefined;
  readonly state: JobState;
  readonly value: Shown;
  readonly attempts: number;
  readonly maxAttempts: number;
  readonly times: {
    readonly sent: number;
    readonly due?: number;
    readonly started?: number;
    readonly finished?: number;
  };
  /** A short summary that depends on the job's state: its result, its progress, its waits or its last error. */
  readonly note: string;
  readonly cursor: string;
}

export interface JobLink {
  readonly queue: string;
  readonly id: string;
}

export interface ShownError {
  readonly name: string;
  readonly message: string;
  readonly code?: string;
  readonly stack?: string;
  readonly cause?: ShownError;
  readonly errors?: readonly ShownError[];
}

export interface ShownStep {
  readonly name: string;
  readonly type: 'step' | 'sleep' | 'waitFor' | 'call' | 'race';
  readonly state: 'waiting' | 'completed' | 'failed' | 'abandoned';
  readonly attempts?: number;
  readonly result?: Shown | undefined;
  readonly error?: ShownError;
  readonly child?: JobLink;
  readonly times: { readonly started: number; readonly due?: number; readonly finished?: number };
}

export interface ShownAttempt extends ShownError {
  readonly summary: string;
  readonly attempt: number;
  readonly time: number;
  readonly step?: string;
}

/**
 * The reason why a waiting job has not started. 'unknown' means that the backend does not report whether the job is
 * held back by a setting of its queue or by busy workers.
 */
export type Wait =
  | 'pause'
  | 'no worker'
  | 'orderBy'
  | `limit.${'' | 'perKey.'}${'running' | 'rate'}`
  | 'free worker'
  | 'unknown';

export interface ShownJob extends JobRow {
  readonly priority: number;
  readonly stalls: number;
  /** Whether the option `redact` has hidden a part of the job's value. */
  readonly isRedacted: boolean;
  readonly progress?: Shown | undefined;
  readonly result?: Shown | undefined;
  readonly errors: readonly ShownAttempt[];
  readonly steps: readonly ShownStep[];
  readonly signals: readonly { readonly name: string; readonly body: Shown; readonly time: number }[];
  readonly parent?: JobLink | undefined;
  /** For a dead letter, the job that has failed. */
  readonly origin?: (JobLink & { readonly errors: readonly ShownAttempt[] }) | undefined;
  readonly waitsFor?: Wait | undefined;
  /** With `orderBy: 'key'`, the id of an earlier job with the same key that has to finish first. */
  readonly behind?: string | undefined;
  readonly worker?: { readonly name?: string | undefined; readonly process: string } | undefined;
}

export interface ShownSchedule {
  readonly name: string;
  /** A cron expression with its time zone, or a period in milliseconds. */
  readonly rule: string | number;
  readonly value: Shown;
  readonly nextAt?: number | undefined;
}

/**
 * The jobs that an action applies to: one job, several jobs, or all jobs that match a filter.
 *
 * `state` and `cursor` protect against an outdated page. `changeJobs` changes a job only if it is still in the `state`
 * that the page showed. `cursor` also detects a job that has run again and finished in the same state.
 */
export type JobChoice = { readonly queue: string } & (
  | { readonly id: string; readonly state: JobState; readonly cursor?: string | undefined }
  | { readonly ids: readonly string[]; readonly state: JobState }
  | { readonly filter: JobFilter }
);

export interface Overview {
  readonly role: Role;
  /** A hash of the page's script. If it changes after an upgrade, an open page asks the user to reload. */
  readonly version: string;
  readonly queues: readonly QueueRow[];
  /** Whether there are views of topics, groups and brokers. */
  readonly hasCluster: boolean;
  /** Sorted by severity, with the most severe problem first. */
  readonly problems: readonly ShownProblem[];
}

/** Each call, with its arguments and its result. */
export interface QueueCalls {
  queue: [{ readonly queue: string }, ShownQueue];
  jobs: [
    {
      readonly queue: string;
      readonly filter: JobFilter;
      readonly after?: string | undefined;
      readonly limit?: number;
    },
    { readonly jobs: readonly JobRow[]; readonly next: string | undefined },
  ];
  causes: [{ readonly queue: string; readonly filter: JobFilter }, FoundCauses];
  job: [JobLink, ShownJob | null];
  schedules: [{ readonly queue: string }, readonly ShownSchedule[]];
  /** `changeJobs` and `signalJobs` resolve to the number of jobs that they changed. */
  changeJobs: [JobChoice & { readonly action: JobAction }, number];
  signalJobs: [JobChoice & { readonly name: string; readonly json: string }, number];
  /**
   * Sends a copy of a job with another value, and resolves to the id of the copy. Rejects if the original job no longer
   * has the `state` and `cursor` that the page showed.
   */
  sendAgain: [
    JobLink & { readonly state: JobState; readonly cursor?: string | undefined; readonly json: string },
    string,
  ];
  pauseQueue: [{ readonly queue: string; readonly isPaused: boolean }, null];
  unschedule: [{ readonly queue: string; readonly name: string }, boolean];
}
