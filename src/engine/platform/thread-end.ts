// Terminates worker threads safely, and detects when one exits.
import { getEnvironmentData, setEnvironmentData, type Worker } from 'node:worker_threads';

const NAME = 'incremental-marking-task';
/**
 * Whether terminateSafely() must switch V8's flag. Only Node.js 20 needs that, and a flag that the user set is kept.
 */
const IS_NEEDED =
  process.versions.v8.startsWith('11.') &&
  !`${process.execArgv} ${process.env.NODE_OPTIONS}`.replaceAll('_', '-').includes(NAME);

/** How many terminateSafely() calls are in progress in this thread. */
let terminating = 0;

/**
 * Runs `terminate` with V8's incremental marking tasks disabled. Use it for every call that terminates a running
 * thread.
 *
 * This avoids a crash in Node.js 20, which unregisters the thread from V8's platform while V8's compiler may still be
 * working for that thread. If the compiler then needs memory and the heap is nearly full, V8 schedules a marking task,
 * and Node.js aborts the process: `Assertion failed: (data.first) != nullptr`.
 *
 * A thread that starts meanwhile takes 15 ms longer, because V8's code cache is valid for only one set of flags. A
 * thread that exits because its event loop is empty needs no protection, because it waits for V8.
 */
export async function terminateSafely<T>(terminate: () => Promise<T>): Promise<T> {
  terminating++;
  allowMarkingTasks(false);
  try {
    return await terminate();
  } finally {
    terminating--;
    afterThreadExit();
  }
}

/**
 * Protects a busy thread that is about to exit by itself, like terminateSafely(). Its parent calls afterThreadExit().
 */
export function beforeThreadExit(): void {
  allowMarkingTasks(false);
}

/** Enables the marking tasks again, unless other threads are still terminating. */
export function afterThreadExit(): void {
  if (terminating === 0) allowMarkingTasks(true);
}

function allowMarkingTasks(areAllowed: boolean): void {
  if (!IS_NEEDED) return;
  // The module is loaded only here, to keep the start of threads fast.
  process.getBuiltinModule('node:v8').setFlagsFromString(areAllowed ? `--${NAME}` : `--no-${NAME}`);
}

const DISPOSABLE = 'tidemark.disposable';

/** Declares that this thread, and any thread that it starts, can be terminated at any time. */
export function markThreadDisposable(): void {
  setEnvironmentData(DISPOSABLE, true);
}

export function isThreadDisposable(): boolean {
  return getEnvironmentData(DISPOSABLE) === true;
}

/** The callbacks of watchThreads(): all clusters of this thread share one listener on each worker. */
const watchers = new Set<(threadId: number) => void>();

function watch(worker: Worker): void {
  // The id is read now, because a worker loses it on exit.
  const { threadId } = worker;
  worker.once('exit', () => {
    for (const onExit of [...watchers]) onExit(threadId);
  });
}

/**
 * Calls back with the id of each worker thread that exits. Only threads that this thread starts from now on
 * count, because Node reports no others. Returns a function that stops watching.
 */
export function watchThreads(onExit: (threadId: number) => void): () => void {
  if (watchers.size === 0) process.on('worker', watch);
  watchers.add(onExit);
  return () => {
    watchers.delete(onExit);
    if (watchers.size === 0) process.off('worker', watch);
  };
}
