import type { MessageServer } from '../../cluster/broker/message-server.ts';
import { byTopicName } from '../../groups/core/consumer/classic-members.ts';
import { ConsumerGroup } from '../../groups/core/consumer/consumer-group.ts';
import type { Group } from '../../groups/core/group.ts';
import type { GroupShard } from '../../groups/core/group-shard.ts';
import { CONSUMER_PROTOCOL, decodeAssignment } from '../../groups/protocol/consumer-protocol.ts';
import { OFFSETS_TOPIC } from '../core/coordinator-partition.ts';
import type { Replica } from '../core/replication/replica.ts';
import {
  type BrokerMeasurements,
  type MeasuredGroup,
  type MeasuredQueue,
  packReplicas,
} from '../shared/measurements.ts';
import type { Broker } from './broker.ts';

/** Collects the measurements that are only in this thread's memory, when the main thread asks for them. */
export async function measure(
  { replicas, metrics, messages, steadyClock }: Broker,
  memory: NodeJS.MemoryUsage,
): Promise<BrokerMeasurements> {
  const nowMs = steadyClock.nowMs();
  const held = replicas.filter((replica) => replica !== undefined);
  const queues = held.filter(
    ({ isLeader, state, config }) => isLeader && state === 'online' && config['cleanup.policy'] === 'queue',
  );
  // Load the code for messages if there are queues: jobs have to be counted even if no worker has asked this
  // leader for any.
  const server = queues.length === 0 ? messages.server : await messages.prepare();
  return {
    replicas: packReplicas(held.map(({ id, log, traffic }) => ({ id, logBytes: log.bytes, ...traffic }))),
    requests: metrics.requests.read(),
    groups: server === undefined ? [] : held.flatMap((replica) => groupsOf(server, replica, nowMs)),
    queues: server === undefined ? [] : await Promise.all(queues.map((replica) => jobsOf(server, replica))),
    loopDelays: metrics.loopDelays.snapshot(),
    heapBytes: memory.heapUsed,
    bufferBytes: memory.external,
    limits: { ...messages.limits, groups: server?.groups.fullness ?? 0 },
  };
}

/** Leaves out groups that a new leader has not loaded yet. They are included in the next call. */
function groupsOf(
  { groups }: MessageServer,
  { id, info, isLeader }: Replica,
  nowMs: number,
): MeasuredGroup[] {
  const shard = isLeader && info.topic === OFFSETS_TOPIC ? groups.shardOf(id) : 'NOT_COORDINATOR';
  return typeof shard === 'string' ? [] : shard.ids().map((group) => groupOf(shard, group, nowMs));
}

function groupOf(shard: GroupShard, id: string, nowMs: number): MeasuredGroup {
  const group = shard.groups.get(id) ?? shard.consumers.get(id);
  const numbers = new Map<string, number[]>();
  const sinceMs = group?.sinceMs ?? 0;
  const add = (topic: string, partition: number, offset: number, committedAtMs = sinceMs): void => {
    const ofTopic = numbers.get(topic) ?? [];
    numbers.set(topic, ofTopic);
    ofTopic.push(partition, offset, nowMs - Math.max(sinceMs, committedAtMs));
  };
  const committed = shard.offsets.allCommitted(id);
  for (const [topic, partitions] of committed)
    for (const [partition, { offset, committedAtMs }] of partitions)
      add(topic, partition, offset, committedAtMs);
  // A group that has never committed an offset lags too.
  for (const [topic, partitions] of assignedTo(group))
    for (const partition of partitions)
      if (committed.get(topic)?.has(partition) !== true) add(topic, partition, -1);
  const offsets = new Map(Array.from(numbers, ([topic, values]) => [topic, Float64Array.from(values)]));
  return { group: id, state: stateOf(group), members: group?.members.size ?? 0, offsets };
}

function assignedTo(group: Group | ConsumerGroup | undefined): (readonly [string, readonly number[]])[] {
  if (group instanceof ConsumerGroup)
    return [...group.members.values()].flatMap(({ progress }) => [
      ...byTopicName(progress.assigned, group.topics),
    ]);
  if (group?.state !== 'stable' || group.protocolType !== CONSUMER_PROTOCOL) return [];
  return [...group.members.values()].flatMap(({ assignment }) => {
    try {
      return decodeAssignment(assignment).assignedPartitions.map(
        ({ topic, partitions }) => [topic, partitions] as const,
      );
    } catch {
      // Only members have to be able to read an assignment, so it may be in any format.
      return [];
    }
  });
}

function stateOf(group: Group | ConsumerGroup | undefined): MeasuredGroup['state'] {
  if (group === undefined || group.state === 'empty' || group.state === 'dead') return 'empty';
  return group.state === 'stable' ? 'stable' : 'rebalancing';
}

function jobsOf({ queues }: MessageServer, { info }: Replica): Promise<MeasuredQueue> {
  const { topic, partition } = info;
  const bounds = { fromOffset: 0, maxJobs: 0, maxBytes: 0 };
  return new Promise((resolve) => {
    queues.list(topic, partition, 'waiting', bounds, ({ counts, activity }) =>
      resolve({ topic, partition, ...counts, oldestWaitingMs: activity?.oldestWaitingMs ?? 0 }),
    );
  });
}
