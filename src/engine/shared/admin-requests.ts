// Admin requests, from callers on any thread.
import type { ClusterConfigDescription } from '../common/cluster-config.ts';
import type { PropertyName, PropertyValue, PropertyValues, TopicConfigInput } from '../common/config.ts';
import type { ElectionResult, QuorumStatus, Reassignment, Rebalance } from '../common/status-types.ts';
import type { ScramCredential, ScramMechanism, TopicPartition } from '../common/types.ts';
import type { Acl, AclFilter } from '../core/access/acl.ts';

/** A partition, and the brokers that will hold its replicas. */
export interface PartitionReplicas extends TopicPartition {
  /** The replicas, starting with the preferred leader. */
  readonly replicas: readonly number[];
}

/** Creates a topic. The sender has already validated whatever can be checked without the cluster's state. */
export interface CreateTopicRequest {
  readonly type: 'create-topic';
  readonly name: string;
  /** If `partitions` or `replicationFactor` is undefined, the cluster's default applies. */
  readonly partitions: number | undefined;
  readonly replicationFactor: number | undefined;
  /** The replicas of each partition, preferred leader first. Replaces the two fields above. */
  readonly assignments?: readonly (readonly number[])[] | undefined;
  readonly config: TopicConfigInput | undefined;
  /**
   * Delays TOPIC_ALREADY_EXISTS until the topic is usable, because another client may have created it a moment ago.
   * This matters only over TCP: the coordinator always finishes one creation before it starts the next.
   */
  readonly waitsForExisting?: boolean;
  readonly validateOnly?: boolean;
  readonly timeoutMs: number;
}

export interface TopicCreated {
  readonly topicId: string;
  readonly partitions: number;
  readonly replicationFactor: number;
  readonly config: ConfigOverrides;
}

/**
 * Settings that were changed at runtime. A broker's defaults for topics appear under the names of the topic properties.
 */
export interface ConfigOverrides {
  /** The values that were set for this topic or broker. */
  readonly own: PropertyValues;
  /** The values that were set for all brokers. */
  readonly shared: PropertyValues;
  /**
   * Values that replace the cluster's start-up options in the description of this topic or broker, such as `broker.id`.
   */
  readonly start: ClusterConfigDescription;
}

export interface CreatePartitionsRequest {
  readonly type: 'create-partitions';
  readonly name: string;
  readonly total: number;
  /** The replicas of each new partition, preferred leader first. */
  readonly assignments?: readonly (readonly number[])[] | undefined;
  readonly validateOnly?: boolean;
  readonly timeoutMs: number;
}

/** `offsets` pairs a partition with its new log start offset. -1 means the high watermark. */
export interface DeleteRecordsRequest {
  readonly type: 'delete-records';
  readonly topic: string;
  readonly offsets: readonly (readonly [number, number])[];
  readonly timeoutMs: number;
  /** Whether the sender asks a new leader itself, as a client over TCP does. A change of leader then fails the request. */
  readonly isRetriedBySender?: true;
}

export interface ConfigChange {
  readonly type: 'alter-config';
  readonly name: string;
  readonly set: TopicConfigInput;
  readonly remove: readonly string[];
  readonly validateOnly?: boolean;
  readonly timeoutMs: number;
}

export interface BrokerConfigChange {
  readonly type: 'alter-broker-config';
  /** Undefined means all brokers. */
  readonly broker: number | undefined;
  readonly set: Readonly<Record<string, string | null>>;
  /** The settings to remove. 'others' means all settings that are not in `set`. */
  readonly remove: readonly string[] | 'others';
  readonly validateOnly: boolean;
  readonly timeoutMs: number;
}

export interface ElectionRequest {
  readonly type: 'elect-leaders';
  /** The topics in which to elect leaders. Undefined means all topics. If `partitions` is set, it takes precedence. */
  readonly topics?: readonly string[] | undefined;
  readonly partitions?: readonly TopicPartition[] | undefined;
  readonly election: 'preferred' | 'unclean';
  readonly timeoutMs: number;
}

export interface RebalanceRequest {
  readonly type: 'rebalance';
  /**
   * The brokers to spread the partitions over. All others are drained. Undefined means all running brokers.
   */
  readonly brokers: readonly number[] | undefined;
  readonly throttle: number | undefined;
  readonly dryRun: boolean;
  readonly timeoutMs: number;
}

export const BROKER_ACTIONS = ['add', 'remove', 'stop', 'start', 'kill'] as const;

export interface BrokerChangeRequest {
  readonly type: 'alter-broker';
  readonly action: (typeof BROKER_ACTIONS)[number];
  /** The id of the broker. It is optional only for the action 'add'. */
  readonly id?: number | undefined;
  readonly rack?: string | undefined;
  readonly advertise?: string | undefined;
  /** For the action 'remove': the maximum bytes per second at which each broker copies the replicas that move. */
  readonly throttle?: number | undefined;
  /** Whether 'stop' may make partitions or the metadata quorum unavailable. */
  readonly force?: boolean | undefined;
  readonly timeoutMs: number;
}

export interface BrokerChangeResult {
  readonly id: number;
  /**
   * False if the broker is being removed and its replicas are still moving to other brokers. Send the request again.
   */
  readonly isDone: boolean;
}

export interface BrokerDescription {
  readonly id: number;
  readonly state: string;
  readonly address: string | null;
  readonly rack: string | null;
  /** Whether it votes in the metadata quorum. */
  readonly isVoter: boolean;
  readonly leaders: number;
  readonly replicas: number;
  /**
   * The number of this broker's replicas that have a leader but are not in sync. `lag` is how many records they lack.
   */
  readonly outOfSync: number;
  readonly lag: number;
}

export type BrokerRequest = BrokerChangeRequest | { readonly type: 'describe-brokers' };

/** The voters and observers of the metadata log. */
export interface QuorumDescription extends Pick<QuorumStatus, 'leaderId' | 'term' | 'offset' | 'voters'> {
  /** Maps a broker to the last entry of the metadata log that it has. */
  readonly logEnds: ReadonlyMap<number, number>;
}

/** Sets and removes a user's credentials. */
export interface UserChange {
  readonly type: 'alter-user';
  readonly name: string;
  /** The credentials to set. The password itself stays with the client. */
  readonly set: readonly {
    readonly mechanism: ScramMechanism;
    readonly salt: Uint8Array;
    readonly iterations: number;
    readonly saltedPassword: Uint8Array;
  }[];
  readonly remove: readonly ScramMechanism[];
  readonly timeoutMs: number;
}

export interface UserDescription {
  readonly name: string;
  readonly credentials: readonly Pick<ScramCredential, 'mechanism' | 'iterations'>[];
}

export type AdminRequest =
  | BrokerRequest
  | UserChange
  /** If `names` is undefined, describes all users. */
  | { readonly type: 'describe-users'; readonly names: readonly string[] | undefined }
  | CreateTopicRequest
  | DeleteRecordsRequest
  | ConfigChange
  | BrokerConfigChange
  | CreatePartitionsRequest
  | ElectionRequest
  | {
      readonly type: 'delete-topic';
      readonly name: string;
      /** If set, the topic is deleted only if it has this id. That protects a newer topic with the same name. */
      readonly id?: string | undefined;
      readonly timeoutMs: number;
    }
  | {
      readonly type: 'reassign';
      readonly targets: readonly PartitionReplicas[];
      readonly throttle: number | undefined;
      readonly timeoutMs: number;
    }
  | {
      readonly type: 'resize';
      readonly topic: string;
      readonly replicationFactor: number;
      readonly throttle: number | undefined;
      readonly timeoutMs: number;
    }
  | RebalanceRequest
  | { readonly type: 'list-reassignments' }
  | {
      readonly type: 'cancel-reassignments';
      readonly partitions: readonly TopicPartition[] | undefined;
      readonly timeoutMs: number;
    }
  | { readonly type: 'create-acls'; readonly acls: readonly Acl[]; readonly timeoutMs: number }
  | { readonly type: 'delete-acls'; readonly filters: readonly AclFilter[]; readonly timeoutMs: number }
  | { readonly type: 'list-acls'; readonly filter: AclFilter }
  | { readonly type: 'describe-config'; readonly name: string }
  /** Describes the settings of `topic` or of `broker`. If neither is given, describes those that all brokers share. */
  | { readonly type: 'describe-overrides'; readonly topic?: string; readonly broker?: number | undefined }
  | { readonly type: 'describe-quorum' }
  | { readonly type: 'list-topics' };

/** The result type of each admin request that returns a result. */
interface AdminResults {
  'create-topic': TopicCreated;
  /** The id of the deleted topic. */
  'delete-topic': string;
  /** Maps each partition to its new log start offset. */
  'delete-records': Map<number, number>;
  'list-topics': readonly string[];
  'describe-config': TopicConfigDescription;
  'describe-overrides': ConfigOverrides;
  /** The plan, once its moves have started. */
  rebalance: Rebalance;
  'list-reassignments': Reassignment[];
  'elect-leaders': ElectionResult[];
  'describe-quorum': QuorumDescription;
  'describe-brokers': BrokerDescription[];
  'alter-broker': BrokerChangeResult;
  'list-acls': Acl[];
  /** The deleted ACLs for each filter. */
  'delete-acls': readonly (readonly Acl[])[];
  'describe-users': UserDescription[];
}

export type AdminResult<Type extends AdminRequest['type']> = Type extends keyof AdminResults
  ? AdminResults[Type]
  : unknown;

export type Administer = <Request extends AdminRequest>(
  request: Request,
) => Promise<AdminResult<Request['type']>>;

/**
 * The configuration of a topic. Maps a property to its value, and to whether that was set for the topic or is
 * the default.
 */
export type TopicConfigDescription = {
  readonly [name in PropertyName]: {
    readonly value: PropertyValue<name>;
    readonly source: 'topic' | 'default';
  };
};
