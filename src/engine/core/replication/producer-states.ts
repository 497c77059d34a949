import { MAX_IN_FLIGHT_BATCHES, MAX_PRODUCERS_PER_PARTITION } from '../../common/limits.ts';
import type { AbortedTransaction, ProducedBatch, ProducerState, SequenceResult } from '../../common/types.ts';

/** Sequence numbers wrap to 0 after 2^31 - 1. */
const SEQUENCE_MODULUS = 2 ** 31;
/** Finding eviction candidates scans all producers, so this many are collected at once. */
const EVICTION_BATCH_SIZE = 500;
/**
 * A `lastWriteMs` that the next call of expire() replaces with its time, so that an append need not read the clock.
 */
const JUST_NOW = -1;

interface Producer extends ProducerState {
  epoch: number;
  batches: ProducedBatch[];
  coordinatorEpoch: number;
  /** Copy-on-write: a snapshot shares `batches`. */
  isShared: boolean;
  lastWriteMs: number;
}

/**
 * The idempotent producers of one partition: each one's next sequence number, latest batches and transaction.
 * All of it is derived from the log, so every replica has the same. A leader checks and applies a batch
 * without yielding in between.
 */
export class ProducerStates {
  readonly #producers = new Map<number, Producer>();
  /** The next producers to evict, last first. */
  #oldest: [producerId: number, lastOffset: number][] = [];
  #end = 0;
  #transactions = new Transactions();

  get transactions(): Transactions {
    return this.#transactions;
  }

  get size(): number {
    return this.#producers.size;
  }

  /** The offset after the last applied batch. */
  get end(): number {
    return this.#end;
  }

  /** Sets the offset of a restored state, which may end with markers that left no batch. */
  restoredAt(offset: number): void {
    this.#end = Math.max(this.#end, offset);
  }

  entries(): Iterable<[producerId: number, state: ProducerState]> {
    return this.#producers.entries();
  }

  get(producerId: number): ProducerState | undefined {
    return this.#producers.get(producerId);
  }

  /** Whether some producer's last batch lies below `offset`, so that the log from there on lacks it. */
  reachesBelow(offset: number): boolean {
    for (const { batches } of this.#producers.values())
      if (batches.length === 0 || batches[batches.length - 1].baseOffset < offset) return true;
    return false;
  }

  /** Copying is cheap, because a producer's batches are shared until it writes again. */
  copy(): ProducerStates {
    const copy = new ProducerStates();
    for (const [producerId, producer] of this.#producers) {
      producer.isShared = true;
      copy.#producers.set(producerId, { ...producer });
    }
    copy.#end = this.#end;
    copy.#transactions = this.#transactions.copy();
    return copy;
  }

  checkSequence(producerId: number, epoch: number, firstSequence: number, records: number): SequenceResult {
    const known = this.#producers.get(producerId);
    if (known === undefined) return firstSequence === 0 ? 'next' : 'unknown producer';
    if (epoch < known.epoch) return 'stale epoch';
    if (epoch > known.epoch) return firstSequence === 0 ? 'next' : 'gap';
    if (this.findDuplicate(producerId, epoch, firstSequence, records) !== undefined) return 'duplicate';
    const last = known.batches.at(-1);
    const expected = last === undefined ? 0 : sequenceAfter(last.firstSequence, recordsOf(last));
    return firstSequence === expected ? 'next' : 'gap';
  }

  /** Returns the earlier batch that this one duplicates, if it is among the producer's latest. */
  findDuplicate(
    producerId: number,
    epoch: number,
    firstSequence: number,
    records: number,
  ): ProducedBatch | undefined {
    const known = this.#producers.get(producerId);
    if (known === undefined || known.epoch !== epoch) return undefined;
    for (const batch of known.batches)
      if (batch.firstSequence === firstSequence && recordsOf(batch) === records) return batch;
    return undefined;
  }

  /** Applies a batch that is in the log, unless it was applied before. Returns the transactions that it aborts, if any. */
  apply(batch: ProducedBatch): AbortedTransaction[] | undefined {
    if (batch.nextOffset <= this.#end) return undefined;
    if (batch.transaction === undefined) {
      this.#add(batch);
      return undefined;
    }
    const { transaction, ...plain } = batch;
    const { producerId, baseOffset, nextOffset } = batch;
    const transactions = this.#transactions;
    if (transaction === 'hole') {
      this.#end = nextOffset;
      return [...transactions.open.keys()].flatMap((id) => transactions.end(id, nextOffset - 1, false) ?? []);
    }
    // The transaction is added first, so that its producer is not evicted.
    if (transaction === 'records') transactions.addBatch(producerId, baseOffset);
    const producer = this.#add(plain);
    if (transaction === 'records') return undefined;
    producer.coordinatorEpoch = transaction.coordinatorEpoch;
    const aborted = transactions.end(producerId, baseOffset, transaction.isCommit);
    return aborted && [aborted];
  }

  /** Adds a producer from a snapshot file. */
  restore(
    producerId: number,
    state: Pick<ProducerState, 'epoch' | 'batches'> & Partial<ProducerState>,
  ): void {
    const producer = this.#touch(producerId, state.epoch);
    if (state.coordinatorEpoch !== undefined) producer.coordinatorEpoch = state.coordinatorEpoch;
    for (const batch of state.batches) this.#add(batch);
  }

  /** Merges the state of the next part of the log, which ends at `end` and has no transactions. */
  merge(later: ProducerStates, end: number): void {
    for (const [producerId, { epoch, batches }] of later.entries())
      this.restore(producerId, { epoch, batches });
    this.#end = end;
  }

  /** Removes the producers that have not written for `afterMs`, except those with an open transaction. */
  expire(nowMs: number, afterMs: number): void {
    for (const [producerId, producer] of this.#producers) {
      if (producer.lastWriteMs === JUST_NOW || this.#transactions.open.has(producerId))
        producer.lastWriteMs = nowMs;
      else if (nowMs - producer.lastWriteMs >= afterMs) this.#producers.delete(producerId);
    }
  }

  #add(batch: ProducedBatch): Producer {
    const producer = this.#touch(batch.producerId, batch.producerEpoch);
    // Transaction markers only carry the producer's epoch.
    if (batch.firstSequence >= 0) cacheBatch(producer, batch);
    if (batch.nextOffset > this.#end) this.#end = batch.nextOffset;
    if (this.#producers.size > MAX_PRODUCERS_PER_PARTITION) this.#evictOldest();
    return producer;
  }

  #touch(producerId: number, epoch: number): Producer {
    let producer = this.#producers.get(producerId);
    if (producer === undefined) {
      producer = { epoch, batches: [], coordinatorEpoch: -1, isShared: false, lastWriteMs: JUST_NOW };
      this.#producers.set(producerId, producer);
    }
    producer.lastWriteMs = JUST_NOW;
    if (producer.epoch === epoch) return producer;
    producer.epoch = epoch;
    producer.batches = [];
    producer.isShared = false;
    return producer;
  }

  /**
   * Evicts the producer whose last batch has the lowest offset, unless it has an open transaction. All
   * replicas evict the same one.
   */
  #evictOldest(): void {
    const { open } = this.#transactions;
    for (;;) {
      const next = this.#oldest.pop();
      if (next === undefined) {
        this.#oldest = oldestOf(this.#producers, open);
        if (this.#oldest.length === 0) return;
        continue;
      }
      const [producerId, offset] = next;
      const producer = this.#producers.get(producerId);
      // The producer may have written again, or expired, since the list was made.
      if (producer === undefined || lastOffsetOf(producer) !== offset || open.has(producerId)) continue;
      this.#producers.delete(producerId);
      return;
    }
  }
}

/** The producers whose last batches have the lowest offsets, in descending order. */
function oldestOf(
  producers: ReadonlyMap<number, ProducerState>,
  kept: ReadonlyMap<number, number>,
): [producerId: number, lastOffset: number][] {
  return [...producers]
    .filter(([producerId]) => !kept.has(producerId))
    .map(([producerId, state]): [number, number] => [producerId, lastOffsetOf(state)])
    .sort(([, one], [, other]) => other - one)
    .slice(-EVICTION_BATCH_SIZE);
}

/** Returns -1 if only the producer's epoch is known. */
function lastOffsetOf({ batches }: ProducerState): number {
  return batches.length === 0 ? -1 : batches[batches.length - 1].baseOffset;
}

function cacheBatch(producer: Producer, batch: ProducedBatch): void {
  if (producer.isShared) producer.batches = producer.batches.slice();
  producer.isShared = false;
  producer.batches.push(batch);
  if (producer.batches.length > MAX_IN_FLIGHT_BATCHES) producer.batches.shift();
}

export function sequenceAfter(sequence: number, records: number): number {
  return (sequence + records) % SEQUENCE_MODULUS;
}

/** The producer's original record count. Compaction removes records, but keeps the offsets. */
function recordsOf({ baseOffset, nextOffset }: ProducedBatch): number {
  return nextOffset - baseOffset;
}

/** A transaction whose marker is in the log, but perhaps not committed yet. */
export interface EndedTransaction {
  readonly firstOffset: number;
  readonly markerOffset: number;
}

/**
 * The transactions of one partition that may be undecided, derived from the log. A transaction starts with
 * its producer's first batch in the partition, and ends with the coordinator's marker.
 */
export class Transactions {
  /** Maps a producer id to the first offset of its open transaction. */
  readonly #open = new Map<number, number>();
  /**
   * The ended transactions, in the order of their markers. Readers wait until the marker is committed,
   * because another leader may lack it.
   */
  #ended: EndedTransaction[] = [];
  /** The lowest first offset of all open transactions. Undefined if it must be recomputed. */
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

  /** Opens a transaction at this batch, unless the producer has an open one. */
  addBatch(producerId: number, offset: number): void {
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

  /** Drops the transactions whose markers are committed. */
  dropCommitted(committed: number): void {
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

/** A coordinator's request to write a transaction marker. */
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
 * Whether the leader writes the marker. 'repeated': the log already has it, and perhaps the producer's next
 * transaction, which this marker would wrongly end.
 */
export function checkMarker(
  known: ProducerState | undefined,
  { producerEpoch, coordinatorEpoch, transactionVersion }: TransactionEnd,
): 'next' | 'repeated' | 'INVALID_PRODUCER_EPOCH' | 'TRANSACTION_COORDINATOR_FENCED' {
  if (known === undefined) return 'next';
  if (coordinatorEpoch < known.coordinatorEpoch) return 'TRANSACTION_COORDINATOR_FENCED';
  if (transactionVersion >= 2) return known.epoch >= producerEpoch ? 'repeated' : 'next';
  return known.epoch > producerEpoch ? 'INVALID_PRODUCER_EPOCH' : 'next';
}
