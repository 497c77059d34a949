import { lstatSync, statfsSync, statSync } from 'node:fs';
import { dirname } from 'node:path';

export interface DiskSpace {
  /** Identifies the disk. All directories on it have the same value. */
  readonly disk: string;
  readonly freeBytes: number;
  readonly lacksInodes?: boolean;
  /** Set if the disk could not be measured. */
  readonly isUnknown?: true;
}

/**
 * Returns the free space on the disk of a directory. The directory need not exist yet, but its parent must. An
 * inaccessible directory, or a dangling link, counts as a separate disk without free space.
 */
export function diskSpaceOf(path: string): DiskSpace {
  try {
    const directory = lstatSync(path, { throwIfNoEntry: false }) ? path : dirname(path);
    const { bavail, bsize, files, ffree } = statfsSync(directory);
    // A file system without a limit on inodes reports a total of 0.
    const lacksInodes = files > 0 && ffree === 0;
    return { disk: String(statSync(directory).dev), freeBytes: bavail * bsize, lacksInodes };
  } catch {
    return { disk: path, freeBytes: 0, isUnknown: true };
  }
}
