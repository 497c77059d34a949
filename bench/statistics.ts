import type { Percentiles } from '../src/engine/shared/metrics.ts';

export function median(values: readonly number[]): number {
  const sorted = [...values].sort((one, other) => one - other);
  const middle = sorted.length >> 1;
  return sorted.length % 2 === 1 ? sorted[middle] : (sorted[middle - 1] + sorted[middle]) / 2;
}

export interface Spread {
  readonly median: number;
  readonly low: number;
  readonly high: number;
}

/** How sure a spread is to contain the true median, if there are enough rounds. */
const CONFIDENCE = 0.9;

/**
 * The median of the rounds, and the range in which the true median lies: as many of the lowest and the highest
 * values are left out as the confidence allows. This holds for any distribution. With five rounds or fewer
 * nothing is left out.
 */
export function spreadOf(values: readonly number[]): Spread {
  const sorted = [...values].sort((one, other) => one - other);
  const count = sorted.length;
  // The true median lies outside if at most `left` of the values fall on one side of it.
  let left = 0;
  let ways = 1;
  let outside = 1;
  for (;;) {
    ways = (ways * (count - left)) / (left + 1);
    outside += ways;
    if (left + 1 >= count / 2 || 1 - (2 * outside) / 2 ** count < CONFIDENCE) break;
    left++;
  }
  return { median: median(sorted), low: sorted[left], high: sorted[count - 1 - left] };
}

/** Returns the quantile at `share`, between 0 and 1. The samples must be sorted. */
export function quantile(sorted: Float64Array | readonly number[], share: number): number {
  const index = Math.min(sorted.length - 1, Math.max(0, Math.ceil(sorted.length * share) - 1));
  return Math.round(sorted[index] * 1000) / 1000;
}

/** Percentiles of samples in milliseconds, to a microsecond. */
export function percentilesOf(samples: readonly number[]): Percentiles {
  const sorted = Float64Array.from(samples).sort();
  const at = (share: number): number => quantile(sorted, share);
  return { p50: at(0.5), p95: at(0.95), p99: at(0.99), p999: at(0.999), max: at(1) };
}
