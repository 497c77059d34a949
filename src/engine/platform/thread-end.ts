// Terminates worker threads safely, and detects when one exits.
import { getEnvironmentData, setEnvironmentData, type Worker } from 'node:worker_threads';

const NAME = 'incremental-marking-task';
/** Only the V8 of Node 20 needs this, unless the process was started with the flag. */
const IS_NEEDED =
  process.versions.v8.startsWith('11.') &&
  !`${process.execArgv} ${process.env.NODE_OPTIONS}`.replaceAll('_', '-').includes(NAME);

/** How many threads this one is currently terminating. */
let terminating = 0;

/**
 * Wraps every call that terminates a running thread. Node 20 takes the thread off V8's platform before it
 * disposes of the heap, and does not wait for V8's compiler, which may still work for that thread. If the
 * compiler needs memory while the heap is near its limit, V8 schedules an incremental marking task, and Node
 * aborts the process: `Assertion failed: (data.first) != nullptr`. So such tasks are disabled meanwhile. (A
 * thread that starts in that time takes 15 ms longer, because V8's code cache is valid for one set of flags.)
 *
 * A thread that exits because its event loop is empty does not need this: it waits for V8.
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

/** The same protection, for a busy thread that is about to exit. Its parent then calls afterThreadExit(). */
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

/** Declares that this thread can be terminated at any time, and with it the threads that it starts. */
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
