import { TidemarkError } from '../common/errors.ts';
import { Backlog } from './backlog.ts';
import type { BatchCall, ProducerBatch } from './producer-batch.ts';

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
  readonly open: Set<BatchSealer>;
}

export interface BatchSealer {
  seal(): void;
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
  /** May include batches that have failed meanwhile. */
  readonly #sealed = new Backlog<{ readonly batch: ProducerBatch; readonly group: CallGroup }>();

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

  /** Call this before the records of a call are appended, if other records are waiting. */
  beginCall(nowMs: number): void {
    if (this.#group === undefined) return;
    if (nowMs - this.#group.firstCallMs >= GROUP_MS) this.closeGroup();
    else this.#group.lastCallMs = nowMs;
  }

  /** Called when a partition has opened a batch that has to wait. */
  opened(partition: BatchSealer, nowMs: number): void {
    this.#group ??= { firstCallMs: nowMs, lastCallMs: nowMs, open: new Set() };
    this.#group.lastCallMs = nowMs;
    this.#group.open.add(partition);
  }

  addRecord(bytes: number): void {
    this.#records++;
    this.#bytes += bytes;
  }

  sealed(batch: ProducerBatch, partition: BatchSealer): void {
    const group = this.#group as CallGroup;
    group.open.delete(partition);
    this.#sealed.push({ batch, group });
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
    const late: ProducerBatch[] = [];
    for (let next = this.#sealed.first; next && next.group.lastCallMs < sinceMs; next = this.#sealed.first) {
      if (next.batch.isWaiting) late.push(next.batch);
      this.#sealed.shift();
    }
    if (late.length > 0) failWaiting(late, error());
  }
}

/** Fails batches that were never sent. A call that has records in other batches too is told so. */
function failWaiting(batches: readonly ProducerBatch[], error: TidemarkError): void {
  const unsent = new Map<BatchCall, number>();
  for (const batch of batches)
    for (const { call, count } of batch.runs) unsent.set(call, (unsent.get(call) ?? 0) + count);
  for (const [call, count] of unsent) {
    if (count === call.records) continue;
    const warning = `${call.records - count} of the call's ${call.records} records may have been written; sending them again may duplicate them.`;
    call.fail(new TidemarkError(error.code, `${error.message} ${warning}`));
  }
  // All leave their queues first, because each rejection may admit a later batch, which must not queue behind them.
  for (const batch of batches) batch.owner.dropped(batch);
  for (const batch of batches) batch.reject(error);
}
