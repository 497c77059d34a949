// What an error means for a batch: whether it is sent again, whether it may be written, and what the caller
// is told.
import { type ErrorCode, TidemarkError } from '../common/errors.ts';
import type { PartitionInfo } from '../common/types.ts';
import { lacksRight } from './common-errors.ts';

/** Errors that can pass: with another leader, with a replica that returns, with room, or with time. */
const RETRIED: ReadonlySet<ErrorCode> = new Set([
  'BROKER_FAILED',
  'FENCED_LEADER_EPOCH',
  'INVALID_PRODUCER_EPOCH',
  'KAFKA_STORAGE_ERROR',
  'LEADER_NOT_AVAILABLE',
  'NOT_ENOUGH_REPLICAS',
  'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
  'NOT_LEADER_OR_FOLLOWER',
  'OUT_OF_ORDER_SEQUENCE_NUMBER',
  'REQUEST_TIMED_OUT',
  'UNKNOWN_LEADER_EPOCH',
  'UNKNOWN_PRODUCER_ID',
  'UNKNOWN_TOPIC_OR_PARTITION',
]);

/** Errors of a partition for which the batch does not continue the producer's sequence. */
const OUT_OF_SEQUENCE: ReadonlySet<ErrorCode> = new Set([
  'INVALID_PRODUCER_EPOCH',
  'OUT_OF_ORDER_SEQUENCE_NUMBER',
  'UNKNOWN_PRODUCER_ID',
]);

/**
 * Errors of a batch that was refused before the append: this attempt wrote nothing. Earlier ones may have.
 */
const REFUSED: ReadonlySet<ErrorCode> = new Set([
  ...OUT_OF_SEQUENCE,
  'CORRUPT_MESSAGE',
  'FENCED_LEADER_EPOCH',
  'INVALID_RECORD',
  'INVALID_TXN_STATE',
  'MESSAGE_TOO_LARGE',
  'NOT_ENOUGH_REPLICAS',
  'TOPIC_AUTHORIZATION_FAILED',
  'UNKNOWN_LEADER_EPOCH',
  'UNSUPPORTED_COMPRESSION_TYPE',
]);

export function isRetried(code: ErrorCode): boolean {
  return RETRIED.has(code);
}

export function isSequenceError(code: ErrorCode): boolean {
  return OUT_OF_SEQUENCE.has(code);
}

export function isRefusal(code: ErrorCode): boolean {
  return REFUSED.has(code);
}

/** A topic may ask for more replicas in sync than it has. Then no send with acks 'all' can ever succeed. */
export function isHopeless(code: ErrorCode, { replicas }: PartitionInfo, minInSync: number): boolean {
  return code === 'NOT_ENOUGH_REPLICAS' && minInSync > replicas.length;
}

/** What `undelivered` uses of a batch. */
interface Undelivered {
  readonly mayBeWritten: boolean;
  readonly sentTo: PartitionInfo | undefined;
}

/** The error of a batch that is given up: the last error, and whether the records may be written. */
export function undelivered(
  { mayBeWritten, sentTo }: Undelivered,
  last: TidemarkError | undefined,
  info: PartitionInfo,
  minInSync: number,
  afterMs: number | undefined,
): TidemarkError {
  const late = afterMs === undefined ? '' : `The records were not acknowledged within ${afterMs} ms. `;
  const known = last === undefined ? 'No broker has answered.' : reasonOf(last, sentTo ?? info, minInSync);
  const reason = info.failure !== undefined ? info.unavailable : known;
  const fate = mayBeWritten
    ? 'The records may be written; sending them again may write them twice.'
    : 'Nothing was written.';
  return new TidemarkError(last?.code ?? 'REQUEST_TIMED_OUT', `${late}${reason} ${fate}`, {
    cause: last?.cause ?? last,
  });
}

function reasonOf({ code, message }: TidemarkError, info: PartitionInfo, minInSync: number): string {
  const { topic, partition, replicas, leader } = info;
  const name = `Partition ${partition} of '${topic}'`;
  if (code === 'KAFKA_STORAGE_ERROR') return diskFailed(leader);
  if (code === 'TOPIC_AUTHORIZATION_FAILED') return lacksRight('write', topic);
  if (code === 'UNKNOWN_PRODUCER_ID') {
    return `${name} no longer knows this producer: it forgets one after producer.id.expiration.ms, or when too many others write to it.`;
  }
  if (isHopeless(code, info, minInSync)) {
    return `${name} has ${replicas.length} replicas, fewer than its min.insync.replicas of ${minInSync}, so acks 'all' can never succeed. Add replicas, lower min.insync.replicas, or send with acks 1.`;
  }
  if (code === 'NOT_ENOUGH_REPLICAS') {
    return `${name} has fewer replicas in sync than its min.insync.replicas of ${minInSync}; status() shows which brokers are missing.`;
  }
  return message;
}

export function diskFailed(broker: number): string {
  return `The disk of broker ${broker} has failed or is full; status() gives the reason. Fix it, then call cluster.startBroker(${broker}), unless the broker starts again by itself, as with openQueue().`;
}

const sentences: Partial<Record<ErrorCode, string>> = {
  NOT_ENOUGH_REPLICAS: 'Fewer replicas are in sync than min.insync.replicas requires.',
  NOT_ENOUGH_REPLICAS_AFTER_APPEND:
    'The leader has written the batch, but then too few replicas were left in sync to commit it.',
  MESSAGE_TOO_LARGE: "The batch is larger than the topic's max.message.bytes.",
  CORRUPT_MESSAGE: 'The broker rejected the batch: its bytes do not match its checksum or its header.',
  INVALID_RECORD:
    'The header of the batch does not match its records, or the topic is compacted and a record has no key.',
  INVALID_TXN_STATE:
    'The producer has begun a transaction in this partition, and the batch does not belong to it.',
  UNSUPPORTED_COMPRESSION_TYPE:
    'The topic is compacted, and compaction cannot read this codec. Use gzip, snappy, lz4 or none.',
  FENCED_LEADER_EPOCH: 'The partition has a newer leader epoch.',
  UNKNOWN_LEADER_EPOCH: 'The broker does not know yet that it leads the partition.',
  NOT_LEADER_OR_FOLLOWER: 'Another broker leads the partition now.',
  UNKNOWN_TOPIC_OR_PARTITION: 'The broker does not know the partition.',
  REQUEST_TIMED_OUT: 'The leader has written the batch, but not all in-sync replicas had it in time.',
  KAFKA_STORAGE_ERROR: 'The broker cannot use its disk.',
};

/** The error of a batch that a broker has refused, or could not commit. */
export function produceError(code: ErrorCode, reason?: string | null): TidemarkError {
  return new TidemarkError(code, sentences[code] ?? `The broker rejected the batch: ${reason ?? code}.`);
}
