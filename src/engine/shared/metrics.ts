import { BROKERS_MAX } from '../common/limits.ts';
import type { BrokerMetrics, CounterName, FollowerLag, LagPercentiles } from '../common/status-types.ts';
import type { ArenaView } from './arena.ts';
import { HISTOGRAM_BYTES, Histogram, percentiles } from './histogram.ts';

/** The index of each counter, in words. The type requires one for each name, so no counter lies outside. */
const COUNTER_AT: Readonly<Record<CounterName, number>> = {
  batchesAppended: 0,
  batchesRefused: 1,
  duplicateBatches: 2,
  corruptFrames: 3,
  laps: 4,
  catchUps: 5,
  damagedSegments: 6,
  readsRefused: 7,
  requestsFenced: 8,
  requestsTimedOut: 9,
  isrShrinks: 10,
  isrExpansions: 11,
  corruptRequests: 12,
  unfitFrames: 13,
  replicaFetchesRejected: 14,
  replicaFetchesFenced: 15,
  sequencesRefused: 16,
};

const COUNTERS_BYTES = 128;
/**
 * Each follower has two numbers: milliseconds behind plus 1, so that 0 means "no follower", and records
 * behind.
 */
const LAG_BYTES = 8;
const LAGS_AT = COUNTERS_BYTES + 2 * HISTOGRAM_BYTES;
export const METRICS_BYTES = LAGS_AT + BROKERS_MAX * LAG_BYTES;

const INT32_MAX = 0x7fff_ffff;

/**
 * One broker's counters and replication lags. They lie in shared memory, so that reading them does not
 * disturb it.
 */
export class Metrics {
  /** The time from the leader's append to the commit. The leader records it. */
  readonly lagHwm: Histogram;
  /** The time from the leader's append until this follower has published its LEO. The follower records it. */
  readonly lagFollower: Histogram;
  readonly #int32: Int32Array;
  readonly #base: number;

  constructor(arena: ArenaView, address: number) {
    this.#int32 = arena.int32;
    this.#base = address / 4;
    this.lagHwm = new Histogram(this.#int32, address + COUNTERS_BYTES);
    this.lagFollower = new Histogram(this.#int32, address + COUNTERS_BYTES + HISTOGRAM_BYTES);
  }

  count(name: CounterName): void {
    this.#int32[this.#base + COUNTER_AT[name]]++;
  }

  storeLag(follower: number, behindMs: number, records: number): void {
    const index = this.#base + (LAGS_AT + follower * LAG_BYTES) / 4;
    Atomics.store(this.#int32, index + 1, Math.min(records, INT32_MAX));
    Atomics.store(this.#int32, index, Math.min(Math.round(behindMs) + 1, INT32_MAX));
  }

  #loadLags(): FollowerLag[] {
    const lags: FollowerLag[] = [];
    for (let follower = 0; follower < BROKERS_MAX; follower++) {
      const index = this.#base + (LAGS_AT + follower * LAG_BYTES) / 4;
      const behindMs = Atomics.load(this.#int32, index) - 1;
      if (behindMs >= 0) lags.push({ follower, behindMs, records: Atomics.load(this.#int32, index + 1) });
    }
    return lags;
  }

  read(broker: number): BrokerMetrics {
    const values = Object.entries(COUNTER_AT).map(([name, at]) => [
      name,
      Atomics.load(this.#int32, this.#base + at) >>> 0,
    ]);
    return {
      broker,
      counters: Object.fromEntries(values) as Record<CounterName, number>,
      lagHwm: lagOf(this.lagHwm),
      lagFollower: lagOf(this.lagFollower),
      followers: this.#loadLags(),
    };
  }
}

function lagOf(histogram: Histogram): LagPercentiles {
  const counts = histogram.snapshot();
  const { p50, p99, max } = percentiles(counts);
  return { count: counts.reduce((sum, count) => sum + count, 0), p50, p99, max };
}
