import type { Consumer } from '../../src/index.ts';
import { callOnSchedule, callRecordsAt, type Load } from '../workload/load.ts';
import { Arrivals, numberedRecords } from '../workload/records.ts';
import { ClusterScenario } from './cluster-scenario.ts';
import { check, type RoundResult } from './scenario.ts';

export const END_TO_END_LOAD = 10_000;
/** A record that is lost must not keep the benchmark waiting. */
const LATE_MS = 30_000;

/** An open loop in which a call ends when the handler of a group's consumer, in the same thread, has its records. */
export class EndToEndScenario extends ClusterScenario {
  #consumer: Consumer | undefined;
  #onRecord: (value: Uint8Array) => void = () => undefined;

  constructor() {
    // Each round numbers its records from 0, and checks their arrival itself.
    super({ brokers: 3, isOnlyCounted: true });
  }

  override async start(): Promise<void> {
    await super.start();
    this.#consumer = this.bench.cluster.consumer({ group: 'bench', topics: this.bench.topic });
    void this.#consumer.run(({ value }) => this.#onRecord(value as Uint8Array));
  }

  override round(durationMs: number): Promise<RoundResult> {
    return this.run(this.#load, durationMs);
  }

  /** The consumer stays on its topic. At this rate that remains small. */
  override async afterRound(): Promise<void> {}

  override async verify(): Promise<void> {
    await this.#consumer?.close();
    await super.verify();
  }

  readonly #load: Load = async (producer, topic, durationMs) => {
    const size = callRecordsAt(END_TO_END_LOAD);
    const arrivals = new Arrivals(Math.ceil((durationMs * END_TO_END_LOAD) / 1000) + 2 * size);
    const calls: { left: number; resolve(): void }[] = [];
    this.#onRecord = (value) => {
      const call = calls[Math.floor(arrivals.add(value) / size)];
      if (call !== undefined && --call.left === 0) call.resolve();
    };
    const late = setTimeout(() => {
      for (const call of calls) call.resolve();
    }, durationMs + LATE_MS);
    const result = await callOnSchedule(
      END_TO_END_LOAD,
      durationMs,
      size,
      (index) =>
        new Promise<void>((resolve, reject) => {
          calls[index] = { left: size, resolve };
          producer.sendBatch(topic, numberedRecords(index * size, size)).catch(reject);
        }),
    );
    clearTimeout(late);
    check(
      arrivals.isValid && arrivals.count === result.records,
      `${result.records} records were sent, and ${arrivals.count} have arrived`,
    );
    return result;
  };
}
