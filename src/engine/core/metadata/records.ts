import type { ScramCredential } from '../../common/types.ts';
import type { Acl } from '../access/acl.ts';

/** The latest record version. A log with a newer one is rejected rather than misread. */
export const METADATA_VERSION = 1;

/**
 * The state of a registered broker. A fenced broker can neither lead nor join an ISR. A broker that is shutting down
 * gets no new partitions, but keeps leading the partitions that no other broker can take over.
 */
export type RegistrationState = 'fenced' | 'active' | 'shutting-down';

/** The configuration properties that were set explicitly. They are already validated, and sorted by name. */
export type ConfigValues = { readonly [name: string]: string | number };

/** The id under which the configuration of all brokers is kept. */
export const ALL_BROKERS = -1;

/** The first record of every cluster. */
export interface ClusterRecord {
  readonly type: 'cluster';
  readonly clusterId: string;
  readonly version: number;
}

/**
 * The cluster was restored from a backup, and continues under a new id. Its producer ids start again, in a range that
 * is derived from the new id.
 */
export interface ClusterRestoredRecord {
  readonly type: 'cluster-restored';
  readonly clusterId: string;
}

/** Registers a broker. Each registration has a new epoch. */
export interface BrokerRecord {
  readonly type: 'broker';
  readonly id: number;
  readonly epoch: number;
  /** Changes when the broker's log directory is replaced. */
  readonly directoryId: string;
  readonly rack: string | null;
  readonly state: RegistrationState;
}

export interface BrokerStateRecord {
  readonly type: 'broker-state';
  readonly id: number;
  readonly epoch: number;
  readonly state: RegistrationState;
}

/** Removes a broker and its configuration. */
export interface BrokerRemovedRecord {
  readonly type: 'broker-removed';
  readonly id: number;
  readonly epoch: number;
}

/** All properties that are set for one broker, or for all brokers with ALL_BROKERS. */
export interface BrokerConfigRecord {
  readonly type: 'broker-config';
  readonly id: number;
  readonly config: ConfigValues;
}

/** All stored credentials of a user. An empty list removes the user. */
export interface UserRecord {
  readonly type: 'user';
  readonly name: string;
  readonly credentials: readonly ScramCredential[];
}

/** Creates a topic. A separate PartitionRecord creates each of its partitions. */
export interface TopicRecord {
  readonly type: 'topic';
  readonly name: string;
  readonly topicId: string;
  readonly config: ConfigValues;
}

/** All properties that are set for the topic. */
export interface TopicConfigRecord {
  readonly type: 'topic-config';
  readonly topicId: string;
  readonly config: ConfigValues;
}

/** Removes a topic and its partitions. */
export interface TopicRemovedRecord {
  readonly type: 'topic-removed';
  readonly topicId: string;
}

/** Removes the last partitions of a topic, whose logs could not be created. No client has seen them. */
export interface PartitionsRemovedRecord {
  readonly type: 'partitions-removed';
  readonly topicId: string;
  /** How many partitions are left. */
  readonly count: number;
}

/** The full state of a partition. Ids ascend and are never reused. */
export interface PartitionRecord {
  readonly type: 'partition';
  readonly id: number;
  readonly topicId: string;
  readonly partition: number;
  readonly replicas: readonly number[];
  readonly isr: readonly number[];
  /** -1 if there is no leader. */
  readonly leader: number;
  readonly leaderEpoch: number;
  readonly partitionEpoch: number;
  /** This field and the following ones are omitted if they are empty. MetadataPartition explains them. */
  readonly eligible?: readonly number[];
  readonly adding?: readonly number[];
  readonly removing?: readonly number[];
  readonly throttle?: number;
  readonly missing?: number;
  readonly lostDirectory?: string;
  readonly isNew?: true;
}

/** The logs of these partitions were created, so they are no longer new. */
export interface LogsCreatedRecord {
  readonly type: 'logs-created';
  readonly partitions: readonly number[];
}

/** The changed fields of a partition. */
export interface PartitionChangeRecord {
  readonly type: 'partition-change';
  readonly id: number;
  /** The new epoch: one more than before. */
  readonly partitionEpoch: number;
  readonly replicas?: readonly number[];
  readonly isr?: readonly number[];
  /** If present, a new leader epoch starts, even with the same leader. */
  readonly leader?: number;
  /** The new leader epoch. It is present only if the change skips epochs. */
  readonly leaderEpoch?: number;
  readonly eligible?: readonly number[];
  readonly adding?: readonly number[];
  readonly removing?: readonly number[];
  readonly throttle?: number | null;
  readonly missing?: number;
  readonly lostDirectory?: string | null;
}

/** A block of ids for idempotent producers, and the broker that it was allocated to. */
export interface ProducerIdsRecord {
  readonly type: 'producer-ids';
  readonly broker: number;
  readonly brokerEpoch: number;
  readonly first: number;
  readonly count: number;
}

export interface AclRecord extends Acl {
  readonly type: 'acl';
}

export interface AclRemovedRecord extends Acl {
  readonly type: 'acl-removed';
}

/**
 * The counters from which new ids are allocated. Every snapshot ends with this record. The counters cannot be derived
 * from the other records, because the partition or broker with the highest number may have been deleted.
 */
export interface IdsRecord {
  readonly type: 'ids';
  readonly nextPartition: number;
  readonly nextBrokerEpoch: number;
  readonly nextProducerId: number;
}

/** Every metadata change is one of these records. They are plain JSON, which tools can read. */
export type MetadataRecord =
  | ClusterRecord
  | ClusterRestoredRecord
  | BrokerRecord
  | BrokerStateRecord
  | BrokerRemovedRecord
  | BrokerConfigRecord
  | UserRecord
  | TopicRecord
  | TopicConfigRecord
  | TopicRemovedRecord
  | PartitionRecord
  | PartitionChangeRecord
  | PartitionsRemovedRecord
  | LogsCreatedRecord
  | ProducerIdsRecord
  | AclRecord
  | AclRemovedRecord
  | IdsRecord;

export function encodeRecords(records: readonly MetadataRecord[]): Uint8Array {
  return Buffer.from(JSON.stringify(records));
}

// Valid ids and names, both in commands and in records read from disk.

export const CLUSTER_ID = /^[\w-]{1,64}$/;
/** 16 bytes as base64url. */
export const UUID = /^[\w-]{22}$/;
export const RACK = /^\P{Cc}{1,255}$/u;
export const USER_NAME = /^\P{Cc}{1,255}$/u;
export const MAX_BROKER_ID = 2 ** 31 - 1;
