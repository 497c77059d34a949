// The steps with which a log's owner puts a repair into effect. A crash between any two leaves the segment as it was,
// or repaired.

import { logPolicy } from '../../common/config.ts';
import { syncFile } from '../files/checkpoint-files.ts';
import { type Disk, DiskError, isDiskFull, isFileLimitError } from '../files/disk.ts';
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
import type { SegmentScan, SegmentScanOptions } from '../segments/segment-scan.ts';
import type { RecoveryEvent } from './recovery-events.ts';
import type { Repair, RepairTask } from './repair.ts';
import { SAVED_DIRECTORY, saveBytes, syncSaved } from './saved-files.ts';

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
  /** Writes the log's staged batches. That can fail, and take the log offline. */
  flush(): void;
  /** Whether the log is still open, and has the segment. */
  isWanted(): boolean;
  /** Whether the disk has space for a second copy of the segment. */
  readonly hasSpace: boolean;
}

/** Seals a segment of an open log, repairs it, and swaps it in. Does nothing if the segment changes meanwhile. */
export async function repairInPlace(
  log: SegmentLog,
  segment: Segment,
  tasks: SegmentTasks,
  { flush, isWanted, hasSpace }: RepairConditions,
): Promise<Pick<Repair, 'events' | 'postponed'>> {
  flush();
  if (!isWanted()) return { events: [] };
  const { files } = log;
  const { path, version } = segment;
  const repairedPath = `${path}${REPAIRED_SUFFIX}`;
  const task = taskFor(log, segment);
  /** The log is in use during each wait. Returns whether the repair still applies after one. */
  const flushAndRecheck = (): boolean => {
    flush();
    return isWanted() && segment.version === version;
  };
  segment.holders += 1;
  try {
    // 1. Stop appending to the segment, and prepare its files for the thread that repairs it.
    log.seal(segment);
    if (!hasSpace) throw new DiskError('write', files.locate(repairedPath), 'ENOSPC');
    files.open(repairedPath, 'create').close();
    const wasDetached = segment.restoreIfDetached();
    // The open file may no longer be the one that has this name.
    segment.close();
    files.create(path);

    // 2. Write the repaired file, and scan it for its indexes.
    const repair = await tasks.repair(task);
    if (repair.postponed !== undefined) return { events: [], postponed: repair.postponed };
    if (!flushAndRecheck()) return { events: [] };
    const options = { ...task.bounds, intervalBytes: log.config['index.interval.bytes'] };
    const scanned = await tasks.scan(repair.isRewritten ? repairedPath : path, options);
    if (!flushAndRecheck()) return { events: [] };
    if (scanned.nextOffset !== segment.nextOffset)
      return {
        events: [],
        postponed: reportOf(task, 'The repaired segment is corrupt too. Check the disk.'),
      };

    // 3. Sync the repaired file, and then let it replace the segment.
    await saveRepair(files, path, repair);
    if (!flushAndRecheck()) return { events: [] };
    if (repair.isRewritten) installRepair(files, path, repair);
    log.replaceRepaired(segment, scanned, repair.staleTo);
    await files.syncDirectory(log.directory);
    if (!wasDetached) return { events: repair.events };
    const restored = reportOf(task, 'The file was deleted or replaced while it was open.');
    return { events: [{ ...restored, action: 'repaired' }, ...repair.events] };
  } catch (error) {
    // Retention or compaction may have removed the file.
    const isMissing = error instanceof DiskError && error.code === 'ENOENT';
    if (isMissing && !flushAndRecheck()) return { events: [] };
    return { events: [], postponed: postponedBy(error, task) };
  } finally {
    segment.holders -= 1;
    files.remove(repairedPath);
  }
}

/**
 * Syncs the repaired file of the segment at `path`, and saves the bytes that the repair drops. If saving fails, the files
 * that it has created are removed.
 */
export async function saveRepair(disk: Disk, path: string, { isRewritten, events }: Repair): Promise<void> {
  if (isRewritten) await syncFile(disk, `${path}${REPAIRED_SUFFIX}`);
  const saved = events.filter(({ savedTo }) => savedTo !== undefined);
  if (saved.length === 0) return;
  disk.makeDirectory(SAVED_DIRECTORY);
  const before = new Set(disk.list(SAVED_DIRECTORY));
  const paths = saved.map(({ savedTo }) => savedTo as string);
  try {
    for (const [n, { file, position, bytes }] of saved.entries())
      saveBytes(disk, file, position, position + bytes, paths[n]);
    await syncSaved(disk, paths);
  } catch (error) {
    for (const savedTo of paths) if (!before.has(nameOf(savedTo))) disk.remove(savedTo);
    throw error;
  }
}

/** Removes the files that were derived from the segment at `path`, and then replaces it. The caller syncs the directory. */
export function installRepair(disk: Disk, path: string, { baseOffset, staleTo }: Repair): void {
  const directory = parentOf(path);
  const names = disk.list(directory);
  for (const suffix of [...INDEX_SUFFIXES, SNAPSHOT_SUFFIX]) {
    for (const base of baseOffsetsIn(names, suffix)) {
      // A snapshot describes the log before its segment, so that of the repaired segment stays valid.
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
    return reportOf(task, `The segment is corrupt, and its repair has failed: ${error.message}.`);
  if (!isDiskFull(error)) throw error;
  return reportOf(
    task,
    `The segment is corrupt, and the disk has no space for its repair (${error.code}). Free a segment's worth of space.`,
  );
}

/** Returns an event about the whole segment, which says that nothing was changed. */
function reportOf({ directory, bounds }: RepairTask, reason: string): RecoveryEvent {
  const { baseOffset: fromOffset, endOffset: toOffset = fromOffset } = bounds;
  const file = segmentPath(directory, fromOffset, LOG_SUFFIX);
  return { action: 'reported', file, position: 0, bytes: 0, fromOffset, toOffset, reason };
}
