// A recreated topic has another id and starts at offset 0, which stalls or ends the consumers of many
// clients. So reset() keeps the topics that consumers read, and only deletes their records.
import type { SkipRequest } from '../cluster/broker/message-server.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { raiseLogStart } from '../cluster/delete-records.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS } from '../engine/common/limits.ts';
import type { Measurements } from '../monitor/extension-measurements.ts';
import { isQueue } from '../queue/core/topic-policy.ts';
import { partitionsOf, waitUntil } from './waiting.ts';

/** How long to wait for a missing leader or an open transaction, before the topic is recreated instead. */
const GRACE_MS = 1_000;

/** The topics that are read by a group with members, or over an open TCP connection. */
export async function consumedTopics({ coordinator }: Cluster): Promise<Set<string>> {
  const responses = coordinator.brokers.alive.map(({ handle }) => handle.request({ type: 'measure' }));
  const measured: Measurements[] = await Promise.all(responses);
  return new Set(
    measured.flatMap(({ groups = [], fetchedTopics = [] }) => [
      ...fetchedTopics,
      ...groups.flatMap(({ members, offsets }) => (members > 0 ? [...offsets.keys()] : [])),
    ]),
  );
}

/**
 * Deletes all records of a topic, and records in `resetAt` where each partition now starts. Returns false if
 * only recreating the topic helps: it is a queue, has lost a partition, or is blocked by an open transaction.
 */
export async function emptyTopic(
  cluster: Cluster,
  topic: string,
  resetAt: Map<number, number>,
): Promise<boolean> {
  const { coordinator } = cluster;
  const info = coordinator.topics.get(topic);
  if (info === undefined || isQueue(info.config)) return false;
  const written = partitionsOf(cluster, topic).map(({ leo, leader }) => leo[leader] ?? 0);
  const { clock } = coordinator.platform;
  const giveUpAtMs = clock.nowMs() + GRACE_MS;
  const obstacle = (what: string): string | undefined => (clock.nowMs() < giveUpAtMs ? what : undefined);
  let isEmptied = false;
  await waitUntil(cluster, `'${topic}' to be emptied`, DEFAULT_ADMIN_TIMEOUT_MS, async (timeoutMs) => {
    const partitions = partitionsOf(cluster, topic);
    if (partitions.some(({ leader }) => leader === -1)) return obstacle('A partition has no leader.');
    // Wait for all replicas, because the next test may kill any broker.
    const behind = partitions.find(({ isr, replicas }) => isr.length < replicas.length);
    if (behind !== undefined)
      return `Only brokers ${behind.isr.join(', ')} are in sync with partition ${behind.id}.`;
    for (const { id: partition, hwm, leo, leader } of partitions) {
      if (hwm < Math.min(written[partition], leo[leader]))
        return `Partition ${partition} has uncommitted records.`;
      const stable = await cluster.read(topic, { partition, offset: hwm, maxBytes: 1, timeoutMs });
      if (stable.hwm < hwm) return obstacle('A transaction is open.');
    }
    const offsets = new Map(partitions.map(({ id, hwm }) => [info.partitions[id].id, hwm]));
    const request: SkipRequest = { skipTo: offsets };
    await Promise.all(
      coordinator.brokers.alive.map(({ handle }) => handle.request({ type: 'extension', request })),
    );
    // admin.deleteRecords() would reject a compacted topic. Leaders may have changed since `info` was read.
    const current = (coordinator.topics.get(topic) ?? info).partitions;
    await Promise.all(
      partitions.map(({ id, hwm }) =>
        raiseLogStart(coordinator, info.topicId, current[id], hwm, DEFAULT_ADMIN_TIMEOUT_MS),
      ),
    );
    for (const [id, offset] of offsets) resetAt.set(id, offset);
    isEmptied = true;
    return undefined;
  });
  return isEmptied;
}
