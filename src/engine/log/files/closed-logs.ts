// `closed-logs-checkpoint`: the state of each log at the broker's clean shutdown. The next start reuses it
// for every log whose files are unchanged, and opens those files only when they are needed. Kafka has no such
// file. It only saves time, so a corrupt one counts as missing.
//
//   | version | CRC-32C of the lines that follow | as JSON, with a newline
//   | a log, as JSON                             | a line each
import { Buffer } from 'node:buffer';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import type { EpochStart } from './checkpoint-files.ts';

const VERSION = 1;
const NEWLINE = 10;

export interface ClosedSegment {
  readonly baseOffset: number;
  readonly bytes: number;
  readonly nextOffset: number;
  /** Undefined if the last run had not read the timestamps. */
  readonly firstTimestamp?: number | undefined;
  readonly maxTimestamp?: number | undefined;
}

/** A closed log: everything is durable, and its files are trimmed and indexed. */
export interface ClosedLog {
  readonly leo: number;
  readonly segments: readonly ClosedSegment[];
  readonly epochs: readonly EpochStart[];
  /** The paths of spare files, relative to the broker's directory. */
  readonly spares: readonly string[];
}

/** Identifies the state of some files: while their stamp is the same, they are unchanged. */
export type FileStamp = readonly number[];

export interface NamedClosedLog extends ClosedLog {
  /** The partition's directory, relative to the broker's. */
  readonly directory: string;
  readonly topicId: string;
  readonly stamp: FileStamp;
}

export function encodeClosedLogs(logs: readonly NamedClosedLog[]): Buffer {
  const lines = Buffer.from(logs.map((log) => `${JSON.stringify(log)}\n`).join(''));
  const head = { version: VERSION, crc32c: crc32cByTable(lines, 0) };
  return Buffer.concat([Buffer.from(`${JSON.stringify(head)}\n`), lines]);
}

/** Returns an empty list if the file is corrupt or has another version. */
export function decodeClosedLogs(bytes: Buffer): NamedClosedLog[] {
  const lines = bytes.subarray(bytes.indexOf(NEWLINE) + 1);
  const head = `{"version":${VERSION},"crc32c":${crc32cByTable(lines, 0)}}\n`;
  if (bytes.length - lines.length !== head.length || !bytes.toString('latin1').startsWith(head)) return [];
  return lines
    .toString()
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line) as NamedClosedLog);
}
