// The JSON lines that `consume --json` prints and `produce --json` reads.
import { isUtf8 } from 'node:buffer';
import { parseExact, stringifyExact } from '../console/exact-json.ts';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import { isPlainObject, show } from '../engine/common/errors.ts';
import type { ReadRecord, RecordInput } from '../engine/common/types.ts';

/** The fields of a line. `produce` ignores `topic` and `offset`, and uses `partition` only with --keep-partitions. */
const FIELDS = ['topic', 'partition', 'offset', 'timestamp', 'key', 'value', 'headers'];

type Encoded = string | null | { readonly base64: string };

export function encodeRecord(record: ReadRecord): object {
  const { topic, partition, offset, timestamp, key, value, headers } = record;
  return {
    topic,
    partition,
    offset,
    timestamp,
    key: encode(key),
    value: encode(value),
    headers: headers.map(([name, each]) => [name, encode(each)]),
  };
}

function encode(bytes: Buffer | null): Encoded {
  if (bytes === null) return null;
  return isUtf8(bytes) ? bytes.toString() : { base64: bytes.toString('base64') };
}

/** Parses a line of JSON into a record. If the line is invalid, throws an Error that says why. */
export function decodeRecord(line: Buffer, keepsPartition = false): RecordInput {
  if (!isUtf8(line)) throw new Error('It is not UTF-8. Pass binary data as { "base64": "..." }.');
  const parsed = parseExact(line.toString());
  if (!isPlainObject(parsed)) throw new Error(`It must be an object, but is ${show(parsed)}.`);
  const unknown = Object.keys(parsed).find((name) => !FIELDS.includes(name));
  if (unknown !== undefined)
    throw new Error(
      `A record has no field '${unknown}'.${didYouMean(unknown, FIELDS)} Put the data into 'value'.`,
    );
  const { key, value, headers, timestamp, partition, offset } = parsed;
  if (key === undefined && value === undefined) throw new Error("It has neither 'key' nor 'value'.");
  // `consume` always prints an offset. So a line with a partition but no offset was written by someone who expects the
  // partition to be used. Do not ignore that partition silently.
  if (partition !== undefined && offset === undefined && !keepsPartition)
    throw new Error("It has a 'partition'. Pass --keep-partitions to write it there.");
  return {
    ...(keepsPartition && { partition: partition as number | undefined }),
    ...(key !== undefined && { key: decode(key) }),
    ...(value !== undefined && { value: decode(value) }),
    ...(headers !== undefined && { headers: decodeHeaders(headers) }),
    ...(timestamp !== undefined && { timestamp: JSON.parse(JSON.stringify(timestamp)) }),
  };
}

function decodeHeaders(headers: unknown): [string, Uint8Array | string | null][] {
  const entries = isPlainObject(headers) ? Object.entries(headers) : headers;
  if (!Array.isArray(entries)) throw new Error(`Its headers must be an object, but are ${show(headers)}.`);
  return entries.map(([name, value]) => [name, decode(value)]);
}

/** Decodes a key, a value or a header. Anything but a string, null or `{ base64 }` is serialized as JSON. */
function decode(value: unknown): Uint8Array | string | null {
  if (typeof value === 'string' && /\p{Surrogate}/u.test(value))
    throw new Error(`UTF-8 cannot encode the lone surrogate in ${show(value)}.`);
  if (value === null || typeof value === 'string') return value;
  if (!isPlainObject(value) || Object.keys(value).join() !== 'base64') return stringifyExact(value);
  // Buffer.from() silently skips invalid characters, so validate the input by encoding the bytes again.
  const bytes = Buffer.from(String(value.base64), 'base64');
  if (bytes.toString('base64') === value.base64) return bytes;
  throw new Error(`${show(value.base64)} is not padded base64.`);
}
