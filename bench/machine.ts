// What the figures depend on, besides the code.
import { mkdtempSync, rmSync, statfsSync } from 'node:fs';
import { cpus, tmpdir, totalmem } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { statOf } from '../src/engine/platform/process-identity.ts';
import type { Usage } from './scenario.ts';

export function machineText(): string {
  const all = cpus();
  const memory = `${Math.round(totalmem() / 2 ** 30)} GiB`;
  return `${all.length} cores (${all[0]?.model.trim()}), ${memory}, ${process.platform}, Node.js ${process.versions.node}`;
}

/** Names the directory of a scenario's process, which is removed however that process ends. */
export const DIRECTORY_VARIABLE = 'TIDEMARK_BENCH_DIRECTORY';

export function newDirectory(): string {
  return mkdtempSync(join(process.env[DIRECTORY_VARIABLE] ?? tmpdir(), 'tidemark-bench-'));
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

/** A round ends early once its replicas have written this much. */
export function maxRoundBytes(): number {
  const { bavail, bsize } = statfsSync(tmpdir());
  return Math.min(3 * 2 ** 30, (bavail * bsize) / 8);
}

const BUSY_SAMPLE_MS = 80;

/** The share of the processors that is in use. Call it while the benchmark itself does nothing. */
export async function busyShare(): Promise<number> {
  const busyMs = (): number =>
    cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys, 0);
  const [before, startedMs] = [busyMs(), performance.now()];
  await sleep(BUSY_SAMPLE_MS);
  return (busyMs() - before) / (cpus().length * (performance.now() - startedMs));
}

/** What other processes have used so far. It is 0 where the system has no /proc. */
export function usageOf(pids: readonly number[]): Usage {
  const stats = pids.map(statOf);
  const sum = (field: number): number => stats.reduce((total, stat) => total + Number(stat[field] ?? 0), 0);
  // These are ticks of 10 ms in user and kernel mode, and a number of pages.
  return { cpuMs: 10 * (sum(11) + sum(12)), memoryMiB: sum(21) / 256 };
}
