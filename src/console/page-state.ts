import type { ClusterStatus, PartitionStatus, TopicStatus } from '../engine/common/status-types.ts';
import { usableTopics } from '../monitor/status.ts';
import type { Traffic } from '../monitor/traffic-meter.ts';
import type { PageBroker, PagePartition, PageState, PageTopic } from './page-data.ts';
import type { ServedCluster } from './served-cluster.ts';

/** Returns the present state for the page. `open` is the topic whose partitions it lists. */
export function presentState(
  cluster: ServedCluster,
  traffic: Traffic | undefined,
  open: string | null,
): Omit<PageState, 'run' | 'page' | 'nowMs' | 'moments' | 'events' | 'last'> {
  const status = cluster.status();
  const { brokers, quorum, processes } = status;
  const topics = usableTopics(status);
  const opened = topics.find(({ name }) => name === open);
  return {
    addresses: cluster.addresses,
    hasQuorum: quorum.leaderId !== undefined,
    processes: [processes.host, ...processes.connected],
    brokers: brokers.map((broker) => brokerState(broker, topics)),
    topics: topics.map((topic) => topicState(topic, traffic)),
    partitions: (opened?.partitions ?? []).map(partitionState),
    groups: traffic?.groups ?? [],
    queues: traffic?.queues ?? [],
  };
}

function brokerState(
  { id, state, endpoint, error = '', isPaused = false, isIsolated = false }: ClusterStatus['brokers'][number],
  topics: readonly TopicStatus[],
): PageBroker {
  const leads = topics.flatMap(({ partitions }) => partitions).filter(({ leader }) => leader === id).length;
  return { id, state, isPaused, isIsolated, address: endpoint, error, leads };
}

function topicState({ name, isInternal, partitions }: TopicStatus, traffic?: Traffic): PageTopic {
  const isQueue = traffic?.queues.some((queue) => queue.name === name);
  const rates = traffic?.topics.find((topic) => topic.name === name);
  return {
    name,
    kind: isInternal ? 'internal' : isQueue ? 'queue' : 'topic',
    leaders: partitions.map(({ leader, isr, replicas, adding = [] }) => {
      if (leader === -1) return 0;
      return replicas.every((id) => isr.includes(id) || adding.includes(id)) ? leader : -leader;
    }),
    offsets: partitions.reduce((sum, { logStart, hwm }) => sum + Math.max(0, hwm - logStart), 0),
    recordsPerSecond: rates?.recordsIn ?? 0,
    bytesPerSecond: rates?.bytesIn ?? 0,
  };
}

function partitionState({
  id,
  leader,
  replicas,
  isr,
  adding = [],
  leo,
  logStart,
  hwm,
  error,
}: PartitionStatus): PagePartition {
  return {
    id,
    leader,
    replicas: replicas.map((broker) => ({
      broker,
      isInSync: isr.includes(broker),
      isJoining: !isr.includes(broker) && adding.includes(broker),
      lag: leader === -1 ? 0 : Math.max(0, leo[leader] - leo[broker]),
    })),
    firstOffset: logStart,
    nextOffset: hwm,
    error: error ?? '',
  };
}
