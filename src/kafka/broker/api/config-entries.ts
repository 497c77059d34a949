// Converts topic and broker configs to response entries.
import { type ClusterConfigDescription, clusterProperties } from '../../../engine/common/cluster-config.ts';
import {
  MAX_INT64,
  type Property,
  type PropertyValues,
  propertyNames,
  topicProperties,
} from '../../../engine/common/config.ts';
import { hintFor, isIgnored } from '../../../engine/common/ignored-settings.ts';
import {
  brokerNameOf,
  brokerSetting,
  type KafkaSetting,
  kafkaSetting,
  kafkaSettings,
  SETTING_TYPES,
  topicNameOf,
} from '../../../engine/common/kafka-settings.ts';
import type { ConfigOverrides } from '../../../engine/shared/admin-requests.ts';
import { CONFIG_SOURCE } from '../../../rpc/protocol/numbers.ts';

const MAX_INT32 = 0x7fff_ffff;

interface Synonym {
  readonly name: string;
  readonly value: number | string | null;
  readonly source: number;
}

const properties: Readonly<Record<string, Property>> = { ...topicProperties, ...clusterProperties };

export function topicEntries({ own, shared, start }: ConfigOverrides, config: ClusterConfigDescription) {
  const cluster = { ...config, ...start };
  return propertyNames().map((name) =>
    entryOf(name, [
      ...ifSet(own, name, name, CONFIG_SOURCE.topic),
      ...ifSet(shared, name, brokerNameOf(name), CONFIG_SOURCE.allBrokers),
      startValue(name, name, cluster),
    ]),
  );
}

export function brokerEntries({ own, shared, start }: ConfigOverrides, config: ClusterConfigDescription) {
  const cluster = { ...config, ...start };
  const given = Object.keys({ ...cluster, ...shared, ...own }).map(brokerNameOf);
  return Array.from(new Set([...kafkaSettings().broker.keys(), ...given]), (name) => {
    // A broker setting that is a default for topics, such as log.retention.ms, is stored under the name of
    // the topic setting.
    const key = brokerNameOf(topicNameOf(name)) === name ? topicNameOf(name) : name;
    const synonyms = [
      ...ifSet(own, key, name, CONFIG_SOURCE.broker),
      ...ifSet(shared, key, name, CONFIG_SOURCE.allBrokers),
      startValue(key, name, cluster),
    ];
    return entryOf(name, synonyms, (brokerSetting(name)?.scope ?? 'read-only') === 'read-only');
  });
}

/** Returns the entries of the settings that were changed at runtime for all brokers. */
export function allBrokersEntries({ shared }: ConfigOverrides) {
  return Object.keys(shared).map((key) =>
    entryOf(brokerNameOf(key), ifSet(shared, key, brokerNameOf(key), CONFIG_SOURCE.allBrokers)),
  );
}

export function documentationOf(name: string): string {
  return isIgnored(name)
    ? `Tidemark ignores this. ${hintFor(name)}`.trim()
    : properties[topicNameOf(name)].help;
}

function ifSet(values: PropertyValues, key: string, name: string, source: number): Synonym[] {
  return Object.hasOwn(values, key) ? [{ name, value: values[key], source }] : [];
}

/** Returns the value that applies unless the setting was changed at runtime. */
function startValue(key: string, name: string, cluster: ClusterConfigDescription): Synonym {
  const { value, isGiven } = cluster[key] ?? { value: kafkaSetting(name)?.default ?? null };
  return { name: brokerNameOf(key), value, source: isGiven ? CONFIG_SOURCE.cluster : CONFIG_SOURCE.default };
}

/**
 * Builds the response entry of one setting. `values` has the setting's value from each source, in order of precedence,
 * so the first value is in effect. Kafka calls these values synonyms.
 */
function entryOf(name: string, values: readonly Synonym[], readOnly = false) {
  const type = kafkaSetting(name)?.type ?? typeOf(properties[name]);
  const isSensitive = type === 'password';
  const synonyms = values.map(({ name, value, source }) => ({
    name,
    value: isSensitive || value === null ? null : textOf(value),
    source,
  }));
  const [{ value, source }] = synonyms;
  return {
    name,
    value,
    readOnly,
    isSensitive,
    configSource: source,
    isDefault: source === CONFIG_SOURCE.default,
    synonyms,
    configType: SETTING_TYPES.indexOf(type) + 1,
  };
}

function textOf(value: number | string): string {
  return value === Number.MAX_SAFE_INTEGER ? MAX_INT64 : String(value);
}

/** Returns the config type to report for a property that exists only in Tidemark. */
function typeOf(property: Property): KafkaSetting['type'] {
  if (property.kind === 'whole number') return property.max > MAX_INT32 ? 'long' : 'int';
  return property.kind === 'choice' ? 'boolean' : 'string';
}
