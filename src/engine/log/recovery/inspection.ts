// Checks the files of a partition and of a broker for `tidemark log verify` and `tidemark log repair`,
// without changing them.

import { nextOffset, readBaseOffset, readLeaderEpoch, readRecordCount } from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import {
  CheckpointError,
  CLEAN_SHUTDOWN_FILE,
  CLEANER_OFFSETS_FILE,
  CLOSED_LOGS_FILE,
  decodeEpochs,
  decodeMetaProperties,
  decodeOffsets,
  decodePartitionMetadata,
  HIGH_WATERMARKS_FILE,
  hasDirectory,
  LOG_STARTS_FILE,
  META_PROPERTIES_FILE,
  PARTITION_METADATA_FILE,
  type PartitionOffset,
  RECOVERY_POINTS_FILE,
  readWhole,
} from '../files/checkpoint-files.ts';
import { decodeClosedLogs } from '../files/closed-logs.ts';
import type { Disk } from '../files/disk.ts';
import {
  baseOffsetOf,
  EPOCHS_FILE,
  INDEX_SUFFIX,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  partitionDirectory,
  SNAPSHOT_SUFFIX,
  segmentFile,
  TIME_INDEX_SUFFIX,
} from '../files/file-names.ts';
import { IndexCheck, type IndexFault } from '../segments/index-check.ts';
import { decodeProducers } from '../segments/producer-snapshot.ts';
import { type Damage, type WalkResult, walkSegment } from '../segments/segment-walk.ts';
import { knownEnd } from './known-log.ts';

/** Checkpoints that hold an offset which each log had reached. */
const END_FILES = [RECOVERY_POINTS_FILE, HIGH_WATERMARKS_FILE] as const;

export interface Problem {
  /** The file's path on the disk. */
  readonly file: string;
  /** Undefined if the problem concerns the whole file. */
  readonly position: number | undefined;
  readonly sentence: string;
}

export interface InspectedSegment extends WalkResult {
  readonly file: string;
  readonly baseOffset: number;
  readonly indexFaults: readonly IndexFault[];
}

export interface InspectedPartition {
  readonly directory: string;
  /** Whether the directory does not exist. */
  readonly isMissing: boolean;
  readonly gapsAllowed: boolean;
  /** The segments in the order of their offsets. */
  readonly segments: readonly InspectedSegment[];
  /** Whether the file of epochs exists, and cannot be read or does not match the batches. */
  readonly areEpochsDamaged: boolean;
  /** Indexes without a segment, and damaged snapshots of producers. They can be removed without loss. */
  readonly orphans: readonly Problem[];
  /** The base offset of the first segment that holds records. */
  readonly startOffset: number;
  /** The offset where the log had begun. If that is below `startOffset`, records are missing. */
  readonly knownStart: number;
  readonly endOffset: number;
  /** The offset that the log had reached. If that is above `endOffset`, records are missing. */
  readonly knownEnd: number;
  readonly problems: readonly Problem[];
}

export interface InspectionOptions {
  /** Whether the topic is, or was, compacted. */
  readonly gapsAllowed: boolean;
  /** The partition's epoch in the metadata: no batch can have a later one. Default: any may be right. */
  readonly leaderEpoch?: number | undefined;
  /** The base offset of the only segment to check. Default: all of them. */
  readonly segment?: number;
  /** Called every few megabytes, with the number of bytes since the last call. */
  readonly progress?: (bytes: number) => void;
}

/** Returns the base offsets of a partition's segments, ascending. */
export function segmentBases(disk: Disk, directory: string): number[] {
  const bases = disk.list(directory).map((name) => baseOffsetOf(name, LOG_SUFFIX));
  return bases.filter((base) => base !== undefined).sort((one, other) => one - other);
}

export function inspectPartition(
  disk: Disk,
  directory: string,
  options: InspectionOptions,
): InspectedPartition {
  if (!hasDirectory(disk, directory)) return missing(disk, directory, options);
  const problems: Problem[] = [];
  const epochs = decoded(disk, `${directory}/${EPOCHS_FILE}`, decodeEpochs, problems);
  decoded(disk, `${directory}/${PARTITION_METADATA_FILE}`, decodePartitionMetadata, problems);
  const areEpochsUnreadable = problems.some(({ file }) => file.endsWith(EPOCHS_FILE));
  const epochCheck = new EpochCheck(epochs ?? [], options.leaderEpoch);
  const { bases, startOffset, knownStart } = beginOf(disk, directory, options);
  if (knownStart < startOffset)
    problems.push({ file: directory, position: undefined, sentence: lateBy(startOffset, knownStart) });
  const wanted = bases.filter((base) => options.segment === undefined || base === options.segment);
  const segments = wanted.map((base) => {
    const following = bases[bases.indexOf(base) + 1];
    const segment = inspectSegment(disk, directory, base, following, options, epochCheck);
    for (const { position, sentence } of segment.damages) {
      problems.push({ file: segment.file, position, sentence });
    }
    for (const { kind, position, sentence } of segment.indexFaults) {
      const suffix = kind === 'offsets' ? INDEX_SUFFIX : TIME_INDEX_SUFFIX;
      const file = `${directory}/${segmentFile(base, suffix)}`;
      problems.push({ file, position, sentence: `The index is wrong: ${sentence}.` });
    }
    return segment;
  });
  // Damaged batches explain wrong epochs, which are then no problem of their own.
  const mismatch = segments.every(({ damages }) => damages.length === 0) ? epochCheck.mismatch : undefined;
  if (mismatch !== undefined)
    problems.push({ file: `${directory}/${EPOCHS_FILE}`, position: undefined, sentence: mismatch });
  // If all records were deleted, only the log's start is known.
  const endOffset = segments.at(-1)?.nextOffset ?? checkpointed(disk, LOG_STARTS_FILE, directory) ?? 0;
  const known = options.segment === undefined ? endKnownOf(disk, directory) : 0;
  if (endOffset < known)
    problems.push({ file: directory, position: undefined, sentence: shortOf(endOffset, known) });
  const orphans =
    options.segment === undefined ? [...orphansIn(disk, directory), ...badSnapshotsIn(disk, directory)] : [];
  problems.push(...orphans);
  const { gapsAllowed } = options;
  return {
    directory,
    isMissing: false,
    gapsAllowed,
    segments,
    areEpochsDamaged: areEpochsUnreadable || mismatch !== undefined,
    orphans,
    startOffset,
    knownStart,
    endOffset,
    knownEnd: known,
    problems,
  };
}

/** Describes a partition whose directory is missing. Only the broker's checkpoints still know of it. */
function missing(disk: Disk, directory: string, { gapsAllowed }: InspectionOptions): InspectedPartition {
  const endOffset = checkpointed(disk, LOG_STARTS_FILE, directory) ?? 0;
  const known = Math.max(endOffset, endKnownOf(disk, directory));
  return {
    directory,
    isMissing: true,
    gapsAllowed,
    segments: [],
    areEpochsDamaged: false,
    orphans: [],
    startOffset: endOffset,
    knownStart: endOffset,
    endOffset,
    knownEnd: known,
    problems: [{ file: directory, position: undefined, sentence: missingUpTo(known) }],
  };
}

export function missingUpTo(known: number): string {
  return `The directory is missing. Its log had reached offset ${known}.`;
}

function endKnownOf(disk: Disk, directory: string): number {
  const [recoveryPoint, highWatermark] = END_FILES.map((name) => checkpointed(disk, name, directory));
  return knownEnd(recoveryPoint, highWatermark);
}

/** Returns the partitions in a broker's checkpoints. */
export function knownPartitions(disk: Disk, broker: string): PartitionOffset[] {
  const found = new Map<string, PartitionOffset>();
  for (const name of END_FILES) {
    const path = broker === '' ? name : `${broker}/${name}`;
    for (const entry of decoded(disk, path, decodeOffsets, []) ?? [])
      found.set(partitionDirectory(entry.topic, entry.partition), entry);
  }
  return [...found.values()];
}

/**
 * Returns the segments of a log, and where it should begin. An empty first segment was created by a start
 * that had noticed that the first records are missing. In compacted logs gaps are normal, so nothing can be
 * said.
 */
function beginOf(
  disk: Disk,
  directory: string,
  { gapsAllowed, segment }: InspectionOptions,
): { bases: readonly number[]; startOffset: number; knownStart: number } {
  const bases = segmentBases(disk, directory);
  const [first = 0] = bases;
  if (gapsAllowed || segment !== undefined || bases.length === 0)
    return { bases, startOffset: first, knownStart: first };
  const file = disk.open(`${directory}/${segmentFile(first, LOG_SUFFIX)}`);
  const isHollow = file.size === 0 && bases.length > 1;
  file.close();
  if (isHollow) bases.shift();
  return { bases, startOffset: bases[0], knownStart: Math.min(first, cleanStart(disk, directory) ?? first) };
}

/**
 * Returns where a log began at the last clean end. Undefined if it has been used since, or if Kafka has
 * written it.
 */
function cleanStart(disk: Disk, directory: string): number | undefined {
  if (readWhole(disk, besides(directory, CLEAN_SHUTDOWN_FILE)) === undefined) return undefined;
  const closed = readWhole(disk, besides(directory, CLOSED_LOGS_FILE));
  const logs = closed === undefined ? [] : decodeClosedLogs(closed);
  const name = directory.slice(directory.lastIndexOf('/') + 1);
  return logs.find((log) => log.directory === name)?.segments[0]?.baseOffset;
}

export function lateBy(startOffset: number, known: number): string {
  return `The log begins at offset ${startOffset}, but had begun at ${known}: the records between are missing.`;
}

export function shortOf(endOffset: number, known: number): string {
  return `The log ends at offset ${endOffset}, but had reached offset ${known}: the records between are missing.`;
}

/** Returns the offset of a partition in one of the broker's checkpoints. */
function checkpointed(disk: Disk, name: string, directory: string): number | undefined {
  // inspectBrokerFiles() reports damage in this file.
  const offsets = decoded(disk, besides(directory, name), decodeOffsets, []) ?? [];
  return offsets.find((entry) => isOf(entry, directory))?.offset;
}

/** Returns the path of a broker's file, given the directory of one of its partitions. */
export function besides(directory: string, name: string): string {
  return `${directory.slice(0, directory.lastIndexOf('/') + 1)}${name}`;
}

/** Whether an entry of a checkpoint belongs to the partition in this directory. */
export function isOf({ topic, partition }: PartitionOffset, directory: string): boolean {
  return partitionDirectory(topic, partition) === directory.slice(directory.lastIndexOf('/') + 1);
}

function orphansIn(disk: Disk, directory: string): Problem[] {
  const names = disk.list(directory);
  const found: Problem[] = [];
  for (const suffix of INDEX_SUFFIXES) {
    for (const name of names) {
      const base = baseOffsetOf(name, suffix);
      if (base === undefined || names.includes(segmentFile(base, LOG_SUFFIX))) continue;
      const sentence = `This index has no segment: ${segmentFile(base, LOG_SUFFIX)} is missing. Either it was lost, or the process was killed while it removed both. Nothing reads the index.`;
      found.push({ file: `${directory}/${name}`, position: undefined, sentence });
    }
  }
  return found;
}

function badSnapshotsIn(disk: Disk, directory: string): Problem[] {
  const found: Problem[] = [];
  for (const name of disk.list(directory)) {
    const offset = baseOffsetOf(name, SNAPSHOT_SUFFIX);
    const file = `${directory}/${name}`;
    const bytes = offset === undefined ? undefined : readWhole(disk, file);
    if (bytes === undefined) continue;
    const snapshot = decodeProducers(bytes);
    if (snapshot !== undefined && (snapshot.place?.offset ?? offset) === offset) continue;
    const sentence =
      'The snapshot of idempotent producers is damaged, or was renamed. The producers are read from the batches instead.';
    found.push({ file, position: undefined, sentence });
  }
  return found;
}

function inspectSegment(
  disk: Disk,
  directory: string,
  baseOffset: number,
  endOffset: number | undefined,
  options: InspectionOptions,
  epochCheck: EpochCheck,
): InspectedSegment {
  const path = (suffix: string): string => `${directory}/${segmentFile(baseOffset, suffix)}`;
  const offsets = readWhole(disk, path(INDEX_SUFFIX));
  const times = readWhole(disk, path(TIME_INDEX_SUFFIX));
  const indexCheck = new IndexCheck(offsets, times, baseOffset);
  const file = disk.open(path(LOG_SUFFIX));
  let done = 0;
  const wrongEpochs: Damage[] = [];
  try {
    const walked = walkSegment(file, {
      baseOffset,
      endOffset,
      gapsAllowed: options.gapsAllowed,
      batch: (bytes, at, position) => {
        indexCheck.add(bytes, at, position);
        wrongEpochs.push(...epochCheck.add(bytes, at, position));
      },
      goOn: (position) => {
        options.progress?.(position - done);
        done = position;
        return true;
      },
    });
    // The walk finds wrong epochs that the batches around them contradict.
    const damages = walked.damages.length === 0 ? wrongEpochs : walked.damages;
    const indexFaults = damages.length === 0 ? indexCheck.finish(walked.nextOffset) : [];
    return { ...walked, damages, file: path(LOG_SUFFIX), baseOffset, indexFaults };
  } finally {
    file.close();
  }
}

/** Compares the leader epochs of batches with the file that has the start of each. */
class EpochCheck {
  readonly #epochs: readonly EpochStart[];
  readonly #leaderEpoch: number;
  /** Why the file is wrong. Only the first mismatch counts: the later ones usually follow from it. */
  mismatch: string | undefined;
  #present = -1;

  constructor(epochs: readonly EpochStart[], leaderEpoch = Number.POSITIVE_INFINITY) {
    this.#epochs = epochs;
    this.#leaderEpoch = leaderEpoch;
  }

  /** Returns the damage of a batch whose epoch is not possible. */
  add(bytes: Uint8Array, at: number, position: number): Damage[] {
    const base = readBaseOffset(bytes, at);
    while ((this.#epochs[this.#present + 1]?.startOffset ?? Number.POSITIVE_INFINITY) <= base)
      this.#present += 1;
    const known = this.#epochs[this.#present];
    const epoch = readLeaderEpoch(bytes, at);
    // A repair fills lost offsets with empty batches, which have the epoch of the batch before them.
    if (readRecordCount(bytes, at) === 0 || known === undefined || known.epoch === epoch) return [];
    const sentence = `The batch at offset ${base} has leader epoch ${epoch}, and ${EPOCHS_FILE} says ${known.epoch}.`;
    if (epoch <= this.#leaderEpoch) {
      this.mismatch ??= sentence;
      return [];
    }
    const offsets = { fromOffset: base, toOffset: nextOffset(bytes, at) };
    const numbers = { rightNumber: known.epoch, epochBefore: known.epoch };
    return [{ kind: 'epoch', position, bytes: 0, ...offsets, ...numbers, sentence }];
  }
}

/** Returns the problems in a broker's checkpoints and meta.properties. */
export function inspectBrokerFiles(disk: Disk, directory: string): Problem[] {
  const problems: Problem[] = [];
  const path = (name: string): string => (directory === '' ? name : `${directory}/${name}`);
  decoded(disk, path(META_PROPERTIES_FILE), decodeMetaProperties, problems);
  for (const name of [RECOVERY_POINTS_FILE, LOG_STARTS_FILE, HIGH_WATERMARKS_FILE, CLEANER_OFFSETS_FILE]) {
    decoded(disk, path(name), decodeOffsets, problems);
  }
  return problems;
}

/**
 * Returns the contents of a small file, or undefined if it is missing or damaged. Damage is added to
 * `problems`.
 */
function decoded<T>(
  disk: Disk,
  file: string,
  decode: (path: string, bytes: Uint8Array) => T,
  problems: Problem[],
): T | undefined {
  const bytes = readWhole(disk, file);
  if (bytes === undefined) return undefined;
  try {
    return decode(file, bytes);
  } catch (error) {
    if (!(error instanceof CheckpointError)) throw error;
    problems.push({ file, position: undefined, sentence: error.message });
    return undefined;
  }
}
