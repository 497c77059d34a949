// Puts a repair into effect, on the thread that owns the log. A crash between any two steps leaves the segment either
// unchanged or repaired. If a repair drops bytes that cannot be read, the whole original file is kept in `corrupt/`.

import { syncFile } from '../files/checkpoint-files.ts';
import { type Disk, DiskError, isBadSector, isDiskFull, isFileLimitError } from '../files/disk.ts';
import {
  baseOffsetOf,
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
import { SAVED_DIRECTORY, saveBytes, saveSegment, syncSaved } from './saved-files.ts';

/** The work that reads whole segments, and so may have to run on another thread. */
export interface SegmentTasks {
  scan(path: string, options: SegmentScanOptions): SegmentScan | Promise<SegmentScan>;
  repair(task: RepairTask): Repair | Promise<Repair>;
}

/** Returns the repair task for a segment of an open log. An open log knows its offsets and epochs for certain. */
export function taskFor(
  { directory, config, logStart, epochs }: SegmentLog,
  { baseOffset, nextOffset }: Segment,
): RepairTask {
  const bounds = { baseOffset, endOffset: nextOffset, epochs, verifiedTo: nextOffset };
  return { directory, config, bounds, logStart, mayLackWrites: false, mayHaveHoles: true, mayResize: false };
}

export interface RepairOutcome {
  readonly events: readonly RecoveryEvent[];
  /** Why the segment was left as it is. */
  readonly postponed?: RecoveryEvent | undefined;
  /** Whether the repair was postponed only because a read failed, so that a retry may succeed at any time. */
  readonly isUnreadable?: boolean;
  /** The error that postponed a repair which is otherwise possible, such as that of a full disk. */
  readonly obstacle?: DiskError | undefined;
}

/** The owner of a segment that is repaired: a log that is being opened, or one that is in use. */
interface SegmentOwner {
  /** Whether reads have failed for so long that batches without a readable copy are given up. */
  readonly mayDropUnreadable: boolean;
  /** A scan of the segment before the repair. If the repair only truncates the segment, this scan is reused. */
  readonly scanned?: SegmentScan;
  /** Called after each wait. Returns false to give up the repair. */
  isCurrent(): boolean;
  /** Called as soon as the repaired file is in the segment's place. */
  adopt(scan: SegmentScan, repair: Repair): void;
}

/** Repairs a segment, checks the result, and only then puts it in the segment's place. */
export async function runRepair(
  files: Disk,
  tasks: SegmentTasks,
  task: RepairTask,
  { mayDropUnreadable, scanned, isCurrent, adopt }: SegmentOwner,
): Promise<RepairOutcome> {
  const path = segmentPath(task.directory, task.bounds.baseOffset, LOG_SUFFIX);
  const repairedPath = `${path}${REPAIRED_SUFFIX}`;
  const retryLater = (reason: string): RepairOutcome => ({
    events: [],
    postponed: reportOf(task, reason),
    isUnreadable: true,
  });
  try {
    // 1. Write the repaired file.
    const repair = await tasks.repair(task);
    const { baseOffset, isRewritten, postponed, readError } = repair;
    if (readError !== undefined && !mayDropUnreadable)
      return retryLater(
        `Some batches have no readable copy (${readError}). They are given up if reads still fail after a minute. Check the disk.`,
      );
    if (postponed !== undefined || !isCurrent()) return { events: [], postponed };

    // 2. Scan the repaired file, to check it and to build its indexes.
    const endOffset = task.mayResize ? repair.nextOffset : task.bounds.endOffset;
    const options = { baseOffset, endOffset, intervalBytes: task.config['index.interval.bytes'] };
    const isScanned = !isRewritten && scanned !== undefined && scanned.nextOffset === endOffset;
    const scan = isScanned ? scanned : await tasks.scan(isRewritten ? repairedPath : path, options);
    if (!isCurrent()) return { events: [] };
    if (scan.nextOffset !== endOffset)
      return retryLater('The repaired segment is corrupt too, or cannot be read. Check the disk.');

    // 3. Sync the repaired file, and save the bytes that the repair drops. Then replace the segment.
    await saveRepair(files, path, repair);
    if (!isCurrent()) return { events: [] };
    const events = installRepair(files, path, repair);
    adopt(scan, repair);
    if (repair.unreadable.length > 0) await syncSaved(files, []);
    if (isRewritten) await files.syncDirectory(task.directory);
    return { events };
  } catch (error) {
    // Retention or compaction may have removed the file.
    if (error instanceof DiskError && error.code === 'ENOENT' && !isCurrent()) return { events: [] };
    if (!(error instanceof DiskError)) throw error;
    return isBadSector(error)
      ? retryLater(failedWith(error))
      : { events: [], postponed: postponedBy(error, task), obstacle: error };
  } finally {
    files.remove(repairedPath);
  }
}

interface RepairConditions extends Pick<SegmentOwner, 'mayDropUnreadable'> {
  /** Writes the log's staged batches. That can fail, and take the log offline. */
  flush(): void;
  /** Whether the log is still open, and has the segment. */
  isWanted(): boolean;
  /** Whether the disk has space for a second copy of the segment. */
  readonly hasSpace: boolean;
}

/** Seals a segment of an open log, and repairs it. Does nothing if the segment changes meanwhile. */
export async function repairInPlace(
  log: SegmentLog,
  segment: Segment,
  tasks: SegmentTasks,
  { flush, isWanted, hasSpace, mayDropUnreadable }: RepairConditions,
): Promise<RepairOutcome> {
  flush();
  if (!isWanted()) return { events: [] };
  const { files } = log;
  const { path, version } = segment;
  const task = taskFor(log, segment);
  const restored: RecoveryEvent[] = [];
  /** Stops appending to the segment, and prepares its files for the thread that repairs it. */
  const repair = (): Repair | Promise<Repair> => {
    log.seal(segment);
    if (!hasSpace) throw new DiskError('write', files.locate(`${path}${REPAIRED_SUFFIX}`), 'ENOSPC');
    files.open(`${path}${REPAIRED_SUFFIX}`, 'create').close();
    if (segment.restoreIfDetached())
      restored.push({
        ...reportOf(task, 'The file was deleted or replaced while it was open.'),
        action: 'repaired',
      });
    // Reopen the file, because the cached descriptor may refer to a file that was deleted or replaced.
    segment.close();
    files.create(path);
    return tasks.repair(task);
  };
  const outcome = await runRepair(files, { repair, scan: (...args) => tasks.scan(...args) }, task, {
    mayDropUnreadable,
    isCurrent: () => {
      flush();
      return isWanted() && segment.version === version;
    },
    adopt: (scan, { staleTo }) => log.replaceRepaired(segment, scan, staleTo),
  });
  return { ...outcome, events: [...restored, ...outcome.events] };
}

/**
 * Syncs the repaired file of the segment at `path`, and copies the bytes that the repair drops to `corrupt/`. If the
 * copying fails, the new files in `corrupt/` are removed.
 */
async function saveRepair(
  disk: Disk,
  path: string,
  { isRewritten, events, unreadable }: Repair,
): Promise<void> {
  if (isRewritten) await syncFile(disk, `${path}${REPAIRED_SUFFIX}`);
  // Lost bytes of an unreadable file are not copied, because installRepair() moves that whole file. Cut bytes are
  // always copied, because the name of the `.cut` file tells a leader which offsets to skip.
  const copied = events.flatMap(({ savedTo, ...event }) =>
    savedTo === undefined || (event.action === 'lost' && unreadable.includes(event.file))
      ? []
      : { savedTo, ...event },
  );
  if (copied.length + unreadable.length === 0) return;
  disk.makeDirectory(SAVED_DIRECTORY);
  const before = new Set(disk.list(SAVED_DIRECTORY));
  try {
    for (const { file, position, bytes, savedTo } of copied) {
      const error = saveBytes(disk, file, position, position + bytes, savedTo);
      if (error !== undefined && !unreadable.includes(file)) throw error;
    }
    await syncSaved(
      disk,
      copied.map(({ savedTo }) => savedTo),
    );
  } catch (error) {
    for (const { savedTo } of copied) if (!before.has(nameOf(savedTo))) disk.remove(savedTo);
    throw error;
  }
}

/**
 * Replaces the segment at `path` with its repaired file, and removes the indexes and snapshots that are now outdated.
 * Returns the events to report.
 */
function installRepair(disk: Disk, path: string, repair: Repair): RecoveryEvent[] {
  const { baseOffset, nextOffset, staleTo, isRewritten, events, readError } = repair;
  const directory = parentOf(path);
  const names = isRewritten ? disk.list(directory) : [];
  for (const suffix of [...INDEX_SUFFIXES, SNAPSHOT_SUFFIX]) {
    for (const base of baseOffsetsIn(names, suffix)) {
      // The snapshot at the repaired segment's base offset stays valid, because it describes only earlier batches.
      const isStale = base === baseOffset ? suffix !== SNAPSHOT_SUFFIX : base > baseOffset && base < staleTo;
      if (isStale) disk.remove(segmentPath(directory, base, suffix));
    }
  }
  const moved = new Map<string, string>();
  for (const file of repair.unreadable) {
    const from = baseOffsetOf(nameOf(file), LOG_SUFFIX) as number;
    // Count at least one offset for each event, because the number of offsets that a cut dropped may be unknown.
    const ends = events.map((event) =>
      event.file === file ? Math.max(event.toOffset, event.fromOffset + 1) : 0,
    );
    moved.set(file, saveSegment(disk, file, from, Math.max(nextOffset, ...ends)));
  }
  // If the process crashes after the old file was moved away but before this rename, the next start does the rename.
  if (isRewritten) disk.rename(`${path}${REPAIRED_SUFFIX}`, segmentPath(directory, baseOffset, LOG_SUFFIX));
  return events.map((event) => {
    if (readError === undefined || event.action === 'repaired') return event;
    const reason = `${event.reason} Reads have failed for a minute (${readError}).`;
    return { ...event, reason, savedTo: moved.get(event.file) ?? event.savedTo };
  });
}

function failedWith({ message }: DiskError): string {
  return `The segment is corrupt, and its repair has failed: ${message}.`;
}

/** Returns the event for a repair that failed for a temporary reason, such as a full disk. Rethrows any other error. */
function postponedBy(error: DiskError, task: RepairTask): RecoveryEvent {
  // Windows cannot replace a file while a peer or the scrubber reads it.
  const isInUse = error.operation.startsWith('rename') && ['EPERM', 'EACCES', 'EBUSY'].includes(error.code);
  if (isInUse || isFileLimitError(error)) return reportOf(task, failedWith(error));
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
