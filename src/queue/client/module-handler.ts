import type { Piscina } from 'piscina';
import { messageOfThrown, reportUnhandled, TidemarkError } from '../../engine/common/errors.ts';
import { packageFile, packageModule } from '../../engine/common/package-files.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { requireSameBuild, requireWorkingDirectory } from '../../engine/platform/deployment.ts';
import { terminateSafely } from '../../engine/platform/thread-end.ts';
import { pause } from '../../engine/platform/timers.ts';
import { UNUSED } from '../core/outcomes.ts';
import type { Job } from './job.ts';
import { toError, UnrecoverableError } from './job-errors.ts';
import type { handle, ModuleMessage, ModuleOutcome } from './module-thread.ts';
import type { OnEmptied } from './options.ts';

/** A pool whose threads run `handle` of module-thread.ts. */
type Pool = Piscina<Parameters<typeof handle>[0], ModuleOutcome>;

/** Idle threads end after this time. */
const IDLE_MS = 10_000;
/** The delay after a thread could not start. */
const RETRY_MS = 5_000;

/**
 * Processes jobs in threads of their own, so that a job that computes for long does not block the others. A
 * thread that crashes, or that takes too long, is ended and replaced.
 */
export class ModuleHandler {
  readonly #module: string;
  readonly #pool: Pool;
  #isClosed = false;

  constructor(module: URL, concurrency: number, onWarning: (error: TidemarkError) => void) {
    requireSameBuild();
    requireWorkingDirectory();
    // This does not use import(): a bundler would follow it, and the pool finds its own worker only in its
    // own package.
    const { Piscina } = packageModule('piscina') as typeof import('piscina');
    this.#module = module.href;
    this.#pool = new Piscina({
      filename: packageFile('./job-thread.js'),
      name: 'handle',
      minThreads: 1,
      maxThreads: concurrency,
      idleTimeout: IDLE_MS,
      // By default, an idle thread blocks in Atomics.wait, which stops the timers and sockets of the user's module.
      atomics: 'disabled',
    });
    // A crash during a job rejects its task instead, which fails the attempt.
    this.#pool.on('error', (cause) => {
      const message = `A thread of the module ${this.#module} has crashed between jobs, and is replaced: ${messageOfThrown(cause)}`;
      onWarning(new TidemarkError('HANDLER_FAILED', message, { cause }));
      systemClock.schedule(RETRY_MS, () => this.#ensureThread());
    });
  }

  /** After a thread could not start, the pool starts another only for a new task, so queued tasks would wait for ever. */
  #ensureThread(): void {
    if (!this.#isClosed && this.#pool.threads.length === 0 && this.#pool.queueSize > 0)
      this.#pool.run({ module: this.#module }).catch(() => undefined);
  }

  /** The pool reads this option whenever it could start a thread. Threads that are no longer needed end when idle. */
  setConcurrency(concurrency: number): void {
    this.#pool.options.maxThreads = concurrency;
  }

  /** Rejects if the module cannot be loaded: then no job can be processed. Waits while there are no file descriptors. */
  async load(): Promise<void> {
    try {
      await this.#pool.run({ module: this.#module });
    } catch (cause) {
      const reason = messageOfThrown(cause);
      // ERR_WORKER_INIT_FAILED has the system's code only in its message.
      if (/\bE[MN]FILE\b/.test(reason)) {
        await pause(systemClock, RETRY_MS);
        if (!this.#isClosed) return this.load();
      }
      const message = `The module ${this.#module}, which is to process jobs, cannot be loaded: ${reason.replace(/\.?$/, '.')} Fix it, and start the worker again: its jobs wait.`;
      throw new TidemarkError('INVALID_ARGUMENT', message, { cause });
    }
  }

  /**
   * Calls `onStarted` once a thread has loaded the module and calls the handler. If the job is aborted before that, it
   * rejects with `UNUSED`. If it is aborted later, it rejects when the thread has ended.
   */
  async handle(job: Job, onStarted: () => void, onEmptied: OnEmptied): Promise<unknown> {
    const { MessageChannel, receiveMessageOnPort } = process.getBuiltinModule('node:worker_threads');
    const { port1: port, port2 } = new MessageChannel();
    const onMessage = (message: ModuleMessage): void => {
      if (message.type === 'started') onStarted();
      else if (message.type === 'emptied') onEmptied(message.text);
      else job.progress(JSON.parse(message.text)).catch(reportUnhandled);
    };
    port.on('message', onMessage);
    const claim = new Int32Array(new SharedArrayBuffer(4));
    let terminated: Promise<number> | undefined;
    // The pool's own listener comes second. It forgets the thread at once, although a native call can keep that running.
    const onAbort = (): void => {
      const claimedBy = Atomics.exchange(claim, 0, -1);
      const thread = this.#pool.threads.find(({ threadId }) => threadId === claimedBy);
      terminated = thread && terminateSafely(() => thread.terminate());
    };
    job.signal.addEventListener('abort', onAbort);
    try {
      const task = { module: this.#module, job: { ...job }, port: port2, claim };
      const outcome = await this.#pool.run(task, { signal: job.signal, transferList: [port2] });
      // The last messages may still be in the port.
      for (let last = receiveMessageOnPort(port); last !== undefined; last = receiveMessageOnPort(port))
        onMessage(last.message);
      if ('postponedMs' in outcome) return job.postpone(outcome.postponedMs);
      if ('result' in outcome) return outcome.result === '' ? undefined : JSON.parse(outcome.result);
      const error = Object.assign(toError(outcome.error), { retryAfterMs: outcome.retryAfterMs });
      throw outcome.isFinal ? Object.setPrototypeOf(error, UnrecoverableError.prototype) : error;
    } catch (error) {
      throw job.signal.aborted && terminated === undefined ? UNUSED : error;
    } finally {
      job.signal.removeEventListener('abort', onAbort);
      port.close();
      await terminated;
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await terminateSafely(() => this.#pool.destroy());
  }
}
