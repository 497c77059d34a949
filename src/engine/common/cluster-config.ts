import { type Property, parseProperty, type TopicConfig, type TopicConfigInput } from './config.ts';
import { isPlainObject } from './errors.ts';
import { BROKER_SESSION_MS, MAX_PARTITIONS_PER_TOPIC, MIN_BROKER_SESSION_MS } from './limits.ts';
import type { GroupSettings, TransactionSettings } from './types.ts';

/** Cluster properties, with Kafka's names and defaults. */
export const clusterProperties = {
  'allow.everyone.if.no.acl.found': {
    kind: 'choice',
    default: 'true',
    choices: ['true', 'false'],
    help: 'Whether everyone may use a topic, a group or the cluster that has no access rules.',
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
    help: 'Whether leadership returns to preferred leaders automatically once they are in sync.',
  },
  'broker.session.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: BROKER_SESSION_MS,
    min: MIN_BROKER_SESSION_MS,
    max: 86_400_000,
    help: 'How long a broker may miss heartbeats before it is fenced.',
  },
  'connections.max.reauth.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0,
    min: 0,
    max: 0x7fff_ffff,
    help: 'How long a client may stay connected before it must reauthenticate. 0 disables reauthentication.',
  },
  'default.replication.factor': {
    kind: 'whole number',
    default: 3,
    min: 1,
    max: 100,
    help: 'The default replication factor of new topics, capped at the number of brokers.',
  },
  'fetch.max.wait.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0x7fff_ffff,
    min: 1,
    max: 0x7fff_ffff,
    help: 'Caps how long a Kafka consumer waits for records in one fetch. kafkajs consumers disconnect only after their last fetch returns.',
  },
  'group.consumer.assignment.interval.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 100,
    min: 0,
    max: 0x7fff_ffff,
    help: 'How long a group of consumers with group.protocol=consumer waits for more members before it assigns partitions. If members keep joining, it waits at most three times as long.',
  },
  'group.consumer.heartbeat.interval.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 500,
    min: 10,
    max: 0x7fff_ffff,
    help: 'How often consumers with group.protocol=consumer send heartbeats. The responses carry their new assignments.',
  },
  'group.consumer.session.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 45_000,
    min: 100,
    max: 0x7fff_ffff,
    help: 'How long such a consumer may miss heartbeats before it loses its partitions.',
  },
  'group.initial.rebalance.delay.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0,
    min: 0,
    max: 600_000,
    help: 'How long a new consumer group waits for more members before its first rebalance.',
  },
  'group.max.size': {
    kind: 'whole number',
    default: 0x7fff_ffff,
    min: 1,
    max: 0x7fff_ffff,
    help: 'The maximum number of members in a consumer group.',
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
    help: 'The maximum number of connections to a broker from one IP address.',
  },
  'num.partitions': {
    kind: 'whole number',
    default: 1,
    min: 1,
    max: MAX_PARTITIONS_PER_TOPIC,
    help: 'The default number of partitions of new topics.',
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
    max: MAX_PARTITIONS_PER_TOPIC,
    help: 'The number of partitions of the topic that holds committed offsets. It is created with the first group.',
  },
  'super.users': {
    kind: 'text',
    default: '',
    pattern: /^([^:;]+:[^;]+(;|$))*$/,
    values: "principals with semicolons between them, such as 'User:alice;User:bob'",
    help: 'The principals that bypass all access rules.',
  },
  'transaction.max.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 900_000,
    min: 1,
    max: 0x7fff_ffff,
    help: 'The maximum transaction timeout that a producer may request.',
  },
  'transaction.state.log.num.partitions': {
    kind: 'whole number',
    default: 8,
    min: 1,
    max: MAX_PARTITIONS_PER_TOPIC,
    help: 'The number of partitions of the topic that holds the state of transactions. It is created with the first transactional producer.',
  },
  'transactional.id.expiration.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 604_800_000,
    min: 1,
    max: 0x7fff_ffff,
    help: 'How long a transactional id is kept without a transaction.',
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

/** Defaults for new topics. */
export interface TopicCreation {
  /** Whether sending to an unknown topic creates it. */
  readonly isAutomatic: boolean;
  readonly partitions: number;
  readonly replicationFactor: number;
  readonly offsetsPartitions: number;
  readonly transactionsPartitions: number;
}

export interface ClusterConfig {
  /** Interval between preferred leader elections. Undefined disables them. */
  readonly rebalanceIntervalMs: number | undefined;
  /** A broker without a heartbeat for this long is fenced. */
  readonly sessionMs: number;
  readonly topicCreation: TopicCreation;
  readonly groups: GroupSettings;
  readonly transactions: TransactionSettings;
  /** The remaining properties, which are defaults for topics. */
  readonly topics: TopicConfigInput | undefined;
}

/** The cluster's properties and its defaults for topics. */
export interface ClusterConfigDescription {
  readonly [name: string]: {
    readonly value: number | string;
    /** Whether it was set when the cluster started. */
    readonly isGiven: boolean;
  };
}

/** Separates the cluster's own properties from the defaults for topics. */
export function clusterConfig(given: unknown): ClusterConfig {
  const settings = clusterSettings(given);
  const isOn = (name: ClusterPropertyName): boolean => settings[name] === 'true';
  const numberOf = (name: ClusterPropertyName): number => Number(settings[name]);
  const intervalMs = numberOf('leader.imbalance.check.interval.seconds') * 1_000;
  // A value that is not an object is passed on, so that topicConfig() rejects it.
  const topics = isPlainObject(given)
    ? Object.fromEntries(Object.entries(given).filter(([name]) => !Object.hasOwn(clusterProperties, name)))
    : given;
  return {
    rebalanceIntervalMs: isOn('auto.leader.rebalance.enable') ? intervalMs : undefined,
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
      maxTimeoutMs: numberOf('transaction.max.timeout.ms'),
      idExpirationMs: numberOf('transactional.id.expiration.ms'),
    },
    topics: topics as TopicConfigInput | undefined,
  };
}

/** `topics` holds the topic defaults that were derived from `given`. */
export function describeClusterConfig(given: unknown, topics: TopicConfig): ClusterConfigDescription {
  const rows = Object.entries({ ...clusterSettings(given), ...topics });
  return Object.fromEntries(rows.map(([name, value]) => [name, { value, isGiven: isGiven(given, name) }]));
}

function clusterSettings(given: unknown): Record<ClusterPropertyName, number | string> {
  const rows = Object.entries(clusterProperties).map(([name, property]) => [
    name,
    isGiven(given, name) ? parseProperty(name, property, given[name]) : property.default,
  ]);
  return Object.fromEntries(rows);
}

function isGiven(given: unknown, name: string): given is Record<string, unknown> {
  return isPlainObject(given) && Object.hasOwn(given, name) && given[name] !== undefined;
}
