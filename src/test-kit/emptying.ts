// Empties topics for reset(). A topic that consumers are reading is kept, and only its records are deleted. A recreated
// topic would have a new id and start at offset 0, which makes the consumers of many client libraries hang or stop.
import type { SkipRequest } from '../cluster/broker/message-server.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { raiseLogStart } from '../cluster/delete-records.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS } from '../engine/common/limits.ts';
import type { Measurements } from '../monitor/extension-measurements.ts';
import { isQueue } from '../queue/core/topic-policy.ts';
import { partitionsOf, waitUntil } from './waiting.ts';

/** How long to wait for a partition to get a leader, or for a transaction to end. After that, emptyTopic() gives up. */
const GRACE_MS = 1_000;

/** Returns the topics that are being consumed, either by a group with members or by a connected TCP client. */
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
 * Deletes all records of a topic, and stores each partition's new start offset in `resetAt`. Resolves to false if the
 * topic has to be deleted instead: if it is a queue, if a partition has no leader, or if a transaction stays open.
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
    // Wait until all replicas are in sync, because the next test may kill any broker.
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
    // Read the partitions again, because their leaders may have changed. Then call raiseLogStart() directly, because
    // admin.deleteRecords() would reject a compacted topic.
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
