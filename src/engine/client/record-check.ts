import { isUint8Array } from 'node:util/types';
import { didYouMean } from '../common/did-you-mean.ts';
import { isPlainObject, show, TidemarkError } from '../common/errors.ts';
import { MAX_MESSAGE_BYTES, MAX_PARTITIONS_PER_TOPIC } from '../common/limits.ts';
import type { HeaderValueInput, ReadRecord, RecordInput } from '../common/types.ts';
import { singleRecordBatchBytes } from '../log/batch/record-batch-writer.ts';
import { requireTopicName } from './common-errors.ts';

/** More than a batch header and a record's own fields take. */
const OVERHEAD_BYTES = 128;

/** An upper bound of the bytes of a key or value: a UTF-16 unit takes at most three bytes as UTF-8. */
function bytesAtMost(data: Uint8Array | string | null | undefined, what: string): number {
  if (data === null || data === undefined) return 0;
  if (typeof data === 'string') return 3 * data.length;
  if (data instanceof Uint8Array || isUint8Array(data)) return data.length;
  const serializer = what === 'value' ? ', or create the producer with { value: json }' : '';
  throw new TidemarkError(
    'INVALID_RECORD',
    `A record's ${what} must be a Uint8Array, a string or null; got ${show(data)}. Encode it first, for example with JSON.stringify${serializer}.`,
  );
}

function headersAtMost(headers: RecordInput['headers']): number {
  if (headers === undefined) return 0;
  if (!Array.isArray(headers) && !isPlainObject(headers)) {
    throw new TidemarkError(
      'INVALID_RECORD',
      `A record's headers must be an object or an array of [name, value] pairs; got ${show(headers)}.`,
    );
  }
  let bytes = 0;
  for (const pair of Array.isArray(headers) ? headers : Object.entries(headers)) {
    if (!Array.isArray(pair) || pair.length !== 2 || typeof pair[0] !== 'string') {
      throw new TidemarkError(
        'INVALID_RECORD',
        `A record's header must be a pair [name, value]; got ${show(pair)}.`,
      );
    }
    bytes += 10 + 3 * pair[0].length + bytesAtMost(pair[1], 'header value');
  }
  return bytes;
}

function ownBytes<T extends Uint8Array | string | null | undefined>(data: T): T | Uint8Array {
  return data === null || data === undefined || typeof data === 'string'
    ? data
    : Uint8Array.from(data as Uint8Array);
}

/** Copies a checked record that is written later. */
export function snapshotOf(record: RecordInput): RecordInput {
  const { key, value, headers, timestamp } = record;
  const pairs = headers === undefined ? [] : Array.isArray(headers) ? headers : Object.entries(headers);
  const own = pairs.map(([name, data]): [string, HeaderValueInput] => [name, ownBytes(data)]);
  const partition = chosenPartition(record);
  return { key: ownBytes(key), value: ownBytes(value), headers: headers && own, timestamp, partition };
}

/** What a topic requires of its records. */
export interface RecordRules {
  /** The topic's max.message.bytes, or less if this client cannot send as much. It bounds a whole batch. */
  readonly maxBytes: number;
  /** A compacted topic keeps the last record of each key. */
  readonly needsKey: boolean;
  readonly partitions: { readonly length: number };
}

/** The rules for checks that are possible before the topic is known. */
export const ANY_TOPIC: RecordRules = {
  maxBytes: MAX_MESSAGE_BYTES,
  needsKey: false,
  partitions: { length: MAX_PARTITIONS_PER_TOPIC },
};

const FIELDS = ['key', 'value', 'headers', 'timestamp', 'partition'];
/**
 * Further fields of a record that was read: it may be sent on as it is, and its key chooses the partition.
 */
const READ_FIELDS = ['topic', 'offset'];

/**
 * The partition that the caller wants. A record that was read has an offset, and its partition does not
 * count.
 */
export function chosenPartition(record: RecordInput<unknown>): number | undefined {
  const { partition } = record;
  return partition === undefined || (record as Partial<ReadRecord>).offset !== undefined
    ? undefined
    : partition;
}

/** Refuses unknown fields: the content of a misspelt one would be lost silently. */
export function checkFields(record: RecordInput<unknown>): void {
  for (const name in record) {
    // Comparisons instead of a list, because this runs for every field.
    if (name !== 'value' && name !== 'key' && name !== 'headers' && name !== 'timestamp')
      checkOtherField(record, name);
  }
}

function checkOtherField(record: RecordInput<unknown>, name: string): void {
  if (name === 'partition') return;
  if (READ_FIELDS.includes(name) && 'partition' in record && 'offset' in record) return;
  throw new TidemarkError(
    'INVALID_RECORD',
    `A record has no field '${name}'.${didYouMean(name, FIELDS)} Known: ${FIELDS.join(', ')}.`,
  );
}

function refuseForeign(record: unknown): never {
  const advice = Array.isArray(record) ? ' Use sendBatch for several records.' : '';
  throw new TidemarkError(
    'INVALID_RECORD',
    `A record must be an object, such as { value: 'text' }; got ${show(record)}.${advice}`,
  );
}

function checkPartition(record: RecordInput, partitions: number): void {
  const partition = chosenPartition(record);
  if (partition === undefined) return;
  if (!Number.isInteger(partition) || partition < 0) {
    throw new TidemarkError(
      'INVALID_RECORD',
      `A record's partition must be a whole number from 0; got ${show(partition)}. Leave it out to let the key choose.`,
    );
  }
  if (partition < partitions) return;
  throw new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `The topic has no partition ${partition}: it has ${partitions}, numbered from 0.`,
  );
}

/**
 * Throws unless the record can be written to the topic. Listing all fields would add half to the cost of this
 * check, so it is done only if a field is missing here; callers also do it for the first record of each call,
 * with checkFields.
 */
export function checkRecord(record: RecordInput, { maxBytes, needsKey, partitions }: RecordRules): void {
  if (record === null || typeof record !== 'object' || Array.isArray(record) || isUint8Array(record))
    refuseForeign(record);
  const { key, value, headers, timestamp } = record;
  if (value === undefined) {
    // A Map or a Date would pass for an empty record.
    if (key === undefined && !isPlainObject(record)) refuseForeign(record);
    checkFields(record);
  }
  if (record.partition !== undefined) checkPartition(record, partitions.length);
  if (needsKey && (key === undefined || key === null)) {
    throw new TidemarkError(
      'INVALID_RECORD',
      "The record needs a key, because the topic is compacted: it keeps the last record of each key. Give the record a key, or use a topic with cleanup.policy 'delete'.",
    );
  }
  const bytes =
    OVERHEAD_BYTES + bytesAtMost(key, 'key') + bytesAtMost(value, 'value') + headersAtMost(headers);
  if (timestamp !== undefined && !Number.isSafeInteger(timestamp)) {
    throw new TidemarkError(
      'INVALID_RECORD',
      `A record's timestamp must be a whole number of milliseconds since 1970; got ${show(timestamp)}.`,
    );
  }
  if (bytes <= maxBytes) return;
  const exact = singleRecordBatchBytes(key, value, headers);
  if (exact <= maxBytes) return;
  throw new TidemarkError(
    'MESSAGE_TOO_LARGE',
    `The record takes ${exact} bytes, more than the ${maxBytes} that the topic takes from this client. Split the record, or raise max.message.bytes, which counts up to ${MAX_MESSAGE_BYTES} here.`,
  );
}

/** Explains calls in the shape of other clients, which only JavaScript can make. */
export function refuseCall(method: 'send' | 'sendBatch', topic: unknown, surplus: unknown): never {
  const right =
    method === 'send' ? "send('orders', { key, value })" : "sendBatch('orders', [{ key, value }, ...])";
  if (isPlainObject(topic) && 'topic' in topic) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `${method} takes the topic first, and then what to send: ${right}. For an array of messages use sendBatch(topic, messages).`,
    );
  }
  requireTopicName(topic);
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${method} takes two arguments; the third was ${show(surplus)}. Key, headers, timestamp and partition are fields of a record: ${right}.`,
  );
}
