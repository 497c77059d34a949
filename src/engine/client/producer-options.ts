import { requireInteger, requireOneOf, requireOptions, TidemarkError } from '../common/errors.ts';
import {
  DEFAULT_BATCH_BYTES,
  DEFAULT_MAX_BLOCK_MS,
  DEFAULT_PRODUCER_BUFFER_BYTES,
  DEFAULT_REQUEST_TIMEOUT_MS,
  MAX_IDEMPOTENT_DELIVERY_MS,
  MAX_MESSAGE_BYTES,
} from '../common/limits.ts';
import type { Acks, Compression } from '../common/types.ts';
import { canCompress, ZSTD_MISSING } from '../log/batch/codecs.ts';
import { CODEC_NAMES, CODECS } from '../log/batch/record-batch.ts';
import { MAX_TIMEOUT_MS } from './argument-checks.ts';
import type { ValueEncoder } from './serializers.ts';

export interface ProducerOptions<V = Uint8Array | string> {
  /**
   * When a send is acknowledged:
   *
   * - 0: once the record is handed to the broker.
   * - 1: once the leader has appended the record.
   * - 'all' (default): once all in-sync replicas have the record.
   */
  readonly acks?: Acks;
  /**
   * The size at which a batch is sent. It is sent earlier if `lingerMs` has passed and its partition has no other batch
   * in flight.
   */
  readonly batchBytes?: number;
  /** How many bytes of unacknowledged records the producer buffers. Further sends wait for buffer space. */
  readonly bufferBytes?: number;
  /** How long a send may wait for buffer space before it fails with BUFFER_EXHAUSTED. */
  readonly maxBlockMs?: number;
  /** How long a record is retried before its send fails. Default: the cluster's deliveryTimeoutMs. */
  readonly deliveryTimeoutMs?: number;
  /**
   * How long the leader waits for a batch to be committed before it responds with REQUEST_TIMED_OUT. The
   * batch is then retried.
   */
  readonly requestTimeoutMs?: number;
  /**
   * Whether each record is written exactly once and in order, despite retries. Requires acks 'all'. Default: true with
   * acks 'all', and false otherwise.
   */
  readonly idempotent?: boolean;
  /** The compression codec. Default: 'none'. 'zstd' requires Node.js 22.15. */
  readonly compression?: Compression;
  /**
   * How long a batch that is not full waits for more records. Default: 0. Even with 0, a batch collects records until
   * the next microtask, or over TCP until the next setImmediate().
   */
  readonly lingerMs?: number;
  /**
   * A stable id for the producer's transactions. When a new producer starts to use the id, the previous producer is
   * fenced (it can no longer write), and its open transaction is aborted. By default there is no id, and the producer's
   * transactions may run concurrently.
   */
  readonly transactionalId?: string;
  /**
   * How long a transaction may stay open before it is aborted. While it is open, consumers of its partitions cannot
   * read past it. Default: 10,000.
   */
  readonly transactionTimeoutMs?: number;
  /** The serializer for values, for example `json`. */
  readonly value?: ValueEncoder<V>;
}

/** Validated producer options, with defaults applied. */
export interface SendSettings {
  /** 0, 1, or -1 for all, as in the Kafka protocol. */
  readonly acks: number;
  readonly isIdempotent: boolean;
  /** The codec's number in the batch attributes; 0 for none. */
  readonly codec: number;
  readonly lingerMs: number;
  readonly batchBytes: number;
  readonly bufferBytes: number;
  readonly maxBlockMs: number;
  readonly deliveryTimeoutMs: number;
  readonly requestTimeoutMs: number;
  /** Set if the records belong to transactions. */
  readonly transactionalId: string | null;
}

const ACKS_ON_THE_WIRE = { 0: 0, 1: 1, all: -1 } as const;

const OPTIONS = [
  'acks',
  'batchBytes',
  'bufferBytes',
  'maxBlockMs',
  'deliveryTimeoutMs',
  'requestTimeoutMs',
  'idempotent',
  'compression',
  'lingerMs',
  'transactionalId',
  'transactionTimeoutMs',
  'value',
];

export function settingsOf(options: ProducerOptions<never>, deliveryDefaultMs: number): SendSettings {
  requireOptions('producer options', options, OPTIONS);
  const { acks = 'all' } = options;
  requireOneOf('acks', acks, [0, 1, 'all'] as const);
  const { idempotent: isIdempotent = acks === 'all' } = options;
  requireOneOf('idempotent', isIdempotent, [true, false]);
  if (isIdempotent && acks !== 'all') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `An idempotent producer needs acks 'all'; got acks ${acks}. Leave idempotent out, or set it to false.`,
    );
  }
  // The cluster's default may exceed the maximum for an idempotent producer.
  const defaultMs = isIdempotent
    ? Math.min(deliveryDefaultMs, MAX_IDEMPOTENT_DELIVERY_MS)
    : deliveryDefaultMs;
  const { deliveryTimeoutMs = defaultMs, requestTimeoutMs = DEFAULT_REQUEST_TIMEOUT_MS } = options;
  requireInteger('deliveryTimeoutMs', deliveryTimeoutMs, 1);
  if (isIdempotent && deliveryTimeoutMs > MAX_IDEMPOTENT_DELIVERY_MS) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `deliveryTimeoutMs must be at most ${MAX_IDEMPOTENT_DELIVERY_MS} for an idempotent producer, because its state in the partitions may expire after that time; got ${deliveryTimeoutMs}. Lower it, or set idempotent to false.`,
    );
  }
  const { compression = 'none', lingerMs = 0 } = options;
  requireInteger('lingerMs', lingerMs, 0);
  if (lingerMs >= deliveryTimeoutMs) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `lingerMs must be less than deliveryTimeoutMs, which is ${deliveryTimeoutMs}; got ${lingerMs}.`,
    );
  }
  const { batchBytes = DEFAULT_BATCH_BYTES, bufferBytes = DEFAULT_PRODUCER_BUFFER_BYTES } = options;
  const { maxBlockMs = DEFAULT_MAX_BLOCK_MS } = options;
  requireInteger('batchBytes', batchBytes, 1, MAX_MESSAGE_BYTES);
  requireInteger('bufferBytes', bufferBytes, 1);
  return {
    acks: ACKS_ON_THE_WIRE[acks],
    isIdempotent,
    codec: codecOf(compression),
    lingerMs,
    // A batch must fit into the buffer, because the buffer admits a waiting batch only as a whole.
    batchBytes: Math.min(batchBytes, bufferBytes),
    bufferBytes,
    maxBlockMs: requireInteger('maxBlockMs', maxBlockMs, 0),
    deliveryTimeoutMs,
    requestTimeoutMs: requireInteger('requestTimeoutMs', requestTimeoutMs, 1, MAX_TIMEOUT_MS),
    transactionalId: null,
  };
}

/**
 * Returns the settings for a producer's transactions, which always use acks 'all'.
 *
 * @internal
 */
export function transactionSettings(settings: SendSettings, id: string, timeoutMs: number): SendSettings {
  const deliveryTimeoutMs = Math.min(settings.deliveryTimeoutMs, timeoutMs);
  const lingerMs = Math.min(settings.lingerMs, deliveryTimeoutMs - 1);
  return { ...settings, acks: -1, isIdempotent: true, deliveryTimeoutMs, lingerMs, transactionalId: id };
}

function codecOf(compression: Compression): number {
  requireOneOf('compression', compression, CODEC_NAMES);
  const codec = CODECS[compression];
  if (canCompress(codec)) return codec;
  throw new TidemarkError(
    'UNSUPPORTED_COMPRESSION_TYPE',
    `${ZSTD_MISSING} Use 'lz4', 'gzip' or 'snappy' instead.`,
  );
}
