// Producers that send records until they are stopped, whatever happens to the brokers.
import * as assert from 'uvu/assert';
import type { Acks, Cluster, Producer } from '../../src/index.ts';
import { partitionOf, recordsOf, text } from '../cluster/helpers.ts';
import { sleep, until } from './fixtures.ts';

interface LoadOptions {
  /** How many records are on their way at a time. */
  readonly senders?: number;
  readonly acks?: Acks;
}

export class Load {
  /** Maps each partition and offset ("0 17") to the value that was acknowledged there. */
  readonly #acknowledged = new Map<string, string>();
  readonly #cluster: Cluster;
  readonly #senders: Promise<void>[];
  #isOver = false;

  constructor(cluster: Cluster, { senders = 3, acks = 'all' }: LoadOptions = {}) {
    this.#cluster = cluster;
    const producer = cluster.producer({ acks });
    this.#senders = Array.from({ length: senders }, (_, sender) => this.#send(producer, sender));
  }

  /** Waits until so many more records are acknowledged. */
  async more(records = 50): Promise<void> {
    const enough = this.#acknowledged.size + records;
    await until('more records are acknowledged', () => this.#acknowledged.size >= enough);
  }

  async end(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#senders);
  }

  /**
   * After the end: every acknowledged record must be at its offset. Resolves to the number of committed
   * records.
   */
  async assertKept(): Promise<number> {
    const partitions = this.#cluster.status().topics.find(({ name }) => name === 't')?.partitions ?? [];
    // Records whose send failed may still be committed.
    await until('all records are committed', () =>
      partitions.every(({ id }) => {
        const { hwm, leader, leo } = partitionOf(this.#cluster, id);
        return leader !== -1 && leo[leader] === hwm;
      }),
    );
    const found = new Map<string, string | null>();
    for (const { id } of partitions)
      for (const { offset, value } of await recordsOf(this.#cluster, id))
        found.set(`${id} ${offset}`, text(value));
    for (const [place, value] of this.#acknowledged) assert.is(found.get(place), value, `at ${place}`);
    assert.ok(this.#acknowledged.size > 0);
    return found.size;
  }

  async #send(producer: Producer, sender: number): Promise<void> {
    for (let n = 0; !this.#isOver; n++) {
      const value = `${sender} ${n}`;
      try {
        const { partition, offset } = await producer.send('t', { key: value, value });
        this.#acknowledged.set(`${partition} ${offset}`, value);
      } catch (error) {
        // The test has failed, and closed the cluster.
        if ((error as { code?: string }).code === 'CLOSED') return;
        await sleep(1);
      }
    }
  }
}
