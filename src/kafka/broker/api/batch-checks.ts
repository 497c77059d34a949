// A few kilobytes of compressed records can take half a second to validate. This module spreads that work, so
// that the broker serves its other clients meanwhile.

import {
  ITERATION_BYTES,
  MAX_DECOMPRESSED_BYTES,
  MIN_BATCH_COST_BYTES,
} from '../../../engine/common/limits.ts';
import { checkRecords, inputCostOf } from '../../../engine/log/batch/codecs.ts';
import {
  CODECS,
  checkProducedBatch,
  codecOf,
  readAttributes,
} from '../../../engine/log/batch/record-batch.ts';
import type { SliceScheduler } from '../../../rpc/broker/request-parts.ts';
import {
  DECOMPRESSED_BURST_BYTES,
  DECOMPRESSED_BYTES_PER_SECOND,
  LISTENER_BUFFER_BYTES,
  MAX_INLINE_DECOMPRESSED_BYTES,
} from '../../limits.ts';
import type { ConnectionContext } from '../connection.ts';
import { partitionIdOf } from './metadata.ts';

/** Each waiting request counts this much more toward LISTENER_BUFFER_BYTES, which bounds their number. */
const MIN_WAITING_BYTES = 1 << 20;

/**
 * The first slice of a request is this short while other requests wait. Otherwise the first slices of many
 * connections would add up.
 */
const BUSY_SLICE_BYTES = 128 << 10;

/** The pool's first check of a batch decompresses at most this much. That suffices for nearly all but zip bombs. */
const FIRST_CHECK_BYTES = 4 << 20;

/** A partition's part of a produce request. */
export interface RequestBatch {
  readonly topic: string;
  readonly index: number;
  records: Uint8Array | null;
  /** Appends or rejects the batch. `withoutKey` is the result of checkRecords(), if that has run. */
  serve(withoutKey?: number): void;
  /** Rejects the batch with a retriable error. */
  postpone(): void;
}

/**
 * Serves the batches of produce requests in their order, and validates the compressed ones on the way. Most
 * requests are done at once. A longer one continues in slices, and leaves its large batches to the background
 * pool.
 */
export class BatchChecks {
  readonly #scheduler: SliceScheduler;
  /** The size of all requests that are not done. */
  #waitingBytes = 0;
  /**
   * The latest check of each kind. A broker runs one of each in the pool at a time, so that scans and
   * compaction do not queue behind many.
   */
  readonly #last: Record<'first' | 'full', Promise<unknown>> = {
    first: Promise.resolve(),
    full: Promise.resolve(),
  };
  #isClosed = false;

  constructor(scheduler: SliceScheduler) {
    this.#scheduler = scheduler;
  }

  serve(context: ConnectionContext, batches: readonly RequestBatch[]): void {
    const isBusy = this.#waitingBytes > 0;
    const { served, isLarge } = serveSlice(context, batches, 0, isBusy ? BUSY_SLICE_BYTES : undefined);
    if (served === batches.length) return;
    const rest = batches.slice(served);
    const bytes = rest.reduce((sum, { records }) => sum + (records?.length ?? 0), MIN_WAITING_BYTES);
    if (this.#waitingBytes + bytes > LISTENER_BUFFER_BYTES) {
      for (const batch of rest) batch.postpone();
      return;
    }
    // The request's memory is reused as soon as the handler returns.
    for (const batch of rest) batch.records &&= new Uint8Array(batch.records);
    this.#waitingBytes += bytes;
    // Later requests of this client must not overtake these batches.
    const release = context.client.hold();
    this.#serveRest(context, rest, isLarge && !isBusy)
      .catch(context.onError)
      .finally(() => {
        this.#waitingBytes -= bytes;
        const excessBytes = context.decompressed.bytes - DECOMPRESSED_BURST_BYTES;
        if (excessBytes > 0 && !this.#isClosed)
          context.client.mute((1_000 * excessBytes) / DECOMPRESSED_BYTES_PER_SECOND);
        release();
      });
  }

  /** Drops the waiting batches, because the logs are closed. */
  close(): void {
    this.#isClosed = true;
  }

  async #serveRest(
    context: ConnectionContext,
    batches: readonly RequestBatch[],
    startsLarge: boolean,
  ): Promise<void> {
    let next = { served: 0, isLarge: startsLarge };
    while (next.served < batches.length) {
      const batch = batches[next.served];
      const withoutKey = next.isLarge
        ? await this.#checkInPool(context, batch.records as Uint8Array)
        : undefined;
      await this.#scheduler.next();
      if (this.#isClosed) return;
      if (next.isLarge) batch.serve(withoutKey);
      next = serveSlice(context, batches, next.served + Number(next.isLarge));
    }
  }

  /** Resolves to undefined if the pool cannot run. The append then checks the batch on this thread. */
  async #checkInPool(context: ConnectionContext, batch: Uint8Array): Promise<number | undefined> {
    let result = await this.#runInPool(context, batch, 'first');
    if (result?.withoutKey === -1 && result.decompressedBytes >= FIRST_CHECK_BYTES)
      result = await this.#runInPool(context, batch, 'full');
    context.decompressed.bytes += result?.decompressedBytes ?? 0;
    return result?.withoutKey;
  }

  #runInPool({ broker }: ConnectionContext, batch: Uint8Array, check: 'first' | 'full') {
    const limitBytes = check === 'first' ? FIRST_CHECK_BYTES : undefined;
    const checked = this.#last[check]
      .then(() => (this.#isClosed ? undefined : broker.background?.run({ kind: 'check', batch, limitBytes })))
      .catch(() => undefined);
    this.#last[check] = checked;
    return checked;
  }
}

/**
 * Serves batches from the index `from` on, for a few milliseconds. Returns the index of the next batch, and
 * whether that one exceeds `limitBytes`.
 */
function serveSlice(
  context: ConnectionContext,
  batches: readonly RequestBatch[],
  from: number,
  limitBytes = MAX_INLINE_DECOMPRESSED_BYTES,
): { served: number; isLarge: boolean } {
  const { decompressed } = context;
  const endBytes = decompressed.bytes + Math.min(limitBytes, ITERATION_BYTES);
  let served = from;
  for (; served < batches.length && decompressed.bytes < endBytes; served++) {
    const batch = batches[served];
    const { records } = batch;
    if (records === null || !needsCheck(context, batch, records)) {
      batch.serve();
      continue;
    }
    const inputCost = inputCostOf(codecOf(readAttributes(records, 0)), records.length);
    if (inputCost > limitBytes) return { served, isLarge: true };
    const output = { bytes: 0 };
    const withoutKey = checkRecords(records, 0, output, limitBytes);
    decompressed.bytes += Math.max(output.bytes, inputCost, MIN_BATCH_COST_BYTES);
    // The check has stopped at the limit, so the batch may still be valid.
    if (withoutKey === -1 && output.bytes >= limitBytes) return { served, isLarge: true };
    batch.serve(withoutKey);
  }
  return { served, isLarge: false };
}

/** Whether the append would decompress the batch, rather than reject it for a cheaper reason. */
function needsCheck(
  context: ConnectionContext,
  { topic, index }: RequestBatch,
  records: Uint8Array,
): boolean {
  const codec = codecOf(readAttributes(records, 0));
  if (codec === CODECS.none || context.decompressed.bytes >= MAX_DECOMPRESSED_BYTES) return false;
  const replica = context.broker.replicas[partitionIdOf(context, topic, index) ?? -1];
  if (replica?.isLeader !== true) return false;
  return checkProducedBatch(records, 0, records.length, replica.config['max.message.bytes']) === 0;
}
