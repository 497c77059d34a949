// The interface between a queue's API and the place where its jobs are kept. The API handles options, schemas,
// serializers, handlers, timeouts and telemetry. A backend handles storage, order, limits and leases.

import { show, TidemarkError } from '../../engine/common/errors.ts';
import type { JobWriter } from '../../transactions/client/transaction.ts';
import type { ExpectedJob, JobAction, JobChanges } from '../core/actions.ts';
import type { Body, NewBody } from '../core/codec.ts';
import type { EventType } from '../core/job.ts';
import type { JobFilter } from '../core/job-index.ts';
import type { JobOptions, NewJob } from '../core/job-options.ts';
import type { Outcome, PastAttempts } from '../core/outcomes.ts';
import type { NewSchedule, Schedule } from '../core/schedules.ts';
import type { QueueSettings, SettingChange, SettingsInput } from '../core/settings.ts';
import type { JobSummary, WorkerInfo } from '../protocol/requests.ts';
import type { StepEntries } from './step-entries.ts';
import type { JobInfo, JobReference, QueueStats } from './types.ts';

export interface EncodedJob extends NewJob {
  readonly body: NewBody;
  /** Whether the caller chose the id. Unlike a generated id, such an id may already belong to an earlier job. */
  readonly hasOwnId: boolean;
  /** If this signal aborts while the job is still queued behind earlier calls, the job is not sent. */
  readonly signal?: AbortSignal | undefined;
}

/** A job as a backend returns it. `value` is undefined if the stored value is corrupt. */
export interface StoredJob
  extends Omit<JobInfo<Buffer | null | undefined>, 'steps' | 'signals' | 'origin'>,
    Pick<JobSummary, 'worker' | 'obstacle'> {
  readonly entries: StepEntries;
  readonly options: JobOptions;
  readonly trace: string | undefined;
  readonly nonce: string | undefined;
  readonly origin: Body['origin'];
  /**
   * Why the job cannot be moved to another queue, if it cannot:
   *
   * - 'flow': it has a parent or children in BullMQ.
   * - 'schedule': it is the next tick of a schedule.
   * - 'replacement': another job is waiting to replace it.
   * - 'move': it is an incomplete copy that an earlier move left behind.
   */
  readonly tiedTo: 'flow' | 'schedule' | 'replacement' | 'move' | undefined;
}

/** The fields that `queue.result()` needs. If the job is unfinished, a backend may report any unfinished state. */
export type JobOutcome = Pick<StoredJob, 'state'> & Partial<Pick<StoredJob, 'result' | 'errors'>>;

/** A child job for `job.call()`. `address` comes from `QueueBackend.address()` of the child's queue. */
export interface ChildJob {
  readonly queue: string;
  readonly address: string;
  readonly job: EncodedJob;
}

/** A worker's permission to run one job, with that job's content. */
export interface Lease extends Body {
  readonly id: string;
  readonly key: string | undefined;
  readonly options: JobOptions;
  readonly attempt: number;
  /** How long the job was in the state 'waiting' before this lease. On BullMQ, it is 0 after the job's first lease. */
  readonly waitedMs: number;
  /** The worker sets this when it starts the job. */
  listener: LeaseListener | undefined;
  /**
   * Stores the job's progress, which is JSON. Resolves when the progress is stored, or when storing it has failed or
   * timed out. Always yields to the event loop, because a handler may call this in a tight loop.
   */
  progress(progress: string): Promise<void>;
  /** Resolves to the steps that earlier runs have stored, and the job's events. May reject if the lease is lost. */
  readSteps(): Promise<StepEntries>;
  /**
   * Stores a step, and resets the job's stall count. Steps are stored in call order. Rejects if the lease is lost.
   *
   * If `child` is given, the child job is sent exactly once, and its outcome is stored as the event `child ID`. An
   * unfinished child is cancelled when its parent completes, is cancelled or is deleted.
   *
   * `error` is the JSON error of a step that will be retried. If it is given, the queue emits `retrying`.
   */
  writeStep(name: string, content: string, child?: ChildJob, error?: string): Promise<void>;
  /**
   * Cancels a child of the job, unless the child has finished. Call this only after storing the result of the race that
   * the child lost.
   */
  cancelChild(child: JobReference): Promise<void>;
  /**
   * Reports the outcome of the run. Calls after the first are ignored. With `orderBy: 'key'`, the job's key stays
   * blocked until the worker frees the handler's slot.
   *
   * After the outcome 'suspended', the backend resumes the job when it has more events than this run has read. The
   * backend also resumes the job when its timer fires, and then stores the event `timer`.
   */
  settle(outcome: Outcome<string>): void;
}

/** How an attempt has ended. */
export type AttemptOutcome = Extract<Outcome<string>, { type: 'completed' | 'failed' | 'unrecoverable' }>;

export interface LeaseListener {
  /** Called when the job was cancelled, or no longer belongs to this worker. */
  onAbort(reason: TidemarkError): void;
  /** Called when the lease expired before an outcome was confirmed. The handler may have settled already. */
  onLost(reason: TidemarkError): void;
  /** Called when the outcome is stored. If the backend could not store the job's result, `outcome` is a failure. */
  onStored(outcome: AttemptOutcome): void;
}

export interface JobConsumerOptions {
  readonly name: string | undefined;
  /** The initial number of slots. Each slot runs one call of the handler at a time. */
  readonly concurrency: number;
  /** The maximum number of jobs for one call of the handler. */
  readonly batchSize: number;
  readonly leaseMs: number;
  /** Starts jobs in a free slot, and calls `freeSlot` once their handler has settled. */
  run(leases: Lease[], freeSlot: () => void): void;
  onWarning(error: TidemarkError): void;
  /** Like `onWarning`, but rate-limited. Use it for requests that keep failing. */
  warnThrottled(error: TidemarkError): void;
}

/** Fetches jobs for one worker, but only as many as its free slots can take. A new consumer is paused. */
export interface JobConsumer {
  setPaused(isPaused: boolean): void;
  /** Changes the number of slots. If it is lowered, no job starts until the number of busy slots is below it. */
  setConcurrency(concurrency: number): void;
  /** Resolves when every outcome that was reported so far has been stored, or can no longer be stored. */
  close(): Promise<void>;
  /** Makes a pending close() resolve immediately, without waiting for the remaining outcomes to be stored. */
  stop?(): void;
}

export interface EventListener {
  /** `content` is the result, the progress or the error. */
  onEvent(type: EventType, id: string, content: unknown): void;
  /** Called when the subscription may have missed events. */
  onGap(): void;
}

export interface Subscription {
  /** Sets the types of events to deliver. Events caused by any later call to the backend are sure to be included. */
  setTypes(types: readonly EventType[]): Promise<void>;
  /** Resolves when all events that occurred before this call have been delivered. */
  catchUp(): Promise<void>;
  /** Delivers the events that have already happened, if the backend is reachable, and then stops. Idempotent. */
  close(): Promise<void>;
}

export interface BackendOptions {
  /** The backend stores these settings before its first operation, and again if it has to recreate a deleted queue. */
  readonly settings: SettingsInput | undefined;
  /** Whether the queue's serializer writes JSON. */
  readonly hasJsonValues: boolean;
  onSettingsChanged(changes: readonly SettingChange[]): void;
  onWarning(error: TidemarkError): void;
  /** Like `onWarning`, but rate-limited. Use it for requests that keep failing. */
  warnThrottled(error: TidemarkError): void;
}

/** The storage of one queue. Changes take effect in the order that sequencer.ts describes. */
export interface QueueBackend {
  /**
   * Creates the queue if it does not exist. The other methods do that too, except where their comments say otherwise.
   */
  ready(): Promise<void>;
  /**
   * Adds jobs. Resolves to the indexes of the jobs that were not added, either because of `ifExists: 'reject'` or
   * because their signal aborted.
   */
  send(jobs: readonly EncodedJob[]): Promise<readonly number[]>;
  sendIn(transaction: JobWriter, job: EncodedJob): Promise<void>;
  /**
   * Resolves when all earlier changes have succeeded or failed. With `id`, waits only for the changes that name that
   * job, and for calls such as `setPaused`, which all later changes wait for. Reads do not wait for earlier changes, so
   * call this first if a read must see them.
   */
  flush(id?: string): Promise<void>;
  /** Resolves to the address with which other queues send child jobs to this queue. Creates the queue if necessary. */
  address(): Promise<string>;
  /** Reads one job. Unless `withEntries` is true, the backend may omit the job's step entries. */
  get(id: string, withEntries?: boolean): Promise<StoredJob | undefined>;
  /**
   * Reads the outcomes of jobs, in the order of `ids`. The result is shorter than `ids` if not all outcomes fit into
   * one response. An element is undefined for a missing job, and an Error for an unreadable job. Does not create a
   * missing queue.
   */
  outcomes(ids: readonly string[]): Promise<(JobOutcome | Error | undefined)[]>;
  list(
    filter: JobFilter,
    cursor: string | undefined,
    limit: number,
    isReversed?: boolean,
  ): Promise<StoredJob[]>;
  /** Counts the jobs. Metrics scrapes pass `timeoutMs`, and in that case a missing queue is not created. */
  stats(timeoutMs?: number): Promise<QueueStats>;
  workers(): Promise<WorkerInfo[]>;
  /**
   * Applies an action to one job. Rejects if the job does not match `expected`. If a job failed because of a step,
   * 'retry' also resets that step.
   */
  change(action: JobAction, id: string, changes?: JobChanges, expected?: ExpectedJob): Promise<boolean>;
  /**
   * Applies an action to the matching jobs, and resolves to the number of changed jobs. Jobs sent after this call are
   * not affected. The filter is checked at the moment when each job is visited.
   */
  changeAll(action: JobAction, filter: JobFilter): Promise<number>;
  /** Stores a signal for an unfinished job. Resolves to false if the job already has a signal with this name. */
  signal(id: string, name: string, content: string): Promise<boolean>;
  /**
   * For `tidemark queues move`: rejects if this queue could not accept the schedule or job. For a job, the caller has
   * already checked that this queue has no job with the same id.
   */
  checkAdd(item: StoredJob | NewSchedule): Promise<void>;
  /**
   * For `tidemark queues move`, after it has paused the queue: waits for fetches that are in progress, and puts the
   * jobs of dead workers back in the queue.
   */
  recover?(): Promise<void>;
  /**
   * For `tidemark queues move`: counts the jobs in the Redis list `paused`, where BullMQ 5 keeps the waiting jobs of a
   * paused queue. `list()` and `stats()` do not see these jobs until the queue is resumed.
   */
  countPausedList?(): Promise<number>;
  /**
   * For `tidemark queues move`: adds unfinished and failed jobs from another queue, with their attempts, errors and
   * steps. Replaces any incomplete copies from an earlier move. Resolves to the ids of the jobs that could not be
   * added, for example because the id is taken.
   */
  restore(jobs: readonly StoredJob[]): Promise<string[]>;
  /**
   * For `tidemark queues move`: removes jobs that have been copied to another queue. A job is kept if it is running, or
   * has changed since it was listed. Resolves to the ids of the kept jobs.
   */
  discard(jobs: readonly StoredJob[]): Promise<string[]>;
  settings(): Promise<QueueSettings>;
  configure(settings: SettingsInput): Promise<void>;
  setPaused(isPaused: boolean): Promise<void>;
  schedule(schedule: NewSchedule): Promise<void>;
  unschedule(name: string): Promise<boolean>;
  schedules(): Promise<Schedule[]>;
  consume(options: JobConsumerOptions): JobConsumer;
  subscribe(listener: EventListener): Subscription;
  /** Waits for all pending calls, and closes all consumers and subscriptions. */
  close(): Promise<void>;
  /** Rejects all pending calls with `error`, so that close() no longer waits for them. */
  abandon?(error: TidemarkError): void;
}

/** A backend that stores queues outside Tidemark. `bullmq()` from 'tidemark/bullmq' returns such a backend. */
export interface ExternalBackend {
  /** Describes where the queues are stored. It never contains a password. */
  readonly name: string;
  /**
   * Identifies where the queues are stored, even if `name` omits the address. The result may contain a password. This
   * is a method so that logging the backend does not show it.
   *
   * @internal
   */
  place(): string;
  /** @internal */
  open(queue: string, options: BackendOptions): QueueBackend;
}

/**
 * Appends an item, and returns the array to use from then on. An empty array is not changed, but replaced with
 * `[item]`. That saves memory: most of these arrays hold one job, and V8's first `push` allocates space for 17.
 */
export function appended<Item>(items: Item[], item: Item): Item[] {
  if (items.length === 0) return [item];
  items.push(item);
  return items;
}

export function foreignChild(queue: string): TidemarkError {
  const message = `A job can only call queues that are kept in the same place as its own, and '${queue}' is not. Use job.step() to send a job there, and a signal for its result.`;
  return new TidemarkError('UNSUPPORTED', message);
}

export function reservedId(id: string): TidemarkError {
  return new TidemarkError('JOB_EXISTS', `The id ${show(id)} is reserved (uniqueForMs). Remove it.`);
}

/**
 * Converts a job that is being moved into the form in which its new queue adds it. A suspended job becomes 'waiting'.
 */
export function restoredJob(job: StoredJob, now: number): EncodedJob & PastAttempts {
  const {
    id,
    key,
    options,
    state,
    attempts,
    errors,
    entries,
    trace,
    nonce,
    origin,
    value = null,
    times,
  } = job;
  return {
    id,
    key,
    options,
    delayMs: Math.max(0, (times.due ?? 0) - now),
    ifExists: 'ignore',
    hasOwnId: true,
    body: { sentAt: times.sent, trace, value, nonce, origin },
    failures: attempts,
    hasStarted: attempts > 0 || times.started !== undefined,
    isFailed: state === 'failed',
    errors,
    entries: [...entries] as [string, string][],
  };
}
