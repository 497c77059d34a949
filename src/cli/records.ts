// The lines of stdin, and the JSON lines that `consume --json` prints and `produce --json` reads.
import { isUtf8 } from 'node:buffer';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import { isPlainObject, show } from '../engine/common/errors.ts';
import type { ReadRecord, RecordInput } from '../engine/common/types.ts';

const NEWLINE = 10;
const CARRIAGE_RETURN = 13;
/** `produce` ignores `topic` and `offset`, and uses `partition` only with --keep-partitions. */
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

/** Throws an Error that says what is wrong with the line. */
export function decodeRecord(line: string, keepsPartition = false): RecordInput {
  const parsed: unknown = JSON.parse(line);
  if (!isPlainObject(parsed)) throw new Error(`it must be an object, but is ${show(parsed)}`);
  const unknown = Object.keys(parsed).find((name) => !FIELDS.includes(name));
  if (unknown !== undefined)
    throw new Error(
      `a record has no field '${unknown}'.${didYouMean(unknown, FIELDS)} Put the data into 'value'`,
    );
  const { key, value, headers, timestamp, partition, offset } = parsed;
  if (key === undefined && value === undefined) throw new Error("it has neither 'key' nor 'value'");
  // A line with a partition but no offset is not from `consume`, so its author expects the partition to be used.
  if (partition !== undefined && offset === undefined && !keepsPartition)
    throw new Error("it has a 'partition'. Pass --keep-partitions to write it there");
  return {
    ...(keepsPartition && { partition: partition as number | undefined }),
    ...(key !== undefined && { key: decode(key) }),
    ...(value !== undefined && { value: decode(value) }),
    ...(headers !== undefined && { headers: decodeHeaders(headers) }),
    ...(timestamp !== undefined && { timestamp: timestamp as number }),
  };
}

function decodeHeaders(headers: unknown): [string, Uint8Array | string | null][] {
  const entries = isPlainObject(headers) ? Object.entries(headers) : headers;
  if (!Array.isArray(entries)) throw new Error(`its headers must be an object, but are ${show(headers)}`);
  return entries.map(([name, value]) => [name, decode(value)]);
}

/** Values other than strings, null and `{ base64 }` are serialized as JSON. */
function decode(value: unknown): Uint8Array | string | null {
  if (value === null || typeof value === 'string') return value;
  if (isPlainObject(value) && Object.keys(value).join() === 'base64')
    return Buffer.from(String(value.base64), 'base64');
  return JSON.stringify(value);
}

/** Yields the complete lines of each chunk, without line endings. */
export async function* linesOf(input: AsyncIterable<Buffer>): AsyncGenerator<Buffer[], void, undefined> {
  let rest: Buffer[] = [];
  for await (const chunk of input) {
    const lines: Buffer[] = [];
    let from = 0;
    for (let end = chunk.indexOf(NEWLINE); end !== -1; end = chunk.indexOf(NEWLINE, from)) {
      lines.push(withoutReturn(Buffer.concat([...rest, chunk.subarray(from, end)])));
      rest = [];
      from = end + 1;
    }
    if (from < chunk.length) rest.push(chunk.subarray(from));
    if (lines.length > 0) yield lines;
  }
  if (rest.length > 0) yield [withoutReturn(Buffer.concat(rest))];
}

function withoutReturn(line: Buffer): Buffer {
  return line.at(-1) === CARRIAGE_RETURN ? line.subarray(0, -1) : line;
}
