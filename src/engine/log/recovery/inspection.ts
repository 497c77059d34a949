// Checks the files of a partition and of a broker for `tidemark log verify` and `tidemark log repair`,
// without changing them.

import { nextOffset, readBaseOffset, readLeaderEpoch, readRecordCount } from '../batch/record-batch.ts';
import {
  CheckpointError,
  CLEAN_SHUTDOWN_FILE,
  CLEANER_OFFSETS_FILE,
  CLOSED_LOGS_FILE,
  decodeEpochs,
  decodeMetaProperties,
  decodeOffsets,
  decodePartitionMetadata,
  type EpochStart,
  HIGH_WATERMARKS_FILE,
  hasDirectory,
  LOG_STARTS_FILE,
  META_PROPERTIES_FILE,
  PARTITION_METADATA_FILE,
  type PartitionOffset,
  RECOVERY_POINTS_FILE,
  readWhole,
  sizeOf,
} from '../files/checkpoint-files.ts';
import { decodeClosedLogs } from '../files/closed-logs.ts';
import type { Disk } from '../files/disk.ts';
import {
  baseOffsetsIn,
  EPOCHS_FILE,
  INDEX_SUFFIX,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  nameOf,
  partitionDirectory,
  SEAL_SUFFIX,
  SNAPSHOT_SUFFIX,
  segmentFile,
  segmentPath,
  TIME_INDEX_SUFFIX,
} from '../files/file-names.ts';
import { IndexCheck } from '../segments/index-check.ts';
import { decodeProducers } from '../segments/producer-snapshot.ts';
import { readSeal, readSealedIndex } from '../segments/seal.ts';
import { type CorruptRange, type WalkResult, walkSegment } from '../segments/segment-walk.ts';
import { knownEnd } from './known-log.ts';

/** Checkpoints that hold an offset which each log is known to have reached. */
const END_FILES = [RECOVERY_POINTS_FILE, HIGH_WATERMARKS_FILE] as const;

export interface FileProblem {
  readonly file: string;
  /** Undefined if the problem concerns the whole file. */
  readonly position?: number | undefined;
  readonly message: string;
}

export interface InspectedSegment extends WalkResult {
  readonly file: string;
  readonly baseOffset: number;
  readonly indexFaults: readonly FileProblem[];
}

export interface InspectedPartition {
  readonly directory: string;
  readonly isMissing: boolean;
  readonly gapsAllowed: boolean;
  /** In offset order. */
  readonly segments: readonly InspectedSegment[];
  /** Whether the epoch checkpoint exists, but cannot be read or does not match the batches. */
  readonly areEpochsCorrupt: boolean;
  /** Indexes without a segment, and corrupt producer snapshots. They can be removed without loss. */
  readonly orphans: readonly FileProblem[];
  /** The base offset of the first segment that holds records. */
  readonly startOffset: number;
  /** The known start of the log. If it is below `startOffset`, records are missing. */
  readonly knownStart: number;
  readonly endOffset: number;
  /** The known end of the log. If it is above `endOffset`, records are missing. */
  readonly knownEnd: number;
  readonly problems: readonly FileProblem[];
}

export interface InspectionOptions {
  /** Whether the topic is, or was, compacted. */
  readonly gapsAllowed: boolean;
  /** Whether recovery keeps complete batches that do not match their CRC. Then they do not count as problems. */
  readonly keepsCorruptBatches?: boolean | undefined;
  /** The partition's epoch in the metadata: no batch can have a later one. Default: no limit. */
  readonly leaderEpoch?: number | undefined;
  /** The base offset of the only segment to check. Default: all of them. */
  readonly segment?: number;
  /** Called every few megabytes, with the number of bytes since the last call. */
  readonly onProgress?: (bytes: number) => void;
}

/** Returns the base offsets of a partition's segments, ascending. */
export function segmentBases(disk: Disk, directory: string): number[] {
  return baseOffsetsIn(disk.list(directory), LOG_SUFFIX);
}

export function inspectPartition(
  disk: Disk,
  directory: string,
  options: InspectionOptions,
): InspectedPartition {
  if (!hasDirectory(disk, directory)) return missingPartition(disk, directory, options);
  const problems: FileProblem[] = [];
  const epochs = decoded(disk, `${directory}/${EPOCHS_FILE}`, decodeEpochs, problems);
  decoded(disk, `${directory}/${PARTITION_METADATA_FILE}`, decodePartitionMetadata, problems);
  const areEpochsUnreadable = problems.some(({ file }) => file.endsWith(EPOCHS_FILE));
  const epochCheck = new EpochCheck(epochs ?? [], options.leaderEpoch);
  const { bases, startOffset, knownStart } = findStart(disk, directory, options);
  if (knownStart < startOffset)
    problems.push({
      file: directory,
      position: undefined,
      message: missingStartMessage(startOffset, knownStart),
    });
  const wanted = bases.filter((base) => options.segment === undefined || base === options.segment);
  const segments = wanted.map((base) => {
    const following = bases[bases.indexOf(base) + 1];
    const segment = inspectSegment(disk, directory, base, following, options, epochCheck);
    for (const { position, message } of segment.corruptions) {
      problems.push({ file: segment.file, position, message });
    }
    problems.push(...segment.indexFaults);
    return segment;
  });
  // Corrupt batches explain wrong epochs, so those are not reported separately.
  const mismatch = segments.every(({ corruptions }) => corruptions.length === 0)
    ? epochCheck.mismatch
    : undefined;
  if (mismatch !== undefined)
    problems.push({ file: `${directory}/${EPOCHS_FILE}`, position: undefined, message: mismatch });
  // If all records were deleted, only the log's start is known.
  const endOffset = segments.at(-1)?.nextOffset ?? checkpointed(disk, LOG_STARTS_FILE, directory) ?? 0;
  const known = options.segment === undefined ? knownEndOf(disk, directory) : 0;
  if (endOffset < known)
    problems.push({ file: directory, position: undefined, message: missingEndMessage(endOffset, known) });
  const orphans =
    options.segment === undefined ? [...orphansIn(disk, directory), ...badSnapshotsIn(disk, directory)] : [];
  problems.push(...orphans);
  return {
    directory,
    isMissing: false,
    gapsAllowed: options.gapsAllowed,
    segments,
    areEpochsCorrupt: areEpochsUnreadable || mismatch !== undefined,
    orphans,
    startOffset,
    knownStart,
    endOffset,
    knownEnd: known,
    problems,
  };
}

/** Describes a partition whose directory is missing. Only the broker's checkpoints still know of it. */
function missingPartition(
  disk: Disk,
  directory: string,
  { gapsAllowed }: InspectionOptions,
): InspectedPartition {
  const endOffset = checkpointed(disk, LOG_STARTS_FILE, directory) ?? 0;
  const known = Math.max(endOffset, knownEndOf(disk, directory));
  return {
    directory,
    isMissing: true,
    gapsAllowed,
    segments: [],
    areEpochsCorrupt: false,
    orphans: [],
    startOffset: endOffset,
    knownStart: endOffset,
    endOffset,
    knownEnd: known,
    problems: [{ file: directory, position: undefined, message: missingDirectoryMessage(known) }],
  };
}

export function missingDirectoryMessage(known: number): string {
  return `The directory is missing. Its log had reached offset ${known}.`;
}

function knownEndOf(disk: Disk, directory: string): number {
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
 * Returns the segments of a log, and where it should start. An empty first segment was created by a start
 * that had detected missing first records. Gaps are normal in compacted logs, so there this cannot be
 * checked.
 */
function findStart(
  disk: Disk,
  directory: string,
  { gapsAllowed, segment }: InspectionOptions,
): { bases: readonly number[]; startOffset: number; knownStart: number } {
  const bases = segmentBases(disk, directory);
  const [first = 0] = bases;
  if (gapsAllowed || segment !== undefined || bases.length === 0)
    return { bases, startOffset: first, knownStart: first };
  const isPlaceholder = sizeOf(disk, segmentPath(directory, first, LOG_SUFFIX)) === 0 && bases.length > 1;
  if (isPlaceholder) bases.shift();
  return { bases, startOffset: bases[0], knownStart: Math.min(first, cleanStart(disk, directory) ?? first) };
}

/**
 * Returns the log's start at the last clean shutdown. Undefined if it has been used since, or if Kafka wrote
 * it.
 */
function cleanStart(disk: Disk, directory: string): number | undefined {
  if (readWhole(disk, brokerFilePath(directory, CLEAN_SHUTDOWN_FILE)) === undefined) return undefined;
  const closed = readWhole(disk, brokerFilePath(directory, CLOSED_LOGS_FILE));
  const logs = closed === undefined ? [] : decodeClosedLogs(closed);
  return logs.find((log) => log.directory === nameOf(directory))?.segments[0]?.baseOffset;
}

export function missingStartMessage(startOffset: number, known: number): string {
  return `The log begins at offset ${startOffset}, but had begun at ${known}: the records between are missing.`;
}

export function missingEndMessage(endOffset: number, known: number): string {
  return `The log ends at offset ${endOffset}, but had reached offset ${known}: the records between are missing.`;
}

/** Returns the offset of a partition in one of the broker's checkpoints. */
function checkpointed(disk: Disk, name: string, directory: string): number | undefined {
  // inspectBrokerFiles() reports corruption in this file.
  const offsets = decoded(disk, brokerFilePath(directory, name), decodeOffsets, []) ?? [];
  return offsets.find((entry) => isEntryOf(entry, directory))?.offset;
}

/** Returns the path of a broker's file, given the directory of one of its partitions. */
export function brokerFilePath(directory: string, name: string): string {
  return `${directory.slice(0, directory.lastIndexOf('/') + 1)}${name}`;
}

/** Whether an entry of a checkpoint belongs to the partition in this directory. */
export function isEntryOf({ topic, partition }: PartitionOffset, directory: string): boolean {
  return partitionDirectory(topic, partition) === nameOf(directory);
}

function orphansIn(disk: Disk, directory: string): FileProblem[] {
  const names = disk.list(directory);
  const found: FileProblem[] = [];
  for (const suffix of INDEX_SUFFIXES) {
    for (const base of baseOffsetsIn(names, suffix)) {
      if (names.includes(segmentFile(base, LOG_SUFFIX))) continue;
      const message = `This index has no segment: ${segmentFile(base, LOG_SUFFIX)} is missing. Either it was lost, or the process was killed while it removed both. Nothing reads the index.`;
      found.push({ file: segmentPath(directory, base, suffix), position: undefined, message });
    }
  }
  return found;
}

function badSnapshotsIn(disk: Disk, directory: string): FileProblem[] {
  const found: FileProblem[] = [];
  for (const offset of baseOffsetsIn(disk.list(directory), SNAPSHOT_SUFFIX)) {
    const file = segmentPath(directory, offset, SNAPSHOT_SUFFIX);
    const bytes = readWhole(disk, file);
    if (bytes === undefined) continue;
    const snapshot = decodeProducers(bytes);
    if (snapshot !== undefined && (snapshot.id?.offset ?? offset) === offset) continue;
    const message =
      'The snapshot of idempotent producers is corrupt, or was renamed. The producers are read from the batches instead.';
    found.push({ file, position: undefined, message });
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
  const path = (suffix: string): string => segmentPath(directory, baseOffset, suffix);
  const offsets = readWhole(disk, path(INDEX_SUFFIX));
  const times = readWhole(disk, path(TIME_INDEX_SUFFIX));
  const indexCheck = new IndexCheck(offsets, times, baseOffset);
  const file = disk.open(path(LOG_SUFFIX));
  let done = 0;
  const wrongEpochs: CorruptRange[] = [];
  try {
    const walked = walkSegment(file, {
      baseOffset,
      endOffset,
      gapsAllowed: options.gapsAllowed,
      keepsCorruptBatches: options.keepsCorruptBatches,
      onBatch: (bytes, at, position) => {
        indexCheck.add(bytes, at, position);
        wrongEpochs.push(...epochCheck.add(bytes, at, position));
      },
      onProgress: (position) => {
        options.onProgress?.(position - done);
        done = position;
        return true;
      },
    });
    // Epochs are compared with the checkpoint only if the walk has found nothing, so that none is reported twice.
    const corruptions = walked.corruptions.length === 0 ? wrongEpochs : walked.corruptions;
    const faults = corruptions.length === 0 ? indexCheck.finish(walked.nextOffset) : [];
    const indexFaults = faults.map(
      ({ kind, position, message }): FileProblem => ({
        file: path(kind === 'offsets' ? INDEX_SUFFIX : TIME_INDEX_SUFFIX),
        position,
        message: `The index is wrong: ${message}.`,
      }),
    );
    if (corruptions.length + faults.length === 0) indexFaults.push(...sealFaults(disk, path, file.size));
    return { ...walked, corruptions, file: path(LOG_SUFFIX), baseOffset, indexFaults };
  } finally {
    file.close();
  }
}

/** Checks a segment's indexes against its seal. Without a seal they are not used, so that is no fault. */
function sealFaults(disk: Disk, path: (suffix: string) => string, segmentBytes: number): FileProblem[] {
  const file = path(SEAL_SUFFIX);
  if (readWhole(disk, file) === undefined) return [];
  const seal = readSeal(disk, file, segmentBytes);
  if (seal === undefined) return [{ file, message: 'The seal is corrupt, or its segment had another size.' }];
  return Object.entries(seal.crcs)
    .filter(([suffix, crc]) => readSealedIndex(disk, path(suffix), crc) === undefined)
    .map(([suffix]) => ({
      file: path(suffix),
      message: 'The index is missing, or does not match its seal.',
    }));
}

/** Compares the leader epochs of batches with the epoch checkpoint. */
class EpochCheck {
  readonly #epochs: readonly EpochStart[];
  readonly #leaderEpoch: number;
  /** Why the file is wrong. Only the first mismatch counts: the later ones usually follow from it. */
  mismatch: string | undefined;
  #current = -1;

  constructor(epochs: readonly EpochStart[], leaderEpoch = Number.POSITIVE_INFINITY) {
    this.#epochs = epochs;
    this.#leaderEpoch = leaderEpoch;
  }

  /** Returns a corruption if the batch's epoch is impossible. */
  add(bytes: Uint8Array, at: number, position: number): CorruptRange[] {
    const base = readBaseOffset(bytes, at);
    while ((this.#epochs[this.#current + 1]?.startOffset ?? Number.POSITIVE_INFINITY) <= base)
      this.#current += 1;
    const known = this.#epochs[this.#current];
    const epoch = readLeaderEpoch(bytes, at);
    // A repair fills lost offsets with empty batches, which have the epoch of the batch before them.
    if (readRecordCount(bytes, at) === 0 || known === undefined || known.epoch === epoch) return [];
    const message = `The batch at offset ${base} has leader epoch ${epoch}, and ${EPOCHS_FILE} says ${known.epoch}.`;
    if (epoch <= this.#leaderEpoch) {
      this.mismatch ??= message;
      return [];
    }
    const offsets = { fromOffset: base, toOffset: nextOffset(bytes, at) };
    const numbers = { correctValue: known.epoch, epochBefore: known.epoch };
    return [{ kind: 'epoch', position, bytes: 0, ...offsets, ...numbers, message }];
  }
}

/** Returns the problems in a broker's checkpoints and meta.properties. */
export function inspectBrokerFiles(disk: Disk, directory: string): FileProblem[] {
  const problems: FileProblem[] = [];
  const path = (name: string): string => (directory === '' ? name : `${directory}/${name}`);
  decoded(disk, path(META_PROPERTIES_FILE), decodeMetaProperties, problems);
  for (const name of [RECOVERY_POINTS_FILE, LOG_STARTS_FILE, HIGH_WATERMARKS_FILE, CLEANER_OFFSETS_FILE]) {
    decoded(disk, path(name), decodeOffsets, problems);
  }
  return problems;
}

/**
 * Returns the contents of a small file, or undefined if it is missing or corrupt. Corruption is added to
 * `problems`.
 */
function decoded<T>(
  disk: Disk,
  file: string,
  decode: (path: string, bytes: Uint8Array) => T,
  problems: FileProblem[],
): T | undefined {
  const bytes = readWhole(disk, file);
  if (bytes === undefined) return undefined;
  try {
    return decode(file, bytes);
  } catch (error) {
    if (!(error instanceof CheckpointError)) throw error;
    problems.push({ file, position: undefined, message: error.message });
    return undefined;
  }
}
