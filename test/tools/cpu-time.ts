import { readdirSync, readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';

const MAX_RUNS = 30;

/**
 * The CPU time that this process has used, with all of its threads. An upper bound on work is asserted with this
 * clock, because other processes do not advance it.
 */
export function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

/**
 * Asserts what some repeatable work costs. The compiler, the garbage collector and other threads add to the time of some
 * runs, and never subtract from it. So the fastest run counts.
 */
export async function assertCpuBelow(limitMs: number, work: () => unknown): Promise<void> {
  const timesMs: number[] = [];
  while (timesMs.length < MAX_RUNS && Math.min(...timesMs) >= limitMs) {
    const startMs = cpuMs();
    await work();
    timesMs.push(cpuMs() - startMs);
  }
  assert.ok(
    Math.min(...timesMs) < limitMs,
    `${timesMs.map(Math.round)} ms of CPU time, instead of ${limitMs}`,
  );
}

/** The kernel's ids of this process's threads. Empty except on Linux. */
export function threadIds(): string[] {
  return process.platform === 'linux' ? readdirSync('/proc/self/task') : [];
}

/** The CPU time that these threads have used, in steps of 10 ms. */
export function threadCpuMs(ids: readonly string[]): number {
  let ticks = 0;
  for (const id of threadIds().filter((each) => ids.includes(each))) {
    const stat = readFileSync(`/proc/self/task/${id}/stat`, 'latin1');
    const [user, system] = stat.slice(stat.lastIndexOf(')')).split(' ').slice(12);
    ticks += Number(user) + Number(system);
  }
  return 10 * ticks;
}
