import { statSync } from 'node:fs';
import { join } from 'node:path';
import { EPOCHS_FILE, LOG_SUFFIX, segmentFile } from '../log/files/file-names.ts';
import type { ClosedLog, Fingerprint, NamedClosedLog } from '../log/files/logs-checkpoint.ts';

/**
 * Returns a fingerprint of a log's files: the inode, size and ctime of each segment, of the epoch checkpoint, and of
 * their directory. Comparing fingerprints shows whether files were changed, added or removed, without reading them.
 * Returns undefined if a file is missing or inaccessible.
 *
 * Only the system can set a ctime, so a copy of the files has a different fingerprint. A change is missed only if it
 * keeps the size and happens within the same clock tick. Indexes and snapshots are left out, because they are verified
 * separately.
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
