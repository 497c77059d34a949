import type {
  ClusterStatus,
  PartitionStatus,
  Processes,
  TopicStatus,
} from '../engine/common/status-types.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { isInternalTopic } from '../engine/core/coordinator-partition.ts';
import { unpackReplicas } from '../engine/shared/measurements.ts';

/**
 * Returns the cluster's status. It reads the offsets from shared memory, so it causes no work for the brokers.
 *
 * @internal
 */
export function statusOf(
  coordinator: Coordinator,
  processes: Processes,
  endpointOf: (broker: number) => string | null,
): ClusterStatus {
  return {
    clusterId: coordinator.clusterId,
    processes,
    quorum: coordinator.quorum,
    brokers: coordinator.brokers.all.map(({ handle: { id, state, error }, heartbeat }) => {
      const rack = coordinator.rackOf(id);
      const broker = {
        id,
        state,
        endpoint: endpointOf(id),
        rack,
        metadataOffset: heartbeat.loadMetadata(),
        ...(heartbeat.isPaused && { isPaused: true }),
        ...(!coordinator.brokers.network.isWithCoordinator(id) && { isIsolated: true }),
      };
      return error === undefined ? broker : { ...broker, error };
    }),
    topics: [...coordinator.topics.values()].map(({ name, partitions }) => ({
      name,
      isInternal: isInternalTopic(name),
      partitions: partitions.map((info) => partitionStatus(coordinator, info)),
    })),
  };
}

/**
 * The size of each replica in bytes. A key is the broker id, the topic and the partition, separated by spaces.
 *
 * @internal
 */
export type StorageUse = ReadonlyMap<string, number>;

/**
 * Requests the replica sizes from the brokers. Skips brokers that do not respond.
 *
 * @internal
 */
export async function storageOf(coordinator: Coordinator): Promise<StorageUse> {
  const sizes = new Map<string, number>();
  const partitions = [...coordinator.topics.values()].flatMap((topic) => topic.partitions);
  const names = new Map(partitions.map(({ id, topic, partition }) => [id, `${topic} ${partition}`]));
  const measured = coordinator.brokers.alive.map(async ({ handle }) => {
    const { replicas } = await handle.request({ type: 'measure' });
    for (const { id, logBytes } of unpackReplicas(replicas))
      sizes.set(`${handle.id} ${names.get(id)}`, logBytes);
  });
  await Promise.allSettled(measured);
  return sizes;
}

/**
 * Returns the topics as clients see them: a partition whose leader is not running has no leader. The metadata may still
 * name that leader, for example if there is no quorum to replace it.
 */
export function usableTopics({ brokers, topics }: Pick<ClusterStatus, 'brokers' | 'topics'>): TopicStatus[] {
  const running = new Set(brokers.filter(({ state }) => state === 'running').map(({ id }) => id));
  const usable = (partition: PartitionStatus): PartitionStatus => {
    const { leader } = partition;
    if (leader === -1 || running.has(leader)) return partition;
    return { ...partition, leader: -1, error: `Its leader, broker ${leader}, is not running.` };
  };
  return topics.map((topic) => ({ ...topic, partitions: topic.partitions.map(usable) }));
}

function partitionStatus(coordinator: Coordinator, info: PartitionInfo): PartitionStatus {
  const { id, partition, leader, epoch, replicas, isr, adding = [], removing = [], unavailable } = info;
  const { brokers } = coordinator;
  const table = leader === -1 ? undefined : brokers.get(leader).table;
  const status = {
    id: partition,
    leader,
    epoch,
    replicas,
    isr,
    ...(adding.length + removing.length > 0 ? { adding, removing } : undefined),
    logStart: table?.loadLogStart(id) ?? -1,
    hwm: table?.loadHwm(id) ?? -1,
    leo: Object.fromEntries(replicas.map((broker) => [broker, brokers.get(broker).table.loadLeo(id)])),
  };
  return unavailable === undefined ? status : { ...status, error: unavailable };
}
