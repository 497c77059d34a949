import { join, resolve } from 'node:path';
import type { TidemarkError } from '../common/errors.ts';
import type { Member } from '../core/raft/index.ts';
import { decodeChecked, encodeChecked, readWhole } from '../log/files/checkpoint-files.ts';
import { type Disk, isDiskFault } from '../log/files/disk.ts';
import { brokerName, CLUSTER_FILE } from '../log/files/file-names.ts';
import { isSameDirectory } from '../platform/open-directory.ts';
import {
  type DirectoryLayout,
  guarded,
  invalidDirectoryError,
  layoutAt,
  replaceIn,
} from './directory-layout.ts';

/**
 * The non-default options with which the cluster in this directory was last started. A start that omits an option uses
 * the stored value. Otherwise a CLI command could start the cluster with the default retention, and delete records that
 * the application wants to keep.
 */
export interface HostSettings {
  readonly durability?: 'fsync';
  readonly controllers?: number;
  readonly config?: object;
  /** The names in `listen.users` at the last start with `listen`. Only `tidemark users set` reads them. */
  readonly users?: readonly string[];
}

/**
 * The content of cluster.json: a cluster's identity, initial voters and settings. The data directory and each broker's
 * directory have a copy. All other metadata is in the metadata log.
 */
export interface ClusterFile {
  /** Increases with each change. If the copies of the file differ, the valid copy with the highest revision is used. */
  readonly revision: number;
  /** The id that clients see. A cluster that is restored from a backup gets a new id. */
  readonly clusterId: string;
  /** The cluster's original id, set only after a restore. The files of brokers and voters still contain this id. */
  readonly originId?: string;
  /** Set in a backup. The first start from the backup removes it, and assigns a new `clusterId`. */
  readonly isBackup?: true;
  /**
   * The id of the backup point, in a backup and in a cluster that was restored from it. It reveals a broker's directory
   * that comes from a different backup. The field keeps the term "cut", because it is stored.
   */
  readonly cutId?: string;
  /** Sorted by ascending id. */
  readonly initialVoters: readonly Member[];
  /**
   * Whether the creation is incomplete: some initial voters may not have their files yet, and none has voted.
   */
  readonly isBootstrapping: boolean;
  readonly settings: HostSettings;
  /** The path of the data directory for which this copy was written. Undefined in a backup. */
  readonly dataDir?: string;
}

/** The format version of the whole data directory. Any other is rejected rather than misread. */
const VERSION = 3;

export function encodeClusterFile(cluster: ClusterFile): Buffer {
  return encodeChecked(JSON.stringify({ version: VERSION, ...cluster }));
}

/**
 * Reads one copy of cluster.json, and returns its content or what is wrong with it. Throws for another format version.
 */
function readCopy(disk: Disk): ClusterFile | 'missing' | 'corrupt' | 'unreadable' {
  const path = disk.locate(CLUSTER_FILE);
  try {
    const bytes = readWhole(disk, CLUSTER_FILE);
    if (bytes === undefined) return 'missing';
    const text = decodeChecked(bytes);
    // If the checksum fails, parse the raw bytes, because version 1 was plain JSON without a CRC line. A corrupt newer
    // file is not mistaken for version 1, because its CRC line is not valid JSON.
    const { version = VERSION, ...cluster } = JSON.parse(text ?? bytes.toString()) ?? {};
    if (version === VERSION) return text === undefined ? 'corrupt' : cluster;
    throw invalidDirectoryError(
      `The file ${path} has version ${version}, ${version < VERSION ? 'an older' : 'a newer'} format; this version of Tidemark reads ${VERSION}. Nothing was changed. Use the version that wrote it, or another directory.`,
    );
  } catch (error) {
    if (error instanceof SyntaxError) return 'corrupt';
    if (isDiskFault(error)) return 'unreadable';
    throw error;
  }
}

/**
 * Returns the valid copy of cluster.json with the highest revision, or undefined if no cluster was created in the
 * directory. A copy with `isBackup` is used only if all valid copies have that flag.
 */
export function bestCopy(layout: DirectoryLayout): ClusterFile | undefined {
  const copies = disksOf(layout).map(readCopy);
  const [best] = copies
    .filter((copy) => typeof copy === 'object')
    .sort(
      (one, other) =>
        Number(one.isBackup ?? 0) - Number(other.isBackup ?? 0) || other.revision - one.revision,
    );
  if (best !== undefined || copies.every((copy) => copy === 'missing')) return best;
  // No copy is valid. Read the main copy again, because a read error such as EACCES gives a more helpful message.
  guarded('read', join(layout.path, CLUSTER_FILE), () => readWhole(layout.ownDisk, CLUSTER_FILE));
  throw noCopyError(layout.path, `${copies[0]}`);
}

/** Like bestCopy(), for a directory that another process may hold. */
export function readClusterFile(path: string): ClusterFile | undefined {
  return guarded('read', path, () => bestCopy(layoutAt(resolve(path))));
}

/** Throws if the data directory has another version's format. */
export function requireKnownFormat(path: string): void {
  guarded('read', path, () => disksOf(layoutAt(resolve(path))).forEach(readCopy));
}

export function noCopyError(directory: string, problem = 'missing'): TidemarkError {
  return invalidDirectoryError(
    `The file ${join(directory, CLUSTER_FILE)} is ${problem}, and no broker's directory has a valid copy. Put it back, or restore a backup.`,
  );
}

/** Throws if a copy shows that a broker's directory belongs to another cluster, or to another data directory. */
export function requireOwnCopies(
  layout: DirectoryLayout,
  cluster: ClusterFile,
  disks = disksOf(layout),
): void {
  const { path } = layout;
  for (const disk of disks) {
    const copy = readCopy(disk);
    if (typeof copy === 'string') continue;
    // A restore does not update all copies together. A copy that is still marked as a backup lacks the new cluster id,
    // so compare its original id instead.
    if (copy.isBackup ? originOf(copy) !== originOf(cluster) : copy.clusterId !== cluster.clusterId)
      throw invalidDirectoryError(
        `The directory ${disk.locate('')} belongs to cluster ${copy.clusterId}, but other files in ${path} belong to ${cluster.clusterId}. Put back the right directories.`,
      );
    // Two data directories could link to the same broker's directory, and their locks would not prevent that. So if
    // this copy was written for another path, check for shared directories. After a move or a full copy, there are
    // none.
    const { dataDir = path } = copy;
    if (dataDir === path || isSameDirectory(dataDir, path)) continue;
    const shared = layout
      .brokers()
      .map(brokerName)
      .find((name) => isSameDirectory(join(dataDir, name), join(path, name)));
    if (shared !== undefined)
      throw invalidDirectoryError(
        `The directory ${join(path, shared)} also belongs to the data directory ${dataDir}. Give this one a copy of it, or remove the link in the other.`,
      );
  }
}

/** Whether a broker's directory comes from a backup, and the cluster was not restored from that backup. */
export function isFromOtherBackup(disk: Disk, cluster: ClusterFile): boolean {
  const copy = readCopy(disk);
  return typeof copy === 'object' && copy.isBackup === true && copy.cutId !== cluster.cutId;
}

/**
 * Writes cluster.json to a disk, unless the copy there is up to date. Returns what was wrong with the old copy, if
 * anything. A copy counts as 'outdated' if its revision was below `expected`.
 */
export async function storeCopy(
  layout: DirectoryLayout,
  disk: Disk,
  cluster: ClusterFile,
  expected = cluster.revision,
): Promise<string | undefined> {
  const found = readCopy(disk);
  const bytes = encodeClusterFile({ ...cluster, dataDir: layout.path });
  if (typeof found === 'object' && encodeClusterFile(found).equals(bytes)) return undefined;
  await replaceIn(layout, disk, CLUSTER_FILE, bytes);
  if (typeof found === 'string') return found;
  return found.revision < expected && !found.isBackup ? 'outdated' : undefined;
}

/** Returns the cluster's original id, which the files of brokers and voters keep even after a restore. */
export function originOf({ clusterId, originId = clusterId }: ClusterFile): string {
  return originId;
}

function disksOf(layout: DirectoryLayout): Disk[] {
  return [layout.ownDisk, ...layout.brokers().map(layout.disk)];
}
