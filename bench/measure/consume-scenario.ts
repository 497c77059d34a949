import { once } from 'node:events';
import type { Consumer, Producer } from '../../src/index.ts';
import { CALL_RECORDS } from '../workload/load.ts';
import { Arrivals, numberedRecords } from '../workload/records.ts';
import { ClusterScenario } from './cluster-scenario.ts';
import { check, type RoundResult } from './scenario.ts';

/** The records must not fit into the processor's caches. */
const RECORDS = 200 * CALL_RECORDS;
/** A record that is lost must not keep the bench waiting. */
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

/** A consumer of a group reads the same records again and again. */
export class ConsumeScenario extends ClusterScenario {
  readonly #way: keyof typeof WAYS;
  #groups = 0;

  constructor(way: keyof typeof WAYS) {
    super({ brokers: 3 });
    this.#way = way;
  }

  override async start(): Promise<void> {
    await super.start();
    await this.run(fill, 0);
  }

  override async round(durationMs: number): Promise<RoundResult> {
    const consumer = this.bench.cluster.consumer({
      group: `bench-${this.#groups++}`,
      topics: this.bench.topic,
    });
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
      else
        for (const { topic, partition } of consumer.assignment) consumer.seek(topic, partition, 'earliest');
    };
    const late = setTimeout(() => void consumer.close(), durationMs + LATE_MS);
    await WAYS[this.#way](consumer, onRecord);
    clearTimeout(late);
    await consumer.close();
    const isComplete = arrivals.isValid && arrivals.count === 0 && records > 0;
    check(isComplete, 'the consumer did not get every record exactly once');
    return { records, failed: 0, elapsedMs, latenciesMs: [] };
  }
}

async function fill(producer: Producer, topic: string): Promise<RoundResult> {
  for (let first = 0; first < RECORDS; first += CALL_RECORDS)
    await producer.sendBatch(topic, numberedRecords(first, CALL_RECORDS));
  return { records: RECORDS, failed: 0, elapsedMs: 0, latenciesMs: [] };
}
