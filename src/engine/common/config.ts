import { didYouMean } from './did-you-mean.ts';
import { isPlainObject, show, TidemarkError } from './errors.ts';
import {
  expectedKafkaValues,
  kafkaSetting,
  kafkaSettings,
  parseKafkaValue,
  topicNameOf,
} from './kafka-settings.ts';
import {
  DEFAULT_MESSAGE_BYTES,
  KIB,
  MAX_LARGE_MESSAGE_BYTES,
  MIB,
  MIN_PRODUCER_EXPIRATION_MS,
  MIN_SEGMENT_BYTES,
} from './limits.ts';
import type { Durability } from './types.ts';

/** Defines a property's validation, defaults, help text and documentation. */
export type Property = WholeNumber | Fraction | Choice | Text;

interface WholeNumber {
  readonly kind: 'whole number';
  readonly unit?: 'bytes' | 'ms';
  readonly default: number | typeof HALF_OF_REPLICAS;
  /** The default with durability 'memory', where it differs. */
  readonly memoryDefault?: number;
  /** The supported range. A value outside it is clamped if Apache Kafka accepts the value, and rejected otherwise. */
  readonly min: number;
  readonly max: number;
  /** How the help describes the value that means "no limit", which is -1 or UNLIMITED. */
  readonly unlimited?: string;
  readonly help: string;
}

interface Fraction {
  readonly kind: 'fraction';
  readonly default: number;
  readonly help: string;
}

interface Choice {
  readonly kind: 'choice' | 'list';
  readonly default: string;
  /** The valid values. A list keeps the order that the user wrote, so each combination appears in every order. */
  readonly choices: readonly string[];
  readonly help: string;
}

interface Text {
  readonly kind: 'text';
  readonly default: string;
  readonly pattern: RegExp;
  /** Describes the pattern in words. */
  readonly values: string;
  readonly help: string;
}

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** Kafka uses 2^63 - 1 for "unlimited", which a JavaScript number cannot represent. */
const UNLIMITED = Number.MAX_SAFE_INTEGER;
export const MAX_INT64 = '9223372036854775807';
/** The default of min.insync.replicas, which minIsrOf() turns into a number for each partition. */
export const HALF_OF_REPLICAS = 'half of the replicas, rounded up';

/** The topic properties that take effect, with Kafka's names. */
export const topicProperties = {
  'cleanup.policy': {
    kind: 'list',
    default: 'delete',
    choices: ['delete', 'compact', 'compact,delete', 'delete,compact', 'queue', ''],
    help: 'What happens to old records: delete removes segments by age and size, compact keeps the last record of each key, queue keeps jobs until they are done. Without a policy, all are kept.',
  },
  'delete.retention.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: DAY_MS,
    min: 0,
    max: UNLIMITED,
    help: 'Compaction: how long a tombstone is kept, so that readers see it. It is always kept while a replica is down.',
  },
  'index.interval.bytes': {
    kind: 'whole number',
    unit: 'bytes',
    default: 4 * KIB,
    min: 0,
    max: 0x7fff_ffff,
    help: "How far apart the entries of a segment's index are.",
  },
  'max.compaction.lag.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: UNLIMITED,
    min: 1,
    max: UNLIMITED,
    unlimited: 'no bound',
    help: 'Compaction: the longest time until a record is compacted, regardless of min.cleanable.dirty.ratio.',
  },
  'max.message.bytes': {
    kind: 'whole number',
    unit: 'bytes',
    default: DEFAULT_MESSAGE_BYTES,
    min: 128,
    max: MAX_LARGE_MESSAGE_BYTES,
    help: 'The largest batch that a partition accepts, and so the largest record. Values above 2093056 apply only to third-party Kafka clients.',
  },
  'message.timestamp.after.max.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: HOUR_MS,
    min: 0,
    max: UNLIMITED,
    help: "How far a producer's timestamp may be ahead of the broker's clock.",
  },
  'message.timestamp.type': {
    kind: 'choice',
    default: 'CreateTime',
    choices: ['CreateTime', 'LogAppendTime'],
    help: 'Whether records carry the timestamp that the producer set, or the time at which the broker appended them.',
  },
  'min.cleanable.dirty.ratio': {
    kind: 'fraction',
    default: 0.5,
    help: 'Compaction: the share of a log that must be new before it is compacted again.',
  },
  'min.compaction.lag.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 0,
    min: 0,
    max: UNLIMITED,
    help: 'Compaction: the minimum time that every record is kept.',
  },
  'min.insync.replicas': {
    kind: 'whole number',
    default: HALF_OF_REPLICAS,
    min: 1,
    max: 128,
    help: 'How many replicas must be in sync for a write with acks=all to be accepted.',
  },
  'producer.id.expiration.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: DAY_MS,
    min: MIN_PRODUCER_EXPIRATION_MS,
    max: 0x7fff_ffff,
    help: 'How long a partition keeps the state of an idle idempotent producer.',
  },
  'queue.format': {
    kind: 'whole number',
    default: 1,
    min: 1,
    max: 0x7fff,
    help: 'Queues: the format of the log. It is set when a topic becomes a queue, and a broker serves only its own format.',
  },
  'replica.lag.max.messages': {
    kind: 'whole number',
    default: -1,
    min: -1,
    max: UNLIMITED,
    unlimited: 'no bound',
    help: 'How many records an in-sync replica may lag behind its leader, apart from short bursts. A replica that fell out of sync rejoins once its lag is below half of this number. With -1, only replica.lag.time.max.ms applies.',
  },
  'replica.lag.time.max.ms': {
    kind: 'whole number',
    unit: 'ms',
    // Kafka's default is 30 seconds, to allow for network delays. 10 seconds is still several times the broker session
    // timeout, so a broker that hangs is fenced before this limit applies.
    default: 10_000,
    min: 500,
    max: UNLIMITED,
    help: 'A replica that has not caught up with its leader for this long leaves the in-sync replicas. It rejoins automatically.',
  },
  'retention.bytes': {
    kind: 'whole number',
    unit: 'bytes',
    default: -1,
    memoryDefault: 64 * MIB,
    min: -1,
    max: UNLIMITED,
    unlimited: 'everything',
    help: 'The size limit of each replica. Its oldest segment is deleted if at least this many bytes remain.',
  },
  'retention.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 7 * DAY_MS,
    // In memory, only retention.bytes applies by default. A time limit would delete new records with old timestamps.
    memoryDefault: -1,
    min: -1,
    max: UNLIMITED,
    unlimited: 'for ever',
    help: 'How long records are kept. A segment is deleted once the timestamps of all its records are older than this.',
  },
  'segment.bytes': {
    kind: 'whole number',
    unit: 'bytes',
    default: 64 * MIB,
    memoryDefault: 4 * MIB,
    min: MIN_SEGMENT_BYTES,
    max: 1024 * MIB,
    help: 'The size at which a partition starts a new segment. A larger batch gets a segment of its own.',
  },
  'segment.ms': {
    kind: 'whole number',
    unit: 'ms',
    default: 7 * DAY_MS,
    min: 1,
    max: UNLIMITED,
    help: 'The age at which a partition starts a new segment, even if the old one is not full.',
  },
  'unclean.leader.election.enable': {
    kind: 'choice',
    default: 'false',
    choices: ['true', 'false'],
    help: 'Whether a replica that may lack acknowledged records may become the leader when no other replica can.',
  },
} as const satisfies Record<string, Property>;

type Table = typeof topicProperties;
export type PropertyName = keyof Table;

type ValueOf<Row> = Row extends { readonly choices: readonly (infer Value)[] } ? Value : number;
/**
 * The accepted input. Numbers and booleans may be strings, as Kafka's clients send them. Lists may be arrays.
 */
type InputOf<Row> = Row extends { readonly kind: 'list' }
  ? ValueOf<Row> | readonly ('delete' | 'compact')[]
  : Row extends { readonly kind: 'choice' }
    ? ValueOf<Row> | ('true' extends ValueOf<Row> ? boolean : never)
    : number | `${number}`;

export type PropertyValue<Name extends PropertyName> = ValueOf<Table[Name]>;
export type TopicConfig = { readonly [name in PropertyName]: PropertyValue<name> | Table[name]['default'] };
export type TopicConfigInput = { readonly [name in PropertyName]?: InputOf<Table[name]> };

/** Validated properties, under the names that the user wrote. They may include Kafka settings that have no effect. */
export type PropertyValues = { readonly [name: string]: number | string };
export type Properties = Readonly<Record<string, Property>>;

const properties: Properties = topicProperties;

const memoryDefaults = defaultsOf((property) => memoryDefaultOf(property));
const diskDefaults = defaultsOf((property) => property.default);

function defaultsOf(pick: (property: Property) => number | string): TopicConfig {
  const values = Object.entries(properties).map(([name, property]) => [name, pick(property)]);
  return Object.fromEntries(values) as TopicConfig;
}

function memoryDefaultOf(property: Property): number | string {
  return property.kind === 'whole number' ? (property.memoryDefault ?? property.default) : property.default;
}

/** Whether the topic is compacted: its records need keys, and only the last record of each key is kept. */
export function isCompacted(config: TopicConfig): boolean {
  return config['cleanup.policy'].includes('compact');
}

/**
 * Whether a topic's logs are managed by the broker's extension, the code that a higher layer plugs into a broker. The
 * extension runs on the leader, even without requests. It deletes old records itself, after copying the records that it
 * still needs to the end of the log. The entries that it writes have their own checksums.
 */
export function isManaged(config: TopicConfig): boolean {
  return config['cleanup.policy'] === 'queue';
}

/** Returns the default topic configuration. In memory, retention is by size. On disk it is by time, as in Kafka. */
export function topicDefaults(durability: Durability): TopicConfig {
  return durability === 'memory' ? memoryDefaults : diskDefaults;
}

/** Validates a user's properties and merges them over `base`. */
export function topicConfig(
  input: TopicConfigInput | undefined,
  base: TopicConfig = memoryDefaults,
): TopicConfig {
  return input === undefined ? base : withDefaults(parseProperties(input), base);
}

/**
 * Merges `values` over `base`, skipping those that have no effect on a topic. Throws if the result is contradictory.
 */
export function withDefaults(values: PropertyValues, base: TopicConfig): TopicConfig {
  const config: Record<string, number | string> = { ...base };
  for (const [name, value] of Object.entries(values))
    if (Object.hasOwn(properties, name)) config[name] = bounded(properties[name], value);
  const accepted = config as TopicConfig;
  // Managed logs are exempt. They ignore the minimum lag, so a cluster's default for it must not make them invalid.
  if (!isManaged(accepted) && accepted['min.compaction.lag.ms'] > accepted['max.compaction.lag.ms']) {
    throw new TidemarkError(
      'INVALID_CONFIG',
      `'min.compaction.lag.ms' must not be above 'max.compaction.lag.ms'; got ` +
        `${accepted['min.compaction.lag.ms']} and ${accepted['max.compaction.lag.ms']}.`,
    );
  }
  return accepted;
}

/** Clamps a whole number to the property's range. Other kinds of values are returned unchanged. */
export function bounded(property: Property, value: number | string): number | string {
  return property.kind === 'whole number'
    ? Math.min(Math.max(Number(value), property.min), property.max)
    : value;
}

/** Returns the property names that a topic accepts. If `cluster` is given, adds the names that a cluster accepts. */
export function propertyNames(cluster?: Properties): string[] {
  const { topic, broker } = kafkaSettings();
  const others = cluster === undefined ? [] : [...Object.keys(cluster), ...broker.keys()];
  return [...new Set([...Object.keys(properties), ...topic.keys(), ...others])];
}

/** Throws unless `name` is a topic property. If `cluster` is given, cluster and broker properties are valid too. */
export function checkPropertyName(name: string, cluster?: Properties): void {
  if (Object.hasOwn(properties, name) || (cluster !== undefined && Object.hasOwn(cluster, name))) return;
  const scope = kafkaSetting(name)?.scope;
  if (scope === 'topic' || (scope !== undefined && cluster !== undefined)) return;
  const meant = topicNameOf(name);
  const suggestion = meant === name ? didYouMean(name, propertyNames(cluster)) : ` Did you mean '${meant}'?`;
  const hint =
    cluster === undefined
      ? ' `npx tidemark topic-properties` lists all properties.'
      : ' A cluster takes the topic and broker settings of Apache Kafka 4, but none of its plugins.';
  throw new TidemarkError('INVALID_CONFIG', `Unknown property '${name}'.${suggestion || hint}`);
}

/**
 * Validates topic properties, and returns them in their stored form. If `cluster` is given, cluster and broker
 * properties are valid too. Throws INVALID_CONFIG for an unknown name or an invalid value.
 */
export function parseProperties(input: unknown, cluster?: Properties): PropertyValues {
  if (!isPlainObject(input)) {
    throw new TidemarkError(
      'INVALID_CONFIG',
      `config must be a plain object of topic properties, such as { 'retention.ms': 60000 }; got ${show(input)}.`,
    );
  }
  const values: Record<string, number | string> = {};
  for (const [name, value] of Object.entries(input)) {
    if (value === undefined) continue;
    checkPropertyName(name, cluster);
    values[name] = parseProperty(name, properties[name] ?? cluster?.[name], value);
  }
  return values;
}

/**
 * Parses a value by Tidemark's rules, and if that fails, by Apache Kafka's rules. `property` is undefined for a setting
 * that only Kafka has.
 */
function parseProperty(name: string, property: Property | undefined, value: unknown): number | string {
  const own =
    property?.kind === 'whole number'
      ? parseInteger(property, value)
      : property && parseOther(property, value);
  if (own !== undefined) return own;
  const setting = kafkaSetting(name);
  const text = setting && parseKafkaValue(setting, value);
  if (text !== undefined) {
    if (property === undefined) return text;
    if (property.kind === 'whole number') return Math.max(-UNLIMITED, Math.min(Number(text), UNLIMITED));
    const other = parseOther(property, property.kind === 'fraction' ? Number(text) : text);
    if (other !== undefined) return other;
  }
  const expected =
    property === undefined ? setting && expectedKafkaValues(setting) : expectedValues(property);
  const got = setting?.type === 'password' ? '' : `; got ${show(value)}`;
  throw new TidemarkError('INVALID_CONFIG', `'${name}' must be ${expected}${got}.`);
}

function parseInteger({ min, max }: WholeNumber, value: unknown): number | undefined {
  const isText = typeof value === 'string' && /^\s*[+-]?\d+\s*$/.test(value);
  // An unlimited value is displayed as MAX_INT64, so accept that text as input, even for a property that Kafka lacks.
  const number = isText ? (value === MAX_INT64 ? UNLIMITED : Number(value)) : value;
  const isInRange = typeof number === 'number' && Number.isInteger(number) && number >= min && number <= max;
  return isInRange ? (number as number) : undefined;
}

function parseOther(property: Fraction | Choice | Text, value: unknown): number | string | undefined {
  if (property.kind === 'text')
    return typeof value === 'string' && property.pattern.test(value) ? value : undefined;
  if (property.kind === 'fraction') {
    const isText = typeof value === 'string' && /^\s*\+?(\d+\.?\d*|\.\d+)\s*$/.test(value);
    const number = isText ? Number(value) : value;
    return typeof number === 'number' && number >= 0 && number <= 1 ? number : undefined;
  }
  const plain = typeof value === 'boolean' ? String(value) : value;
  const parts = property.kind === 'list' ? normalizeList(plain) : plain;
  return property.choices.find((choice) => choice === parts);
}

/** Returns a list as a comma-separated string with trimmed items, or undefined if it is not a list of strings. */
function normalizeList(value: unknown): string | undefined {
  const parts = typeof value === 'string' ? value.split(',') : value;
  if (!Array.isArray(parts) || !parts.every((part) => typeof part === 'string')) return undefined;
  return parts.map((part) => part.trim()).join(',');
}

function expectedValues(property: Property): string {
  if (property.kind === 'whole number') return `a whole number from ${property.min} to ${property.max}`;
  if (property.kind === 'fraction') return 'a number from 0 to 1';
  if (property.kind === 'text') return property.values;
  return `one of ${property.choices.map(show).join(', ')}`;
}

/** A property as text, for help and documentation. */
export interface PropertyDescription {
  readonly name: string;
  readonly kind: Property['kind'];
  readonly values: string;
  readonly default: string;
  /** The default with durability 'memory', if it differs. */
  readonly memoryDefault: string | undefined;
  readonly help: string;
}

export function describeProperties(): PropertyDescription[] {
  return Object.entries(properties).map(([name, property]) => {
    const inMemory = memoryDefaultOf(property);
    return {
      name,
      kind: property.kind,
      values: describeValues(property),
      default: describeValue(property, property.default),
      memoryDefault: inMemory === property.default ? undefined : describeValue(property, inMemory),
      help: property.help,
    };
  });
}

function describeValues(property: Property): string {
  if (property.kind === 'fraction') return '0 to 1';
  if (property.kind === 'text') return property.values;
  if (property.kind !== 'whole number')
    return property.choices.map((choice) => choice || 'empty').join(' | ');
  const { min, max } = property;
  return max === UNLIMITED ? `from ${min}` : `${min} to ${max}`;
}

const sizeUnits: readonly (readonly [string, number])[] = [
  ['GiB', 1024 * MIB],
  ['MiB', MIB],
  ['KiB', KIB],
];
const timeUnits: readonly (readonly [string, number])[] = [
  ['days', DAY_MS],
  ['hours', HOUR_MS],
];

/** Formats a value, and adds it in a larger unit if that is easier to read: `86400000 (24 hours)`. */
function describeValue(property: Property, value: number | string): string {
  if (property.kind !== 'whole number' || typeof value === 'string') return String(value);
  if (property.unlimited !== undefined && (value === -1 || value === UNLIMITED)) {
    return value === -1 ? `-1 (${property.unlimited})` : property.unlimited;
  }
  const units = property.unit === 'bytes' ? sizeUnits : property.unit === 'ms' ? timeUnits : [];
  const unit = units.find(([, size]) => value > size && value % size === 0);
  return unit === undefined ? String(value) : `${value} (${value / unit[1]} ${unit[0]})`;
}
