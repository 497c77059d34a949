import type { Isolation } from '../../../src/engine/common/types.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import { Consumer } from '../../../src/groups/client/consumer.ts';
import { idOf } from './canon.ts';
import { TOPIC } from './observer.ts';
import type { SimClient } from './sim-client.ts';

const MAX_WORK_MS = 30;
const MAX_SEEK_RECORDS = 20;

/** Reads all partitions through the real consumer, and shows the records to the checkers. */
export class SimConsumer {
  readonly #client: SimClient;
  readonly #consumer: Consumer;
  readonly #isolation: Isolation;
  #isEnded = false;

  constructor(client: SimClient, isolation: Isolation = 'read_uncommitted') {
    const { dice, world } = client;
    this.#client = client;
    this.#isolation = isolation;
    // Each broker is a rack of its own, so this consumer often reads from a follower.
    const session = client.openSession(dice.percent(50) ? `${dice.pick(world.ids)}` : undefined);
    const options = { topics: TOPIC, isolation, maxBytes: world.plan.channelBytes / 4 };
    this.#consumer = new Consumer(session, options, () => undefined);
    this.#consumer.on('warning', ({ code }) => world.scheduler.note(`${client.name} warns of ${code}`));
    this.#consumer.on('reset', ({ partition, offset }) => {
      for (const observer of world.observers)
        observer.reset?.(client.name, client.partitionId(partition), offset);
    });
    this.#read().catch((error) => {
      if (!world.isClosed) world.violate('A consumer survives all faults', `${client.name}: ${error}`);
    });
  }

  /** The next offset of each partition. */
  get offsets(): readonly number[] {
    return this.#consumer.lag
      .toSorted((one, other) => one.partition - other.partition)
      .map(({ offset }) => offset);
  }

  /** Stops going back. */
  end(): void {
    this.#isEnded = true;
  }

  async #read(): Promise<void> {
    const { name: reader, dice, world, strand } = this.#client;
    for await (const { partition: index, records } of this.#consumer.batches()) {
      const partition = this.#client.partitionId(index);
      for (const { offset, value } of records) {
        const read = { reader, partition, offset, id: idOf(value), isolation: this.#isolation };
        for (const observer of world.observers) observer.read?.(read);
      }
      // Meanwhile the consumer fetches ahead.
      await pause(strand.clock, dice.below(MAX_WORK_MS));
      if (this.#isEnded || !dice.percent(3)) continue;
      const offset = Math.max(0, records[0].offset - dice.below(MAX_SEEK_RECORDS));
      for (const observer of world.observers) observer.sought?.(reader, partition, offset);
      this.#consumer.seek(TOPIC, index, offset);
    }
  }
}
