import {
  checkPropertyName,
  HALF_OF_REPLICAS,
  type Properties,
  type PropertyName,
  parseProperties,
  type TopicConfig,
  type TopicConfigInput,
  topicConfig,
  withDefaults,
} from '../../common/config.ts';
import { show, TidemarkError } from '../../common/errors.ts';
import type { MinIsrSetting } from '../replication/min-isr.ts';
import type { TopicPolicy } from './commands.ts';
import { existingTopic, type MetadataImage, sortedConfig } from './image.ts';
import { ALL_BROKERS, type ConfigValues } from './records.ts';

type Overrides = { readonly [name: string]: unknown };
type HasTopic = { readonly topic: string };

/** Returns a topic's effective configuration. Its own properties override the cluster's, which override `defaults`. */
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

/** Looks up one property without validating it, because some commands call this for thousands of partitions. */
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
 * Validates topic properties and normalizes their values, for example numeric strings to numbers. If `cluster` is
 * given, the broker properties that it defines are accepted too.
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

export function applyPolicy(
  policy: TopicPolicy | undefined,
  before: ConfigValues,
  after: ConfigValues,
  partitions: number,
): ConfigValues {
  return policy === undefined ? after : sortedConfig(policy(before, after, partitions));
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
  // Validate `set` first, because the spread below would silently accept a string or an array.
  if (set !== undefined) parseProperties(set, cluster);
  const kept = Object.entries({ ...before, ...set }).filter(([name]) => !removed.has(name));
  return parseConfig(Object.fromEntries(kept), base, cluster);
}

/** Compares two configurations whose names are in the same order. */
export function isSame(one: object, other: object): boolean {
  return JSON.stringify(one) === JSON.stringify(other);
}
