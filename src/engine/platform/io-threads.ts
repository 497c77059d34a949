// Runs file system calls that may block on Tidemark's own I/O threads. The application can occupy libuv's four threads
// for any length of time, for example with image resizing or password hashing, and a sync must not wait for that.
import fs from 'node:fs';
import { Worker } from 'node:worker_threads';
import { MAX_CONCURRENT_SYNCS } from '../common/limits.ts';
import { systemClock } from './clock.ts';
import { requireWorkingDirectory } from './deployment.ts';
import { isAddressSpaceLimited, requireAddressSpace } from './process-limits.ts';

/** The calls, as node:fs names them. */
interface Calls {
  open(path: string, flags: number | string, mode?: number): number;
  /** Never pass a descriptor from openSync(). Node.js would close it again when the worker that opened it exits. */
  close(descriptor: number): void;
  write(descriptor: number, bytes: Uint8Array, offset: number, length: number, position: number): number;
  writeFile(descriptor: number, text: string): void;
  readFile(path: string, encoding: 'utf8' | 'latin1'): string;
  ftruncate(descriptor: number, size: number): void;
  fdatasync(descriptor: number): void;
  fsync(descriptor: number): void;
  link(from: string, to: string): void;
  rename(from: string, to: string): void;
  utimes(path: string, accessed: number, modified: number): void;
  mkdir(path: string, mode: number): void;
  readdir(path: string): string[];
  stat(path: string): { size: number };
  rm(path: string, options: fs.RmOptions): void;
}

interface Call {
  readonly name: keyof Calls;
  readonly args: readonly unknown[];
  settle(error: unknown, result?: unknown): void;
}

/**
 * The code of an I/O thread. It posts a message when it is ready, and after each call. Errors are posted as plain
 * objects, because cloning an Error drops its `code`.
 */
const SCRIPT = `{
  const fs = require('node:fs');
  const { parentPort } = require('node:worker_threads');
  parentPort.on('message', ([name, args]) => {
    if (name === undefined) return parentPort.close();
    try {
      parentPort.postMessage([null, fs[name + 'Sync'](...args)]);
    } catch (error) {
      parentPort.postMessage([{ ...error, message: error.message }]);
    }
  });
  parentPort.postMessage([]);
}`;

/** Another thread is started only if calls are still waiting after this time, which is about how long a start takes. */
const GROW_AFTER_MS = 50;

/** Deno and Bun do not use libuv's pool, and the threads of Deno may not share file descriptors. */
const HAS_LIBUV_POOL = process.versions.deno === undefined && process.versions.bun === undefined;

/** Maps each thread to the call that it runs. */
const threads = new Map<Worker, Call | 'starting' | 'idle'>();
const waiting: Call[] = [];
/** One entry for each useIoThreads() call that is still in effect. */
const users = new Set<{ maxThreads(): number }>();
let isGrowthDue = false;

/**
 * Makes callFs() in this thread use I/O threads, until the returned function is called. The I/O threads start on
 * demand, and keep the process alive only during a call.
 */
export function useIoThreads(maxThreads = (): number => MAX_CONCURRENT_SYNCS): () => void {
  const user = { maxThreads };
  users.add(user);
  return () => {
    users.delete(user);
    dispatch();
  };
}

/**
 * Starts the first I/O thread if there is none. Call it soon after useIoThreads(), so that the first callFs() need not
 * wait for the start.
 */
export function prepareIoThread(): void {
  if (threads.size === 0) startThread();
}

/**
 * Calls a function of node:fs on an I/O thread. Uses the asynchronous function of node:fs instead if useIoThreads() is
 * not in effect, if no thread can start, and on Deno and Bun.
 */
export function callFs<Name extends keyof Calls>(
  name: Name,
  ...args: Parameters<Calls[Name]>
): Promise<ReturnType<Calls[Name]>> {
  return new Promise((resolve, reject) => {
    const settle: Call['settle'] = (error, result) => (error ? reject(error) : resolve(result as never));
    waiting.push({ name, args, settle });
    prepareIoThread();
    dispatch();
  });
}

/** Writes a whole file. `flags` are those of open(). */
export async function writeFile(
  path: string,
  text: string,
  {
    flags,
    mode,
    isDurable,
  }: { readonly flags: 'a' | 'w' | 'wx'; readonly mode: number; readonly isDurable: boolean },
): Promise<void> {
  const descriptor = await callFs('open', path, flags, mode);
  try {
    await callFs('writeFile', descriptor, text);
    if (isDurable) await callFs('fdatasync', descriptor);
  } finally {
    await callFs('close', descriptor);
  }
}

/** Hands waiting calls to idle threads, and ends the threads that are no longer needed. */
function dispatch(): void {
  if (threads.size === 0)
    for (const { name, args, settle } of waiting.splice(0)) Reflect.apply(fs[name], fs, [...args, settle]);
  for (const [thread, state] of threads) {
    const call = state === 'idle' ? waiting.shift() : undefined;
    if (call !== undefined) {
      threads.set(thread, call);
      thread.postMessage([call.name, call.args]);
    }
    if (call !== undefined || waiting.length > 0) thread.ref();
    else if (state === 'idle' && users.size === 0) endThread(thread);
    else if (typeof state === 'string') thread.unref();
  }
  if (waiting.length === 0 || isGrowthDue || !mayGrow()) return;
  isGrowthDue = true;
  systemClock.schedule(GROW_AFTER_MS, () => {
    isGrowthDue = false;
    if (waiting.length > 0 && mayGrow()) startThread();
  });
}

function mayGrow(): boolean {
  if (isAddressSpaceLimited || [...threads.values()].includes('starting')) return false;
  return [...users].some(({ maxThreads }) => threads.size < maxThreads());
}

function startThread(): void {
  if (users.size === 0 || !HAS_LIBUV_POOL) return;
  let thread: Worker;
  try {
    requireAddressSpace(1);
    requireWorkingDirectory();
    thread = new Worker(SCRIPT, {
      name: 'tidemark I/O',
      eval: true,
      // The thread needs none of the application's flags, preloaded modules and output streams.
      execArgv: [],
      env: {},
      stdout: true,
      stderr: true,
      // A file may be opened by one thread and closed by another.
      trackUnmanagedFds: false,
      resourceLimits: { codeRangeSizeMb: 16, maxYoungGenerationSizeMb: 1 },
    });
  } catch {
    return;
  }
  threads.set(thread, 'starting');
  const settle: Call['settle'] = (error, result) => {
    const state = threads.get(thread);
    if (typeof state === 'object') state.settle(error, result);
  };
  thread.on('message', ([error, result]) => {
    settle(error && Object.assign(new Error(), error), result);
    threads.set(thread, 'idle');
    dispatch();
  });
  // An 'exit' event follows each error, and is handled below. A thread normally exits only after endThread(), or if it
  // could not start.
  thread.on('error', () => undefined);
  thread.on('exit', () => {
    settle(
      Object.assign(new Error('an I/O thread has ended during a call'), { code: 'EIO', syscall: 'call' }),
    );
    threads.delete(thread);
    dispatch();
  });
  thread.unref();
}

/** Lets the thread end by itself, which is safer than terminating it (see thread-end.ts). */
function endThread(thread: Worker): void {
  threads.delete(thread);
  thread.postMessage([]);
}
