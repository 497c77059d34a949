import type { TopicConfig } from '../../common/config.ts';
import type { TidemarkError } from '../../common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../common/types.ts';
import type { Acl, AclFilter } from '../access/acl.ts';
import type { MetadataPartition } from './image.ts';
import type { ConfigValues, MetadataRecord, RegistrationState } from './records.ts';
import type { FoundReplica, LogEnd } from './reopening.ts';

/** What a decision needs besides the image. */
export interface DecisionContext {
  /** Whether the broker runs with this registration. The host may know of a death before the log does. */
  isAlive(broker: number, epoch: number): boolean;
  /** Whether all replicas of the broker are being moved away: it gets no new ones. */
  isDraining(broker: number): boolean;
  /** Whether the broker could open its log of this partition, and so could lead it. */
  hasLog(broker: number, partition: number): boolean;
  /** The end of that log, as last published. Used only where records will be lost anyway. */
  logEnd(broker: number, partition: number): LogEnd;
  /** The free room on the broker's disk. */
  freeBytes(broker: number): number;
  newUuid(): string;
  /** The topic configuration where neither the topic nor the cluster sets anything. */
  readonly defaults: TopicConfig;
}

/** The first command of every cluster. */
export interface CreateCluster {
  readonly type: 'create-cluster';
  readonly clusterId: string;
}

/** What a broker says about itself when it registers. */
export interface BrokerIntroduction {
  readonly broker: number;
  readonly directoryId: string;
  readonly rack: string | null;
}

/** A broker joins a running cluster, or returns. It stays fenced until its heartbeats arrive. */
export interface RegisterBroker extends BrokerIntroduction {
  readonly type: 'register-broker';
}

/**
 * A whole cluster starts with exactly these brokers. Leaders are elected from what they found of their logs.
 * Every partition with a leader begins a new leader epoch, because records may have been lost with the last
 * run.
 */
export interface StartCluster {
  readonly type: 'start-cluster';
  readonly brokers: readonly BrokerIntroduction[];
  /** Maps a partition id to the replicas whose logs could be opened. */
  readonly found: ReadonlyMap<number, readonly FoundReplica[]>;
  /** Whether the metadata may lack the last changes of leaders. The logs may have batches of those epochs. */
  readonly wasPowerLost?: boolean;
}

interface OfBroker {
  readonly broker: number;
  /** The epoch of its registration. */
  readonly epoch: number;
}

/**
 * A broker is dead or has missed its heartbeats. Can be repeated: a fenced broker may have got new partitions
 * since.
 */
export interface FenceBroker extends OfBroker {
  readonly type: 'fence-broker';
}

/** A broker sends heartbeats again, or has its logs back. It may lead partitions that have no leader. */
export interface UnfenceBroker extends OfBroker {
  readonly type: 'unfence-broker';
}

/** A broker wants to stop. Repeat this until it is done, and then fence the broker. */
export interface ShutDownBroker extends OfBroker {
  readonly type: 'shut-down-broker';
}

/** Removes a broker for good. */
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
   * Default: as many as there are brokers, up to `replicasMax`. Brokers that are down get their replicas when
   * they run.
   */
  readonly replicationFactor?: number | undefined;
  /** Default: 3. */
  readonly replicasMax?: number | undefined;
  /** The replicas that the running brokers must be able to take at once. Default: 1. */
  readonly replicasMin?: number | undefined;
  /** The replicas of each partition, the preferred leader first. Replaces all these numbers. */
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

/** Undoes a 'create-partitions' whose logs could not be created. */
export interface RemovePartitions {
  readonly type: 'remove-partitions';
  readonly topic: string;
  /** The number of partitions before. */
  readonly count: number;
}

interface ConfigChange {
  readonly set?: { readonly [name: string]: unknown } | undefined;
  /** Properties to reset to their defaults. */
  readonly remove?: readonly string[] | undefined;
  readonly validateOnly?: boolean | undefined;
}

export interface AlterTopicConfig extends ConfigChange {
  readonly type: 'alter-topic-config';
  readonly topic: string;
}

/** Changes the defaults of all topics, with ALL_BROKERS, or the properties of one broker. */
export interface AlterBrokerConfig extends ConfigChange {
  readonly type: 'alter-broker-config';
  readonly broker: number;
}

/** A leader proposes a new ISR. The epochs name the state on which the leader has decided that. */
export interface AlterIsr extends OfBroker {
  readonly type: 'alter-isr';
  readonly partition: number;
  readonly leaderEpoch: number;
  readonly partitionEpoch: number;
  /**
   * Each follower with the registration epoch that the leader knows: a broker that has restarted since is
   * refused.
   */
  readonly isr: readonly OfBroker[];
  /** A broker that is about to lose records of its own. It cannot lead until it is in sync again. */
  readonly losing?: number | undefined;
}

/**
 * Lets the preferred leader, the first of the replicas, lead a partition. An 'unclean' election is for
 * partitions without a leader: the replica with the longest log leads, and acknowledged records may be lost.
 */
export interface ElectLeader {
  readonly type: 'elect-leader';
  readonly topic: string;
  readonly partition: number;
  /** Default: 'preferred'. */
  readonly election?: 'preferred' | 'unclean' | undefined;
  /** Moves the leadership from this broker to any other replica that is in sync. */
  readonly insteadOf?: number | undefined;
}

/** New replicas for one partition. */
export interface ReassignTarget {
  readonly topic: string;
  readonly partition: number;
  /** The preferred leader first. Null cancels the reassignment in progress. */
  readonly replicas: readonly number[] | null;
  /** How many more replicas the partition gets once brokers can take them. Default: none. */
  readonly missing?: number | undefined;
}

/**
 * Gives partitions new replicas. Either all of the partitions change, or none. New replicas are added first,
 * and old ones leave once those are in sync. Replaces reassignments in progress.
 */
export interface Reassign {
  readonly type: 'reassign';
  readonly targets: readonly ReassignTarget[];
  /** Bytes per second that each broker may fetch for new replicas. Default: no limit. */
  readonly throttle?: number | undefined;
}

/**
 * Completes reassignments whose new replicas are all in sync. Usually the change that brings the last one
 * into sync does this by itself, unless no new replica could lead at that moment.
 */
export interface EndReassignments {
  readonly type: 'end-reassignments';
}

/** Gives all partitions back to their preferred leaders, where those are in sync. */
export interface BalanceLeaders {
  readonly type: 'balance-leaders';
}

/** Changes the stored credentials of a user. */
export interface AlterUser {
  readonly type: 'alter-user';
  readonly name: string;
  readonly set: readonly ScramCredential[];
  readonly remove: readonly ScramMechanism[];
}

export interface AllocateProducerIds extends OfBroker {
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
}

/** The answer to each command, once its records are committed. */
export interface Answers {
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
  /** For each filter, the rules that it has deleted. */
  'delete-acls': { readonly deleted: readonly (readonly Acl[])[] };
}

/** The result of a command: records to commit together, and the answer to give then. */
export interface Outcome<Answer> {
  /** Empty if nothing changes. */
  readonly records: readonly MetadataRecord[];
  readonly answer: Answer;
  readonly refusal?: undefined;
}

/** The command is refused, and nothing changes. */
export interface Refused {
  readonly records: readonly [];
  readonly answer?: undefined;
  readonly refusal: TidemarkError;
}

/** The decision has failed because of a bug. Nothing changes, and other commands are not affected. */
export interface Failed {
  readonly records: readonly [];
  readonly answer?: undefined;
  readonly refusal: unknown;
}

export type Decision<Answer> = Outcome<Answer> | Refused;
/** The result of one of several commands. */
export type Decided = Decision<unknown> | Failed;
export type AnswerTo<Each extends Command> = Answers[Each['type']];
