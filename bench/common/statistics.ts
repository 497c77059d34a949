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
/** With more rounds, the probabilities in intervalOf() would underflow. */
export const MAX_ROUNDS = 1_000;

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

/**
 * The interval for the ratio of two runs, whose rounds do not form pairs. It is the interval of the Mann-Whitney test at
 * 90 %, which leaves out the lowest and highest ratios between any two rounds. With two rounds, its confidence is lower.
 */
export function unpairedIntervalOf(
  one: readonly number[],
  other: readonly number[],
): [number, number] | undefined {
  if (one.length < 2 || other.length < 2) return undefined;
  const ratios = Float64Array.from(one.flatMap((value) => other.map((each) => value / each))).sort();
  const deviation = Math.sqrt((ratios.length * (one.length + other.length + 1)) / 12);
  const left = Math.max(0, Math.floor(ratios.length / 2 - 1.645 * deviation - 0.5));
  return [ratios[left], ratios[ratios.length - 1 - left]];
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

/** Times, each with its number of samples. Concatenating distributions combines them. */
export type Distribution = readonly (readonly [ms: number, count: number])[];

export const distributionOf = (samplesMs: readonly number[]): Distribution => samplesMs.map((ms) => [ms, 1]);

/** The buckets of a Recorder are 0.2 % wide. They reach from a microsecond to e^23 microseconds, which is over two hours. */
const BUCKETS_PER_E = 500;

/** Counts times in buckets, so that a long round needs no more memory than a short one. */
export class Recorder {
  readonly #counts = new Uint32Array(23 * BUCKETS_PER_E);

  add(ms: number): void {
    this.#counts[Math.round(BUCKETS_PER_E * Math.log(Math.max(1, 1000 * ms)))]++;
  }

  /** Returns the times in ascending order. */
  read(): Distribution {
    const samples: [number, number][] = [];
    for (const [bucket, count] of this.#counts.entries())
      if (count > 0) samples.push([Math.exp(bucket / BUCKETS_PER_E) / 1000, count]);
    return samples;
  }
}

/** The interval between the points of a round's timeline. */
export const timelineStepMs = (durationMs: number): number => Math.max(20, Math.floor(durationMs / 200));

const NS_PER_MS = 1e6;
const nanoseconds = (ms: number): number => Math.max(1, Math.round(ms * NS_PER_MS));

/** Node's histogram is HdrHistogram, here with three significant digits. */
function histogramOf(samples: Distribution): Histogram {
  const histogram = createHistogram({ figures: 3 });
  for (const [ms, count] of samples)
    for (let left = count; left > 0; left--) histogram.record(nanoseconds(ms));
  return histogram;
}

export const PERCENTILES = { p50: 50, p90: 90, p99: 99, p999: 99.9, p9999: 99.99, max: 100 };
export type Percentiles = Readonly<Record<keyof typeof PERCENTILES | 'count', number>>;

export function percentilesOf(samples: Distribution = []): Percentiles {
  const sorted = samples.toSorted(([one], [other]) => one - other);
  const count = sorted.reduce((sum, sample) => sum + sample[1], 0);
  let [at, covered] = [-1, 0];
  const entries = Object.entries(PERCENTILES).map(([name, percent]) => {
    while (covered < (count * percent) / 100 - 1e-6) covered += sorted[++at][1];
    return [name, sorted[at]?.[0] ?? 0];
  });
  return { ...Object.fromEntries(entries), count };
}

const TICKS_PER_HALF_DISTANCE = 5;
/** The layout of a histogram with three digits, up to `Number.MAX_SAFE_INTEGER`. */
const LAYOUT = { buckets: 43, subBuckets: 2048 };

/** HdrHistogram's percentile distribution, in milliseconds: the `.hgrm` format that its plotters read. */
export function hgrmOf(samples: Distribution): string {
  const histogram = histogramOf(samples);
  const sorted = samples.toSorted(([one], [other]) => one - other);
  const total = histogram.count;
  const cell = (value: number, digits: number, width = 12): string => value.toFixed(digits).padStart(width);
  const ms = (ns: number): string => cell(ns / NS_PER_MS, 3);
  const lines = ['       Value     Percentile TotalCount 1/(1-Percentile)', ''];
  let count = 0;
  for (let share = 0, at = 0; count < total; ) {
    const value = histogram.percentile((100 * Math.max(1, Math.ceil(share * total - 1e-6))) / total);
    while (at < sorted.length && nanoseconds(sorted[at][0]) <= value) count += sorted[at++][1];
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
