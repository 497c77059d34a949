// Keeps transactions consistent during a repair. If a transaction lost its marker, it would stay open and block
// `read_committed` consumers. The producer's next commit would then commit its records, even if they had been aborted.
import type { Buffer } from 'node:buffer';
import type { ProducerState } from '../../common/types.ts';
import { wallTime } from '../../common/wall-time.ts';
import { ProducerStates } from '../../core/replication/producer-states.ts';
import { HOLE_TIMESTAMP, isHole } from '../batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  isControl,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseSequence,
  readProducerId,
  readRecordCount,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../batch/record-batch.ts';
import { stamp } from '../batch/stamp.ts';
import { encodeMarker, isMarkerHeader } from '../batch/transaction-marker.ts';
import type { Disk, DiskFile } from '../files/disk.ts';
import type { EpochList } from '../files/epoch-list.ts';
import { baseOffsetsIn, LOG_SUFFIX, parentOf, SNAPSHOT_SUFFIX, stampSeedOf } from '../files/file-names.ts';
import { producedBatch } from '../segments/producer-log.ts';
import { scan } from '../segments/scan.ts';
import { readSnapshot } from '../segments/snapshot-files.ts';
import type { GapPart } from './copies.ts';
import type { ReplicaFiles } from './replica-files.ts';

/** Tracks which transactions are open at the current end of the file that a repair is writing. */
export class OpenTransactions {
  readonly #own: ReplicaFiles;
  readonly #output: DiskFile;
  readonly #states: ProducerStates;
  #scanned: { readonly position: number; readonly nextOffset: number };

  constructor(disk: Disk, own: ReplicaFiles, output: DiskFile, baseOffset: number) {
    const directory = parentOf(output.path);
    const { offset, states } = snapshotUpTo(disk, directory, baseOffset, own.epochs);
    this.#own = own;
    this.#output = output;
    this.#states = states;
    this.#scanned = { position: 0, nextOffset: baseOffset };
    for (const batch of own.batches(offset, baseOffset)) this.#apply(batch, 0);
  }

  /**
   * Returns the abort markers to write in place of a peer's empty batch. The peer's compaction may have dropped markers
   * there that this replica still needs. Compaction drops a marker only after all records of its transaction. So an
   * open transaction is aborted if the peer has none of its records left. That loses nothing, because those records are
   * obsolete.
   */
  abortsForCompacted(part: GapPart, peer: ReplicaFiles): Uint8Array[] {
    const dropped = [...this.open()].filter(([id, first]) => {
      let end = first;
      for (const batch of peer.batches(first, part.from)) {
        const hasRecords = readProducerId(batch, 0) === id && readRecordCount(batch, 0) > 0;
        if (readBaseOffset(batch, 0) > end || hasRecords) return false;
        end = nextOffset(batch, 0);
      }
      return end >= part.from;
    });
    return this.#aborts(
      part,
      dropped.map(([id]) => id),
    );
  }

  /** Whether a peer's batch belongs to a transaction whose marker this replica's compaction has already dropped. */
  isObsolete(batch: Buffer, peer: ReplicaFiles): boolean {
    if (producedBatch(batch, 0)?.transaction !== 'records') return false;
    for (const later of peer.batches(nextOffset(batch, 0))) {
      if (!isMarkerHeader(later, 0) || readProducerId(later, 0) !== readProducerId(batch, 0)) continue;
      const own = this.#own.batchesAt(readBaseOffset(later, 0)).at(0);
      return own !== undefined && readRecordCount(own, 0) === 0 && !isHole(own, 0);
    }
    return false;
  }

  /** Returns the open transactions, as a map from the producer id to the transaction's first offset. */
  open(): ReadonlyMap<number, number> {
    const { position, nextOffset: offset } = this.#scanned;
    this.#scanned = scan(this.#output, { position, offset, onBatch: this.#apply });
    return this.#states.transactions.open;
  }

  readonly #apply = (bytes: Uint8Array, at: number): void => {
    const batch = producedBatch(bytes, at);
    if (batch !== undefined) this.#states.apply(batch);
  };

  #aborts({ from, to, epoch }: GapPart, producerIds: readonly number[]): Uint8Array[] {
    return producerIds.slice(0, to - from).map((id, index) => {
      const producer = this.#states.get(id) as ProducerState;
      const abort = { isCommit: false, coordinatorEpoch: Math.max(0, producer.coordinatorEpoch) };
      const marker = encodeMarker(id, producer.epoch, abort, wallTime(HOLE_TIMESTAMP));
      writeBaseOffset(marker, 0, from + index);
      writeLeaderEpoch(marker, 0, epoch);
      return stamp(marker, 0, stampSeedOf(this.#output.path));
    });
  }
}

/**
 * Returns the offset of the first snapshot at which all transactions that began below `end` had ended, or Infinity if
 * there is no such snapshot.
 */
export function settledOffset(disk: Disk, directory: string, end: number): number {
  const isSettled = (offset: number): boolean => {
    const open = offset >= end ? readSnapshot(disk, directory, offset, -1)?.transactions.open : undefined;
    return open !== undefined && [...open.values()].every((first) => first >= end);
  };
  return baseOffsetsIn(disk.list(directory), SNAPSHOT_SUFFIX).find(isSettled) ?? Number.POSITIVE_INFINITY;
}

/**
 * Whether a corrupt batch may have been a marker or a hole. A marker is recognized either by its control bit or by a
 * producer id without a sequence number, so one flipped bit cannot hide it.
 */
export function mayEndTransactions(batch: Buffer): boolean {
  const lacksSequence = readProducerId(batch, 0) >= 0 && readBaseSequence(batch, 0) < 0;
  return batch.length === BATCH_HEADER_BYTES || isControl(readAttributes(batch, 0)) || lacksSequence;
}

/**
 * Returns the newest valid snapshot up to `end`. If there is none, returns empty states at the offset of the first
 * segment.
 */
function snapshotUpTo(
  disk: Disk,
  directory: string,
  end: number,
  epochs: EpochList,
): { readonly offset: number; readonly states: ProducerStates } {
  const names = disk.list(directory);
  const first = Math.min(end, baseOffsetsIn(names, LOG_SUFFIX).at(0) ?? end);
  for (const offset of baseOffsetsIn(names, SNAPSHOT_SUFFIX).reverse()) {
    if (offset < first || offset > end) continue;
    const states = readSnapshot(disk, directory, offset, epochs.at(offset - 1));
    if (states !== undefined) return { offset, states };
  }
  return { offset: first, states: new ProducerStates() };
}
