// The names of a partition's files, most of which are Kafka's.

import { Buffer } from 'node:buffer';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';

const OFFSET_DIGITS = 20;

/** The data directory and each broker's directory have a copy of this file. */
export const CLUSTER_FILE = 'cluster.json';

export const LOG_SUFFIX = '.log';
export const INDEX_SUFFIX = '.index';
export const TIME_INDEX_SUFFIX = '.timeindex';
/**
 * Lists the aborted transactions whose markers are in the segment. Most segments have no aborted transactions, and so
 * do not have this file.
 */
export const TRANSACTION_INDEX_SUFFIX = '.txnindex';
/** Holds the checksums of a segment's indexes. Kafka has no such file. */
export const SEAL_SUFFIX = '.seal';
/** The suffixes of all files that are built from a segment, and may be removed without loss. */
export const INDEX_SUFFIXES = [
  SEAL_SUFFIX,
  INDEX_SUFFIX,
  TIME_INDEX_SUFFIX,
  TRANSACTION_INDEX_SUFFIX,
] as const;
/** Holds the state of idempotent producers at the offset in its name. */
export const SNAPSHOT_SUFFIX = '.snapshot';
export const EPOCHS_FILE = 'leader-epoch-checkpoint';
/** Marks the repaired version of a segment, until it replaces the segment. */
export const REPAIRED_SUFFIX = '.repaired';

/** Marks a directory that is removed in the background: that of a deleted partition, or one with removed files. */
export const REMOVED_SUFFIX = '-delete';

/** Marks a directory with hard links to the segments that a backup is copying. */
export const BACKUP_LINKS_SUFFIX = '.backup-links';

export function brokerName(id: number): string {
  return `broker-${id}`;
}

/**
 * How much of a topic's name goes into a directory name. File systems allow 255 bytes, and the partition number and the
 * topic id must fit too.
 */
const MAX_TOPIC_PREFIX_LENGTH = 200;

/**
 * Returns the name of a log's directory. It has the topic's id, so a topic that is created again shares neither files
 * nor checkpoints with the deleted one.
 */
export function partitionDirectory(
  { topic, partition }: { readonly topic: string; readonly partition: number },
  topicId: string,
): string {
  return `${topic.slice(0, MAX_TOPIC_PREFIX_LENGTH)}-${partition}.${topicId}`;
}

/** Returns the partition whose directory has this name, or undefined for other names. */
export function partitionOf(name: string): { topicId: string; partition: number } | undefined {
  const [, partition, topicId] = /-(\d+)\.([\w-]{22})$/.exec(name) ?? [];
  return topicId === undefined ? undefined : { topicId, partition: Number(partition) };
}

/** The stamp seed of the metadata log, which has no topic id. */
export const METADATA_SEED = 0x6d657461;

/**
 * Returns the seed of a log's stamps. `path` may name the log's directory, a file in that directory, or one of the
 * log's files in `corrupt/`.
 */
export function stampSeedOf(path: string): number {
  const [, partitionAndId] = /.*-(\d+\.[\w-]{22})(?:$|[/.])/.exec(path) ?? [];
  return partitionAndId === undefined ? METADATA_SEED : crc32cByTable(Buffer.from(partitionAndId)) | 0 || 1;
}

/** Returns the directories of partitions in a listing of a broker's directory. */
export function partitionDirectoriesIn(names: readonly string[]): string[] {
  return names.flatMap((name) => (name.endsWith('/') ? name.slice(0, -1) : [])).filter(partitionOf);
}

/** Returns the name of a segment's file: its base offset in twenty digits, so that names sort by offset. */
export function segmentFile(baseOffset: number, suffix: string): string {
  return `${String(baseOffset).padStart(OFFSET_DIGITS, '0')}${suffix}`;
}

export function segmentPath(directory: string, baseOffset: number, suffix: string): string {
  return `${directory}/${segmentFile(baseOffset, suffix)}`;
}

/**
 * Returns the path of a log's start file, whose name holds the log's start offset. The file is empty, so corrupt
 * contents cannot change that offset.
 */
export function startPath(directory: string, start: number): string {
  return `${directory}/start-${start}`;
}

/**
 * Returns the offsets in the names of start files, the highest first. A log has only one start file, unless someone
 * copied files into its directory.
 */
export function startsIn(names: Iterable<string>): number[] {
  const digits = [...names].flatMap((name) => /^start-(0|[1-9]\d*)$/.exec(name)?.[1] ?? []);
  return digits.map(Number).sort((one, other) => other - one);
}

/** Returns the parent directory of a path on a Disk. The disk's root directory is ''. */
export function parentOf(path: string): string {
  return path.slice(0, Math.max(0, path.lastIndexOf('/')));
}

export function nameOf(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1);
}

/** Returns the base offset in the name of a segment's file, or undefined for other names. */
export function baseOffsetOf(name: string, suffix: string): number | undefined {
  if (name.length !== OFFSET_DIGITS + suffix.length || !name.endsWith(suffix)) return undefined;
  const digits = name.slice(0, OFFSET_DIGITS);
  const offset = Number(digits);
  return /^\d+$/.test(digits) && Number.isSafeInteger(offset) ? offset : undefined;
}

/** Returns the base offsets in the names that have this suffix, ascending. */
export function baseOffsetsIn(names: Iterable<string>, suffix: string): number[] {
  const found = [...names].map((name) => baseOffsetOf(name, suffix));
  return found.filter((base) => base !== undefined).sort((one, other) => one - other);
}
