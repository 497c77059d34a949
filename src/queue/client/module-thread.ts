// The entry point of each HandlerThread. It loads the user's module, and calls its default export for one job at a
// time.
import type { MessagePort } from 'node:worker_threads';
import { isUnrecoverable } from '../../engine/common/errors.ts';
import { moduleErrorLocation } from '../../engine/platform/module-error.ts';
import { markThreadDisposable } from '../../engine/platform/thread-end.ts';
import { throwLater } from '../../engine/platform/timers.ts';
import type { ErrorData } from '../core/outcomes.ts';
import {
  checkHandlerDelay,
  encodeProgress,
  encodeResult,
  HandlerScope,
  type Job,
  stepsUnsupported,
} from './job.ts';
import { errorData, givenRetryAfter } from './job-errors.ts';
import { POSTPONED } from './postponed.ts';

const STEP_METHODS = ['step', 'sleep', 'sleepUntil', 'waitFor', 'call', 'race'] as const;
const scope = new HandlerScope();

/**
 * The job that is passed to a handler in a worker thread. It has no step methods. It has no `signal` either, because
 * such a job is aborted by terminating its thread.
 */
export type ModuleJob<Value = unknown> = Omit<Job<Value>, 'signal' | (typeof STEP_METHODS)[number]>;

type Handler = (job: ModuleJob) => unknown;

/** The only message that a thread gets through its parentPort. @internal */
export interface ModuleSetup {
  /** The URL of the module. */
  readonly module: string;
  /** The thread receives `[JobFields, isBuffer]` on this port, and sends `ModuleMessage`. */
  readonly port: MessagePort;
  /**
   * A flag in shared memory that shows, after a crash, whether the handler was called. HandlerThread sets it to 1
   * before sending a job, and the thread clears it just before calling the handler.
   */
  readonly jobInTransit: Int32Array;
}

/** The part of a job that is copied to the thread. @internal */
export type JobFields = Omit<ModuleJob, 'progress' | 'postpone'>;

/** A message that a thread sends during a job: progress, or a warning that JSON lost data. @internal */
export interface ModuleReport {
  readonly type: 'progress' | 'json-data-loss';
  readonly text: string;
}

/** A thread sends 'loading' and 'loaded' once. For each job, it then sends any reports and one outcome. @internal */
export type ModuleMessage =
  | { readonly type: 'loading' }
  | { readonly type: 'loaded' }
  | ModuleReport
  | { readonly type: 'outcome'; readonly outcome: ModuleOutcome };

/** What a handler has returned or thrown, in a form that can be copied to another thread. @internal */
export type ModuleOutcome =
  | { readonly result: string }
  | { readonly postponedMs: number }
  | {
      readonly error: ErrorData;
      readonly isFinal: boolean;
      readonly retryAfterMs?: number | string | undefined;
    };

// Use `on`, not `once`, because the listener keeps the thread alive. Without it, the thread would exit if the user's
// module awaited something that does not keep the event loop running.
process
  .getBuiltinModule('node:worker_threads')
  .parentPort?.on('message', (setup) => serve(setup).catch(crash));

async function serve({ module, port, jobInTransit }: ModuleSetup): Promise<void> {
  markThreadDisposable();
  const post = (message: ModuleMessage): void => port.postMessage(message);
  post({ type: 'loading' });
  const handler = await load(module);
  port.on('message', ([job, isBuffer]) => {
    Atomics.store(jobInTransit, 0, 0);
    // Copying to a thread turns a Buffer into a plain Uint8Array.
    if (isBuffer) job.value = Buffer.from(job.value.buffer, job.value.byteOffset, job.value.length);
    runJob(handler, job, post).catch(crash);
  });
  await flushOutput();
  post({ type: 'loaded' });
}

/** Ends the thread with this error, even if the user's module listens for uncaught errors. */
function crash(error: unknown): void {
  process.removeAllListeners('uncaughtException');
  throwLater(error);
}

/** Flushes stdout and stderr. The thread may be terminated as soon as it is idle, which would lose buffered output. */
async function flushOutput(): Promise<void> {
  for (const stream of [process.stdout, process.stderr])
    if (stream.writableLength > 0) await new Promise((resolve) => stream.write('', resolve));
}

async function runJob(
  handler: Handler,
  job: JobFields,
  post: (message: ModuleMessage) => void,
): Promise<void> {
  let isRunning = true;
  const outcome = await callHandler(handler, job, (report) => {
    // Drop reports that come after the job has finished. The worker would attribute them to the thread's next job.
    if (isRunning) post(report);
  });
  await flushOutput();
  isRunning = false;
  post({ type: 'outcome', outcome });
}

async function callHandler(
  handler: Handler,
  job: JobFields,
  post: (report: ModuleReport) => void,
): Promise<ModuleOutcome> {
  const onJsonDataLoss = (text: string): void => post({ type: 'json-data-loss', text });
  let postponedMs: number | undefined;
  const methods: Pick<ModuleJob, 'progress' | 'postpone'> = {
    progress: (progress) =>
      Promise.resolve(post({ type: 'progress', text: encodeProgress(progress, onJsonDataLoss) })),
    postpone: (delayMs) => {
      postponedMs = checkHandlerDelay(delayMs);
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
    return postponedMs === undefined ? { result: encodeResult(result, onJsonDataLoss) } : { postponedMs };
  } catch (error) {
    return { error: errorData(error), isFinal: true };
  }
}

function rejectStep(): never {
  throw stepsUnsupported('worker threads');
}

async function load(module: string): Promise<Handler> {
  const { default: exported } = await importModule(module);
  // If `export default` was compiled to CommonJS, import() returns the whole `exports` object as the default.
  const handler = typeof exported === 'function' ? exported : Object(exported).default;
  if (typeof handler === 'function') return handler as Handler;
  throw new TypeError(
    `${module} has no function as its default export, such as: export default async (job) => {}`,
  );
}

async function importModule(module: string): Promise<{ default: unknown }> {
  try {
    return await import(module);
  } catch (error) {
    const place = error instanceof Error ? moduleErrorLocation(error, module) : undefined;
    if (place !== undefined) (error as Error).message += ` (${place})`;
    throw error;
  }
}
