import { messageOfThrown, requireOptions, TidemarkError } from '../../engine/common/errors.ts';
import { MAX_JOB_TRACE_BYTES, MAX_JOB_VALUE_BYTES } from '../../engine/common/limits.ts';
import type { DecodedHeader } from '../../engine/common/types.ts';
import { decompressAny } from '../../engine/log/batch/codecs.ts';
import {
  CorruptBatchError,
  isTransactional,
  matchesCrc,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readProducerId,
  UnsupportedCompressionError,
} from '../../engine/log/batch/record-batch.ts';
import { readRecords } from '../../engine/log/batch/record-batch-reader.ts';
import { readMarker } from '../../engine/log/batch/transaction-marker.ts';
import { decodeTrace, encodeBody, encodeTrace } from '../core/codec.ts';
import { DEFAULT_JOB_OPTIONS, type NewJob, newJob, SEND_OPTIONS } from '../core/job-options.ts';
import type { JobQueue } from '../core/job-queue.ts';
import { SortedSet } from '../core/sorted-set.ts';
import { OPTIONS_HEADER, TRACE_HEADER } from '../protocol/requests.ts';
import type { QueueLog } from './queue-log.ts';

const MAX_RECORDS_PER_CALL = 10_000;
const W3C_TRACE_HEADERS = ['traceparent', 'tracestate', 'baggage'];

/** Orders records: by the offset at which they became visible, and then by their own. */
type Position = readonly [visibleAt: number, offset: number];

interface ProducedBatch {
  /** The offset of the batch, or of the marker that has committed its transaction. */
  readonly visibleAt: number;
  readonly offset: number;
}

/**
 * Turns the records that producers write to a queue's topic into jobs. That is how transactions and Kafka
 * clients send jobs. Each job is stored atomically with the position after its record, so it is added once.
 */
export class Inbox {
  readonly #log: QueueLog;
  /** Maps a producer to the offsets of the batches of its open transaction. */
  readonly #open = new Map<number, number[]>();
  readonly #pending = new SortedSet<ProducedBatch>(
    (one, other) => one.visibleAt - other.visibleAt || one.offset - other.offset,
  );

  constructor(log: QueueLog) {
    this.#log = log;
  }

  get isEmpty(): boolean {
    return this.#pending.size === 0;
  }

  /** The log must be kept from this offset on. */
  get oldest(): number {
    let oldest = Number.POSITIVE_INFINITY;
    for (const { offset } of this.#pending.values()) oldest = Math.min(oldest, offset);
    for (const [offset] of this.#open.values()) oldest = Math.min(oldest, offset);
    return oldest;
  }

  /** Call this for each batch of a producer and each transaction marker, in order. */
  readonly add = (bytes: Uint8Array, at: number): void => {
    const offset = readBaseOffset(bytes, at);
    if (!isTransactional(readAttributes(bytes, at))) {
      this.#pending.add({ visibleAt: offset, offset });
      return;
    }
    const producer = readProducerId(bytes, at);
    const batches = this.#open.get(producer) ?? [];
    const marker = readMarker(bytes, at);
    if (marker === undefined) {
      batches.push(offset);
      this.#open.set(producer, batches);
      return;
    }
    this.#open.delete(producer);
    if (marker.isCommit) for (const batch of batches) this.#pending.add({ visibleAt: offset, offset: batch });
  };

  /** Adds some of the records that are not jobs yet. */
  drain(queue: JobQueue): void {
    let left = MAX_RECORDS_PER_CALL;
    for (let batch = this.#pending.first; batch !== undefined && left > 0; batch = this.#pending.first) {
      const [visibleAt, offset] = (this.#log.records.get('inbox')?.value as Position) ?? [-1, 0];
      const from = batch.visibleAt === visibleAt ? Math.max(offset, batch.offset) : batch.offset;
      if (batch.visibleAt >= visibleAt) left -= this.#read(queue, batch, from, left);
      if (left > 0) this.#pending.delete(batch);
    }
  }

  /** Adds up to `max` records of a batch, and returns how many. */
  #read(queue: JobQueue, { visibleAt, offset: base }: ProducedBatch, from: number, max: number): number {
    const log = this.#log;
    let next = from;
    const take = (addJob: (id: string) => void): void => {
      if (next - from === max) return;
      addJob(`record-${next}`);
      log.put('inbox', [visibleAt, ++next] satisfies Position);
      log.split();
    };
    log.visit(base, log.scannedTo, 1, (bytes, at) => {
      try {
        if (!matchesCrc(bytes, at)) log.reportDamage(base);
        if (!matchesCrc(bytes, at)) throw new CorruptBatchError('Its batch does not match its checksum.');
        readRecords(
          bytes,
          at,
          bytes.length,
          (_, ...record) => take((id) => addRecord(queue, id, ...record)),
          {
            decompress: decompressAny,
            fromOffset: from,
          },
        );
      } catch (cause) {
        if (!(cause instanceof CorruptBatchError || cause instanceof UnsupportedCompressionError))
          throw cause;
        const error = new TidemarkError('CORRUPT_MESSAGE', `The record cannot be read. ${cause.message}`);
        const end = Math.min(nextOffset(bytes, at), from + max);
        while (next < end) take((id) => queue.addFailed(plainJob(id), error));
      }
    });
    return next - from;
  }
}

function plainJob(id: string): NewJob {
  return { id, key: undefined, options: DEFAULT_JOB_OPTIONS, delayMs: 0, ifExists: 'ignore' };
}

function addRecord(
  queue: JobQueue,
  id: string,
  sentAt: number,
  key: Buffer | null,
  value: Buffer | null,
  headers: readonly DecodedHeader[],
): void {
  const header = (name: string) => headers.find(([each]) => each === name)?.[1]?.toString();
  let job: NewJob;
  try {
    const options = JSON.parse(header(OPTIONS_HEADER) ?? '{}');
    requireOptions(OPTIONS_HEADER, options, SEND_OPTIONS);
    if (value !== null && value.length > MAX_JOB_VALUE_BYTES)
      throw new Error(`Its value has more than ${MAX_JOB_VALUE_BYTES} bytes.`);
    job = newJob({ key: key?.toString() || undefined, ...options }, DEFAULT_JOB_OPTIONS, () => id);
  } catch (cause) {
    const message = `The record is not a valid job: ${messageOfThrown(cause).slice(0, 1_000)}`;
    queue.addFailed(plainJob(id), new TidemarkError('INVALID_RECORD', message));
    return;
  }
  const own = header(TRACE_HEADER)?.slice(0, MAX_JOB_TRACE_BYTES);
  const trace = encodeTrace(
    own === undefined
      ? Object.fromEntries(W3C_TRACE_HEADERS.map((name) => [name, header(name)]))
      : decodeTrace(own),
  );
  queue.send(job, encodeBody({ sentAt, trace, value, nonce: job.id === id ? undefined : id }));
}
