import { decompress } from '../batch/codecs.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  CorruptBatchError,
  codecOf,
  MIN_RECORD_BYTES,
  readAttributes,
  readBaseOffset,
  readLastOffsetDelta,
  readRecordCount,
} from '../batch/record-batch.ts';
import { MAX_DECOMPRESSED_BATCH_BYTES } from '../batch/record-batch-reader.ts';
import { VarintReader } from '../batch/varint.ts';

/** Returns the decompressed records of a batch. Throws if they cannot be decompressed. */
export function sectionOf(
  bytes: Uint8Array,
  at: number,
  limitBytes = MAX_DECOMPRESSED_BATCH_BYTES,
): Uint8Array {
  const section = bytes.subarray(at + BATCH_HEADER_BYTES, at + batchBytes(bytes, at));
  const codec = codecOf(readAttributes(bytes, at));
  if (codec === 0 || readRecordCount(bytes, at) === 0) return section;
  try {
    return decompress(codec, section, limitBytes);
  } catch (cause) {
    const base = readBaseOffset(bytes, at);
    throw new CorruptBatchError(`The records of the batch at offset ${base} do not decompress.`, { cause });
  }
}

/**
 * Iterates over the records of a batch, and holds the positions of the current record's fields. It copies and
 * allocates nothing per record, because compaction needs little more than the keys.
 */
export class RecordWalker {
  readonly section: Uint8Array;
  readonly #source: VarintReader;
  readonly #count: number;
  readonly #lastDelta: number;
  #index = 0;
  attributes = 0;
  timestampDelta = 0;
  offsetDelta = -1;
  /** The position of the key's length, after the offset delta. */
  restFrom = 0;
  keyFrom = 0;
  /** -1 if the record has no key. */
  keyBytes = -1;
  /** False for a tombstone. */
  hasValue = false;
  end = 0;

  /** `section` holds the records of the batch whose header is at `at`. */
  constructor(section: Uint8Array, bytes: Uint8Array, at: number) {
    this.section = section;
    this.#source = new VarintReader(section, 0, section.length);
    this.#count = readRecordCount(bytes, at);
    this.#lastDelta = readLastOffsetDelta(bytes, at);
  }

  /** Moves to the next record. Returns false after the last one. */
  next(): boolean {
    const source = this.#source;
    source.at = this.end;
    source.end = this.section.length;
    if (this.#index === this.#count) {
      if (source.at !== source.end) throw new CorruptBatchError('Bytes remain after the last record.');
      return false;
    }
    this.#index += 1;
    const length = source.readVarint();
    const end = source.at + length;
    if (length < MIN_RECORD_BYTES - 1 || end > this.section.length)
      throw new CorruptBatchError('A record is shorter than its fields, or longer than its batch.');
    source.end = end;
    this.end = end;
    this.attributes = source.readByte();
    this.timestampDelta = source.readVarlong();
    const offsetDelta = source.readVarint();
    if (offsetDelta <= this.offsetDelta || offsetDelta > this.#lastDelta)
      throw new CorruptBatchError('The offsets of the records are out of order, or beyond the batch.');
    this.offsetDelta = offsetDelta;
    this.restFrom = source.at;
    this.keyBytes = source.readVarint();
    this.keyFrom = source.at;
    source.at += Math.max(0, this.keyBytes);
    const valueBytes = source.readVarint();
    this.hasValue = valueBytes !== -1;
    if (this.keyBytes < -1 || valueBytes < -1 || source.at + valueBytes > end)
      throw new CorruptBatchError('A key or value is longer than its record, or of negative length.');
    return true;
  }
}
