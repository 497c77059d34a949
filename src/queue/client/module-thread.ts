// Runs in the threads of a pool: calls the function that a module of the user exports, for one job at a time.
import type { MessagePort } from 'node:worker_threads';
import { moduleErrorLocation } from '../../engine/platform/module-error.ts';
import { markThreadDisposable, threadId } from '../../engine/platform/thread-end.ts';
import { throwLater } from '../../engine/platform/timers.ts';
import type { ErrorData } from '../core/outcomes.ts';
import { encodeProgress, encodeResult, HandlerScope, type Job, stepsUnsupported, waitMs } from './job.ts';
import { errorData, givenRetryAfter, isUnrecoverable } from './job-errors.ts';
import { POSTPONED } from './postponed.ts';

const STEP_METHODS = ['step', 'sleep', 'sleepUntil', 'waitFor', 'call', 'race'] as const;
const scope = new HandlerScope();

/** A job, as a handler in a worker thread gets it. It has no steps, and no signal, because its thread is ended instead. */
export type ModuleJob<Value = unknown> = Omit<Job<Value>, 'signal' | (typeof STEP_METHODS)[number]>;

interface ModuleTask {
  /** The URL of the module. */
  readonly module: string;
  /** If there is no job, the module is only loaded. */
  readonly job?: Omit<ModuleJob, 'progress' | 'postpone'>;
  /** Takes a `ModuleMessage`. */
  readonly port?: MessagePort;
  /**
   * A shared word that gives the job to the first to set it. The thread stores its id and calls the handler, or the worker
   * stores -1 and gives the job back.
   */
  readonly claim?: Int32Array;
}

/** What a thread reports during a job. @internal */
export type ModuleMessage =
  | { readonly type: 'started' }
  | { readonly type: 'progress' | 'emptied'; readonly text: string };

/** What a handler has returned or thrown, in a form that can be copied to another thread. @internal */
export type ModuleOutcome =
  | { readonly result: string }
  | { readonly postponedMs: number }
  | {
      readonly error: ErrorData;
      readonly isFinal: boolean;
      readonly retryAfterMs?: number | string | undefined;
    };

/** @internal */
export async function handle(task: ModuleTask): Promise<ModuleOutcome> {
  markThreadDisposable();
  try {
    return await callHandler(task);
  } finally {
    // The thread may be terminated right after its job, which would lose the output that is still buffered.
    for (const stream of [process.stdout, process.stderr])
      if (stream.writableLength > 0) await new Promise((resolve) => stream.write('', resolve));
  }
}

async function callHandler({ module, job, port, claim }: ModuleTask): Promise<ModuleOutcome> {
  const { default: handler } = (await load(module)) as { default: unknown };
  if (typeof handler !== 'function')
    throw new TypeError(
      `${module} has no function as its default export, such as: export default async (job) => {}`,
    );
  if (job === undefined || (claim && Atomics.exchange(claim, 0, threadId) !== 0)) return { result: '' };
  const post = (message: ModuleMessage): void => port?.postMessage(message);
  const onEmptied = (text: string): void => post({ type: 'emptied', text });
  post({ type: 'started' });
  let postponedMs: number | undefined;
  const methods: Pick<ModuleJob, 'progress' | 'postpone'> = {
    progress: (progress) =>
      Promise.resolve(post({ type: 'progress', text: encodeProgress(progress, onEmptied) })),
    postpone: (delayMs) => {
      postponedMs = waitMs('delayMs', delayMs);
      return POSTPONED;
    },
  };
  let result: unknown;
  try {
    const steps = Object.fromEntries(STEP_METHODS.map((name) => [name, rejectStep]));
    result = await scope.run(() => handler({ ...job, ...methods, ...steps }));
  } catch (error) {
    return { error: errorData(error), isFinal: isUnrecoverable(error), retryAfterMs: givenRetryAfter(error) };
  }
  try {
    return postponedMs === undefined ? { result: encodeResult(result, onEmptied) } : { postponedMs };
  } catch (error) {
    return { error: errorData(error), isFinal: true };
  }
}

function rejectStep(): never {
  throw stepsUnsupported('worker threads');
}

async function load(module: string): Promise<unknown> {
  try {
    return await import(module);
  } catch (error) {
    const place = error instanceof Error ? moduleErrorLocation(error, module) : undefined;
    if (place !== undefined) (error as Error).message += ` (${place})`;
    // A failed import is cached, and would fail all later jobs. An uncaught error makes the pool replace the thread.
    process.removeAllListeners('uncaughtException');
    return new Promise(() => throwLater(error));
  }
}
