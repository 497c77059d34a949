import { HALF_OF_REPLICAS, type TopicConfig } from '../../common/config.ts';
import type { PartitionInfo } from '../../common/types.ts';

export type MinIsrSetting = TopicConfig['min.insync.replicas'];
type Replicas = Pick<PartitionInfo, 'replicas' | 'adding' | 'missing'>;

/**
 * Returns the number of replicas that the partition is meant to have. This includes the replicas that are `missing`
 * because brokers were down at its creation, so that such a partition is no less safe than others. It excludes the
 * replicas that a reassignment is still adding, so that writes do not wait for them to catch up.
 */
export function replicationFactorOf({ replicas, adding, missing = 0 }: Replicas): number {
  return replicas.length - (adding?.length ?? 0) + missing;
}

/** Returns how many replicas must be in sync for records to be committed. */
export function minIsrOf(setting: MinIsrSetting, replicationFactor: number): number {
  return setting === HALF_OF_REPLICAS ? Math.ceil(replicationFactor / 2) : setting;
}

export function isUnderMinIsr(
  partition: Replicas & Pick<PartitionInfo, 'isr'>,
  setting: MinIsrSetting,
): boolean {
  return partition.isr.length < minIsrOf(setting, replicationFactorOf(partition));
}

/** Whether the partition has too few replicas to commit records, even once all of them are in sync. */
export function isMinIsrUnreachable(partition: Replicas, setting: MinIsrSetting): boolean {
  const replicationFactor = replicationFactorOf(partition);
  return minIsrOf(setting, replicationFactor) > Math.max(replicationFactor, partition.replicas.length);
}
