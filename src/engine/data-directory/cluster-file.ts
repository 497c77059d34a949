import { join, resolve } from 'node:path';
import type { TidemarkError } from '../common/errors.ts';
import type { Member } from '../core/raft/index.ts';
import { decodeChecked, encodeChecked, readWhole } from '../log/files/checkpoint-files.ts';
import { type Disk, isDiskFault } from '../log/files/disk.ts';
import { brokerName, CLUSTER_FILE } from '../log/files/file-names.ts';
import { leadsTo } from '../platform/open-directory.ts';
import {
  type DirectoryLayout,
  guarded,
  invalidDirectoryError,
  layoutAt,
  replaceIn,
} from './directory-layout.ts';

/**
 * The options with which the directory was last hosted, except for defaults. A host that omits an option gets the
 * stored one. Otherwise a command that runs with the defaults could delete records that the application retains.
 */
export interface HostSettings {
  readonly durability?: 'fsync';
  readonly controllers?: number;
  readonly config?: object;
}

/** The initial state of a cluster, and its settings. All other changes are in its metadata log. */
export interface ClusterFile {
  /** Rises with each change. The valid copy with the highest revision counts. */
  readonly revision: number;
  /** Names one history: each restore of a backup draws a new id. */
  readonly clusterId: string;
  /** Set after a restore: the id with which the cluster was created, which the files of brokers and voters keep. */
  readonly originId?: string;
  /** Set in a backup, until a start has given it an id of its own. */
  readonly isBackup?: true;
  /**
   * The id of a backup's backup point. It stays after the restore, to tell the brokers of that backup from those of any
   * other. The field keeps the term "cut", because it is stored.
   */
  readonly cutId?: string;
  /** Sorted by ascending id. */
  readonly initialVoters: readonly Member[];
  /**
   * Whether the creation is incomplete: some initial voters may not have their files yet, and none has voted.
   */
  readonly isBootstrapping: boolean;
  readonly settings: HostSettings;
  /** The data directory whose host has written this copy. A backup names none. */
  readonly dataDir?: string;
}

/** The format version of the whole data directory. Any other is rejected rather than misread. */
const VERSION = 3;

export function encodeClusterFile(cluster: ClusterFile): Buffer {
  return encodeChecked(JSON.stringify({ version: VERSION, ...cluster }));
}

/** Returns a valid copy, or else what is wrong with the file. Throws if it has another version. */
function readCopy(disk: Disk): ClusterFile | 'missing' | 'corrupt' | 'unreadable' {
  const path = disk.locate(CLUSTER_FILE);
  try {
    const bytes = readWhole(disk, CLUSTER_FILE);
    if (bytes === undefined) return 'missing';
    const text = decodeChecked(bytes);
    // Version 1 had no CRC line. With that line, a corrupt file is not JSON, so it cannot pass for another version.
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
 * Returns the valid copy with the highest revision, or undefined if no cluster was created in the directory. A
 * backup's copy counts only if there is no other.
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
  // The error of the read says more, for example that this user has no permission.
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
    // A restore gives its new id to one copy first.
    if (copy.isBackup ? originOf(copy) !== originOf(cluster) : copy.clusterId !== cluster.clusterId)
      throw invalidDirectoryError(
        `The directory ${disk.locate('')} belongs to cluster ${copy.clusterId}, but other files in ${path} belong to ${cluster.clusterId}. Put back the right directories.`,
      );
    // The lock does not cover a linked directory. A data directory that was moved, or copied in full, shares none.
    const { dataDir = path } = copy;
    if (dataDir === path || leadsTo(dataDir, path)) continue;
    const shared = layout
      .brokers()
      .map(brokerName)
      .find((name) => leadsTo(join(dataDir, name), join(path, name)));
    if (shared !== undefined)
      throw invalidDirectoryError(
        `The directory ${join(path, shared)} also belongs to the data directory ${dataDir}. Give this one a copy of it, or remove the link in the other.`,
      );
  }
}

/** Whether a broker's directory is part of a backup from which the others were not restored. */
export function isFromOtherBackup(disk: Disk, cluster: ClusterFile): boolean {
  const copy = readCopy(disk);
  return typeof copy === 'object' && copy.isBackup === true && copy.cutId !== cluster.cutId;
}

/** Writes a copy, unless it is up to date. Returns what was wrong with it, given the `expected` revision. */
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

/** The id in the files of brokers and voters. */
export function originOf({ clusterId, originId = clusterId }: ClusterFile): string {
  return originId;
}

function disksOf(layout: DirectoryLayout): Disk[] {
  return [layout.ownDisk, ...layout.brokers().map(layout.disk)];
}
