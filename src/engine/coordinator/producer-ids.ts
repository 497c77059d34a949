import { TidemarkError } from '../common/errors.ts';
import type { NewProducer } from '../shared/client-messages.ts';

interface IdBlock {
  readonly first: number;
  readonly count: number;
}

const FIRST_EPOCH = 0;
/** An allocation is refused if its broker has been registered again meanwhile. */
const TRIES_MAX = 5;

/**
 * Hands out ids for idempotent producers. Each id is given once, also across restarts: the metadata log
 * commits whole blocks, and the rest of a block is lost when the process ends.
 */
export class ProducerIds {
  readonly #allocate: () => Promise<IdBlock>;
  #next = 0;
  #end = 0;
  #allocating: Promise<void> | undefined;

  constructor(allocate: () => Promise<IdBlock>) {
    this.#allocate = allocate;
  }

  async next(): Promise<NewProducer> {
    while (this.#next === this.#end) {
      this.#allocating ??= this.#renew().finally(() => {
        this.#allocating = undefined;
      });
      await this.#allocating;
    }
    return { producerId: this.#next++, producerEpoch: FIRST_EPOCH };
  }

  async #renew(): Promise<void> {
    for (let tries = 1; ; tries++) {
      try {
        const { first, count } = await this.#allocate();
        this.#next = first;
        this.#end = first + count;
        return;
      } catch (error) {
        const isStale = error instanceof TidemarkError && error.code === 'STALE_BROKER_EPOCH';
        if (!isStale || tries === TRIES_MAX) throw error;
      }
    }
  }
}
