import type { AbortedTransaction, ProducerState } from '../../common/types.ts';

/** A transaction whose marker is in the log, but perhaps not committed yet. */
export interface EndedTransaction {
  readonly firstOffset: number;
  readonly markerOffset: number;
}

/**
 * The transactions of one partition that may be undecided. All of it follows from the log. A transaction
 * begins with the first batch that its producer writes to the partition, and ends with the marker of the
 * transaction coordinator.
 */
export class Transactions {
  /** Maps a producer id to the first offset of its open transaction. */
  readonly #open = new Map<number, number>();
  /**
   * The ended transactions, in the order of their markers. Readers wait until the marker is committed,
   * because another leader may lack it.
   */
  #ended: EndedTransaction[] = [];
  /** The lowest first offset of all open transactions. Undefined if it has to be looked for. */
  #firstOpen: number | undefined = Number.POSITIVE_INFINITY;

  get open(): ReadonlyMap<number, number> {
    return this.#open;
  }

  get ended(): readonly EndedTransaction[] {
    return this.#ended;
  }

  copy(): Transactions {
    const copy = new Transactions();
    if (this.#open.size === 0 && this.#ended.length === 0) return copy;
    for (const [producerId, firstOffset] of this.#open) copy.#open.set(producerId, firstOffset);
    copy.#ended = this.#ended.slice();
    copy.#firstOpen = this.#firstOpen;
    return copy;
  }

  /** Notes a batch of a transaction. Only the first batch changes anything. */
  goOn(producerId: number, offset: number): void {
    if (this.#open.has(producerId)) return;
    this.#open.set(producerId, offset);
    if (this.#firstOpen !== undefined && offset < this.#firstOpen) this.#firstOpen = offset;
  }

  /**
   * Ends a transaction at its marker. Returns it if the marker aborts it, unless it has written nothing here.
   */
  end(producerId: number, markerOffset: number, isCommit: boolean): AbortedTransaction | undefined {
    const firstOffset = this.#open.get(producerId);
    if (firstOffset === undefined) return undefined;
    this.#open.delete(producerId);
    if (firstOffset === this.#firstOpen) this.#firstOpen = undefined;
    this.restoreEnded({ firstOffset, markerOffset });
    if (isCommit) return undefined;
    const lastStableOffset = Math.min(this.#lowestOpen, markerOffset + 1);
    return { producerId, firstOffset, lastOffset: markerOffset, lastStableOffset };
  }

  restoreEnded(ended: EndedTransaction): void {
    this.#ended.push(ended);
  }

  /** Forgets the transactions whose markers lie below `committed`, where everything is committed. */
  settle(committed: number): void {
    if (this.#ended.length === 0 || this.#ended[0].markerOffset >= committed) return;
    this.#ended = this.#ended.filter(({ markerOffset }) => markerOffset >= committed);
  }

  /** The last stable offset. Every transaction with records below it has its marker below `hwm`. */
  stableEnd(hwm: number): number {
    let end = Math.min(hwm, this.#lowestOpen);
    for (const { firstOffset, markerOffset } of this.#ended)
      if (markerOffset >= hwm && firstOffset < end) end = firstOffset;
    return end;
  }

  get #lowestOpen(): number {
    if (this.#firstOpen === undefined) {
      this.#firstOpen = Number.POSITIVE_INFINITY;
      for (const offset of this.#open.values()) this.#firstOpen = Math.min(this.#firstOpen, offset);
    }
    return this.#firstOpen;
  }
}

/** The end of a transaction, as its coordinator asks a partition's leader to write it. */
export interface TransactionEnd {
  readonly producerEpoch: number;
  readonly isCommit: boolean;
  readonly coordinatorEpoch: number;
  /**
   * From version 2 on, each transaction has an epoch of its own (KIP-890), and its marker has the next one.
   */
  readonly transactionVersion: number;
}

/**
 * Whether the leader writes the marker. 'repeated': the log has it already, and perhaps the next transaction
 * of the same producer, which this marker would end.
 */
export function judgeMarker(
  known: ProducerState | undefined,
  { producerEpoch, coordinatorEpoch, transactionVersion }: TransactionEnd,
): 'next' | 'repeated' | 'INVALID_PRODUCER_EPOCH' | 'TRANSACTION_COORDINATOR_FENCED' {
  if (known === undefined) return 'next';
  if (coordinatorEpoch < known.coordinatorEpoch) return 'TRANSACTION_COORDINATOR_FENCED';
  if (transactionVersion >= 2) return known.epoch >= producerEpoch ? 'repeated' : 'next';
  return known.epoch > producerEpoch ? 'INVALID_PRODUCER_EPOCH' : 'next';
}
