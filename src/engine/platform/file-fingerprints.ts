import { statSync } from 'node:fs';
import { join } from 'node:path';
import { EPOCHS_FILE, LOG_SUFFIX, segmentFile } from '../log/files/file-names.ts';
import type { ClosedLog, Fingerprint, NamedClosedLog } from '../log/files/logs-checkpoint.ts';

/**
 * Returns a fingerprint of a log's files, which later shows whether they changed, without reading them: the inode,
 * size and ctime of each file. The system sets the ctime, so it cannot be forged. The directory's fingerprint shows
 * added and removed files. Indexes are left out, because they are checked against their seal anyway. A
 * change within the same clock tick that keeps the size is missed.
 *
 * Undefined if a file is missing or inaccessible. A copy of the files has another fingerprint.
 */
export function fingerprintOf(
  root: string,
  directory: string,
  { segments, epochs }: ClosedLog,
): Fingerprint | undefined {
  const path = join(root, directory);
  const fingerprint: number[] = [];
  try {
    addStat(fingerprint, path);
    if (epochs.length > 0) addStat(fingerprint, `${path}/${EPOCHS_FILE}`);
    for (const { baseOffset } of segments)
      addStat(fingerprint, `${path}/${segmentFile(baseOffset, LOG_SUFFIX)}`);
  } catch {
    return undefined;
  }
  return fingerprint;
}

/** Whether the files still have this fingerprint. */
export function matchesFingerprint(root: string, log: NamedClosedLog): boolean {
  const fingerprint = fingerprintOf(root, log.directory, log);
  return (
    fingerprint?.length === log.fingerprint.length &&
    fingerprint.every((number, at) => number === log.fingerprint[at])
  );
}

function addStat(fingerprint: number[], file: string): void {
  const { ino, size, ctimeMs } = statSync(file);
  fingerprint.push(ino, size, ctimeMs);
}
