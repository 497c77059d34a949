// The offsets of a log must be contiguous, so an empty batch covers each range of offsets that has no records. A
// *filler* replaces batches that were dropped on purpose. A *hole* replaces records that were lost. The two kinds have
// different base timestamps.
//
// A hole aborts all transactions that are open before it, because their markers may be among the lost batches. Writing
// a new abort marker for each transaction could take more offsets than were lost.
//
// A *data hole* replaces a batch that is known not to have been a marker, so it aborts nothing. It is recognized by its
// producer epoch of 0.
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  CRC_FROM,
  nextOffset,
  readBaseTimestamp,
  readLeaderEpoch,
  readProducerEpoch,
  readProducerId,
  readRecordCount,
  writeBaseOffset,
  writeBatchHeader,
  writeCrc,
  writeLastOffsetDelta,
  writeLeaderEpoch,
  writeProducer,
} from './record-batch.ts';
import { stamp } from './stamp.ts';
import { isMarkerHeader } from './transaction-marker.ts';

export const HOLE_TIMESTAMP = 0;

export type EmptyKind = 'filler' | 'hole' | 'data hole';

/** Returns a stamped batch. `to` is exclusive, and at most 2^31 above `from`. */
export function encodeEmptyBatch(
  kind: EmptyKind,
  from: number,
  to: number,
  epoch: number,
  seed: number,
): Buffer {
  const batch = Buffer.alloc(BATCH_HEADER_BYTES);
  writeBatchHeader(batch, 0, batch.length, 0, kind === 'filler' ? -1 : HOLE_TIMESTAMP, -1);
  if (kind === 'data hole') writeProducer(batch, 0, -1, 0, -1);
  writeBaseOffset(batch, 0, from);
  writeLeaderEpoch(batch, 0, epoch);
  writeLastOffsetDelta(batch, 0, to - from - 1);
  writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
  return stamp(batch, 0, seed);
}

/**
 * Whether the batch is empty and has no producer. Compaction also leaves empty batches that do have a producer, to
 * preserve the producer's sequence number.
 */
export function isFillerOrHole(bytes: Uint8Array, at: number): boolean {
  return readRecordCount(bytes, at) === 0 && readProducerId(bytes, at) < 0;
}

/** Returns the part of a filler or hole that begins at offset `from`. */
export function shortenEmptyBatch(bytes: Uint8Array, at: number, from: number, seed: number): Buffer {
  const hole = abortsTransactions(bytes, at) ? 'hole' : 'data hole';
  const kind = isHole(bytes, at) ? hole : 'filler';
  return encodeEmptyBatch(kind, from, nextOffset(bytes, at), readLeaderEpoch(bytes, at), seed);
}

/** Whether the batch is a hole, or an abort marker that a repair has written. */
export function isHole(bytes: Uint8Array, at: number): boolean {
  if (readBaseTimestamp(bytes, at) !== HOLE_TIMESTAMP) return false;
  return readProducerId(bytes, at) < 0 ? readRecordCount(bytes, at) === 0 : isMarkerHeader(bytes, at);
}

/** Whether the batch is a hole that may have held transaction markers. */
export function abortsTransactions(bytes: Uint8Array, at: number): boolean {
  return readRecordCount(bytes, at) === 0 && isHole(bytes, at) && readProducerEpoch(bytes, at) < 0;
}
