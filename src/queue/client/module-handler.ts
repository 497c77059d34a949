import type { Piscina } from 'piscina';
import { messageOfThrown, TidemarkError } from '../../engine/common/errors.ts';
import { packageFile, packageModule } from '../../engine/common/package-files.ts';
import { terminateSafely } from '../../engine/platform/thread-end.ts';
import type { Job } from './job.ts';
import type { handle, ModuleOutcome } from './module-thread.ts';

/** The pool calls the thread's function by its name. */
type Pool = Piscina<Parameters<typeof handle>[0], ModuleOutcome>;

/** Idle threads end after this time. */
const IDLE_MS = 10_000;

/**
 * Processes jobs in threads of their own, so that a job that computes for long does not block the others. A
 * thread that crashes, or that takes too long, is ended and replaced.
 */
export class ModuleHandler {
  readonly #module: string;
  readonly #pool: Pool;
  readonly #warn: (error: TidemarkError) => void;
  #hasWarned = false;

  constructor(module: URL, concurrency: number, warn: (error: TidemarkError) => void) {
    // This does not use import(): a bundler would follow it, and the pool finds its own worker only in its
    // own package.
    const { Piscina } = packageModule('piscina') as typeof import('piscina');
    this.#module = module.href;
    this.#warn = warn;
    this.#pool = new Piscina({
      filename: packageFile('./job-thread.js'),
      name: 'handle',
      minThreads: 1,
      maxThreads: concurrency,
      idleTimeout: IDLE_MS,
    });
    // This needs no report: the task of the thread has failed too, and with it an attempt.
    this.#pool.on('error', () => undefined);
  }

  /** Rejects if the module cannot be loaded: then no job can be processed. */
  async load(): Promise<void> {
    try {
      await this.#pool.run({ module: this.#module });
    } catch (cause) {
      const reason = messageOfThrown(cause);
      const message = `The module ${this.#module}, which is to process jobs, cannot be loaded: ${reason.replace(/\.?$/, '.')} Fix it, and start the worker again: its jobs wait.`;
      throw new TidemarkError('INVALID_ARGUMENT', message, { cause });
    }
  }

  async handle({ id, value, key, attempt, timestamp, signal }: Job<unknown>): Promise<unknown> {
    const task = { module: this.#module, job: { id, value, key, attempt, timestamp } };
    const outcome = await this.#pool.run(task, { signal });
    if ('result' in outcome) return outcome.result;
    if ('notCopied' in outcome) {
      this.#warnOf(outcome.notCopied);
      return undefined;
    }
    const { error, name } = outcome;
    if (error instanceof Error && error.name !== name) Object.defineProperty(error, 'name', { value: name });
    throw error;
  }

  /** Warns only once, because the handler may return the same for every job. */
  #warnOf(result: string): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    const message = `The module ${this.#module} has done a job, but what it has returned cannot be copied between threads, and is lost: ${result}. Return plain data, or nothing.`;
    this.#warn(new TidemarkError('INVALID_ARGUMENT', message));
  }

  async close(): Promise<void> {
    await terminateSafely(() => this.#pool.destroy());
  }
}
