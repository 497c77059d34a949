import type { AbortedRecords } from '../../common/types.ts';
import { isControl, isTransactional, nextOffset, readAttributes, readProducerId } from './record-batch.ts';

/** Finds the batches of aborted transactions. */
export class AbortedBatches {
  /** The transactions that begin later, in reverse order: the next one is last. */
  readonly #later: AbortedRecords[];
  /** The producers whose present transaction is aborted. */
  readonly #producers = new Set<number>();

  constructor(aborted: readonly AbortedRecords[]) {
    this.#later = [...aborted].sort((one, other) => other.firstOffset - one.firstOffset);
  }

  /** Whether the batch belongs to an aborted transaction. Call it for each batch in order. */
  has(bytes: Uint8Array, at: number): boolean {
    const attributes = readAttributes(bytes, at);
    if (!isTransactional(attributes)) return false;
    const end = nextOffset(bytes, at);
    for (let last = this.#later.at(-1); last !== undefined && last.firstOffset < end; ) {
      this.#producers.add(last.producerId);
      this.#later.pop();
      last = this.#later.at(-1);
    }
    const producerId = readProducerId(bytes, at);
    // The marker ends the transaction. Later records of the producer belong to another one.
    if (isControl(attributes)) return this.#producers.delete(producerId);
    return this.#producers.has(producerId);
  }
}
