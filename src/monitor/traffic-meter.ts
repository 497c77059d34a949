import { type Percentiles, percentiles } from '../engine/shared/metrics.ts';
import {
  type BrokerReading,
  type ClusterReader,
  type ClusterReading,
  type GroupReading,
  largestLag,
} from './cluster-reader.ts';
import type { MeasuredQueue } from './extension-measurements.ts';
import { RecentCounts } from './recent-counts.ts';

/** Rates per second, since the meter was last read. */
export interface Rates {
  readonly recordsIn: number;
  readonly bytesIn: number;
  /** Records sent to consumers. Copies for followers do not count. */
  readonly recordsOut: number;
  readonly bytesOut: number;
}

/** Latencies in milliseconds, since the meter was last read. */
export type Latency = Pick<Percentiles, 'p50' | 'p99' | 'max'>;

export interface BrokerTraffic extends Rates {
  readonly id: number;
  /** False if the broker is down or hangs. Its rates, heap size and event loop delay are then 0. */
  readonly isReached: boolean;
  readonly heapBytes: number;
  /** The longest delay since the meter was last read. */
  readonly eventLoopDelayMs: number;
  /** The broker's largest lag as a follower, in records. */
  readonly behindRecords: number;
}

export interface Traffic extends Rates {
  /** Milliseconds since 1970. */
  readonly atMs: number;
  /** Milliseconds since the meter was last read. At the first read this and all rates are 0. */
  readonly elapsedMs: number;
  /** The time from the leader's append of a batch until all in-sync replicas have it. */
  readonly commitMs: Latency;
  readonly requests: readonly ({ readonly api: string; readonly perSecond: number } & Latency)[];
  readonly topics: readonly ({ readonly name: string } & Rates)[];
  readonly brokers: readonly BrokerTraffic[];
  readonly groups: readonly (GroupReading & { readonly lag: number })[];
  readonly queues: readonly ({ readonly name: string } & Omit<MeasuredQueue, 'topic'>)[];
}

const COUNTERS = ['recordsIn', 'bytesIn', 'recordsOut', 'bytesOut'] as const;

type Sums = Record<(typeof COUNTERS)[number], number>;
/** Returns by how much a counter has grown per second, given its current value. */
type Growth = (counter: string, value: number) => number;

/** Measures what has happened in a cluster since the last read. */
export class TrafficMeter {
  readonly #reader: ClusterReader;
  readonly #recent = new RecentCounts(0);
  /**
   * Each broker's counters at the last read, by incarnation. The value is undefined if the broker has never responded.
   */
  readonly #counters = new Map<number, ReadonlyMap<string, number> | undefined>();
  #readAtMs: number | undefined;

  /** @internal */
  constructor(reader: ClusterReader) {
    this.#reader = reader;
  }

  async read(): Promise<Traffic> {
    const reading = await this.#reader.read();
    const { atMs, nowMs, brokers, groups, queues } = reading;
    // This is 0 for the first read, and also if two concurrent reads share one reading.
    const elapsedMs = nowMs - (this.#readAtMs ?? nowMs);
    const perSecond = elapsedMs === 0 ? 0 : 1000 / elapsedMs;
    this.#readAtMs = nowMs;
    for (const incarnation of this.#counters.keys())
      if (!brokers.some((broker) => broker.incarnation === incarnation)) this.#counters.delete(incarnation);
    const topics = new Map<string, Sums>();
    const requests = new Map<string, { count: number; readonly times: Uint32Array[] }>();
    const byBroker = brokers.map((broker) => {
      const growth = this.#growthOf(broker, perSecond);
      for (const { api, count, times } of broker.measured?.requests ?? []) {
        const all = requests.get(api) ?? { count: 0, times: [] };
        requests.set(api, all);
        all.count += growth(api, count);
        all.times.push(this.#recent.of(`${api} ${broker.incarnation}`, times, nowMs));
      }
      return { ...brokerStatsOf(broker, reading, this.#recent), ...ratesOf(broker, reading, growth, topics) };
    });
    const commits = brokers.map(({ incarnation, commitTimes }) =>
      this.#recent.of(`commits ${incarnation}`, commitTimes, nowMs),
    );
    return {
      ...sumOf(byBroker),
      atMs,
      elapsedMs,
      commitMs: latencyOf(commits),
      requests: Array.from(requests, ([api, { count, times }]) => {
        return { api, perSecond: count, ...latencyOf(times) };
      }),
      topics: Array.from(topics, ([name, rates]) => ({ name, ...rates })),
      brokers: byBroker,
      groups: groups.map((group) => ({
        ...group,
        lag: group.partitions.reduce((sum, { lag }) => sum + lag, 0),
      })),
      queues: queues.map(({ topic: name, hasStuckDeadLetters: _, ...jobs }) => ({ name, ...jobs })),
    };
  }

  /**
   * Returns a function that turns a broker's counters into rates. If the broker did not respond, its previous counters
   * are kept, because it may only hang for a while.
   */
  #growthOf({ incarnation, measured }: BrokerReading, perSecond: number): Growth {
    const before = this.#counters.get(incarnation);
    // A broker that was unreachable at all earlier reads has no baseline: its counters cover an unknown time.
    const lacksBaseline = before === undefined && this.#counters.has(incarnation);
    const now = new Map<string, number>();
    this.#counters.set(incarnation, measured === undefined ? before : now);
    return (counter, value) => {
      now.set(counter, value);
      if (lacksBaseline) return 0;
      return (value - (before?.get(counter) ?? 0)) * perSecond;
    };
  }
}

/** Returns the total rates of a broker, and adds the rates of its replicas to the sums in `topics`. */
function ratesOf(
  { replicas }: BrokerReading,
  { partitionById }: ClusterReading,
  growth: Growth,
  topics: Map<string, Sums>,
): Rates {
  const rates = sumOf([]);
  for (const replica of replicas) {
    const topic = partitionById.get(replica.id)?.topic;
    if (topic === undefined) continue;
    const ofTopic = topics.get(topic) ?? sumOf([]);
    topics.set(topic, ofTopic);
    for (const name of COUNTERS) {
      const rate = growth(`${replica.id} ${name}`, replica[name]);
      rates[name] += rate;
      ofTopic[name] += rate;
    }
  }
  return rates;
}

function brokerStatsOf(
  { id, incarnation, measured }: BrokerReading,
  reading: ClusterReading,
  recent: RecentCounts,
): Omit<BrokerTraffic, keyof Rates> {
  const delays = measured && recent.of(`delays ${incarnation}`, measured.loopDelays, reading.nowMs);
  return {
    id,
    isReached: measured !== undefined,
    heapBytes: measured?.heapBytes ?? 0,
    eventLoopDelayMs: delays === undefined ? 0 : percentiles(delays).max,
    behindRecords: largestLag(reading, id),
  };
}

function sumOf(all: readonly Rates[]): Sums {
  const sums = { recordsIn: 0, bytesIn: 0, recordsOut: 0, bytesOut: 0 };
  for (const rates of all) for (const name of COUNTERS) sums[name] += rates[name];
  return sums;
}

function latencyOf(all: readonly Uint32Array[]): Latency {
  const sum = new Uint32Array(all[0]?.length ?? 0);
  for (const counts of all) for (let bucket = 0; bucket < sum.length; bucket++) sum[bucket] += counts[bucket];
  const { p50, p99, max } = percentiles(sum);
  return { p50, p99, max };
}
