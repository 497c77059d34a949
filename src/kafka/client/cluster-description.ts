import { notAuthorizedMessage } from '../../engine/client/common-errors.ts';
import { HALF_OF_REPLICAS } from '../../engine/common/config.ts';
import { didYouMean } from '../../engine/common/did-you-mean.ts';
import { responseError, TidemarkError } from '../../engine/common/errors.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import type { MinIsrSetting } from '../../engine/core/replication/min-isr.ts';
import { TIMESTAMP } from '../../engine/shared/client-requests.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import { CONFIG_SOURCE, RESOURCE } from '../../rpc/protocol/numbers.ts';
import { describeLogDirs } from '../protocol/cluster.ts';
import { listOffsets } from '../protocol/records.ts';
import { describeConfigs } from '../protocol/topics.ts';
import { addressOf } from './address.ts';
import type { TcpSession } from './tcp-session.ts';

const OPTIONS = { timeoutMs: 10_000 };

export interface DescribedPartition {
  readonly partition: number;
  /** The broker that leads the partition, or -1 if there is none. */
  readonly leader: number;
  readonly replicas: readonly number[];
  readonly isr: readonly number[];
  /**
   * `logStart` is the first offset that can be read, and `hwm` is the offset after the last committed record. Each is
   * -1 if no leader reported it.
   */
  readonly logStart: number;
  readonly hwm: number;
}

export interface DescribedTopic {
  readonly name: string;
  readonly isInternal: boolean;
  readonly partitions: readonly DescribedPartition[];
}

/** A cluster, as far as Kafka's protocol describes it. */
export interface ClusterDescription {
  readonly clusterId: string | null;
  readonly brokers: readonly {
    readonly id: number;
    readonly endpoint: string;
    readonly rack: string | null;
  }[];
  readonly topics: readonly DescribedTopic[];
}

/** Describes the brokers and the named topics, or all topics if `names` is null. Rejects if a topic does not exist. */
export async function describeCluster(
  session: TcpSession,
  names: readonly string[] | null = null,
): Promise<ClusterDescription> {
  session.hold();
  try {
    return await describe(session, names);
  } finally {
    session.release();
  }
}

async function describe(session: TcpSession, names: readonly string[] | null): Promise<ClusterDescription> {
  const { clusterId, brokers, topics } = await session.metadata.describe(names);
  for (const { name, errorCode, partitions } of topics) {
    const error = responseError(errorCode);
    // Ignore the error if partitions are listed. Some brokers report a topic error while a partition has no leader.
    if (error === 'NONE' || partitions.length > 0) continue;
    if (error === 'TOPIC_AUTHORIZATION_FAILED')
      throw new TidemarkError(error, notAuthorizedMessage('describe', name as string));
    if (error !== 'UNKNOWN_TOPIC_OR_PARTITION')
      throw new TidemarkError(error, `Topic '${name}' cannot be described: ${error}.`);
    const all = await session.metadata.describe(null);
    const known = all.topics.map((topic) => topic.name as string);
    throw unknownName(name as string, known);
  }
  const leaders = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, leaderId }) => ({
      topic: name as string,
      partition: partitionIndex,
      leader: leaderId,
    })),
  );
  const [starts, ends] = await Promise.all(
    [TIMESTAMP.earliest, TIMESTAMP.latest].map((timestamp) => findOffsets(session, leaders, timestamp)),
  );
  return {
    clusterId,
    brokers: brokers.map(({ nodeId, host, port, rack }) => ({
      id: nodeId,
      endpoint: addressOf(host, port).name,
      rack,
    })),
    topics: topics
      .map(({ name, isInternal, partitions }) => ({
        name: name as string,
        isInternal,
        partitions: partitions
          .map(({ partitionIndex: partition, leaderId, replicaNodes, isrNodes }) => ({
            partition,
            leader: leaderId,
            replicas: replicaNodes,
            isr: isrNodes,
            logStart: starts.get(`${name}-${partition}`) ?? -1,
            hwm: ends.get(`${name}-${partition}`) ?? -1,
          }))
          .sort((one, other) => one.partition - other.partition),
      }))
      .sort((one, other) => (one.name < other.name ? -1 : 1)),
  };
}

/**
 * Returns the topic's min.insync.replicas. If it is not set, returns Tidemark's default, which is never lower than
 * Kafka's default of 1.
 */
export async function describeMinIsr(session: TcpSession, topic: string): Promise<MinIsrSetting> {
  const resource = { resourceType: RESOURCE.topic, resourceName: topic };
  const resources = [{ ...resource, configurationKeys: ['min.insync.replicas'] }];
  const { results } = await session.cluster.request(describeConfigs, { resources }, OPTIONS);
  const set = results[0].configs.find(({ configSource }) => configSource !== CONFIG_SOURCE.default);
  return set === undefined ? HALF_OF_REPLICAS : Number(set.value);
}

export function unknownName(name: string, known: readonly string[]): TidemarkError {
  return new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `Topic '${name}' does not exist.${didYouMean(name, known)}`,
  );
}

/**
 * Looks up the offset for `timestamp` in each partition. The result is keyed by `topic-partition`, and has -1 if the
 * leader responded with an error. Partitions whose leader is missing or does not respond are omitted.
 */
export async function findOffsets(
  session: TcpSession,
  partitions: readonly Pick<PartitionInfo, 'topic' | 'partition' | 'leader'>[],
  timestamp: number,
): Promise<ReadonlyMap<string, number>> {
  const found = new Map<string, number>();
  const leaders = new Set(partitions.map(({ leader }) => leader));
  const requests = [...leaders].map(async (leader) => {
    const led = partitions.filter((each) => each.leader === leader);
    const topics = Array.from(byTopic(led), ([name, ofTopic]) => ({
      name,
      partitions: ofTopic.map(({ partition }) => ({ partitionIndex: partition, timestamp })),
    }));
    const response = await session.link(leader)?.request(listOffsets, { replicaId: -1, topics }, OPTIONS);
    for (const { name, partitions } of response?.topics ?? []) {
      for (const { partitionIndex, errorCode, offset } of partitions)
        found.set(`${name}-${partitionIndex}`, responseError(errorCode) === 'NONE' ? offset : -1);
    }
  });
  // Ignore failed requests, because a leader may have stopped in the meantime.
  await Promise.allSettled(requests);
  return found;
}

/** Tries to connect to every running broker. Returns the error message of each failed attempt, by broker id. */
export async function findUnreachable(session: TcpSession): Promise<ReadonlyMap<number, string>> {
  const reasons = new Map<number, string>();
  const attempts = session.brokers.map(async (broker) => {
    try {
      await session.link(broker)?.connect();
    } catch (error) {
      reasons.set(broker, (error as TidemarkError).message);
    }
  });
  await Promise.all(attempts);
  return reasons;
}

/** The brokers' log directories. Brokers that do not respond are missing. */
export interface StorageDescription {
  /** Brokers whose disk has failed, or is full. */
  readonly failed: ReadonlySet<number>;
  /** The size in bytes of each replica on a working disk, keyed by `broker topic partition`. */
  readonly sizes: ReadonlyMap<string, number>;
  /** The free disk space of each broker that reports it, in bytes. */
  readonly free: ReadonlyMap<number, number>;
}

export async function describeStorage(session: TcpSession): Promise<StorageDescription> {
  const failed = new Set<number>();
  const sizes = new Map<string, number>();
  const free = new Map<number, number>();
  const requests = session.brokers.map(async (broker) => {
    const response = await session.link(broker)?.request(describeLogDirs, { topics: null }, OPTIONS);
    for (const { errorCode, topics, usableBytes } of response?.results ?? []) {
      if (usableBytes >= 0) free.set(broker, usableBytes + (free.get(broker) ?? 0));
      if (responseError(errorCode) !== 'NONE') failed.add(broker);
      for (const { name, partitions } of topics)
        for (const { partitionIndex, partitionSize } of partitions)
          sizes.set(`${broker} ${name} ${partitionIndex}`, partitionSize);
    }
  });
  await Promise.allSettled(requests);
  return { failed, sizes, free };
}
