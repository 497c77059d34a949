import type { TidemarkError } from '../../engine/common/errors.ts';
import type { ReadRecord } from '../../engine/common/types.ts';

/** A record as a consumer gets it: its value is decoded, if the consumer has a serializer. */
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
  /** The next offset to process. */
  readonly offset: number;
  /**
   * How many committed records are left. In the description of a group, this is -1 if the partition has no
   * leader now.
   */
  readonly lag: number;
}

/** Partitions, as events and `assignment` list them. */
export interface NamedPartition {
  readonly topic: string;
  readonly partition: number;
}

export interface FailedAttempt {
  /** The record that was read: its value is not decoded. */
  readonly record: ReadRecord;
  readonly error: unknown;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** Whether this was the last attempt. Then the option onFailure decides what happens to the record. */
  readonly isLast: boolean;
}

export interface ConsumerEvents {
  assigned: [partitions: NamedPartition[]];
  /** The consumer has given up these partitions, after their work was finished and committed. */
  revoked: [partitions: NamedPartition[]];
  /**
   * The group has given these partitions to other members before their work was committed. Those get some
   * records again.
   */
  lost: [partitions: NamedPartition[]];
  /**
   * The partition has no record at `offset`: retention has removed it, or the partition ends before it. The
   * option `from` decides where to read on.
   */
  reset: [partition: NamedPartition & { readonly offset: number }];
  /** The handler of a run has failed. */
  failed: [attempt: FailedAttempt];
  /** Something that needs attention, but does not end the consumer. */
  warning: [error: TidemarkError];
}

/**
 * Where to read on: an offset, the first record that is not older than a time, or an end of the partition.
 */
export type StartPosition =
  | 'earliest'
  | 'latest'
  | { readonly timestamp: number }
  | { readonly offset: number };

/**
 * Which records wait for each other: those of a key, those of a partition, or none. Records without a key
 * never wait.
 */
export type OrderBy = 'key' | 'partition' | 'none';

/** A group is 'rebalancing' while members join or leave, and its partitions are assigned again. */
export type GroupState = 'empty' | 'rebalancing' | 'stable';

export interface GroupListing {
  readonly group: string;
  readonly state: GroupState;
}

export interface GroupMember {
  readonly memberId: string;
  /** The name of a static member; null for others. */
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly partitions: readonly NamedPartition[];
}

export interface GroupDescription extends GroupListing {
  readonly members: readonly GroupMember[];
  /**
   * The partitions that the group reads or has read. `offset` is the committed one, or -1 if there is none;
   * then all records of the partition count as lag.
   */
  readonly partitions: readonly PartitionLag[];
  /** Topics that members read, but that this client may not see. `partitions` lacks them. */
  readonly hiddenTopics?: readonly string[];
}

export interface ResetOffsetsOptions {
  /** Default: the partitions for which the group has committed offsets. */
  readonly topics?: string | readonly string[];
  /** Single partitions, in addition to those of `topics`. */
  readonly partitions?: readonly NamedPartition[];
  /**
   * Where the group reads on: at the first record, after the last one, at the first record that is not older
   * than a Date, at this offset, or this many records further on (back if negative). Partitions without a
   * committed offset cannot be shifted: they are left out.
   */
  readonly to: 'earliest' | 'latest' | Date | number | { readonly shiftBy: number };
  /** Only returns what would change, and changes nothing. */
  readonly dryRun?: boolean;
}

export interface OffsetReset extends NamedPartition {
  /** The offset that was committed before; -1 if there was none. */
  readonly previous: number;
  readonly offset: number;
}
