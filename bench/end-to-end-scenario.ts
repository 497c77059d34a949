import { setTimeout as sleep } from 'node:timers/promises';
import type { Consumer, Producer } from '../src/index.ts';
import { Arrivals, numberedRecords } from './arrivals.ts';
import { ClusterScenario, TOPIC } from './cluster-scenario.ts';
import { keepPace } from './load.ts';
import type { RoundResult, Scenario } from './scenario.ts';

/** Latencies are sampled, because reporting all of them would take longer than measuring them. */
const SAMPLE_EVERY = 16;
const LATE_MS = 10_000;

/**
 * Measures, at a given rate, the time from when a record is due until it reaches the handler of a group's
 * consumer in the same thread.
 */
export class EndToEndScenario implements Scenario {
  readonly #cluster: ClusterScenario;
  #consumer: Consumer | undefined;
  #reading: Promise<void> | undefined;
  #onRecord: (value: Uint8Array) => void = () => undefined;
  #isValid = true;

  constructor() {
    const load = this.#round.bind(this);
    this.#cluster = new ClusterScenario({ brokers: 3, acks: 'all', load });
  }

  async start(): Promise<void> {
    await this.#cluster.start();
    this.#consumer = this.#cluster.cluster.consumer({ group: 'bench', topics: TOPIC });
    this.#reading = this.#consumer.run(({ value }) => this.#onRecord(value as Uint8Array));
  }

  round(durationMs: number, recordsPerSecond: number): Promise<RoundResult> {
    return this.#cluster.round(durationMs, recordsPerSecond);
  }

  async verify(): Promise<boolean> {
    await this.#consumer?.close();
    await this.#reading;
    return (await this.#cluster.verify()) && this.#isValid;
  }

  close(): Promise<void> {
    return this.#cluster.close();
  }

  async #round(
    producer: Producer,
    topic: string,
    durationMs: number,
    recordsPerSecond: number,
  ): Promise<RoundResult> {
    const limit = Math.ceil((durationMs * recordsPerSecond) / 1000);
    const arrivals = new Arrivals(limit);
    const dueFromMs = new Float64Array(limit);
    const latenciesMs: number[] = [];
    this.#onRecord = (value) => {
      const number = arrivals.add(value);
      if (number % SAMPLE_EVERY === 0) latenciesMs.push(performance.now() - dueFromMs[number]);
    };
    let sent = 0;
    let failed = 0;
    const startedMs = performance.now();
    await keepPace(durationMs, recordsPerSecond, async (count, dueMs) => {
      const records = numberedRecords(sent, count);
      dueFromMs.fill(dueMs, sent, sent + count);
      sent += count;
      await producer.sendBatch(topic, records).catch(() => {
        failed += count;
      });
    });
    const elapsedMs = performance.now() - startedMs;
    const acknowledged = sent - failed;
    for (let waitedMs = 0; arrivals.count < acknowledged && waitedMs < LATE_MS; waitedMs++) await sleep(1);
    if (!arrivals.isValid || arrivals.count !== acknowledged) {
      this.#isValid = false;
      console.error(`bench: ${acknowledged} records were acknowledged, and ${arrivals.count} have arrived`);
    }
    return { records: acknowledged, failed, elapsedMs, latenciesMs };
  }
}
