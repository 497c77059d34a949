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
 * A client has one such request in flight, and repeats it with the same sequence number until it gets a
 * response. The leader stores the last number and result of each client, so a request takes effect once.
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

/** How many commands a batch may have. Its result, with the messages of errors, is stored in the log. */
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
  /** Changes some of the matching jobs. The client repeats it with `next` until there is none. */
  changeAll: [
    { readonly action: JobAction; readonly filter: JobFilter; readonly range?: SequenceRange | undefined },
    { readonly count: number; readonly next?: SequenceRange },
  ];
  /** `jobs` is written by writeNewJob(), in base64. */
  restore: [fields: { readonly jobs: string; readonly attempts: readonly PastAttempts[] }, skipped: number[]];
  /** Removes each job whose sequence number and number of step entries are still as given. */
  discard: [
    fields: { readonly jobs: readonly (readonly [id: string, sequence: number, entries: number])[] },
    skipped: number[],
  ];
  signal: [{ readonly id: string; readonly name: string; readonly content: string }, boolean];
  /** Runs commands in order, at least the first, and has a result for each that has run. A rejection affects no other. */
  batch: [
    { readonly commands: readonly JobCommand[] },
    readonly (boolean | { readonly code: ErrorCode; readonly message: string })[],
  ];
  /** Comes from the leader of another queue, for the leader in `epoch`. It needs no sequence number. */
  deliver: [ChildDelivery & { readonly from: string; readonly epoch: number }, null];
  /** Comes from the leader of another queue, and needs no sequence number either. */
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
  /** How many jobs wait for another attempt, of their own or of a step. Missing on BullMQ. */
  readonly retrying?: number;
  /** How many workers there are, in all processes. */
  readonly workers: number;
  /** How long the oldest waiting job has waited; 0 if there is none. */
  readonly oldestWaitingMs: number;
  /** How many jobs have failed, and have not arrived in the `deadLetter` queue yet. */
  readonly heldDeadLetters: number;
  /**
   * Set if letters are held, and none has been delivered for DEAD_LETTERS_STUCK_MS.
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
  /** The id of its process and the name of its machine, as in '4711@web-1'. */
  readonly process: string;
  readonly concurrency: number;
  /** How many jobs its handlers have. */
  readonly running: number;
  /** Whether it takes jobs. It does not while it is starting, paused or closing, or has not found a new leader yet. */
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
  /** The names of its parts. Their contents follow its body in the response's `data`. */
  readonly parts: readonly string[];
  readonly hasSuccessor: boolean;
  readonly hasEntries: boolean;
  /** For a running job. */
  readonly worker?: Pick<WorkerInfo, 'name' | 'process'> | undefined;
  /** For a waiting job. */
  readonly obstacle?: Obstacle | undefined;
}

/** Each query, with its arguments and its result. A list continues after `last`, if there is one. */
export interface Queries {
  get: [{ readonly id: string }, { readonly jobs: readonly JobSummary[] }];
  /**
   * Returns as many of the first jobs as fit: the summary of a finished job, the state of an unfinished job, and null for
   * an unknown id. With `isBrief`, a completed job whose result is intact has only its state, and its result in the data.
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
   * Lists the names of a job's steps and events, whose contents are in the response's `data`. A worker passes its
   * lease, and gets `loss` instead if that no longer counts.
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

/** The first request of each of a worker's epochs says who it is, and what it holds. */
export interface Join {
  readonly name: string | undefined;
  readonly concurrency: number;
  readonly process: string;
  readonly leaseMs: number;
  /** How many jobs one slot takes. */
  readonly batchSize: number;
  /** A number above those of all leases that the worker has seen. */
  readonly nextLease: number;
  readonly held: readonly (readonly [lease: number, id: string, last?: LastEntry | null])[];
}

/** After any failure a worker starts a new epoch, and ignores the responses of earlier ones. */
const WORKER = { topic: string(), worker: string(), epoch: int32() };
const LEASED = {
  ...ERROR,
  /** Each job's lease, attempt, id, key, options, body, wait and number of entries. Consecutive jobs fill one slot after the other. */
  jobs: bytes(),
  /** JSON pairs of a lease and a LeaseLoss. Empty if there are none. */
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
     * How many slots the leader may fill in this epoch, including those that it has filled already. The total is
     * cumulative, like a window of TCP, so it stays right while responses are in flight. -1 pauses the worker.
     */
    slots: int64(),
    isLeaving: bool(),
  },
  response: LEASED,
});

/** Waits for jobs for the free slots, or for the cancellation of a job. It also renews the worker's leases. */
export const pollJobs = api({
  key: 10_024,
  name: 'PollJobs',
  isDelayed: true,
  ...VERSIONS,
  request: { ...WORKER, maxWaitMs: int32() },
  response: LEASED,
});

/** Reads events from the log, and waits if there are none. It ends the watcher's previous request. */
export const watchJobs = api({
  key: 10_025,
  name: 'WatchJobs',
  isDelayed: true,
  ...VERSIONS,
  request: {
    topic: string(),
    watcher: string(),
    /** -1 only asks for the current offset. */
    offset: int64(),
    /** One bit for each of EVENT_TYPES. */
    types: int32(),
    maxWaitMs: int32(),
  },
  response: { ...ERROR, offset: int64(), /** Each event's type, job id and content. */ events: bytes() },
});

/** The header with the options of a job that a producer writes as a record: those of `send`, as JSON. */
export const OPTIONS_HEADER = 'tidemark-options';
/** The header with the trace context of such a job, from encodeTrace(). Without it, the W3C's headers count. */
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

/** `isRunning` means that the handler has not settled, although its outcome is decided. */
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
  // The jobs of a request become one batch, which is read for each of them.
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
