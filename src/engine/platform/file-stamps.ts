import { statSync } from 'node:fs';
import { join } from 'node:path';
import { EPOCHS_FILE, LOG_SUFFIX, segmentFile } from '../log/files/file-names.ts';
import type { ClosedLog, FileStamp, NamedClosedLog } from '../log/files/logs-checkpoint.ts';

/**
 * Returns a stamp of a log's files, which later shows whether they changed, without reading them: the inode,
 * size and ctime of each file. The system sets the ctime, so it cannot be forged. The directory's stamp shows
 * added and removed files. Indexes are left out, because they are checked against their seal anyway. A
 * change within the same clock tick that keeps the size is missed.
 *
 * Undefined if a file is missing or inaccessible. A copy of the files has another stamp.
 */
export function stampOf(
  root: string,
  directory: string,
  { segments, epochs }: ClosedLog,
): FileStamp | undefined {
  const path = join(root, directory);
  const stamp: number[] = [];
  try {
    addStat(stamp, path);
    if (epochs.length > 0) addStat(stamp, `${path}/${EPOCHS_FILE}`);
    for (const { baseOffset } of segments) addStat(stamp, `${path}/${segmentFile(baseOffset, LOG_SUFFIX)}`);
  } catch {
    return undefined;
  }
  return stamp;
}

/** Whether the files still have this stamp. */
export function matchesStamp(root: string, log: NamedClosedLog): boolean {
  const stamp = stampOf(root, log.directory, log);
  return stamp?.length === log.stamp.length && stamp.every((number, at) => number === log.stamp[at]);
}

function addStat(stamp: number[], file: string): void {
  const { ino, size, ctimeMs } = statSync(file);
  stamp.push(ino, size, ctimeMs);
}
