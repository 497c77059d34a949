import {
  checkPropertyName,
  HALF_OF_REPLICAS,
  type Properties,
  type PropertyName,
  parseProperties,
  QUEUE_FORMAT,
  type TopicConfig,
  type TopicConfigInput,
  topicConfig,
  withDefaults,
} from '../../common/config.ts';
import { show, TidemarkError } from '../../common/errors.ts';
import type { MinIsrSetting } from '../replication/min-isr.ts';
import { existingTopic, type MetadataImage, sortedConfig } from './image.ts';
import { ALL_BROKERS, type ConfigValues } from './records.ts';

type Overrides = { readonly [name: string]: unknown };
type HasTopic = { readonly topic: string };

/** A topic's own properties override the cluster's, which override the defaults. */
export function configOfTopic(image: MetadataImage, name: string, defaults: TopicConfig): TopicConfig {
  return topicConfig(existingTopic(image, name).config as TopicConfigInput, clusterDefaults(image, defaults));
}

export function clusterDefaults(image: MetadataImage, defaults: TopicConfig): TopicConfig {
  return withDefaults(image.brokerConfig(ALL_BROKERS), defaults);
}

export function minIsrSettingOf(
  image: MetadataImage,
  { topic }: HasTopic,
  defaults: TopicConfig,
): MinIsrSetting {
  const value = propertyOf(image, topic, 'min.insync.replicas', defaults);
  return value === HALF_OF_REPLICAS ? value : Number(value);
}

export function mayElectUnclean(image: MetadataImage, { topic }: HasTopic, defaults: TopicConfig): boolean {
  return propertyOf(image, topic, 'unclean.leader.election.enable', defaults) === 'true';
}

/** Skips validation, because some commands call this for thousands of partitions. */
function propertyOf(
  image: MetadataImage,
  topic: string,
  name: PropertyName,
  defaults: TopicConfig,
): string | number {
  const given = image.topic(topic)?.config[name];
  return given ?? image.brokerConfig(ALL_BROKERS)[name] ?? defaults[name];
}

/**
 * Validates properties and normalizes their values, such as numeric strings to numbers. With the cluster's
 * properties, it accepts those of brokers too.
 */
export function parseConfig(
  given: Overrides | undefined,
  base: TopicConfig,
  cluster?: Properties,
): ConfigValues {
  const values = given === undefined ? {} : parseProperties(given, cluster);
  withDefaults(values, base);
  return sortedConfig(values);
}

/**
 * Returns the overrides of a topic with the format of its queue. A queue keeps its format, whatever a change
 * says, and a new one gets this version's. Throws if a queue would have several partitions, or cease to be one.
 */
export function withQueueFormat(before: ConfigValues, after: ConfigValues, partitions: number): ConfigValues {
  const { 'queue.format': _, ...others } = after;
  const isNew = before['cleanup.policy'] !== 'queue';
  if (after['cleanup.policy'] !== 'queue') {
    if (isNew) return others;
    throw new TidemarkError(
      'INVALID_CONFIG',
      "The cleanup.policy of a queue must stay 'queue', because any other would delete its jobs. Keep the property, or delete the topic.",
    );
  }
  if (isNew) requireOnePartition(partitions);
  return sortedConfig({ ...others, 'queue.format': isNew ? QUEUE_FORMAT : before['queue.format'] });
}

export function requireOnePartition(partitions: number): void {
  if (partitions === 1) return;
  throw new TidemarkError(
    'INVALID_PARTITIONS',
    `A queue has one partition, because its order, ids and limits hold for all its jobs; got ${partitions}. For more throughput, use several queues.`,
  );
}

/** Returns the overrides after a change. Removing a property that is not set is allowed. */
export function alterConfig(
  before: ConfigValues,
  set: Overrides | undefined,
  remove: readonly string[] | undefined,
  base: TopicConfig,
  cluster?: Properties,
): ConfigValues {
  if (remove !== undefined && !Array.isArray(remove)) {
    throw new TidemarkError(
      'INVALID_CONFIG',
      `The properties to remove must be a list of names; got ${show(remove)}.`,
    );
  }
  const removed = new Set<string>(remove ?? []);
  for (const name of removed) {
    checkPropertyName(String(name), cluster);
    if (set?.[name] !== undefined)
      throw new TidemarkError('INVALID_CONFIG', `'${name}' cannot be set and removed at the same time.`);
  }
  // Validated before the spread below, which would accept a string or an array.
  if (set !== undefined) parseProperties(set, cluster);
  const kept = Object.entries({ ...before, ...set }).filter(([name]) => !removed.has(name));
  return parseConfig(Object.fromEntries(kept), base, cluster);
}

/** Compares two configurations whose names are in the same order. */
export function isSame(one: object, other: object): boolean {
  return JSON.stringify(one) === JSON.stringify(other);
}
