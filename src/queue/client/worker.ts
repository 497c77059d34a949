import { EventEmitter } from 'node:events';
import { type CloseOptions, checkClose } from '../../engine/client/argument-checks.ts';
import type { Session, SessionListener } from '../../engine/client/session.ts';
import {
  isUnrecoverable,
  messageOfThrown,
  TidemarkError,
  textOfThrown,
  UnrecoverableError,
} from '../../engine/common/errors.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { randomFraction } from '../../engine/platform/random.ts';
import { throwLater, withTimeout } from '../../engine/platform/timers.ts';
import { JobOutcome } from '../protocol/queues.ts';
import type { HeldJob } from './held-job.ts';
import { JobHolder } from './holder.ts';
import { type Job, openJob } from './job.ts';
import { partitionsByLeader } from './leaders.ts';
import type { ProcessSettings, QueueSettings } from './queue-options.ts';
import { REPLY_HEADER, type Replies } from './replies.ts';
import { Runner } from './runner.ts';
import type { WorkerEvents } from './types.ts';

/** How long a leader waits for a job before it responds. */
const WAIT_MS = 10_000;
/** After this time close() warns that it is still waiting. */
const CLOSE_WARNING_MS = 2_000;
const MAX_REASON_LENGTH = 1_000;
const MAX_JOBS_PER_REQUEST = 10_000;
/** Up to this many requests fail in a row while a leader changes. */
const FAILURES_EXPECTED = 10;

/** @internal */
export interface WorkerHost<V> {
  readonly session: Session;
  readonly queue: string;
  readonly settings: QueueSettings<V>;
  readonly replies: Pick<Replies, 'reply'>;
  /** Whether the topic is that of a queue. */
  isReady(): boolean;
  /** Resolves when the queue exists, and the handler can be called. */
  ready(): Promise<unknown>;
  closed(): Promise<void>;
}

/** Processes the jobs of a queue until it is closed. */
export class QueueWorker<V = unknown, R = unknown> extends EventEmitter<WorkerEvents<V, R>> {
  readonly #host: WorkerHost<V>;
  readonly #handler: (job: Job<V>) => unknown;
  readonly #holder: JobHolder;
  readonly #runner: Runner<HeldJob>;
  readonly #listener: SessionListener;
  /** Maps each leader to its partitions. */
  #leaders: ReadonlyMap<number, readonly PartitionInfo[]> = new Map();
  /** The request for jobs that is in flight at each leader. */
  readonly #inFlight = new Map<number, Promise<void>>();
  #state: 'open' | 'closing' | 'closed' = 'open';
  #isPaused = false;
  /** The error of the last request, so that each trouble is reported once. */
  #lastError: string | undefined;
  #failures = 0;
  /**
   * Whether the worker has already warned of a job that failed and comes again, and of one that failed for
   * good. It warns only if there are no listeners.
   */
  readonly #hasWarned = { ofRetry: false, ofDead: false };
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(host: WorkerHost<V>, handler: (job: Job<V>) => unknown, options: ProcessSettings) {
    super();
    this.#host = host;
    this.#handler = handler;
    const { session } = host;
    this.#holder = new JobHolder({
      session,
      topic: host.queue,
      settings: host.settings,
      rateLimit: options.rateLimit,
      lost: (held) => this.#lost(held),
      warn: (error) => this.warn(error),
    });
    this.#holder.renew();
    const runnerHost = {
      timeoutMs: (held: HeldJob) => held.settings.timeoutMs,
      handle: (held: HeldJob) => this.#handle(held),
      done: (held: HeldJob, result: unknown) => this.#done(held, result),
      failed: (held: HeldJob, error: unknown) => this.#failed(held, error),
      expired: (held: HeldJob) => this.#expired(held),
      onCapacity: () => this.#requestJobs(),
    };
    this.#runner = new Runner(options.concurrency, runnerHost, systemClock);
    this.#listener = {
      tick: () => undefined,
      topicsChanged: () => this.#topicsChanged(),
      ended: () => undefined,
    };
    session.listen(this.#listener);
    session.hold();
    void this.#prepare();
  }

  /** How many jobs are being processed. */
  get running(): number {
    return this.#runner.running;
  }

  /** Begins no more jobs until resume(). Those that are being processed go on. */
  pause(): void {
    this.#isPaused = true;
    this.#holder.release(this.#runner.pause());
    void this.#holder.endWaits(this.#inFlight);
  }

  resume(): void {
    this.#isPaused = false;
    this.#runner.resume();
  }

  /**
   * Begins no more jobs, and resolves when those that are being processed are done. Do not await it in a
   * handler: it would wait for that job.
   */
  close(options: CloseOptions = {}): Promise<void> {
    const timeoutMs = checkClose(options);
    this.#closing ??= this.#close(timeoutMs);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(timeoutMs: number): Promise<void> {
    const { session, closed } = this.#host;
    this.#state = 'closing';
    const ended = this.#holder.endWaits(this.#inFlight);
    this.#holder.release(this.#runner.close());
    // A handler that calls close() before its first await counts as running only after that.
    await null;
    const late = (): Error => new Error('late');
    const remind = systemClock.schedule(CLOSE_WARNING_MS, () => this.#remind());
    await withTimeout(systemClock, this.#runner.idle(), timeoutMs, late).catch(() =>
      this.#abandon(timeoutMs),
    );
    remind();
    await ended;
    await this.#holder.close();
    session.retries.cancel(this.#retried);
    session.unlisten(this.#listener);
    session.release();
    this.#state = 'closed';
    await closed();
  }

  async #prepare(): Promise<void> {
    try {
      await this.#host.ready();
      this.#locate();
    } catch (error) {
      this.#onRejected(error as TidemarkError);
    }
  }

  /** Warns of handlers that await close(), because that would wait for its own end. */
  #remind(): void {
    const message = `The worker of the queue '${this.#host.queue}' closes once ${this.running} jobs are done. Do not await close() in a handler.`;
    this.warn(new TidemarkError('REQUEST_TIMED_OUT', message));
  }

  /** Gives up the jobs that are still being processed. */
  #abandon(afterMs: number): void {
    const jobs = this.#runner.abandon();
    const message = `The worker of the queue '${this.#host.queue}' closed while ${jobs.length} jobs were still being processed after ${afterMs} ms; they will come again.`;
    const error = new TidemarkError('REQUEST_TIMED_OUT', message);
    for (const held of jobs) {
      held.decide(JobOutcome.RETRY);
      held.abort(error);
    }
    if (jobs.length > 0) this.warn(error);
  }

  /** Begins when an ordinary topic has become that of a queue. Before that, its records are no jobs. */
  #topicsChanged(): void {
    if (this.#host.isReady()) void this.#prepare();
    else this.#leaders = new Map();
  }

  #locate(): void {
    const leaders = partitionsByLeader(this.#host.session, this.#host.queue);
    // An idle worker gets few responses, so the failures of several leader changes would add up.
    if (this.#leaders.size === 0 && leaders.size > 0) this.#failures = 0;
    this.#leaders = leaders;
    this.#requestJobs();
  }

  /** Requests jobs from each leader, unless a request is in flight there or the runner is full. */
  #requestJobs(): void {
    if (this.#state !== 'open' || this.#inFlight.size >= this.#leaders.size) return;
    for (const [leader, partitions] of this.#leaders)
      if (!this.#inFlight.has(leader)) this.#receive(leader, partitions);
  }

  readonly #retried = {
    resume: (): void => {
      if (this.#leaders.size === 0) void this.#prepare();
      else this.#requestJobs();
    },
  };

  #receive(leader: number, partitions: readonly PartitionInfo[]): void {
    const capacity = Math.min(this.#runner.capacity, MAX_JOBS_PER_REQUEST);
    if (capacity === 0) return;
    const received = this.#holder.receive(leader, partitions, capacity, WAIT_MS).then(
      (jobs) => {
        this.#inFlight.delete(leader);
        this.#failures = 0;
        this.#lastError = undefined;
        this.#take(jobs);
        this.#requestJobs();
      },
      (error) => {
        this.#inFlight.delete(leader);
        // A leader may hear later than this client that the topic has become that of a queue.
        this.#onRejected(error as TidemarkError, error.code === 'INVALID_ARGUMENT' && this.#host.isReady());
      },
    );
    this.#inFlight.set(leader, received);
  }

  #take(jobs: HeldJob[]): void {
    if (this.#state !== 'open' || this.#isPaused) {
      this.#holder.release(jobs);
      return;
    }
    // Several leaders may have found jobs for the same capacity. Other workers may have time for them.
    if (this.#leaders.size > 1) this.#holder.release(jobs.splice(this.#runner.capacity));
    this.#runner.add(jobs);
  }

  /** Retries after a rejected request, because leaders change and partitions have to be loaded. */
  #onRejected(error: TidemarkError, mayPass = false): void {
    const { session } = this.#host;
    if (this.#state !== 'open' || !session.isOpen) return;
    const isRetriable = mayPass || (error instanceof TidemarkError && error.retriable);
    const isExpected = isRetriable && this.#failures < FAILURES_EXPECTED;
    if (!isExpected && error.code !== this.#lastError) {
      this.#lastError = error.code;
      this.warn(error);
    }
    // A retry would not fix an invalid argument.
    if (mayPass || error.code !== 'INVALID_ARGUMENT')
      session.retries.waitAfter(++this.#failures, this.#retried);
  }

  #handle(held: HeldJob): unknown {
    const job = openJob(held, this.#host.settings.value);
    held.job = job;
    return this.#handler(job);
  }

  /** The handler has returned. The job is done, unless the handler has decided otherwise before. */
  #done(held: HeldJob, result: unknown): void {
    held.decide(JobOutcome.DONE);
    const { outcome } = held;
    if (outcome === JobOutcome.REJECT) this.#report(held, new UnrecoverableError(held.reason ?? ''));
    else if (outcome === JobOutcome.RETRY)
      this.#report(held, new Error('The handler wants the job to be tried again.'));
    else if (outcome === JobOutcome.DONE) {
      if (held.record.headers.length > 0) this.#reply(held, { result });
      if (this.listenerCount('completed') > 0)
        this.#notify(() => this.emit('completed', { job: jobOf<V>(held) as Job<V>, result: result as R }));
    }
  }

  /** Sends the result to the job's sender, if it waits for one. */
  #reply({ record }: HeldJob, reply: { readonly result: unknown } | { readonly error: string }): void {
    const id = record.headers.find(([name]) => name === REPLY_HEADER)?.[1];
    if (id !== undefined)
      this.#host.replies.reply(String(id), reply).catch((error) => this.warn(error as TidemarkError));
  }

  #failed(held: HeldJob, error: unknown): void {
    const { attempts, backoffBaseMs, backoffMaxMs } = held.settings;
    const reason = reasonOf(error);
    if (held.attempt >= attempts || isUnrecoverable(error)) held.decide(JobOutcome.REJECT, 0, reason);
    else {
      const delayMs = backoffMs(held.attempt, backoffBaseMs, backoffMaxMs, randomFraction());
      held.decide(JobOutcome.RETRY, delayMs, reason);
    }
    // Without an outcome, the lease has ended before, and the event 'lost' has said so.
    if (held.outcome === undefined) return;
    if (held.outcome === JobOutcome.RETRY) this.#warnOfFailure(held, error);
    this.#report(held, error);
  }

  #report(held: HeldJob, error: unknown): void {
    const { id, attempt, delayMs: retryInMs } = held;
    const isLast = held.outcome === JobOutcome.REJECT;
    if (isLast) this.#reply(held, { error: `Job ${id} has failed for good: ${reasonWithPeriod(error)}` });
    const job = jobOf<V>(held);
    const failure = { id, job, error, attempt, isLast, retryInMs };
    if (isLast) this.#warnOfFailure(held, error);
    this.#notify(() => this.emit('failed', failure));
  }

  #expired(held: HeldJob): void {
    const message = `Job ${held.id} has taken longer than ${held.settings.timeoutMs} ms.`;
    const error = new TidemarkError('REQUEST_TIMED_OUT', message);
    this.#failed(held, error);
    held.abort(error);
  }

  /** Reports a lost job, unless its handler was never called. */
  #lost(held: HeldJob): void {
    const job = jobOf<V>(held);
    if (job !== undefined) this.#notify(() => this.emit('lost', job));
  }

  /** Warns only once of each kind, because a faulty handler may fail with every job. */
  #warnOfFailure({ id, attempt, delayMs, outcome }: HeldJob, error: unknown): void {
    const isLast = outcome === JobOutcome.REJECT;
    const kind = isLast ? 'ofDead' : 'ofRetry';
    if (this.listenerCount('failed') > 0 || this.#hasWarned[kind]) return;
    this.#hasWarned[kind] = true;
    const next = isLast
      ? 'It is a dead letter now: queue.deadLetters.list() shows such jobs.'
      : `It is tried again in ${delayMs} ms.`;
    const message = `Job ${id} of the queue '${this.#host.queue}' has failed in attempt ${attempt}: ${reasonWithPeriod(error)} ${next} Listen to the event 'failed' to hear of each failure.`;
    this.warn(new TidemarkError('HANDLER_FAILED', message, { cause: error }));
  }

  /**
   * Calls a listener. What it throws is an uncaught exception. If the process survives that, the worker goes
   * on.
   */
  #notify(emit: () => void): void {
    try {
      emit();
    } catch (error) {
      throwLater(error);
    }
  }

  /** @internal */
  warn(error: TidemarkError): void {
    if (this.listenerCount('warning') > 0) this.#notify(() => this.emit('warning', error));
    else process.emitWarning(error.message, { code: error.code });
  }
}

/** Returns undefined if the job's handler was not called. */
function jobOf<V>({ job }: HeldJob): Job<V> | undefined {
  return job as Job<V> | undefined;
}

/**
 * The pause after the given attempt. `random` is from 0 up to 1, and spreads the next attempts of jobs that
 * have failed together.
 */
export function backoffMs(attempt: number, baseMs: number, maxMs: number, random: number): number {
  return Math.round(Math.min(maxMs, baseMs * 2 ** (attempt - 1)) * (1 - random / 2));
}

function reasonWithPeriod(error: unknown): string {
  return reasonOf(error).replace(/\.?$/, '.');
}

function reasonOf(error: unknown): string {
  if (error === undefined) return 'The handler has failed without an error.';
  const text = isUnrecoverable(error) ? messageOfThrown(error) : textOfThrown(error);
  return text.length > MAX_REASON_LENGTH ? `${text.slice(0, MAX_REASON_LENGTH)}...` : text;
}
