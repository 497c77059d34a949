// The broker's `corrupt/` directory keeps what a repair cannot restore, and committed batches that a truncation drops:
//
//   orders-0.<topic id>.244-299.cut      bytes that were cut, until the log's start has passed their offsets
//   orders-0.<topic id>.244-299.lost     what was left of lost batches, until the user deletes the file
//   orders-0.<topic id>.200-399.1.lost   the same, but a whole segment file. The extra number makes the name unique

import { listIfExists, openIfExists, renameIfExists, syncFile } from '../files/checkpoint-files.ts';
import { type Disk, DiskError, type DiskFile } from '../files/disk.ts';
import { nameOf, parentOf } from '../files/file-names.ts';
import { SegmentReader } from '../segments/segment-reader.ts';

export const SAVED_DIRECTORY = 'corrupt';
/**
 * How much of a log's name goes into a file name, which has 255 bytes and must hold two offsets too. A longer name
 * loses its beginning, because the partition number and the topic id are at its end.
 */
const MAX_LOG_NAME_LENGTH = 200;

export interface SavedFile {
  readonly path: string;
  readonly kind: 'cut' | 'lost';
  /** The name of the log's directory, shortened to its last MAX_LOG_NAME_LENGTH characters. */
  readonly log: string;
  readonly from: number;
  readonly to: number;
  /** Whether the file was a segment, which begins at `from`. */
  readonly isSegment: boolean;
}

export function savedPath(directory: string, kind: SavedFile['kind'], from: number, to: number): string {
  return `${SAVED_DIRECTORY}/${directory.slice(-MAX_LOG_NAME_LENGTH)}.${from}-${to - 1}.${kind}`;
}

/** Lists a broker's files of one kind: all of them, or those of the log in `directory`. */
export function savedFiles(disk: Disk, kind: SavedFile['kind'], directory?: string): SavedFile[] {
  return listIfExists(disk, SAVED_DIRECTORY).flatMap((name) => {
    const [, log, first, last, number, suffix] = /^(.+)\.(\d+)-(\d+)(\.\d+)?\.(cut|lost)$/.exec(name) ?? [];
    if (suffix !== kind || log !== (directory?.slice(-MAX_LOG_NAME_LENGTH) ?? log)) return [];
    return {
      path: `${SAVED_DIRECTORY}/${name}`,
      kind,
      log,
      from: Number(first),
      to: Number(last) + 1,
      isSegment: number !== undefined,
    };
  });
}

/**
 * Copies a byte range of the file at `path` to `savedTo`. It appends, because an earlier repair may have saved the same
 * offsets under that name. If a sector cannot be read, returns the error instead of throwing it.
 */
export function saveBytes(
  disk: Disk,
  path: string,
  from: number,
  to: number,
  savedTo: string,
): DiskError | undefined {
  const copy = disk.open(savedTo, 'create');
  let source: DiskFile | undefined;
  try {
    source = openIfExists(disk, path);
    const reader = new SegmentReader(source);
    Array.from(reader.copyTo(copy, from, to));
    return reader.errorIn(from, to);
  } finally {
    source?.close();
    copy.close();
  }
}

/**
 * Moves the segment file that holds the offsets [from, to) into `corrupt/`, and returns its new path. The caller must
 * first make that directory durable with syncSaved().
 */
export function saveSegment(disk: Disk, path: string, from: number, to: number): string {
  const names = disk.list(SAVED_DIRECTORY);
  for (let number = 1; ; number++) {
    const savedTo = savedPath(parentOf(path), 'lost', from, to).replace(/lost$/, `${number}.lost`);
    if (names.includes(nameOf(savedTo))) continue;
    renameIfExists(disk, path, savedTo);
    return savedTo;
  }
}

/** Makes saved files durable, with their directory. The user may have deleted them already. */
export async function syncSaved(disk: Disk, paths: readonly string[]): Promise<void> {
  disk.makeDirectory(SAVED_DIRECTORY);
  for (const path of paths) if (disk.list(SAVED_DIRECTORY).includes(nameOf(path))) await syncFile(disk, path);
  await Promise.all([SAVED_DIRECTORY, ''].map((directory) => disk.syncDirectory(directory)));
}

/** Removes the `.cut` files of these logs whose offsets are all below the log's start. */
export function removeCuts(
  disk: Disk,
  logs: readonly { readonly directory: string; readonly logStart: number }[],
): void {
  try {
    for (const { path, log, to } of savedFiles(disk, 'cut'))
      if (logs.some(({ directory, logStart }) => logStart >= to && directory.endsWith(log)))
        disk.remove(path);
  } catch (error) {
    // A file that stays does no harm.
    if (!(error instanceof DiskError)) throw error;
  }
}
