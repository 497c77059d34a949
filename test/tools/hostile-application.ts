// Ordinary things that an application does to the process in which Tidemark runs.
import { execFileSync } from 'node:child_process';
import { closeSync, constants, mkdtempSync, openSync, rmdirSync, rmSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const POOL_THREADS = Number(process.env.UV_THREADPOOL_SIZE ?? 4);

/**
 * Blocks all threads of libuv's pool, until the returned function is called. They wait for a writer of a FIFO, so this
 * needs POSIX. A process cannot exit meanwhile.
 */
export function blockThreadPool(): () => Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'fifo-'));
  const path = join(directory, 'fifo');
  execFileSync('mkfifo', [path], { cwd: directory });
  // The runner's code cache starts brokers from a module, which Node.js reads in the pool.
  if (process.env.TIDEMARK_CODE_CACHE !== undefined) process.env.TIDEMARK_CODE_CACHE = '';
  const readers = Array.from({ length: POOL_THREADS }, () => open(path, 'r'));
  return async () => {
    const writer = openSync(path, constants.O_RDWR);
    for (const reader of readers) await (await reader).close();
    closeSync(writer);
    rmSync(directory, { recursive: true });
  };
}

export function blockEventLoop(durationMs: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, durationMs);
}

/** Leaves the process in a working directory that was deleted, until the returned function is called. */
export function deleteWorkingDirectory(): () => void {
  const before = process.cwd();
  const directory = mkdtempSync(join(tmpdir(), 'cwd-'));
  process.chdir(directory);
  rmdirSync(directory);
  return () => process.chdir(before);
}

/** Returns the environment variables with which a process loads a CommonJS module in brokers and the pool too. */
export function preloadEverywhere(path: string): { NODE_OPTIONS: string; TIDEMARK_PRELOAD: string } {
  const loader = fileURLToPath(new URL('../../../test/tools/preload-everywhere.cjs', import.meta.url));
  return { NODE_OPTIONS: `--require ${JSON.stringify(loader)}`, TIDEMARK_PRELOAD: path };
}
