// The two files in which a broker describes its logs. Each is a line of JSON, and a line with its CRC-32C.
//
//   logs-checkpoint          what each log is known to hold, written every few seconds:
//                            {"version":1,"directoryId":"…","boot":"…","logs":[["orders-0.…",100,1000,7,100,0]]}
//   closed-logs-checkpoint   marks a clean shutdown, and lets the next start resume the logs without opening them
import type { Buffer } from 'node:buffer';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import {
  decodeChecked,
  type EpochStart,
  encodeChecked,
  newerVersionError,
  readChecked,
  readIfReadable,
  requireChecked,
} from './checkpoint-files.ts';
import type { Disk } from './disk.ts';

export const LOGS_CHECKPOINT_FILE = 'logs-checkpoint';
export const CLOSED_LOGS_FILE = 'closed-logs-checkpoint';

const VERSION = 1;

/**
 * What a log is known to hold. The log was synced at least up to `start`, `end` and `recoveryPoint`. If it ends below
 * any of these three offsets, it has lost records.
 */
export interface LogCheckpoint {
  /** The log's start offset as of its last sync. Retention may have raised the start since. */
  readonly start: number;
  /** The batches below this offset are committed. */
  readonly end: number;
  /** The leader epoch of the batch before `end`, or -1 if it is unknown. */
  readonly epoch: number;
  /** The segments below this offset have their indexes, and need no scan. */
  readonly recoveryPoint: number;
  /** Below this offset, each key of a compacted log occurs at most once. */
  readonly cleanedTo: number;
}

export const NO_CHECKPOINT: LogCheckpoint = { start: 0, end: 0, epoch: -1, recoveryPoint: 0, cleanedTo: 0 };

/** Returns the offset up to which the log was synced, according to its checkpoint. A shorter log has lost records. */
export function syncedEndOf({ start, end, recoveryPoint }: LogCheckpoint = NO_CHECKPOINT): number {
  return Math.max(start, end, recoveryPoint);
}

/** Returns a checkpoint that still holds once its log has dropped the batches from `offset` on. */
export function loweredTo(offset: number, checkpoint: LogCheckpoint): LogCheckpoint {
  return {
    start: Math.min(checkpoint.start, offset),
    end: Math.min(checkpoint.end, offset),
    epoch: checkpoint.end > offset ? -1 : checkpoint.epoch,
    recoveryPoint: Math.min(checkpoint.recoveryPoint, offset),
    cleanedTo: Math.min(checkpoint.cleanedTo, offset),
  };
}

export interface LogsCheckpoint {
  /** A second copy of the id in `meta.properties`. */
  readonly directoryId: string;
  /**
   * The boot id of the machine at the time when all logs were recovered. If the machine still has this boot id, there
   * was no power failure since, so even unsynced writes have survived.
   */
  readonly boot?: string | undefined;
  /** Keyed by the name of the log's directory. */
  readonly logs: Map<string, LogCheckpoint>;
}

export function encodeLogsCheckpoint({ directoryId, boot, logs }: LogsCheckpoint): Buffer {
  const rows = [...logs].map(([name, log]) => [
    name,
    log.start,
    log.end,
    log.epoch,
    log.recoveryPoint,
    log.cleanedTo,
  ]);
  return encodeChecked(JSON.stringify({ version: VERSION, directoryId, boot, logs: rows }));
}

/** Throws a CheckpointError. */
export function decodeLogsCheckpoint(path: string, bytes: Uint8Array): LogsCheckpoint {
  const { version, directoryId, boot, logs: rows } = JSON.parse(requireChecked(path, bytes));
  if (version !== VERSION) throw newerVersionError(path, version, VERSION);
  const logs = new Map<string, LogCheckpoint>();
  for (const [name, start, end, epoch, recoveryPoint, cleanedTo] of rows)
    logs.set(name, { start, end, epoch, recoveryPoint, cleanedTo });
  return { directoryId, boot, logs };
}

/**
 * Returns the checkpoint of the log in `directory`, or undefined if the broker has no intact checkpoint of that log.
 */
export function readLogCheckpoint(disk: Disk, directory: string): LogCheckpoint | undefined {
  const bytes = readIfReadable(disk, LOGS_CHECKPOINT_FILE);
  if (bytes === undefined || decodeChecked(bytes) === undefined) return undefined;
  return decodeLogsCheckpoint(disk.locate(LOGS_CHECKPOINT_FILE), bytes).logs.get(directory);
}

export interface ClosedSegment {
  readonly baseOffset: number;
  readonly bytes: number;
  readonly nextOffset: number;
  /** The two timestamps are undefined if the broker had not read them when it closed the log. */
  readonly firstTimestamp?: number | undefined;
  readonly maxTimestamp?: number | undefined;
}

/** A closed log: everything is durable, and its files are indexed. */
export interface ClosedLog {
  readonly leo: number;
  readonly segments: readonly ClosedSegment[];
  readonly epochs: readonly EpochStart[];
}

/** Identifies the state of some files: while their fingerprint is the same, they are unchanged. */
export type Fingerprint = readonly number[];

export interface NamedClosedLog extends ClosedLog {
  /** The partition's directory, relative to the broker's. */
  readonly directory: string;
  readonly fingerprint: Fingerprint;
}

/** `checkpoint` is the encoded `logs-checkpoint` of the same shutdown. */
export function encodeClosedLogs(logs: readonly NamedClosedLog[], checkpoint: Uint8Array): Buffer {
  return encodeChecked(JSON.stringify({ version: VERSION, checkpointCrc: crc32cByTable(checkpoint), logs }));
}

/** Returns undefined if the file is missing or corrupt, or was written with another `logs-checkpoint`. */
export function readClosedLogs(disk: Disk, checkpoint: Uint8Array): NamedClosedLog[] | undefined {
  const { version, checkpointCrc, logs } = JSON.parse(readChecked(disk, CLOSED_LOGS_FILE) ?? '{}');
  return version === VERSION && checkpointCrc === crc32cByTable(checkpoint) ? logs : undefined;
}
