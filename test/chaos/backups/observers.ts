// Consumers over TCP that stay up while one backup after the other is restored at their cluster's address.
import { type Client, type Cluster, connect } from '../../../src/index.ts';
import { partitionOf, valuesOf } from '../../cluster/helpers.ts';
import { until } from '../../threads/fixtures.ts';
import type { Anomaly } from '../processes/journal.ts';

const TOPIC = 'observed';
const RECORDS_PER_WRITE = 5;

export class Observers {
  readonly port: number;
  #client: Client | undefined;
  /** The values that each consumer has got, in any history. */
  readonly #seen = new Map<string, Set<string | null>>();
  /** Every value is written once, so that no record is mistaken for one of another history. */
  #written = 0;
  /** The highest log end of any history. */
  #end = 0;

  constructor(port: number) {
    this.port = port;
  }

  async start(cluster: Cluster): Promise<void> {
    // With one replica, a restored cluster accepts records at once.
    await cluster.admin.createTopic(TOPIC, { replicationFactor: 1 });
    this.#client = await connect({ brokers: cluster.addresses });
    for (const group of [undefined, 'observers']) {
      const seen = new Set<string>();
      this.#seen.set(`The consumer ${group ? 'with' : 'without'} a group`, seen);
      const consumer = this.#client.consumer({ topics: TOPIC, commitEveryMs: 20, ...(group && { group }) });
      void consumer.on('warning', () => undefined).run(({ value }) => seen.add(`${value}`));
    }
  }

  /** Writes past the end of every history so far, so that no consumer's offset is out of range. */
  async write(cluster: Cluster): Promise<void> {
    this.#end += RECORDS_PER_WRITE;
    const length = this.#end - partitionOf(cluster, 0, TOPIC).hwm;
    const records = Array.from({ length }, () => ({ value: `${this.#written++}` }));
    await cluster.producer().sendBatch(TOPIC, records);
  }

  /** Waits until the consumers have all records of this cluster, and reports those that they have skipped. */
  async check(cluster: Cluster): Promise<Anomaly[]> {
    const values = await valuesOf(cluster, 0, TOPIC);
    const found: Anomaly[] = [];
    for (const [name, seen] of this.#seen) {
      const missing = (): unknown[] => values.filter((value) => !seen.has(value));
      await until('all records have arrived', () => missing().length === 0).catch(() =>
        found.push({ kind: 'skipped', message: `${name} lacks ${missing().slice(0, 10).join(', ')}` }),
      );
    }
    return found;
  }

  async close(): Promise<void> {
    await this.#client?.close({ timeoutMs: 0 });
  }
}
