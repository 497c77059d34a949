// The steps with which a log's owner puts a repair into effect. A crash between any two leaves the segment as it was,
// or repaired.

import { logPolicy } from '../../common/config.ts';
import { openIfExists, syncFile } from '../files/checkpoint-files.ts';
import type { Disk } from '../files/disk.ts';
import { DiskError, type DiskFile, isDiskFull, isFileLimitError } from '../files/disk.ts';
import {
  baseOffsetsIn,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  nameOf,
  parentOf,
  REPAIRED_SUFFIX,
  SNAPSHOT_SUFFIX,
  segmentPath,
} from '../files/file-names.ts';
import type { Segment } from '../segments/segment.ts';
import type { SegmentLog } from '../segments/segment-log.ts';
import { SegmentReader } from '../segments/segment-reader.ts';
import type { SegmentScan, SegmentScanOptions } from '../segments/segment-scan.ts';
import { runToEnd } from '../segments/segment-walk.ts';
import type { RecoveryEvent } from './recovery-events.ts';
import type { Repair, RepairTask } from './repair.ts';
import { SAVED_DIRECTORY } from './saved-files.ts';

/** The work that reads whole segments, and so may have to run on another thread. */
export interface SegmentTasks {
  scan(path: string, options: SegmentScanOptions): SegmentScan | Promise<SegmentScan>;
  repair(task: RepairTask): Repair | Promise<Repair>;
}

/** Describes a segment of an open log, which knows its offsets and epochs for certain. */
export function taskFor(
  { directory, config, logStart, epochs }: SegmentLog,
  { baseOffset, nextOffset }: Segment,
): RepairTask {
  const bounds = { baseOffset, endOffset: nextOffset, epochs, verifiedTo: nextOffset };
  const mayBeReused = logPolicy(config).reusesFiles && logStart > 0;
  return {
    directory,
    config,
    bounds,
    logStart,
    mayBeReused,
    mayLackWrites: false,
    mayHaveHoles: true,
    mayResize: false,
  };
}

interface RepairConditions {
  /** Flushes the log, and returns whether it is still open and has the segment. Called after every wait. */
  isWanted(): boolean;
  readonly hasSpace: boolean;
}

/** Seals a segment of an open log, repairs it, and swaps it in. Does nothing if the segment changes meanwhile. */
export async function repairInPlace(
  log: SegmentLog,
  segment: Segment,
  tasks: SegmentTasks,
  { isWanted, hasSpace }: RepairConditions,
): Promise<Pick<Repair, 'events' | 'postponed'>> {
  if (!isWanted()) return { events: [] };
  const { files } = log;
  const { path, version } = segment;
  const repaired = `${path}${REPAIRED_SUFFIX}`;
  const task = taskFor(log, segment);
  const isCurrent = (): boolean => isWanted() && segment.version === version;
  segment.holders += 1;
  try {
    log.seal(segment);
    if (!hasSpace) throw new DiskError('write', files.locate(repaired), 'ENOSPC');
    files.open(repaired, 'create').close();
    const wasDetached = segment.restoreIfDetached();
    // The open file may no longer be the one that has this name.
    segment.close();
    files.create(path);
    const repair = await tasks.repair(task);
    if (repair.postponed !== undefined || !isCurrent()) return { events: [], postponed: repair.postponed };
    const options = { ...task.bounds, intervalBytes: log.config['index.interval.bytes'] };
    const scanned = await tasks.scan(repair.isRewritten ? repaired : path, options);
    if (!isCurrent()) return { events: [] };
    if (scanned.nextOffset !== segment.nextOffset)
      return {
        events: [],
        postponed: unchanged(task, 'The repaired segment is corrupt too. Check the disk.'),
      };
    await saveRepair(files, path, repair);
    if (!isCurrent()) return { events: [] };
    if (repair.isRewritten) installRepair(files, path, repair);
    log.replaceRepaired(segment, scanned, repair.staleTo);
    await files.syncDirectory(log.directory);
    const restored = {
      ...unchanged(task, 'The file was deleted or replaced while it was open.'),
      action: 'repaired',
    } as const;
    return { events: wasDetached ? [restored, ...repair.events] : repair.events };
  } catch (error) {
    // Retention or compaction may have removed the file.
    if (error instanceof DiskError && error.code === 'ENOENT' && !isCurrent()) return { events: [] };
    return { events: [], postponed: postponedBy(error, task) };
  } finally {
    segment.holders -= 1;
    files.remove(repaired);
  }
}

/** Makes the repaired file of the segment at `path` durable, and the bytes that it drops. A failure saves nothing. */
export async function saveRepair(disk: Disk, path: string, { isRewritten, events }: Repair): Promise<void> {
  if (isRewritten) await syncFile(disk, `${path}${REPAIRED_SUFFIX}`);
  const saved = events.filter(({ savedTo }) => savedTo !== undefined);
  if (saved.length === 0) return;
  disk.makeDirectory(SAVED_DIRECTORY);
  const before = new Set(disk.list(SAVED_DIRECTORY));
  try {
    for (const event of saved) await save(disk, event);
  } catch (error) {
    for (const { savedTo = '' } of saved) if (!before.has(nameOf(savedTo))) disk.remove(savedTo);
    throw error;
  }
  await Promise.all([SAVED_DIRECTORY, ''].map((directory) => disk.syncDirectory(directory)));
}

async function save(disk: Disk, { file, position, bytes, savedTo = '' }: RecoveryEvent): Promise<void> {
  // An earlier repair may have had the same offsets, so the bytes are appended.
  const copy = disk.open(savedTo, 'create');
  let source: DiskFile | undefined;
  try {
    source = openIfExists(disk, file);
    runToEnd(new SegmentReader(source).copyTo(copy, position, position + bytes));
    await copy.sync();
  } finally {
    source?.close();
    copy.close();
  }
}

/** Replaces the segment at `path`, after the files that were derived from it. The caller syncs the directory. */
export function installRepair(disk: Disk, path: string, { baseOffset, staleTo }: Repair): void {
  const directory = parentOf(path);
  const names = disk.list(directory);
  for (const suffix of [...INDEX_SUFFIXES, SNAPSHOT_SUFFIX]) {
    for (const base of baseOffsetsIn(names, suffix)) {
      const isStale = base === baseOffset ? suffix !== SNAPSHOT_SUFFIX : base > baseOffset && base < staleTo;
      if (isStale) disk.remove(segmentPath(directory, base, suffix));
    }
  }
  disk.rename(`${path}${REPAIRED_SUFFIX}`, segmentPath(directory, baseOffset, LOG_SUFFIX));
}

/** Describes a repair that had to be given up for a reason that may pass. Any other error is thrown again. */
export function postponedBy(error: unknown, task: RepairTask): RecoveryEvent {
  if (!(error instanceof DiskError)) throw error;
  // Windows cannot replace a file while a peer or the scrubber reads it.
  const isInUse = error.operation.startsWith('rename') && ['EPERM', 'EACCES', 'EBUSY'].includes(error.code);
  if (isInUse || isFileLimitError(error))
    return unchanged(task, `The segment is corrupt, and its repair has failed: ${error.message}.`);
  if (!isDiskFull(error)) throw error;
  return unchanged(
    task,
    `The segment is corrupt, and the disk has no space for its repair (${error.code}). Free a segment's worth of space.`,
  );
}

function unchanged({ directory, bounds }: RepairTask, reason: string): RecoveryEvent {
  const { baseOffset: fromOffset, endOffset: toOffset = fromOffset } = bounds;
  const file = segmentPath(directory, fromOffset, LOG_SUFFIX);
  return { action: 'reported', file, position: 0, bytes: 0, fromOffset, toOffset, reason };
}
