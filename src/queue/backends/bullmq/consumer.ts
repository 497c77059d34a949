import type * as Bull from 'bullmq';
import { reportUnhandled, TidemarkError } from '../../../engine/common/errors.ts';
import { epochMs, nowMs, systemClock } from '../../../engine/platform/clock.ts';
import { newShortId, randomFraction } from '../../../engine/platform/random.ts';
import { abortable, withTimeout } from '../../../engine/platform/timers.ts';
import type {
  AttemptOutcome,
  ChildJob,
  JobConsumer,
  JobConsumerOptions,
  Lease,
  LeaseListener,
} from '../../client/backend.ts';
import { openCalls, type StepEntries } from '../../client/step-entries.ts';
import type { JobError, JobReference } from '../../client/types.ts';
import { leaseError } from '../../core/actions.ts';
import { letterOf } from '../../core/dead-letters.ts';
import { backoffMs, DEFAULT_JOB_OPTIONS, type JobOptions } from '../../core/job-options.ts';
import { NOT_STARTED, type Outcome, queueError } from '../../core/outcomes.ts';
import type { QueueSettings } from '../../core/settings.ts';
import { resumeDelayMs } from '../../core/steps.ts';
import { MAX_JOB_ERRORS } from '../../limits.ts';
import {
  bodyOf,
  dueAt,
  errorsOf,
  explainStalls,
  failAttempt,
  fromBullId,
  hasJsonData,
  isIncomplete,
  isInPlainFlow,
  keyOf,
  NOT_RUN,
  optionsOf,
  refOf,
  sentAt,
  setDue,
  toBullJob,
} from './jobs.ts';
import { keepOf, readSettings } from './settings.ts';
import {
  addStep,
  announce,
  cancelChild,
  isLocked,
  prepareChild,
  readEntries,
  runHelper,
  suspend,
  watch,
} from './steps.ts';
import { HELPER_QUEUE, isRejection, STEPS_FIELD, type Store } from './store.ts';
import { cancelActive, RETRYING } from './subscription.ts';

/** The longest interval at which a worker renews its locks, checks for cancellations, and reads the `keep` setting. */
const MAX_TICK_MS = 1_000;
/**
 * A `keep` count up to this number is enforced whenever a job finishes. Any other retention is enforced at most once
 * per MAX_TICK_MS, because PostgreSQL has to read all kept jobs to enforce it.
 */
const SMALL_RETENTION = 100;
const CLOSE_TIMEOUT_MS = 5_000;
const HELPER_CONCURRENCY = 8;
const SWEEP_INTERVAL_MS = 60_000;
/**
 * Deletes the ids whose `uniqueForMs` has passed, which Redis does by itself. Waiting for a locked row could deadlock
 * with a batch that reuses such ids. Without the limit, a large backlog could exceed `statement_timeout` in every sweep.
 */
const DELETE_EXPIRED_IDS = `DELETE FROM dedup WHERE ctid = ANY (ARRAY
  (SELECT ctid FROM dedup WHERE queue = $1 AND expire_at_ms < $2 LIMIT 100000 FOR UPDATE SKIP LOCKED))`;

/** Runs a BullMQ Worker. Each call of the Worker's processor runs the handler for one job, or one batch of jobs. */
export class BullMQConsumer implements JobConsumer {
  readonly store: Store;
  readonly options: JobConsumerOptions;
  readonly held = new Set<BullMQLease>();
  readonly #workerOptions: Partial<Bull.WorkerOptions>;
  /** Resolves to undefined if the consumer is stopped before its worker has started. */
  readonly #worker: Promise<Bull.Worker | undefined>;
  /** Aborts when close() no longer waits for the server. */
  readonly #stopped = new AbortController();
  readonly #stopTicks: () => void;
  readonly #freeSlots = new Set<() => void>();
  readonly #trimmedMs = { completed: Number.NEGATIVE_INFINITY, failed: Number.NEGATIVE_INFINITY };
  #helper: Bull.Worker | undefined;
  #sweptMs = Number.NEGATIVE_INFINITY;
  #keep: QueueSettings['keep'] | undefined;
  #concurrency: number;
  #isPaused = true;
  #isTicking = false;
  #closing: Promise<void> | undefined;

  /** The worker starts once `ready` has resolved. */
  constructor(store: Store, options: JobConsumerOptions, ready: Promise<unknown>) {
    const { concurrency, leaseMs } = options;
    this.store = store;
    this.options = options;
    this.#concurrency = concurrency;
    this.#workerOptions = {
      lockDuration: leaseMs,
      stalledInterval: Math.min(Math.ceil(leaseMs / 2), 5_000),
      runRetryDelay: MAX_TICK_MS,
      // Poll every second, because Redis does not wake an idle worker when another worker puts a job back.
      drainDelay: 1,
    };
    this.#stopTicks = systemClock.every(Math.min(MAX_TICK_MS, leaseMs / 3), () => this.#tick());
    const { signal } = this.#stopped;
    const prepared = ready.then(() => this.#tick());
    this.#worker = abortable(prepared, signal).then(
      () => this.#newWorker(concurrency),
      (error) => (signal.aborted ? undefined : Promise.reject(error)),
    );
    this.#worker.catch(store.warn);
  }

  #newWorker(concurrency: number): Bull.Worker {
    const { store } = this;
    const worker = store.newWorker(store.queue.name, (job) => this.#process(job), {
      ...this.#workerOptions,
      concurrency,
      autorun: false,
      skipLockRenewal: true,
      maxStalledCount: DEFAULT_JOB_OPTIONS.maxStalls,
      maximumRateLimitDelay: MAX_TICK_MS,
    });
    // Make BullMQ call the processor even for a job that has stalled too often. By default, BullMQ fails such a job
    // itself, and no dead letter would be sent.
    Object.assign(worker, { getUnrecoverableErrorMessage: () => undefined });
    return worker.on('error', store.warn);
  }

  /** Starts a worker for the helper queue, whose jobs implement timers and track child jobs. See steps.ts. */
  startHelper(): void {
    const { store } = this;
    if (this.#helper !== undefined || this.#closing !== undefined) return;
    // Rejections by BullMQ are normal here: a timer may be replaced while it runs, and a watched job may be retried.
    const warn = (error: Error) => isRejection(error) || store.warn(error);
    this.#helper = store.newWorker(HELPER_QUEUE, (job) => runHelper(store, job), {
      ...this.#workerOptions,
      concurrency: HELPER_CONCURRENCY,
      maxStalledCount: 2 ** 31 - 1,
      removeOnComplete: { count: 0 },
    });
    this.#helper.on('error', warn).on('failed', (_, error) => warn(error));
  }

  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused;
    if (this.#closing === undefined)
      this.#worker
        .then((worker) => (this.#isPaused ? worker?.pause(true) : worker?.resume()))
        .catch(this.store.warn);
  }

  setConcurrency(concurrency: number): void {
    this.#concurrency = concurrency;
    this.#worker.then((worker) => worker && Object.assign(worker, { concurrency })).catch(this.store.warn);
  }

  close(): Promise<void> {
    this.#closing ??= this.#close().catch(this.store.warn).finally(this.#stopTicks);
    return this.#closing;
  }

  stop(): void {
    if (this.#stopped.signal.aborted) return;
    this.#stopped.abort();
    const message = `The worker of the queue '${this.store.queue.name}' has closed before it could store the outcomes of ${this.held.size} jobs. They will run again.`;
    if (this.held.size > 0) this.options.onWarning(new TidemarkError('CLOSED', message));
    for (const lease of this.held) lease.isLost = true;
  }

  async #close(): Promise<void> {
    this.#isPaused = true;
    for (const freeSlot of this.#freeSlots) freeSlot();
    const workers = [await this.#worker, this.#helper];
    await Promise.all(workers.map((worker) => worker && this.#closeWorker(worker)));
  }

  async #closeWorker(worker: Bull.Worker): Promise<void> {
    // In PostgreSQL, wait until the worker has connected. If it is closed earlier, it still opens the connection.
    const ready = this.store.isPostgres ? worker.waitUntilReady() : undefined;
    const closed = Promise.allSettled([ready]).then(() => worker.close());
    try {
      await withTimeout(systemClock, abortable(closed, this.#stopped.signal), CLOSE_TIMEOUT_MS, Error);
    } catch {
      this.stop();
      forceClose(worker);
    }
  }

  /** Returns the retention that BullMQ should apply when the next job finishes in this state. */
  retention(state: 'completed' | 'failed'): Bull.KeepJobs | undefined {
    const { count = null, ageMs = null } = this.#keep?.[state] ?? {};
    const isSmall = count !== null && count <= SMALL_RETENTION;
    if (!isSmall && nowMs() - this.#trimmedMs[state] < MAX_TICK_MS) return undefined;
    this.#trimmedMs[state] = nowMs();
    if (ageMs === null) return count === null ? undefined : { count };
    return { age: Math.ceil(ageMs / 1_000), limit: 100_000, ...(count !== null && { count }) };
  }

  async #process(job: Bull.Job): Promise<unknown> {
    const leases = [new BullMQLease(this, job, true)];
    while (leases.length < this.options.batchSize && !this.#isPaused) {
      const next = await (await this.#worker)
        ?.getNextJob(newShortId(), { block: false })
        .catch(this.store.warn);
      if (!next) break;
      leases.push(new BullMQLease(this, next, false));
    }
    for (const lease of leases) if (lease.isOverdue) await lease.expire();
    // Check the limit again, because the concurrency may have been lowered while these jobs were being fetched.
    const isFull = this.#freeSlots.size >= this.#concurrency;
    const runnable = leases.filter((lease) => lease.admit(this.#isPaused || isFull));
    if (runnable.length > 0)
      await new Promise<void>((resolve) => {
        const freeSlot = () => this.#freeSlots.delete(freeSlot) && resolve();
        this.#freeSlots.add(freeSlot);
        this.options.run(runnable, freeSlot);
      });
    const completesByReturn = leases[0].takeCompletion();
    for (const { writes } of leases) if (writes !== undefined) await writes;
    // Returning lets BullMQ complete the job and fetch the next job in one round trip. In all other cases, the lease
    // has already stored the outcome, and WaitingError tells BullMQ not to change the job.
    if (!completesByReturn) throw new this.store.bull.WaitingError();
    return leases[0].result;
  }

  async #tick(): Promise<void> {
    if (this.#isTicking) return;
    this.#isTicking = true;
    const startedAtMs = nowMs();
    await Promise.all([this.#renew(), this.#readMeta()]).catch((error) =>
      this.store.warn(error, startedAtMs),
    );
    this.#isTicking = false;
  }

  async #readMeta(): Promise<void> {
    const { store } = this;
    const meta = await store.call(() => store.queue.getMeta(), CLOSE_TIMEOUT_MS);
    this.#keep = keepOf(meta);
    if (STEPS_FIELD in meta) this.startHelper();
    if (!store.isPostgres || nowMs() - this.#sweptMs < SWEEP_INTERVAL_MS) return;
    this.#sweptMs = nowMs();
    store.query(DELETE_EXPIRED_IDS, epochMs()).catch(store.warn);
    if (STEPS_FIELD in meta) store.runScript('sweep', { now: epochMs() }).catch(store.warn);
  }

  /**
   * Renews the locks of the held jobs, and aborts the handlers whose jobs were lost or cancelled. In Redis, a cancelled
   * job's lock can remain, so this also checks that each job is still active.
   */
  async #renew(): Promise<void> {
    const leases = [...this.held].filter(({ isLost }) => !isLost);
    if (leases.length === 0) return;
    const { backend, queue } = this.store;
    // Two held leases can have the same job id, if the id was reused while the old handler still runs. BullMQ reports
    // failed renewals by id, so renew only the latest lease for each id.
    const latest = new Map(leases.map(({ jobId, token }) => [jobId, token]));
    const [unlocked, active] = await this.store.call(() =>
      Promise.all([
        backend.extendLocks([...latest.keys()], [...latest.values()], this.options.leaseMs),
        queue.getRanges(['active'], 0, -1),
      ]),
    );
    for (const id of unlocked) latest.delete(id);
    const owned = new Set(active.map((id) => `${id} ${latest.get(id)}`));
    for (const lease of leases)
      if (!lease.isSettled && !owned.has(`${lease.jobId} ${lease.token}`)) await lease.lose();
  }
}

/**
 * Ends the timers and connections of a worker without waiting for the server. BullMQ's own `close(true)` does nothing
 * once a graceful close has begun.
 */
function forceClose(worker: Bull.Worker): void {
  const { lockManager } = worker as unknown as { lockManager?: Bull.LockManager };
  // Pausing stops the timer that checks for stalled jobs.
  Promise.all([
    worker.close(),
    worker.pause(true),
    lockManager?.close(),
    worker.getBackend().close(true),
  ]).catch(() => undefined);
}

class BullMQLease implements Lease {
  readonly id: string;
  readonly jobId: string;
  readonly token: string;
  readonly key: string | undefined;
  readonly options: JobOptions;
  readonly attempt: number;
  readonly waitedMs: number;
  readonly sentAt: number;
  readonly trace: string | undefined;
  readonly value: Buffer | null;
  readonly nonce: string | undefined;
  readonly origin: string | undefined;
  listener: LeaseListener | undefined;
  isSettled = false;
  isLost = false;
  result: unknown;
  /** The last queued write of this lease. Writes are chained, because PostgreSQL's pool could reorder them. */
  writes: Promise<unknown> | undefined;
  #progress: string | undefined;
  #openCalls = 0;
  /**
   * A random id that was stored with this run's last step. Later writes check it to detect lost steps: see scripts.ts.
   */
  #mark: string | undefined;
  #isWatched = false;
  #hasSteps = false;
  /** Whether the handler has succeeded, but storing the completion has not begun yet. */
  #isCompletionPending = false;
  readonly #consumer: BullMQConsumer;
  readonly #job: Bull.Job;
  readonly #isProcessed: boolean;

  /** `isProcessed` is true for the job that BullMQ passed to the processor, and false for the other jobs of a batch. */
  constructor(consumer: BullMQConsumer, job: Bull.Job, isProcessed: boolean) {
    this.#consumer = consumer;
    this.#job = job;
    this.#isProcessed = isProcessed;
    this.jobId = job.id as string;
    this.token = job.token as string;
    this.id = fromBullId(this.jobId);
    this.key = keyOf(job);
    this.options = optionsOf(job);
    this.attempt = job.attemptsMade + 1;
    this.waitedMs = job.attemptsStarted > 1 ? 0 : Math.max(0, epochMs() - dueAt(job));
    this.sentAt = sentAt(job);
    ({ trace: this.trace, value: this.value, nonce: this.nonce, origin: this.origin } = bodyOf(job));
    consumer.held.add(this);
  }

  get isOverdue(): boolean {
    const { expiresInMs } = this.options;
    return expiresInMs > 0 && dueAt(this.#job) + expiresInMs <= epochMs() && !isIncomplete(this.#job);
  }

  /**
   * Cancels a job whose `expiresInMs` has passed, unless a handler has run it before. BullMQ counts every fetch as a
   * start, so the fetches that are logged as NOT_RUN are subtracted.
   */
  async expire(): Promise<void> {
    const job = this.#job;
    const { store } = this.#consumer;
    const { logs } = await store.queue.getJobLogs(this.jobId).catch(() => ({ logs: [] }));
    if (job.attemptsStarted > 1 + logs.filter((line) => line === NOT_RUN).length) return;
    this.isSettled = true;
    let refund: Promise<unknown> | undefined;
    this.#queue(() =>
      this.#end(async () => {
        // Undo this job's use of the rate limit. That is never retried: if only the response was lost, a second refund
        // would let an extra job pass the limit.
        refund ??= store.runScript('refund', { ...refOf(job), token: this.token }).catch(store.warn);
        await refund;
        await cancelActive(store, job, this.token, this.options.expiresInMs);
      }),
    );
  }

  /**
   * Returns whether the handler may run this job. If not, the job is failed or put back, unless it is already settled.
   */
  admit(isPaused: boolean): boolean {
    const job = this.#job;
    if (this.isSettled) return false;
    if (isIncomplete(job)) {
      const message =
        'An interrupted move has left this copy of the job. Stop the workers, and run the move again.';
      this.settle({ type: 'unrecoverable', error: queueError('JOB_FAILED', message) });
    } else if (isPaused) this.settle(NOT_STARTED);
    if (job.deferredFailure)
      this.settle({
        type: 'unrecoverable',
        error: explainStalls({ name: 'Error', message: job.deferredFailure }),
      });
    return !this.isSettled;
  }

  async progress(progress: string): Promise<void> {
    const { store } = this.#consumer;
    if (this.isSettled || this.isLost) return systemClock.yieldToEventLoop();
    const isQueued = this.#progress !== undefined;
    this.#progress = progress;
    if (!isQueued)
      this.#queue(() => {
        // Use our script, which checks the lock. BullMQ's updateProgress() could update a newer job with the same id.
        const args = { ...refOf(this.#job), token: this.token, progress: this.#progress };
        this.#progress = undefined;
        return store.call(() => store.runScript('progress', args)).catch(store.warn);
      });
    await this.writes;
  }

  async readSteps(): Promise<StepEntries> {
    const { store } = this.#consumer;
    this.#hasSteps = true;
    this.#consumer.startHelper();
    const entries = await this.#whileHeld(async () => {
      await store.useSteps();
      const read = await readEntries(store, this.jobId);
      // Check the lock after the read. A lost lock is never regained, so a valid lock was held throughout the read.
      return (await isLocked(store, this.#job, this.token)) && read;
    });
    this.#openCalls = openCalls(entries);
    return entries;
  }

  async writeStep(name: string, content: string, child?: ChildJob, error?: string): Promise<void> {
    const { store } = this.#consumer;
    const prepared = child && prepareChild(store, this.#job, child);
    if (child) this.#openCalls++;
    const mark = newShortId();
    await this.#whileHeld(async () => {
      if (child && !(await this.#watch())) return false;
      // The script requires the job's stored mark to be `after` or `mark`. So a retry succeeds whether or not the
      // earlier try was stored.
      const args = { ...prepared, after: this.#mark, mark };
      const isStored = await addStep(store, this.#job, this.token, name, content, args);
      if (isStored) this.#mark = mark;
      return isStored;
    });
    if (error !== undefined) await store.publish(RETRYING, { jobId: this.jobId, error }).catch(store.warn);
  }

  async cancelChild(child: JobReference): Promise<void> {
    this.#openCalls--;
    await this.#whileHeld(() => cancelChild(this.#consumer.store, child).then(() => true));
  }

  /**
   * Queues a call that needs the job's lock. If the call fails or resolves to false, the lease is treated as lost. The
   * job then stalls instead of failing, so an outage does not use up an attempt.
   */
  #whileHeld<T>(call: () => Promise<T | false>): Promise<T> {
    const { store } = this.#consumer;
    return new Promise((resolve, reject) =>
      this.#queue(async () => {
        const result = !this.isLost && (await store.call(call).catch(store.warn));
        if (result) return resolve(result);
        await store.call(() => this.lose()).catch(store.warn);
        reject(leaseError('lost'));
      }),
    );
  }

  async #watch(): Promise<boolean> {
    this.#isWatched ||= await watch(this.#consumer.store, this.#job, this.token);
    return this.#isWatched;
  }

  async #suspend(outcome: Extract<Outcome, { type: 'suspended' }>): Promise<void> {
    // Add a watcher, which removes the timer if the job ends early (see steps.ts). A job in a plain BullMQ flow cannot
    // have a watcher, because BullMQ allows only one parent. Its timer stays until it is due.
    if (outcome.timer !== undefined && !isInPlainFlow(this.#job)) await this.#watch();
    const resumeMs = resumeDelayMs(Math.max(0, this.#openCalls - 1));
    if (!(await suspend(this.#consumer.store, this.#job, this.token, outcome, resumeMs, this.#mark)))
      await this.lose();
  }

  async #postpone(delayMs: number): Promise<void> {
    await setDue(this.#consumer.store, this.#job, delayMs);
    await this.#job.moveToDelayed(epochMs() + delayMs + Math.sign(delayMs), this.token);
  }

  settle(outcome: Outcome<string>): void {
    if (this.isSettled) return;
    if (outcome.type === 'completed' && !this.#consumer.store.canStore(outcome.result)) {
      const message =
        'PostgreSQL cannot store the result, because it has a NUL character or a lone surrogate.';
      this.settle({ type: 'unrecoverable', error: queueError('INVALID_RECORD', message) });
      return;
    }
    this.isSettled = true;
    if (outcome.type === 'completed') this.#complete(outcome);
    else if (outcome.type === 'released') this.#release(outcome);
    else if (outcome.type === 'suspended') this.#queue(() => this.#end(() => this.#suspend(outcome)));
    else if (outcome.type === 'postponed')
      this.#queue(() => this.#end(() => this.#postpone(outcome.delayMs)));
    else this.#queue(() => this.#fail(outcome));
  }

  /**
   * Marks the lease as lost, and aborts the handler. Cancelling deletes a job, so the reason is a cancellation if the
   * job is gone, and a stall if it still exists.
   */
  async lose(): Promise<void> {
    if (this.isLost) return;
    this.isLost = true;
    const { store, options } = this.#consumer;
    // Let our lock expire in 1 ms. In Redis, the lock of a cancelled job can remain, and would block the removal of a
    // new job with the same id.
    const [job] = await Promise.all([
      store.queue.getJob(this.jobId),
      this.#job.extendLock(this.token, 1),
    ]).catch(() => [this.#job]);
    const message = `The worker did not renew its lock within leaseMs (${options.leaseMs} ms), so another worker may run the job.`;
    if (job?.timestamp !== this.#job.timestamp) this.listener?.onAbort(leaseError('cancelled'));
    else {
      this.listener?.onLost(new TidemarkError('JOB_STALLED', message));
      this.listener?.onAbort(new TidemarkError('JOB_STALLED', message));
    }
  }

  #release({ isUnused }: Extract<Outcome<string>, { type: 'released' }>): void {
    const job = this.#job;
    // BullMQ has counted a start. The log line tells expire() that no handler has run, so the job can still expire.
    if (isUnused && this.options.expiresInMs > 0)
      this.#queue(() => job.log(NOT_RUN).catch(this.#consumer.store.warn));
    this.#queue(() => this.#end(() => job.moveToWait(this.token)));
  }

  #complete(outcome: Extract<AttemptOutcome, { type: 'completed' }>): void {
    const result: unknown = outcome.result === '' ? undefined : JSON.parse(outcome.result);
    const job = this.#job;
    const { moveToCompleted } = job;
    job.opts.removeOnComplete ??= this.#consumer.retention('completed');
    const isCompleted = (stored: Bull.Job) =>
      stored.attemptsStarted === job.attemptsStarted && stored.isCompleted();
    // Wrap moveToCompleted so that it never rejects. BullMQ would otherwise count a server outage as a failed attempt.
    job.moveToCompleted = (...parameters) =>
      this.#end(async () => {
        const next = await moveToCompleted
          .apply(job, parameters)
          .catch((thrown) => this.#throwUnlessStored(thrown, isCompleted));
        this.listener?.onStored(outcome);
        return next;
      });
    this.result = result;
    this.#isCompletionPending = true;
    if (!this.#isProcessed) this.#storeCompletion();
    // Normally the processor returns immediately, which makes BullMQ store the completion. But a step that hangs beyond
    // the job's timeout keeps the processor from returning. In that case, store the completion here.
    else if (this.#hasSteps)
      systemClock
        .yieldToEventLoop()
        .then(() => this.#storeCompletion())
        .catch(reportUnhandled);
  }

  /** Returns true at most once, and only for a completed job. The caller must then store the completion. */
  takeCompletion(): boolean {
    const isPending = this.#isCompletionPending;
    this.#isCompletionPending = false;
    return isPending;
  }

  #storeCompletion(): void {
    if (this.takeCompletion()) this.#queue(() => this.#job.moveToCompleted(this.result, this.token, false));
  }

  #fail(outcome: Extract<AttemptOutcome, { error: unknown }>): Promise<unknown> {
    const { type, error: thrown, delayMs } = outcome;
    const { store } = this.#consumer;
    const { attempt, options, jobId } = this;
    const error = { ...thrown, attempt, time: epochMs() };
    const isFinal = type === 'unrecoverable' || attempt >= options.attempts;
    const retryInMs = isFinal
      ? undefined
      : (delayMs ?? backoffMs(options, attempt, randomFraction() * 2 ** 31));
    if (isFinal) this.#job.opts.removeOnFail ??= this.#consumer.retention('failed');
    // The dead letter gets a random id, because the same job id can fail again after a retry or a new send.
    const letterId = isFinal && !isIncomplete(this.#job) ? `letter-${newShortId()}` : undefined;
    const hasError = (stored: Bull.Job) =>
      errorsOf(stored).some((each) => each.attempt === attempt && each.time === error.time);
    return this.#end(async () => {
      if (letterId !== undefined) await this.#sendLetter(letterId, error);
      if (retryInMs === undefined) await announce(store, this.#job, { state: 'failed', content: error });
      else await setDue(store, this.#job, retryInMs);
      await failAttempt(this.#job, this.token, error, retryInMs).catch((rejection) =>
        this.#throwUnlessStored(rejection, hasError),
      );
      this.listener?.onStored(outcome);
      if (!isFinal) await store.publish(RETRYING, { jobId, error: JSON.stringify(error) }).catch(store.warn);
    });
  }

  /**
   * Rethrows the error of a write, unless the job already has this run's outcome. That happens if the first try
   * succeeded but its response was lost. The first try released the lock, so BullMQ rejects the retry as if the job had
   * stalled.
   */
  async #throwUnlessStored(
    thrown: unknown,
    hasOutcome: (stored: Bull.Job) => boolean | Promise<boolean>,
  ): Promise<void> {
    const stored = isRejection(thrown) ? await this.#consumer.store.queue.getJob(this.jobId) : undefined;
    if (stored?.timestamp !== this.#job.timestamp || !(await hasOutcome(stored))) throw thrown;
  }

  /**
   * Sends the job to the `deadLetter` queue, if there is one. Call this before storing the failure. If the worker dies
   * in between, the job runs again, whereas the opposite order would lose the dead letter.
   */
  async #sendLetter(id: string, error: JobError): Promise<void> {
    const { store } = this.#consumer;
    const job = this.#job;
    const { deadLetter: to } = await readSettings(store.queue);
    if (to === null || !(await isLocked(store, job, this.token))) return;
    const errors = [...errorsOf(job), error].slice(-MAX_JOB_ERRORS);
    const letter = letterOf(this, { queue: job.queueName, errors, earlier: this.origin }, to);
    if (letter === undefined) return;
    const body = { ...bodyOf(job), sentAt: this.sentAt, origin: letter.origin };
    const { name, data, opts } = toBullJob(store, { ...letter, id, hasOwnId: false, body }, hasJsonData(job));
    await store.queueOf(to).add(name, data, opts);
  }

  #queue(write: () => Promise<unknown>): void {
    this.writes = this.writes?.then(write) ?? write();
  }

  /** Stores the outcome. If that fails, the job's lock expires and the job runs again. */
  async #end<T>(write: () => Promise<T>): Promise<T | undefined> {
    const { store, held } = this.#consumer;
    try {
      return await store.call(async () => (this.isLost ? undefined : write()));
    } catch (error) {
      if (isRejection(error)) await store.call(() => this.lose()).catch(store.warn);
      else store.warn(error);
      return undefined;
    } finally {
      held.delete(this);
    }
  }
}
