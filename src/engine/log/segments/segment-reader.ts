import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  BatchFault,
  batchBytes,
  CRC_FROM,
  checkBatch,
  codecOf,
  readAttributes,
  readBaseOffset,
  readLeaderEpoch,
  readRecordCount,
} from '../batch/record-batch.ts';
import { readUnstampedCrc } from '../batch/stamp.ts';
import { type DiskError, type DiskFile, isBadSector } from '../files/disk.ts';
import { stampSeedOf } from '../files/file-names.ts';

export const SECTOR_BYTES = 512;
const MAX_VARINT_BYTES = 5;
/** How much of the file is buffered. This is large enough to need few reads, and small enough for the CPU caches. */
const WINDOW_BYTES = 256 << 10;
/** The byte that is returned for all of an unreadable sector. Zeros would look like a write lost in a power failure. */
const UNREADABLE = 0xa5;

/** Reads a file that may be corrupt in any way, including sectors that cannot be read. */
export class SegmentReader {
  readonly size: number;
  /** The seed of the stamps. */
  readonly seed: number;
  readonly #file: DiskFile | undefined;
  #window = Buffer.alloc(0);
  #from = 0;
  #to = 0;
  #hasSeenCorruption = false;
  /** The byte ranges for which a read failed. A range stays listed even if a later read of it succeeds. */
  readonly #unreadable: { from: number; to: number; error: DiskError }[] = [];

  /** A missing file reads like an empty one. Bytes from `end` on are ignored. */
  constructor(
    file: DiskFile | undefined,
    { end = Number.POSITIVE_INFINITY, seed = stampSeedOf(file?.path ?? '') } = {},
  ) {
    this.seed = seed;
    this.#file = file;
    this.size = Math.min(end, file?.size ?? 0);
  }

  /** Returns `length` bytes, or fewer at the end of the file. They are valid until the next call on this reader. */
  read(position: number, length: number): Buffer {
    const at = this.#load(position, length);
    return this.#window.subarray(at, Math.min(at + length, this.#to - this.#from));
  }

  /**
   * Returns the error of an earlier read that failed within this byte range, if any. That read did not throw, but
   * returned UNREADABLE bytes.
   */
  errorIn(from = 0, to = this.size): DiskError | undefined {
    return this.#unreadable.find((range) => Math.max(from, range.from) < Math.min(to, range.to))?.error;
  }

  /** Returns a copy of the bytes where a header should be, padded with zeros. */
  headerAt(position: number): Buffer {
    return Buffer.concat([this.read(position, BATCH_HEADER_BYTES)], BATCH_HEADER_BYTES);
  }

  /** Returns the batch at `position` if it matches its stamped CRC. */
  batchAt(position: number): Buffer | undefined {
    const at = this.#load(position, BATCH_HEADER_BYTES);
    if (checkBatch(this.#window, at, this.size - position) !== 0) return undefined;
    const bytes = batchBytes(this.#window, at);
    const expected = readUnstampedCrc(this.#window, at, this.seed);
    // A corrupt length field can make a batch span most of the file, and checksumming many such batches would take too
    // long. So once corruption was seen, first compare a large length with the lengths of the batch's records.
    if (this.#hasSeenCorruption && bytes > WINDOW_BYTES / 4 && this.endOfRecords(position) < position + bytes)
      return undefined;
    if (this.crcOf(position + CRC_FROM, position + bytes) === expected) return this.read(position, bytes);
    this.#hasSeenCorruption = true;
    return undefined;
  }

  /**
   * Returns where the batch at `position` ends according to the lengths of its records. Stops early at a record that
   * reaches the end of the file. Returns NaN if the batch is compressed, or if a length is invalid.
   */
  endOfRecords(position: number): number {
    const header = this.headerAt(position);
    if (codecOf(readAttributes(header, 0)) !== 0) return Number.NaN;
    let end = position + BATCH_HEADER_BYTES;
    for (let left = readRecordCount(header, 0); left > 0 && end < this.size; left--) {
      const bytes = this.read(end, MAX_VARINT_BYTES);
      const varint = bytes.subarray(0, bytes.findIndex((byte) => byte < 0x80) + 1);
      const zigzag = varint.reduceRight((value, byte) => value * 0x80 + (byte & 0x7f), 0);
      if (zigzag === 0 || zigzag % 2 === 1) return Number.NaN;
      end += varint.length + zigzag / 2;
    }
    return end;
  }

  /** Computes the CRC-32C of a byte range. Reads in pieces, because a corrupt length can be enormous. */
  crcOf(from: number, to: number, initial = 0): number {
    let crc = initial;
    for (let at = from; at < to; at += WINDOW_BYTES)
      crc = crc32c(this.read(at, Math.min(WINDOW_BYTES, to - at)), crc);
    return crc;
  }

  /** Whether there are only zeros where a header at `position` would be, as if nothing was ever written there. */
  isUnused(position: number): boolean {
    return this.headerAt(position).every((byte) => byte === 0);
  }

  /** Says why the bytes at `position` are not the batch that begins at `offset`. */
  faultAt(position: number, offset: number): string {
    if (position >= this.size) return `The batches from offset ${offset} on are missing.`;
    const header = this.headerAt(position);
    const fault = checkBatch(header, 0, this.size - position);
    const batch = `The batch at offset ${offset}`;
    const end = position + (fault === 0 ? batchBytes(header, 0) : BATCH_HEADER_BYTES);
    if (this.errorIn(position, end) !== undefined) return `${batch} could not be read (EIO).`;
    if (fault === BatchFault.HEADER_TRUNCATED || fault === BatchFault.BODY_TRUNCATED)
      return `${batch} is incomplete.`;
    if (fault !== 0) return `${batch} has an invalid header.`;
    if (this.batchAt(position) === undefined) return `${batch} does not match its CRC.`;
    return `${batch} claims offset ${readBaseOffset(header, 0)} and leader epoch ${readLeaderEpoch(header, 0)}, which contradicts the log.`;
  }

  /** Appends a part of this file to another, and yields the size of each piece. */
  *copyTo(target: DiskFile, from: number, to: number): Generator<number, void> {
    for (let at = from; at < to; at += WINDOW_BYTES) {
      const piece = this.read(at, Math.min(WINDOW_BYTES, to - at));
      target.write(target.size, [piece]);
      yield piece.length;
    }
  }

  /** Loads these bytes of the file into `#window` if needed, and returns the index at which they begin there. */
  #load(position: number, length: number): number {
    if (position < this.#from || Math.min(position + length, this.size) > this.#to) {
      // Start CRC_FROM bytes early. After checksumming a batch, batchAt() reads it from its first byte, and that should
      // not need another read from the file.
      const from = Math.max(0, Math.min(position, this.size) - CRC_FROM);
      const to = Math.min(this.size, position + Math.max(length, WINDOW_BYTES));
      const kept = this.#window.subarray(from - this.#from, from < this.#from ? 0 : this.#to - this.#from);
      if (this.#window.length < to - from) this.#window = Buffer.allocUnsafe(to - from + CRC_FROM);
      this.#from = from;
      this.#to = from + kept.copy(this.#window);
      this.#fill(this.#to, to);
      this.#to = to;
    }
    return position - this.#from;
  }

  #fill(from: number, to: number): void {
    let filled = from;
    try {
      filled += this.#file?.read(from, to - from).copy(this.#window, from - this.#from) ?? 0;
    } catch (error) {
      if (!isBadSector(error)) throw error;
      const second = from - (from % SECTOR_BYTES) + SECTOR_BYTES;
      const last = this.#unreadable.at(-1);
      if (second >= to && last?.to === from) last.to = to;
      else if (second >= to) this.#unreadable.push({ from, to, error });
      for (let end = second; second < to && filled < to; end += SECTOR_BYTES) {
        this.#fill(filled, Math.min(end, to));
        filled = Math.min(end, to);
      }
    }
    this.#window.fill(UNREADABLE, filled - this.#from, to - this.#from);
  }
}
