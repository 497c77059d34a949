import { isDate, isRegExp } from 'node:util/types';
import { checkIsolation, MAX_TIMEOUT_MS } from '../../engine/client/argument-checks.ts';
import { requireSerializer, type ValueDecoder } from '../../engine/client/serializers.ts';
import {
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import { MAX_READ_BYTES } from '../../engine/common/limits.ts';
import type { Isolation } from '../../engine/common/types.ts';
import { checkTopicName } from '../../engine/core/metadata/topic-name.ts';
import type { Assignor } from '../core/assignors/assignor.ts';
import { assignorsByName } from '../core/assignors/built-in.ts';
import type { StartPosition } from './types.ts';

export interface ConsumerOptions<V = Buffer | null> {
  /**
   * The consumer group. Its members share the partitions and commit their offsets. Without a group, the
   * consumer reads all partitions, starting at `from`.
   */
  readonly group?: string;
  /** Topic names or patterns. A topic that does not exist yet is read once it is created. */
  readonly topics: string | RegExp | readonly (string | RegExp)[];
  /**
   * Where to start in a partition that has no committed offset. Default: 'earliest'. Even with 'latest', a partition
   * that is created while this consumer is running is read from its first record.
   */
  readonly from?: 'earliest' | 'latest' | Date;
  /** Decodes the values, for example `json`. Default: values are Buffers. */
  readonly value?: ValueDecoder<V>;
  /** Makes this a static member, which keeps its partitions if it rejoins within the session timeout. */
  readonly instanceId?: string;
  readonly clientId?: string;
  /**
   * The supported assignors, in order of preference. All members of a group need one in common. Default:
   * cooperative-sticky.
   */
  readonly assignors?: readonly string[];
  /** The group removes a member that has sent no heartbeat for this long. */
  readonly sessionTimeoutMs?: number;
  /** How long a rebalance waits for the records that members are processing. */
  readonly rebalanceTimeoutMs?: number;
  /**
   * With false, a record is committed only once you pass it, or a later record of its partition, to commit(). Use that
   * if a loop or a stream buffers records. It requires a group. Default: true.
   */
  readonly autoCommit?: boolean;
  /** How often offsets are committed in the background. */
  readonly commitEveryMs?: number;
  /**
   * The maximum bytes per fetch from a partition. With prefetching, about three times as much is buffered per
   * partition.
   */
  readonly maxBytes?: number;
  /** Which transactional records are read. The default, 'read_committed', reads only committed transactions. */
  readonly isolation?: Isolation;
  /**
   * Skips batches that cannot be decoded, and emits a 'warning' for each. By default, the consumer does not read past
   * such a batch.
   */
  readonly skipUnreadable?: boolean;
  /** Closes the consumer when aborted. */
  readonly signal?: AbortSignal;
}

export interface CheckedConsumerOptions<V> {
  readonly group: string | undefined;
  readonly names: readonly string[];
  readonly patterns: readonly RegExp[];
  readonly from: StartPosition;
  readonly value: ValueDecoder<V> | undefined;
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly assignors: readonly Assignor[];
  readonly sessionTimeoutMs: number;
  readonly heartbeatIntervalMs: number;
  readonly rebalanceTimeoutMs: number;
  readonly autoCommit: boolean;
  readonly commitEveryMs: number;
  readonly maxBytes: number;
  readonly isolation: Isolation;
  readonly skipUnreadable: boolean;
  readonly signal: AbortSignal | undefined;
}

const OPTIONS = [
  'group',
  'topics',
  'from',
  'value',
  'instanceId',
  'clientId',
  'assignors',
  'sessionTimeoutMs',
  'rebalanceTimeoutMs',
  'autoCommit',
  'commitEveryMs',
  'maxBytes',
  'isolation',
  'skipUnreadable',
  'signal',
];

/** Hints for options that belong to other clients or to run(). */
const OPTION_HINTS = {
  fromBeginning: "Use from: 'earliest', which is the default.",
  concurrency: 'It is an option of run(handler, { concurrency }).',
  attempts: 'It is an option of run(handler, { attempts }).',
  retries: 'Use run(handler, { attempts }).',
  orderBy: 'It is an option of run(handler, { orderBy }).',
  onFailure: 'It is an option of run(handler, { onFailure }).',
};

/** The default timeouts. Kafka's are 45 s and 5 min, but a thread that sends no heartbeat for 10 s has hung. */
const SESSION_TIMEOUT_MS = 10_000;
const REBALANCE_TIMEOUT_MS = 60_000;
const COMMIT_INTERVAL_MS = 1_000;
const MAX_BYTES = 1 << 20;
const MAX_STRING_LENGTH = 1_000;
const HEARTBEATS_PER_SESSION = 5;
/**
 * The interval is short because members learn of a rebalance through heartbeats, which are cheap within one process.
 */
const MAX_HEARTBEAT_INTERVAL_MS = 250;

export function checkOptions<V>(options: ConsumerOptions<V>): CheckedConsumerOptions<V> {
  requireOptions('consumer options', options, OPTIONS, OPTION_HINTS);
  const { group, instanceId, clientId = 'tidemark', value, signal } = options;
  checkOptionalString('group', group);
  checkOptionalString('instanceId', instanceId);
  checkOptionalString('clientId', clientId);
  if (instanceId !== undefined && group === undefined)
    throw new TidemarkError('INVALID_ARGUMENT', 'instanceId identifies a member of a group: set group too.');
  const autoCommit = requireOneOf('autoCommit', options.autoCommit ?? true, [true, false]);
  if (!autoCommit && group === undefined)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'autoCommit: false needs a group to commit to: set group too.',
    );
  requireSerializer(value, 'decode');
  if (signal !== undefined && typeof signal?.addEventListener !== 'function') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `signal must be an AbortSignal, such as that of an AbortController; got ${show(signal)}.`,
    );
  }
  const { topics } = options;
  const requested = Array.isArray(topics) ? topics : [topics];
  if (requested.length === 0 || !requested.every((topic) => isName(topic) || isRegExp(topic))) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `topics must be the name of a topic, a pattern, or an array of them; got ${show(topics)}.`,
    );
  }
  for (const topic of requested) if (isName(topic)) checkTopicName(topic);
  const { assignors = ['cooperative-sticky'], sessionTimeoutMs = SESSION_TIMEOUT_MS } = options;
  if (!Array.isArray(assignors) || assignors.length === 0) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `assignors must be an array with at least one of ${[...assignorsByName.keys()].join(', ')}; got ${show(assignors)}.`,
    );
  }
  for (const name of assignors) requireOneOf('assignors', name, [...assignorsByName.keys()]);
  requireInteger('sessionTimeoutMs', sessionTimeoutMs, 100, 1_800_000);
  const { rebalanceTimeoutMs = REBALANCE_TIMEOUT_MS, commitEveryMs = COMMIT_INTERVAL_MS } = options;
  return {
    group,
    names: requested.filter(isName),
    patterns: requested.filter((topic) => isRegExp(topic)),
    from: startOf(options.from ?? 'earliest'),
    value,
    instanceId: instanceId ?? null,
    clientId,
    assignors: assignors.map((name) => assignorsByName.get(name) as Assignor),
    sessionTimeoutMs,
    heartbeatIntervalMs: Math.min(
      MAX_HEARTBEAT_INTERVAL_MS,
      Math.ceil(sessionTimeoutMs / HEARTBEATS_PER_SESSION),
    ),
    rebalanceTimeoutMs: requireInteger('rebalanceTimeoutMs', rebalanceTimeoutMs, 1, MAX_TIMEOUT_MS),
    autoCommit,
    commitEveryMs: requireInteger('commitEveryMs', commitEveryMs, 1, MAX_TIMEOUT_MS),
    maxBytes: Math.min(requireInteger('maxBytes', options.maxBytes ?? MAX_BYTES, 1), MAX_READ_BYTES),
    isolation: checkIsolation(options.isolation),
    skipUnreadable: requireOneOf('skipUnreadable', options.skipUnreadable ?? false, [true, false]),
    signal,
  };
}

/** Validates the position for seek(), which accepts an offset as well as the values of the `from` option. */
export function checkSeekPosition(to: unknown): StartPosition {
  if (typeof to === 'number' && Number.isSafeInteger(to) && to >= 0) return { offset: to };
  if (typeof to === 'string' || isDate(to)) return startOf(to);
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `seek goes to an offset of at least 0, to 'earliest', to 'latest' or to a Date; got ${show(to)}.`,
  );
}

function startOf(from: unknown): StartPosition {
  if (from === 'earliest' || from === 'latest') return from;
  if (isDate(from) && !Number.isNaN(from.getTime())) return { timestamp: from.getTime() };
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `from must be 'earliest', 'latest' or a Date; got ${show(from)}. To start at an offset, call seek.`,
  );
}

function isName(topic: unknown): topic is string {
  return typeof topic === 'string' && topic !== '';
}

function checkOptionalString(name: string, value: unknown): void {
  if (value === undefined || (isName(value) && value.length <= MAX_STRING_LENGTH)) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${name} must be a string of 1 to ${MAX_STRING_LENGTH} characters; got ${show(value)}.`,
  );
}
