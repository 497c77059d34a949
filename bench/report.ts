import { cpus, totalmem } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Result } from './scenario.ts';
import { median, type Spread, spreadOf } from './statistics.ts';

/** The pairs of scenarios whose rates are compared. Both are of one group. */
export const RATIOS: readonly (readonly [string, string])[] = [
  ['standalone.acksAll', 'limit.1'],
  ['cluster.acksAll', 'limit.3'],
  ['cluster.acksAll', 'standalone.acksAll'],
  ['cluster.acksAll', 'cluster.acks1'],
  ['cluster.acksAll', 'cluster.acks0'],
  ['callers.128', 'callers.128.standalone'],
  ['callers.1', 'limit.wakeUps'],
  ['connections.cluster', 'connections.standalone'],
  ['connections.thin', 'connections.bare'],
  ['connections.cluster', 'connections.thin'],
  ['durability.os', 'durability.memory'],
  ['durability.fsync', 'durability.memory'],
  ['partitions.1000', 'partitions.3'],
];

/** What a run has found, as `--save` writes it. */
export interface Report {
  readonly schema: 1;
  readonly host: {
    readonly cpu: string;
    readonly cores: number;
    readonly memoryGiB: number;
    readonly node: string;
    /** The share of the processors that other programs used when the run began. */
    readonly busyShare: number;
  };
  readonly config: { readonly quick: boolean; readonly roundMs: number; readonly isPartial: boolean };
  readonly results: readonly Result[];
  /** Why scenarios did not run, by their names. */
  readonly skipped: Readonly<Record<string, string>>;
  /** The ratios of two scenarios' rates, each the median over the rounds. */
  readonly ratios: Readonly<Record<string, number>>;
}

const BUSY_SAMPLE_MS = 300;

function processorTimes(): { readonly idle: number; readonly all: number } {
  const times = cpus().map((cpu) => cpu.times);
  const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
  return {
    idle: sum(times.map(({ idle }) => idle)),
    all: sum(times.flatMap(({ user, nice, sys, idle, irq }) => [user, nice, sys, idle, irq])),
  };
}

/** To be called while the benchmark itself does nothing. */
export async function hostFacts(): Promise<Report['host']> {
  const before = processorTimes();
  await sleep(BUSY_SAMPLE_MS);
  const after = processorTimes();
  const busy = 1 - (after.idle - before.idle) / Math.max(1, after.all - before.all);
  const all = cpus();
  return {
    cpu: all[0]?.model.trim() ?? 'unknown',
    cores: all.length,
    memoryGiB: Math.round(totalmem() / 2 ** 30),
    node: process.versions.node,
    busyShare: Math.round(busy * 100) / 100,
  };
}

export function resultOf(results: readonly Result[], name: string): Result | undefined {
  return results.find(({ scenario }) => scenario === name);
}

/**
 * The ratio of two scenarios' rates, round by round: they ran next to each other, so that a change of the
 * machine's speed hits both. Undefined if one of them was not measured.
 */
export function ratioOf(results: readonly Result[], one: string, other: string): Spread | undefined {
  // The chain of wake-ups is compared by its p50 latency.
  const figure = other === 'limit.wakeUps' ? 'medianLatenciesMs' : 'rates';
  const mine = resultOf(results, one)?.[figure];
  const theirs = resultOf(results, other)?.[figure];
  if (mine === undefined || theirs === undefined) return undefined;
  return spreadOf(mine.map((rate, round) => rate / theirs[round]));
}

export function isDifference({ low, high }: Spread): boolean {
  return low > 1 || high < 1;
}

export function ratiosOf(results: readonly Result[]): Record<string, number> {
  const found: Record<string, number> = {};
  for (const [one, other] of RATIOS) {
    const ratio = ratioOf(results, one, other);
    if (ratio !== undefined) found[`${one} / ${other}`] = Math.round(ratio.median * 1000) / 1000;
  }
  return found;
}

const MAX_BUSY_SHARE = 0.15;
const MAX_VARIATION = 1.3;

/**
 * Returns messages that say why the figures of this run are less certain than usual; none on a quiet machine.
 */
export function noiseOf({ host, results }: Pick<Report, 'host' | 'results'>): string[] {
  const reasons: string[] = [];
  if (host.busyShare > MAX_BUSY_SHARE)
    reasons.push(`Other programs used ${Math.round(host.busyShare * 100)} % of its processors.`);
  const variations = results.map(({ rates }) => Math.max(...rates) / Math.min(...rates));
  const variation = variations.length === 0 ? 1 : median(variations);
  if (variation > MAX_VARIATION)
    reasons.push(
      `Between rounds, the speed of the same work changed by a factor of ${variation.toFixed(1)}.`,
    );
  return reasons.length === 0
    ? []
    : ['This machine is noisy: trust the comparisons, not the rates and times.', ...reasons];
}
