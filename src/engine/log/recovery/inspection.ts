// Checks the files of a partition and of a broker for `tidemark log verify`, without changing them.

import {
  checkBatch,
  nextOffset,
  readBaseOffset,
  readLeaderEpoch,
  readRecordCount,
} from '../batch/record-batch.ts';
import { NO_STAMP } from '../batch/stamp.ts';
import {
  CheckpointError,
  decodeEpochs,
  decodeMetaProperties,
  hasDirectory,
  listIfExists,
  META_PROPERTIES_FILE,
  openIfExists,
  readIfReadable,
  readWhole,
  requireChecked,
} from '../files/checkpoint-files.ts';
import type { Disk, DiskFile } from '../files/disk.ts';
import { EpochList } from '../files/epoch-list.ts';
import {
  baseOffsetsIn,
  CLUSTER_FILE,
  EPOCHS_FILE,
  INDEX_SUFFIX,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  METADATA_SEED,
  nameOf,
  parentOf,
  SEAL_SUFFIX,
  SNAPSHOT_SUFFIX,
  segmentFile,
  segmentPath,
  stampSeedOf,
  startsIn,
  TIME_INDEX_SUFFIX,
} from '../files/file-names.ts';
import {
  CLOSED_LOGS_FILE,
  decodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
  type LogsCheckpoint,
  NO_CHECKPOINT,
  syncedEndOf,
} from '../files/logs-checkpoint.ts';
import { QUORUM_DIRECTORY } from '../quorum-store.ts';
import type { Span } from '../segments/framing.ts';
import { IndexCheck } from '../segments/index-check.ts';
import { readSeal, readSealedIndex } from '../segments/seal.ts';
import { SegmentReader } from '../segments/segment-reader.ts';
import { runToEnd, type SegmentBounds, spansAround, walkSegment } from '../segments/segment-walk.ts';
import { readSnapshot } from '../segments/snapshot-files.ts';
import { Copies, type GapContext } from './copies.ts';
import { basesFrom } from './open-log.ts';
import { ReplicaFiles } from './replica-files.ts';
import { SAVED_DIRECTORY } from './saved-files.ts';

export interface FileProblem {
  readonly file: string;
  /** Undefined if the problem concerns the whole file. */
  readonly position?: number | undefined;
  readonly message: string;
  /** Set for missing offsets. `copy` says how many of them another replica has. */
  readonly gap?: {
    readonly fromOffset: number;
    readonly toOffset: number;
    readonly copy: 'all' | 'some' | 'none';
  };
}

export interface InspectedPartition {
  readonly directory: string;
  /** Totals over the valid batches. `toOffset` is exclusive. */
  readonly totals: Record<'segments' | 'batches' | 'records' | 'bytes' | 'fromOffset' | 'toOffset', number>;
  readonly problems: FileProblem[];
}

export interface InspectionOptions {
  /** Whether batches may skip offsets, as they do in a log that Kafka has compacted. */
  readonly gapsAllowed?: boolean;
  /** The directories of the other brokers. */
  readonly peers?: readonly Disk[];
  /** The base offset of the only segment to check. Default: all of them. */
  readonly segment?: number;
  /** Called every megabyte or so, with the number of bytes since the last call. */
  readonly onProgress?: (bytes: number) => void;
}

/**
 * A part of a segment file: a valid batch, a gap, or unused bytes. `batch` is valid only until the next part is read.
 */
export type SegmentPart =
  | { readonly kind: 'batch'; readonly position: number; readonly batch: Buffer }
  | ({ readonly kind: 'gap' | 'unused' } & Span & Pick<GapContext, 'before' | 'after'>);

/** Walks a segment, and yields all of it in order. */
export function* partsOf(
  reader: SegmentReader,
  bounds: SegmentBounds,
  onProgress?: (bytes: number) => void,
): Generator<SegmentPart, void> {
  const { runs } = runToEnd(walkSegment(reader, bounds), onProgress);
  for (const [index, span] of spansAround(runs, bounds, reader.size).entries()) {
    const [before, after] = [runs[index - 1], runs.at(index)];
    const hasBytes = span.position < span.end;
    if (span.from < span.to && (hasBytes || !bounds.gapsAllowed))
      yield { kind: 'gap', ...span, before, after };
    else if (hasBytes) yield { ...restOf(reader, span, bounds), before, after };
    for (let position = span.end; position < (after?.end ?? 0); ) {
      // A running broker may have changed the file since the walk.
      const batch = reader.batchAt(position);
      if (batch === undefined) return;
      yield { kind: 'batch', position, batch };
      position += batch.length;
    }
  }
}

/** Classifies the bytes after the last valid batch: as unused if they begin with zeros, and otherwise as a gap. */
function restOf(reader: SegmentReader, span: Span, bounds: SegmentBounds): Span & { kind: 'gap' | 'unused' } {
  if (reader.isUnused(span.position)) return { kind: 'unused', ...span };
  const header = reader.headerAt(span.position);
  const isNext =
    checkBatch(header, 0, Number.POSITIVE_INFINITY) === 0 && readBaseOffset(header, 0) === span.from;
  return { kind: 'gap', ...span, to: bounds.endOffset ?? (isNext ? nextOffset(header, 0) : span.from) };
}

/**
 * Returns a reader for a segment file, which may have been copied out of its directory, or written by Kafka. The stamps
 * in Tidemark's CRCs depend on the topic id, which is taken from the directory name in `path`. Returns undefined if the
 * CRCs cannot be checked because `path` has no topic id.
 */
export function readerFor(file: DiskFile | undefined, path: string): SegmentReader | undefined {
  const reader = new SegmentReader(file, { seed: stampSeedOf(path) });
  if (reader.seed !== METADATA_SEED || reader.size === 0) return reader;
  const unstamped = new SegmentReader(file, { seed: NO_STAMP });
  if (unstamped.batchAt(0) !== undefined) return unstamped;
  return path.includes(QUORUM_DIRECTORY) || reader.batchAt(0) !== undefined ? reader : undefined;
}

export function segmentBases(disk: Disk, directory: string): number[] {
  return baseOffsetsIn(disk.list(directory), LOG_SUFFIX);
}

export function inspectPartition(
  disk: Disk,
  directory: string,
  options: InspectionOptions,
): InspectedPartition {
  const checkpoint = checkpointsIn(disk, parentOf(directory))?.logs.get(nameOf(directory));
  const names = listIfExists(disk, directory);
  const problems: FileProblem[] = [];
  if (!hasDirectory(disk, directory))
    problems.push({ file: directory, message: 'The directory is missing.' });
  const epochs = decoded(disk, `${directory}/${EPOCHS_FILE}`, decodeEpochs, problems) ?? [];
  const all = baseOffsetsIn(names, LOG_SUFFIX);
  // A log that Kafka wrote has neither a start file nor a checkpoint, so it starts at its first segment.
  const logStart = Math.max(
    startsIn(names).at(0) ?? checkpoint?.start ?? all.at(0) ?? 0,
    checkpoint?.start ?? 0,
  );
  const known = {
    knownEnd: syncedEndOf(checkpoint),
    epochs,
    verifiedTo: new EpochList(epochs).verifiedBy(checkpoint ?? NO_CHECKPOINT),
    gapsAllowed: options.gapsAllowed,
    anchor:
      checkpoint && checkpoint.epoch !== -1
        ? { epoch: checkpoint.epoch, startOffset: checkpoint.end - 1 }
        : undefined,
  };
  const bases = basesFrom(logStart, all, known.knownEnd);
  const fromOffset = options.segment ?? bases.at(0) ?? logStart;
  const totals = { segments: 0, batches: 0, records: 0, bytes: 0, fromOffset, toOffset: fromOffset };
  const partition = { directory, totals, problems };
  const replicas = options.peers?.map((peer) => new ReplicaFiles(peer, nameOf(directory))) ?? [];
  try {
    for (const [index, baseOffset] of bases.entries()) {
      const bounds = { ...known, baseOffset, endOffset: bases.at(index + 1) };
      if (baseOffset === (options.segment ?? baseOffset))
        inspectSegment(disk, partition, { ...options, bounds, logStart, replicas });
    }
  } finally {
    for (const replica of replicas) replica.close();
  }
  if (options.segment === undefined && names.length > 0)
    problems.push(...orphansIn(disk, directory), ...badSnapshotsIn(disk, directory));
  return partition;
}

/** Returns the path of a file in a broker's directory. `broker` is '' if that directory is the disk's root. */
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
    if (readSnapshot(disk, directory, offset, -1) !== undefined) continue;
    const message =
      'The snapshot of idempotent producers is corrupt, or was renamed. The producers are read from the batches instead.';
    found.push({ file, message });
  }
  return found;
}

interface SegmentContext
  extends Pick<GapContext, 'bounds' | 'logStart'>,
    Pick<InspectionOptions, 'onProgress'> {
  readonly replicas: readonly ReplicaFiles[];
}

function inspectSegment(
  disk: Disk,
  { directory, totals, problems }: InspectedPartition,
  context: SegmentContext,
): void {
  const { bounds, onProgress } = context;
  const path = (suffix: string): string => segmentPath(directory, bounds.baseOffset, suffix);
  const [offsets, times] = [INDEX_SUFFIX, TIME_INDEX_SUFFIX].map((suffix) =>
    readIfReadable(disk, path(suffix)),
  );
  const indexCheck = new IndexCheck(offsets, times, bounds.baseOffset);
  const epochs = new EpochList(bounds.epochs);
  const found: FileProblem[] = [];
  let wrongEpoch: string | undefined;
  const file = openIfExists(disk, path(LOG_SUFFIX));
  const reader = readerFor(file, path(LOG_SUFFIX));
  try {
    if (reader === undefined) {
      const message =
        "The CRCs are unchecked: the first batch does not have Kafka's, and Tidemark's depend on the topic id in the name of the partition's directory.";
      problems.push({ file: path(LOG_SUFFIX), message });
      return;
    }
    for (const part of partsOf(reader, bounds, onProgress)) {
      if (part.kind === 'gap') found.push({ file: path(LOG_SUFFIX), ...describeGap(reader, part, context) });
      if (part.kind !== 'batch') continue;
      indexCheck.add(part.batch, 0, part.position);
      wrongEpoch ??= epochMismatch(part.batch, epochs);
      totals.batches += 1;
      totals.records += readRecordCount(part.batch, 0);
      totals.bytes += part.batch.length;
      totals.toOffset = nextOffset(part.batch, 0);
    }
  } finally {
    file?.close();
  }
  totals.segments += file === undefined ? 0 : 1;
  // Report only the root cause. Check the indexes only if there is no gap, and the seal only if the indexes are
  // correct.
  for (const { kind, position, message } of found.length === 0 ? indexCheck.finish(totals.toOffset) : [])
    found.push({
      file: path(kind === 'offsets' ? INDEX_SUFFIX : TIME_INDEX_SUFFIX),
      position,
      message: `The index is wrong: ${message}.`,
    });
  for (const problem of found.length === 0 ? sealFaults(disk, path, reader.size) : found)
    problems.push(problem);
  const epochsFile = `${directory}/${EPOCHS_FILE}`;
  if (wrongEpoch !== undefined && !problems.some((problem) => problem.file === epochsFile))
    problems.push({ file: epochsFile, message: wrongEpoch });
}

const COPY_MESSAGES = {
  all: 'Another replica has a copy',
  some: 'Other replicas have copies of only some',
  none: 'No other replica has a copy',
};

function describeGap(
  reader: SegmentReader,
  part: Exclude<SegmentPart, { kind: 'batch' }>,
  context: SegmentContext,
): Omit<FileProblem, 'file'> {
  const { position, from, to } = part;
  const reason = reader.faultAt(position, from);
  if (from === to) return { position, message: reason };
  const parts = new Copies(context.replicas, to, { ...context, ...part }).partsFrom(from, reader.size === 0);
  const [first, other] = new Set(Array.from(parts, ({ copy }) => (copy === undefined ? 'none' : 'all')));
  const copy = other === undefined ? first : 'some';
  const message = `${reason} ${COPY_MESSAGES[copy]} of offsets ${from} to ${to - 1}.`;
  return { position, message, gap: { fromOffset: from, toOffset: to, copy } };
}

function epochMismatch(batch: Buffer, epochs: EpochList): string | undefined {
  const [offset, epoch] = [readBaseOffset(batch, 0), readLeaderEpoch(batch, 0)];
  const listed = epochs.at(offset);
  if (listed === -1 || listed === epoch) return undefined;
  return `The batch at offset ${offset} has leader epoch ${epoch}, and ${EPOCHS_FILE} says ${listed}.`;
}

/**
 * Checks a segment's indexes against its seal. A missing seal is not a fault, because the log then ignores the index
 * files.
 */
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

/** Returns the problems in the small files of a broker's directory, or of the data directory. */
export function inspectBrokerFiles(disk: Disk, directory: string): FileProblem[] {
  if (!hasDirectory(disk, directory))
    return [{ file: directory, message: 'The link leads to no directory.' }];
  const problems: FileProblem[] = [];
  decoded(disk, brokerFilePath(directory, META_PROPERTIES_FILE), decodeMetaProperties, problems);
  decoded(disk, brokerFilePath(directory, LOGS_CHECKPOINT_FILE), decodeLogsCheckpoint, problems);
  for (const name of [CLUSTER_FILE, CLOSED_LOGS_FILE])
    decoded(disk, brokerFilePath(directory, name), requireChecked, problems);
  const saved = brokerFilePath(directory, SAVED_DIRECTORY);
  for (const name of listIfExists(disk, saved).filter((each) => each.endsWith('.lost')))
    problems.push({
      file: `${saved}/${name}`,
      message:
        'These offsets were lost. Once you no longer need what is left of them, delete the file to acknowledge that.',
    });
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
