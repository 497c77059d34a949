import type { Metric, MetricSample } from '../engine/common/observers.ts';
import { bucketEnd, percentiles } from '../engine/shared/metrics.ts';
import type { BrokerReading, ClusterReading, PartitionReading } from './cluster-reader.ts';
import type { RecentCounts } from './recent-counts.ts';

/** A metric with all its samples, which are computed on demand. */
export interface MetricFamily extends Metric {
  samples(reading: ClusterReading, recent: RecentCounts): readonly MetricSample[];
}

type Measure<Subject> = (subject: Subject, reading: ClusterReading) => number | undefined;

const QUANTILES = [
  ['p50', '0.5'],
  ['p95', '0.95'],
  ['p99', '0.99'],
  ['p999', '0.999'],
] as const;

/** By Prometheus' convention, a name that ends in _total is a counter. */
const typeOf = (name: string): Metric['type'] => (name.endsWith('_total') ? 'counter' : 'gauge');

export function clusterMetric(
  name: string,
  help: string,
  measure: (reading: ClusterReading) => number | undefined,
): MetricFamily {
  const samples = (reading: ClusterReading): MetricSample[] => {
    const value = measure(reading);
    return value === undefined ? [] : [{ labels: {}, value }];
  };
  return { name, type: 'gauge', labels: [], help, samples };
}

export function brokerMetric(name: string, help: string, measure: Measure<BrokerReading>): MetricFamily {
  const samples = (reading: ClusterReading): MetricSample[] =>
    reading.brokers.flatMap((broker) => {
      const value = measure(broker, reading);
      return value === undefined ? [] : [{ labels: { broker: String(broker.id) }, value }];
    });
  return { name, type: typeOf(name), labels: ['broker'], help, samples };
}

/** Like brokerMetric(), with one sample for each value of a second label. */
export function labelledBrokerMetric(
  name: string,
  label: string,
  help: string,
  measure: (broker: BrokerReading) => readonly (readonly [labelled: string, value: number])[],
): MetricFamily {
  const samples = ({ brokers }: ClusterReading): MetricSample[] =>
    brokers.flatMap((broker) =>
      measure(broker).map(([labelled, value]) => ({
        labels: { broker: String(broker.id), [label]: labelled },
        value,
      })),
    );
  return { name, type: typeOf(name), labels: ['broker', label], help, samples };
}

export function partitionMetric(
  name: string,
  help: string,
  measure: Measure<PartitionReading>,
): MetricFamily {
  // Uses a loop, because flatMap() would allocate an array for each of possibly thousands of partitions.
  const samples = (reading: ClusterReading): MetricSample[] => {
    const found: MetricSample[] = [];
    for (const partition of reading.partitions) {
      const value = measure(partition, reading);
      if (value !== undefined) found.push({ labels: partition.labels.own, value });
    }
    return found;
  };
  return { name, type: 'gauge', labels: ['topic', 'partition'], help, samples };
}

/** A gauge for each replica. `measure` must call `add` with the value of each replica. */
export function replicaMetric(
  name: string,
  help: string,
  measure: (
    reading: ClusterReading,
    add: (partition: PartitionReading, broker: number, value: number) => void,
  ) => void,
): MetricFamily {
  const samples = (reading: ClusterReading): MetricSample[] => {
    const found: MetricSample[] = [];
    measure(reading, ({ labels }, broker, value) => found.push({ labels: labels.on(broker), value }));
    return found;
  };
  return { name, type: 'gauge', labels: ['broker', 'topic', 'partition'], help, samples };
}

/** A counter per broker and topic: the sum over the topic's partitions on that broker. */
export function topicMetric(
  name: string,
  help: string,
  counter: 'recordsIn' | 'bytesIn' | 'recordsOut' | 'bytesOut',
): MetricFamily {
  const samples = ({ brokers, partitionById }: ClusterReading): MetricSample[] =>
    brokers.flatMap(({ id, replicas }) => {
      const sums = new Map<string, number>();
      for (const replica of replicas) {
        const topic = partitionById.get(replica.id)?.topic;
        if (topic !== undefined) sums.set(topic, (sums.get(topic) ?? 0) + replica[counter]);
      }
      return Array.from(sums, ([topic, value]) => ({ labels: { broker: String(id), topic }, value }));
    });
  return { name, type: 'counter', labels: ['broker', 'topic'], help, samples };
}

/** A gauge for each partition that a group reads or has committed an offset for. */
export function groupMetric(name: string, help: string, field: 'offset' | 'lag'): MetricFamily {
  const samples = ({ groups }: ClusterReading): MetricSample[] =>
    groups.flatMap(({ group, partitions }) =>
      partitions.map((each) => ({
        labels: { consumergroup: group, topic: each.topic, partition: String(each.partition) },
        value: each[field],
      })),
    );
  return { name, type: 'gauge', labels: ['consumergroup', 'topic', 'partition'], help, samples };
}

/**
 * A summary with percentiles of the recent measurements (see RecentCounts). The count and the sum cover the time since
 * the broker started.
 */
export function latencyMetric(
  name: string,
  label: string | undefined,
  help: string,
  timesOf: (broker: BrokerReading) => Iterable<readonly [labelled: string, counts: Uint32Array]>,
): MetricFamily {
  // Metrics with Kafka's names are in milliseconds. Our own are in seconds, by Prometheus' convention.
  const unitMs = name.endsWith('_seconds') ? 1000 : 1;
  const samplesOf = (broker: BrokerReading, recentOf: (name: string, counts: Uint32Array) => Uint32Array) =>
    Array.from(timesOf(broker)).flatMap(([labelled, counts]): MetricSample[] => {
      const labels = { broker: String(broker.id), ...(label !== undefined && { [label]: labelled }) };
      const recent = recentOf(`${name} ${broker.incarnation} ${labelled}`, counts);
      const recentPercentiles = percentiles(recent);
      const quantiles = recent.some((count) => count > 0) ? QUANTILES : [];
      const { count, sumMs } = totalOf(counts);
      return [
        ...quantiles.map(([field, quantile]) => {
          return { labels: { ...labels, quantile }, value: recentPercentiles[field] / unitMs };
        }),
        { metricName: `${name}_sum`, labels, value: sumMs / unitMs },
        { metricName: `${name}_count`, labels, value: count },
      ];
    });
  return {
    name,
    type: 'summary',
    labels: ['broker', ...(label === undefined ? [] : [label]), 'quantile'],
    help,
    samples: ({ brokers, nowMs }, recent) => {
      const recentOf = (key: string, counts: Uint32Array): Uint32Array => recent.of(key, counts, nowMs);
      return brokers.flatMap((broker) => samplesOf(broker, recentOf));
    },
  };
}

/**
 * Returns the number of measurements in a histogram, and their sum. Each measurement counts as the upper bound of its
 * bucket, so the sum is up to about 6 % too high.
 */
function totalOf(counts: Uint32Array): { readonly count: number; readonly sumMs: number } {
  let count = 0;
  let sumMs = 0;
  for (let bucket = 0; bucket < counts.length; bucket++) {
    count += counts[bucket];
    sumMs += (counts[bucket] * bucketEnd(bucket)) / 1000;
  }
  return { count, sumMs };
}
