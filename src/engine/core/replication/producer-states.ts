import { MAX_IN_FLIGHT_BATCHES, MAX_PRODUCERS_PER_PARTITION } from '../../common/limits.ts';
import type { AbortedTransaction, ProducedBatch, ProducerState, SequenceResult } from '../../common/types.ts';

/** Kafka's batch format stores a sequence number as a signed 32-bit integer, and producers wrap it to 0. */
const SEQUENCE_MODULUS = 2 ** 31;
/** How many candidates for eviction are collected in one search, because each search has to scan all producers. */
const EVICTION_BATCH_SIZE = 500;
/**
 * A placeholder for `lastWriteMs`, so that an append does not have to read the clock. The next call of expire()
 * replaces it with the current time.
 */
const JUST_NOW = -1;

interface Producer extends ProducerState {
  epoch: number;
  batches: ProducedBatch[];
  coordinatorEpoch: number;
  /** Whether a copy of this state shares the `batches` array. If so, the array must be copied before it is changed. */
  isShared: boolean;
  lastWriteMs: number;
}

/**
 * Tracks the idempotent producers of one partition, with their sequence numbers, latest batches and transactions. Every
 * replica derives this state from its log. A leader must check a batch and apply it without yielding in between.
 */
export class ProducerStates {
  readonly #producers = new Map<number, Producer>();
  /** The candidates for eviction. The last element is evicted first. */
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

  /**
   * Sets `end` after the state was restored from a snapshot taken at `offset`. The restored batches may end earlier,
   * because transaction markers are not kept among them.
   */
  restoredAt(offset: number): void {
    this.#end = Math.max(this.#end, offset);
  }

  entries(): Iterable<[producerId: number, state: ProducerState]> {
    return this.#producers.entries();
  }

  get(producerId: number): ProducerState | undefined {
    return this.#producers.get(producerId);
  }

  /** Whether some producer's last batch lies below `offset`. Reading the log from `offset` would miss that batch. */
  reachesBelow(offset: number): boolean {
    for (const { batches } of this.#producers.values())
      if (batches.length === 0 || batches[batches.length - 1].baseOffset < offset) return true;
    return false;
  }

  /** Returns a copy. This is cheap, because both states share a producer's batches until that producer writes again. */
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

  /** If the producer is resending one of its latest batches, returns the original batch. */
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

  /**
   * Updates the state with a batch that is in the log, unless the batch was applied before. Returns the transactions
   * that the batch aborts, if any.
   */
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
    // Open the transaction before calling #add(), which could otherwise evict this producer.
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

  /**
   * Adds the producers of `later`, the state derived from the next part of the log. That part ends at `end`, and may
   * begin with batches that this state already has. Replay its transactions first, because they prevent evictions.
   */
  merge(later: ProducerStates, end: number): void {
    for (const [producerId, { epoch, batches, coordinatorEpoch }] of later.entries()) {
      const known = this.#producers.get(producerId);
      this.restore(producerId, {
        epoch,
        batches: batches.filter(({ baseOffset }) => known === undefined || baseOffset > lastOffsetOf(known)),
        coordinatorEpoch: Math.max(coordinatorEpoch, known?.coordinatorEpoch ?? -1),
      });
    }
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
    // A transaction marker has no sequence number, so it is not cached.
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
   * Evicts the producer whose last batch is the oldest, skipping producers with an open transaction. Age is measured by
   * offset, so that all replicas evict the same producer.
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

/** Returns the producers whose last batches are the oldest, except those in `kept`. The oldest producer comes last. */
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

/** Returns the base offset of the producer's last batch, or -1 if no batch of the producer is known. */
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

/** Returns how many records the batch had when it was sent. Compaction removes records, but keeps the offset range. */
function recordsOf({ baseOffset, nextOffset }: ProducedBatch): number {
  return nextOffset - baseOffset;
}

/**
 * The beginnings and ends of the transactions in a part of a log, each as three numbers: the producer id, the offset,
 * and a TransactionEvent. A hole aborts the transactions of producer -1, which stands for all producers. Numbers are
 * much cheaper than objects to send to another thread.
 */
export type TransactionEvents = readonly number[];
export const TransactionEvent = { BEGIN: 0, COMMIT: 1, ABORT: 2 } as const;

/** A transaction whose marker is in the log, but perhaps not committed yet. */
export interface EndedTransaction {
  readonly firstOffset: number;
  readonly markerOffset: number;
}

/**
 * Tracks the transactions of one partition that are open, or whose end may not be committed yet. A transaction starts
 * with its producer's first batch in the partition. It ends with a marker, which is a batch that says whether the
 * transaction was committed or aborted.
 */
export class Transactions {
  /** Maps a producer id to the first offset of its open transaction. */
  readonly #open = new Map<number, number>();
  /**
   * The ended transactions, in the order of their markers. Each still holds back the last stable offset until its
   * marker is below the high watermark, because a failover could lose the marker before then.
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

  /** Ends the producer's open transaction, if it has one in this partition. Returns the transaction if it aborted. */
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

  /** Applies the events from offset `from` on. Returns the transactions that they abort. */
  replay(events: TransactionEvents, from: number): AbortedTransaction[] {
    const aborted: AbortedTransaction[] = [];
    for (let at = 0; at < events.length; at += 3) {
      const [producerId, offset, event] = [events[at], events[at + 1], events[at + 2]];
      if (offset < from) continue;
      if (event === TransactionEvent.BEGIN) this.addBatch(producerId, offset);
      else
        for (const id of producerId < 0 ? [...this.#open.keys()] : [producerId]) {
          const ended = this.end(id, offset, event === TransactionEvent.COMMIT);
          if (ended !== undefined) aborted.push(ended);
        }
    }
    return aborted;
  }

  restoreEnded(ended: EndedTransaction): void {
    this.#ended.push(ended);
  }

  /** Drops the transactions whose markers are committed. */
  dropCommitted(committed: number): void {
    if (this.#ended.length === 0 || this.#ended[0].markerOffset >= committed) return;
    this.#ended = this.#ended.filter(({ markerOffset }) => markerOffset >= committed);
  }

  /** Returns the last stable offset: the start of the first transaction without a marker below `hwm`, or else `hwm`. */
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
   * The version of the transaction protocol. From version 2 on, every transaction has its own producer epoch, and its
   * marker carries that epoch plus one (KIP-890).
   */
  readonly transactionVersion: number;
}

/**
 * Decides whether the leader writes a transaction marker, and returns 'next' if so. 'repeated' means that the log
 * already has the marker. Writing it again could wrongly end the producer's next transaction.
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
