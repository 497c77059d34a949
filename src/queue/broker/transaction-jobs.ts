import type { SteadyClock } from '../../engine/common/wall-time.ts';
import { readProducerId } from '../../engine/log/batch/record-batch.ts';
import { readMarker } from '../../engine/log/batch/transaction-marker.ts';
import type { JobQueue } from '../core/job-queue.ts';
import type { IdentifiedJob, SentIds } from '../core/sent-ids.ts';
import { addJobs } from './job-batches.ts';

/** Jobs that were sent in a transaction that has not ended. */
class HeldJobs {
  readonly #spans: Parameters<JobQueue['append']>[] = [];
  readonly #ids: IdentifiedJob[] = [];

  get from(): number {
    return this.#spans[0][0];
  }

  has(offset: number): boolean {
    return this.#spans.some(([from, to]) => from <= offset && offset < to);
  }

  append(...span: Parameters<JobQueue['append']>): void {
    this.#spans.push(span);
  }

  found(job: IdentifiedJob): void {
    this.#ids.push(job);
  }

  release(queue: JobQueue, ids: SentIds): void {
    for (const span of this.#spans) queue.append(...span);
    for (const job of this.#ids) ids.found(job);
  }
}

/**
 * Holds back the jobs of each transaction until the log says that it is committed. Other jobs do not wait for
 * them.
 */
export class TransactionJobs {
  readonly #queue: JobQueue;
  readonly #ids: SentIds;
  readonly #clock: SteadyClock;
  /** Maps a producer id to the jobs of its transaction. */
  readonly #held = new Map<number, HeldJobs>();

  constructor(queue: JobQueue, ids: SentIds, clock: SteadyClock) {
    this.#queue = queue;
    this.#ids = ids;
    this.#clock = clock;
  }

  /** The log must be kept from this offset on. Infinity if no transaction is open. */
  get oldest(): number {
    let oldest = Number.POSITIVE_INFINITY;
    for (const { from } of this.#held.values()) oldest = Math.min(oldest, from);
    return oldest;
  }

  /** Whether the job at this offset waits for the end of its transaction. */
  has(offset: number): boolean {
    return [...this.#held.values()].some((held) => held.has(offset));
  }

  /** Takes the next batch of a transaction, or the marker that ends it. */
  take(bytes: Uint8Array, at: number): void {
    const producerId = readProducerId(bytes, at);
    const held = this.#held.get(producerId) ?? new HeldJobs();
    const marker = readMarker(bytes, at);
    if (marker === undefined) {
      addJobs(held, held, this.#clock, bytes, at);
      this.#held.set(producerId, held);
      return;
    }
    this.#held.delete(producerId);
    if (marker.isCommit) held.release(this.#queue, this.#ids);
  }
}
