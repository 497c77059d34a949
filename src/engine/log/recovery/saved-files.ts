// Bytes that a repair drops are kept in the broker's `corrupt/` directory:
//
//   orders-0.<topic id>.244-299.cut    valid batches that were cut, until the log's start has passed their offsets
//   orders-0.<topic id>.244-299.lost   what was left of lost batches, until the user deletes the file

import { listIfExists } from '../files/checkpoint-files.ts';
import { type Disk, DiskError } from '../files/disk.ts';

export const SAVED_DIRECTORY = 'corrupt';
/** Leaves space for two offsets in a name of 255 bytes. The end of a log's name identifies it. */
const MAX_LOG_NAME_LENGTH = 200;

export interface SavedFile {
  readonly path: string;
  readonly kind: 'cut' | 'lost';
  /** The name of the log's directory, or the end of a long one. */
  readonly log: string;
  readonly from: number;
  readonly to: number;
}

export function savedPath(directory: string, kind: SavedFile['kind'], from: number, to: number): string {
  return `${SAVED_DIRECTORY}/${directory.slice(-MAX_LOG_NAME_LENGTH)}.${from}-${to - 1}.${kind}`;
}

/** Lists a broker's files of one kind: all of them, or those of the log in `directory`. */
export function savedFiles(disk: Disk, kind: SavedFile['kind'], directory?: string): SavedFile[] {
  return listIfExists(disk, SAVED_DIRECTORY).flatMap((name) => {
    const [, log, first, last, suffix] = /^(.+)\.(\d+)-(\d+)\.(cut|lost)$/.exec(name) ?? [];
    if (suffix !== kind || log !== (directory?.slice(-MAX_LOG_NAME_LENGTH) ?? log)) return [];
    return { path: `${SAVED_DIRECTORY}/${name}`, kind, log, from: Number(first), to: Number(last) + 1 };
  });
}

/** Removes the cuts below the starts of these logs. */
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
