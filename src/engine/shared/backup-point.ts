import type { Member } from '../core/raft/index.ts';
import type { EpochStart } from '../log/files/checkpoint-files.ts';

// The messages with which a backup requests a backup point from the host and its brokers. A backup point is the state
// of all logs at one moment. See "Backups" in src/engine/README.md.

/** Identifies the batch at which an earlier backup of a log ends. */
export interface LastBatch {
  readonly nextOffset: number;
  readonly epoch: number;
  readonly crc: number;
}

export interface BackupPointRequest {
  /**
   * Identifies the backup. The hard links made for it are kept until it releases them or requests another backup point.
   */
  readonly id: string;
  /** The last batch of each log in the earlier backup, keyed by logKey(). */
  readonly earlier: ReadonlyMap<string, LastBatch>;
  /** If this backup already tried to copy a backup point and failed at a batch, identifies that batch. */
  readonly suspect: SuspectBatch | undefined;
}

/**
 * How many bytes a backup reads at a time, unless a single batch is larger. Checking a chunk of this size blocks a
 * thread for less than a millisecond.
 */
export const BACKUP_CHUNK_BYTES = 1 << 20;

export interface SuspectBatch {
  /** The logKey() of its log. */
  readonly log: string;
  readonly offset: number;
}

/** Identifies a log even if its topic is deleted and created again. */
export function logKey({
  topicId,
  partition,
}: {
  readonly topicId: string;
  readonly partition: number;
}): string {
  return `${topicId} ${partition}`;
}

/** A partition that a broker is expected to lead in this epoch. */
export interface LedPartition {
  readonly id: number;
  readonly epoch: number;
  readonly earlier: LastBatch | undefined;
  /** The offset of a batch that may be corrupt. */
  readonly suspect?: number | undefined;
}

/** Whole batches in a segment file. */
export interface SegmentRange {
  /** The hard link to the file, relative to the broker's directory. */
  readonly link: string;
  readonly baseOffset: number;
  readonly position: number;
  readonly bytes: number;
}

/** A leader's log at the backup point. */
export interface LogAtBackupPoint {
  /** The partition's id. */
  readonly id: number;
  readonly logStart: number;
  /** Whether the ranges continue the earlier backup. Otherwise they are the whole log. */
  readonly isContinued: boolean;
  readonly ranges: readonly SegmentRange[];
  readonly epochs: readonly EpochStart[];
}

export interface PartitionAtBackupPoint extends LogAtBackupPoint {
  readonly topic: string;
  readonly topicId: string;
  readonly partition: number;
  readonly leader: number;
  readonly replicas: readonly number[];
}

export interface BackupPoint {
  /** A random id, which is also recorded in the data directory. */
  readonly id: string;
  readonly partitions: readonly PartitionAtBackupPoint[];
  /** The brokers, with the ids of their directories. */
  readonly brokers: readonly Member[];
  readonly voters: readonly Member[];
  /** A snapshot of the metadata, in which only the leaders are in sync. */
  readonly metadata: { readonly index: number; readonly term: number; readonly data: Uint8Array };
}
