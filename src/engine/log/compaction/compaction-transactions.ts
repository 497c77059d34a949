import type { AbortedTransaction } from '../../common/types.ts';
import { isTransactional, readAttributes, readBaseOffset, readProducerId } from '../batch/record-batch.ts';
import { firstEndingAt } from '../segments/aborted-index.ts';

/**
 * The transactions in a log that is compacted. All of them have ended, because compaction stays below the
 * last stable offset. Records of committed transactions are like any others, and those of aborted ones are
 * removed. A marker stays as long as its transaction has records, and a while longer.
 */
export class CompactedTransactions {
  /** Maps a producer id to its aborted transactions, in the order of their offsets. */
  readonly #aborted = new Map<number, AbortedTransaction[]>();
  /** Producers that have kept records since their last marker. */
  #unended = new Set<number>();

  constructor(aborted: readonly AbortedTransaction[]) {
    for (const each of aborted) {
      const known = this.#aborted.get(each.producerId);
      if (known === undefined) this.#aborted.set(each.producerId, [each]);
      else known.push(each);
    }
  }

  isAborted(bytes: Uint8Array, at: number): boolean {
    if (this.#aborted.size === 0 || !isTransactional(readAttributes(bytes, at))) return false;
    const list = this.#aborted.get(readProducerId(bytes, at)) ?? [];
    const offset = readBaseOffset(bytes, at);
    const next = list.at(firstEndingAt(list, offset));
    return next !== undefined && next.firstOffset <= offset;
  }

  /** Notes that some records of this batch stay. */
  keeps(bytes: Uint8Array, at: number): void {
    if (isTransactional(readAttributes(bytes, at))) this.#unended.add(readProducerId(bytes, at));
  }

  /** Handles a marker. Returns whether records of its transaction stay. */
  ends(bytes: Uint8Array, at: number): boolean {
    return this.#unended.delete(readProducerId(bytes, at));
  }

  /** Pass this to resume() to go through the same batches once more. */
  get unended(): ReadonlySet<number> {
    return new Set(this.#unended);
  }

  resume(unended: ReadonlySet<number>): void {
    this.#unended = new Set(unended);
  }
}
