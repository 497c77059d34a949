// Finds where batches begin and end among corrupt bytes. A record can hold an encoded batch, so a search for valid
// batches is the last resort: a corrupt batch whose length can be established is skipped as a whole.
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  BATCH_MAGIC,
  batchBytes,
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
import { varintBytes, writeVarint } from '../batch/varint.ts';
import type { SegmentReader } from './segment-reader.ts';

const SEARCH_BYTES = 16 << 10;
/** Once a search has checksummed this much in vain, it tries only small batches. So crafted values cannot stall it. */
const MAX_SEARCH_EFFORT_BYTES = 1 << 30;
/** Trying each possible length is slow, and a false match gets likelier with every byte. */
const MAX_MEASURED_BYTES = 4 << 20;

/** The extent of a batch that may be corrupt. */
export interface Frame {
  /** Beyond the end of the file if the batch is incomplete. */
  readonly end: number;
  /** How many offsets it has. Undefined if its header contradicts itself. */
  readonly offsets: number | undefined;
}

/** Measures the batch that should begin at `position` and `offset`. Returns undefined if its header is destroyed. */
export function frameAt(reader: SegmentReader, position: number, offset: number): Frame | undefined {
  const header = reader.headerAt(position);
  const hasOffset = readBaseOffset(header, 0) === offset;
  const hasMagic = readFormat(header, 0) === BATCH_MAGIC;
  const end = position + batchBytes(header, 0);
  const hasLength = end >= position + BATCH_HEADER_BYTES;
  if (!hasMagic && !(hasOffset && hasLength)) return undefined;
  const claimed = (): Frame => ({ end, offsets: countOffsets(reader, position, end, header) });
  const next = offset + readLastOffsetDelta(header, 0) + 1;
  if (hasLength && (beginsAt(reader, end, next) || reader.batchAt(position))) return claimed();

  const found = findBatch(reader, position + BATCH_HEADER_BYTES);
  const measured = endByCrc(reader, position, found, readCrc(header, 0));
  if (measured !== undefined) return { end: measured, offsets: next - offset };
  const isDisproved = found < end && beginsAt(reader, found, next);
  return hasOffset && hasMagic && hasLength && !isDisproved ? claimed() : undefined;
}

/** Whether the bytes at `position` begin like a batch with this base offset. */
export function beginsAt(reader: SegmentReader, position: number, offset: number): boolean {
  return offset > 0 && position < reader.size && readBaseOffset(reader.headerAt(position), 0) === offset;
}

/** Returns the position of the next batch that matches its CRC, or the end of the file. */
export function findBatch(reader: SegmentReader, from: number): number {
  let effortBytes = 0;
  for (let position = from; position + BATCH_HEADER_BYTES <= reader.size; position++) {
    const distance = reader.read(position + MAGIC_AT, SEARCH_BYTES).indexOf(BATCH_MAGIC);
    position += distance === -1 ? SEARCH_BYTES - 1 : distance;
    const header = reader.read(position, BATCH_HEADER_BYTES);
    const maxBytes = effortBytes < MAX_SEARCH_EFFORT_BYTES ? reader.size : SEARCH_BYTES;
    if (checkBatch(header, 0, reader.size - position, maxBytes) !== 0) continue;
    const bytes = batchBytes(header, 0);
    if (reader.batchAt(position) !== undefined && !isValue(reader, position, bytes)) return position;
    effortBytes += bytes;
  }
  return reader.size;
}

/** Whether these bytes follow their own length as a varint, like a record's key or value. */
export function isValue(reader: SegmentReader, position: number, bytes: number): boolean {
  const length = Buffer.alloc(varintBytes(bytes));
  writeVarint(length, 0, bytes);
  return position >= length.length && length.equals(reader.read(position - length.length, length.length));
}

/** If only the length of a batch is corrupt, its CRC matches where it really ends. */
function endByCrc(
  reader: SegmentReader,
  position: number,
  limit: number,
  expected: number,
): number | undefined {
  let end = position + BATCH_HEADER_BYTES;
  let crc = reader.crcOf(position + CRC_FROM, end);
  const byte = new Uint8Array(1);
  for (const value of reader.read(end, Math.max(0, Math.min(MAX_MEASURED_BYTES, limit - end)))) {
    if (crc === expected) break;
    byte[0] = value;
    crc = crc32c(byte, crc);
    end += 1;
  }
  return crc === expected ? end : undefined;
}

/** Until compaction, a batch has as many offsets as records. If the two differ, the CRC shows which one is right. */
function countOffsets(
  reader: SegmentReader,
  position: number,
  end: number,
  header: Buffer,
): number | undefined {
  const [offsets, records] = [readLastOffsetDelta(header, 0) + 1, readRecordCount(header, 0)];
  if (offsets === records) return offsets > 0 ? offsets : undefined;
  const matchesWith = (offsetCount: number, recordCount: number): boolean => {
    writeLastOffsetDelta(header, 0, offsetCount - 1);
    writeRecordCount(header, 0, recordCount);
    const seed = crc32c(header.subarray(CRC_FROM));
    return end <= reader.size && reader.crcOf(position + header.length, end, seed) === readCrc(header, 0);
  };
  return matchesWith(offsets, records)
    ? offsets
    : [offsets, records].find((count) => matchesWith(count, count));
}
