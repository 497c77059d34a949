import { EventEmitter } from 'node:events';
import { availableParallelism } from 'node:os';
import { MessageChannel, Worker, type WorkerOptions } from 'node:worker_threads';
import type { Piscina } from 'piscina';
import { reportUnhandled, TidemarkError } from '../common/errors.ts';
import { setImmediate, systemClock } from '../platform/clock.ts';
import { explainThreadError } from '../platform/deployment.ts';
import { runCachedScript, workerArgumentsOf } from '../platform/file-cache.ts';
import { terminateSafely } from '../platform/thread-end.ts';
import { profileFlags, withoutPreloads } from '../platform/thread-flags.ts';
import { withTimeout } from '../platform/timers.ts';
import {
  type BackgroundOptions,
  type BackgroundRequest,
  type BackgroundResponse,
  type BackgroundResult,
  errorOf,
  failureOf,
  TASKS_MODULE,
  type TaskMessage,
  type TaskReply,
} from './background-client.ts';
import type { run } from './background-worker.ts';

type Pool = Piscina<Parameters<typeof run>[0], BackgroundResponse>;

/**
 * How long an idle thread is kept for further tasks. A thread takes tens of milliseconds to start, and uses a few
 * megabytes.
 */
const IDLE_TIMEOUT_MS = 5000;
/**
 * How many tasks share one thread. Throttled tasks sleep most of the time, and a scan must not have to queue behind
 * them.
 */
const TASKS_PER_THREAD = 8;
/**
 * How long close() waits for tasks. A step of a task takes a few milliseconds, and a scan of the largest
 * segment half a second.
 */
const CLOSE_TIMEOUT_MS = 2000;

interface RunningTask {
  /** Asks the thread to abort the task. */
  abort(): void;
  /** Rejects the task without the help of the thread. */
  fail(error: Error): void;
  readonly finished: Promise<unknown>;
}

/**
 * Replaces the Worker constructor inside piscina, which would otherwise start each thread from a file in its own
 * package.
 *
 * Worker throws when the system's limit on threads is reached, but this function must not throw. Piscina has already
 * queued the task, and would later reject a promise that it never returned. That unhandled rejection would end the
 * process.
 */
function PoolThread(_file: string, options: WorkerOptions): Worker | FailedThread {
  try {
    return withoutPreloads(() => new Worker(...workerArgumentsOf('./pool-thread.cjs', options)));
  } catch (error) {
    return new FailedThread(error);
  }
}

/** Stands in for a Worker whose constructor has thrown. It emits the error, like a thread that dies while it starts. */
class FailedThread extends EventEmitter {
  constructor(error: unknown) {
    super();
    setImmediate(() => {
      this.emit('error', error);
      this.emit('exit', 1);
    });
  }

  postMessage(): void {}
  ref(): void {}
  unref(): void {}
  terminate(): void {}
}

let piscina: typeof import('piscina') | undefined;

/**
 * A cluster's thread pool for work that would block broker threads: scans, repairs, compaction, scrubbing and the
 * validation of large batches. The main thread owns it. It is created, and its code loaded, with the first task.
 */
export class Background {
  readonly #worker: string | URL;
  #pool: Promise<Pool> | undefined;
  /** The pool, once it is open. */
  #current: Pool | undefined;
  #isClosed = false;
  readonly #running = new Set<RunningTask>();
  /**
   * A separate pool for batch checks without a size limit, so that they delay no other task. A decompression bomb can
   * block its thread for a third of a second.
   */
  #unlimited: Background | undefined;

  /** `worker` is the module that exports `run`. */
  constructor(worker: string | URL = TASKS_MODULE) {
    this.#worker = worker;
  }

  /**
   * Runs a task. Rejects with a DiskError if the disk fails, with an AbortError if `signal` aborts, and with CLOSED if
   * the pool is closing. A scan that has already started ignores the signal.
   */
  async run<Request extends BackgroundRequest>(
    request: Request,
    { signal }: BackgroundOptions = {},
  ): Promise<BackgroundResult<Request>> {
    this.#requireOpen();
    this.#pool ??= this.#openPool();
    const pool = await this.#pool;
    this.#requireOpen();
    const { port1: port, port2 } = new MessageChannel();
    // This listener keeps the process alive until the task ends, which the pool's threads do not do.
    port.on('message', () => undefined);
    const abort = (): void => port.postMessage('abort');
    let fail: (error: Error) => void = () => {};
    const finished = new Promise<BackgroundResponse>((resolve, reject) => {
      fail = reject;
      pool.run({ request, port: port2 }, { transferList: [port2] }).then(resolve, (cause: Error) => {
        // The worker returns all errors of a task as data, so a rejection means that the thread has died.
        this.#failPool(pool, cause);
      });
    });
    const task: RunningTask = { abort, fail, finished };
    this.#running.add(task);
    if (signal?.aborted) abort();
    else signal?.addEventListener('abort', abort, { once: true });
    try {
      const response = await finished;
      if ('failure' in response) throw errorOf(request.kind, response.failure);
      return response.result as BackgroundResult<Request>;
    } catch (error) {
      this.#requireOpen(error);
      throw error;
    } finally {
      this.#running.delete(task);
      signal?.removeEventListener('abort', abort);
      port.close();
    }
  }

  /** Runs a task for a broker thread. `aborts` has the running tasks of that broker. */
  async serve(
    message: TaskMessage,
    aborts: Map<number, AbortController>,
    post: (reply: TaskReply) => void,
  ): Promise<void> {
    const { task } = message;
    if ('abort' in message) {
      aborts.get(task)?.abort();
      return;
    }
    const abort = new AbortController();
    aborts.set(task, abort);
    try {
      const pool = this.#poolFor(message.request);
      post({ task, result: await pool.run(message.request, { signal: abort.signal }) });
    } catch (error) {
      post({ task, failure: failureOf(error) });
    } finally {
      aborts.delete(task);
    }
  }

  #poolFor(request: BackgroundRequest): Background {
    if (request.kind !== 'check' || request.limitBytes !== undefined || this.#isClosed) return this;
    this.#unlimited ??= new Background(this.#worker);
    return this.#unlimited;
  }

  /** Aborts all tasks, and resolves when all threads have exited. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([this.#closePool(), this.#unlimited?.close()]);
  }

  async #closePool(): Promise<void> {
    // If the pool failed to open, its callers have received the error.
    const pool = await this.#pool?.catch(() => undefined);
    if (pool === undefined) return;
    const tasks = [...this.#running];
    for (const { abort } of tasks) abort();
    const finished = Promise.allSettled(tasks.map((task) => task.finished));
    // If a task does not stop in time, it may leave files behind. The cluster's next start removes them.
    await withTimeout(systemClock, finished, CLOSE_TIMEOUT_MS, () => new Error('slow')).catch(() => {});
    for (const { fail } of tasks) fail(new Error('The thread was ended.'));
    await terminateSafely(() => pool.destroy());
  }

  async #openPool(): Promise<Pool> {
    const threads = { ...process.getBuiltinModule('node:worker_threads'), Worker: PoolThread };
    piscina ??= runCachedScript('./piscina.cjs', {
      'node:worker_threads': threads,
    }) as typeof import('piscina');
    const pool: Pool = new piscina.Piscina({
      filename: `${this.#worker}`,
      name: 'run',
      minThreads: 0,
      maxThreads: Math.max(1, Math.floor(availableParallelism() / 2)),
      idleTimeout: IDLE_TIMEOUT_MS,
      concurrentTasksPerWorker: TASKS_PER_THREAD,
      // The pool must not inherit the caller's loader and inspector flags.
      execArgv: profileFlags(),
    });
    // This error means that a thread has failed, for example while it started.
    pool.on('error', (cause: Error) => this.#failPool(pool, cause));
    this.#current = pool;
    return pool;
  }

  /**
   * Rejects all tasks and discards the pool after one of its threads died. The next task opens a new pool. Queued tasks
   * could otherwise wait forever, because a pool without a minimum size starts threads only for new tasks.
   */
  #failPool(pool: Pool, cause: Error): void {
    if (this.#current !== pool) return;
    this.#current = undefined;
    this.#pool = undefined;
    explainThreadError(cause);
    const error = new Error(`A thread for background work has failed: ${cause.message}`, { cause });
    for (const { fail } of this.#running) fail(error);
    terminateSafely(() => pool.destroy()).catch(reportUnhandled);
  }

  #requireOpen(cause?: unknown): void {
    if (this.#isClosed)
      throw new TidemarkError('CLOSED', 'The cluster is closing, and background work with it.', { cause });
  }
}
