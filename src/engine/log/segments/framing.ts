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
  nextOffset,
  readBaseOffset,
  readCrc,
  readFormat,
  readLastOffsetDelta,
  readRecordCount,
  writeLastOffsetDelta,
  writeRecordCount,
} from '../batch/record-batch.ts';
import { VarintReader, varintBytes, writeVarint } from '../batch/varint.ts';
import { MAX_VARINT_BYTES, SECTOR_BYTES, type SegmentReader } from './segment-reader.ts';

const SEARCH_BYTES = 16 << 10;
/** Once a search has checksummed this much in vain, it tries only small batches. So crafted values cannot stall it. */
const MAX_SEARCH_EFFORT_BYTES = 1 << 30;
const LENGTH_BITS = 32;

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
  const isPlausible = hasOffset && hasMagic && end >= position + BATCH_HEADER_BYTES;
  if (confirmed === undefined && (!isPlausible || isOverrun(reader, position, end, offset))) return undefined;
  const claimed = readLastOffsetDelta(header, 0) + 1;
  const isContinued = claimed > 0 && beginsAt(reader, end, offset + claimed);
  const offsets = countOffsets(reader, position, end, offset) ?? (isContinued ? claimed : undefined);
  return { end, offsets, isConfirmed: confirmed !== undefined };
}

/** Whether the bytes at `position` begin like a batch with this base offset. */
export function beginsAt(reader: SegmentReader, position: number, offset: number): boolean {
  return offset > 0 && position < reader.size && readBaseOffset(reader.headerAt(position), 0) === offset;
}

/** Whether no write went beyond `position`. */
export function endsAt(reader: SegmentReader, position: number): boolean {
  return position === reader.size || reader.hasEndMarkAt(position);
}

/** Returns the position of the next batch whose length its records or its CRC confirm, or else `limit`. */
export function findBatch(reader: SegmentReader, from: number, limit = reader.size): number {
  let effortBytes = 0;
  for (let position = from; position < limit; position++) {
    const distance = reader.read(position + MAGIC_AT, SEARCH_BYTES).indexOf(BATCH_MAGIC);
    position += distance === -1 ? SEARCH_BYTES - 1 : distance;
    const bytes = claimedBytes(reader, position);
    if (bytes === 0 || (effortBytes > MAX_SEARCH_EFFORT_BYTES && bytes > SEARCH_BYTES)) continue;
    effortBytes += bytes;
    if (reader.endOfRecords(position) !== position + bytes && !reader.batchAt(position)) continue;
    const valueEnd = endOfValue(reader, position);
    if (valueEnd === undefined) return Math.min(position, limit);
    if (reader.batchAt(position)) position = valueEnd - 1;
  }
  return limit;
}

/**
 * If a write to a reused file is lost from a sector that begins before the CRC, the new offset can end up on an older
 * batch. Another older one then follows it, where a complete write leaves the end mark or the next offset.
 */
export function isSpliced(reader: SegmentReader, position: number, baseOffset: number): boolean {
  const batch = SECTOR_BYTES - (position % SECTOR_BYTES) < CRC_FROM ? reader.batchAt(position) : undefined;
  if (batch === undefined) return false;
  const expected = nextOffset(batch, 0);
  const header = reader.headerAt(position + batch.length);
  return readFormat(header, 0) === BATCH_MAGIC && isOlder(readBaseOffset(header, 0), baseOffset, expected);
}

/** Whether `position` looks like the end of a record's value: no headers follow, and then another record or batch. */
export function endsValue(reader: SegmentReader, position: number): boolean {
  const fields = new VarintReader(reader.headerAt(position), 0, BATCH_HEADER_BYTES);
  if (fields.readByte() !== 0) return false;
  if (endsAt(reader, position + 1) || claimedBytes(reader, position + 1) > 0) return true;
  try {
    const [length, attributes] = [fields.readVarint(), fields.readByte()];
    fields.readVarlong();
    return length > 0 && attributes === 0 && fields.readVarint() > 0;
  } catch (error) {
    if (!(error instanceof CorruptBatchError)) throw error;
    return false;
  }
}

/** Whether an offset is left over in a reused file, rather than the expected one with a flipped bit. */
export function isOlder(offset: number, baseOffset: number, expected = baseOffset): boolean {
  return offset >= 0 && offset < baseOffset && !isWithinOneBit(offset, expected);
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

/** If the batches at `position` follow their own length as a varint, like a record's key or value, returns their end. */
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

/** Returns an end on which two of these agree: the length field, the records, the CRC, and the next batch's offset. */
function confirmedEnd(
  reader: SegmentReader,
  position: number,
  header: Buffer,
  offset: number,
): number | undefined {
  const bytes = batchBytes(header, 0);
  const [byLength, byRecords] = [position + bytes, reader.endOfRecords(position)];
  if (byLength === byRecords) return byLength;
  const isInFile = (end: number): boolean => end >= position + BATCH_HEADER_BYTES && end <= reader.size;
  const matchesCrc = (end: number): boolean => reader.crcOf(position + CRC_FROM, end) === readCrc(header, 0);
  const next = offset + readLastOffsetDelta(header, 0) + 1;
  const isContinued = (end: number): boolean =>
    beginsAt(reader, end, next) || beginsAt(reader, end, offset + readRecordCount(header, 0));
  const hasMagic = (end: number): boolean => readFormat(reader.headerAt(end), 0) === BATCH_MAGIC;
  const isWorthCrc = (end: number): boolean =>
    end - position < SEARCH_BYTES || isContinued(end) || endsAt(reader, end) || hasMagic(end);
  const isNearlyContinued = (end: number): boolean =>
    hasMagic(end) && isWithinOneBit(readBaseOffset(reader.headerAt(end), 0), next);
  const ends = [byRecords, byLength].filter(isInFile);
  // Compressed records cannot be measured, but one flipped bit of the length can be guessed.
  const guesses = Array.from(
    { length: LENGTH_BITS },
    (_, bit) => position + BATCH_LENGTH_FROM + ((bytes - BATCH_LENGTH_FROM) ^ (1 << bit)),
  );
  return (
    ends.find(matchesCrc) ??
    ends.findLast(isContinued) ??
    guesses.find((end) => isInFile(end) && isWorthCrc(end) && matchesCrc(end)) ??
    ends.find(isNearlyContinued)
  );
}

/** Whether a later batch disproves the claimed `end` of this one: it lies across it, or is the last before it. */
function isOverrun(reader: SegmentReader, position: number, end: number, offset: number): boolean {
  const isIncomplete = end > reader.size && reader.endOfRecords(position) >= reader.size;
  const limit = isIncomplete ? 0 : Math.min(end, reader.size);
  for (let at = findBatch(reader, position + 1, limit); at < limit; ) {
    const isLater = readBaseOffset(reader.headerAt(at), 0) > offset;
    at += claimedBytes(reader, at);
    if (isLater && (at > end || (at < end && endsAt(reader, at)))) return true;
    if (claimedBytes(reader, at) === 0) at = findBatch(reader, at, limit);
  }
  return false;
}

/** Until compaction, a batch has as many offsets as records. If the two differ, the CRC shows which one is right. */
function countOffsets(
  reader: SegmentReader,
  position: number,
  end: number,
  offset: number,
): number | undefined {
  const header = reader.headerAt(position);
  const [offsets, records] = [readLastOffsetDelta(header, 0) + 1, readRecordCount(header, 0)];
  const matchesWith = (offsetCount: number, recordCount: number): boolean => {
    writeLastOffsetDelta(header, 0, offsetCount - 1);
    writeRecordCount(header, 0, recordCount);
    const seed = crc32c(header.subarray(CRC_FROM));
    return (
      offsetCount > 0 &&
      end <= reader.size &&
      reader.crcOf(position + header.length, end, seed) === readCrc(header, 0)
    );
  };
  if (offsets !== records)
    return matchesWith(offsets, records)
      ? offsets
      : [offsets, records].find((count) => matchesWith(count, count));
  if (offsets <= 0) return undefined;
  if (beginsAt(reader, end, offset + offsets)) return offsets;
  // In a compacted batch, a flipped bit may have made the two agree.
  const unflipped = Array.from({ length: 16 }, (_, bit) => ((offsets - 1) | (1 << bit)) + 1);
  return unflipped.find((count) => matchesWith(count, records)) ?? offsets;
}
