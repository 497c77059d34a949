import type { SimClient } from './sim-client.ts';

const MAX_RECORDS = 3;
/** More than the header of a batch and the overhead of its records. */
const OVERHEAD_BYTES = 200;

/** The records of a new batch. */
export interface NewBatch {
  readonly partition: number;
  readonly ids: readonly string[];
  readonly values: readonly Buffer[];
}

/** Creates the batches of a producer, with numbered records. They fit into the ring and the channel. */
export class NumberedRecords {
  readonly #client: SimClient;
  #records = 0;

  constructor(client: SimClient) {
    this.#client = client;
  }

  next(): NewBatch {
    const { dice, world, name } = this.#client;
    const { plan } = world;
    const partition = dice.below(plan.partitions);
    const ids: string[] = [];
    const values: Buffer[] = [];
    let left = Math.min(plan.ringBytes / 4, plan.channelBytes / 4) - OVERHEAD_BYTES;
    for (let n = 1 + dice.below(MAX_RECORDS); n > 0; n--) {
      const size = Math.min(dice.pick(plan.valueBytes), left - OVERHEAD_BYTES / 2);
      if (size < 10 && ids.length > 0) break;
      this.#records += 1;
      const id = `${name}-${this.#records}`;
      ids.push(id);
      values.push(Buffer.from(`${id}:`.padEnd(size, '.')));
      left -= size + OVERHEAD_BYTES / 4;
    }
    return { partition, ids, values };
  }
}
