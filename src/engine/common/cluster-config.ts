import { acceptProperty, type Property, type TopicConfig, type TopicConfigInput } from './config.ts';
import { isPlainObject } from './errors.ts';
import { BROKER_SESSION_MIN_MS, BROKER_SESSION_MS, PARTITIONS_A_TOPIC_MAX } from './limits.ts';
import type { GroupSettings, TransactionSettings } from './types.ts';

/** The properties of a whole cluster, with Kafka's names and defaults. */
export const clusterProperties = {
  'allow.everyone.if.no.acl.found': {
    kind: 'choice',
    default: 'true',
    choices: ['true', 'false'],
    help: 'Whether everyone may use a topic, a group or the cluster while no access rule is about it.',
  },
  'auto.create.topics.enable': {
    kind: 'choice',
    default: 'true',
    choices: ['true', 'false'],
    help: 'Whether sending to a topic that does not exist creates it.',
  },
  'auto.leader.rebalance.enable': {
    kind: 'choice',
    default: 'true',
    choices: ['true', 'false'],
    help: 'Whether preferred leaders lead again by themselves once they are in sync.',
  },
  'broker.session.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: BROKER_SESSION_MS,
    min: BROKER_SESSION_MIN_MS,
    max: 86_400_000,
    help: 'How long a broker may hang before others lead in its place.',
  },
  'connections.max.reauth.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0,
    min: 0,
    max: 0x7fff_ffff,
    help: 'How long a client may stay connected before it has to log in again. With 0 it need not.',
  },
  'default.replication.factor': {
    kind: 'whole number',
    default: 3,
    min: 1,
    max: 100,
    help: 'The replicas of topics that are created without this number. In a cluster with fewer brokers, one on each.',
  },
  'fetch.max.wait.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0x7fff_ffff,
    min: 1,
    max: 0x7fff_ffff,
    help: 'The longest time that a Kafka consumer waits for records in one request, whatever it asks for. Those of kafkajs disconnect only after their last request.',
  },
  'group.consumer.assignment.interval.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 100,
    min: 0,
    max: 0x7fff_ffff,
    help: 'How long a group of consumers with group.protocol=consumer waits for others that join before it assigns its partitions. If they keep joining, it waits three times as long at most.',
  },
  'group.consumer.heartbeat.interval.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 500,
    min: 10,
    max: 0x7fff_ffff,
    help: 'How often consumers with group.protocol=consumer send heartbeats. With them they hear of their new partitions.',
  },
  'group.consumer.session.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 45_000,
    min: 100,
    max: 0x7fff_ffff,
    help: 'After how long without a heartbeat such a consumer loses its partitions.',
  },
  'group.initial.rebalance.delay.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0,
    min: 0,
    max: 600_000,
    help: 'How long a new consumer group waits for further members before it begins.',
  },
  'group.max.size': {
    kind: 'whole number',
    default: 0x7fff_ffff,
    min: 1,
    max: 0x7fff_ffff,
    help: 'The most members that a consumer group may have.',
  },
  'leader.imbalance.check.interval.seconds': {
    kind: 'whole number',
    default: 300,
    min: 1,
    max: 86_400,
    help: 'How often the cluster checks whether preferred leaders should lead again.',
  },
  'max.connections.per.ip': {
    kind: 'whole number',
    default: 0x7fff_ffff,
    min: 1,
    max: 0x7fff_ffff,
    help: 'The most connections that a broker takes from one IP address.',
  },
  'num.partitions': {
    kind: 'whole number',
    default: 1,
    min: 1,
    max: PARTITIONS_A_TOPIC_MAX,
    help: 'The partitions of topics that are created without this number.',
  },
  'offsets.retention.minutes': {
    kind: 'whole number',
    default: 10_080,
    min: 1,
    max: 0x7fff_ffff,
    help: 'How long the committed offsets of a consumer group without members are kept.',
  },
  'offsets.topic.num.partitions': {
    kind: 'whole number',
    default: 8,
    min: 1,
    max: PARTITIONS_A_TOPIC_MAX,
    help: 'The partitions of the topic that holds committed offsets. It is created with the first group.',
  },
  'super.users': {
    kind: 'text',
    default: '',
    pattern: /^([^:;]+:[^;]+(;|$))*$/,
    values: "principals with semicolons between them, such as 'User:alice;User:bob'",
    help: 'Who may do everything, whatever the access rules say.',
  },
  'transaction.max.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 900_000,
    min: 1,
    max: 0x7fff_ffff,
    help: 'The longest time that a transactional producer may ask for to finish a transaction.',
  },
  'transaction.state.log.num.partitions': {
    kind: 'whole number',
    default: 8,
    min: 1,
    max: PARTITIONS_A_TOPIC_MAX,
    help: 'The partitions of the topic that holds the state of transactions. It is created with the first transactional producer.',
  },
  'transactional.id.expiration.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 604_800_000,
    min: 1,
    max: 0x7fff_ffff,
    help: 'After how long without a transaction a transactional id is forgotten.',
  },
} as const satisfies Record<string, Property>;

type ClusterPropertyName = keyof typeof clusterProperties;

export type ClusterConfigInput = {
  readonly [Name in ClusterPropertyName]?: (typeof clusterProperties)[Name]['kind'] extends 'choice'
    ? boolean | 'true' | 'false'
    : (typeof clusterProperties)[Name]['kind'] extends 'text'
      ? string
      : number | `${number}`;
};

/** The settings of new topics whose creator does not choose them. */
export interface TopicCreation {
  /** Whether sending to an unknown topic creates it. */
  readonly isAutomatic: boolean;
  readonly partitions: number;
  readonly replicationFactor: number;
  readonly offsetsPartitions: number;
  readonly transactionsPartitions: number;
}

export interface ClusterConfig {
  /** How often preferred leaders are elected. Undefined: never. */
  readonly rebalanceEveryMs: number | undefined;
  /** A broker without a heartbeat for this long is fenced. */
  readonly sessionMs: number;
  readonly topicCreation: TopicCreation;
  readonly groups: GroupSettings;
  readonly transactions: TransactionSettings;
  /** The remaining properties, which are defaults for topics. */
  readonly topics: TopicConfigInput | undefined;
}

/** The configuration of the whole cluster: its own properties, and its defaults for topics. */
export interface ClusterConfigDescription {
  readonly [name: string]: {
    readonly value: number | string;
    /** Whether it was set when the cluster started. */
    readonly isGiven: boolean;
  };
}

/** Separates the cluster's own properties from the defaults for topics. */
export function clusterConfig(given: unknown): ClusterConfig {
  const settings = ownSettings(given);
  const isOn = (name: ClusterPropertyName): boolean => settings[name] === 'true';
  const numberOf = (name: ClusterPropertyName): number => Number(settings[name]);
  const everyMs = numberOf('leader.imbalance.check.interval.seconds') * 1_000;
  // Anything but an object is passed on. The check of the topic properties refuses it.
  const topics = isPlainObject(given)
    ? Object.fromEntries(Object.entries(given).filter(([name]) => !Object.hasOwn(clusterProperties, name)))
    : given;
  return {
    rebalanceEveryMs: isOn('auto.leader.rebalance.enable') ? everyMs : undefined,
    sessionMs: numberOf('broker.session.timeout.ms'),
    topicCreation: {
      isAutomatic: isOn('auto.create.topics.enable'),
      partitions: numberOf('num.partitions'),
      replicationFactor: numberOf('default.replication.factor'),
      offsetsPartitions: numberOf('offsets.topic.num.partitions'),
      transactionsPartitions: numberOf('transaction.state.log.num.partitions'),
    },
    groups: {
      initialRebalanceDelayMs: numberOf('group.initial.rebalance.delay.ms'),
      groupMaxSize: numberOf('group.max.size'),
      offsetsRetentionMs: numberOf('offsets.retention.minutes') * 60_000,
      consumerHeartbeatMs: numberOf('group.consumer.heartbeat.interval.ms'),
      consumerAssignmentMs: numberOf('group.consumer.assignment.interval.ms'),
      consumerSessionMs: numberOf('group.consumer.session.timeout.ms'),
    },
    transactions: {
      timeoutMaxMs: numberOf('transaction.max.timeout.ms'),
      idExpirationMs: numberOf('transactional.id.expiration.ms'),
    },
    topics: topics as TopicConfigInput | undefined,
  };
}

/** Describes the configuration. `topics` has the defaults for topics that follow from `given`. */
export function describeClusterConfig(given: unknown, topics: TopicConfig): ClusterConfigDescription {
  const rows = Object.entries({ ...ownSettings(given), ...topics });
  return Object.fromEntries(rows.map(([name, value]) => [name, { value, isGiven: isGiven(given, name) }]));
}

function ownSettings(given: unknown): Record<ClusterPropertyName, number | string> {
  const rows = Object.entries(clusterProperties).map(([name, property]) => [
    name,
    isGiven(given, name) ? acceptProperty(name, property, given[name]) : property.default,
  ]);
  return Object.fromEntries(rows);
}

function isGiven(given: unknown, name: string): given is Record<string, unknown> {
  return isPlainObject(given) && Object.hasOwn(given, name) && given[name] !== undefined;
}
