// Decodes the records of a batch from untrusted bytes, which may be in a ring buffer and be overwritten
// concurrently. The record layout is in record-batch-writer.ts.
//
// Records are copied in blocks called *slabs*, and keys and values are views of a slab. src/DECISIONS.md says why.
import { Buffer } from 'node:buffer';
import type { DecodedHeader } from '../../common/types.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  batchBytes,
  batchFaultMessage,
  CODEC_NAMES,
  CorruptBatchError,
  checkBatch,
  codecOf,
  isControl,
  MIN_RECORD_BYTES,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseTimestamp,
  readLastOffsetDelta,
  readMaxTimestamp,
  readRecordCount,
} from './record-batch.ts';
import { VarintReader } from './varint.ts';

/**
 * Called for each record in offset order. The fields are separate arguments, so that the reader need not allocate an
 * object for each record.
 */
export type RecordVisitor = (
  offset: number,
  timestamp: number,
  key: Buffer | null,
  value: Buffer | null,
  headers: readonly DecodedHeader[],
) => void;

/**
 * Decompresses into at most `limitBytes`, or throws. The result may be in reused memory, because callers copy
 * it.
 */
export type Decompress = (codec: number, bytes: Uint8Array, limitBytes: number) => Uint8Array;

export interface BatchReadOptions {
  /** Records below this offset are skipped: a fetch may start in the middle of a batch. */
  readonly fromOffset?: number;
  /** The maximum number of records to visit. The rest of the batch is neither visited nor checked. */
  readonly maxRecords?: number;
  /** Decompresses the records. Without this function, a compressed batch counts as corrupt. */
  readonly decompress?: Decompress;
  readonly maxDecompressedBytes?: number;
  /** Control records are skipped by default. */
  readonly includeControl?: boolean;
}

/**
 * Limits the decompressed size of a batch, because a few KiB can decompress into gigabytes. The limit is 64 times the
 * usual maximum size of a batch.
 */
export const MAX_DECOMPRESSED_BATCH_BYTES = 64 << 20;
/** The size of a slab. With half this size, each record costs 5 ns more. Larger slabs save nothing. */
const SLAB_BYTES = 32 << 10;
const WORD_BYTES = 8;
const noHeaders: readonly DecodedHeader[] = Object.freeze([]);
const noText = Buffer.alloc(0);
const species = Reflect.get(Buffer, Symbol.species);
/**
 * Creates a Buffer over existing memory. This is Node's internal Buffer class, which `Symbol.species` exposes. Its
 * constructor is as fast as that of Uint8Array, while Buffer.from() and subarray() take up to twice as long. If the
 * runtime does not expose the class, Buffer.from() is used, because `new Buffer()` is deprecated.
 */
export const BufferView = (species === Buffer ? bufferFrom : species) as new (
  memory: ArrayBufferLike,
  from: number,
  size: number,
) => Buffer;

function bufferFrom(memory: ArrayBufferLike, from: number, size: number): Buffer {
  return Buffer.from(memory, from, size);
}

/**
 * Visits the records of the batch at `at`, without reading at or beyond `end`, and returns the offset after the batch.
 * Throws a CorruptBatchError if the batch is invalid. The records before the invalid part have already been visited by
 * then, so check the CRC before this call.
 */
export function readRecords(
  bytes: Uint8Array,
  at: number,
  end: number,
  visit: RecordVisitor,
  options: BatchReadOptions = {},
): number {
  if (at < 0 || end > bytes.length) throw new RangeError('The batch lies outside of the bytes.');
  // The header is copied before it is checked, since the original may be overwritten between the check and
  // the use.
  const header = new Uint8Array(BATCH_HEADER_BYTES);
  header.set(bytes.subarray(at, Math.min(end, at + BATCH_HEADER_BYTES)));
  const fault = checkBatch(header, 0, end - at);
  if (fault !== 0) throw new CorruptBatchError(batchFaultMessage(fault));
  const attributes = readAttributes(header, 0);
  const next = nextOffset(header, 0);
  const from = options.fromOffset ?? 0;
  if (from >= next || (isControl(attributes) && options.includeControl !== true)) return next;

  const codec = codecOf(attributes);
  const section = bytes.subarray(at + BATCH_HEADER_BYTES, at + batchBytes(header, 0));
  visitSection(codec === 0 ? section : decompressSection(codec, section, options), header, visit, options);
  return next;
}

function decompressSection(codec: number, section: Uint8Array, options: BatchReadOptions): Uint8Array {
  const { decompress, maxDecompressedBytes = MAX_DECOMPRESSED_BATCH_BYTES } = options;
  if (decompress === undefined)
    throw new CorruptBatchError(`The batch is compressed with ${CODEC_NAMES[codec]}, and must not be.`);
  let records: Uint8Array;
  try {
    records = decompress(codec, section, maxDecompressedBytes);
  } catch (error) {
    throw new CorruptBatchError(`The records do not decompress with ${CODEC_NAMES[codec]}.`, {
      cause: error,
    });
  }
  if (records.length <= maxDecompressedBytes) return records;
  throw new CorruptBatchError(`The records decompress to more than ${maxDecompressedBytes} bytes.`);
}

function visitSection(
  section: Uint8Array,
  header: Uint8Array,
  visit: RecordVisitor,
  options: BatchReadOptions,
): void {
  const count = readRecordCount(header, 0);
  const { fromOffset = 0, maxRecords = count } = options;
  const baseOffset = readBaseOffset(header, 0);
  const lastDelta = readLastOffsetDelta(header, 0);
  const baseTimestamp = readBaseTimestamp(header, 0);
  const isAppendTime = (readAttributes(header, 0) & BatchAttribute.LOG_APPEND_TIME) !== 0;
  const appendTime = readMaxTimestamp(header, 0);
  // Each byte is read only once, so it cannot change between its check and its use. The length and the deltas of a
  // record are read in place, and its other fields from a slab. If the ring buffer is overwritten meanwhile, the
  // records are garbage, and the caller has to detect that.
  const source = new VarintReader(section, 0, section.length);
  const slab = new Slab(section);
  let previousDelta = -1;
  for (let index = 0, visited = 0; index < count; index++) {
    source.end = section.length;
    const length = source.readVarint();
    const end = source.at + length;
    if (length < MIN_RECORD_BYTES - 1 || end > section.length) {
      throw new CorruptBatchError('A record is shorter than its fields, or longer than its batch.');
    }
    source.end = end;
    source.readByte();
    const timestampDelta = source.readVarlong();
    const offsetDelta = source.readVarint();
    if (offsetDelta <= previousDelta || offsetDelta > lastDelta) {
      throw new CorruptBatchError('The offsets of the records are out of order, or beyond the batch.');
    }
    previousDelta = offsetDelta;
    if (baseOffset + offsetDelta >= fromOffset) {
      if (visited++ === maxRecords) return;
      slab.moveTo(source.at, end);
      const key = slab.readField();
      const value = slab.readField();
      const headers = slab.readHeaders();
      if (slab.at !== slab.end) throw new CorruptBatchError('A record is longer than its fields.');
      visit(
        baseOffset + offsetDelta,
        isAppendTime ? appendTime : baseTimestamp + timestampDelta,
        key,
        value,
        headers,
      );
    }
    source.at = end;
  }
  if (source.at !== section.length) throw new CorruptBatchError('Bytes remain after the last record.');
}

/** A private copy of a part of the records section, with a read position in the current record. */
class Slab extends VarintReader {
  readonly #section: Uint8Array;
  #text: Buffer = noText;
  /** The position in the section of the slab's first byte. The first few bytes may be padding. */
  #from = 0;
  #to = 0;

  constructor(section: Uint8Array) {
    super(noText, 0, 0);
    this.#section = section;
  }

  /** Moves to the range [from, end) of the section, which must not start before the previous one. */
  moveTo(from: number, end: number): void {
    if (end > this.#to) this.#fill(from, end);
    this.at = from - this.#from;
    this.end = end - this.#from;
  }

  /** Reads a key, a value or a header's value. */
  readField(): Buffer | null {
    const size = this.readVarint();
    if (size === -1) return null;
    const from = this.#skip(size);
    return new BufferView(this.#text.buffer, from, size);
  }

  readHeaders(): readonly DecodedHeader[] {
    const count = this.readVarint();
    if (count === 0) return noHeaders;
    // A header takes at least two bytes. This is checked first, so that a corrupt count does not lead to a
    // huge array.
    if (count < 0 || count * 2 > this.end - this.at) {
      throw new CorruptBatchError('The header count of a record does not fit its length.');
    }
    const headers: DecodedHeader[] = [];
    for (let index = 0; index < count; index++) headers.push([this.#readName(), this.readField()]);
    return headers;
  }

  #readName(): string {
    const size = this.readVarint();
    const from = this.#skip(size);
    return this.#text.toString('utf8', from, from + size);
  }

  /** Skips `size` bytes and returns where they start. */
  #skip(size: number): number {
    const from = this.at;
    if (size < 0 || size > this.end - from) {
      throw new CorruptBatchError('A key, value or header is longer than its record, or of negative length.');
    }
    this.at = from + size;
    return from;
  }

  #fill(from: number, end: number): void {
    const to = Math.min(this.#section.length, Math.max(end, from + SLAB_BYTES));
    // Copies from shared memory go word by word only if both sides are aligned alike. Otherwise they go byte
    // by byte, which is several times slower.
    const shift = (this.#section.byteOffset + from) % WORD_BYTES;
    this.#text = Buffer.allocUnsafeSlow(shift + to - from);
    this.bytes = new Uint8Array(this.#text.buffer);
    this.bytes.set(this.#section.subarray(from, to), shift);
    this.#from = from - shift;
    this.#to = to;
  }
}
