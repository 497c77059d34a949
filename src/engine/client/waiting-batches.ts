import type { TidemarkError } from '../common/errors.ts';
import { Backlog } from './backlog.ts';
import type { ProducerBatch } from './producer-batch.ts';

/**
 * Calls that start to wait within this time share batches, and so time out together. A batch per call would be too
 * small to be sent efficiently.
 */
const GROUP_MS = 100;

/** The waiting calls that share batches. No call is in two groups, so a timeout takes all that is left of a call. */
interface CallGroup {
  readonly firstCallMs: number;
  lastCallMs: number;
  /** The partitions whose open batch belongs to this group. */
  readonly open: Set<WaitingPartition>;
}

export interface WaitingPartition {
  seal(): void;
  /** Removes those of the batches that are in this partition's queue. */
  drop(batches: ReadonlySet<ProducerBatch>): void;
}

interface SealedBatch {
  readonly batch: ProducerBatch;
  readonly partition: WaitingPartition;
  readonly group: CallGroup;
}

/**
 * The batches of a producer that wait for capacity in its buffer. A waiting record is encoded like any other, and never
 * copied again. But its batch is not sent until the buffer admits it, and fails if that takes longer than
 * `maxBlockMs`. Batches are admitted in the order in which they were sealed.
 */
export class WaitingBatches {
  #records = 0;
  #bytes = 0;
  /** The group that new calls join. */
  #group: CallGroup | undefined;
  /** When the call whose records are being appended was made. */
  #callMs = 0;
  /** May include batches that have failed meanwhile. */
  readonly #sealed = new Backlog<SealedBatch>();

  get records(): number {
    return this.#records;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** The batch to admit next. */
  get first(): ProducerBatch | undefined {
    while (this.#sealed.first?.batch.isWaiting === false) this.#sealed.shift();
    return this.#sealed.first?.batch;
  }

  /** Call this before appending the records of a call that may have to wait. `callMs` is when it was made. */
  beginCall(callMs: number): void {
    this.#callMs = callMs;
    if (this.#group === undefined) return;
    // A call that has waited for metadata can be older than the group.
    if (Math.abs(callMs - this.#group.firstCallMs) >= GROUP_MS) this.closeGroup();
    else this.#group.lastCallMs = Math.max(this.#group.lastCallMs, callMs);
  }

  /** Called when a partition has opened a batch that has to wait. */
  opened(partition: WaitingPartition): void {
    this.#group ??= { firstCallMs: this.#callMs, lastCallMs: this.#callMs, open: new Set() };
    this.#group.open.add(partition);
  }

  addRecord(bytes: number): void {
    this.#records++;
    this.#bytes += bytes;
  }

  sealed(batch: ProducerBatch, partition: WaitingPartition): void {
    const group = this.#group as CallGroup;
    group.open.delete(partition);
    this.#sealed.push({ batch, partition, group });
  }

  /** Called when a sealed batch was admitted, or has failed. */
  remove(batch: ProducerBatch): void {
    this.#records -= batch.records;
    this.#bytes -= batch.recordBytes;
    if (this.#records === 0) this.#group = undefined;
  }

  /** Seals the open batches, so that later calls do not join them. */
  closeGroup(): void {
    for (const partition of this.#group?.open ?? []) partition.seal();
    this.#group = undefined;
  }

  /** Fails the calls that have waited since before `sinceMs`. */
  expire(sinceMs: number, error: () => TidemarkError): void {
    this.closeGroup();
    const late = this.#sealed.removeWhere(
      ({ batch, group }) => batch.isWaiting && group.lastCallMs < sinceMs,
    );
    if (late.length === 0) return;
    const batches = new Set(late.map(({ batch }) => batch));
    for (const partition of new Set(late.map((each) => each.partition))) partition.drop(batches);
    const reason = error();
    for (const batch of batches) batch.reject(reason);
  }
}
