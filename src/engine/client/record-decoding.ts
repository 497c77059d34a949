import { UnreadableBatchError } from '../common/errors.ts';
import type { PartitionInfo, ReadRecord, ReadResult } from '../common/types.ts';
import { decompress } from '../log/batch/codecs.ts';
import {
  batchBytes,
  CorruptBatchError,
  matchesCrc,
  nextOffset,
  readLeaderEpoch,
} from '../log/batch/record-batch.ts';
import { MAX_DECOMPRESSED_BATCH_BYTES, readRecords } from '../log/batch/record-batch-reader.ts';
import { AbortedBatches } from '../log/batch/transaction-marker.ts';
import type { FetchResponse } from '../shared/client-requests.ts';

/** Decodes a fetch response incrementally, so that a large one does not block the event loop. */
export class RecordDecoder {
  readonly #info: PartitionInfo;
  readonly #hwm: number;
  readonly #aborted: AbortedBatches;
  #bytes: Uint8Array;
  #at: number;
  #to: number;
  #offset: number;

  constructor(info: PartitionInfo, offset: number, response: FetchResponse) {
    this.#info = info;
    this.#hwm = response.hwm;
    this.#aborted = new AbortedBatches(response.aborted);
    this.#bytes = response.bytes;
    this.#at = response.from;
    this.#to = response.to;
    this.#offset = Math.max(offset, response.logStart);
  }

  get isAtEnd(): boolean {
    return this.#at >= this.#to;
  }

  /** The offset after all batches, whether or not they can be decoded. */
  get endOffset(): number {
    let end = this.#offset;
    for (let at = this.#at; at < this.#to; at += batchBytes(this.#bytes, at))
      end = nextOffset(this.#bytes, at);
    return end;
  }

  /** The leader epoch of the last batch, or -1. */
  get lastEpoch(): number {
    let epoch = -1;
    for (let at = this.#at; at < this.#to; at += batchBytes(this.#bytes, at))
      epoch = readLeaderEpoch(this.#bytes, at);
    return epoch;
  }

  /** Copies the remaining bytes, because a response's memory is valid only during its callback. */
  retain(): void {
    this.#bytes = new Uint8Array(this.#bytes.subarray(this.#at, this.#to));
    this.#to -= this.#at;
    this.#at = 0;
  }

  /**
   * Decodes whole batches, and stops once it has `minRecords` records. Stops early at a batch that cannot be read. If
   * the first batch of this call has a wrong checksum, returns 'corrupt'. If that batch is intact but cannot be
   * decoded, throws.
   */
  next(minRecords = Number.POSITIVE_INFINITY): ReadResult | 'corrupt' {
    const { topic, partition } = this.#info;
    const offset = this.#offset;
    const bytes = this.#bytes;
    const records: ReadRecord[] = [];
    let decompressedBytes = 0;
    const options = {
      fromOffset: offset,
      decompress: (codec: number, section: Uint8Array, limitBytes: number): Uint8Array => {
        const decompressed = decompress(codec, section, limitBytes);
        decompressedBytes += decompressed.length;
        return decompressed;
      },
    };
    // Also stop once MAX_DECOMPRESSED_BATCH_BYTES were decompressed, to limit memory. Each further batch could add as
    // much again.
    while (!this.isAtEnd && records.length < minRecords && decompressedBytes < MAX_DECOMPRESSED_BATCH_BYTES) {
      const at = this.#at;
      const end = at + batchBytes(bytes, at);
      const isIntact = matchesCrc(bytes, at);
      if (!isIntact && this.#offset === offset) return 'corrupt';
      if (!isIntact) break;
      if (this.#aborted.has(bytes, at)) this.#offset = nextOffset(bytes, at);
      else {
        const complete = records.length;
        try {
          this.#offset = readRecords(
            bytes,
            at,
            this.#to,
            (recordOffset, timestamp, key, value, headers) => {
              records.push({ topic, partition, offset: recordOffset, timestamp, key, value, headers });
            },
            options,
          );
        } catch (error) {
          if (this.#offset === offset) throw undecodable(this.#info, offset, nextOffset(bytes, at), error);
          records.length = complete;
          break;
        }
      }
      this.#at = end;
    }
    return { records, nextOffset: this.#offset, hwm: this.#hwm };
  }
}

/** The error for a batch that has a valid checksum but cannot be decoded: its producer wrote it that way. */
function undecodable(info: PartitionInfo, offset: number, next: number, cause: unknown): unknown {
  if (!(cause instanceof CorruptBatchError)) return cause;
  return new UnreadableBatchError(cause.code, info, offset, next, cause);
}
