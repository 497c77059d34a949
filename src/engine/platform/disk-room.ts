import { existsSync, statfsSync, statSync } from 'node:fs';
import { dirname } from 'node:path';

/** The disk that holds a directory, and its room. */
export interface DiskRoom {
  /** Identifies the disk. All directories on it have the same value. */
  readonly disk: string;
  readonly freeBytes: number;
}

/**
 * Measures the disk of a directory, which may be missing yet. If it cannot be reached, it counts as a disk of
 * its own, without room.
 */
export function diskRoomOf(path: string): DiskRoom {
  try {
    const directory = existsSync(path) ? path : dirname(path);
    const { bavail, bsize } = statfsSync(directory);
    return { disk: String(statSync(directory).dev), freeBytes: bavail * bsize };
  } catch {
    return { disk: path, freeBytes: 0 };
  }
}
