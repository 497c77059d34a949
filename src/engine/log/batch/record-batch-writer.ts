// Encodes records into one RecordBatch: a producer has a writer for each partition.
//
//    record:  length          varint    of all that follows
//             attributes      i8        0, none is defined
//             timestamp delta varlong   to the batch's first record; may be negative
//             offset delta    varint    0, 1, 2 ...
//             key             varint length, bytes; length -1 is null
//             value           varint length, bytes; length -1 is null, a tombstone
//             headers         varint count, then per header: varint length, UTF-8 name; varint length, bytes
//
// One thread owns a writer. Its memory is private: the caller copies the finished bytes once, to their
// destination.
import { Buffer } from 'node:buffer';
import type { HeadersInput, HeaderValueInput } from '../../common/types.ts';
import { compress } from './codecs.ts';
import {
  BATCH_HEADER_BYTES,
  CRC_FROM,
  writeAttributes,
  writeBatchHeader,
  writeCrc,
  writeProducer,
} from './record-batch.ts';
import { varintBytes, varlongBytes, writeVarint, writeVarlong } from './varint.ts';

type HeaderPair = readonly [name: string, value: RecordData];

/** A key, a value, or a header's value. Strings are written as UTF-8. */
export type RecordData = HeaderValueInput | undefined;

/** The first buffer is small, because most partitions are idle. */
const INITIAL_BYTES = 1024;
/**
 * Up to this size a loop over the bytes is faster than the call that copies or encodes them (measured on Node
 * 20).
 */
const SHORT_DATA_BYTES = 8;
const SHORT_TEXT_BYTES = 16;

export class BatchWriter {
  readonly capacityBytes: number;
  #bytes: Uint8Array;
  /** The same memory as #bytes: only a Buffer can write strings at a position. */
  #text: Buffer;
  /** The end of the last complete record. Bytes after it are garbage. */
  #end = BATCH_HEADER_BYTES;
  #count = 0;
  /** The codec of the compressed records, which end at #compressedEnd. 0 until compress(). */
  #codec = 0;
  #compressedEnd = 0;
  #baseTimestamp = 0;
  #maxTimestamp = 0;
  #attributes = 0;
  #producerId = -1;
  #producerEpoch = -1;
  #baseSequence = -1;

  constructor(capacityBytes: number) {
    if (
      !Number.isInteger(capacityBytes) ||
      capacityBytes < BATCH_HEADER_BYTES ||
      capacityBytes > 0x7fffffff
    ) {
      throw new RangeError(
        `A batch holds between ${BATCH_HEADER_BYTES} bytes and 2 GiB, not ${capacityBytes}.`,
      );
    }
    this.capacityBytes = capacityBytes;
    this.#text = Buffer.allocUnsafeSlow(Math.min(INITIAL_BYTES, capacityBytes));
    this.#bytes = new Uint8Array(this.#text.buffer);
  }

  get count(): number {
    return this.#count;
  }

  /** The size so far, header included, without compression. */
  get bytes(): number {
    return this.#end;
  }

  get allocatedBytes(): number {
    return this.#bytes.length;
  }

  get isEmpty(): boolean {
    return this.#count === 0;
  }

  /**
   * Appends a record. If it does not fit, returns false and leaves the batch unchanged. A record that does not fit into
   * an empty batch needs a writer with a larger capacity. Throws a TypeError if the data or the timestamp has the wrong
   * type.
   */
  tryAppend(timestampMs: number, key: RecordData, value: RecordData, headers?: HeadersInput): boolean {
    const count = this.#count;
    if (count === 0) this.#baseTimestamp = checkedTimestamp(timestampMs);
    const timestampDelta = timestampMs - this.#baseTimestamp;
    // Either the timestamp is invalid, which throws, or it is so far from the base timestamp that the record needs a
    // new batch.
    if (!Number.isSafeInteger(timestampDelta)) {
      checkedTimestamp(timestampMs);
      return false;
    }
    const keyBytes = dataBytes(key);
    const valueBytes = dataBytes(value);
    const pairs = headers === undefined ? noHeaders : headerPairs(headers);
    const body =
      1 +
      varlongBytes(timestampDelta) +
      varintBytes(count) +
      fieldBytes(keyBytes) +
      fieldBytes(valueBytes) +
      (pairs.length === 0 ? 1 : headersBytes(pairs));
    const start = this.#end;
    const end = start + varintBytes(body) + body;
    if (end > this.#bytes.length && !this.#grow(end)) return false;

    const bytes = this.#bytes;
    let at = writeVarint(bytes, start, body);
    bytes[at++] = 0;
    at = writeVarlong(bytes, at, timestampDelta);
    at = writeVarint(bytes, at, count);
    at = this.#writeField(at, key, keyBytes);
    at = this.#writeField(at, value, valueBytes);
    if (pairs.length === 0) bytes[at] = 0;
    else this.#writeHeaders(at, pairs);
    if (count === 0 || timestampMs > this.#maxTimestamp) this.#maxTimestamp = timestampMs;
    this.#end = end;
    this.#count = count + 1;
    return true;
  }

  /** Sets the producer of an idempotent batch, until the next reset. */
  setProducer(id: number, epoch: number, baseSequence: number): void {
    this.#producerId = id;
    this.#producerEpoch = epoch;
    this.#baseSequence = baseSequence;
  }

  /** Sets the header's attribute bits, such as BatchAttribute.TRANSACTIONAL, until the next reset. */
  setAttributes(attributes: number): void {
    this.#attributes = attributes;
  }

  /**
   * Compresses the records, unless that saves nothing. No record may be added from then on, until the next
   * reset.
   */
  compress(codec: number): void {
    const records = this.#bytes.subarray(BATCH_HEADER_BYTES, this.#end);
    const compressed = compress(codec, records);
    if (compressed.length >= records.length) return;
    records.set(compressed);
    this.#codec = codec;
    this.#compressedEnd = BATCH_HEADER_BYTES + compressed.length;
  }

  /**
   * Writes the header and returns the batch's size. The CRC stays 0: the caller computes it after copying the bytes
   * into shared memory. Unless compress() was called, more records may be added before another finish().
   */
  finish(): number {
    if (this.#count === 0) throw new Error('A batch without records cannot be finished.');
    const bytes = this.#bytes;
    const size = this.#codec === 0 ? this.#end : this.#compressedEnd;
    writeBatchHeader(bytes, 0, size, this.#count, this.#baseTimestamp, this.#maxTimestamp);
    writeAttributes(bytes, 0, this.#attributes | this.#codec);
    writeProducer(bytes, 0, this.#producerId, this.#producerEpoch, this.#baseSequence);
    return size;
  }

  finishWithCrc(crc32c: (bytes: Uint8Array) => number): number {
    const size = this.finish();
    writeCrc(this.#bytes, 0, crc32c(this.#bytes.subarray(CRC_FROM, size)));
    return size;
  }

  /** Returns the encoded batch. It is valid until the next append or reset, because the buffer is reused. */
  bytesView(): Uint8Array {
    return this.#bytes.subarray(0, this.#codec === 0 ? this.#end : this.#compressedEnd);
  }

  /** Clears records, producer and attributes, but keeps the buffer. */
  reset(): void {
    this.#end = BATCH_HEADER_BYTES;
    this.#count = 0;
    this.#attributes = 0;
    this.#codec = 0;
    this.setProducer(-1, -1, -1);
  }

  #grow(needed: number): boolean {
    if (needed > this.capacityBytes) return false;
    const doubled = Math.max(needed, this.#bytes.length * 2);
    const text = Buffer.allocUnsafeSlow(Math.min(this.capacityBytes, doubled));
    const bytes = new Uint8Array(text.buffer);
    bytes.set(this.bytesView());
    this.#text = text;
    this.#bytes = bytes;
    return true;
  }

  #writeField(at: number, data: RecordData, size: number): number {
    const bytes = this.#bytes;
    const from = writeVarint(bytes, at, size);
    if (data === null || data === undefined) return from;
    if (typeof data === 'string') this.#writeText(from, data, size);
    else if (size > SHORT_DATA_BYTES) bytes.set(data, from);
    else for (let index = 0; index < size; index++) bytes[from + index] = data[index];
    return from + size;
  }

  #writeText(from: number, text: string, size: number): void {
    if (size !== text.length) {
      this.#text.write(text, from, size, 'utf8');
    } else if (size > SHORT_TEXT_BYTES) {
      // The text is ASCII, so it has as many bytes as characters.
      this.#text.write(text, from, size, 'latin1');
    } else {
      const bytes = this.#bytes;
      for (let index = 0; index < size; index++) bytes[from + index] = text.charCodeAt(index);
    }
  }

  #writeHeaders(from: number, pairs: readonly HeaderPair[]): void {
    let at = writeVarint(this.#bytes, from, pairs.length);
    for (const [name, value] of pairs) {
      at = this.#writeField(at, name, dataBytes(name));
      at = this.#writeField(at, value, dataBytes(value));
    }
  }
}

/** Returns the size of a batch with only this record, which `max.message.bytes` limits. */
export function singleRecordBatchBytes(key: RecordData, value: RecordData, headers?: HeadersInput): number {
  const pairs = headers === undefined ? noHeaders : headerPairs(headers);
  // In a batch's first record, attributes and both deltas take one byte each.
  const body = 3 + fieldBytes(dataBytes(key)) + fieldBytes(dataBytes(value)) + headersBytes(pairs);
  return BATCH_HEADER_BYTES + varintBytes(body) + body;
}

const noHeaders: readonly HeaderPair[] = [];

function headerPairs(headers: HeadersInput): readonly HeaderPair[] {
  if (Array.isArray(headers)) return headers;
  const named = headers as Readonly<Record<string, RecordData>>;
  // Object.entries would take 80 ns longer.
  return Object.keys(named).map((name) => [name, named[name]]);
}

function headersBytes(pairs: readonly HeaderPair[]): number {
  let size = varintBytes(pairs.length);
  for (const [name, value] of pairs) {
    if (typeof name !== 'string') throw new TypeError('The name of a record header must be a string.');
    size += fieldBytes(dataBytes(name)) + fieldBytes(dataBytes(value));
  }
  return size;
}

/** Returns the stored size of a key, value or header, or -1 for null. */
function dataBytes(data: RecordData): number {
  if (data === null || data === undefined) return -1;
  if (typeof data === 'string') return Buffer.byteLength(data);
  if (data instanceof Uint8Array || isForeignUint8Array(data)) return (data as Uint8Array).length;
  throw new TypeError('A record key, value or header must be a Uint8Array, a string or null.');
}

/** Recognizes a Uint8Array of another realm, as in test runners and vm contexts. It fails instanceof. */
function isForeignUint8Array(data: unknown): boolean {
  return Object.prototype.toString.call(data) === '[object Uint8Array]';
}

function fieldBytes(size: number): number {
  return varintBytes(size) + Math.max(size, 0);
}

function checkedTimestamp(timestampMs: number): number {
  if (Number.isSafeInteger(timestampMs)) return timestampMs;
  throw new TypeError('A record timestamp must be a whole number of milliseconds.');
}
