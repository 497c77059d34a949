// The public API. client/README.md is its guide.

export type {
  Admin,
  AlterTopicConfigOptions,
  ChangeTopicOptions,
  CreateTopicOptions,
  ElectLeadersOptions,
  ReassignOptions,
  RebalanceOptions,
  TriedChangeOptions,
} from './client/admin.ts';
export type {
  AddBrokerOptions,
  CloseOptions,
  Racks,
  RemoveBrokerOptions,
} from './client/argument-checks.ts';
export type { Client } from './client/client.ts';
export type { Consumer } from './client/consumer/consumer.ts';
export type { ConsumerOptions } from './client/consumer/consumer-options.ts';
export type { RunOptions } from './client/consumer/failure-policy.ts';
export type { RecordOutput } from './client/consumer/record-output.ts';
export type {
  ConsumedBatch,
  ConsumedRecord,
  ConsumerEvents,
  GroupDescription,
  GroupListing,
  GroupMember,
  GroupState,
  NamedPartition,
  OffsetReset,
  PartitionLag,
  ResetOffsetsOptions,
} from './client/consumer/types.ts';
export type { ThreadClient } from './client/local/thread-client.ts';
export type { Producer } from './client/producer.ts';
export type { ProducerOptions } from './client/producer-options.ts';
export type { DeadLetters } from './client/queue/dead-letters.ts';
export type { Job } from './client/queue/job.ts';
export type { Queue } from './client/queue/queue.ts';
export type {
  AttemptOptions,
  BackoffOptions,
  CompletedJob,
  FailedJob,
  JobInput,
  JobStatus,
  ModuleJob,
  PeekOptions,
  ProcessOptions,
  QueueOptions,
  QueueStats,
  RateLimit,
  ReceiveOptions,
  RequestOptions,
  RescheduleOptions,
  ScheduleOptions,
  ScheduleRule,
  SendOptions,
  StoredJob,
  WorkerEvents,
} from './client/queue/types.ts';
export type { QueueWorker } from './client/queue/worker.ts';
export type { ReadOptions } from './client/read.ts';
export { json, type Serializer, text } from './client/serializers.ts';
export type { Transaction } from './client/transactions/transaction.ts';
export { Cluster, type InspectOptions } from './cluster/cluster.ts';
export type { ClusterOptions } from './cluster/cluster-options.ts';
export {
  type ConnectOptions,
  type ConnectToBrokersOptions,
  type ConnectToDirectoryOptions,
  connect,
} from './cluster/connect.ts';
export type { Faults } from './cluster/faults.ts';
export type { HttpOptions } from './cluster/http/http-options.ts';
export type { ListenOptions } from './cluster/listen-options.ts';
export type { ClusterEvents, IsrChange, LeaderChange } from './cluster/monitor/changes.ts';
export type { Logger } from './cluster/monitor/event-log.ts';
export { METRICS_CONTENT_TYPE, type MetricRegistry } from './cluster/monitor/exposition.ts';
export type { Health, HealthAnswer, HealthOptions, ProblemsOptions } from './cluster/monitor/health.ts';
export type { Latency, Rates, Traffic, TrafficMeter } from './cluster/monitor/traffic-meter.ts';
export { type OpenQueueOptions, openQueue } from './cluster/open-queue.ts';
export type { DirectoryClient, HostOptions } from './cluster/processes/directory-client.ts';
export type { TopicConfigInput } from './config.ts';
export type { Acl, AclFilter, Operation } from './core/access/acl.ts';
export { type ErrorCode, TidemarkError, UnreadableBatchError, UnrecoverableError } from './errors.ts';
export type { PartitionName, PartitionReplicas, TopicConfigDescription } from './shared/admin-requests.ts';
export type { ClusterHandle } from './shared/attach-channel.ts';
export type {
  BrokerChange,
  BrokerLoad,
  BrokerMetrics,
  BrokerState,
  ClusterStatus,
  DiskFault,
  ElectionResult,
  FollowerLag,
  LagPercentiles,
  PartitionStatus,
  PlannedMove,
  Processes,
  ProcessInfo,
  Reassignment,
  Rebalance,
  RecoveryProgress,
  RecoveryReport,
  ReplicaProgress,
  TopicStatus,
} from './status-types.ts';
export type {
  Acks,
  Compression,
  DecodedHeader,
  Durability,
  HeadersInput,
  HeaderValueInput,
  Isolation,
  ReadRecord,
  ReadResult,
  RecordInput,
  RecordPlace,
  ReplicaBytes,
} from './types.ts';
