import { Worker } from 'node:worker_threads';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { type Kind, runKind, type SimResult } from './kinds.ts';

export interface SeedsOptions {
  readonly kind: Kind;
  readonly first: number;
  readonly count: number;
  readonly seconds: number;
  /** The number of threads. 0 runs the seeds in this thread, where nothing notices if one blocks the event loop. */
  readonly jobs: number;
  readonly done: (result: SimResult, count: number) => void;
}

export interface SeedsSummary {
  readonly seeds: number;
  readonly simulatedMs: number;
  readonly events: number;
  readonly counts: Readonly<Record<string, number>>;
  /** The lowest seed with a violation. */
  readonly failed: SimResult | undefined;
}

/** How many seeds a thread takes at once, at most. */
const CHUNK = 8;
/** A large young generation, because most objects of a simulation become garbage at once. */
const NURSERY_MB = 64;
const HEARTBEAT_MS = 1_000;
/** A thread that misses this many heartbeats is in an endless loop. Counting them allows for a suspended process. */
const MAX_MISSED_HEARTBEATS = 30;
export const NEVER_BLOCKS = 'Nothing blocks the event loop';

/** Runs seeds until one fails. Other threads still finish the seeds that they have taken. */
export async function runSeeds(options: SeedsOptions): Promise<SeedsSummary> {
  const { kind, first, count, seconds, jobs, done } = options;
  let summary: SeedsSummary = {
    seeds: 0,
    simulatedMs: 0,
    events: 0,
    counts: {},
    failed: undefined,
  };
  const add = (result: SimResult): void => {
    const { failed } = summary;
    const isFirst = result.violation !== undefined && (failed === undefined || result.seed < failed.seed);
    summary = {
      seeds: summary.seeds + 1,
      simulatedMs: summary.simulatedMs + result.simulatedMs,
      events: summary.events + result.events,
      counts: sumOf(summary.counts, result.counts),
      failed: isFirst ? result : failed,
    };
    done(result, summary.seeds);
  };
  const chunk = Math.min(CHUNK, Math.ceil(count / Math.max(1, jobs)));
  let next = first;
  const take = (): number[] => {
    const size = summary.failed === undefined ? Math.min(chunk, first + count - next) : 0;
    next += size;
    return Array.from({ length: size }, (_, n) => next - size + n);
  };
  if (jobs > 0) await Promise.all(Array.from({ length: jobs }, () => runThread(kind, seconds, take, add)));
  else for (let seeds = take(); seeds.length > 0; seeds = take()) await runHere(kind, seeds, seconds, add);
  return summary;
}

/** Runs the first seeds, and throws if one of them violates an invariant. */
export async function assertSeedsPass(kind: Kind, count: number, seconds: number): Promise<SeedsSummary> {
  const summary = await runSeeds({ kind, first: 1, count, seconds, jobs: 0, done: () => undefined });
  const { failed } = summary;
  if (failed === undefined) return summary;
  throw new Error(`seed ${failed.seed}: ${failed.violation?.invariant}: ${failed.violation?.detail}`);
}

async function runHere(
  kind: Kind,
  seeds: readonly number[],
  seconds: number,
  add: (result: SimResult) => void,
): Promise<void> {
  for (const seed of seeds) {
    const result = await runKind(kind, seed, { seconds });
    add(result);
    if (result.violation !== undefined) return;
  }
}

function runThread(
  kind: Kind,
  seconds: number,
  take: () => readonly number[],
  add: (result: SimResult) => void,
): Promise<void> {
  const worker = new Worker(new URL('./seed-worker.js', import.meta.url), {
    workerData: { kind, seconds, heartbeatMs: HEARTBEAT_MS },
    resourceLimits: { maxYoungGenerationSizeMb: NURSERY_MB },
  });
  /** The seeds that the thread has not finished. It runs the first. */
  let seeds: readonly number[] = [];
  let missed = 0;
  return new Promise((resolve, reject) => {
    const end = (): void => {
      clearInterval(watchdog);
      terminateSafely(() => worker.terminate()).then(() => resolve(), reject);
    };
    const watchdog = setInterval(() => {
      if (++missed < MAX_MISSED_HEARTBEATS || seeds.length === 0) return;
      const violation = {
        invariant: NEVER_BLOCKS,
        detail: 'a replay stops at the last event before it',
        atMs: 0,
      };
      add({
        kind,
        seed: seeds[0],
        violation,
        simulatedMs: 0,
        events: 0,
        hash: 0,
        what: 'frozen',
        counts: {},
      });
      end();
    }, HEARTBEAT_MS).unref();
    worker.on('error', reject);
    worker.on('message', (message: SimResult | 'more' | 'alive') => {
      missed = 0;
      if (message === 'alive') return;
      seeds = message === 'more' ? take() : seeds.slice(1);
      if (message !== 'more') add(message);
      else if (seeds.length > 0) worker.postMessage(seeds);
      else end();
    });
  });
}

function sumOf(
  one: Readonly<Record<string, number>>,
  other: Readonly<Record<string, number>>,
): Readonly<Record<string, number>> {
  const sum: Record<string, number> = { ...one };
  for (const [name, count] of Object.entries(other)) sum[name] = (sum[name] ?? 0) + count;
  return sum;
}
