import type { TopicConfig } from '../../common/config.ts';
import type { TidemarkError } from '../../common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../common/types.ts';
import type { Acl, AclFilter } from '../access/acl.ts';
import type { MeasuredLoad } from '../balance/broker-loads.ts';
import type { MetadataPartition } from './image.ts';
import type { ConfigValues, MetadataRecord, RegistrationState } from './records.ts';
import type { LogEnd, RecoveredReplica } from './startup-election.ts';

/**
 * The rules that a feature above the engine has for its topics. It is called when a topic is created, reconfigured or
 * given more partitions, with the topic's own properties before and after that. Returns the properties to store, or
 * throws to reject the change.
 */
export type TopicPolicy = (before: ConfigValues, after: ConfigValues, partitions: number) => ConfigValues;

/** What a decision needs besides the image. */
export interface DecisionContext {
  /** Whether the broker runs with this registration. The coordinator may know of a death before it is committed. */
  isAlive(broker: number, epoch: number): boolean;
  /** Whether the broker is in a controlled shutdown. It no longer counts as alive, but still serves its partitions. */
  isStopping?(broker: number): boolean;
  /** Whether the broker's replicas are being moved away, so that it gets no new ones. */
  isDraining(broker: number): boolean;
  /** Whether the broker could open its log of this partition, and so could lead it. */
  hasLog(broker: number, partition: number): boolean;
  /**
   * The end of the broker's log, as it last published it. Only unclean elections use it, because it may be
   * stale.
   */
  logEnd(broker: number, partition: number): LogEnd;
  freeBytes(broker: number): number;
  /** The broker's measured bytes and traffic. Default: all brokers are idle. */
  loadOf?(broker: number): MeasuredLoad;
  newUuid(): string;
  /** The topic configuration where neither the topic nor the cluster sets anything. */
  readonly defaults: TopicConfig;
  readonly topicPolicy?: TopicPolicy | undefined;
}

/** The first command of every cluster. */
export interface CreateCluster {
  readonly type: 'create-cluster';
  readonly clusterId: string;
  /** Whether the directory comes from a backup, so that metadata with another id is that backup's. */
  readonly mayReplaceId?: boolean;
}

export interface BrokerIdentity {
  readonly broker: number;
  readonly directoryId: string;
  readonly rack: string | null;
}

/** A broker joins or rejoins a running cluster. It stays fenced until its heartbeats arrive. */
export interface RegisterBroker extends BrokerIdentity {
  readonly type: 'register-broker';
}

/**
 * The cluster starts with exactly these brokers. Leaders are elected from the recovered logs. Every partition
 * with a leader starts a new leader epoch, because the last run may have lost records.
 */
export interface StartCluster {
  readonly type: 'start-cluster';
  readonly brokers: readonly BrokerIdentity[];
  /** Maps a partition id to the replicas whose logs could be opened. */
  readonly found: ReadonlyMap<number, readonly RecoveredReplica[]>;
}

interface BrokerWithEpoch {
  readonly broker: number;
  /** The epoch of its registration. */
  readonly epoch: number;
}

/**
 * A broker is dead or has missed its heartbeats. May be repeated: a fenced broker may have been assigned new
 * partitions since.
 */
export interface FenceBroker extends BrokerWithEpoch {
  readonly type: 'fence-broker';
}

/** A broker's heartbeats have resumed, or its logs are back. It may take over leaderless partitions. */
export interface UnfenceBroker extends BrokerWithEpoch {
  readonly type: 'unfence-broker';
}

/** A controlled shutdown. Repeat it until it is done, and then fence the broker. */
export interface ShutDownBroker extends BrokerWithEpoch {
  readonly type: 'shut-down-broker';
}

/** Removes a broker permanently. */
export interface RemoveBroker {
  readonly type: 'remove-broker';
  readonly broker: number;
}

export interface CreateTopic {
  readonly type: 'create-topic';
  readonly name: string;
  /** Default: 1. */
  readonly partitions?: number | undefined;
  /**
   * Default: the number of brokers, up to `maxReplicas`. Brokers that are down get their replicas when they
   * run.
   */
  readonly replicationFactor?: number | undefined;
  /** Default: 3. */
  readonly maxReplicas?: number | undefined;
  /** The replicas that the running brokers must be able to take at once. Default: 1. */
  readonly minReplicas?: number | undefined;
  /** The replicas of each partition, the preferred leader first. If set, the numbers above do not apply. */
  readonly assignments?: readonly (readonly number[])[] | undefined;
  readonly config?: { readonly [name: string]: unknown } | undefined;
  readonly validateOnly?: boolean | undefined;
}

export interface DeleteTopic {
  readonly type: 'delete-topic';
  readonly name: string;
}

export interface CreatePartitions {
  readonly type: 'create-partitions';
  readonly topic: string;
  /** The total number of partitions afterwards. */
  readonly count: number;
  /** The replicas of the new partitions. */
  readonly assignments?: readonly (readonly number[])[] | undefined;
  readonly validateOnly?: boolean | undefined;
}

/** The brokers have created the logs of new partitions, and clients are about to see them. */
export interface CompleteCreation {
  readonly type: 'complete-creation';
  /** Partition ids. */
  readonly partitions: readonly number[];
}

/** Undoes a 'create-partitions' whose logs could not be created. */
export interface RemovePartitions {
  readonly type: 'remove-partitions';
  readonly topic: string;
  /** The number of partitions before. */
  readonly count: number;
}

interface ConfigCommand {
  readonly set?: { readonly [name: string]: unknown } | undefined;
  /** Properties to reset to their defaults. */
  readonly remove?: readonly string[] | undefined;
  readonly validateOnly?: boolean | undefined;
}

export interface AlterTopicConfig extends ConfigCommand {
  readonly type: 'alter-topic-config';
  readonly topic: string;
}

/** Changes the defaults of all topics, with ALL_BROKERS, or the properties of one broker. */
export interface AlterBrokerConfig extends ConfigCommand {
  readonly type: 'alter-broker-config';
  readonly broker: number;
}

/** A leader proposes a new ISR. The epochs identify the state on which the proposal is based. */
export interface AlterIsr extends BrokerWithEpoch {
  readonly type: 'alter-isr';
  readonly partition: number;
  readonly leaderEpoch: number;
  readonly partitionEpoch: number;
  /**
   * Each member with the broker epoch that the leader knows. A broker that has restarted since is rejected.
   */
  readonly isr: readonly BrokerWithEpoch[];
}

/**
 * Elects the preferred leader, which is the first replica. An 'unclean' election is for leaderless
 * partitions: the replica with the longest log leads, and acknowledged records may be lost.
 */
export interface ElectLeader {
  readonly type: 'elect-leader';
  readonly topic: string;
  readonly partition: number;
  /** Default: 'preferred'. */
  readonly election?: 'preferred' | 'unclean' | undefined;
}

export interface ReassignTarget {
  readonly topic: string;
  readonly partition: number;
  /** The preferred leader first. Null cancels the reassignment in progress. */
  readonly replicas: readonly number[] | null;
  /** How many replicas the partition lacks, including those that this reassignment adds. Default: none. */
  readonly missing?: number | undefined;
}

/**
 * Reassigns all of these partitions or none, replacing reassignments in progress. New replicas are added
 * first, and old ones are removed once those are in sync.
 */
export interface Reassign {
  readonly type: 'reassign';
  readonly targets: readonly ReassignTarget[];
  /** Bytes per second that each broker may fetch for new replicas. Default: no limit. */
  readonly throttle?: number | undefined;
}

/**
 * Completes reassignments whose new replicas are all in sync. The last ISR change normally does this, unless
 * no new replica could lead at that moment.
 */
export interface EndReassignments {
  readonly type: 'end-reassignments';
}

/** Elects the preferred leader of every partition where it is in sync. */
export interface BalanceLeaders {
  readonly type: 'balance-leaders';
}

export interface AlterUser {
  readonly type: 'alter-user';
  readonly name: string;
  readonly set: readonly ScramCredential[];
  readonly remove: readonly ScramMechanism[];
}

export interface AllocateProducerIds extends BrokerWithEpoch {
  readonly type: 'allocate-producer-ids';
}

export interface CreateAcls {
  readonly type: 'create-acls';
  readonly acls: readonly Acl[];
}

/** Deletes the access rules that match one of the filters. */
export interface DeleteAcls {
  readonly type: 'delete-acls';
  readonly filters: readonly AclFilter[];
}

export type Command =
  | CreateCluster
  | RegisterBroker
  | StartCluster
  | FenceBroker
  | UnfenceBroker
  | ShutDownBroker
  | RemoveBroker
  | CreateTopic
  | DeleteTopic
  | CreatePartitions
  | CompleteCreation
  | RemovePartitions
  | AlterTopicConfig
  | AlterBrokerConfig
  | AlterIsr
  | ElectLeader
  | Reassign
  | EndReassignments
  | BalanceLeaders
  | AlterUser
  | AllocateProducerIds
  | CreateAcls
  | DeleteAcls;

/** The topic that was created, or would be with `validateOnly`. */
export interface CreatedTopic {
  readonly name: string;
  readonly topicId: string;
  readonly config: ConfigValues;
  /** The replicas of each partition. */
  readonly assignments: readonly (readonly number[])[];
  /** How many more replicas each partition gets once enough brokers run. */
  readonly missing: number;
}

/** The result of each command, returned once its records are committed. */
export interface CommandResults {
  'create-cluster': undefined;
  'register-broker': { readonly epoch: number };
  /** The epochs of the brokers, and the partitions without a leader. */
  'start-cluster': {
    readonly epochs: ReadonlyMap<number, number>;
    readonly leaderless: readonly number[];
  };
  'fence-broker': undefined;
  'unfence-broker': { readonly state: RegistrationState };
  /** `isDone` once all partitions that another live broker could lead have moved away. */
  'shut-down-broker': { readonly isDone: boolean; readonly waitsFor: readonly number[] };
  'remove-broker': undefined;
  'create-topic': CreatedTopic;
  /** The deleted partitions. */
  'delete-topic': { readonly topicId: string; readonly partitions: readonly number[] };
  'create-partitions': { readonly assignments: readonly (readonly number[])[] };
  'complete-creation': undefined;
  'remove-partitions': undefined;
  'alter-topic-config': { readonly config: ConfigValues };
  'alter-broker-config': { readonly config: ConfigValues };
  /** The partition after the change. */
  'alter-isr': MetadataPartition;
  'elect-leader': { readonly leader: number };
  /** The ids of the changed partitions. */
  reassign: { readonly partitions: readonly number[] };
  'end-reassignments': { readonly ended: readonly number[] };
  'balance-leaders': { readonly moved: readonly number[] };
  'alter-user': undefined;
  'allocate-producer-ids': { readonly first: number; readonly count: number };
  'create-acls': undefined;
  /** The deleted rules, per filter. */
  'delete-acls': { readonly deleted: readonly (readonly Acl[])[] };
}

/** An accepted command: the records to commit atomically, and the result to return then. */
export interface Accepted<Result> {
  /** Empty if nothing changes. */
  readonly records: readonly MetadataRecord[];
  readonly result: Result;
  readonly rejection?: undefined;
}

export interface Rejected {
  readonly records: readonly [];
  readonly result?: undefined;
  readonly rejection: TidemarkError;
}

/** A command that hit a bug. Nothing changes, and other commands are not affected. */
export interface Failed {
  readonly records: readonly [];
  readonly result?: undefined;
  readonly rejection: unknown;
}

export type Decision<Result> = Accepted<Result> | Rejected;
/** The decision on one command of a batch. */
export type Decided = Decision<unknown> | Failed;
export type CommandResult<Each extends Command> = CommandResults[Each['type']];
