import type { TidemarkError } from '../common/errors.ts';
import { Backlog } from './backlog.ts';
import type { ProducerBatch } from './producer-batch.ts';

/**
 * Calls that start to wait within this time share batches, and so time out together. A batch per call would be too
 * small to be sent efficiently.
 */
const GROUP_MS = 100;

/**
 * Waiting calls that share batches, and that time out together. A call belongs to only one group, so all of its waiting
 * records fail at the same time.
 */
interface CallGroup {
  readonly firstCallMs: number;
  lastCallMs: number;
  /** The partitions whose open batch belongs to this group. */
  readonly open: Set<WaitingPartition>;
}

export interface WaitingPartition {
  seal(): void;
  /** Removes these batches from the partition's queue. Batches of other partitions are ignored. */
  drop(batches: ReadonlySet<ProducerBatch>): void;
}

interface SealedBatch {
  readonly batch: ProducerBatch;
  readonly partition: WaitingPartition;
  readonly group: CallGroup;
}

/**
 * The batches of a producer that wait for capacity in its buffer.
 *
 * A record is encoded into a batch immediately, even if it has to wait. The batch is not sent until the buffer admits
 * it, and fails if that takes longer than `maxBlockMs`. Batches are admitted in the order in which they were sealed.
 */
export class WaitingBatches {
  #records = 0;
  #bytes = 0;
  /** The group that new calls join. */
  #group: CallGroup | undefined;
  /** The start time of the call that is currently appending its records. */
  #callMs = 0;
  /** The sealed batches, oldest first. Batches that were admitted or have failed are removed lazily, by `first`. */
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
    // The difference can be negative, because a call that first waited for metadata can be older than the group.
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
