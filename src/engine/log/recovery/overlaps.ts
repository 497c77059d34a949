// Resolves overlaps between segment files. A log never writes such files, but an operator can copy them in. A repeated
// backup stores the new batches of a segment in a new file, so copying a backup's "missing" files gives this:
//
//   000.log   offsets 0 to 299     the log's own segment
//   100.log   offsets 100 to 199   from the backup
//
// Recovery truncates each segment where the next file begins, which would destroy the offsets from 200 on. So the inner
// file has to leave the log first. It is deleted only if the outer file has exactly the same bytes. Otherwise the inner
// file may have the only intact copy of a batch, so it becomes a `.lost` file, in which repairs search for copies.
import { syncFile } from '../files/checkpoint-files.ts';
import { LOG_SUFFIX, segmentPath } from '../files/file-names.ts';
import type { OpenFiles } from '../files/open-files.ts';
import { SegmentReader } from '../segments/segment-reader.ts';
import type { SegmentScan } from '../segments/segment-scan.ts';
import { type Run, runToEnd, type SegmentBounds, walkSegment } from '../segments/segment-walk.ts';
import type { RecoveryEvent } from './recovery-events.ts';
import { saveSegment, syncSaved } from './saved-files.ts';

const COMPARE_BYTES = 256 << 10;

export interface OverlapCheck extends Required<Pick<SegmentBounds, 'epochs' | 'verifiedTo' | 'knownEnd'>> {
  readonly directory: string;
  /** The scan of the outer file, up to the first of `laterBases`. */
  readonly outer: SegmentScan;
  /** The base offsets of all segment files after the outer one. */
  readonly laterBases: readonly number[];
  /** Whether reads have failed for so long that they are not expected to succeed. */
  readonly mayDropUnreadable: boolean;
}

/** A segment file whose offsets the outer file covers. */
interface InnerFile extends Pick<RecoveryEvent, 'file' | 'bytes' | 'fromOffset' | 'toOffset'> {
  /** Whether the outer file has the same bytes. */
  readonly isCopy: boolean;
}

/**
 * Removes the segment files whose offsets the outer segment covers, and returns one event for each. The removed files
 * are always a prefix of `laterBases`.
 */
export async function removeInnerFiles(files: OpenFiles, check: OverlapCheck): Promise<RecoveryEvent[]> {
  const { directory, outer, laterBases } = check;
  if (laterBases.length === 0) return [];
  const mayOverlap = outer.bytes < outer.fileBytes || outer.nextOffset > laterBases[0];
  if (!mayOverlap) return [];
  const path = segmentPath(directory, outer.baseOffset, LOG_SUFFIX);
  // Open the outer file outside the cache of open files, which could close it when an inner file is opened.
  const file = files.open(path);
  let innerFiles: InnerFile[];
  try {
    innerFiles = findInnerFiles(files, new SegmentReader(file), check);
  } finally {
    file.close();
  }
  if (innerFiles.length === 0) return [];
  // Sync the outer file before removing the other copies. After a kill, the outer file's batches may be in the page
  // cache only.
  await syncFile(files, path);
  const events: RecoveryEvent[] = [];
  for (const inner of innerFiles) events.push(await remove(files, inner));
  await files.syncDirectory(directory);
  return events;
}

async function remove(files: OpenFiles, { isCopy, ...inner }: InnerFile): Promise<RecoveryEvent> {
  const event = { action: 'repaired', isOverlap: true, position: 0, ...inner } as const;
  if (isCopy) {
    files.remove(inner.file);
    return {
      ...event,
      reason:
        'The file was deleted, because an earlier segment has the same batches. It may have been copied from a backup.',
    };
  }
  // Sync twice: before the move, so that `corrupt/` itself is durable, and afterwards, so that the move is durable.
  await syncSaved(files, []);
  const savedTo = saveSegment(files, inner.file, inner.fromOffset, inner.toOffset);
  await syncSaved(files, [savedTo]);
  const reason =
    'The file was moved out of the log, because an earlier segment covers its offsets. It may have been copied from a backup. Delete the saved file once `npx tidemark log verify` finds no other problem.';
  return { ...event, reason, savedTo };
}

function findInnerFiles(files: OpenFiles, outerReader: SegmentReader, check: OverlapCheck): InnerFile[] {
  const { directory, outer, laterBases, epochs, verifiedTo, knownEnd, mayDropUnreadable } = check;
  const bounds = { baseOffset: outer.baseOffset, endOffset: undefined, epochs, verifiedTo, knownEnd };
  const { runs } = runToEnd(walkSegment(outerReader, bounds));
  const outerEnd = runs.at(-1)?.to ?? outer.baseOffset;

  const found: InnerFile[] = [];
  let position = outer.bytes;
  for (const baseOffset of laterBases.filter((base) => base < outerEnd)) {
    const file = segmentPath(directory, baseOffset, LOG_SUFFIX);
    const inner = new SegmentReader(files.get(file));
    const { intact } = runToEnd(walkSegment(inner, { baseOffset, endOffset: undefined }));
    // Keep a file with unreadable bytes in the log, because they may hold offsets beyond the outer file. The repair of
    // that file will retry the reads.
    if (inner.errorIn() !== undefined && !mayDropUnreadable) break;
    const toOffset = intact.reduce((end, { to }) => Math.max(end, to), baseOffset + 1);
    const isCopy = intact.length > 0 && containsAt(outerReader, position, inner);
    if (!isCopy && !reaches(runs, toOffset, verifiedTo)) break;
    found.push({ file, bytes: inner.size, fromOffset: baseOffset, toOffset, isCopy });
    position += inner.size;
  }
  return found;
}

/** Whether `outer` has all bytes of `inner`, from `position` on. */
function containsAt(outer: SegmentReader, position: number, inner: SegmentReader): boolean {
  if (position + inner.size > outer.size) return false;
  for (let at = 0; at < inner.size; at += COMPARE_BYTES) {
    const piece = inner.read(at, COMPARE_BYTES);
    if (!piece.equals(outer.read(position + at, piece.length))) return false;
  }
  return inner.errorIn() === undefined;
}

/**
 * Whether a batch that certainly belongs to the log ends at `end` or later. Only batches below `verifiedTo` are
 * certain. A later batch may have been truncated and then brought back by a power failure, in which case the next file
 * has the log's real batches.
 */
function reaches(runs: readonly Run[], end: number, verifiedTo: number): boolean {
  return end <= verifiedTo && runs.some(({ from, to }) => from < verifiedTo && to >= end);
}
