// Finds where corrupt batches end, and where the next valid one begins.
import type { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  BATCH_LENGTH_FROM,
  BATCH_MAGIC,
  batchBytes,
  CRC_FROM,
  checkBatch,
  MAGIC_AT,
  nextOffset,
  readBaseOffset,
  readLastOffsetDelta,
  readLeaderEpoch,
  readRecordCount,
  writeBatchPrefix,
  writeLastOffsetDelta,
  writeRecordCount,
} from '../batch/record-batch.ts';
import { readUnstampedCrc } from '../batch/stamp.ts';
import type { SegmentReader } from './segment-reader.ts';

/**
 * How many bytes findBatch() reads at a time. A candidate batch up to this size is cheap, so it is always checksummed.
 */
const SEARCH_BYTES = 16 << 10;
/**
 * After findBatch() has checksummed this many bytes without a match, it skips large candidates. Otherwise record values
 * that are crafted to look like batch headers could stall the search.
 */
const MAX_SEARCH_EFFORT_BYTES = 1 << 30;

/** A range of bytes in a segment file, [position, end), and the offsets that belong there, [from, to). */
export interface Span {
  readonly position: number;
  readonly end: number;
  readonly from: number;
  readonly to: number;
}

/** Returns the position of the first valid batch from `from` on, or the file's size if there is none. */
export function findBatch(reader: SegmentReader, from: number): number {
  let effortBytes = 0;
  for (let position = from; position < reader.size; position++) {
    // Only a position with the magic byte in the right place can begin a batch.
    const distance = reader.read(position + MAGIC_AT, SEARCH_BYTES).indexOf(BATCH_MAGIC);
    position += distance === -1 ? SEARCH_BYTES - 1 : distance;
    const header = reader.read(position, BATCH_HEADER_BYTES);
    if (checkBatch(header, 0, reader.size - position) !== 0) continue;
    const bytes = batchBytes(header, 0);
    if (effortBytes > MAX_SEARCH_EFFORT_BYTES && bytes > SEARCH_BYTES) continue;
    effortBytes += bytes;
    if (reader.batchAt(position) !== undefined) return position;
  }
  return reader.size;
}

/**
 * Returns the position at which the corrupt batch at `position` ends, or undefined if that is uncertain. Two of three
 * clues must agree: the batch's length field, the lengths of its records, and a following header that has the expected
 * base offset.
 */
export function confirmedEnd(reader: SegmentReader, position: number): number | undefined {
  const header = reader.headerAt(position);
  const [byLength, byRecords] = [position + batchBytes(header, 0), reader.endOfRecords(position)];
  const isConfirmed = (end: number): boolean =>
    byRecords === byLength || beginsAt(reader, end, nextOffset(header, 0));
  return [byRecords, byLength].find(
    (end) => end >= position + BATCH_HEADER_BYTES && end <= reader.size && isConfirmed(end),
  );
}

/**
 * Returns the *frame* of the corrupt batch at the start of a gap: the bytes and the offsets that the batch occupied.
 * Returns undefined if its header is too corrupt to tell.
 */
export function frameAt(reader: SegmentReader, gap: Span): Span | undefined {
  const { position, from } = gap;
  const header = reader.headerAt(position);
  const confirmed = confirmedEnd(reader, position);
  const end = confirmed ?? position + batchBytes(header, 0);
  const isInGap = (each: number): boolean => each >= position + BATCH_HEADER_BYTES && each <= gap.end;
  const ends = confirmed !== undefined && isInGap(end) ? [end] : [gap.end, ...possibleEnds(reader, position)];
  // The nearest ends come first, because they cost least to try.
  for (const each of ends.filter(isInGap).sort((one, other) => one - other)) {
    const restored = restoreHeader(reader, { ...gap, end: each }, readLeaderEpoch(header, 0));
    if (restored !== undefined) return { position, end: each, from, to: nextOffset(restored, 0) };
  }

  // No restored header matches the CRC. So trust the header's last offset only if what follows the batch confirms it,
  // or if the record count does. A batch has as many offsets as records, unless it was compacted.
  const to = from + readLastOffsetDelta(header, 0) + 1;
  const fillsGap = end === gap.end;
  const hasEnd = isInGap(end) && (confirmed !== undefined || fillsGap);
  if (readBaseOffset(header, 0) !== from || to <= from || !hasEnd) return undefined;
  const isContinued = fillsGap ? to === gap.to : beginsAt(reader, end, to);
  return isContinued || to - from === readRecordCount(header, 0) ? { position, end, from, to } : undefined;
}

/**
 * Tries to rebuild a corrupt header, assuming that `span` is exactly one batch whose records are intact. Returns a
 * header with which the batch matches its CRC, or undefined if none is found.
 *
 * The base offset and the length come from the span. The number of offsets and the number of records are usually equal,
 * so each is tried in place of the other. The span's number of offsets is tried too.
 */
export function restoreHeader(reader: SegmentReader, span: Span, epoch: number): Buffer | undefined {
  const { position, end, from, to } = span;
  const header = reader.headerAt(position);
  const [offsets, records] = [readLastOffsetDelta(header, 0) + 1, readRecordCount(header, 0)];
  writeBatchPrefix(header, 0, from, end - position, epoch);
  const matchesCrcWith = (offsetCount: number, recordCount: number): boolean => {
    writeLastOffsetDelta(header, 0, offsetCount - 1);
    writeRecordCount(header, 0, recordCount);
    if (checkBatch(header, 0, end - position) !== 0) return false;
    const crc = reader.crcOf(position + header.length, end, crc32c(header.subarray(CRC_FROM)));
    return crc === readUnstampedCrc(header, 0, reader.seed);
  };
  const isRestored =
    [...new Set([offsets, records, to - from])].some((count) => matchesCrcWith(count, records)) ||
    (offsets !== records && matchesCrcWith(offsets, offsets));
  return isRestored ? header : undefined;
}

/**
 * Returns the positions at which a corrupt batch may end. They come from the lengths of its records, from its length
 * field, and from each value that differs from that field in one bit.
 */
function possibleEnds(reader: SegmentReader, position: number): number[] {
  const length = batchBytes(reader.headerAt(position), 0) - BATCH_LENGTH_FROM;
  const lengths = [length, ...Array.from({ length: 32 }, (_, bit) => length ^ (1 << bit))];
  return [reader.endOfRecords(position), ...lengths.map((each) => position + BATCH_LENGTH_FROM + each)];
}

/**
 * Whether the bytes at `position` begin like a batch with this base offset. Offset 0 never counts, because zeroed bytes
 * would match it.
 */
function beginsAt(reader: SegmentReader, position: number, offset: number): boolean {
  return offset > 0 && position < reader.size && readBaseOffset(reader.headerAt(position), 0) === offset;
}
