// Checks the files of a partition and of a broker for `tidemark log verify` and `tidemark log repair`,
// without changing them.

import { nextOffset, readBaseOffset, readLeaderEpoch, readRecordCount } from '../batch/record-batch.ts';
import {
  CheckpointError,
  decodeEpochs,
  decodeMetaProperties,
  type EpochStart,
  hasDirectory,
  META_PROPERTIES_FILE,
  readWhole,
  requireChecked,
} from '../files/checkpoint-files.ts';
import type { Disk } from '../files/disk.ts';
import {
  baseOffsetsIn,
  CLUSTER_FILE,
  EPOCHS_FILE,
  INDEX_SUFFIX,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  nameOf,
  parentOf,
  SEAL_SUFFIX,
  SNAPSHOT_SUFFIX,
  segmentFile,
  segmentPath,
  startsIn,
  TIME_INDEX_SUFFIX,
} from '../files/file-names.ts';
import {
  CLOSED_LOGS_FILE,
  decodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
  type LogsCheckpoint,
  syncedEndOf,
} from '../files/logs-checkpoint.ts';
import { IndexCheck } from '../segments/index-check.ts';
import { decodeProducers } from '../segments/producer-snapshot.ts';
import { readSeal, readSealedIndex } from '../segments/seal.ts';
import {
  type CorruptRange,
  type WalkOptions,
  type WalkResult,
  walkSegment,
} from '../segments/segment-walk.ts';
import { basesFrom, missingEndMessage, missingStartMessage } from './open-log.ts';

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
  const isWhole = options.segment === undefined;
  const checkpoint = checkpointsIn(disk, parentOf(directory))?.logs.get(nameOf(directory));
  const isMissing = !hasDirectory(disk, directory);
  const names = isMissing ? [] : disk.list(directory);
  const problems: FileProblem[] = [];
  const epochs = decoded(disk, `${directory}/${EPOCHS_FILE}`, decodeEpochs, problems);
  const areEpochsUnreadable = problems.some(({ file }) => file.endsWith(EPOCHS_FILE));
  const epochCheck = new EpochCheck(epochs ?? [], options.leaderEpoch);
  const starts = [...startsIn(names), ...(checkpoint ? [checkpoint.start] : [])];
  const bases = basesFrom(Math.max(0, ...starts), baseOffsetsIn(names, LOG_SUFFIX));
  // Kafka's logs have no known start, and compaction leaves gaps between their segments.
  const mayEndEarly = options.gapsAllowed && starts.length === 0;
  const knownStart = starts.length > 0 ? Math.max(...starts) : (bases[0] ?? 0);
  const startOffset = bases[0] ?? knownStart;
  if (isWhole && knownStart < startOffset)
    problems.push({ file: directory, message: missingStartMessage(startOffset, knownStart) });
  const wanted = bases.filter((base) => isWhole || base === options.segment);
  const segments = wanted.map((base) => {
    const following = bases[bases.indexOf(base) + 1];
    const segment = inspectSegment(disk, directory, base, following, { ...options, mayEndEarly }, epochCheck);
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
  if (mismatch !== undefined) problems.push({ file: `${directory}/${EPOCHS_FILE}`, message: mismatch });
  // If all records were deleted, only the log's start is known.
  const endOffset = segments.at(-1)?.nextOffset ?? knownStart;
  const knownEnd = isWhole ? syncedEndOf(checkpoint) : 0;
  if (isMissing) problems.push({ file: directory, message: missingDirectoryMessage(knownEnd) });
  else if (endOffset < knownEnd)
    problems.push({ file: directory, message: missingEndMessage(endOffset, knownEnd) });
  const orphans =
    isWhole && !isMissing ? [...orphansIn(disk, directory), ...badSnapshotsIn(disk, directory)] : [];
  problems.push(...orphans);
  return {
    directory,
    isMissing,
    segments,
    areEpochsCorrupt: areEpochsUnreadable || mismatch !== undefined,
    orphans,
    startOffset,
    knownStart,
    endOffset,
    knownEnd,
    problems,
  };
}

export function missingDirectoryMessage(known: number): string {
  return `The directory is missing. Its log had reached offset ${known}.`;
}

/** Returns the path of a file in a broker's directory, which may be the disk's own. */
export function brokerFilePath(broker: string, name: string): string {
  return broker === '' ? name : `${broker}/${name}`;
}

/** Returns undefined if the broker's checkpoint is missing or corrupt. inspectBrokerFiles() reports corruption. */
export function checkpointsIn(disk: Disk, broker: string): LogsCheckpoint | undefined {
  return decoded(disk, brokerFilePath(broker, LOGS_CHECKPOINT_FILE), decodeLogsCheckpoint, []);
}

function orphansIn(disk: Disk, directory: string): FileProblem[] {
  const names = disk.list(directory);
  const found: FileProblem[] = [];
  for (const suffix of INDEX_SUFFIXES) {
    for (const base of baseOffsetsIn(names, suffix)) {
      if (names.includes(segmentFile(base, LOG_SUFFIX))) continue;
      const message = `This index has no segment: ${segmentFile(base, LOG_SUFFIX)} is missing. Either it was lost, or the process was killed while it removed both. Nothing reads the index.`;
      found.push({ file: segmentPath(directory, base, suffix), message });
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
    found.push({ file, message });
  }
  return found;
}

function inspectSegment(
  disk: Disk,
  directory: string,
  baseOffset: number,
  endOffset: number | undefined,
  options: InspectionOptions & Pick<WalkOptions, 'mayEndEarly'>,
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
      mayEndEarly: options.mayEndEarly,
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

/** Returns the problems in the small files of a broker's directory, or of the data directory. */
export function inspectBrokerFiles(disk: Disk, directory: string): FileProblem[] {
  if (!hasDirectory(disk, directory))
    return [{ file: directory, message: 'The link leads to no directory.' }];
  const problems: FileProblem[] = [];
  decoded(disk, brokerFilePath(directory, META_PROPERTIES_FILE), decodeMetaProperties, problems);
  decoded(disk, brokerFilePath(directory, LOGS_CHECKPOINT_FILE), decodeLogsCheckpoint, problems);
  for (const name of [CLUSTER_FILE, CLOSED_LOGS_FILE])
    decoded(disk, brokerFilePath(directory, name), requireChecked, problems);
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
    problems.push({ file, message: error.message });
    return undefined;
  }
}
