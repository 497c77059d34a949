import type { OnJsonDataLoss } from '../../engine/client/json-loss.ts';
import {
  messageOfThrown,
  reportUnhandled,
  TidemarkError,
  UnrecoverableError,
} from '../../engine/common/errors.ts';
import { packageFile } from '../../engine/common/package-files.ts';
import { throttleWarnings } from '../../engine/common/retry.ts';
import {
  explainThreadError,
  requireSameBuild,
  requireWorkingDirectory,
} from '../../engine/platform/deployment.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { MAX_TIMER_MS, pause } from '../../engine/platform/timers.ts';
import { NOT_STARTED } from '../core/outcomes.ts';
import { HandlerThread } from './handler-thread.ts';
import type { Job } from './job.ts';
import { toError } from './job-errors.ts';

/** An idle thread is terminated after this time, unless it is the only thread that has loaded the module. */
const IDLE_MS = 10_000;
/**
 * How long to wait after a thread fails to start. Without this delay, the worker would take and release the same job in
 * a busy loop.
 */
const RETRY_MS = 5_000;
/** The first load of the module has no timeout, but causes a warning after this time. */
const SLOW_LOAD_MS = 30_000;
/** The timeout for loading the module in another thread, as a multiple of the time that the first load took. */
const LOAD_TIMEOUT_FACTOR = 3;
const MIN_LOAD_TIMEOUT_MS = 10_000;
const LOAD_HINT = 'Check what the module waits for at its top level.';
/** The reason with which a thread is terminated when its load times out. */
const LOAD_TIMED_OUT = Symbol('load timed out');

/** A job that waits for a thread. */
interface Waiter {
  resolve(thread: HandlerThread): void;
  reject(error: unknown): void;
}

/**
 * Runs a handler module in a pool of threads, so that a CPU-heavy job does not block other jobs. A thread gets jobs
 * only after it has loaded the module. One thread starts up front. Further threads start only when a job finds no idle
 * thread, so the worker's concurrency limits the size of the pool.
 */
export class ModuleHandler {
  readonly #script: string;
  readonly #module: string;
  readonly #clock: Clock;
  readonly #warn: (error: TidemarkError) => void;
  readonly #warnThrottled: (error: TidemarkError) => void;
  /** The threads that have not ended: loading, idle or running a job. */
  readonly #threads = new Set<HandlerThread>();
  /** The idle threads. A job takes the most recently used thread, so that surplus threads reach their idle timeout. */
  readonly #idle: { readonly thread: HandlerThread; cancelTimer(): void }[] = [];
  /**
   * The jobs that are waiting for a thread, oldest first. A thread is being started for each, so none waits forever.
   */
  readonly #waiters = new Set<Waiter>();
  /**
   * How many threads are being started for waiting jobs. A thread that cannot start counts until RETRY_MS has passed.
   */
  #pendingStarts = 0;
  /** How long the first successful load of the module took. Undefined until then. */
  #firstLoadMs: number | undefined;
  /**
   * The module loads in progress, excluding the very first load. For each load, `peakLoads` is the highest number of
   * simultaneous loads since it began.
   */
  readonly #loads = new Set<{ peakLoads: number }>();
  /** Multiplies the timeout of new loads. It doubles when a load times out. */
  #loadBackoff = 1;
  #isClosed = false;

  constructor(module: URL, clock: Clock, onWarning: (error: TidemarkError) => void) {
    requireSameBuild();
    requireWorkingDirectory();
    this.#script = packageFile('./job-thread.cjs');
    this.#module = module.href;
    this.#clock = clock;
    this.#warn = onWarning;
    this.#warnThrottled = throttleWarnings(clock, onWarning);
  }

  /**
   * Starts the first thread, and loads the module in it. If the thread cannot start, keeps trying. Rejects if the
   * module fails to load, in which case the worker cannot process any jobs.
   */
  async load(): Promise<void> {
    try {
      while (!this.#isClosed) {
        const thread = await this.#startThread();
        if (thread !== undefined) return this.#offer(thread);
      }
    } catch (cause) {
      const message = `The module ${this.#module}, which is to process jobs, cannot be loaded: ${sentenceOf(cause)} Fix it, and start the worker again: its jobs wait.`;
      throw new TidemarkError('INVALID_ARGUMENT', message, { cause });
    }
  }

  /**
   * Runs the job in a thread, and calls `onStarted` once a thread is assigned. If the job is aborted while it runs, the
   * thread is terminated, and the promise rejects after the thread has exited.
   *
   * Rejects with `NOT_STARTED` if no thread could start, if the thread crashed between its previous job and this job, or if
   * the job was aborted while it waited for a thread. The job then does not use up an attempt.
   */
  async handle(job: Job, onStarted: () => void, onJsonDataLoss: OnJsonDataLoss): Promise<unknown> {
    const { signal } = job;
    const thread = this.#takeIdleThread() ?? (await this.#waitForThread(signal));
    const onAbort = (): void => thread.terminate(signal.reason);
    signal.addEventListener('abort', onAbort);
    try {
      if (signal.aborted) throw NOT_STARTED;
      onStarted();
      const outcome = await thread.run({ ...job }, ({ type, text }) => {
        if (type === 'json-data-loss') onJsonDataLoss(text);
        else job.progress(JSON.parse(text)).catch(reportUnhandled);
      });
      if ('postponedMs' in outcome) return job.postpone(outcome.postponedMs);
      if ('result' in outcome) return outcome.result === '' ? undefined : JSON.parse(outcome.result);
      const error = Object.assign(toError(outcome.error), { retryAfterMs: outcome.retryAfterMs });
      throw outcome.isFinal ? Object.setPrototypeOf(error, UnrecoverableError.prototype) : error;
    } finally {
      signal.removeEventListener('abort', onAbort);
      this.#offer(thread);
      if (signal.aborted) await thread.termination;
    }
  }

  /** Terminates all threads. Waits only for the idle ones, because the others may hang in a native call. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const idle = [...this.#idle];
    for (const thread of this.#threads) thread.terminate();
    await Promise.all(idle.map(({ thread }) => thread.termination));
  }

  #takeIdleThread(): HandlerThread | undefined {
    const idle = this.#idle.pop();
    idle?.cancelTimer();
    return idle?.thread;
  }

  /** Resolves to the next thread that is free, whether it is new or has finished another job. */
  #waitForThread(signal: AbortSignal): Promise<HandlerThread> {
    return new Promise((resolve, reject) => {
      const waiter = { resolve, reject };
      this.#waiters.add(waiter);
      signal.addEventListener('abort', () => {
        if (this.#waiters.delete(waiter)) reject(NOT_STARTED);
      });
      if (this.#waiters.size > this.#pendingStarts) this.#startForWaiter().catch(reportUnhandled);
    });
  }

  #takeWaiter(): Waiter | undefined {
    const [oldest] = this.#waiters;
    this.#waiters.delete(oldest);
    return oldest;
  }

  /** Gives a free thread to the job that has waited longest, or keeps the thread idle. */
  #offer(thread: HandlerThread): void {
    if (thread.hasEnded) return;
    if (this.#waiters.size > 0) this.#takeWaiter()?.resolve(thread);
    else
      this.#idle.push({
        thread,
        cancelTimer: this.#clock.schedule(IDLE_MS, () => this.#endIfSurplus(thread)),
      });
  }

  #endIfSurplus(idle: HandlerThread): void {
    if ([...this.#threads].some((other) => other !== idle && other.stage === 'loaded')) idle.terminate();
  }

  /**
   * Starts a thread for a waiting job. If the start fails and there are now more waiting jobs than starting threads,
   * the oldest job stops waiting. If the module threw, that job's attempt fails. Otherwise the job returns to the
   * queue.
   */
  async #startForWaiter(): Promise<void> {
    let failure: unknown = NOT_STARTED;
    this.#pendingStarts++;
    try {
      const thread = await this.#startThread();
      // The module may have crashed right after its load.
      thread?.throwIfEnded();
      if (thread !== undefined) this.#offer(thread);
    } catch (error) {
      failure = error;
    }
    this.#pendingStarts--;
    if (this.#waiters.size > this.#pendingStarts) this.#takeWaiter()?.reject(failure);
    else if (failure !== NOT_STARTED)
      this.#warnThrottled(this.#warning(`has failed while loading: ${sentenceOf(failure)}`, failure));
  }

  /**
   * Resolves to a new thread that has loaded the module, or rejects with what the module has thrown. Resolves to
   * undefined if the thread cannot start, or its load times out.
   */
  async #startThread(): Promise<HandlerThread | undefined> {
    const startMs = this.#clock.nowMs();
    let thread: HandlerThread | undefined;
    try {
      thread = new HandlerThread(this.#script, this.#module, this.#threadListener);
      this.#threads.add(thread);
      const stopWatching =
        this.#firstLoadMs === undefined ? this.#watchFirstLoad() : this.#watchLoad(thread, this.#firstLoadMs);
      await thread.loaded.finally(stopWatching);
      this.#firstLoadMs ??= this.#clock.nowMs() - startMs;
      return thread;
    } catch (error) {
      if (this.#isClosed || error === LOAD_TIMED_OUT) return undefined;
      if (thread?.stage === 'loading' && !isOutOfDescriptors(error)) throw error;
      explainThreadError(error as Error);
      const problem = `cannot start: ${sentenceOf(error)} Jobs wait without using an attempt, and the worker keeps trying.`;
      this.#warnThrottled(this.#warning(problem, error));
      await pause(this.#clock, RETRY_MS);
      return undefined;
    }
  }

  /** Warns if the first load is slow. Returns a function that stops watching. */
  #watchFirstLoad(): () => void {
    return this.#clock.schedule(SLOW_LOAD_MS, () => {
      const problem = `is still loading after ${SLOW_LOAD_MS} ms. The worker starts no job until the module has loaded. ${LOAD_HINT}`;
      this.#warn(this.#warning(problem));
    });
  }

  /** Terminates the thread if its load times out. Returns a function that stops watching. */
  #watchLoad(thread: HandlerThread, firstLoadMs: number): () => void {
    const startMs = this.#clock.nowMs();
    const backoff = this.#loadBackoff;
    const load = { peakLoads: 0 };
    this.#loads.add(load);
    for (const each of this.#loads) each.peakLoads = Math.max(each.peakLoads, this.#loads.size);

    // Recompute the timeout at each check, because it grows when more threads start loading at the same time.
    const check = (): void => {
      const timeoutMs = backoff * loadTimeoutMs(firstLoadMs, load.peakLoads);
      const remainingMs = startMs + timeoutMs - this.#clock.nowMs();
      if (remainingMs > 0) {
        cancelTimer = this.#clock.schedule(Math.min(remainingMs, MAX_TIMER_MS), check);
        return;
      }
      // If several loads that started with the same backoff time out, double the backoff only once.
      if (this.#loadBackoff === backoff) this.#loadBackoff *= 2;
      thread.terminate(LOAD_TIMED_OUT);
      const problem = `was still loading after ${timeoutMs} ms, and is replaced. Jobs wait without using an attempt. ${LOAD_HINT}`;
      this.#warnThrottled(this.#warning(problem));
    };
    let cancelTimer = this.#clock.schedule(MIN_LOAD_TIMEOUT_MS, check);
    return () => {
      cancelTimer();
      this.#loads.delete(load);
    };
  }

  readonly #threadListener = {
    onIdleCrash: (error: unknown): void =>
      this.#warn(
        this.#warning(`has crashed between jobs, and is replaced: ${messageOfThrown(error)}`, error),
      ),
    onEnded: (thread: HandlerThread): void => {
      this.#threads.delete(thread);
      const index = this.#idle.findIndex((idle) => idle.thread === thread);
      if (index !== -1) this.#idle.splice(index, 1)[0].cancelTimer();
    },
  };

  #warning(problem: string, cause?: unknown): TidemarkError {
    return new TidemarkError('HANDLER_FAILED', `A thread of the module ${this.#module} ${problem}`, {
      cause,
    });
  }
}

/**
 * Returns the timeout for loading the module in another thread, before any backoff. It is based on the first load,
 * which ran alone, so it is scaled up when several loads have to share a CPU core.
 */
function loadTimeoutMs(firstLoadMs: number, concurrentLoads: number): number {
  const cores = process.getBuiltinModule('node:os').availableParallelism();
  const loadsPerCore = Math.max(1, concurrentLoads / cores);
  return Math.max(MIN_LOAD_TIMEOUT_MS, Math.ceil(LOAD_TIMEOUT_FACTOR * firstLoadMs * loadsPerCore));
}

/** Whether a load has failed for lack of file descriptors, which is not the module's fault. */
function isOutOfDescriptors(error: unknown): boolean {
  return /\bE[MN]FILE\b/.test(messageOfThrown(error));
}

function sentenceOf(error: unknown): string {
  return messageOfThrown(error).replace(/\.?$/, '.');
}
