import type { TidemarkError } from '../../engine/common/errors.ts';
import type { ReadRecord, TopicPartition } from '../../engine/common/types.ts';

/** A record as a consumer delivers it. Its value is decoded if the consumer has a serializer. */
export interface ConsumedRecord<V> extends Omit<ReadRecord, 'value'> {
  readonly value: V;
}

export interface ConsumedBatch<V> {
  readonly topic: string;
  readonly partition: number;
  readonly records: readonly ConsumedRecord<V>[];
}

export interface PartitionLag {
  readonly topic: string;
  readonly partition: number;
  /** The next offset to process, or -1 if it is not known yet. */
  readonly offset: number;
  /**
   * How many committed records are left to process. It is -1 while that is unknown: before a consumer's first fetch has
   * returned, or in a group description if the partition is unavailable.
   */
  readonly lag: number;
}

export interface FailedAttempt {
  /** The original record. Its value is not decoded. */
  readonly record: ReadRecord;
  readonly error: unknown;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** Whether this was the last attempt, after which the onFailure option applies. */
  readonly isLast: boolean;
}

export interface ConsumerEvents {
  assigned: [partitions: TopicPartition[]];
  /**
   * The consumer has released these partitions, after finishing and committing their in-flight records. If that failed
   * or timed out, a 'warning' event precedes this event.
   */
  revoked: [partitions: TopicPartition[]];
  /** The consumer has lost these partitions without a final commit. Their new owners may get some records again. */
  lost: [partitions: TopicPartition[]];
  /**
   * The consumer cannot continue at `offset`, and moves to another position. If retention has deleted the offset, or
   * the partition ends before it, the `from` option decides where to resume. If the partition has lost records that the
   * consumer had already read, the consumer resumes at the first lost or unfinished record.
   */
  reset: [partition: TopicPartition & { readonly offset: number }];
  /** A handler of run() has failed. */
  failed: [attempt: FailedAttempt];
  /** A problem that needs attention but does not stop the consumer. */
  warning: [error: TidemarkError];
}

/**
 * Where to read from: an offset, the first record at or after a timestamp, or either end of the partition.
 */
export type StartPosition =
  | 'earliest'
  | 'latest'
  | { readonly timestamp: number }
  | { readonly offset: number; readonly leaderEpoch?: number };

/**
 * Which records are processed in order: those of a key, those of a partition, or none. With 'key', records
 * without a key are unordered.
 */
export type OrderBy = 'key' | 'partition' | 'none';

/** A group is 'rebalancing' while members join or leave and its partitions are reassigned. */
export type GroupState = 'empty' | 'rebalancing' | 'stable';

export interface GroupListing {
  readonly group: string;
  readonly state: GroupState;
}

export interface GroupMember {
  readonly memberId: string;
  /** The instance id of a static member, otherwise null. */
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly partitions: readonly TopicPartition[];
}

export interface GroupDescription extends GroupListing {
  readonly members: readonly GroupMember[];
  /**
   * All partitions of the topics that the group reads or has read. `offset` is the committed offset, or -1 if
   * there is none, in which case all records of the partition count as lag.
   */
  readonly partitions: readonly PartitionLag[];
  /** Topics that members read but this client may not describe. `partitions` omits them. */
  readonly hiddenTopics?: readonly string[];
}

export interface ResetOffsetsOptions {
  /** The topics to reset. Default: all partitions for which the group has committed offsets. */
  readonly topics?: string | readonly string[];
  /** Individual partitions, in addition to those of `topics`. */
  readonly partitions?: readonly TopicPartition[];
  /**
   * Where the group resumes: at the first record, after the last one, at the first record at or after a Date,
   * at an offset, or shifted by a number of records (backward if negative). Partitions without a committed
   * offset cannot be shifted and are skipped.
   */
  readonly to: 'earliest' | 'latest' | Date | number | { readonly shiftBy: number };
  /** Returns what would change, without changing anything. */
  readonly dryRun?: boolean;
}

export interface OffsetReset extends TopicPartition {
  /** The previously committed offset, or -1 if there was none. */
  readonly previous: number;
  readonly offset: number;
}
