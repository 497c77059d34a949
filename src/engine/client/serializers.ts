import { Buffer } from 'node:buffer';
import { isMap, isSet, isUint8Array } from 'node:util/types';
import { argumentError, messageOfThrown, show, TidemarkError } from '../common/errors.ts';
import type { RecordInput } from '../common/types.ts';
import { checkJson, notPromise, rejectJsonDataLoss } from './json-loss.ts';
import { checkFields } from './record-check.ts';

/** Converts application values to record values and back. Producers write null unchanged, as a tombstone. */
export interface Serializer<T> {
  encode(value: T): Uint8Array | string | null;
  /** The bytes are null for a tombstone. */
  decode(bytes: Buffer | null): T;
}

/**
 * Serializes values as JSON. A tombstone is read as null, so use a type such as `Order | null` if the topic
 * has tombstones.
 */
// biome-ignore lint/suspicious/noExplicitAny: the producer or consumer that uses it names the type.
export const json: Serializer<any> = {
  encode(value) {
    if (isUint8Array(value)) throw new TypeError('Bytes are not JSON. Use a producer without a serializer.');
    if (isMap(value) || isSet(value)) throw new TypeError(`JSON turns ${show(value)} into {}. Use an array`);
    const encoded = JSON.stringify(notPromise(value));
    if (encoded === undefined) throw new TypeError(`JSON cannot represent ${show(value)}.`);
    return checkJson('value', value, encoded, rejectJsonDataLoss);
  },
  decode: (bytes) => (bytes === null ? null : JSON.parse(bytes.toString())),
};

/** Serializes strings as UTF-8. A tombstone is read as null. */
export const text: Serializer<string | null> = {
  encode(value) {
    if (typeof value === 'string' || value === null) return value;
    throw new TypeError(`The value must be a string; got ${show(value)}.`);
  },
  decode: (bytes) => (bytes === null ? null : bytes.toString()),
};

/** The halves of a serializer that producers and consumers use. */
export type ValueEncoder<T> = Pick<Serializer<T>, 'encode'>;
export type ValueDecoder<T> = Pick<Serializer<T>, 'decode'>;

/** Validates the `value` option. A producer needs only encode(), and a consumer only decode(). */
export function requireSerializer(value: unknown, method: keyof Serializer<unknown>): void {
  if (value === undefined || typeof (value as Partial<Serializer<unknown>> | null)?.[method] === 'function')
    return;
  throw argumentError('The option value must be a serializer, such as json or text', value);
}

/** Returns the record with its value encoded. `index` is its position in a sendBatch() call. */
export function encodeValue<T>(
  encoder: ValueEncoder<T>,
  topic: string,
  record: RecordInput<T>,
  index?: number,
): RecordInput {
  // If `record` is not a record at all, return it unchanged. checkRecord() rejects it later.
  const value = record?.value;
  if (value === undefined || value === null) return record as RecordInput;
  const { key, headers, timestamp, partition } = record;
  checkFields(record);
  try {
    const encoded = encode(encoder, value);
    // In sendBatch(), copy the bytes. All values are encoded before any is appended, and a serializer may reuse its
    // buffer for the next value.
    const isShared = index !== undefined && isUint8Array(encoded);
    return { key, value: isShared ? Buffer.from(encoded) : encoded, headers, timestamp, partition };
  } catch (cause) {
    const which = index === undefined ? 'the record' : `record ${index} of the call`;
    const name = key === undefined || key === null ? '' : ` with key ${show(key)}`;
    // Keep only the first line of the message, without its full stop. Some messages of Node.js have several lines.
    const [reason] = messageOfThrown(cause).split(/\.?(?:\n|$)/, 1);
    throw new TidemarkError(
      'INVALID_RECORD',
      `The value of ${which}${name} for topic '${topic}' could not be encoded: ${reason}.`,
      { cause },
    );
  }
}

function encode<T>(encoder: ValueEncoder<T>, value: T): Uint8Array | string | null {
  const encoded = encoder.encode(value);
  if (encoded === null || typeof encoded === 'string' || isUint8Array(encoded)) return encoded;
  throw new TypeError(`encode() must return a string, a Uint8Array or null; it returned ${show(encoded)}.`);
}
