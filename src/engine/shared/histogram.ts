/**
 * A histogram of times. It lies in shared memory, for one writing thread and any number of readers, or in the
 * memory of one thread. Buckets are log-linear over whole microseconds, 16 for each power of two, so a
 * percentile is at most 6 % too high.
 *
 *   0..15 µs one bucket each | 16..31 µs 16 buckets of 1 | 32..63 µs 16 buckets of 2 | ... up to 2^31 µs
 */
const SUB_BUCKET_BITS = 4;
const SUB_BUCKETS = 1 << SUB_BUCKET_BITS;
const BUCKETS = (31 - SUB_BUCKET_BITS + 1) * SUB_BUCKETS;
const MICROSECONDS_MAX = 2 ** 31 - 1;

export const HISTOGRAM_BYTES = BUCKETS * 4;

export function bucketOf(microseconds: number): number {
  if (microseconds < SUB_BUCKETS) return microseconds;
  const exponent = 31 - Math.clz32(microseconds);
  return ((exponent - SUB_BUCKET_BITS) << SUB_BUCKET_BITS) + (microseconds >>> (exponent - SUB_BUCKET_BITS));
}

/** Returns the largest time in a bucket, in microseconds. */
export function bucketEnd(bucket: number): number {
  if (bucket < SUB_BUCKETS) return bucket;
  const shift = (bucket >>> SUB_BUCKET_BITS) - 1;
  return ((bucket & (SUB_BUCKETS - 1)) + SUB_BUCKETS + 1) * 2 ** shift - 1;
}

export class Histogram {
  readonly #counts: Int32Array;
  readonly #base: number;

  constructor(int32: Int32Array, address: number) {
    this.#counts = int32;
    this.#base = address / 4;
  }

  /** Creates a histogram in the memory of this thread. */
  static own(): Histogram {
    return new Histogram(new Int32Array(BUCKETS), 0);
  }

  record(milliseconds: number): void {
    const microseconds = Math.min(Math.max(Math.round(milliseconds * 1000), 0), MICROSECONDS_MAX);
    // A plain increment is enough for a single writer. Readers may see it a little later.
    this.#counts[this.#base + bucketOf(microseconds)]++;
  }

  /**
   * Returns a copy of the counts. Subtract an earlier one to measure an interval, or add those of several
   * threads.
   */
  snapshot(): Uint32Array {
    return new Uint32Array(this.#counts.slice(this.#base, this.#base + BUCKETS).buffer);
  }
}

export interface Percentiles {
  readonly p50: number;
  readonly p95: number;
  readonly p99: number;
  readonly p999: number;
  readonly max: number;
}

/** Returns percentiles of a snapshot, in milliseconds. Each is the upper end of its bucket. */
export function percentiles(counts: Uint32Array): Percentiles {
  const total = counts.reduce((sum, count) => sum + count, 0);
  const at = (share: number): number => {
    let left = Math.max(1, Math.ceil(total * share));
    for (let bucket = 0; bucket < counts.length; bucket++) {
      left -= counts[bucket];
      if (left <= 0) return bucketEnd(bucket) / 1000;
    }
    return 0;
  };
  return { p50: at(0.5), p95: at(0.95), p99: at(0.99), p999: at(0.999), max: at(1) };
}
