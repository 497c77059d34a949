import { ProducerStates } from '../../core/replication/producer-states.ts';
import { nextOffset, readBaseOffset, readLeaderEpoch, readMaxTimestamp } from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import type { DiskFile } from '../files/disk.ts';
import { producedBatch } from './producer-log.ts';
import { encodeProducers } from './producer-snapshot.ts';
import { type ScanOptions, scan } from './scan.ts';
import type { ScannedBatches } from './segment.ts';
import { SegmentIndex } from './segment-index.ts';

/**
 * The contents of a segment file, found by checking every byte. It is plain data, because another thread may
 * have scanned the file.
 */
export interface SegmentScan extends ScannedBatches {
  readonly baseOffset: number;
  /** The leader epochs of its batches, each with its first offset. */
  readonly epochs: readonly EpochStart[];
  /**
   * The idempotent producers of the segment's batches, as a snapshot at its end. Undefined if there are none.
   */
  readonly producers: Uint8Array | undefined;
  readonly hasTransactions: boolean;
}

export interface SegmentScanOptions extends Pick<ScanOptions, 'endOffset'> {
  readonly baseOffset: number;
  readonly intervalBytes: number;
}

/** Indexes a segment up to its first corrupt batch. A missing file counts as empty. */
export function scanSegment(file: DiskFile | undefined, options: SegmentScanOptions): SegmentScan {
  const { baseOffset, intervalBytes, endOffset } = options;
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
  const result = scan(file, { position: 0, offset: baseOffset, endOffset, onBatch });
  index.seal();
  const { position, nextOffset: end } = result;
  return {
    baseOffset,
    bytes: position,
    nextOffset: end,
    epochs,
    fileBytes: file?.size ?? 0,
    offsets: index.encodeOffsets(baseOffset),
    times: index.encodeTimes(baseOffset),
    producers:
      producers.size === 0
        ? undefined
        : encodeProducers(producers, { offset: end, leaderEpoch: result.lastEpoch }),
    hasTransactions,
  };
}
