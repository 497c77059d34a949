// Skips the empty batches at the start of a fetch. KafkaJS takes its next offset from the records of a response, so it
// would repeat a fetch forever if the response had only empty batches.
//
// A response therefore begins at the first batch with records. If there is no such batch, the response has the last
// empty batch, which lets other clients advance their position to the end of the log.
import { endOfRecords, type FetchedPartition, readLog } from '../../../engine/broker/api/fetch.ts';
import type { LogServices } from '../../../engine/broker/api/log-services.ts';
import type { Extent, PartitionLog } from '../../../engine/common/types.ts';
import { BATCH_HEADER_BYTES, batchBytes, nextOffset } from '../../../engine/log/batch/record-batch.ts';

const READ_BYTES = 64 * BATCH_HEADER_BYTES;
/**
 * How many times one skipper may read the log to skip empty batches. This many reads block the broker for a few
 * milliseconds.
 */
const MAX_READS = 128;

export interface LocatedPartition extends FetchedPartition {
  /** The size of the batch at the request's offset, or 0 if there is nothing to read. */
  readonly firstBatchBytes: number;
}

/** Whether a batch of this size has records. */
export function hasRecords(bytes: number): boolean {
  return bytes > BATCH_HEADER_BYTES;
}

/**
 * Removes, in place, each empty batch that another empty batch follows, because kafka-go panics at two in a row. The
 * last batch always stays, so the client's next offset is the same. A transaction marker is never empty.
 */
export function withoutEmptyRuns(bytes: Uint8Array): Uint8Array {
  let length = 0;
  for (let at = 0, next = 0; at < bytes.length; at = next) {
    next = at + batchBytes(bytes, at);
    if (!hasRecords(next - at) && next < bytes.length && !hasRecords(batchBytes(bytes, next))) continue;
    if (length < at) bytes.copyWithin(length, at, next);
    length += next - at;
  }
  return bytes.subarray(0, length);
}

/** Advances the offsets of one fetch request past empty batches, until it has used up MAX_READS. */
export class EmptyBatchSkipper {
  readonly #broker: LogServices;
  #readsLeft = MAX_READS;

  constructor(broker: LogServices) {
    this.#broker = broker;
  }

  /** Whether this skipper has used up its reads. A new skipper then has to continue from the offsets reached so far. */
  get isExhausted(): boolean {
    return this.#readsLeft === 0;
  }

  skip(partition: FetchedPartition): LocatedPartition {
    const { request, replica } = partition;
    const end = partition.error === 'NONE' ? endOfRecords(this.#broker, partition) : request.offset;
    if (replica === undefined || request.offset >= end) return { ...partition, firstBatchBytes: 0 };
    let first = { offset: request.offset, bytes: 0 };
    const error = readLog(this.#broker, replica, (log) => {
      first = this.#firstBatch(log, request.offset, end);
    });
    return { request: { ...request, offset: first.offset }, replica, error, firstBatchBytes: first.bytes };
  }

  #firstBatch(log: PartitionLog, from: number, end: number): { offset: number; bytes: number } {
    for (let offset = from; ; this.#readsLeft--) {
      const bytes = log.batchBytesAt(offset);
      if (bytes !== BATCH_HEADER_BYTES || this.isExhausted) return { offset, bytes };
      // Read with CRC checks, because a corrupt header could make the fetch skip real records.
      const extent = log.read(offset, READ_BYTES, end, true);
      const next = extent && offsetAfterEmpty(extent, end);
      if (next === undefined) return { offset, bytes };
      offset = next;
    }
  }
}

/**
 * Returns the offset after the empty batches at the start of the extent, or undefined if there is no batch to skip. The
 * last batch before `end` is never skipped.
 */
function offsetAfterEmpty({ bytes, from, to }: Extent, end: number): number | undefined {
  let offset: number | undefined;
  for (let at = from; at < to; at += BATCH_HEADER_BYTES) {
    if (hasRecords(batchBytes(bytes, at)) || nextOffset(bytes, at) >= end) break;
    offset = nextOffset(bytes, at);
  }
  return offset;
}
