// The public API, documented in src/docs/README.md.
import { Cluster } from './cluster/cluster.ts';
import { loadHttpServer } from './console/load-server.ts';

// Inject the loader of the HTTP server. Cluster cannot import the console, because the console depends on Cluster.
Cluster.loadHttpServer = loadHttpServer;

export type {
  Admin,
  AlterTopicConfigOptions,
  ChangeTopicOptions,
  CreateTopicOptions,
  ElectLeadersOptions,
  ReassignOptions,
  RebalanceOptions,
  ValidateOnlyOptions,
} from './cluster/client/admin.ts';
export type { Client } from './cluster/client/client.ts';
export type { ThreadClient } from './cluster/client/thread-client.ts';
export { Cluster, type InspectOptions } from './cluster/cluster.ts';
export type { ClusterOptions } from './cluster/cluster-options.ts';
export {
  type ConnectOptions,
  type ConnectToBrokersOptions,
  type ConnectToDirectoryOptions,
  connect,
} from './cluster/connect.ts';
export type { Faults } from './cluster/faults.ts';
export type { HttpOptions } from './cluster/http-options.ts';
export { type OpenQueueOptions, openQueue } from './cluster/open-queue.ts';
export type { DirectoryClient, HostOptions } from './cluster/processes/directory-client.ts';
export type {
  AddBrokerOptions,
  CloseOptions,
  Racks,
  RemoveBrokerOptions,
} from './engine/client/argument-checks.ts';
export type { ProducerOptions } from './engine/client/producer-options.ts';
export type { ReadOptions } from './engine/client/read.ts';
export { json, type Serializer, text } from './engine/client/serializers.ts';
export type { TopicConfigInput } from './engine/common/config.ts';
export {
  type ErrorCode,
  TidemarkError,
  UnreadableBatchError,
  UnrecoverableError,
} from './engine/common/errors.ts';
export type { Logger, MetricRegistry } from './engine/common/observers.ts';
export type {
  BackupOptions,
  BackupProgress,
  BackupResult,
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
} from './engine/common/status-types.ts';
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
  RecordMetadata,
  ReplicaBytes,
  TopicPartition,
} from './engine/common/types.ts';
export type { Acl, AclFilter, Operation } from './engine/core/access/acl.ts';
export type {
  PartitionReplicas,
  TopicConfigDescription,
} from './engine/shared/admin-requests.ts';
export type { ClusterHandle } from './engine/shared/attach-channel.ts';
export type { Consumer } from './groups/client/consumer.ts';
export type { ConsumerOptions } from './groups/client/consumer-options.ts';
export type { RecordOutput } from './groups/client/exactly-once.ts';
export type { RunOptions } from './groups/client/failure-policy.ts';
export type {
  ConsumedBatch,
  ConsumedRecord,
  ConsumerEvents,
  GroupDescription,
  GroupListing,
  GroupMember,
  GroupState,
  OffsetReset,
  PartitionLag,
  ResetOffsetsOptions,
} from './groups/client/types.ts';
export type { ListenOptions } from './kafka/main/listen-options.ts';
export type { ClusterEvents, IsrChange, LeaderChange } from './monitor/changes.ts';
export { METRICS_CONTENT_TYPE } from './monitor/exposition.ts';
export type { Health, HealthCheck, HealthOptions, ProblemsOptions } from './monitor/health.ts';
export type { Problem } from './monitor/problems.ts';
export type { Latency, Rates, Traffic, TrafficMeter } from './monitor/traffic-meter.ts';
export type { ExternalBackend } from './queue/client/backend.ts';
export type { ChildQueue, Job } from './queue/client/job.ts';
export { JobExistsError } from './queue/client/job-errors.ts';
export type { ModuleJob } from './queue/client/module-thread.ts';
export type { Postponed } from './queue/client/postponed.ts';
export type { BatchHandler, JobHandler, Queue } from './queue/client/queue.ts';
export type {
  BatchOptions,
  CallOptions,
  Decoded,
  JobDefaults,
  JobError,
  JobInfo,
  JobInput,
  JobOrigin,
  JobReference,
  ListOptions,
  ProcessOptions,
  QueueEvents,
  QueueOptions,
  QueueStats,
  RaceResult,
  ResultOptions,
  ScheduleInfo,
  ScheduleOptions,
  SignalInfo,
  StandardSchema,
  StepContext,
  StepInfo,
  StepOptions,
  WaitOptions,
} from './queue/client/types.ts';
export type { QueueWorker, WorkerEvents, WorkerState } from './queue/client/worker.ts';
export type { JobChanges } from './queue/core/actions.ts';
export type { JobState } from './queue/core/job.ts';
export type { JobFilter } from './queue/core/job-index.ts';
export type { BackoffOptions, SendOptions } from './queue/core/job-options.ts';
export type { ScheduleRule } from './queue/core/schedules.ts';
export type { QueueSettings, RateLimit, SettingsInput } from './queue/core/settings.ts';
export type { WorkerInfo } from './queue/protocol/requests.ts';
export type { Producer } from './transactions/client/producer.ts';
export type { RecordPosition, Transaction } from './transactions/client/transaction.ts';
