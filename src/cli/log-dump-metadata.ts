// Dumps the files of a metadata voter: log entries, snapshots, `quorum-state` and `voter-id`.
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
} from '../engine/log/batch/record-batch.ts';
import { readRecords } from '../engine/log/batch/record-batch-reader.ts';
import { decodeChecked } from '../engine/log/files/checkpoint-files.ts';
import { SEAL_SUFFIX } from '../engine/log/files/file-names.ts';
import { CLOSED_LOGS_FILE } from '../engine/log/files/logs-checkpoint.ts';
import type { Output } from './output.ts';

interface Line {
  readonly text: string;
  readonly value: unknown;
}

interface KeyedValue {
  readonly key: string;
  readonly value: Uint8Array;
}

/** Matches the record key of a Raft entry: the entry's kind, its term, and optionally how far the log was synced. */
const KEY = /^(data|urgent|noop|config) (\d+)(?: \d+)?$/;

const SECRETS: ReadonlySet<string> = new Set(['salt', 'storedKey', 'serverKey']);

const SNAPSHOT_NAME = /^(\d{20})-(\d{10})\.checkpoint$/;

export function isSnapshotFile(name: string): boolean {
  return SNAPSHOT_NAME.test(name);
}

/** Whether a file with this name consists of a line of text, followed by a line with the checksum of that text. */
export function isChecksummedFile(name: string): boolean {
  return ['quorum-state', 'voter-id', CLOSED_LOGS_FILE].includes(name) || name.endsWith(SEAL_SUFFIX);
}

/**
 * Prints the Raft entry in a valid batch: its kind and term, and with `withRecords` a line for each metadata record.
 * Returns false if the batch is not an entry of Tidemark. That happens with Apache Kafka's metadata log, whose
 * directory has the same name.
 */
export function dumpEntry(bytes: Uint8Array, at: number, withRecords: boolean, output: Output): boolean {
  const [found, ...others] = valuesIn(bytes, at) ?? [];
  const [, kind, term] = KEY.exec(found?.key ?? '') ?? [];
  if (kind === undefined || others.length > 0) return false;
  const lines = linesOf(found.value);
  const index = readBaseOffset(bytes, at);
  const count = isProposal(kind) ? `  records ${lines.length}` : '';
  output.line(`  entry ${index}  ${kind}  term ${term}${count}`, {
    index,
    kind,
    term: Number(term),
    ...(withRecords && { content: lines.map(({ value }) => value) }),
  });
  if (withRecords) output.text(lines.map(({ text }) => `    ${text}`));
  return true;
}

/** Prints a snapshot of the metadata. Returns false if the file is corrupt. */
export function dumpSnapshot(name: string, bytes: Uint8Array, output: Output): boolean {
  const isValid =
    checkBatch(bytes, 0, bytes.length, bytes.length) === 0 &&
    batchBytes(bytes, 0) === bytes.length &&
    readCrc(bytes, 0) === crc32c(bytes.subarray(CRC_FROM));
  const position = isValid ? { index: readBaseOffset(bytes, 0), term: readLeaderEpoch(bytes, 0) } : undefined;
  const found = isValid ? valuesIn(bytes, 0) : undefined;
  // The CRC does not cover the snapshot's index and term, so check them against the file name. The name consists of
  // index + 1 and the term.
  const [, next, term] = SNAPSHOT_NAME.exec(name) ?? [];
  const matchesName = position?.index === Number(next) - 1 && position.term === Number(term);
  if (found === undefined || position === undefined || !matchesName) {
    return output.corrupt(
      'The file is corrupt, or not a Tidemark snapshot: expected a single batch with a valid CRC, whose index and term match the file name.',
    );
  }
  output.line(`snapshot of entry ${position.index}  term ${position.term}`, { snapshot: position });
  for (const { key, value } of found)
    for (const { text, value: content } of linesOf(value))
      output.line(`  ${key}  ${text}`, { [key]: content });
  return true;
}

/** Prints the text of a file that isChecksummedFile() accepts. Returns false if the file is corrupt. */
export function dumpChecksummed(path: string, bytes: Uint8Array, output: Output): boolean {
  const line = decodeChecked(bytes);
  if (line === undefined) {
    return output.corrupt(`${path} is corrupt, or not written by Tidemark: its checksum does not match.`);
  }
  for (const { text, value } of linesOf(Buffer.from(line)))
    output.line(text, typeof value === 'object' && value !== null ? value : { value });
  return true;
}

/** Returns the key and value of each record in a batch, or undefined if the records cannot be decoded. */
function valuesIn(bytes: Uint8Array, at: number): KeyedValue[] | undefined {
  const found: KeyedValue[] = [];
  try {
    readRecords(bytes, at, at + batchBytes(bytes, at), (_offset, _timestamp, key, value) => {
      found.push({ key: Buffer.from(key ?? []).toString(), value: value ?? new Uint8Array(0) });
    });
    return found;
  } catch (error) {
    if (error instanceof CorruptBatchError) return undefined;
    throw error;
  }
}

/** Formats a value for printing. A JSON array gets a line per element, and any other value one line of text or hex. */
function linesOf(value: Uint8Array): Line[] {
  if (value.length === 0) return [];
  if (!isUtf8(value)) {
    const hex = Buffer.from(value).toString('hex');
    return [{ text: `0x${hex}`, value: { base64: Buffer.from(value).toString('base64') } }];
  }
  const text = Buffer.from(value).toString();
  try {
    // Stored credentials allow offline password guessing, so they are hidden.
    const parsed: unknown = JSON.parse(text, (name, each) => (SECRETS.has(name) ? 'hidden' : each));
    return [parsed].flat().map((each) => ({ text: JSON.stringify(each), value: each }));
  } catch {
    return [{ text, value: text }];
  }
}
