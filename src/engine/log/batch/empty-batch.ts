// A log's offsets run without a break, so a batch without records stands in where there are none. A *filler* replaces
// batches that were dropped on purpose. A *hole* stands for records that were lost. The base timestamp tells them apart.
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  CRC_FROM,
  nextOffset,
  readBaseTimestamp,
  readLeaderEpoch,
  readProducerId,
  readRecordCount,
  writeBaseOffset,
  writeBatchHeader,
  writeCrc,
  writeLastOffsetDelta,
  writeLeaderEpoch,
} from './record-batch.ts';
import { isMarkerHeader } from './transaction-marker.ts';

export const HOLE_TIMESTAMP = 0;

/** `to` is exclusive, and at most 2^31 above `from`. */
export function encodeEmptyBatch(kind: 'filler' | 'hole', from: number, to: number, epoch: number): Buffer {
  const batch = Buffer.alloc(BATCH_HEADER_BYTES);
  writeBatchHeader(batch, 0, batch.length, 0, kind === 'hole' ? HOLE_TIMESTAMP : -1, -1);
  writeBaseOffset(batch, 0, from);
  writeLeaderEpoch(batch, 0, epoch);
  writeLastOffsetDelta(batch, 0, to - from - 1);
  writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
  return batch;
}

/** False for the empty batch that keeps a producer's sequence. */
export function isFillerOrHole(bytes: Uint8Array, at: number): boolean {
  return readRecordCount(bytes, at) === 0 && readProducerId(bytes, at) < 0;
}

/** Returns the part of a filler or hole that begins at offset `from`. */
export function shortenEmptyBatch(bytes: Uint8Array, at: number, from: number): Buffer {
  const kind = isHole(bytes, at) ? 'hole' : 'filler';
  return encodeEmptyBatch(kind, from, nextOffset(bytes, at), readLeaderEpoch(bytes, at));
}

/** Whether the batch is a hole, or one of the abort markers with which a repair begins a hole. */
export function isHole(bytes: Uint8Array, at: number): boolean {
  if (readBaseTimestamp(bytes, at) !== HOLE_TIMESTAMP) return false;
  return readProducerId(bytes, at) < 0 ? readRecordCount(bytes, at) === 0 : isMarkerHeader(bytes, at);
}
