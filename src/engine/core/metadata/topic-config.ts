import {
  type PropertyName,
  type TopicConfig,
  type TopicConfigInput,
  topicConfig,
} from '../../common/config.ts';
import { didYouMean } from '../../common/did-you-mean.ts';
import { show, TidemarkError } from '../../common/errors.ts';
import { existingTopic, inOrder, type MetadataImage } from './image.ts';
import { ALL_BROKERS, type ConfigValues } from './records.ts';

type Given = { readonly [name: string]: unknown };
type Of = { readonly topic: string };

/** The configuration of a topic: its own properties, over those of the cluster, over the defaults. */
export function configOfTopic(image: MetadataImage, name: string, defaults: TopicConfig): TopicConfig {
  return checked(existingTopic(image, name).config, clusterDefaults(image, defaults));
}

/** The configuration of topics that set nothing themselves. */
export function clusterDefaults(image: MetadataImage, defaults: TopicConfig): TopicConfig {
  return checked(image.brokerConfig(ALL_BROKERS), defaults);
}

/** How many replicas must be in sync for records to be committed. */
export function minInSync(image: MetadataImage, { topic }: Of, defaults: TopicConfig): number {
  return Number(propertyOf(image, topic, 'min.insync.replicas', defaults));
}

/** Whether a replica that lacks acknowledged records may lead. */
export function mayElectUnclean(image: MetadataImage, { topic }: Of, defaults: TopicConfig): boolean {
  return propertyOf(image, topic, 'unclean.leader.election.enable', defaults) === 'true';
}

/** One property, without validating the rest: some commands ask this for thousands of partitions. */
function propertyOf(
  image: MetadataImage,
  topic: string,
  name: PropertyName,
  defaults: TopicConfig,
): string | number {
  const given = image.topic(topic)?.config[name];
  return given ?? image.brokerConfig(ALL_BROKERS)[name] ?? defaults[name];
}

/** Validates given properties, and normalizes them: a number becomes a number, however it was written. */
export function acceptConfig(given: Given | undefined, base: TopicConfig): ConfigValues {
  const accepted = checked(given, base);
  const names = Object.keys(given ?? {}).filter((name) => given?.[name] !== undefined);
  return keptOf(names, accepted);
}

/** The given properties after a change. Removing one that is not set is allowed. */
export function alterConfig(
  before: ConfigValues,
  set: Given | undefined,
  remove: readonly string[] | undefined,
  base: TopicConfig,
): ConfigValues {
  if (remove !== undefined && !Array.isArray(remove)) {
    throw new TidemarkError(
      'INVALID_CONFIG',
      `The properties to remove must be a list of names; got ${show(remove)}.`,
    );
  }
  const removed = new Set<string>(remove ?? []);
  for (const name of removed) checkRemoved(name, set, base);
  // Validated before the spread below, which would accept a string or an array.
  if (set !== undefined) checked(set, undefined);
  const kept = Object.entries({ ...before, ...set }).filter(([name]) => !removed.has(name));
  return acceptConfig(Object.fromEntries(kept), base);
}

function checkRemoved(name: string, set: Given | undefined, base: TopicConfig): void {
  if (!Object.hasOwn(base, name)) {
    const advice = didYouMean(String(name), Object.keys(base));
    throw new TidemarkError('INVALID_CONFIG', `Unknown configuration property ${show(name)}.${advice}`);
  }
  if (set?.[name] === undefined) return;
  throw new TidemarkError('INVALID_CONFIG', `'${name}' cannot be set and removed at the same time.`);
}

function checked(given: Given | undefined, base: TopicConfig | undefined): TopicConfig {
  return topicConfig(given as TopicConfigInput | undefined, base);
}

function keptOf(names: readonly string[], accepted: TopicConfig): ConfigValues {
  const values: ConfigValues = accepted;
  return inOrder(Object.fromEntries(names.map((name) => [name, values[name]])));
}
