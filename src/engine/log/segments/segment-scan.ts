import { ProducerStates, TransactionEvent } from '../../core/replication/producer-states.ts';
import { nextOffset, readBaseOffset, readLeaderEpoch, readMaxTimestamp } from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import type { DiskFile } from '../files/disk.ts';
import { producedBatch, type ScannedProducers } from './producer-log.ts';
import { encodeProducers } from './producer-snapshot.ts';
import { type ScanOptions, scan } from './scan.ts';
import type { ScannedBatches } from './segment.ts';
import { SegmentIndex } from './segment-index.ts';

/**
 * The contents of a segment file, found by checking every byte. It is plain data, because another thread may
 * have scanned the file.
 */
export interface SegmentScan extends ScannedBatches, ScannedProducers {
  /** The leader epochs of its batches, each with its first offset. */
  readonly epochs: readonly EpochStart[];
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
  const transactions: number[] = [];
  const onBatch = (bytes: Uint8Array, at: number, position: number): void => {
    index.add(position, nextOffset(bytes, at) - 1, readMaxTimestamp(bytes, at));
    const epoch = readLeaderEpoch(bytes, at);
    if (epoch > (epochs.at(-1)?.epoch ?? -1)) epochs.push({ epoch, startOffset: readBaseOffset(bytes, at) });
    const produced = producedBatch(bytes, at);
    if (produced === undefined) return;
    const { producerId, transaction } = produced;
    if (transaction === 'hole') transactions.push(-1, produced.nextOffset - 1, TransactionEvent.ABORT);
    else if (typeof transaction === 'object')
      transactions.push(
        producerId,
        produced.baseOffset,
        TransactionEvent[transaction.isCommit ? 'COMMIT' : 'ABORT'],
      );
    else if (transaction === 'records' && !producers.transactions.open.has(producerId))
      transactions.push(producerId, produced.baseOffset, TransactionEvent.BEGIN);
    producers.apply(produced);
    // The snapshot need not repeat the ended transactions, which are in `transactions`.
    producers.transactions.dropCommitted(produced.nextOffset);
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
    transactions,
  };
}
