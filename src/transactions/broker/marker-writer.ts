import type { MetadataCache } from '../../engine/broker/api/handler-host.ts';
import type { BrokerHost } from '../../engine/broker/broker-host.ts';
import { errorNumber } from '../../engine/common/errors.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { TopicPartitions } from '../core/transaction.ts';
import type { Marker } from '../core/transaction-shard.ts';
import { writeTxnMarkers } from '../protocol/transactions.ts';

const RETRY_MS = 20;
/**
 * A failover takes no longer than this. A partition that still has no leader may lack one for hours, and is
 * asked less often.
 */
const FAILOVER_MS = 5_000;
const LATE_RETRY_MS = 500;
/**
 * If a leader has not written the marker after this time, it is asked again, or the broker that has taken
 * over.
 */
const ANSWER_TIMEOUT_MS = 1_000;

/**
 * Answers that mean that a partition needs no marker. It has this one, or a later one of the same producer
 * has ended the transaction.
 */
const SETTLED: ReadonlySet<number> = new Set((['NONE', 'INVALID_PRODUCER_EPOCH'] as const).map(errorNumber));

type Broker = Pick<BrokerHost, 'clock' | 'metadata' | 'peerMessages'>;

/**
 * Writes the end of a transaction to all of its partitions, through their leaders. Resolves once every
 * partition has it or was deleted, or when `isCurrent` returns false, because another coordinator has taken
 * over.
 */
export async function writeMarkers(
  broker: Broker,
  marker: Marker,
  coordinatorEpoch: number,
  isCurrent: () => boolean,
): Promise<void> {
  let left = marker.topics;
  const { clock } = broker;
  const lateMs = clock.nowMs() + FAILOVER_MS;
  while (left.length > 0 && isCurrent()) {
    left = await attempt(broker, { ...marker, topics: left }, coordinatorEpoch);
    if (left.length > 0) await pause(clock, clock.nowMs() < lateMs ? RETRY_MS : LATE_RETRY_MS);
  }
}

/** Asks each leader once. Returns the partitions that still lack the marker. */
async function attempt(
  broker: Broker,
  marker: Marker,
  coordinatorEpoch: number,
): Promise<readonly TopicPartitions[]> {
  let byLeader: ReadonlyMap<number, readonly TopicPartitions[]>;
  try {
    byLeader = await leadersOf(await broker.metadata(), marker.topics);
  } catch {
    // The main thread does not answer, or the cluster is closing.
    return marker.topics;
  }
  const left = await Promise.all(
    Array.from(byLeader, ([leader, topics]) => ask(broker, leader, { ...marker, topics }, coordinatorEpoch)),
  );
  return left.flat();
}

async function ask(
  broker: Broker,
  leader: number,
  { producerId, producerEpoch, isCommit, version, topics }: Marker,
  coordinatorEpoch: number,
): Promise<readonly TopicPartitions[]> {
  const request = {
    producerId,
    producerEpoch,
    transactionResult: isCommit,
    coordinatorEpoch,
    transactionVersion: version,
    topics: topics.map(({ topic: name, partitions }) => ({ name, partitionIndexes: [...partitions] })),
  };
  const options = { version: writeTxnMarkers.maxVersion, timeoutMs: ANSWER_TIMEOUT_MS };
  const answer = await broker.peerMessages.ask(leader, writeTxnMarkers, { markers: [request] }, options);
  if (answer === undefined) return topics;
  return answer.markers.flatMap((each) =>
    each.topics.flatMap(({ name: topic, partitions }) => {
      const unsettled = partitions.filter(({ errorCode }) => !SETTLED.has(errorCode));
      return unsettled.length === 0
        ? []
        : [{ topic, partitions: unsettled.map(({ partitionIndex }) => partitionIndex) }];
    }),
  );
}

/** Returns the leaders of the partitions, without those of deleted topics. */
async function leadersOf(
  metadata: MetadataCache,
  topics: readonly TopicPartitions[],
): Promise<Map<number, TopicPartitions[]>> {
  const byLeader = new Map<number, TopicPartitions[]>();
  for (const { topic, partitions } of topics) {
    const infos = (await metadata.find(topic, Math.max(...partitions)))?.partitions ?? [];
    const leaders = new Map<number, number[]>();
    for (const partition of partitions) {
      const leader = infos[partition]?.leader;
      if (leader !== undefined) leaders.set(leader, [...(leaders.get(leader) ?? []), partition]);
    }
    for (const [leader, led] of leaders)
      byLeader.set(leader, [...(byLeader.get(leader) ?? []), { topic, partitions: led }]);
  }
  return byLeader;
}
