// What `ulimit`, V8 and the permission model of Node.js allow this process.
import { fdatasyncSync, readFileSync } from 'node:fs';
import { resourceLimits, workerData } from 'node:worker_threads';
import { TidemarkError } from '../common/errors.ts';

/** The address space of a new thread: about 600 MiB with Node.js 24, and 680 MiB with Node.js 20. */
const THREAD_BYTES = 700 * 2 ** 20;
/** The largest share of the free address space that a cluster's shared memory should take. Threads need the rest. */
const MEMORY_SHARE = 1 / 16;
/** V8 may surround each WebAssembly memory with guard regions of at least this size. */
const GUARDED_MEMORY_BYTES = 8 * 2 ** 30;
/** How many WebAssembly memories the smallest cluster needs: the shared memory, and the private memories of threads. */
const MIN_MEMORIES = 5;

const PAGE_BYTES = 65_536;
const MIN_PAGES = 2_048;
const MAX_PAGES = 65_536;

function readOwn(file: string, pattern: RegExp): string | undefined {
  try {
    return pattern.exec(readFileSync(`/proc/self/${file}`, 'latin1'))?.[1];
  } catch {
    return undefined;
  }
}

/** Returns a soft resource limit of this process, or undefined if it is unknown. Only Linux reports the limits. */
export function softLimit(name: 'open files' | 'address space'): number | undefined {
  const soft = readOwn('limits', new RegExp(`^Max ${name} +(\\S+)`, 'm'));
  if (soft === undefined) return undefined;
  return soft === 'unlimited' ? Number.POSITIVE_INFINITY : Number(soft);
}

/**
 * Returns the process's `--max-old-space-size` in bytes, if it is set. The value is passed to broker threads, which
 * cannot see the command line.
 */
export function oldSpaceFlagBytes(): number | undefined {
  const flags = `${process.env.NODE_OPTIONS} ${process.execArgv}`.replaceAll('_', '-');
  const last = [...flags.matchAll(/--max-old-space-size=(\d+)/g)].at(-1);
  return Number(last?.[1]) * 2 ** 20 || undefined;
}

/** Returns the size limit of this broker thread's old generation (`--max-old-space-size`). Bun has no such limit. */
export function heapLimitBytes(): number {
  if ('bun' in process.versions) return Number.POSITIVE_INFINITY;
  const { heap_size_limit } = process.getBuiltinModule('node:v8').getHeapStatistics();
  // Trust the flag only if it is below V8's total heap limit, because NODE_OPTIONS may have changed since the start.
  if (workerData.oldSpaceBytes < heap_size_limit) return workerData.oldSpaceBytes;
  // This is an estimate, because resourceLimits ignores V8's flags, such as --max-semi-space-size.
  return heap_size_limit - (resourceLimits.maxYoungGenerationSizeMb ?? 0) * 2 ** 20;
}

const addressLimit = softLimit('address space') ?? Number.POSITIVE_INFINITY;

export const isAddressSpaceLimited = addressLimit !== Number.POSITIVE_INFINITY;

function freeAddressSpace(): number {
  if (!isAddressSpaceLimited) return addressLimit;
  return addressLimit - 1024 * Number(readOwn('status', /^VmSize:\s+(\d+) kB/m) ?? 0);
}

/**
 * Creates the shared memory of a cluster: 4 GiB, or less if address space is scarce. The memory never grows, so a typed
 * array over it also covers the regions that are allocated later. A page takes physical memory only once it is used.
 */
export function newSharedMemory(): WebAssembly.Memory {
  const free = freeAddressSpace();
  let cause: unknown;
  for (let pages = MAX_PAGES; pages >= MIN_PAGES; pages /= 2) {
    if (pages > MIN_PAGES && pages * PAGE_BYTES > free * MEMORY_SHARE) continue;
    try {
      const memory = new WebAssembly.Memory({ initial: pages, maximum: pages, shared: true });
      const taken = free - freeAddressSpace();
      if (taken >= GUARDED_MEMORY_BYTES && addressLimit < MIN_MEMORIES * taken) break;
      return memory;
    } catch (error) {
      cause = error;
    }
  }
  const message =
    'There is too little address space for the shared memory of a cluster. Raise the limit (ulimit -v), or start Node.js with --disable-wasm-trap-handler: without it, each WebAssembly memory reserves up to 10 GiB.';
  throw new TidemarkError('UNSUPPORTED', message, { cause });
}

/**
 * Throws if there is too little address space for this many new threads. V8 would otherwise abort the whole process.
 */
export function requireAddressSpace(threads: number): void {
  if (freeAddressSpace() >= threads * THREAD_BYTES) return;
  throw new TidemarkError(
    'UNSUPPORTED',
    `There is too little address space for another broker: each thread reserves ${THREAD_BYTES >> 20} MiB. Raise the limit (ulimit -v), or start fewer brokers.`,
  );
}

export const THREAD_LIMIT_REACHED =
  "The process has reached its limit on threads (EAGAIN). Raise the container's limit on pids, systemd's TasksMax, or ulimit -u.";

/** Whether `new Worker()` has thrown this error because the system allows no further thread. */
export function isThreadLimitError(thrown: unknown): boolean {
  const error = thrown as NodeJS.ErrnoException | undefined;
  // Node.js reports EAGAIN only in the message, not in `code`.
  return error?.code === 'ERR_WORKER_INIT_FAILED' && error.message.includes('EAGAIN');
}

/** Throws if the permission model forbids syncing files. No --allow flag changes that. */
export function requireFileSyncs(): void {
  try {
    // No file has this descriptor, but the permission is checked first.
    if ('permission' in process) fdatasyncSync(2 ** 31 - 1);
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== 'ERR_ACCESS_DENIED') return;
    const message =
      "Brokers cannot keep files in this process, because the permission model of Node.js forbids syncing them. Run it without --permission, or use durability: 'memory' with --allow-worker.";
    throw new TidemarkError('UNSUPPORTED', message, { cause });
  }
}
