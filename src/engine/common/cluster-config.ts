import {
  bounded,
  type Property,
  type PropertyValues,
  parseProperties,
  type TopicConfig,
  topicProperties,
} from './config.ts';
import { TidemarkError } from './errors.ts';
import { brokerSetting, kafkaSettings, topicNameOf } from './kafka-settings.ts';
import {
  BROKER_SESSION_MS,
  CATCH_UP_BYTES,
  DEFAULT_QUEUED_REQUEST_BYTES,
  MAX_PARTITIONS_PER_TOPIC,
  MIN_BROKER_SESSION_MS,
} from './limits.ts';
import type { GroupSettings, ReplicaFetchSettings, TransactionSettings } from './types.ts';

/** The cluster properties that take effect, with Kafka's names. */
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
    help: 'How long a broker may miss heartbeats before the cluster treats it as down.',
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
  'delete.topic.enable': {
    kind: 'choice',
    default: 'true',
    choices: ['true', 'false'],
    help: 'Whether topics can be deleted.',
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
    help: 'How long a consumer with group.protocol=consumer may miss heartbeats before it loses its partitions.',
  },
  'group.initial.rebalance.delay.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0,
    min: 0,
    max: 600_000,
    help: 'How long a new consumer group waits for more members before its first rebalance.',
  },
  'group.max.session.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 1_800_000,
    min: 0,
    max: 0x7fff_ffff,
    help: 'The longest session timeout that a member of a classic group may request.',
  },
  'group.max.size': {
    kind: 'whole number',
    default: 0x7fff_ffff,
    min: 1,
    max: 0x7fff_ffff,
    help: 'The maximum number of members in a consumer group.',
  },
  'group.min.session.timeout.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 100,
    min: 0,
    max: 0x7fff_ffff,
    help: 'The shortest session timeout that a member of a classic group may request.',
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
  'offset.metadata.max.bytes': {
    kind: 'whole number',
    default: 4_096,
    // The minimum leaves space for the topic id, which Tidemark's consumers commit as metadata. The maximum keeps the
    // UTF-8 bytes within the 32 KiB that a stored string can have.
    min: 128,
    max: 10_000,
    help: 'The longest metadata that a consumer may commit with an offset, in characters.',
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
    help: 'The number of partitions of the topic that holds committed offsets. That topic is created with the first group.',
  },
  'offsets.topic.replication.factor': {
    kind: 'whole number',
    default: 3,
    min: 1,
    max: 100,
    help: 'The replication factor of the topic that holds committed offsets. It applies when that topic is created, and is capped at the number of brokers.',
  },
  'queued.max.request.bytes': {
    kind: 'whole number',
    unit: 'bytes',
    default: DEFAULT_QUEUED_REQUEST_BYTES,
    min: -1,
    max: Number.MAX_SAFE_INTEGER,
    help: 'The memory of each broker for large requests of TCP clients that it has not served yet. 0 or -1 removes the limit.',
  },
  'replica.fetch.max.bytes': {
    kind: 'whole number',
    unit: 'bytes',
    default: CATCH_UP_BYTES,
    min: 1,
    max: CATCH_UP_BYTES,
    help: "How much of one partition a follower fetches at a time while it catches up from its leader's log. A larger batch is still fetched.",
  },
  'replica.fetch.response.max.bytes': {
    kind: 'whole number',
    unit: 'bytes',
    default: CATCH_UP_BYTES,
    min: 1,
    max: CATCH_UP_BYTES,
    help: 'How much a follower fetches at a time from all partitions together while it catches up.',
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
  'transaction.state.log.min.isr': {
    kind: 'whole number',
    default: 1,
    min: 1,
    max: 100,
    help: 'Raises min.insync.replicas of the topic that holds the state of transactions, at most to its replication factor. It applies when that topic is created.',
  },
  'transaction.state.log.num.partitions': {
    kind: 'whole number',
    default: 8,
    min: 1,
    max: MAX_PARTITIONS_PER_TOPIC,
    help: 'The number of partitions of the topic that holds the state of transactions. That topic is created with the first transactional producer.',
  },
  'transaction.state.log.replication.factor': {
    kind: 'whole number',
    default: 3,
    min: 1,
    max: 100,
    help: 'The replication factor of the topic that holds the state of transactions. It applies when that topic is created, and is capped at the number of brokers.',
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
} & {
  /** Defaults for topics, under the names of Kafka's broker settings, such as 'log.retention.hours'. */
  readonly [name: `log.${string}`]: number | string | boolean | undefined;
  readonly 'message.max.bytes'?: number | `${number}`;
};

/** Defaults for new topics. */
export interface TopicCreation {
  /** Whether sending to an unknown topic creates it. */
  readonly isAutomatic: boolean;
  readonly partitions: number;
  readonly replicationFactor: number;
  readonly offsetsPartitions: number;
  readonly offsetsReplicas: number;
  readonly transactionsPartitions: number;
  readonly transactionsReplicas: number;
  readonly transactionsMinIsr: number;
}

export interface ClusterConfig {
  /** Interval between preferred leader elections. Undefined disables them. */
  readonly rebalanceIntervalMs: number | undefined;
  /** A broker without a heartbeat for this long is fenced. */
  readonly sessionMs: number;
  readonly topicCreation: TopicCreation;
  readonly groups: GroupSettings;
  readonly transactions: TransactionSettings;
  readonly replicaFetch: ReplicaFetchSettings;
  /** All given properties. Defaults for topics have their topic names: 'retention.ms', not 'log.retention.ms'. */
  readonly values: PropertyValues;
}

/** The cluster's properties and its defaults for topics. */
export interface ClusterConfigDescription {
  readonly [name: string]: {
    readonly value: number | string;
    /** Whether it was set when the cluster started. */
    readonly isGiven: boolean;
  };
}

/** Validates the properties of a cluster, and returns them in their stored form. */
export function parseClusterProperties(given: unknown = {}): PropertyValues {
  return parseProperties(given, clusterProperties);
}

const UNIT_MS: Readonly<Record<string, number>> = { hours: 3_600_000, minutes: 60_000 };

/**
 * Converts broker settings that are defaults for topics to their topic names: 'log.retention.hours' becomes
 * 'retention.ms'. If several settings map to the same name, Kafka's order of precedence decides.
 */
function withTopicNames(values: PropertyValues): PropertyValues {
  const renamed: Record<string, number | string> = {};
  for (const [name, value] of Object.entries(values)) {
    const key =
      Object.hasOwn(topicProperties, name) || Object.hasOwn(clusterProperties, name)
        ? name
        : topicNameOf(name);
    const names = key === name ? [name] : [key, ...(kafkaSettings().topic.get(key)?.brokerNames ?? [])];
    if (names.find((each) => Object.hasOwn(values, each)) !== name) continue;
    const unitMs = key === name ? undefined : UNIT_MS[name.slice(name.lastIndexOf('.') + 1)];
    if (name !== key && key === 'retention.ms' && Number(value) === 0)
      throw new TidemarkError(
        'INVALID_CONFIG',
        `'${name}' must be at least 1, or -1 for ever. 0 would delete all records.`,
      );
    // In Kafka's broker settings, any negative retention time means forever. The topic setting accepts only -1.
    if (name !== key && key === 'retention.ms' && Number(value) < 0) renamed[key] = -1;
    else renamed[key] = unitMs === undefined ? value : Number(value) * unitMs;
  }
  return parseClusterProperties(renamed);
}

/** Validates settings for one running broker or for all of them, and returns them in their stored form. */
export function parseDynamicProperties(given: unknown, isForAll: boolean): PropertyValues {
  const values = parseClusterProperties(given);
  for (const name of Object.keys(values)) {
    const scope = brokerSetting(name)?.scope;
    if (scope === 'cluster-wide' || (scope === 'per-broker' && !isForAll)) continue;
    throw new TidemarkError(
      'INVALID_CONFIG',
      scope === 'per-broker'
        ? `'${name}' can only be set for one broker. Name its id.`
        : `'${name}' cannot be changed while brokers run. Set it when the cluster starts.`,
    );
  }
  return withTopicNames(values);
}

/**
 * Merges `given` over `stored`. A given property also replaces a stored synonym: for example, 'retention.ms' replaces
 * 'log.retention.hours'.
 */
export function mergeProperties(stored: object | undefined, given: PropertyValues): object | undefined {
  if (stored === undefined) return Object.keys(given).length === 0 ? undefined : given;
  const replaced = Object.keys(given).map(topicNameOf);
  const kept = Object.entries(stored).filter(
    ([name]) => name in given || !replaced.includes(topicNameOf(name)),
  );
  return { ...Object.fromEntries(kept), ...given };
}

export function clusterConfig(given: unknown): ClusterConfig {
  const values = withTopicNames(parseClusterProperties(given));
  const [waitMs, lagMs] = [values['replica.fetch.wait.max.ms'], values['replica.lag.time.max.ms']];
  if (Number(waitMs) > Number(lagMs))
    throw new TidemarkError(
      'INVALID_CONFIG',
      `'replica.fetch.wait.max.ms' must not be above 'replica.lag.time.max.ms'; got ${waitMs} and ${lagMs}.`,
    );
  // Most values that are out of range are clamped. These are rejected, because 1 could be less safe than the user
  // meant.
  for (const name of ['default.replication.factor', 'max.connections.per.ip'])
    if (Number(values[name]) < 1)
      throw new TidemarkError('INVALID_CONFIG', `'${name}' must be at least 1; got ${values[name]}.`);
  const settings = clusterSettings(values);
  const isOn = (name: ClusterPropertyName): boolean => settings[name] === 'true';
  const numberOf = (name: ClusterPropertyName): number => Number(settings[name]);
  const intervalMs = numberOf('leader.imbalance.check.interval.seconds') * 1_000;
  return {
    rebalanceIntervalMs: isOn('auto.leader.rebalance.enable') ? intervalMs : undefined,
    sessionMs: numberOf('broker.session.timeout.ms'),
    topicCreation: {
      isAutomatic: isOn('auto.create.topics.enable'),
      partitions: numberOf('num.partitions'),
      replicationFactor: numberOf('default.replication.factor'),
      offsetsPartitions: numberOf('offsets.topic.num.partitions'),
      offsetsReplicas: numberOf('offsets.topic.replication.factor'),
      transactionsPartitions: numberOf('transaction.state.log.num.partitions'),
      transactionsReplicas: numberOf('transaction.state.log.replication.factor'),
      transactionsMinIsr: numberOf('transaction.state.log.min.isr'),
    },
    groups: {
      initialRebalanceDelayMs: numberOf('group.initial.rebalance.delay.ms'),
      groupMaxSize: numberOf('group.max.size'),
      minSessionMs: numberOf('group.min.session.timeout.ms'),
      maxSessionMs: numberOf('group.max.session.timeout.ms'),
      maxMetadataLength: numberOf('offset.metadata.max.bytes'),
      offsetsRetentionMs: numberOf('offsets.retention.minutes') * 60_000,
      consumerHeartbeatMs: numberOf('group.consumer.heartbeat.interval.ms'),
      consumerAssignmentMs: numberOf('group.consumer.assignment.interval.ms'),
      consumerSessionMs: numberOf('group.consumer.session.timeout.ms'),
    },
    transactions: {
      maxTimeoutMs: numberOf('transaction.max.timeout.ms'),
      idExpirationMs: numberOf('transactional.id.expiration.ms'),
    },
    replicaFetch: {
      maxBytes: numberOf('replica.fetch.max.bytes'),
      responseMaxBytes: numberOf('replica.fetch.response.max.bytes'),
    },
    values,
  };
}

/** Lists each setting's value, and whether the user gave it. `topics` holds the topic defaults derived from `given`. */
export function describeClusterConfig(given: unknown, topics: TopicConfig): ClusterConfigDescription {
  const named = parseClusterProperties(given);
  const values = { ...named, ...withTopicNames(named) };
  const rows = Object.entries({ ...values, ...clusterSettings(values), ...topics });
  return Object.fromEntries(rows.map(([name, value]) => [name, { value, isGiven: name in values }]));
}

function clusterSettings(values: PropertyValues): Record<ClusterPropertyName, number | string> {
  const rows = Object.entries(clusterProperties).map(([name, property]) => [
    name,
    bounded(property, values[name] ?? property.default),
  ]);
  return Object.fromEntries(rows);
}
