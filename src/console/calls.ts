// What the page asks of the server, as JSON. The page runs in a browser and shares this file, so it imports no code
// of the server. Times are milliseconds since 1970.

import type { Role } from '../cluster/http-roles.ts';

/** The page sends this header with each change. A page of another site cannot, without a CORS preflight. */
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
  /** Missing if the queue has not responded. */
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
  /** The pattern of a Cause. */
  readonly cause?: string | undefined;
}

/** Failed jobs with the same root cause. `text` is their message, or the pattern if their messages differ. */
export interface Cause {
  readonly pattern: string;
  readonly text: string;
  readonly count: number;
  readonly lastTime: number | undefined;
}

/** The most frequent causes among the `searched` newest failed jobs. If `isPartial`, there may be older ones. */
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
  /** Its last error, what it waits for, or its progress. */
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

/** What a waiting job waits for: a setting of its queue, or a free worker. 'unknown' is one of those. */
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
  /** Whether a part of its value is hidden. */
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
  /** The id of the job that it follows in the order of its key. */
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
 * Names one job, several, or all that match a filter. `state` is what the page showed: a job that has left it is not changed.
 * With `cursor`, neither is one that has returned to it.
 */
export type JobChoice = { readonly queue: string } & (
  | { readonly id: string; readonly state: JobState; readonly cursor?: string | undefined }
  | { readonly ids: readonly string[]; readonly state: JobState }
  | { readonly filter: JobFilter }
);

export interface Overview {
  readonly role: Role;
  /** Changes with the page itself, in a new version of Tidemark. */
  readonly version: string;
  readonly queues: readonly QueueRow[];
  /** Whether there are views of topics, groups and brokers. */
  readonly hasCluster: boolean;
  /** The most severe first. */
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
  /** These two resolve to the number of jobs that they have changed. */
  changeJobs: [JobChoice & { readonly action: JobAction }, number];
  signalJobs: [JobChoice & { readonly name: string; readonly json: string }, number];
  /** Sends a copy of a job with another value, and resolves to its id. `state` and `cursor` work as in JobChoice. */
  sendAgain: [
    JobLink & { readonly state: JobState; readonly cursor?: string | undefined; readonly json: string },
    string,
  ];
  pauseQueue: [{ readonly queue: string; readonly isPaused: boolean }, null];
  unschedule: [{ readonly queue: string; readonly name: string }, boolean];
}
