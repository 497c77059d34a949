// All Prometheus metrics of a cluster. Metrics that Kafka also has keep their usual names, so that existing dashboards
// work. Broker metrics are named as in the JMX exporter, and partition and group metrics as in kafka_exporter.

import { QUEUE_JOBS, QUEUE_OLDEST_WAITING } from '../queue/core/gauges.ts';
import { JOB_STATES } from '../queue/core/job.ts';
import {
  type BrokerReading,
  type ClusterReading,
  lagOf,
  largestLag,
  type PartitionReading,
} from './cluster-reader.ts';
import { UNUSED_LIMITS } from './extension-measurements.ts';
import {
  brokerMetric,
  clusterMetric,
  groupMetric,
  labelledBrokerMetric,
  latencyMetric,
  type MetricFamily,
  partitionMetric,
  replicaMetric,
  topicMetric,
} from './metric-family.ts';

export const metricFamilies: readonly MetricFamily[] = [
  clusterMetric(
    'kafka_brokers',
    'Running brokers.',
    ({ brokers }) => brokers.filter(({ state }) => state === 'running').length,
  ),
  brokerMetric(
    'kafka_controller_kafkacontroller_activecontrollercount',
    '1 for the broker that leads the replication of the cluster metadata, 0 for the others.',
    ({ id }, { controller }) => Number(id === controller),
  ),
  clusterMetric(
    'kafka_controller_kafkacontroller_offlinepartitionscount',
    'Partitions without a leader: they can be neither written nor read.',
    ({ partitions }) => partitions.filter(({ leader }) => leader === -1).length,
  ),
  brokerMetric(
    'kafka_server_replicamanager_underreplicatedpartitions',
    'Partitions that the broker leads, and that have a replica out of sync.',
    countLed(({ isUnderReplicated }) => isUnderReplicated),
  ),
  brokerMetric(
    'kafka_server_replicamanager_underminisrpartitioncount',
    'Partitions that the broker leads, and that have too few in-sync replicas for writes with acks all.',
    countLed(({ isUnderMinIsr }) => isUnderMinIsr),
  ),
  brokerMetric(
    'kafka_server_replicamanager_partitioncount',
    'Replicas on the broker.',
    ({ id }, { partitions }) => partitions.filter(({ replicas }) => replicas.includes(id)).length,
  ),
  brokerMetric(
    'kafka_server_replicamanager_leadercount',
    'Partitions that the broker leads.',
    countLed(() => true),
  ),
  brokerMetric(
    'kafka_server_replicamanager_isrshrinks_total',
    'How often the set of in-sync replicas shrank in a partition that the broker leads.',
    ({ metrics }) => metrics.counters.isrShrinks,
  ),
  brokerMetric(
    'kafka_server_replicamanager_isrexpands_total',
    'How often the set of in-sync replicas grew in a partition that the broker leads.',
    ({ metrics }) => metrics.counters.isrExpansions,
  ),
  topicMetric(
    'kafka_server_brokertopicmetrics_messagesin_total',
    'Records that the broker has appended as the leader.',
    'recordsIn',
  ),
  topicMetric(
    'kafka_server_brokertopicmetrics_bytesin_total',
    'Bytes that the broker has appended as the leader. Compressed batches count with their compressed size.',
    'bytesIn',
  ),
  topicMetric(
    'kafka_server_brokertopicmetrics_bytesout_total',
    'Bytes that consumers have fetched from the broker.',
    'bytesOut',
  ),
  topicMetric(
    'tidemark_topic_records_out_total',
    'Records that consumers have fetched from the broker.',
    'recordsOut',
  ),
  labelledBrokerMetric(
    'kafka_network_requestmetrics_requests_total',
    'request',
    "Requests of clients, by their name in Kafka's protocol. Each batch from a client in the same process counts as one Produce request.",
    ({ measured }) => (measured?.requests ?? []).map(({ api, count }) => [requestName(api), count]),
  ),
  latencyMetric(
    'kafka_network_requestmetrics_totaltimems',
    'request',
    'Milliseconds until the response. FetchConsumer, PollJobs and WatchJobs include the time spent waiting for new records, jobs or events.',
    ({ measured }) => (measured?.requests ?? []).map(({ api, times: counts }) => [requestName(api), counts]),
  ),
  latencyMetric(
    'tidemark_commit_latency_seconds',
    undefined,
    "From the leader's append of a batch until all in-sync replicas have it. Each batch counts once.",
    ({ commitTimes }) => [['', commitTimes]],
  ),
  latencyMetric(
    'tidemark_replication_latency_seconds',
    undefined,
    "From the leader's append of a batch until this follower has it. Each batch counts once.",
    ({ replicationTimes }) => [['', replicationTimes]],
  ),
  replicaMetric(
    'kafka_server_fetcherlagmetrics_consumerlag',
    'How many records this follower is behind the leader.',
    ({ partitions }, add) => {
      for (const partition of partitions) {
        if (partition.leader === -1) continue;
        for (const broker of partition.replicas)
          if (broker !== partition.leader) add(partition, broker, lagOf(partition, broker));
      }
    },
  ),
  brokerMetric(
    'kafka_server_replicafetchermanager_maxlag',
    'The largest number of records that the broker is behind the leader in any partition.',
    ({ id }, reading) => largestLag(reading, id),
  ),
  partitionMetric(
    'kafka_topic_partition_leader',
    'The broker that leads the partition, -1 if none does.',
    (each) => each.leader,
  ),
  partitionMetric(
    'kafka_topic_partition_replicas',
    'Replicas of the partition.',
    ({ replicas }) => replicas.length,
  ),
  partitionMetric(
    'kafka_topic_partition_in_sync_replica',
    'In-sync replicas of the partition.',
    ({ isr }) => isr.length,
  ),
  partitionMetric(
    'kafka_topic_partition_under_replicated_partition',
    '1 if at least one replica of the partition is not in sync.',
    ({ isUnderReplicated }) => Number(isUnderReplicated),
  ),
  partitionMetric(
    'kafka_topic_partition_leader_is_preferred',
    '1 if the preferred broker leads the partition.',
    ({ leader, replicas }) => Number(leader === replicas[0]),
  ),
  partitionMetric(
    'kafka_topic_partition_current_offset',
    'The high watermark: the offset after the last committed record.',
    ({ hwm }) => (hwm === -1 ? undefined : hwm),
  ),
  partitionMetric('kafka_topic_partition_oldest_offset', 'The offset of the first record.', ({ logStart }) =>
    logStart === -1 ? undefined : logStart,
  ),
  replicaMetric(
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
  groupMetric(
    'kafka_consumergroup_current_offset',
    'The offset that the group has committed, -1 if none.',
    'offset',
  ),
  groupMetric('kafka_consumergroup_lag', 'Records that the group has not committed yet.', 'lag'),
  {
    name: 'kafka_consumergroup_members',
    type: 'gauge',
    labels: ['consumergroup'],
    help: 'Members of the group.',
    samples: ({ groups }) =>
      groups.map(({ group, members }) => ({ labels: { consumergroup: group }, value: members })),
  },
  {
    ...QUEUE_JOBS,
    samples: ({ queues }) =>
      queues.flatMap((counts) =>
        JOB_STATES.map((state) => ({ labels: { queue: counts.topic, state }, value: counts[state] })),
      ),
  },
  {
    ...QUEUE_OLDEST_WAITING,
    samples: ({ queues }) =>
      queues.map(({ topic, oldestWaitingMs }) => ({
        labels: { queue: topic },
        value: oldestWaitingMs / 1000,
      })),
  },
  clusterMetric(
    'tidemark_disk_free_bytes',
    'Free bytes on the fullest disk of any broker.',
    ({ diskFreeBytes }) => diskFreeBytes,
  ),
  brokerMetric(
    'tidemark_unsynced_seconds',
    "The age of the broker's oldest write that is not synced yet. A power failure could lose the writes since then.",
    ({ unsyncedMs }) => unsyncedMs / 1000,
  ),
  latencyMetric(
    'tidemark_event_loop_delay_seconds',
    undefined,
    "By how much the broker's thread is late for its timers.",
    ({ measured }) => (measured === undefined ? [] : [['', measured.loopDelays]]),
  ),
  brokerMetric(
    'tidemark_heap_bytes',
    "What the broker's thread holds in its JavaScript heap.",
    ({ measured }) => measured?.heapBytes,
  ),
  brokerMetric(
    'tidemark_buffer_bytes',
    "What the broker's thread holds outside of its heap, shared memory included.",
    ({ measured }) => measured?.bufferBytes,
  ),
  labelledBrokerMetric(
    'tidemark_client_limit_used',
    'limit',
    'The used fraction of a limit on clients in other processes. At 1, the client that uses the most has to wait or is rejected.',
    ({ measured }) =>
      measured === undefined ? [] : Object.entries({ ...UNUSED_LIMITS, ...measured.limits }),
  ),
  labelledBrokerMetric(
    'tidemark_broker_events_total',
    'event',
    'The counters of `cluster.metrics()`.',
    ({ metrics }) => Object.entries(metrics.counters),
  ),
];

/** Returns a request's name in Kafka's metrics, which call a consumer's fetch 'FetchConsumer'. */
function requestName(api: string): string {
  return api === 'Fetch' ? 'FetchConsumer' : api;
}

function countLed(counts: (partition: PartitionReading) => boolean) {
  return ({ id }: BrokerReading, { partitions }: ClusterReading): number =>
    partitions.filter((partition) => partition.leader === id && counts(partition)).length;
}
