import type { TopicConfig } from '../../common/config.ts';
import type { TidemarkError } from '../../common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../common/types.ts';
import type { Acl, AclFilter } from '../access/acl.ts';
import type { MeasuredLoad } from '../balance/broker-loads.ts';
import type { MetadataPartition } from './image.ts';
import type { ConfigValues, MetadataRecord, RegistrationState } from './records.ts';
import type { LogEnd, RecoveredReplica } from './startup-election.ts';

/**
 * A hook with which a feature built on the engine enforces rules for its topics. It is called when a topic is created,
 * reconfigured or given more partitions. `before` and `after` are the properties set on the topic before and after the
 * change. Returns the properties to store, or throws to reject the change. When partitions are added, the returned
 * properties are ignored.
 */
export type TopicPolicy = (before: ConfigValues, after: ConfigValues, partitions: number) => ConfigValues;

/** The information that the controller needs to decide on a command, in addition to the metadata image. */
export interface DecisionContext {
  /**
   * Whether the broker is running, and was registered with this epoch. The image alone cannot tell, because the
   * coordinator learns that a broker has died before the metadata records it.
   */
  isAlive(broker: number, epoch: number): boolean;
  /** Whether the broker is in a controlled shutdown. isAlive() is then false, but the broker still serves requests. */
  isStopping?(broker: number): boolean;
  /** Whether the broker's replicas are being moved away, so that it gets no new ones. */
  isDraining(broker: number): boolean;
  /** Whether the broker was able to open its log of this partition. Without the log, it cannot lead. */
  hasLog(broker: number, partition: number): boolean;
  /** Whether the broker has been told about a replica that a reassignment is adding to it. Default: true. */
  isAssigned?(broker: number, partition: number): boolean;
  /** Whether clients cannot see this partition yet, because it is being created. Default: false. */
  isHidden?(partition: number): boolean;
  /** Returns the log end that the broker last published. The value may be stale, so only unclean elections use it. */
  logEnd(broker: number, partition: number): LogEnd;
  freeBytes(broker: number): number;
  /** The broker's measured bytes and traffic. Default: all brokers are idle. */
  loadOf?(broker: number): MeasuredLoad;
  newUuid(): string;
  /** The values of the topic properties that neither the topic nor the cluster's metadata sets. */
  readonly defaults: TopicConfig;
  readonly topicPolicy?: TopicPolicy | undefined;
}

/** The first command of every cluster. */
export interface CreateCluster {
  readonly type: 'create-cluster';
  readonly clusterId: string;
  /** Set if the directory was restored from a backup. `clusterId` then replaces the id in the restored metadata. */
  readonly mayReplaceId?: boolean;
}

export interface BrokerIdentity {
  readonly broker: number;
  readonly directoryId: string;
  readonly rack: string | null;
}

/** A broker joins or rejoins a running cluster. It stays fenced until an 'unfence-broker' command. */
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
 * Fences a broker that has exited, missed its heartbeats or lost its disk. The command may be repeated, because new
 * partitions can be assigned to a broker that is already fenced.
 */
export interface FenceBroker extends BrokerWithEpoch {
  readonly type: 'fence-broker';
}

/**
 * Makes a broker active, because its heartbeats have resumed or its logs are available again. The broker may become the
 * leader of partitions that have none.
 */
export interface UnfenceBroker extends BrokerWithEpoch {
  readonly type: 'unfence-broker';
}

/** Moves leaderships off a broker that is about to stop. Repeat the command until `isDone`, then fence the broker. */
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
   * Default: the number of brokers, up to `maxReplicas`. If too few brokers are running, the remaining replicas are
   * added once more brokers run.
   */
  readonly replicationFactor?: number | undefined;
  /** The upper limit for the default `replicationFactor`. Default: 3. */
  readonly maxReplicas?: number | undefined;
  /** The creation fails if fewer running brokers than this can take a replica. Default: 1. */
  readonly minReplicas?: number | undefined;
  /** The replicas of each partition, preferred leader first. Replaces `partitions` and `replicationFactor`. */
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

/**
 * The brokers have created the logs of new partitions, and clients are about to see them. The command is rejected if a
 * member of an ISR has not created its log. That log would count as lost, so the partition might never get a leader.
 */
export interface CompleteCreation {
  readonly type: 'complete-creation';
  /** Partition ids. */
  readonly partitions: readonly number[];
  /** The brokers that have created their logs. */
  readonly creators: readonly number[];
}

/** Undoes a 'create-partitions' whose logs could not be created. */
export interface RemovePartitions {
  readonly type: 'remove-partitions';
  readonly topic: string;
  /** The number of partitions that the topic had before 'create-partitions'. */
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

/** Changes the properties of one broker. If `broker` is ALL_BROKERS, changes the defaults of the whole cluster. */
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
   * The proposed members, each with the broker epoch that the leader knows for it. If a member has restarted and has a
   * newer epoch, the proposal is rejected.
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
  /** The desired replicas, preferred leader first. Null cancels the reassignment in progress. */
  readonly replicas: readonly number[] | null;
  /** How many replicas the partition lacks to reach its replication factor, before this reassignment. Default: 0. */
  readonly missing?: number | undefined;
}

/**
 * Reassigns either all of these partitions or none of them. A reassignment in progress for one of them is replaced. New
 * replicas are added first. The old replicas are removed once the new replicas are in sync.
 */
export interface Reassign {
  readonly type: 'reassign';
  readonly targets: readonly ReassignTarget[];
  /** Bytes per second that each broker may fetch for new replicas. Default: no limit. */
  readonly throttle?: number | undefined;
}

/** Starts to add the replicas that partitions lack because too few brokers were running when they were created. */
export interface AddMissingReplicas {
  readonly type: 'add-missing-replicas';
}

/**
 * Completes the reassignments whose new replicas are all in sync. Normally, the ISR change that adds the last replica
 * also completes the reassignment. This command is needed if no target replica could lead at that moment.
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
  | AddMissingReplicas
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
  /**
   * `waitsFor` lists the partitions that the broker still leads, and that another live broker could lead after catching
   * up. `isDone` means that this list is empty.
   */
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
  'add-missing-replicas': { readonly partitions: readonly number[] };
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

/** A command whose handling threw an error, for example because of a bug. Other commands are not affected. */
export interface Failed {
  readonly records: readonly [];
  readonly result?: undefined;
  readonly rejection: unknown;
}

export type Decision<Result> = Accepted<Result> | Rejected;
/** The decision on one command of a batch. */
export type Decided = Decision<unknown> | Failed;
export type CommandResult<Each extends Command> = CommandResults[Each['type']];
