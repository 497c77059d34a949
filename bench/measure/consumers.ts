import { setTimeout as sleep } from 'node:timers/promises';
import type { Client, Consumer } from '../../src/index.ts';
import { type Distribution, Recorder } from '../common/statistics.ts';
import { ageMsOf } from '../workload/records.ts';
import { check } from './scenario.ts';

/** If the consumers make no progress for this long, the records that they wait for count as lost. */
const MAX_STALL_MS = 30_000;

/** The consumers of one round. Each has a group of its own, and runs in the producers' thread. */
export class Consumers {
  readonly #consumers: readonly Consumer[];
  readonly #deliveries = new Recorder();
  /** The sum of the offsets that all consumers have reached in all partitions. */
  #position = 0;
  /** Whether a consumer has left out a record. Records that retention has deleted cause a warning instead. */
  #hasSkipped = false;

  constructor(client: Pick<Client, 'consumer'>, topic: string, count: number) {
    this.#consumers = Array.from({ length: count }, (_, n) =>
      client.consumer({ group: `bench-${n}`, topics: topic }),
    );
  }

  /** Resolves once the consumers wait for records at the ends of all partitions. */
  async start(): Promise<void> {
    for (const consumer of this.#consumers) {
      await this.#until(() => consumer.lag.length > 0 && consumer.lag.every(({ lag }) => lag >= 0));
      const next: number[] = [];
      for (const { partition, offset } of consumer.lag) {
        next[partition] = offset;
        this.#position += offset;
      }
      let wasReset = false;
      consumer.on('reset', () => {
        wasReset = true;
      });
      void consumer.run(({ partition, offset, value }) => {
        // After a fault of the group's coordinator, records can be delivered again.
        if (offset < next[partition]) return;
        this.#hasSkipped ||= offset > next[partition] && !wasReset;
        this.#position += offset + 1 - next[partition];
        next[partition] = offset + 1;
        this.#deliveries.add(ageMsOf(value as Uint8Array));
      });
    }
  }

  /** Waits until each consumer has the topic's `committed` records, and returns how long the records took. */
  async end(committed: number): Promise<Distribution> {
    await this.#until(() => this.#position >= committed * this.#consumers.length);
    await Promise.all(this.#consumers.map((consumer) => consumer.close()));
    check(!this.#hasSkipped, 'a consumer has skipped records');
    return this.#deliveries.read();
  }

  async #until(holds: () => boolean): Promise<void> {
    let [position, sinceMs] = [this.#position, performance.now()];
    while (!holds()) {
      await sleep(5);
      if (position !== this.#position) [position, sinceMs] = [this.#position, performance.now()];
      check(performance.now() - sinceMs < MAX_STALL_MS, 'the consumers did not get all records');
    }
  }
}
