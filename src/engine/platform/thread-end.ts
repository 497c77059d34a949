// Ends worker threads safely, and notices when one has ended.
import type { Worker } from 'node:worker_threads';

const NAME = 'incremental-marking-task';
/** Only the V8 of Node 20 needs this, unless the process was started with the flag. */
const IS_NEEDED =
  process.versions.v8.startsWith('11.') &&
  !`${process.execArgv} ${process.env.NODE_OPTIONS}`.replaceAll('_', '-').includes(NAME);

/** How many threads this one is ending at the moment. */
let ends = 0;

/**
 * Wraps every call that ends a running thread. Node 20 takes the thread off V8's platform before it disposes
 * of the heap, and does not wait for V8's compiler, which may still work for that thread. If the compiler
 * needs memory while the heap is near its limit, V8 schedules an incremental marking task, and Node aborts
 * the process: `Assertion failed: (data.first) != nullptr`. So this switches such tasks off meanwhile. (A
 * thread that starts in that time takes 15 ms longer, because V8's code cache holds for one set of flags.)
 *
 * A thread that ends because it has nothing left to do does not need this: it waits for V8.
 */
export async function endingThreads<T>(end: () => Promise<T>): Promise<T> {
  ends++;
  allowMarkingTasks(false);
  try {
    return await end();
  } finally {
    ends--;
    afterEnd();
  }
}

/**
 * Does the same in a thread that is about to end itself while it works. The thread that started it then calls
 * `afterEnd`.
 */
export function beforeEnd(): void {
  allowMarkingTasks(false);
}

/** Switches the tasks on again, unless other threads are still ending. */
export function afterEnd(): void {
  if (ends === 0) allowMarkingTasks(true);
}

function allowMarkingTasks(areAllowed: boolean): void {
  if (!IS_NEEDED) return;
  // The module is loaded only here, to keep the start of threads fast.
  process.getBuiltinModule('node:v8').setFlagsFromString(areAllowed ? `--${NAME}` : `--no-${NAME}`);
}

/** The callbacks of watchThreads(): all clusters of this thread share one listener on each worker. */
const watchers = new Set<(threadId: number) => void>();

function watch(worker: Worker): void {
  // The id is read now, because a worker that has ended has lost it.
  const { threadId } = worker;
  worker.once('exit', () => {
    for (const ended of [...watchers]) ended(threadId);
  });
}

/**
 * Calls back with the id of each worker thread that has ended. Only threads that this thread starts from now
 * on count, because Node reports no others. Returns a function that stops this.
 */
export function watchThreads(ended: (threadId: number) => void): () => void {
  if (watchers.size === 0) process.on('worker', watch);
  watchers.add(ended);
  return () => {
    watchers.delete(ended);
    if (watchers.size === 0) process.off('worker', watch);
  };
}
