// A producer that writes to the topic 't' until it is stopped, whatever happens to the brokers.
import * as assert from 'uvu/assert';
import type { Client, Cluster, Producer, ProducerOptions, RecordMetadata } from '../../src/index.ts';
import { recordsOf, text } from './helpers.ts';

const SENDERS = 3;
const RECORDS_PER_SEND = 4;

export interface LoadOptions extends ProducerOptions {
  /** Default: the cluster itself. */
  readonly client?: Client;
}

/** Each load has values of its own. */
let loads = 0;

export class Load {
  /** Maps each value to the place at which it was acknowledged. */
  readonly acknowledged = new Map<string, RecordMetadata>();
  readonly #cluster: Cluster;
  readonly #pause: () => Promise<void>;
  readonly #partitions: number;
  /** Rejects if a send fails. */
  readonly #running: Promise<unknown>;
  #waiter: { readonly records: number; resolve(): void } | undefined;
  #isOver = false;

  /** `pause` paces the senders, except while the test waits for more records. */
  constructor(cluster: Cluster, pause: () => Promise<void>, { client, ...options }: LoadOptions = {}) {
    this.#cluster = cluster;
    this.#pause = pause;
    this.#partitions = cluster.status().topics.find(({ name }) => name === 't')?.partitions.length ?? 0;
    // Small batches, so that several are in flight.
    const producer = (client ?? cluster).producer({ batchBytes: 150, ...options });
    const load = loads++;
    this.#running = Promise.all(
      Array.from({ length: SENDERS }, (_, sender) => this.#send(producer, `${load}.${sender}`)),
    );
    // more() and end() report the error, unless the test has failed before.
    this.#running.catch(() => undefined);
  }

  /** Waits until more records are acknowledged. Others are in flight then. */
  async more(): Promise<void> {
    const records = this.acknowledged.size + 2 * SENDERS * RECORDS_PER_SEND;
    const enough = new Promise<void>((resolve) => {
      this.#waiter = { records, resolve };
    });
    await Promise.race([enough, this.#running]);
  }

  async end(): Promise<void> {
    this.#isOver = true;
    await this.#running;
  }

  /** Every acknowledged record must be at its offset, and nowhere else. Resolves to the number of all records. */
  async assertKept(): Promise<number> {
    const found = await this.committed();
    assert.ok(this.acknowledged.size > 0);
    for (const [value, place] of this.acknowledged) assert.equal(found.get(value), [place], value);
    return [...found.values()].flat().length;
  }

  /** Maps each committed value of the topic to all of its places. */
  async committed(): Promise<Map<string | null, RecordMetadata[]>> {
    const found = new Map<string | null, RecordMetadata[]>();
    for (let partition = 0; partition < this.#partitions; partition++)
      for (const { offset, value } of await recordsOf(this.#cluster, partition))
        found.set(text(value), [...(found.get(text(value)) ?? []), { partition, offset }]);
    return found;
  }

  async #send(producer: Producer, sender: string): Promise<void> {
    for (let n = 0; !this.#isOver; n++) {
      const records = Array.from({ length: RECORDS_PER_SEND }, (_, record) => ({
        partition: (n * RECORDS_PER_SEND + record) % this.#partitions,
        value: `${sender} ${n} ${record}`,
      }));
      const places = await producer.sendBatch('t', records);
      for (const [record, place] of places.entries()) this.acknowledged.set(records[record].value, place);
      if (this.#waiter === undefined) await this.#pause();
      else if (this.acknowledged.size >= this.#waiter.records) {
        this.#waiter.resolve();
        this.#waiter = undefined;
      }
    }
  }
}
