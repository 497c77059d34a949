// Measures how fast a consumer of a group reads the same records again and again.
import { once } from 'node:events';
import type { Cluster, Consumer } from '../../src/index.ts';
import type { RoundResult } from '../common/round.ts';
import { BULK, CALL_RECORDS, loadOf } from '../workload/load.ts';
import { Arrivals, RECORD_BYTES } from '../workload/records.ts';
import { workloadOf } from '../workload/settings.ts';
import { BenchCluster } from './bench-cluster.ts';
import { LogScenario, type OpenClient } from './log-scenario.ts';
import { check, type Scenario } from './scenario.ts';

/** The records must not fit into the processor's caches. */
const RECORDS = 200 * CALL_RECORDS;
/** A record that is lost must not keep the benchmark waiting. */
const LATE_MS = 20_000;

type OnRecord = (record: { readonly value: Uint8Array | null }) => void;

/** The ways to read a topic. */
const WAYS = {
  records: async (consumer: Consumer, onRecord: OnRecord) => {
    for await (const record of consumer) onRecord(record);
  },
  batches: async (consumer: Consumer, onRecord: OnRecord) => {
    for await (const { records } of consumer.batches()) for (const record of records) onRecord(record);
  },
  run: (consumer: Consumer, onRecord: OnRecord) => consumer.run(onRecord),
} as const;

export type Way = keyof typeof WAYS;

export function consumeScenario(way: Way): Scenario {
  const openClient: OpenClient = async ({ topic }, local) => {
    const cluster = local as Cluster;
    let groups = 0;
    await loadOf({ ...BULK, callers: 1 })(cluster.producer(), topic, LATE_MS, RECORDS);
    return {
      filled: RECORDS,
      run: (_, durationMs) =>
        read(cluster.consumer({ group: `bench-${groups++}`, topics: topic }), way, durationMs),
      close: async () => undefined,
    };
  };
  return new LogScenario(() => BenchCluster.start(workloadOf(BULK)), openClient);
}

async function read(consumer: Consumer, way: Way, durationMs: number): Promise<RoundResult> {
  await once(consumer, 'assigned');
  const arrivals = new Arrivals(RECORDS);
  const startedMs = performance.now();
  let records = 0;
  let elapsedMs = 0;
  const onRecord: OnRecord = ({ value }) => {
    arrivals.add(value as Uint8Array);
    if (arrivals.count < RECORDS) return;
    records += RECORDS;
    elapsedMs = performance.now() - startedMs;
    arrivals.restart();
    if (elapsedMs >= durationMs) void consumer.close();
    else for (const { topic, partition } of consumer.assignment) consumer.seek(topic, partition, 'earliest');
  };
  const late = setTimeout(() => void consumer.close(), durationMs + LATE_MS);
  await WAYS[way](consumer, onRecord);
  clearTimeout(late);
  await consumer.close();
  const isComplete = arrivals.isValid && arrivals.count === 0 && records > 0;
  check(isComplete, 'the consumer did not get every record exactly once');
  return { records, failed: 0, elapsedMs, valueBytes: RECORD_BYTES };
}
