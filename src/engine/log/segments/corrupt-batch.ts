// Decides whether a batch that does not match its CRC can stay in a log whose policy allows that.
import { Buffer } from 'node:buffer';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  CRC_FROM,
  nextOffset,
  readBaseOffset,
  readRecordCount,
  writeBaseOffset,
} from '../batch/record-batch.ts';
import { isMarkerHeader } from '../batch/transaction-marker.ts';
import type { DiskFile } from '../files/disk.ts';
import { findValidBatch, type ScanFault } from './scan.ts';

const SECTOR_BYTES = 512;
const BASE_OFFSET_BYTES = 8;
const CRC_BYTES = 4;

/**
 * Returns the batch at which a scan has stopped, if it was written completely and only its CRC is wrong. Batches beyond
 * the offset `syncedEnd` may have been torn by a power loss. The bytes are valid until the next read.
 */
export function readKeepableBatch(
  file: DiskFile,
  { kind, position }: ScanFault,
  syncedEnd = Number.POSITIVE_INFINITY,
): Buffer | undefined {
  if (kind !== 'crc') return undefined;
  const header = Buffer.from(file.read(position, BATCH_HEADER_BYTES));
  const size = batchBytes(header, 0);
  // The broker itself acts on a marker, and a flipped bit may have turned a commit into an abort.
  if (isMarkerHeader(header, 0) || !isComplete(file, position, header)) return undefined;
  if (nextOffset(header, 0) > syncedEnd && lacksSector(file, position, size)) return undefined;
  return file.read(position, size);
}

/**
 * Whether what follows a corrupt batch confirms its length and its last offset: either the next base offset, or
 * the end of the file. A write that was interrupted leaves the file shorter than the batch, or in a reused file
 * leaves older bytes after it.
 */
function isComplete(file: DiskFile, position: number, header: Uint8Array): boolean {
  const next = nextOffset(header, 0);
  const expected = Buffer.alloc(BASE_OFFSET_BYTES);
  writeBaseOffset(expected, 0, next);
  const following = file.read(position + batchBytes(header, 0), BASE_OFFSET_BYTES);
  if (!following.equals(expected.subarray(0, following.length))) return false;
  if (following.length === BASE_OFFSET_BYTES) return true;
  // No offset follows, so the record count must confirm the last one. A corrupt length may span valid batches.
  const isLastOffsetRight = readBaseOffset(header, 0) + readRecordCount(header, 0) === next;
  return isLastOffsetRight && findValidBatch(file, position + 1, next) === undefined;
}

/**
 * Tells a power loss from a flipped bit, in a file that was not reused: what has not reached the disk reads as zeros
 * up to the end of a sector. The bytes before the CRC were checked already, and a batch's last byte is usually zero.
 */
function lacksSector(file: DiskFile, position: number, size: number): boolean {
  const end = position + size;
  const first = Math.ceil((position + CRC_FROM - CRC_BYTES) / SECTOR_BYTES) * SECTOR_BYTES;
  for (let at = first; at < end - 1; at += SECTOR_BYTES)
    if (file.read(at, Math.min(SECTOR_BYTES, end - at)).every((byte) => byte === 0)) return true;
  return false;
}
