import type { PartitionStatus } from '../engine/common/status-types.ts';
import { table } from './output.ts';

type ShownPartition = Pick<PartitionStatus, 'leader' | 'replicas' | 'isr' | 'logStart' | 'hwm'>;

export interface ShownTopic {
  readonly name: string;
  readonly isInternal: boolean;
  readonly partitions: readonly ShownPartition[];
}

/** The part of a cluster's status that is printed, for a local or a remote cluster. */
export interface ShownStatus {
  readonly brokers: readonly {
    readonly id: number;
    readonly endpoint: string | null;
    readonly state: string;
  }[];
  readonly topics: readonly ShownTopic[];
}

export function statusText({ brokers, topics }: ShownStatus): string[] {
  const partitions = topics.flatMap((topic) => topic.partitions);
  const rows = brokers.map(({ id, endpoint, state }) => [
    id,
    endpoint ?? '',
    state,
    partitions.filter(({ leader }) => leader === id).length,
  ]);
  return [...table([['broker', 'address', 'state', 'leads'], ...rows]), '', ...topicsText(topics)];
}

export function topicsText(topics: readonly ShownTopic[]): string[] {
  const shown = topics.filter(({ isInternal }) => !isInternal);
  const rows = shown.map(({ name, partitions }) => [
    name,
    partitions.length,
    partitions[0].replicas.length,
    offsetCount(partitions),
    healthOf(partitions),
  ]);
  return table(
    [['topic', 'partitions', 'replicas', 'offsets', 'health'], ...rows],
    'There are no topics yet.',
  );
}

/** Whether a leader has reported the partition's offsets. */
function hasOffsets({ leader, logStart, hwm }: ShownPartition): boolean {
  return leader !== -1 && logStart !== -1 && hwm !== -1;
}

/**
 * Counts the offsets in these partitions. There may be fewer records than offsets, because transaction markers have
 * offsets too, and compaction leaves gaps.
 */
function offsetCount(partitions: readonly ShownPartition[]): number | string {
  if (!partitions.every(hasOffsets)) return 'unknown';
  return partitions.reduce((sum, { logStart, hwm }) => sum + Math.max(0, hwm - logStart), 0);
}

function healthOf(partitions: readonly ShownPartition[]): string {
  const leaderless = partitions.filter(({ leader }) => leader === -1).length;
  if (leaderless > 0) return `${leaderless} without a leader`;
  const underReplicated = partitions.filter(({ isr, replicas }) => isr.length < replicas.length).length;
  if (underReplicated > 0) return `${underReplicated} under-replicated`;
  return partitions.every(hasOffsets) ? 'ok' : 'unknown';
}
