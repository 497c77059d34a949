// Read-only checks of a broker's directory: which cluster and broker it belongs to, and which format its files have.
import {
  decodeChecked,
  decodeMetaProperties,
  META_PROPERTIES_FILE,
  newerVersionError,
  readWhole,
} from '../log/files/checkpoint-files.ts';
import { type Disk, isBadSector } from '../log/files/disk.ts';
import { decodeLogsCheckpoint, LOGS_CHECKPOINT_FILE } from '../log/files/logs-checkpoint.ts';
import { QUORUM_STATE_PATH } from '../log/quorum-store.ts';
import { invalidDirectoryError } from './directory-layout.ts';

/**
 * The newest known format version of each file. The version comes first in these files, so it can be checked without
 * decoding the rest.
 */
const VERSIONS = { [META_PROPERTIES_FILE]: 1, [LOGS_CHECKPOINT_FILE]: 1, [QUORUM_STATE_PATH]: 1 };

/** Throws if a newer Tidemark has written one of the broker's files. */
export function requireKnownVersions(disk: Disk): void {
  for (const [path, known] of Object.entries(VERSIONS)) {
    const bytes = readOrEmpty(disk, path);
    const version = Number(/^\W*version\W+(\d+)/.exec(bytes.toString('latin1', 0, 32))?.[1]);
    if (version > known && decodeChecked(bytes) !== undefined)
      throw invalidDirectoryError(newerVersionError(disk.locate(path), version, known).message);
  }
}

/**
 * Returns the directory id in meta.properties, or undefined if that file is missing or corrupt. Throws if the
 * directory belongs to another cluster or broker.
 */
export function readDirectoryId(disk: Disk, clusterId: string, broker: number): string | undefined {
  const bytes = readOrEmpty(disk, META_PROPERTIES_FILE);
  if (decodeChecked(bytes) === undefined) return undefined;
  const found = decodeMetaProperties(disk.locate(META_PROPERTIES_FILE), bytes);
  if (found.clusterId === clusterId && found.nodeId === broker) return found.directoryId;
  const owner =
    found.clusterId === clusterId
      ? `broker ${found.nodeId}, not to broker ${broker}`
      : `cluster ${found.clusterId}, not to ${clusterId}`;
  throw invalidDirectoryError(
    `The directory ${disk.locate('')} belongs to ${owner}. Put back the right directory.`,
  );
}

/**
 * Returns the directory id from the broker's checkpoint, as a fallback for an unusable meta.properties. Read errors are
 * thrown: if neither file can be read, the disk has failed, and must not be mistaken for a new, empty disk.
 */
export function checkpointedDirectoryId(disk: Disk): string | undefined {
  const bytes = readWhole(disk, LOGS_CHECKPOINT_FILE);
  if (bytes === undefined || decodeChecked(bytes) === undefined) return undefined;
  return decodeLogsCheckpoint(disk.locate(LOGS_CHECKPOINT_FILE), bytes).directoryId;
}

/**
 * Reads a file. If it is missing or has a bad sector, returns an empty buffer, which callers treat as a corrupt file.
 */
function readOrEmpty(disk: Disk, path: string): Buffer {
  try {
    return readWhole(disk, path) ?? Buffer.alloc(0);
  } catch (error) {
    if (isBadSector(error)) return Buffer.alloc(0);
    throw error;
  }
}
