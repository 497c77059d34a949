// Reads a cluster's status into a common format. The cluster may run in this thread or in another process, or be
// reached over TCP.

import type { Client } from '../cluster/client/client.ts';
import type { Session } from '../engine/client/session.ts';
import type { ClusterStatus, PartitionStatus } from '../engine/common/status-types.ts';
import { describeCluster } from '../kafka/client/cluster-description.ts';
import type { TcpSession } from '../kafka/client/tcp-session.ts';
import type { Facts, Problem } from '../monitor/problems.ts';
import { usableTopics } from '../monitor/status.ts';
import type { BrokerInfo, PartitionCounts, PartitionRow, TopicRow } from './cluster-calls.ts';
import type { QueueSource } from './queue-api.ts';

/** A Cluster or a client. The type omits `read`, because handlers must read records through a Redactor. */
export interface ClusterClient extends Pick<Client, 'admin' | 'producer'> {
  status?(): ClusterStatus | Promise<ClusterStatus>;
  problems?(): Promise<Problem[]>;
  /** Used to read the status if the client has no `status()`. In that case it is a TcpSession. */
  readonly session?: Session;
}

export interface Status extends Partial<Pick<ClusterStatus, 'quorum' | 'processes'>> {
  readonly brokers: readonly BrokerInfo[];
  /** Sorted by name, the internal ones last. */
  readonly topics: ReadonlyMap<string, { kind: TopicRow['kind']; partitions: readonly PartitionRow[] }>;
  /** Partitions without a leader come first, and then the under-replicated ones. */
  readonly partitions: readonly PartitionRow[];
  readonly counts: PartitionCounts;
  /** The input for findProblems(). It leaves out the queues, because QueueApi provides their facts. */
  readonly facts: Facts;
}

export async function readStatus(client: ClusterClient, source: QueueSource): Promise<Status> {
  const [status, queues, found] = await Promise.all([
    client.status?.() ?? overTcp(client),
    source.list(),
    client.problems?.(),
  ]);
  const facts = found
    ? { found: found.filter(({ subject }) => subject !== 'queues') }
    : { brokers: status.brokers, topics: usableTopics(status) };
  const topics: Status['topics'] = new Map(
    usableTopics(status)
      .sort((one, other) => +one.isInternal - +other.isInternal || (one.name < other.name ? -1 : 1))
      .map(({ name: topic, isInternal, partitions }) => [
        topic,
        {
          kind: isInternal ? 'internal' : queues.has(topic) ? 'queue' : 'topic',
          partitions: partitions.map((partition) => Object.assign(partition, { topic })),
        },
      ]),
  );
  const byUrgency: PartitionRow[][] = [[], [], []];
  for (const { partitions } of topics.values())
    for (const each of partitions)
      byUrgency[isLeaderless(each) ? 0 : isUnderReplicated(each) ? 1 : 2].push(each);
  const partitions = byUrgency[0].concat(byUrgency[1], byUrgency[2]);
  return { ...status, topics, partitions, counts: countsOf(partitions), facts };
}

/**
 * Reads the status through Kafka's protocol, which lists only running brokers. A broker that holds replicas but is not
 * listed is reported as stopped.
 */
async function overTcp({ session }: ClusterClient): Promise<Pick<ClusterStatus, 'brokers' | 'topics'>> {
  const { brokers, topics } = await describeCluster(session as TcpSession);
  const holders = topics.flatMap(({ partitions }) => partitions.flatMap(({ replicas }) => replicas));
  return {
    brokers: [...new Set([...brokers.map(({ id }) => id), ...holders])]
      .sort((one, other) => one - other)
      .map((id) => {
        const { endpoint = null, rack = null } = brokers.find((broker) => broker.id === id) ?? {};
        return { id, endpoint, state: endpoint ? 'running' : 'closed', rack, metadataOffset: -1 };
      }),
    topics: topics.map((topic) => ({
      ...topic,
      partitions: topic.partitions.map(
        ({ partition: id, ...rest }): PartitionStatus => ({ id, ...rest, epoch: -1, leo: {} }),
      ),
    })),
  };
}

const isLeaderless = ({ leader }: PartitionRow): boolean => leader === -1;

const isUnderReplicated = ({ leader, replicas, isr, adding }: PartitionRow): boolean =>
  leader !== -1 && replicas.some((id) => !isr.includes(id) && !adding?.includes(id));

export const countsOf = (all: readonly PartitionRow[]): PartitionCounts => ({
  partitions: all.length,
  leaderless: all.filter(isLeaderless).length,
  underReplicated: all.filter(isUnderReplicated).length,
});

export const sum = <T>(all: readonly T[], of: (each: T) => number): number =>
  all.reduce((total, each) => total + of(each), 0);
