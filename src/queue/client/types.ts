import type { Serializer } from '../../engine/client/serializers.ts';
import type { TidemarkError } from '../../engine/common/errors.ts';
import type { Processes } from '../../engine/common/status-types.ts';
import type { BackoffOptions, SendOptions } from '../../engine/common/types.ts';
import type { Job } from './job.ts';

/** Options for all jobs of a queue. Each process that opens the queue sets its own. */
export interface QueueOptions<V = unknown> {
  /** How often a job is tried before it becomes a dead letter. Default 5. */
  readonly attempts?: number;
  /** The pause after a failed attempt. */
  readonly backoff?: BackoffOptions;
  /**
   * How long a job stays with a worker that has gone silent. Then another worker gets it. Workers renew their
   * leases, so a job may take longer. Default 30 s.
   */
  readonly leaseMs?: number;
  /** How long an attempt may take. Then its signal aborts, and the attempt has failed. Default: one hour. */
  readonly timeoutMs?: number;
  /** 'key': the jobs of one key are processed one after the other, in their order. Default 'none'. */
  readonly orderBy?: 'key' | 'none';
  /** Encodes and decodes the values. Default: `json`. */
  readonly value?: Serializer<V>;
}

/** Options that a queue sets for all jobs, and that a single job may override. */
export type AttemptOptions = Pick<SendOptions, 'attempts' | 'backoff' | 'timeoutMs'>;

/** The changes of a job. What is left out stays as it is. */
export interface RescheduleOptions {
  /** How long the job waits, counted from now. */
  readonly delayMs?: number;
  /** From 0 to 9. */
  readonly priority?: number;
}

export interface RequestOptions extends Omit<SendOptions, 'timeoutMs'> {
  /** How long to wait for the result, whatever an attempt may take. Default 30,000. */
  readonly timeoutMs?: number;
}

/** A job for sendBatch. */
export interface JobInput<V> extends SendOptions {
  readonly value: V;
}

export interface ProcessOptions {
  /** How many jobs may be processed at the same time. Default 1. */
  readonly concurrency?: number;
  /** How many jobs may begin in a period of time, in all workers with a limit together. Default: no limit. */
  readonly rateLimit?: RateLimit;
  /**
   * Closes the worker of this queue that has the same name in this thread. Give one in a module that a development
   * server reloads, so that the handler of the old module gets no more jobs.
   */
  readonly name?: string;
}

export interface RateLimit {
  readonly jobs: number;
  /** Default 1,000. */
  readonly perMs?: number;
}

export interface ReceiveOptions {
  /** The largest number of jobs to return. Default 1. */
  readonly max?: number;
  /** How long to wait for the first one. Default 0. */
  readonly waitMs?: number;
}

/** What a module that processes jobs gets. */
export type ModuleJob<V = unknown> = Pick<Job<V>, 'id' | 'value' | 'key' | 'attempt' | 'timestamp'>;

export interface CompletedJob<V, R = unknown> {
  readonly job: Job<V>;
  /** What the handler has returned. */
  readonly result: R;
}

export interface FailedJob<V> {
  readonly id: string;
  /** Undefined if its value could not be decoded. */
  readonly job: Job<V> | undefined;
  readonly error: unknown;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** Whether the job is a dead letter now. */
  readonly isLast: boolean;
  /** After how long it is tried again; 0 if it is not. */
  readonly retryInMs: number;
}

export interface WorkerEvents<V, R = unknown> {
  /** A handler has done its job. */
  completed: [job: CompletedJob<V, R>];
  /** A handler has thrown, has taken too long, or has called retry() or reject() of its job. */
  failed: [job: FailedJob<V>];
  /** The lease of a job has ended before its handler has, and another worker has got the job. */
  lost: [job: Job<V>];
  /** Something needs attention, and the worker goes on. Without a listener, Node.js prints it. */
  warning: [error: TidemarkError];
}

/** When a schedule sends its jobs: either `everyMs` or `cron`. */
export type ScheduleRule = IntervalRule | CronRule;

/** The options of each job that a schedule sends. */
export type ScheduleOptions = AttemptOptions & Pick<SendOptions, 'priority'>;

export interface IntervalRule {
  /** The interval, at least 1,000. It is counted from 1970, so that hourly jobs come on the hour. */
  readonly everyMs: number;
  readonly cron?: undefined;
  readonly timeZone?: undefined;
}

export interface CronRule {
  readonly everyMs?: undefined;
  /**
   * Minute, hour, day of the month, month and day of the week, such as '0 3 * * *'. A sixth field in front is
   * for seconds.
   */
  readonly cron: string;
  /** The time zone of `cron`, such as 'Europe/Berlin'. Default: that of the process. */
  readonly timeZone?: string;
}

/** A job as the queue stores it. Looking at a job does not take it. */
export interface StoredJob<V = unknown> {
  readonly id: string;
  readonly value: V;
  readonly key: string | null;
  /** When it was sent, in milliseconds since 1970. */
  readonly timestamp: number;
  /** How many attempts have begun. */
  readonly attempts: number;
  /** Why its last attempt has failed; empty if none has, or if the reason is unknown. */
  readonly reason: string;
  readonly priority: number;
  /** When a delayed job may begin, in milliseconds since 1970. */
  readonly dueMs?: number;
}

/** What the queue knows of a job. It keeps nothing of a job that is done, except its id and its state. */
export type JobStatus<V = unknown> =
  | (StoredJob<V> & { readonly state: 'waiting' | 'delayed' | 'running' | 'dead' })
  | ({
      readonly id: string;
      /**
       * 'done': it was processed, deleted, or dropped as a repetition. 'unknown': the queue has given no job
       * this id.
       */
      readonly state: 'done' | 'unknown';
    } & { readonly [Field in Exclude<keyof StoredJob, 'id'>]?: undefined });

export interface PeekOptions {
  /** Default 'waiting'. */
  readonly state?: 'waiting' | 'delayed' | 'running' | 'dead';
  /** The largest number of jobs to return. Default 100. */
  readonly max?: number;
}

export interface QueueStats {
  /** Jobs that are ready to be processed. */
  readonly waiting: number;
  /** Jobs that were sent with a delay, or wait for their next attempt. */
  readonly delayed: number;
  /** Jobs that workers hold. */
  readonly running: number;
  /** Dead letters. */
  readonly dead: number;
  /** Jobs that were done within the last minute. A leader that has just taken over counts from then on. */
  readonly donePerMinute: number;
  /** Attempts that have failed within the last minute. */
  readonly failedPerMinute: number;
  /** How long the oldest waiting job has waited; 0 if there is none. */
  readonly oldestWaitingMs: number;
  /** Whether pause() was called, in any process. */
  readonly isPaused: boolean;
  /** The processes that share the data directory. Missing without one, over TCP, and with connect(handle). */
  readonly processes?: Processes;
}
