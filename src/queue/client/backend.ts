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
  /** Whether the caller has chosen the id, which may then be that of an earlier job. */
  readonly hasOwnId: boolean;
  /** If this aborts while earlier calls still delay the job, the job is not sent. */
  readonly signal?: AbortSignal | undefined;
}

/** A job as a backend returns it. Its value is undefined if it is corrupt. */
export interface StoredJob
  extends Omit<JobInfo<Buffer | null | undefined>, 'steps' | 'signals' | 'origin'>,
    Pick<JobSummary, 'worker' | 'obstacle'> {
  readonly entries: StepEntries;
  readonly options: JobOptions;
  readonly trace: string | undefined;
  readonly nonce: string | undefined;
  readonly origin: Body['origin'];
  /**
   * Why the job cannot move to another queue: it has a parent or children in BullMQ, is the next tick of a schedule,
   * has a replacement waiting, or is an incomplete copy from an earlier move.
   */
  readonly tiedTo: 'flow' | 'schedule' | 'replacement' | 'move' | undefined;
}

/** What `result()` needs of a job. For an unfinished job, any unfinished state will do. */
export type JobOutcome = Pick<StoredJob, 'state'> & Partial<Pick<StoredJob, 'result' | 'errors'>>;

/** A job for the queue that `address()` has described. */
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
  /** How long the job was in the state 'waiting' before this lease. */
  readonly waitedMs: number;
  /** The worker sets this when it starts the job. */
  listener: LeaseListener | undefined;
  /**
   * Stores the job's progress, which is JSON. Resolves when it is stored, or no longer can be. It always yields to the
   * event loop, because a handler may call it in a loop.
   */
  progress(progress: string): Promise<void>;
  /** Resolves to the steps that earlier runs have stored, and the job's events. Rejects if the lease is lost. */
  readSteps(): Promise<StepEntries>;
  /**
   * Stores a step, and resets the job's count of stalls. Rejects if the lease is lost. Steps are stored in the order of
   * these calls. If the step has a child, that is sent exactly once, and its outcome becomes the event `child ID`. An
   * unfinished child is cancelled when its parent completes, is cancelled or is deleted. With `error`, which is JSON,
   * the step gets another attempt, and the queue emits `retrying`.
   */
  writeStep(name: string, content: string, child?: ChildJob, error?: string): Promise<void>;
  /**
   * Cancels a child of the job, unless it has finished. Call it only after the step that gives the child up is stored.
   */
  cancelChild(child: JobReference): Promise<void>;
  /**
   * Reports the outcome of the run. Only the first call counts. The job's key stays held until its slot is free. A
   * suspended job resumes when it has more events than this run has seen, or when its timer ends, which stores the
   * event `timer`.
   */
  settle(outcome: Outcome<string>): void;
}

/** How an attempt has ended. */
export type AttemptOutcome = Extract<Outcome<string>, { type: 'completed' | 'failed' | 'unrecoverable' }>;

export interface LeaseListener {
  /** The job was cancelled, or is no longer this worker's. */
  onAbort(reason: TidemarkError): void;
  /** The lease has expired before an outcome was confirmed. The handler may have settled already. */
  onLost(reason: TidemarkError): void;
  /** The outcome is stored. A result that the backend cannot store is reported as a failure. */
  onStored(outcome: AttemptOutcome): void;
}

export interface JobConsumerOptions {
  readonly name: string | undefined;
  /** The number of slots at first. */
  readonly concurrency: number;
  /** The largest number of jobs in one slot. */
  readonly batchSize: number;
  readonly leaseMs: number;
  /** Starts jobs in a free slot, and calls `freeSlot` once their handler has settled. */
  run(leases: Lease[], freeSlot: () => void): void;
  onWarning(error: TidemarkError): void;
  /** For requests that keep failing. */
  warnThrottled(error: TidemarkError): void;
}

/** Fetches jobs for the free slots of one worker, and never more. It starts paused. */
export interface JobConsumer {
  setPaused(isPaused: boolean): void;
  /** If more slots than this are busy, no job starts until fewer are. */
  setConcurrency(concurrency: number): void;
  /** Resolves when all outcomes so far are stored, or cannot be. */
  close(): Promise<void>;
  /** Makes a pending close() resolve at once, without the outcomes that are not stored yet. */
  stop?(): void;
}

export interface EventListener {
  /** `content` is the result, the progress or the error. */
  onEvent(type: EventType, id: string, content: unknown): void;
  /** Events may have been missed. */
  onGap(): void;
}

export interface Subscription {
  /** Chooses the types of events to deliver. No event of a later call of the backend is missed. */
  setTypes(types: readonly EventType[]): Promise<void>;
  /** Resolves when the events of everything that has happened so far are delivered. */
  catchUp(): Promise<void>;
}

export interface BackendOptions {
  /** The backend stores these before anything else, and again if the queue is created again. */
  readonly settings: SettingsInput | undefined;
  /** Whether the queue's serializer writes JSON. */
  readonly hasJsonValues: boolean;
  onSettingsChanged(changes: readonly SettingChange[]): void;
  onWarning(error: TidemarkError): void;
  /** For requests that keep failing. */
  warnThrottled(error: TidemarkError): void;
}

/** Stores a queue. Each call that changes something takes effect once, in the order that sequencer.ts describes. */
export interface QueueBackend {
  /** Creates the queue if it does not exist. All other calls do that too. */
  ready(): Promise<void>;
  /** Resolves to the indexes of the jobs that `ifExists: 'reject'` or their signal has kept out. */
  send(jobs: readonly EncodedJob[]): Promise<readonly number[]>;
  sendIn(transaction: JobWriter, job: EncodedJob): Promise<void>;
  /** Resolves when all changes so far, or those of one job, have succeeded or failed. Reads do not wait for changes. */
  flush(id?: string): Promise<void>;
  /** Resolves to what a backend needs to send a child to this queue. Creates the queue if it does not exist. */
  address(): Promise<string>;
  /** Without `withEntries`, the job's entries may be left out. */
  get(id: string, withEntries?: boolean): Promise<StoredJob | undefined>;
  /** Reads as many of the first jobs as fit into a response. An error concerns only its job. Creates no queue. */
  outcomes(ids: readonly string[]): Promise<(JobOutcome | Error | undefined)[]>;
  list(
    filter: JobFilter,
    cursor: string | undefined,
    limit: number,
    isReversed?: boolean,
  ): Promise<StoredJob[]>;
  /** With `timeoutMs`, which metrics use, the call does not create a missing queue. */
  stats(timeoutMs?: number): Promise<QueueStats>;
  workers(): Promise<WorkerInfo[]>;
  /**
   * Rejects if the job is not as `expected`. A retry of a failed job also forgets the failure of the step that
   * its last error names.
   */
  change(action: JobAction, id: string, changes?: JobChanges, expected?: ExpectedJob): Promise<boolean>;
  /** Changes each job that exists now and still matches when it is reached. Resolves to how many it has changed. */
  changeAll(action: JobAction, filter: JobFilter): Promise<number>;
  /** Stores an event for an unfinished job. Resolves to false if the job has one of this name already. */
  signal(id: string, name: string, content: string): Promise<boolean>;
  /** For a move: rejects if the queue would not take this schedule, or this job, whose id no job of it has. */
  checkAdd(item: StoredJob | NewSchedule): Promise<void>;
  /** For a move, after a pause: waits for the fetches under way, and makes the jobs of dead workers wait again. */
  recover?(): Promise<void>;
  /**
   * For a move: counts the jobs in Redis's list `paused`, where BullMQ 5 keeps the waiting jobs of a paused queue.
   * `list()` and `stats()` do not see these jobs until the queue is resumed.
   */
  countPausedList?(): Promise<number>;
  /**
   * For a move: adds unfinished and failed jobs of another queue, with their attempts, errors and steps. Resolves to
   * the ids of those that it could not add, for example because the id is taken. It replaces incomplete copies from an
   * earlier move.
   */
  restore(jobs: readonly StoredJob[]): Promise<string[]>;
  /**
   * For a move: removes jobs that another queue has restored. Resolves to the ids of those that it has kept, because
   * they are running or have changed since they were listed.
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
  /** Waits for the calls so far, and ends all consumers and subscriptions. */
  close(): Promise<void>;
  /** Fails the calls that close() waits for. */
  abandon?(error: TidemarkError): void;
}

/** A place for queues outside of Tidemark, such as the one that `bullmq()` of 'tidemark/bullmq' returns. */
export interface ExternalBackend {
  /** Says where the queues are, without a password. */
  readonly name: string;
  /** @internal */
  open(queue: string, options: BackendOptions): QueueBackend;
}

/** Adds to the list of a slot's jobs, and never changes an empty one. Most slots have one job, and `push` makes room for 17. */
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

/** Converts a job of another queue to the input of a restore. A suspended job becomes a waiting one. */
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
