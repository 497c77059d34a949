import { statSync } from 'node:fs';
import { join } from 'node:path';
import { PARTITION_METADATA_FILE } from '../log/files/checkpoint-files.ts';
import type { ClosedLog, FileStamp, NamedClosedLog } from '../log/files/closed-logs.ts';
import { EPOCHS_FILE, LOG_SUFFIX, segmentFile } from '../log/files/file-names.ts';

/**
 * A stamp of a log's files, which shows later whether they were changed, without reading them: the inode, the
 * size and the change time of each file. The system sets the change time, and nobody can forge it. The stamp
 * of the directory shows new and removed files. Indexes are left out, because they are checked against their
 * segment anyway. A change within the same clock tick that keeps the size is missed.
 *
 * Undefined if a file is missing or cannot be accessed. A copy of the files has another stamp.
 */
export function stampOf(
  root: string,
  directory: string,
  { segments, epochs }: ClosedLog,
): FileStamp | undefined {
  const path = join(root, directory);
  const stamp: number[] = [];
  try {
    note(stamp, path);
    note(stamp, `${path}/${PARTITION_METADATA_FILE}`);
    if (epochs.length > 0) note(stamp, `${path}/${EPOCHS_FILE}`);
    for (const { baseOffset } of segments) note(stamp, `${path}/${segmentFile(baseOffset, LOG_SUFFIX)}`);
  } catch {
    return undefined;
  }
  return stamp;
}

/** Whether the files still have this stamp. */
export function isUntouched(root: string, log: NamedClosedLog): boolean {
  const stamp = stampOf(root, log.directory, log);
  return stamp?.length === log.stamp.length && stamp.every((number, at) => number === log.stamp[at]);
}

function note(stamp: number[], file: string): void {
  const { ino, size, ctimeMs } = statSync(file);
  stamp.push(ino, size, ctimeMs);
}
