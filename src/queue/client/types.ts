import type { Serializer } from '../../engine/client/serializers.ts';
import type { TidemarkError } from '../../engine/common/errors.ts';
import type { Logger, MetricRegistry } from '../../engine/common/observers.ts';
import type { Processes } from '../../engine/common/status-types.ts';
import type { JobState } from '../core/job.ts';
import type { JobFilter } from '../core/job-index.ts';
import type { SendOptions } from '../core/job-options.ts';
import type { ErrorData } from '../core/outcomes.ts';
import type { ScheduleRule } from '../core/schedules.ts';
import type { SettingsInput } from '../core/settings.ts';
import type { StepType } from '../core/steps.ts';
import type { QueueCounts } from '../protocol/requests.ts';

/** The part of a Standard Schema that a queue uses. zod, valibot and arktype implement it. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly '~standard': {
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** Defaults for the jobs that this process sends. They travel with each job, so workers need not know them. */
export type JobDefaults = Pick<
  SendOptions,
  'priority' | 'attempts' | 'backoff' | 'timeoutMs' | 'expiresInMs' | 'uniqueForMs' | 'maxStalls'
>;

/** `orderBy`, `limit`, `keep` and `deadLetter` are stored with the queue. The other options apply to this process. */
export interface QueueOptions<Value = unknown, Input = Value> extends JobDefaults, SettingsInput {
  /** Checks each value in `send`, which stores the schema's output. */
  readonly schema?: StandardSchema<Input, Value> | StandardSchema<unknown, Value>;
  /** Encodes and decodes the values. Default: `json`. Results and progress are always JSON. */
  readonly value?: Serializer<Value>;
  /**
   * How long a worker may be silent before other workers get its jobs. Workers renew their leases, so a job may
   * take longer. Default: 30,000.
   */
  readonly leaseMs?: number;
  /** Logs this process's failed attempts, lost leases and warnings. Takes pino, or a logger with its interface. */
  readonly logger?: Logger;
  /** A prom-client registry to add the queue's metrics to. Several queues and a cluster may share one. */
  readonly registry?: MetricRegistry;
}

/** A job for `sendBatch`. */
export interface JobInput<Value> extends Omit<SendOptions, 'signal'> {
  readonly value: Value;
}

export interface ProcessOptions {
  /** How many calls of the handler may run at the same time. Default: 1. */
  readonly concurrency?: number;
  /** Limits each attempt in this worker. If the job has a shorter `timeoutMs`, that applies. */
  readonly timeoutMs?: number;
  /** A label that `workers()` and the console show. It need not be unique. */
  readonly name?: string;
}

export interface BatchOptions extends ProcessOptions {
  /** The largest number of jobs in one call. A call does not wait for its batch to fill. Default: 100. */
  readonly size?: number;
}

/** Why an attempt has failed, or why the queue has ended a job. */
export interface JobError extends ErrorData {
  readonly attempt: number;
  /** Milliseconds since 1970. */
  readonly time: number;
  /**
   * The step that has thrown it, if the handler has not caught it, or the step gets another attempt. For a timeout, a
   * step that was running and has failed.
   */
  readonly step?: string;
}

export interface JobReference {
  readonly queue: string;
  readonly id: string;
}

/** The job whose failure has sent a dead letter. */
export interface JobOrigin extends JobReference {
  /** The oldest first. If they have more than 64,000 bytes, the oldest are left out. */
  readonly errors: readonly JobError[];
}

/** What the function of a step gets. */
export interface StepContext {
  /** The same in each run of this step, and different for all other steps and jobs. It has 32 hex digits. */
  readonly idempotencyKey: string;
  /** 1 for the step's first attempt. */
  readonly attempt: number;
}

export interface StepOptions {
  /** How often the function may throw or time out before the step fails. Default: the job's `attempts`. */
  readonly attempts?: number;
}

/** The key of the wait that has won a race, and what that wait resolves to. */
export type RaceResult<Waits> = {
  [Key in keyof Waits]: { readonly winner: `${Exclude<Key, symbol>}`; readonly value: Awaited<Waits[Key]> };
}[keyof Waits];

/** A value after a round trip through JSON, which turns a Date into a string. */
export type Decoded<T> = T extends { toJSON(): infer Json }
  ? Json
  : T extends object
    ? { [Key in keyof T]: Decoded<T[Key]> }
    : T;

export interface WaitOptions {
  /** How long to wait, counted from the first run that waits. Default: no limit. */
  readonly timeoutMs?: number;
}

/** The options of a child. Its id is chosen by the queue. */
export type CallOptions = Omit<SendOptions, 'id' | 'ifExists' | 'uniqueForMs' | 'signal'>;

/** A step of a job. One of `job.step()` is shown once its function has ended, and a race once it has a winner. */
export interface StepInfo {
  readonly name: string;
  /** The method of the job that has created it. `sleepUntil` creates a 'sleep'. */
  readonly type: StepType;
  /** A step is abandoned if it was still waiting when it lost a race, or its job completed or was cancelled. */
  readonly state: 'waiting' | 'completed' | 'failed' | 'abandoned';
  /** For a race, the key of its winner. */
  readonly result: unknown;
  /** How often the function of a `job.step()` has returned or thrown. */
  readonly attempts?: number;
  /** Why the step has failed, or waits for another attempt. */
  readonly error?: ErrorData;
  readonly child?: JobReference;
  /** Milliseconds since 1970. `due` is the end of a sleep or of a timeout, or the time of the next attempt. */
  readonly times: { readonly started: number; readonly due?: number; readonly finished?: number };
}

export interface SignalInfo {
  readonly name: string;
  readonly body: unknown;
  /** Milliseconds since 1970. */
  readonly time: number;
}

/** A job as the queue has stored it. */
export interface JobInfo<Value = unknown, Result = unknown> {
  readonly id: string;
  readonly name: string | undefined;
  readonly key: string | undefined;
  readonly state: JobState;
  /** Undefined if the stored value is corrupt, or cannot be decoded. */
  readonly value: Value;
  readonly priority: number;
  /** How many attempts have failed, plus one if the job is running or has completed. */
  readonly attempts: number;
  readonly maxAttempts: number;
  /** How often a worker has died or gone silent while it ran the job, since the job last stored a step. Stalls are not attempts. */
  readonly stalls: number;
  /** The last argument of `job.progress()`. */
  readonly progress: unknown;
  readonly result: Result | undefined;
  /** The oldest first. The last 50 are kept. */
  readonly errors: readonly JobError[];
  /** In the order in which they started. Those in the state 'waiting' are what a suspended job waits for. */
  readonly steps: readonly StepInfo[];
  readonly signals: readonly SignalInfo[];
  /** The job whose `job.call()` has sent this one. */
  readonly parent?: JobReference;
  /** Set if the job is a dead letter. */
  readonly origin?: JobOrigin;
  /** Milliseconds since 1970. Only a delayed job has `due`, and `started` refers to the last run. */
  readonly times: {
    readonly sent: number;
    readonly due?: number;
    readonly started?: number;
    readonly finished?: number;
  };
  /** The job's place in a list. It lets `after` work even if the job has changed or is gone. */
  readonly cursor: string;
}

export interface ListOptions extends JobFilter {
  /** The last job of the previous page. Its id works too, as long as that job stays as it is. */
  readonly after?: Pick<JobInfo, 'cursor'> | string | undefined;
  /** Default: 100. */
  readonly limit?: number;
  /** Which jobs come first. Finished jobs are ordered by when they finished. Default: 'oldest'. */
  readonly order?: 'oldest' | 'newest';
}

export interface ResultOptions {
  /** Stops waiting, for example with `AbortSignal.timeout(5000)`. The job is not affected. */
  readonly signal?: AbortSignal;
}

/** The options of each job that a schedule sends. The jobs' name defaults to that of the schedule. */
export type ScheduleOptions = Omit<JobDefaults, 'uniqueForMs'> & Pick<SendOptions, 'name' | 'key'>;

export type ScheduleInfo<Value = unknown> = ScheduleRule & {
  readonly name: string;
  readonly value: Value;
  /** The next tick, in milliseconds since 1970. Undefined if there is none. */
  readonly nextAt: number | undefined;
};

/** How many jobs are in each state, and more. */
export interface QueueStats extends QueueCounts {
  /** The processes that share the data directory. Missing without one, over TCP, and with connect(handle). */
  readonly processes?: Processes;
}

/** A queue emits the events of all its jobs, wherever their handlers run. */
export interface QueueEvents<Result = unknown> {
  completed: [event: { readonly id: string; readonly result: Result }];
  /** The job has failed for good. */
  failed: [event: { readonly id: string; readonly error: JobError }];
  /** An attempt has failed, and another follows. For an attempt of a step, `error.step` has its name. */
  retrying: [event: { readonly id: string; readonly error: JobError }];
  /** `error` is set if the job has expired. */
  cancelled: [event: { readonly id: string; readonly error?: JobError }];
  progress: [event: { readonly id: string; readonly progress: unknown }];
  /** The job's worker has died or gone silent, and the job waits again. */
  stalled: [event: { readonly id: string }];
  /** `remove()` has removed the job. */
  removed: [event: { readonly id: string }];
  /** `tidemark queues move` has taken the job from this queue. */
  moved: [event: { readonly id: string }];
  /** Something needs attention. Without a listener or a logger, Node.js prints it. */
  warning: [error: TidemarkError];
}
