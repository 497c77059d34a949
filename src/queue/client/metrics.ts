// Adds a queue's metrics to the user's prom-client registry. The queue's name is the only user-defined label value.
import {
  addMetric,
  type Metric,
  type MetricRegistry,
  type MetricSample,
} from '../../engine/common/observers.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { QUEUE_JOBS, QUEUE_OLDEST_WAITING } from '../core/gauges.ts';
import { JOB_STATES } from '../core/job.ts';
import type { QueueStats } from './types.ts';

/** How long a scrape waits for the queue's stats before it omits them. Prometheus gives up after 10 s by default. */
const STATS_TIMEOUT_MS = 1_000;
const BUCKET_SECONDS = [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600];

class Histogram {
  /** The number of observations in each bucket. The extra bucket at the end has no upper bound. */
  readonly #counts = new Float64Array(BUCKET_SECONDS.length + 1);
  #sumSeconds = 0;

  observe(milliseconds: number): void {
    const seconds = milliseconds / 1000;
    let bucket = 0;
    while (bucket < BUCKET_SECONDS.length && seconds > BUCKET_SECONDS[bucket]) bucket++;
    this.#counts[bucket]++;
    this.#sumSeconds += seconds;
  }

  samples(name: string, queue: string): MetricSample[] {
    let count = 0;
    const buckets = Array.from(this.#counts, (inBucket, bucket) => {
      count += inBucket;
      const le = String(BUCKET_SECONDS[bucket] ?? '+Inf');
      return { metricName: `${name}_bucket`, labels: { queue, le }, value: count };
    });
    return [
      ...buckets,
      { metricName: `${name}_sum`, labels: { queue }, value: this.#sumSeconds },
      { metricName: `${name}_count`, labels: { queue }, value: count },
    ];
  }
}

/** Counts this thread's activity on a queue. Queue objects with the same name and registry share one instance. */
export class Counters {
  sent = 0;
  lostLeases = 0;
  readonly attempts = { completed: 0, retrying: 0, failed: 0, postponed: 0, suspended: 0, aborted: 0 };
  readonly duration = new Histogram();
  readonly wait = new Histogram();
  openQueues = 0;
}

const countersByRegistry = new WeakMap<MetricRegistry, Map<string, Counters>>();

interface ProcessMetric extends Metric {
  samples(counters: Counters, queue: string): MetricSample[];
}

function counter(name: string, help: string, field: 'sent' | 'lostLeases'): ProcessMetric {
  const samples = (counters: Counters, queue: string) => [{ labels: { queue }, value: counters[field] }];
  return { name, type: 'counter', labels: ['queue'], help, samples };
}

function histogram(name: string, help: string, field: 'duration' | 'wait'): ProcessMetric {
  const samples = (counters: Counters, queue: string) => counters[field].samples(name, queue);
  return { name, type: 'histogram', labels: ['queue', 'le'], help, samples };
}

const PROCESS_METRICS: readonly ProcessMetric[] = [
  counter('tidemark_queue_sent_total', 'Jobs that this process has sent.', 'sent'),
  {
    name: 'tidemark_queue_attempts_total',
    type: 'counter',
    labels: ['queue', 'outcome'],
    help: 'Jobs that this process has run, by outcome: completed, retrying, failed, postponed, suspended or aborted.',
    samples: ({ attempts }, queue) =>
      Object.entries(attempts).map(([outcome, value]) => ({ labels: { queue, outcome }, value })),
  },
  counter(
    'tidemark_queue_lost_leases_total',
    'Jobs that this process has lost to other workers, because it did not renew their leases within leaseMs.',
    'lostLeases',
  ),
  histogram(
    'tidemark_queue_handler_duration_seconds',
    'From the call of a handler in this process until it settles or times out. A batch counts once.',
    'duration',
  ),
  histogram(
    'tidemark_queue_wait_duration_seconds',
    'How long a job was waiting before this process started it. Delays and backoff do not count.',
    'wait',
  ),
];

export const QUEUE_METRICS: readonly Metric[] = [QUEUE_JOBS, QUEUE_OLDEST_WAITING, ...PROCESS_METRICS];

export type ReadStats = (timeoutMs: number) => Promise<QueueStats>;

/** Registers the metrics of one Queue object, and removes them from the registry when the queue closes. */
export class QueueMetrics {
  readonly counters: Counters;
  readonly #clock: Clock;
  readonly #readStats: ReadStats;
  readonly #onClose: (() => void)[];
  /** The stats request in progress. Both gauges use it, so that a scrape sends only one request. */
  #reading: Promise<QueueStats | undefined> | undefined;

  constructor(clock: Clock, registry: MetricRegistry, queue: string, readStats: ReadStats) {
    const byQueue = countersByRegistry.get(registry) ?? new Map<string, Counters>();
    const counters = byQueue.get(queue) ?? new Counters();
    countersByRegistry.set(registry, byQueue.set(queue, counters));
    counters.openQueues++;
    this.counters = counters;
    this.#clock = clock;
    this.#readStats = readStats;
    this.#onClose = [
      addMetric(registry, QUEUE_JOBS, async () => {
        const stats = await this.#stats();
        return stats ? JOB_STATES.map((state) => ({ labels: { queue, state }, value: stats[state] })) : [];
      }),
      addMetric(registry, QUEUE_OLDEST_WAITING, async () => {
        const stats = await this.#stats();
        return stats ? [{ labels: { queue }, value: stats.oldestWaitingMs / 1000 }] : [];
      }),
      ...PROCESS_METRICS.map((metric) => addMetric(registry, metric, () => metric.samples(counters, queue))),
      () => {
        if (--counters.openQueues === 0) byQueue.delete(queue);
      },
    ];
  }

  close(): void {
    for (const onClose of this.#onClose.splice(0)) onClose();
  }

  #stats(): Promise<QueueStats | undefined> {
    this.#reading ??= new Promise<QueueStats | undefined>((resolve) => {
      const cancel = this.#clock.scheduleKeepAlive(STATS_TIMEOUT_MS, () => resolve(undefined));
      this.#readStats(STATS_TIMEOUT_MS)
        .then(resolve, () => resolve(undefined))
        .finally(cancel);
    }).finally(() => {
      this.#reading = undefined;
    });
    return this.#reading;
  }
}
