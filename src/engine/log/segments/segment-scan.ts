import { Buffer } from 'node:buffer';
import { ProducerStates } from '../../core/replication/producer-states.ts';
import { nextOffset, readBaseOffset, readLeaderEpoch, readMaxTimestamp } from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import type { DiskFile } from '../files/disk.ts';
import { readKeepableBatch } from './corrupt-batch.ts';
import { producedBatch } from './producer-log.ts';
import { encodeProducers } from './producer-snapshot.ts';
import { findValidBatch, type ScanFault, type ScanOptions, scan } from './scan.ts';
import { MAX_OFFSETS_PER_SEGMENT, SegmentIndex } from './segment-index.ts';

/**
 * The contents of a segment file, found by checking every byte. It is plain data, because another thread may
 * have scanned the file.
 */
export interface SegmentScan {
  readonly baseOffset: number;
  /** The end of the last valid batch, and the offset after it. */
  readonly bytes: number;
  readonly nextOffset: number;
  /** The leader epochs of its batches, each with its first offset. */
  readonly epochs: readonly EpochStart[];
  readonly fileBytes: number;
  /** Why the valid batches end before the file does. */
  readonly fault: ScanFault | undefined;
  /** Where the valid batches at or after the fault end. Undefined if there are none, as after a torn write. */
  readonly laterBatchesEnd: SegmentPoint | undefined;
  /** The first batch that was kept although it does not match its CRC. */
  readonly kept: KeptBatch | undefined;
  /** The indexes in their stored form. */
  readonly offsets: Uint8Array;
  readonly times: Uint8Array;
  /**
   * The idempotent producers of the segment's batches, as a snapshot at its end. Undefined if there are none.
   */
  readonly producers: Uint8Array | undefined;
  readonly hasTransactions: boolean;
}

/** A place between two batches of a segment. */
export interface SegmentPoint {
  readonly position: number;
  readonly offset: number;
}

export interface KeptBatch {
  readonly position: number;
  readonly bytes: number;
  readonly baseOffset: number;
}

export interface SegmentScanOptions extends Pick<ScanOptions, 'gapsAllowed' | 'maxEpoch'> {
  readonly baseOffset: number;
  readonly intervalBytes: number;
  /** If set, a complete batch that does not match its CRC is kept. Batches beyond `syncedEnd` may be torn. */
  readonly keepCorrupt?: { readonly syncedEnd: number } | undefined;
}

export function scanSegment(file: DiskFile, options: SegmentScanOptions): SegmentScan {
  const { baseOffset, intervalBytes, gapsAllowed, maxEpoch, keepCorrupt } = options;
  const index = new SegmentIndex(intervalBytes);
  const epochs: EpochStart[] = [];
  const producers = new ProducerStates();
  let hasTransactions = false;
  const onBatch = (bytes: Uint8Array, at: number, position: number): void => {
    index.add(position, nextOffset(bytes, at) - 1, readMaxTimestamp(bytes, at));
    const epoch = readLeaderEpoch(bytes, at);
    if (epoch > (epochs.at(-1)?.epoch ?? -1)) epochs.push({ epoch, startOffset: readBaseOffset(bytes, at) });
    const produced = producedBatch(bytes, at);
    if (produced === undefined) return;
    producers.apply(produced);
    hasTransactions ||= produced.transaction !== undefined;
  };
  let result = scan(file, { position: 0, offset: baseOffset, gapsAllowed, maxEpoch, onBatch });
  let kept: KeptBatch | undefined;
  while (keepCorrupt !== undefined && result.fault !== undefined) {
    const batch = readKeepableBatch(file, result.fault, keepCorrupt.syncedEnd);
    if (batch === undefined) break;
    const { position } = result;
    kept ??= { position, bytes: batch.length, baseOffset: readBaseOffset(batch, 0) };
    onBatch(batch, 0, position);
    const after = { position: position + batch.length, offset: nextOffset(batch, 0) };
    result = scan(file, { ...after, lastEpoch: readLeaderEpoch(batch, 0), gapsAllowed, maxEpoch, onBatch });
  }
  index.seal();
  const { fault, position, nextOffset: end } = result;
  return {
    baseOffset,
    bytes: position,
    nextOffset: end,
    epochs,
    fileBytes: file.size,
    fault,
    laterBatchesEnd: endOfLaterBatches(file, position, end),
    kept,
    offsets: index.encodeOffsets(baseOffset),
    times: index.encodeTimes(baseOffset),
    producers:
      producers.size === 0
        ? undefined
        : encodeProducers(producers, { offset: end, leaderEpoch: result.lastEpoch }),
    hasTransactions,
  };
}

/** Searches for valid batches from `offset` on. It looks past zeros, which may be a lost sector and not the end mark. */
function endOfLaterBatches(file: DiskFile, position: number, offset: number): SegmentPoint | undefined {
  let end: SegmentPoint | undefined;
  // The older batches of a reused file are found too. Skipping them whole is faster, and their values cannot mislead.
  const lowest = Math.max(0, offset - (MAX_OFFSETS_PER_SEGMENT >> 1));
  for (let at = findValidBatch(file, position, lowest); at !== undefined; ) {
    const found = scan(file, { position: at, offset: lowest, gapsAllowed: true });
    // The search has given up, so any of the remaining bytes may be a batch.
    if (found.batches === 0) return { position: file.size, offset: end?.offset ?? offset + 1 };
    if (found.nextOffset > offset)
      end = { position: found.position, offset: Math.max(found.nextOffset, end?.offset ?? 0) };
    at = findValidBatch(file, found.position, lowest);
  }
  return end;
}

/** Returns the index that a scan has built. */
export function indexOfScan(found: SegmentScan, options: SegmentScanOptions): SegmentIndex {
  const { intervalBytes, baseOffset } = options;
  // Buffers from another thread arrive as Uint8Arrays.
  const [offsets, times] = [found.offsets, found.times].map((bytes) =>
    Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length),
  );
  return SegmentIndex.decode(intervalBytes, baseOffset, offsets, times);
}
