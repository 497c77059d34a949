// Converts topic and broker configs to response entries.
import { type ClusterConfigDescription, clusterProperties } from '../../../engine/common/cluster-config.ts';
import { type Property, type PropertyName, topicProperties } from '../../../engine/common/config.ts';
import type { TopicConfigDescription } from '../../../engine/shared/admin-requests.ts';
import { CONFIG_SOURCE } from '../../../rpc/protocol/numbers.ts';

const TYPE = { boolean: 1, string: 2, int: 3, long: 5, double: 6, list: 7 } as const;
const MAX_INT32 = 0x7fff_ffff;
/** Kafka's value for a property without a limit. */
const MAX_INT64 = '9223372036854775807';

/** Kafka's broker-level names of topic defaults, where they differ from the topic-level names. */
const brokerNames: { readonly [name in PropertyName]?: string } = {
  'cleanup.policy': 'log.cleanup.policy',
  'delete.retention.ms': 'log.cleaner.delete.retention.ms',
  'index.interval.bytes': 'log.index.interval.bytes',
  'max.compaction.lag.ms': 'log.cleaner.max.compaction.lag.ms',
  'max.message.bytes': 'message.max.bytes',
  'message.timestamp.type': 'log.message.timestamp.type',
  'min.cleanable.dirty.ratio': 'log.cleaner.min.cleanable.ratio',
  'min.compaction.lag.ms': 'log.cleaner.min.compaction.lag.ms',
  'retention.bytes': 'log.retention.bytes',
  'retention.ms': 'log.retention.ms',
  'segment.bytes': 'log.segment.bytes',
  'segment.ms': 'log.roll.ms',
};

interface Synonym {
  readonly name: string;
  readonly value: string;
  readonly source: number;
}

const properties: Readonly<Record<string, Property>> = { ...topicProperties, ...clusterProperties };

export function topicEntries(config: TopicConfigDescription, cluster: ClusterConfigDescription) {
  return Object.entries(config).map(([name, { value, source }]) => {
    const topicLevel = { name, value: textOf(value), source: CONFIG_SOURCE.topic };
    const clusterLevel = clusterValue(name, cluster);
    return entryOf(name, source === 'topic' ? [topicLevel, clusterLevel] : [clusterLevel]);
  });
}

/**
 * Returns the properties of a broker. They are the same for all brokers, and read-only because they are set
 * when the cluster starts.
 */
export function brokerEntries(cluster: ClusterConfigDescription) {
  return Object.keys(cluster).map((name) => {
    const value = clusterValue(name, cluster);
    return { ...entryOf(name, [value]), name: value.name, readOnly: true };
  });
}

function clusterValue(name: string, cluster: ClusterConfigDescription): Synonym {
  const { value, isGiven } = cluster[name];
  return {
    name: brokerNames[name as PropertyName] ?? name,
    value: textOf(value),
    source: isGiven ? CONFIG_SOURCE.cluster : CONFIG_SOURCE.default,
  };
}

/** The first synonym is the effective value. The next one would apply if it were removed. */
function entryOf(name: string, synonyms: readonly Synonym[]) {
  const [{ value, source }] = synonyms;
  return {
    name,
    value,
    configSource: source,
    isDefault: source === CONFIG_SOURCE.default,
    synonyms,
    configType: typeOf(properties[name]),
    documentation: properties[name].help,
  };
}

function textOf(value: number | string): string {
  return value === Number.MAX_SAFE_INTEGER ? MAX_INT64 : String(value);
}

function typeOf(property: Property): number {
  if (property.kind === 'whole number') return property.max > MAX_INT32 ? TYPE.long : TYPE.int;
  if (property.kind === 'fraction') return TYPE.double;
  if (property.kind === 'list') return TYPE.list;
  if (property.kind === 'text') return TYPE.string;
  return property.choices.includes('true') ? TYPE.boolean : TYPE.string;
}
