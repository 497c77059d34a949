// Finds where batches begin and end among corrupt bytes. A record can hold an encoded batch, so a search for valid
// batches is the last resort: a corrupt batch whose length can be established is skipped as a whole.
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  BATCH_LENGTH_FROM,
  BATCH_MAGIC,
  batchBytes,
  CorruptBatchError,
  CRC_FROM,
  checkBatch,
  MAGIC_AT,
  readBaseOffset,
  readCrc,
  readFormat,
  readLastOffsetDelta,
  readRecordCount,
  writeLastOffsetDelta,
  writeRecordCount,
} from '../batch/record-batch.ts';
import { VarintReader, varintBytes, writeVarint } from '../batch/varint.ts';
import { MAX_VARINT_BYTES, type SegmentReader } from './segment-reader.ts';

/** A search reads this much at a time. A batch up to this size is cheap enough to checksum on a mere guess. */
const SEARCH_BYTES = 16 << 10;
/** Once a search has checksummed this much in vain, it tries only small batches. So crafted values cannot stall it. */
const MAX_SEARCH_EFFORT_BYTES = 1 << 30;
/** How many bits of a batch's length, and of its last offset delta, are tried when one of them may have flipped. */
const LENGTH_BITS = 32;
const OFFSET_DELTA_BITS = 16;

/** The extent of a batch that may be corrupt. */
export interface Frame {
  /** Beyond the end of the file if the batch is incomplete. */
  readonly end: number;
  /** How many offsets it has. Undefined if its header contradicts itself. */
  readonly offsets: number | undefined;
  /** False if nothing but its own length field says where it ends. */
  readonly isConfirmed: boolean;
}

/** Measures the batch that should begin at `position` and `offset`. Returns undefined if its header is destroyed. */
export function frameAt(reader: SegmentReader, position: number, offset: number): Frame | undefined {
  const header = reader.headerAt(position);
  const hasOffset = readBaseOffset(header, 0) === offset;
  const hasMagic = readFormat(header, 0) === BATCH_MAGIC;
  if (!hasMagic && !hasOffset) return undefined;
  const confirmed = confirmedEnd(reader, position, header, offset);
  const end = confirmed ?? position + batchBytes(header, 0);
  if (confirmed === undefined) {
    // The length field alone is believed if the rest of the header fits, and no other batch contradicts it.
    const isPlausible = hasOffset && hasMagic && end >= position + BATCH_HEADER_BYTES;
    if (!isPlausible || isEndDisproved(reader, position, end, offset)) return undefined;
  }
  const claimed = readLastOffsetDelta(header, 0) + 1;
  const isContinued = claimed > 0 && beginsAt(reader, end, offset + claimed);
  const offsets = countOffsets(reader, position, end, offset) ?? (isContinued ? claimed : undefined);
  return { end, offsets, isConfirmed: confirmed !== undefined };
}

/**
 * Whether the bytes at `position` begin like a batch with this base offset. Offset 0 never counts, because any zeros
 * look like it.
 */
export function beginsAt(reader: SegmentReader, position: number, offset: number): boolean {
  return offset > 0 && position < reader.size && readBaseOffset(reader.headerAt(position), 0) === offset;
}

/**
 * Searches for the next batch whose length is confirmed by its records or by its CRC. Batches inside a record's value do
 * not count. Returns the position of the batch, or `limit` if there is none before that.
 */
export function findBatch(reader: SegmentReader, from: number, limit = reader.size): number {
  let effortBytes = 0;
  for (let position = from; position < limit; position++) {
    // Only a position with the magic byte in the right place can begin a batch.
    const distance = reader.read(position + MAGIC_AT, SEARCH_BYTES).indexOf(BATCH_MAGIC);
    position += distance === -1 ? SEARCH_BYTES - 1 : distance;
    const bytes = claimedBytes(reader, position);
    if (bytes === 0 || (effortBytes > MAX_SEARCH_EFFORT_BYTES && bytes > SEARCH_BYTES)) continue;
    effortBytes += bytes;
    const isConfirmed =
      reader.endOfRecords(position) === position + bytes || reader.batchAt(position) !== undefined;
    if (!isConfirmed) continue;
    const valueEnd = endOfValue(reader, position);
    if (valueEnd === undefined) return Math.min(position, limit);
    // The batch is inside a value. If it is intact, its length can be trusted, so the search skips that value.
    if (reader.batchAt(position)) position = valueEnd - 1;
  }
  return limit;
}

/**
 * Whether `position` looks like the end of a record's value. Such a value is followed by a header count of 0, and then by
 * the end of the log, another batch or another record.
 */
export function endsValue(reader: SegmentReader, position: number): boolean {
  const fields = new VarintReader(reader.headerAt(position), 0, BATCH_HEADER_BYTES);
  if (fields.readByte() !== 0) return false;
  if (position + 1 === reader.size || claimedBytes(reader, position + 1) > 0) return true;
  try {
    // A record begins with its length, its attributes, its timestamp delta and its offset delta.
    const length = fields.readVarint();
    const attributes = fields.readByte();
    fields.readVarlong();
    const offsetDelta = fields.readVarint();
    return length > 0 && attributes === 0 && offsetDelta > 0;
  } catch (error) {
    if (!(error instanceof CorruptBatchError)) throw error;
    return false;
  }
}

function isWithinOneBit(one: number, other: number): boolean {
  const flipped = BigInt(one) ^ BigInt(other);
  return (flipped & (flipped - 1n)) === 0n;
}

/** Returns the size of the batch at `position`, or 0 if its header is invalid. */
function claimedBytes(reader: SegmentReader, position: number): number {
  const header = reader.read(position, BATCH_HEADER_BYTES);
  return checkBatch(header, 0, reader.size - position) === 0 ? batchBytes(header, 0) : 0;
}

/**
 * A record's key or value follows its own length, as a varint. If the bytes before `position` are the length of one or
 * more batches there, returns the end of those batches.
 */
function endOfValue(reader: SegmentReader, position: number): number | undefined {
  const before = Buffer.from(reader.read(Math.max(0, position - MAX_VARINT_BYTES), MAX_VARINT_BYTES));
  const length = Buffer.alloc(MAX_VARINT_BYTES);
  let end = position;
  for (let bytes = claimedBytes(reader, end); bytes > 0; bytes = claimedBytes(reader, end)) {
    end += bytes;
    const at = MAX_VARINT_BYTES - varintBytes(end - position);
    writeVarint(length, at, end - position);
    if (length.compare(before, at, before.length, at) === 0) return end;
  }
  return undefined;
}

/**
 * Returns where the batch at `position` ends, if two of these agree on that: its length field, the lengths of its
 * records, its CRC, and the base offset of the next batch.
 */
function confirmedEnd(
  reader: SegmentReader,
  position: number,
  header: Buffer,
  offset: number,
): number | undefined {
  const bytes = batchBytes(header, 0);
  const byLength = position + bytes;
  const byRecords = reader.endOfRecords(position);
  if (byLength === byRecords) return byLength;

  const next = offset + readLastOffsetDelta(header, 0) + 1;
  const isInFile = (end: number): boolean => end >= position + BATCH_HEADER_BYTES && end <= reader.size;
  const matchesCrc = (end: number): boolean => reader.crcOf(position + CRC_FROM, end) === readCrc(header, 0);
  // The last offset delta may be the corrupt field, so the record count is tried too.
  const isContinued = (end: number): boolean =>
    beginsAt(reader, end, next) || beginsAt(reader, end, offset + readRecordCount(header, 0));
  const ends = [byRecords, byLength].filter(isInFile);
  const measured = ends.find(matchesCrc) ?? ends.findLast(isContinued);
  if (measured !== undefined) return measured;

  // Compressed records cannot be measured, but one flipped bit of the length can be guessed.
  const hasMagic = (end: number): boolean => readFormat(reader.headerAt(end), 0) === BATCH_MAGIC;
  const isWorthCrc = (end: number): boolean =>
    end - position < SEARCH_BYTES || isContinued(end) || end === reader.size || hasMagic(end);
  for (let bit = 0; bit < LENGTH_BITS; bit++) {
    const end = position + BATCH_LENGTH_FROM + ((bytes - BATCH_LENGTH_FROM) ^ (1 << bit));
    if (isInFile(end) && isWorthCrc(end) && matchesCrc(end)) return end;
  }

  // The base offset of the next batch may have a flipped bit as well.
  return ends.find((end) => hasMagic(end) && isWithinOneBit(readBaseOffset(reader.headerAt(end), 0), next));
}

/**
 * Whether a batch with a later offset shows that the one at `position` does not end at `end`. Such a batch either lies
 * across `end`, or is the last one written and ends before it.
 */
function isEndDisproved(reader: SegmentReader, position: number, end: number, offset: number): boolean {
  // If the records reach the end of the file too, the batch is just incomplete.
  if (end > reader.size && reader.endOfRecords(position) >= reader.size) return false;
  const limit = Math.min(end, reader.size);
  let at = findBatch(reader, position + 1, limit);
  while (at < limit) {
    const isLater = readBaseOffset(reader.headerAt(at), 0) > offset;
    const otherEnd = at + claimedBytes(reader, at);
    if (isLater && (otherEnd > end || (otherEnd < end && otherEnd === reader.size))) return true;
    at = claimedBytes(reader, otherEnd) > 0 ? otherEnd : findBatch(reader, otherEnd, limit);
  }
  return false;
}

/**
 * Returns how many offsets the batch from `position` to `end` has, or undefined if its header does not tell. The header
 * counts both offsets and records. The two are equal until compaction removes records, and either may be corrupt.
 */
function countOffsets(
  reader: SegmentReader,
  position: number,
  end: number,
  offset: number,
): number | undefined {
  const header = reader.headerAt(position);
  const offsets = readLastOffsetDelta(header, 0) + 1;
  const records = readRecordCount(header, 0);
  /** Whether the batch would match its CRC if its header had these counts. `header` is only a copy. */
  const matchesCrcWith = (offsetCount: number, recordCount: number): boolean => {
    if (offsetCount <= 0 || end > reader.size) return false;
    writeLastOffsetDelta(header, 0, offsetCount - 1);
    writeRecordCount(header, 0, recordCount);
    const seed = crc32c(header.subarray(CRC_FROM));
    return reader.crcOf(position + header.length, end, seed) === readCrc(header, 0);
  };
  if (offsets !== records) {
    // Either the batch was compacted, or one of the two counts is corrupt.
    if (matchesCrcWith(offsets, records)) return offsets;
    return [offsets, records].find((count) => matchesCrcWith(count, count));
  }
  if (offsets <= 0) return undefined;
  if (beginsAt(reader, end, offset + offsets)) return offsets;
  // In a compacted batch, a flipped bit of the last offset delta may have made the two counts equal.
  const unflipped = Array.from({ length: OFFSET_DELTA_BITS }, (_, bit) => ((offsets - 1) | (1 << bit)) + 1);
  return unflipped.find((count) => matchesCrcWith(count, records)) ?? offsets;
}
