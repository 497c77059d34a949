// What the figures depend on, besides the code.
import { createHash } from 'node:crypto';
import { mkdtempSync, rmSync, statfsSync } from 'node:fs';
import { availableParallelism, cpus, tmpdir, totalmem } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { statOf } from '../../src/engine/platform/process-identity.ts';

export function machineText(): string {
  const { 0: first, length } = cpus();
  const cores =
    first === undefined ? `${availableParallelism()} cores` : `${length} cores (${first.model.trim()})`;
  const memory = `${Math.round(totalmem() / 2 ** 30)} GiB`;
  return `${cores}, ${memory}, ${process.platform}, Node.js ${process.versions.node}`;
}

/** Names the directory of a scenario's process, which is removed however that process ends. */
export const DIRECTORY_VARIABLE = 'TIDEMARK_BENCH_DIRECTORY';

/**
 * Creates a temporary directory. Its name is short, because it may become a TMPDIR that holds a host's sockets. On
 * macOS, such a path may have 65 bytes, of which the system's own TMPDIR takes 48.
 */
export function newDirectory(): string {
  return mkdtempSync(join(process.env[DIRECTORY_VARIABLE] ?? tmpdir(), 'tm-bench-'));
}

export function removeDirectory(path: string): void {
  rmSync(path, { recursive: true, force: true, maxRetries: 5 });
}

/** The magic numbers of tmpfs and ramfs. */
const IN_MEMORY = [0x01021994, 0x858458f6];

/** Only Linux tells. */
export function isInMemory(directory: string): boolean {
  return process.platform === 'linux' && IN_MEMORY.includes(statfsSync(directory).type);
}

export function freeBytes(): number {
  const { bavail, bsize } = statfsSync(tmpdir());
  return bavail * bsize;
}

/** A burst ends early once its replicas have written this much. */
export function maxRoundBytes(): number {
  return Math.min(3 * 2 ** 30, freeBytes() / 8);
}

export interface MachineSample {
  /** How long a fixed piece of work took. */
  readonly workMs: number;
  /** Whether other programs kept using the processors. */
  readonly isBusy: boolean;
}

const BUSY_SAMPLE_MS = 80;
const MAX_BUSY_SHARE = 0.25;
/** About 30 ms of hashing. Unlike JavaScript, it has no warm-up and no garbage collection. */
const WORK = { bytes: Buffer.alloc(1 << 16, 1), times: 256 };

/** Waits until the processors are idle, because syncs and compilation outlast a round, and then times the fixed work. */
export async function sampleMachine(maxWaitMs: number): Promise<MachineSample> {
  const endMs = performance.now() + maxWaitMs;
  let isBusy: boolean;
  do isBusy = (await busyShare()) > MAX_BUSY_SHARE;
  while (isBusy && performance.now() < endMs);
  const hash = createHash('md5');
  const startedMs = performance.now();
  for (let count = 0; count < WORK.times; count++) hash.update(WORK.bytes);
  return { workMs: performance.now() - startedMs, isBusy };
}

/** The share of the processors that is in use. Call it while the benchmark itself does nothing. */
async function busyShare(): Promise<number> {
  const busyMs = (): number =>
    cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys, 0);
  const [before, startedMs] = [busyMs(), performance.now()];
  await sleep(BUSY_SAMPLE_MS);
  return (busyMs() - before) / (cpus().length * (performance.now() - startedMs));
}

/** The CPU time of all threads of this process so far. */
export function ownCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

const TICK_MS = 10;

/**
 * The CPU time so far of other processes, with their children that have ended, or of the calling thread. It is
 * undefined where the operating system has no /proc.
 */
export function cpuMsOf(...pids: readonly (number | 'thread-self')[]): number | undefined {
  const ticks = pids.map((pid) => statOf(pid).slice(11, 15));
  if (ticks.some(({ length }) => length === 0)) return undefined;
  return TICK_MS * ticks.flat().reduce((sum, count) => sum + Number(count), 0);
}

/** Subtracts CPU times that may be unknown. */
export const cpuMinus = (ms: number | undefined, otherMs: number | undefined): number | undefined =>
  ms === undefined || otherMs === undefined ? undefined : ms - otherMs;
