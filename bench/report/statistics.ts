import { createHistogram, type Histogram } from 'node:perf_hooks';

export function median(values: readonly number[]): number {
  const sorted = [...values].sort((one, other) => one - other);
  const middle = sorted.length >> 1;
  return sorted.length % 2 === 1 ? sorted[middle] : (sorted[middle - 1] + sorted[middle]) / 2;
}

/** A median, and a confidence interval for it. */
export interface Interval {
  readonly median: number;
  readonly low: number;
  readonly high: number;
  /** The probability that the interval contains the true median. */
  readonly confidence: number;
  readonly rounds: number;
}

const MIN_CONFIDENCE = 0.9;

/**
 * The interval of the sign test, which holds for any distribution: it leaves out as many of the lowest and the
 * highest values as a confidence of 90 % allows. Fewer than five values cannot reach that.
 */
export function intervalOf(values: readonly number[]): Interval {
  const sorted = [...values].sort((one, other) => one - other);
  const rounds = sorted.length;
  // The true median lies outside if at most `left` of the values fall on one side of it.
  let left = 0;
  let exactly = 0.5 ** rounds;
  let confidence = 1 - 2 * exactly;
  for (;;) {
    exactly *= (rounds - left) / (left + 1);
    if (!(confidence - 2 * exactly >= MIN_CONFIDENCE)) break;
    confidence -= 2 * exactly;
    left++;
  }
  return { median: median(sorted), low: sorted[left], high: sorted[rounds - 1 - left], confidence, rounds };
}

const MIN_WINDOW = 3;
const MIN_GAIN = 1.05;

/**
 * Whether the last quarter of a warm-up was faster than the quarter before it. The windows grow with the warm-up, so
 * that they notice a slow rise.
 */
export function isRising(rates: readonly number[]): boolean {
  const window = Math.max(MIN_WINDOW, Math.floor(rates.length / 4));
  if (rates.length < 2 * window) return true;
  return median(rates.slice(-window)) > MIN_GAIN * median(rates.slice(-2 * window, -window));
}

/** Whether each round of the later half was faster than all of the earlier half, which noise rarely causes. */
export function hasRisen(rates: readonly number[]): boolean {
  const half = Math.max(1, rates.length >> 1);
  return Math.min(...rates.slice(-half)) > MIN_GAIN * Math.max(...rates.slice(0, half));
}

const NS_PER_MS = 1e6;
const nanoseconds = (ms: number): number => Math.max(1, Math.round(ms * NS_PER_MS));

/** Node's histogram is HdrHistogram, here with three significant digits. */
function histogramOf(samplesMs: readonly number[]): Histogram {
  const histogram = createHistogram({ figures: 3 });
  for (const ms of samplesMs) histogram.record(nanoseconds(ms));
  return histogram;
}

export interface Percentiles {
  readonly p50: number;
  readonly p99: number;
  readonly p999: number;
  readonly max: number;
  readonly count: number;
}

/** Percentiles of samples in milliseconds, to a microsecond. */
export function percentilesOf(samplesMs: readonly number[]): Percentiles {
  const histogram = histogramOf(samplesMs);
  const [p50, p99, p999, max] = [50, 99, 99.9, 100].map(
    (percent) => Math.round(histogram.percentile(percent) / 1000) / 1000,
  );
  return { p50, p99, p999, max, count: histogram.count };
}

const TICKS_PER_HALF_DISTANCE = 5;
/** The layout of a histogram with three digits, up to `Number.MAX_SAFE_INTEGER`. */
const LAYOUT = { buckets: 43, subBuckets: 2048 };

/** HdrHistogram's percentile distribution, in milliseconds: the `.hgrm` format that its plotters read. */
export function hgrmOf(samplesMs: readonly number[]): string {
  const histogram = histogramOf(samplesMs);
  const sorted = Float64Array.from(samplesMs, nanoseconds).sort();
  const cell = (value: number, digits: number, width = 12): string => value.toFixed(digits).padStart(width);
  const ms = (ns: number): string => cell(ns / NS_PER_MS, 3);
  const lines = ['       Value     Percentile TotalCount 1/(1-Percentile)', ''];
  let count = 0;
  for (let share = 0; count < sorted.length; ) {
    const value = histogram.percentile(
      (100 * Math.max(1, Math.ceil(share * sorted.length - 1e-6))) / sorted.length,
    );
    while (sorted[count] <= value) count++;
    lines.push(`${ms(value)} ${cell(share, 12)} ${cell(count, 0, 10)} ${cell(1 / (1 - share), 2, 14)}`);
    const halvings = Math.floor(1e-9 - Math.log2(1 - share)) + 1;
    share += 1 / (TICKS_PER_HALF_DISTANCE * 2 ** halvings);
  }
  return [
    ...lines,
    `${ms(histogram.max)} ${cell(1, 12)} ${cell(count, 0, 10)}`,
    `#[Mean    = ${ms(histogram.mean)}, StdDeviation   = ${ms(histogram.stddev)}]`,
    `#[Max     = ${ms(histogram.max)}, Total count    = ${cell(count, 0)}]`,
    `#[Buckets = ${cell(LAYOUT.buckets, 0)}, SubBuckets     = ${cell(LAYOUT.subBuckets, 0)}]`,
    '',
  ].join('\n');
}
