// The requests of a queue's clients, which are the same over shared memory and TCP. Kafka has no such requests, so
// their keys lie far outside of its range. Data that is sent for every job is encoded with codec.ts, and everything
// else as JSON.

import {
  argumentError,
  type ErrorCode,
  isPlainObject,
  requireInteger,
  requireOneOf,
} from '../../engine/common/errors.ts';
import {
  array,
  bool,
  bytes,
  int16,
  int32,
  int64,
  nullableString,
  string,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';
import type { ExpectedJob, JobAction, JobChanges } from '../core/actions.ts';
import type { ChildDelivery, NewChild } from '../core/children.ts';
import { Decoder, type Encoder, readNewJob } from '../core/codec.ts';
import type { Letters } from '../core/dead-letters.ts';
import { type GrantedLease, type JobState, type LeaseLoss, StepEntry } from '../core/job.ts';
import type { JobFilter, SequenceRange } from '../core/job-index.ts';
import { requireDelay, requireName } from '../core/job-options.ts';
import type { Outcome, PastAttempts } from '../core/outcomes.ts';
import type { Obstacle } from '../core/scheduler.ts';
import type { NewSchedule, Schedule } from '../core/schedules.ts';
import type { QueueSettings, SettingChange, SettingsInput } from '../core/settings.ts';
import { type LastEntry, parseObject } from '../core/steps.ts';
import {
  MAX_JOB_ERROR_BYTES,
  MAX_JOB_NAME_BYTES,
  MAX_JOB_RESULT_BYTES,
  MAX_JOB_TRACE_BYTES,
  MAX_JOB_VALUE_BYTES,
  MAX_JOBS_PER_WORKER,
  MAX_QUEUE_REQUEST_BYTES,
} from '../limits.ts';

/** An allowance for the fields of a job's body besides its value. */
const BODY_FIELD_BYTES = MAX_JOB_TRACE_BYTES + 100;
const VERSIONS = { versions: [0, 0], flexibleFrom: 0 } as const;
const ERROR = { errorCode: int16(), errorMessage: nullableString() };

/**
 * The fields of a request that must take effect only once. A client has at most one such request in flight, and retries
 * it with the same sequence number. The leader stores each client's last sequence number and result, and responds to a
 * retry with the stored result.
 */
const ONCE = { topic: string(), client: string(), sequence: int64() };

export const sendJobs = api({
  key: 10_020,
  name: 'SendJobs',
  isDelayed: true,
  ...VERSIONS,
  request: { ...ONCE, /** Written by writeNewJob(). */ jobs: bytes() },
  response: {
    ...ERROR,
    /** The indexes of the jobs with `ifExists: 'reject'` whose ids are taken. */ rejected: array(int32()),
  },
});

/** How many jobs a request may add. They are stored atomically, so the broker cannot pause between them. */
export const MAX_JOBS_PER_SEND = 1_000;

/** The maximum number of commands in a batch. All their results, including error messages, are stored in the log. */
export const MAX_COMMANDS_PER_BATCH = 256;

/** Each command, with its arguments and its result. */
export interface Commands {
  configure: [{ readonly settings: SettingsInput }, readonly SettingChange[]];
  pause: [{ readonly isPaused: boolean }, null];
  change: [
    {
      readonly action: JobAction;
      readonly id: string;
      readonly changes?: JobChanges;
      readonly expected?: ExpectedJob;
    },
    boolean,
  ];
  /** Changes one page of the matching jobs. While the result has a `next`, the client sends it back as `range`. */
  changeAll: [
    { readonly action: JobAction; readonly filter: JobFilter; readonly range?: SequenceRange | undefined },
    { readonly count: number; readonly next?: SequenceRange },
  ];
  /** Adds jobs that are being moved from another queue. `jobs` is the output of writeNewJob(), in base64. */
  restore: [fields: { readonly jobs: string; readonly attempts: readonly PastAttempts[] }, skipped: number[]];
  /**
   * Removes jobs that were moved to another queue. A job is skipped if it is running, or has changed since it was read.
   * The sequence number and the number of step entries are sent to detect such a change.
   */
  discard: [
    fields: { readonly jobs: readonly (readonly [id: string, sequence: number, entries: number])[] },
    skipped: number[],
  ];
  signal: [{ readonly id: string; readonly name: string; readonly content: string }, boolean];
  /**
   * Runs commands in order, and returns a result for each command that ran. The leader may stop early, but always runs
   * the first command. A rejected command does not affect the others.
   */
  batch: [
    { readonly commands: readonly JobCommand[] },
    readonly (boolean | { readonly code: ErrorCode; readonly message: string })[],
  ];
  /**
   * Delivers child jobs and their outcomes from the leader of the queue `from`. `epoch` must be the receiver's leader
   * epoch. The command is safe to repeat, so it needs no sequence number.
   */
  deliver: [ChildDelivery & { readonly from: string; readonly epoch: number }, null];
  /**
   * Delivers dead letters from the leader of the queue `from`. It is safe to repeat, so it needs no sequence number.
   */
  deliverLetters: [Letters & { readonly from: string }, null];
  schedule: [{ readonly schedule: NewSchedule }, null];
  unschedule: [{ readonly name: string }, boolean];
}

/** A command that changes one job. */
export type JobCommand = Tagged<Pick<Commands, 'change' | 'signal'>>;

/** A command or a query, with its name in `type`. */
export type Tagged<Calls> = {
  [Type in keyof Calls]: { readonly type: Type } & (Calls[Type] extends [infer Arguments, unknown]
    ? Arguments
    : never);
}[keyof Calls];

export const alterQueue = api({
  key: 10_021,
  name: 'AlterQueue',
  isDelayed: true,
  ...VERSIONS,
  request: { ...ONCE, command: bytes() },
  response: { ...ERROR, result: bytes() },
});

export interface QueueCounts extends Readonly<Record<JobState, number>> {
  /** How many ids `uniqueForMs` holds in memory although their jobs are no longer kept. Missing on BullMQ. */
  readonly reservedIds?: number;
  /** How many jobs are waiting to retry, because the job or one of its steps failed. Missing on BullMQ. */
  readonly retrying?: number;
  /** How many workers there are, in all processes. */
  readonly workers: number;
  /** How long the oldest waiting job has waited; 0 if there is none. */
  readonly oldestWaitingMs: number;
  /** How many jobs have failed, and have not arrived in the `deadLetter` queue yet. */
  readonly heldDeadLetters: number;
  /**
   * Set if dead letters are waiting for delivery, and none has been delivered for DEAD_LETTERS_STUCK_MS.
   *
   * @internal
   */
  readonly hasStuckDeadLetters?: true;
  readonly isPaused: boolean;
}

/** A worker, as its queue knows it. */
export interface WorkerInfo {
  readonly id: string;
  /** The option `name` of process(). */
  readonly name?: string | undefined;
  /** The worker's process id and hostname, as in '4711@web-1'. */
  readonly process: string;
  readonly concurrency: number;
  /** How many jobs the worker is running. */
  readonly running: number;
  /** Whether the worker accepts jobs. False while it is starting, paused, closing, or reconnecting after a failover. */
  readonly isActive: boolean;
}

/** What the leader knows of a job without reading the log. Times are milliseconds since 1970. */
export interface JobSummary {
  readonly id: string;
  readonly key?: string | undefined;
  readonly options: string;
  readonly state: JobState;
  readonly sequence: number;
  readonly time: number;
  readonly startedAt?: number | undefined;
  readonly failures: number;
  readonly stalls: number;
  /**
   * The names of the job's parts, such as its result. In the response's `data`, their contents follow the job's body.
   */
  readonly parts: readonly string[];
  readonly hasSuccessor: boolean;
  readonly hasEntries: boolean;
  /** The worker that is running the job, if any. */
  readonly worker?: Pick<WorkerInfo, 'name' | 'process'> | undefined;
  /** What keeps the job from starting, if it is waiting. */
  readonly obstacle?: Obstacle | undefined;
}

/** Each query, with its arguments and its result. If a result has `last`, pass that as `after` to get the next page. */
export interface Queries {
  get: [{ readonly id: string }, { readonly jobs: readonly JobSummary[] }];
  /**
   * Returns an item for each id, in order, until the response is full. The item is a summary for a finished job, the
   * state for an unfinished job, and null for an unknown id.
   *
   * With `isBrief`, the item for a completed job is also just its state, and its result is in the response's `data`. If
   * that result is corrupt, the job still gets a summary.
   */
  outcomes: [
    { readonly ids: readonly string[]; readonly isBrief?: boolean },
    readonly (JobSummary | JobState | null)[],
  ];
  /** Whether there is a job or a reservation with this id. */
  hasId: [{ readonly id: string }, boolean];
  list: [
    {
      readonly filter: JobFilter;
      readonly after: number;
      readonly limit: number;
      readonly isReversed?: boolean;
    },
    { readonly jobs: readonly JobSummary[]; readonly last?: number | undefined },
  ];
  /**
   * Lists the names of a job's steps and events. Their contents are in the response's `data`. A worker also passes its
   * lease. If that lease is no longer valid, the list is empty and `loss` gives the reason.
   */
  entries: [
    {
      readonly id: string;
      readonly after: string;
      readonly lease?: Pick<GrantedLease, 'worker' | 'number'> | undefined;
    },
    { readonly names: readonly string[]; readonly last?: string | undefined; readonly loss?: LeaseLoss },
  ];
  stats: [object, QueueCounts];
  workers: [object, WorkerInfo[]];
  settings: [object, QueueSettings];
  schedules: [{ readonly after: string }, readonly Schedule[]];
}

export const readQueue = api({
  key: 10_022,
  name: 'ReadQueue',
  ...VERSIONS,
  request: { topic: string(), query: bytes() },
  response: { ...ERROR, result: bytes(), /** Corrupt content is null. */ data: bytes() },
});

/** Describes a worker and the leases that it holds. The worker sends this first, and again with each new epoch. */
export interface Join {
  readonly name: string | undefined;
  readonly concurrency: number;
  readonly process: string;
  readonly leaseMs: number;
  /** The maximum number of jobs per slot, that is, per call of the handler. */
  readonly batchSize: number;
  /** A lease number that is higher than every lease number that the worker has seen. */
  readonly nextLease: number;
  readonly held: readonly (readonly [lease: number, id: string, last?: LastEntry | null])[];
}

/**
 * The fields that identify a worker's request. After any failure, the worker increments `epoch`, and ignores the
 * responses to requests of earlier epochs.
 */
const WORKER = { topic: string(), worker: string(), epoch: int32() };
const LEASED = {
  ...ERROR,
  /**
   * The newly leased jobs. For each job: lease number, attempt, id, key, options, body, time spent waiting, and number
   * of step entries. Each group of up to `batchSize` consecutive jobs fills one of the worker's slots.
   */
  jobs: bytes(),
  /** The leases that are no longer valid, as a JSON array of [lease number, LeaseLoss]. Empty if there are none. */
  losses: bytes(),
};

/** As the `maxWaitMs` of PollJobs, this makes the request a heartbeat, which only renews the worker's leases. */
export const HEARTBEAT = -1;

/** Reports outcomes and fetches jobs in one round trip. It never waits for jobs. */
export const settleJobs = api({
  key: 10_023,
  name: 'SettleJobs',
  isDelayed: true,
  ...VERSIONS,
  request: {
    ...WORKER,
    /** A Join as JSON, or empty. */
    join: bytes(),
    /** Written by writeReport(). */
    reports: bytes(),
    /**
     * How many slots (handler calls) the leader may fill with jobs in this epoch, including the slots that it has
     * already filled. The number is cumulative, so it stays correct while responses are in flight. -1 pauses the
     * worker.
     */
    slots: int64(),
    isLeaving: bool(),
  },
  response: LEASED,
});

/** Waits until there are jobs for the worker's free slots, or one of its jobs is cancelled. Also renews its leases. */
export const pollJobs = api({
  key: 10_024,
  name: 'PollJobs',
  isDelayed: true,
  ...VERSIONS,
  request: { ...WORKER, maxWaitMs: int32() },
  response: LEASED,
});

/**
 * Reads job events from the log, and waits if there are none. If an earlier request with the same `watcher` id is still
 * waiting, that request returns immediately.
 */
export const watchJobs = api({
  key: 10_025,
  name: 'WatchJobs',
  isDelayed: true,
  ...VERSIONS,
  request: {
    topic: string(),
    watcher: string(),
    /** The offset to read from. With -1, the response has only the current end offset, and no events. */
    offset: int64(),
    /** One bit for each of EVENT_TYPES. */
    types: int32(),
    maxWaitMs: int32(),
  },
  response: { ...ERROR, offset: int64(), /** Each event's type, job id and content. */ events: bytes() },
});

/** A producer can send a job as an ordinary record. This record header then holds the options of `send`, as JSON. */
export const OPTIONS_HEADER = 'tidemark-options';
/** The record header with a job's trace context, from encodeTrace(). If it is missing, the W3C headers are used. */
export const TRACE_HEADER = 'tidemark-trace';

export type Report<Data = Uint8Array | string> =
  | Outcome<Data>
  | { readonly type: 'progress'; readonly progress: Data }
  | { readonly type: 'cancel'; readonly child: string }
  | {
      readonly type: 'step';
      readonly name: string;
      readonly content: Data;
      readonly child: NewChild | undefined;
      /** The JSON of the step's error, if it gets another attempt. */
      readonly error?: string | undefined;
    };

const REPORT_TYPES = [
  'completed',
  'failed',
  'unrecoverable',
  'postponed',
  'released',
  'progress',
  'suspended',
  'step',
  'cancel',
] as const;

/** Encodes a report. `isRunning` means that the handler is still running despite the outcome, as after a timeout. */
export function writeReport(encoder: Encoder, lease: number, report: Report, isRunning: boolean): void {
  encoder.number(lease).number(2 * REPORT_TYPES.indexOf(report.type) + Number(isRunning));
  if (report.type === 'completed') encoder.data(report.result);
  else if (report.type === 'progress') encoder.data(report.progress);
  else if (report.type === 'cancel') encoder.data(report.child);
  else if (report.type !== 'step') encoder.data(JSON.stringify(report));
  else {
    const { content, name, error, child } = report;
    encoder.data(content).data(name).data(error).data(child?.encoded);
    if (child !== undefined) encoder.data(child.to.queue).data(child.to.topicId);
  }
}

export interface ReadReport {
  readonly lease: number;
  readonly report: Report<Uint8Array>;
  readonly isRunning: boolean;
  readonly bytes: number;
}

/** Throws if a report is invalid. */
export function readReports(encoded: Uint8Array): ReadReport[] {
  const reports: ReadReport[] = [];
  for (const decoder = new Decoder(encoded); decoder.hasMore; ) {
    const lease = decoder.number();
    const flags = decoder.number();
    const data = decoder.data() ?? Buffer.alloc(0);
    const type = requireOneOf('The type of a report', REPORT_TYPES[flags >> 1], REPORT_TYPES);
    let report: Report<Uint8Array>;
    if (type === 'completed') report = { type, result: data };
    else if (type === 'progress') report = { type, progress: data };
    else if (type === 'cancel') report = { type, child: data.toString() };
    else if (type === 'step') {
      const name = requireEntry(decoder.text(), data.length, (each) => each.startsWith(StepEntry.STEP));
      const error = decoder.text();
      if (error !== undefined && !(Buffer.byteLength(error) <= MAX_JOB_ERROR_BYTES && parseObject(error)))
        throw argumentError('The error of a step is invalid', error);
      report = { type, content: data, name, error, child: readChild(decoder) };
    } else if (type === 'suspended') {
      const { events, timer, needsChild, isRetrying } = JSON.parse(data.toString());
      const checked = timer && {
        name: requireName('name', timer.name),
        delayMs: requireDelay(timer.delayMs),
      };
      report = {
        type,
        events: requireInteger('events', events, 0),
        timer: checked || undefined,
        needsChild: needsChild === true,
        isRetrying: isRetrying === true,
      };
    } else if (type === 'released')
      report = { type, isUnused: JSON.parse(data.toString()).isUnused === true };
    else {
      const { error, delayMs } = JSON.parse(data.toString());
      if (type === 'postponed' || delayMs !== undefined) requireDelay(delayMs);
      if (error !== undefined && !isPlainObject(error as unknown))
        throw argumentError('error must be an object', error);
      report = { type, error, delayMs };
    }
    reports.push({ lease, report, isRunning: (flags & 1) === 1, bytes: data.length });
    if (reports.length > MAX_JOBS_PER_WORKER)
      throw argumentError('The request has too many reports', reports.length);
  }
  return reports;
}

function readChild(decoder: Decoder): NewChild | undefined {
  const encoded = decoder.data();
  if (encoded === null) return undefined;
  const to = { queue: requireName('queue', decoder.text()), topicId: requireName('topicId', decoder.text()) };
  return { to, job: decodeChild(encoded), encoded };
}

/** Checks the name and the size of a step or an event. */
export function requireEntry(name: unknown, bytes: number, isAllowed: (name: string) => boolean): string {
  // The limits leave room for the prefix of the name, and for the fields around a result.
  requireInteger('The size of an entry', bytes, 1, MAX_JOB_RESULT_BYTES + 100);
  const checked = requireName('The name of an entry', name, MAX_JOB_NAME_BYTES + 10);
  if (isAllowed(checked)) return checked;
  throw argumentError('The name is not that of such an entry', name);
}

export function decodeJobs(
  encoded: Uint8Array,
  maxBytes = MAX_JOB_VALUE_BYTES,
): ReturnType<typeof readNewJob>[] {
  // The jobs of a request are stored in one batch. Its size is limited because reading any job reads the whole batch.
  if (encoded.length > MAX_QUEUE_REQUEST_BYTES + maxBytes)
    throw argumentError('The request has too many bytes', encoded.length);
  const jobs: ReturnType<typeof readNewJob>[] = [];
  for (const decoder = new Decoder(encoded); decoder.hasMore; ) {
    const job = readNewJob(decoder);
    const { length } = job.body;
    if (length === 0 || length > maxBytes + BODY_FIELD_BYTES)
      throw argumentError('The body of a job has an invalid size', length);
    if (jobs.push(job) > MAX_JOBS_PER_SEND) throw argumentError('The request has too many jobs', jobs.length);
  }
  return jobs;
}

export function decodeChild(encoded: Uint8Array): ReturnType<typeof readNewJob> {
  const jobs = decodeJobs(encoded);
  requireInteger('The number of jobs in a call', jobs.length, 1, 1);
  return jobs[0];
}

export function encodeJson(value: unknown): Buffer {
  return Buffer.from(JSON.stringify(value));
}

export function decodeJson<T>(encoded: Uint8Array): T {
  return JSON.parse(Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length).toString());
}
