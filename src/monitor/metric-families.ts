// All metrics for Prometheus. Metrics that Kafka has too have the names that dashboards know: those of the
// JMX exporter for brokers, and those of kafka_exporter for partitions and groups.
import type { MetricFamily } from './metric-family.ts';
import { ofBroker, ofCluster, ofGroup, ofPartition, ofReplica, ofTopic, times } from './metric-family.ts';
import {
  type BrokerReading,
  type ClusterReading,
  lagOf,
  largestLag,
  type PartitionReading,
} from './reading.ts';

export const metricFamilies: readonly MetricFamily[] = [
  ofCluster(
    'kafka_brokers',
    'Brokers that run.',
    ({ brokers }) => brokers.filter(({ state }) => state === 'running').length,
  ),
  ofBroker(
    'kafka_controller_kafkacontroller_activecontrollercount',
    '1 for the broker whose voter leads the metadata quorum, 0 for the others.',
    ({ id }, { controller }) => Number(id === controller),
  ),
  ofCluster(
    'kafka_controller_kafkacontroller_offlinepartitionscount',
    'Partitions without a leader: they can be neither written nor read.',
    ({ partitions }) => partitions.filter(({ leader }) => leader === -1).length,
  ),
  ofBroker(
    'kafka_server_replicamanager_underreplicatedpartitions',
    'Partitions that the broker leads, and that lack an in-sync replica.',
    countLed(({ isUnderReplicated }) => isUnderReplicated),
  ),
  ofBroker(
    'kafka_server_replicamanager_underminisrpartitioncount',
    'Partitions that the broker leads, and that have too few in-sync replicas for writes with acks all.',
    countLed(({ isUnderMinIsr }) => isUnderMinIsr),
  ),
  ofBroker(
    'kafka_server_replicamanager_partitioncount',
    'Replicas on the broker.',
    ({ id }, { partitions }) => partitions.filter(({ replicas }) => replicas.includes(id)).length,
  ),
  ofBroker(
    'kafka_server_replicamanager_leadercount',
    'Partitions that the broker leads.',
    countLed(() => true),
  ),
  ofBroker(
    'kafka_server_replicamanager_isrshrinks_total',
    'How often the in-sync replicas of a partition that the broker leads became fewer.',
    ({ metrics }) => metrics.counters.isrShrinks,
  ),
  ofBroker(
    'kafka_server_replicamanager_isrexpands_total',
    'How often the in-sync replicas of a partition that the broker leads became more.',
    ({ metrics }) => metrics.counters.isrExpansions,
  ),
  ofTopic(
    'kafka_server_brokertopicmetrics_messagesin_total',
    'Records that the broker has appended as the leader.',
    'recordsIn',
  ),
  ofTopic(
    'kafka_server_brokertopicmetrics_bytesin_total',
    'Bytes that the broker has appended as the leader, compressed if the producer does that.',
    'bytesIn',
  ),
  ofTopic(
    'kafka_server_brokertopicmetrics_bytesout_total',
    'Bytes that consumers have got from the broker.',
    'bytesOut',
  ),
  ofTopic(
    'tidemark_topic_records_out_total',
    'Records that consumers have got from the broker.',
    'recordsOut',
  ),
  {
    name: 'kafka_network_requestmetrics_requests_total',
    type: 'counter',
    labels: ['broker', 'request'],
    help: "Requests of clients, by their name in Kafka's protocol. Of a client in the same process, each batch is a Produce request.",
    samples: ({ brokers }) =>
      brokers.flatMap(({ id, measured }) =>
        (measured?.requests ?? []).map(({ api, count }) => ({
          labels: { broker: String(id), request: requestName(api) },
          value: count,
        })),
      ),
  },
  times(
    'kafka_network_requestmetrics_totaltimems',
    'request',
    'Milliseconds until the answer. FetchConsumer and ReceiveJobs may wait for something new.',
    ({ measured }) => (measured?.requests ?? []).map(({ api, times: counts }) => [requestName(api), counts]),
  ),
  times(
    'tidemark_commit_latency_seconds',
    undefined,
    "From the leader's append of a batch until all in-sync replicas have it.",
    ({ commitTimes }) => [['', commitTimes]],
  ),
  times(
    'tidemark_replication_latency_seconds',
    undefined,
    "From the leader's append of a batch until this follower has it.",
    ({ replicationTimes }) => [['', replicationTimes]],
  ),
  ofReplica(
    'kafka_server_fetcherlagmetrics_consumerlag',
    'Records that the broker lacks as a follower.',
    ({ partitions }, add) => {
      for (const partition of partitions) {
        if (partition.leader === -1) continue;
        for (const broker of partition.replicas)
          if (broker !== partition.leader) add(partition, broker, lagOf(partition, broker));
      }
    },
  ),
  ofBroker(
    'kafka_server_replicafetchermanager_maxlag',
    'Records that the broker lacks in the partition where it lacks most.',
    ({ id }, reading) => largestLag(reading, id),
  ),
  ofPartition(
    'kafka_topic_partition_leader',
    'The broker that leads the partition, -1 if none does.',
    (each) => each.leader,
  ),
  ofPartition(
    'kafka_topic_partition_replicas',
    'Replicas of the partition.',
    ({ replicas }) => replicas.length,
  ),
  ofPartition(
    'kafka_topic_partition_in_sync_replica',
    'In-sync replicas of the partition.',
    ({ isr }) => isr.length,
  ),
  ofPartition(
    'kafka_topic_partition_under_replicated_partition',
    '1 if the partition lacks an in-sync replica.',
    ({ isUnderReplicated }) => Number(isUnderReplicated),
  ),
  ofPartition(
    'kafka_topic_partition_leader_is_preferred',
    '1 if the preferred broker leads the partition.',
    ({ leader, replicas }) => Number(leader === replicas[0]),
  ),
  ofPartition(
    'kafka_topic_partition_current_offset',
    'The high watermark: the offset after the last committed record.',
    ({ hwm }) => (hwm === -1 ? undefined : hwm),
  ),
  ofPartition('kafka_topic_partition_oldest_offset', 'The offset of the first record.', ({ logStart }) =>
    logStart === -1 ? undefined : logStart,
  ),
  ofReplica(
    'kafka_log_log_size',
    'Bytes of the replica on this broker.',
    ({ brokers, partitionById }, add) => {
      for (const { id: broker, replicas } of brokers) {
        for (const { id, logBytes } of replicas) {
          const partition = partitionById.get(id);
          if (partition !== undefined) add(partition, broker, logBytes);
        }
      }
    },
  ),
  ofGroup(
    'kafka_consumergroup_current_offset',
    'The offset that the group has committed, -1 if none.',
    'offset',
  ),
  ofGroup('kafka_consumergroup_lag', 'Records that the group has not committed yet.', 'lag'),
  {
    name: 'kafka_consumergroup_members',
    type: 'gauge',
    labels: ['consumergroup'],
    help: 'Members of the group.',
    samples: ({ groups }) =>
      groups.map(({ group, members }) => ({ labels: { consumergroup: group }, value: members })),
  },
  {
    name: 'tidemark_queue_jobs',
    type: 'gauge',
    labels: ['queue', 'state'],
    help: 'Jobs of a queue, by state: waiting, delayed, running, or dead.',
    samples: ({ queues }) =>
      queues.flatMap(({ topic: queue, waiting, delayed, running, dead }) =>
        Object.entries({ waiting, delayed, running, dead }).map(([state, value]) => ({
          labels: { queue, state },
          value,
        })),
      ),
  },
  {
    name: 'tidemark_queue_oldest_waiting_seconds',
    type: 'gauge',
    labels: ['queue'],
    help: 'For how long the oldest waiting job has waited.',
    samples: ({ queues }) =>
      queues.map(({ topic, oldestWaitingMs }) => ({
        labels: { queue: topic },
        value: oldestWaitingMs / 1000,
      })),
  },
  ofCluster(
    'tidemark_disk_free_bytes',
    'Free bytes on the disk of the data directory.',
    ({ diskFreeBytes }) => diskFreeBytes,
  ),
  times(
    'tidemark_event_loop_delay_seconds',
    undefined,
    "By how much the broker's thread is late for its timers.",
    ({ measured }) => (measured === undefined ? [] : [['', measured.loopDelays]]),
  ),
  ofBroker(
    'tidemark_heap_bytes',
    "What the broker's thread holds in its JavaScript heap.",
    ({ measured }) => measured?.heapBytes,
  ),
  ofBroker(
    'tidemark_buffer_bytes',
    "What the broker's thread holds outside of its heap, shared memory included.",
    ({ measured }) => measured?.bufferBytes,
  ),
  {
    name: 'tidemark_client_limit_used',
    type: 'gauge',
    labels: ['broker', 'limit'],
    help: 'How much of a limit clients in other processes use: at 1, the one that uses most is refused.',
    samples: ({ brokers }) =>
      brokers.flatMap(({ id, measured }) =>
        Object.entries(measured?.limits ?? {}).map(([limit, value]) => ({
          labels: { broker: String(id), limit },
          value,
        })),
      ),
  },
  {
    name: 'tidemark_broker_events_total',
    type: 'counter',
    labels: ['broker', 'event'],
    help: 'The counters of `cluster.metrics()`.',
    samples: ({ brokers }) =>
      brokers.flatMap(({ id, metrics }) =>
        Object.entries(metrics.counters).map(([event, value]) => ({
          labels: { broker: String(id), event },
          value,
        })),
      ),
  },
];

/** Kafka distinguishes the fetches of consumers from those of followers. */
function requestName(api: string): string {
  return api === 'Fetch' ? 'FetchConsumer' : api;
}

function countLed(counts: (partition: PartitionReading) => boolean) {
  return ({ id }: BrokerReading, { partitions }: ClusterReading): number =>
    partitions.filter((partition) => partition.leader === id && counts(partition)).length;
}
