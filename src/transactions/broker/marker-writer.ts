import type { MetadataCache } from '../../engine/broker/api/log-services.ts';
import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { errorNumber } from '../../engine/common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../engine/common/limits.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { PartitionsOfTopic } from '../core/transaction.ts';
import type { Marker } from '../core/transaction-shard.ts';
import { writeTxnMarkers } from '../protocol/transactions.ts';

const RETRY_MS = 20;
/**
 * Retries slow down after this time: a partition that is leaderless for longer than a failover may stay so for
 * hours.
 */
const FAILOVER_MS = 5_000;
const SLOW_RETRY_MS = 500;
/**
 * The timeout of the first request to write a commit marker. Each retry adds the time elapsed so far to this timeout.
 * With a fixed timeout, a leader with slow syncs might never confirm a marker in time.
 */
const FIRST_TIMEOUT_MS = 1_000;
/**
 * The first timeout is longer for an abort marker, because the leader syncs that marker before it responds. A retry
 * during the sync can append another marker, and then has to wait for another sync.
 */
const FIRST_ABORT_TIMEOUT_MS = 5_000;
/** While a leader has not responded, the coordinator checks at this interval whether it has been replaced. */
const LEADER_CHECK_INTERVAL_MS = 250;

/**
 * The response codes that need no retry. Either the partition has the marker, or a later marker of the same producer
 * has already ended the transaction.
 */
const SETTLED: ReadonlySet<number> = new Set((['NONE', 'INVALID_PRODUCER_EPOCH'] as const).map(errorNumber));

type Broker = Pick<BrokerServices, 'clock' | 'metadata' | 'peerMessages'>;

/**
 * Writes a transaction's marker to all its partitions, through their leaders. Resolves once every partition has it or
 * was deleted, or when `isCurrent` returns false.
 */
export async function writeMarkers(
  broker: Broker,
  marker: Marker,
  coordinatorEpoch: number,
  isCurrent: () => boolean,
): Promise<void> {
  let remaining = marker.topics;
  const { clock } = broker;
  const startMs = clock.nowMs();
  const slowFromMs = startMs + FAILOVER_MS;
  const firstTimeoutMs = marker.isCommit ? FIRST_TIMEOUT_MS : FIRST_ABORT_TIMEOUT_MS;
  while (remaining.length > 0 && isCurrent()) {
    const timeoutMs = Math.min(firstTimeoutMs + clock.nowMs() - startMs, DEFAULT_REQUEST_TIMEOUT_MS);
    remaining = await attempt(broker, { ...marker, topics: remaining }, coordinatorEpoch, timeoutMs);
    if (remaining.length > 0) await pause(clock, clock.nowMs() < slowFromMs ? RETRY_MS : SLOW_RETRY_MS);
  }
}

/**
 * Sends one request to each leader. Returns the partitions that may still lack the marker. Stops waiting for a leader
 * that has been replaced, because a hung broker would otherwise delay the marker for the whole timeout.
 */
async function attempt(
  broker: Broker,
  marker: Marker,
  coordinatorEpoch: number,
  timeoutMs: number,
): Promise<readonly PartitionsOfTopic[]> {
  let metadata: MetadataCache;
  let byLeader: ReadonlyMap<number, readonly PartitionsOfTopic[]>;
  try {
    metadata = await broker.metadata();
    byLeader = await groupByLeader(metadata, marker.topics);
  } catch {
    // The main thread is not responding, or the cluster is closing.
    return marker.topics;
  }
  const remaining = Array.from(
    byLeader,
    ([leader, topics]) =>
      new Promise<readonly PartitionsOfTopic[]>((resolve, reject) => {
        const stopChecking = broker.clock.every(LEADER_CHECK_INTERVAL_MS, () => {
          if (hasLeaderChanged(metadata, leader, topics)) resolve(topics);
        });
        sendToLeader(broker, leader, { ...marker, topics }, coordinatorEpoch, timeoutMs)
          .then(resolve, reject)
          .finally(stopChecking);
      }),
  );
  return (await Promise.all(remaining)).flat();
}

/** Whether `leader` has lost one of the partitions. A partition that is not in the cache counts as unchanged. */
function hasLeaderChanged(
  metadata: MetadataCache,
  leader: number,
  topics: readonly PartitionsOfTopic[],
): boolean {
  return topics.some(({ topic, partitions }) => {
    const infos = metadata.topics.get(topic)?.partitions ?? [];
    return partitions.some((partition) => (infos[partition]?.leader ?? leader) !== leader);
  });
}

async function sendToLeader(
  broker: Broker,
  leader: number,
  { producerId, producerEpoch, isCommit, version, topics }: Marker,
  coordinatorEpoch: number,
  timeoutMs: number,
): Promise<readonly PartitionsOfTopic[]> {
  const request = {
    producerId,
    producerEpoch,
    transactionResult: isCommit,
    coordinatorEpoch,
    transactionVersion: version,
    topics: topics.map(({ topic: name, partitions }) => ({ name, partitionIndexes: [...partitions] })),
  };
  const options = { version: writeTxnMarkers.maxVersion, timeoutMs };
  const response = await broker.peerMessages.request(
    leader,
    writeTxnMarkers,
    { markers: [request] },
    options,
  );
  if (response === undefined) return topics;
  return response.markers.flatMap((each) =>
    each.topics.flatMap(({ name: topic, partitions }) => {
      const unsettled = partitions.filter(({ errorCode }) => !SETTLED.has(errorCode));
      return unsettled.length === 0
        ? []
        : [{ topic, partitions: unsettled.map(({ partitionIndex }) => partitionIndex) }];
    }),
  );
}

/** Groups the partitions by leader, omitting those of deleted topics. */
async function groupByLeader(
  metadata: MetadataCache,
  topics: readonly PartitionsOfTopic[],
): Promise<Map<number, PartitionsOfTopic[]>> {
  const byLeader = new Map<number, PartitionsOfTopic[]>();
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
