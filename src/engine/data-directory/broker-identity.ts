// Checks whose directory a broker has, and which version has written it, before anything in it changes.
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

/** These files begin with their version, so that a checkpoint of thousands of logs need not be decoded here. */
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
 * Returns the checkpoint's copy of the directory id. A read error is thrown: a disk on which neither file can be
 * read has failed, and must not pass for a new one.
 */
export function checkpointedDirectoryId(disk: Disk): string | undefined {
  const bytes = readWhole(disk, LOGS_CHECKPOINT_FILE);
  if (bytes === undefined || decodeChecked(bytes) === undefined) return undefined;
  return decodeLogsCheckpoint(disk.locate(LOGS_CHECKPOINT_FILE), bytes).directoryId;
}

/** A missing or unreadable file is returned as an empty one, which fails its checksum too. */
function readOrEmpty(disk: Disk, path: string): Buffer {
  try {
    return readWhole(disk, path) ?? Buffer.alloc(0);
  } catch (error) {
    if (isBadSector(error)) return Buffer.alloc(0);
    throw error;
  }
}
