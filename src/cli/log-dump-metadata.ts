// Prints the files of a metadata voter: the entries of its log, snapshots, and the small files beside them.
import { isUtf8 } from 'node:buffer';
import { crc32c } from '../../native-free/crc32c/index.ts';
import { isProposal } from '../engine/core/raft/index.ts';
import {
  batchBytes,
  CorruptBatchError,
  CRC_FROM,
  checkBatch,
  readBaseOffset,
  readCrc,
  readLeaderEpoch,
  UnsupportedCompressionError,
} from '../engine/log/batch/record-batch.ts';
import { readRecords } from '../engine/log/batch/record-batch-reader.ts';
import { decodeChecked } from '../engine/log/quorum-store.ts';
import type { Output } from './output.ts';

/** A record or another value, as text and for JSON. */
interface Shown {
  readonly text: string;
  readonly value: unknown;
}

interface KeyedValue {
  readonly key: string;
  readonly value: Uint8Array;
}

/** The key of an entry: its kind and its term. */
const KEY = /^(data|urgent|noop|config) (\d+)$/;

const SECRETS: ReadonlySet<string> = new Set(['salt', 'storedKey', 'serverKey']);

const SNAPSHOT_NAME = /^(\d{20})-(\d{10})\.checkpoint$/;

export function isSnapshotFile(name: string): boolean {
  return SNAPSHOT_NAME.test(name);
}

/** Whether the file has one line of text, and one with its checksum. */
export function isCheckedFile(name: string): boolean {
  return name === 'quorum-state' || name === 'voter-id';
}

/**
 * Prints the entry in a sound batch: kind and term, and a line for each metadata record. Returns false if it
 * is not an entry of Tidemark's: Kafka's metadata log has the same name.
 */
export function dumpEntry(bytes: Uint8Array, at: number, withRecords: boolean, output: Output): boolean {
  const [found, ...others] = valuesIn(bytes, at) ?? [];
  const [, kind, term] = KEY.exec(found?.key ?? '') ?? [];
  if (kind === undefined || others.length > 0) return false;
  const shown = linesOf(found.value);
  const index = readBaseOffset(bytes, at);
  const count = isProposal(kind) ? `  records ${shown.length}` : '';
  output.line(`  entry ${index}  ${kind}  term ${term}${count}`, {
    index,
    kind,
    term: Number(term),
    ...(withRecords && { content: shown.map(({ value }) => value) }),
  });
  if (withRecords) output.text(shown.map(({ text }) => `    ${text}`));
  return true;
}

/** Prints a snapshot. Returns false if the file is damaged. */
export function dumpSnapshot(name: string, bytes: Uint8Array, output: Output): boolean {
  const isSound =
    checkBatch(bytes, 0, bytes.length, bytes.length) === 0 &&
    batchBytes(bytes, 0) === bytes.length &&
    readCrc(bytes, 0) === crc32c(bytes.subarray(CRC_FROM));
  const place = isSound ? { index: readBaseOffset(bytes, 0), term: readLeaderEpoch(bytes, 0) } : undefined;
  const found = isSound ? valuesIn(bytes, 0) : undefined;
  // The checksum does not cover index and term. The file's name has them too, as the index plus one and the
  // term.
  const [, next, term] = SNAPSHOT_NAME.exec(name) ?? [];
  const isPlaced = place?.index === Number(next) - 1 && place.term === Number(term);
  if (found === undefined || place === undefined || !isPlaced) {
    const sentence =
      'The file is damaged, or not a snapshot of Tidemark: it should be a single batch whose CRC matches, with the entry and the term in its name.';
    output.line(sentence, { damage: sentence });
    return false;
  }
  output.line(`snapshot of entry ${place.index}  term ${place.term}`, { snapshot: place });
  for (const { key, value } of found)
    for (const { text, value: content } of linesOf(value))
      output.line(`  ${key}  ${text}`, { [key]: content });
  return true;
}

/** Prints a file with a checksum. Returns false if it is damaged. */
export function dumpChecked(path: string, bytes: Uint8Array, output: Output): boolean {
  const line = decodeChecked(bytes);
  if (line === undefined) {
    const sentence = `${path} is damaged, or not written by Tidemark: its checksum does not match.`;
    output.line(sentence, { damage: sentence });
    return false;
  }
  for (const { text, value } of linesOf(Buffer.from(line)))
    output.line(text, typeof value === 'object' && value !== null ? value : { value });
  return true;
}

/** Returns undefined if the batch's records cannot be decoded. */
function valuesIn(bytes: Uint8Array, at: number): KeyedValue[] | undefined {
  const found: KeyedValue[] = [];
  try {
    readRecords(bytes, at, at + batchBytes(bytes, at), (_offset, _timestamp, key, value) => {
      found.push({ key: Buffer.from(key ?? []).toString(), value: value ?? new Uint8Array(0) });
    });
    return found;
  } catch (error) {
    if (error instanceof CorruptBatchError || error instanceof UnsupportedCompressionError) return undefined;
    throw error;
  }
}

/** Returns one line for each record of a JSON list. Other values are printed as text, or as bytes. */
function linesOf(value: Uint8Array): Shown[] {
  if (value.length === 0) return [];
  if (!isUtf8(value)) {
    const hex = Buffer.from(value).toString('hex');
    return [{ text: `0x${hex}`, value: { base64: Buffer.from(value).toString('base64') } }];
  }
  const text = Buffer.from(value).toString();
  try {
    // The stored credentials are enough to guess passwords, so they are hidden.
    const parsed: unknown = JSON.parse(text, (name, each) => (SECRETS.has(name) ? 'hidden' : each));
    return [parsed].flat().map((each) => ({ text: JSON.stringify(each), value: each }));
  } catch {
    return [{ text, value: text }];
  }
}
