import { lstatSync, statfsSync, statSync } from 'node:fs';
import { dirname } from 'node:path';

export interface DiskSpace {
  /** Identifies the disk. All directories on it have the same value. */
  readonly disk: string;
  readonly freeBytes: number;
  /** Set if the disk could not be measured. */
  readonly isUnknown?: true;
}

/**
 * Measures the disk of a directory, which may not exist yet. An inaccessible one, or a dangling link, counts
 * as a separate disk without free space.
 */
export function diskSpaceOf(path: string): DiskSpace {
  try {
    const directory = lstatSync(path, { throwIfNoEntry: false }) ? path : dirname(path);
    const { bavail, bsize } = statfsSync(directory);
    return { disk: String(statSync(directory).dev), freeBytes: bavail * bsize };
  } catch {
    return { disk: path, freeBytes: 0, isUnknown: true };
  }
}
