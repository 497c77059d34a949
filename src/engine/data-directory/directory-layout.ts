// Locates the files of a cluster, and turns directory errors into messages for the user.
import { existsSync, lstatSync, mkdirSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { show, TidemarkError } from '../common/errors.ts';
import { META_PROPERTIES_FILE, replaceFile, replaceFileNow } from '../log/files/checkpoint-files.ts';
import type { Disk } from '../log/files/disk.ts';
import { brokerName, CLUSTER_FILE } from '../log/files/file-names.ts';
import { QUORUM_DIRECTORY } from '../log/quorum-store.ts';
import { DeferredDisk } from '../platform/deferred-disk.ts';
import { FileDisk, PRIVATE_DIRECTORY } from '../platform/file-disk.ts';
import { callFs } from '../platform/io-threads.ts';
import { isSameDirectory, OpenDirectory } from '../platform/open-directory.ts';
import type { Platform } from '../platform/ports.ts';
import { bootId } from '../platform/process-identity.ts';
import { newUuid } from '../platform/random.ts';
import { systemPlatform } from '../platform/system.ts';
import type { DirectoryLock } from './directory-lock.ts';

/**
 * Files that file systems and file managers create, and that projects add for Git. A directory with only these counts
 * as empty.
 */
export const IGNORED_FILES = new Set([
  'lost+found',
  '.DS_Store',
  'desktop.ini',
  'Thumbs.db',
  '.gitkeep',
  '.gitignore',
]);

/** How many files an error message lists. */
const MAX_LISTED_FILES = 3;

export const BROKER_NAME = /^broker-([1-9]\d*)$/;

export type DirectoryPlatform = Pick<Platform, 'clock' | 'newUuid'>;

export interface DirectoryLayout {
  readonly path: string;
  /** A path to the directory. For a locked directory on Linux, it works even if another volume is mounted over it. */
  readonly root: string;
  /** Identifies the boot of the machine. Where the system has no such id, it identifies this run of the cluster. */
  readonly boot: string;
  /** The source of the ids and timestamps that the main thread writes into the brokers' directories. */
  readonly platform: DirectoryPlatform;
  /** The disk with the data directory's own files. */
  readonly ownDisk: Disk;
  /** The brokers that have a directory, or a link that may be dangling. */
  brokers(): number[];
  /**
   * Whether the broker has a directory or a link. Unlike brokers(), this needs no file descriptor, and never throws.
   */
  hasBroker(broker: number): boolean;
  /**
   * Returns a path to a broker's directory. On Linux, after makeLogDir(), the path works even if another volume is
   * mounted over it.
   */
  rootOf(broker: number): string;
  disk(broker: number): Disk;
  /** Returns the disk with the files of a broker's voter. Its writes do not block this thread. */
  voterDisk(broker: number): Disk;
  /** Creates a broker's directory, if there is none. */
  makeLogDir(broker: number): Promise<void>;
  /** Empties a broker's directory. The directory stays, because it may be a link or a mount point. */
  wipe(broker: number): Promise<void>;
  /** Undefined for a temporary directory, which no other process uses. */
  readonly lock: Partial<Pick<DirectoryLock, 'file' | 'hostSocket'>> | undefined;
  /**
   * Whether the directory is still there and belongs to us. It may be deleted or replaced while the cluster
   * runs.
   */
  isOurs(): boolean;
  readonly close: () => Promise<void>;
}

export function layoutAt(
  path: string,
  lock?: DirectoryLock,
  close = (): Promise<void> => Promise.resolve(),
): DirectoryLayout {
  const root = lock?.root ?? path;
  const requireLock = lock?.require;
  const ownDisk = new FileDisk(path, { root, requireLock });
  const displayPath = (id: number): string => join(path, brokerName(id));
  const logDirs = new Map<number, { readonly root: string; readonly disk: FileDisk }>();
  /** All directories that were opened, even those that were replaced since: threads may still use them. */
  const opened: OpenDirectory[] = [];
  const isOpen = (id: number): boolean =>
    isSameDirectory(join(root, brokerName(id)), logDirs.get(id)?.root ?? '');
  const open = (id: number): void => {
    if (isOpen(id)) return;
    const directory = new OpenDirectory(join(root, brokerName(id)));
    opened.push(directory);
    logDirs.set(id, {
      root: directory.root,
      disk: new FileDisk(displayPath(id), { root: directory.root, requireLock }),
    });
  };
  const disk = (id: number): FileDisk =>
    (isOpen(id) ? logDirs.get(id)?.disk : undefined) ??
    new FileDisk(displayPath(id), { root: join(root, brokerName(id)), requireLock });
  return {
    path,
    root,
    lock,
    boot: bootId() || newUuid(),
    platform: systemPlatform,
    ownDisk,
    close: async () => {
      try {
        await close();
      } catch (cause) {
        throw directoryError('released', path, cause);
      } finally {
        logDirs.clear();
        for (const directory of opened.splice(0)) directory.close();
      }
    },
    isOurs: () => holdsCluster(path) && lock?.isOurs !== false,
    brokers: () => brokersIn(root),
    hasBroker: (id) => isThere(join(root, brokerName(id))),
    rootOf: (id) => logDirs.get(id)?.root ?? displayPath(id),
    disk,
    voterDisk: (id) => new DeferredDisk(disk(id), QUORUM_DIRECTORY),
    makeLogDir: async (id) => {
      if (!existsSync(join(root, brokerName(id), '/'))) {
        ownDisk.makeDirectory(brokerName(id));
        // Sync the parent. Otherwise a power failure could remove the new directory, even with synced files in it.
        if (lock !== undefined) await ownDisk.syncDirectory('');
      }
      open(id);
    },
    wipe: async (id) => {
      const directory = join(root, brokerName(id));
      try {
        for (const name of existsSync(directory) ? readdirSync(directory) : [])
          if (!IGNORED_FILES.has(name))
            await callFs('rm', join(directory, name), { recursive: true, force: true });
      } catch (cause) {
        throw directoryError('emptied', displayPath(id), cause);
      }
    },
  };
}

/** Replaces a file atomically, and durably unless the directory is temporary. */
export async function replaceIn(
  { lock }: DirectoryLayout,
  disk: Disk,
  path: string,
  bytes: Uint8Array,
): Promise<void> {
  await (lock === undefined ? replaceFileNow : replaceFile)(disk, path, bytes);
}

/**
 * Resolves the symbolic links in an absolute path. If the end of the path cannot be resolved, that part is kept as it
 * is. `known` remembers the results of earlier calls, so that a link that was deleted since still resolves to its old
 * target.
 */
export function realPath(path: string, known = new Map<string, string>()): string {
  try {
    const real = realpathSync.native(path);
    if (real === path) known.delete(path);
    else known.set(path, real);
    return real;
  } catch {
    const earlier = known.get(path);
    // Use the earlier result only if the link was deleted. If the link exists but did not resolve, its target has
    // changed.
    if (earlier !== undefined && existsSync(earlier) && !isThere(path)) return earlier;
    return dirname(path) === path ? path : join(realPath(dirname(path), known), basename(path));
  }
}

function isThere(path: string): boolean {
  try {
    return lstatSync(path, { throwIfNoEntry: false }) !== undefined;
  } catch {
    return false;
  }
}

/** Creates a directory and its parents, one by one. A recursive mkdir never returns on file systems such as /proc. */
export function makeDirectory(path: string): void {
  const stats = statSync(path, { throwIfNoEntry: false });
  if (stats?.isDirectory() === true) return;
  if (stats !== undefined)
    throw invalidDirectoryError(`The path ${path} is a file, but dataDir must be a directory.`);
  if (lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() === true) {
    throw invalidDirectoryError(
      `The path ${path} is a symbolic link to a missing directory. Create that directory, or use another one.`,
    );
  }
  makeDirectory(dirname(path));
  try {
    mkdirSync(path, PRIVATE_DIRECTORY);
  } catch (cause) {
    // Another process has just created it.
    if ((cause as NodeJS.ErrnoException).code !== 'EEXIST') throw cause;
  }
}

export function brokersIn(path: string): number[] {
  return readdirSync(path, { withFileTypes: true })
    .filter((entry) => !entry.isFile())
    .flatMap(({ name }) => BROKER_NAME.exec(name)?.[1] ?? [])
    .map(Number);
}

/**
 * Removes the entries of the brokers' directories whose names end with `suffix`, except for those named in `kept`.
 * Errors are ignored, because the next backup or start tries again.
 */
export async function removeInLogDirs(
  root: string,
  suffix: string,
  kept: readonly string[] = [],
): Promise<void> {
  const list = (path: string): Promise<string[]> => callFs('readdir', path).catch(() => []);
  for (const broker of await list(root)) {
    if (!BROKER_NAME.test(broker)) continue;
    for (const name of await list(join(root, broker)))
      if (name.endsWith(suffix) && !kept.includes(name))
        await callFs('rm', join(root, broker, name), { recursive: true }).catch(() => undefined);
  }
}

export function isDirectory(path: string): boolean {
  return guarded('used', path, () => statSync(path, { throwIfNoEntry: false })?.isDirectory() === true);
}

export function readIfExists(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw cause;
  }
}

/** Whether a cluster has been started in this directory. */
export function holdsCluster(path: string): boolean {
  // A directory with meta.properties belongs to one broker. It has a cluster.json too, but is not a data directory.
  if (existsSync(join(path, META_PROPERTIES_FILE))) return false;
  const hasCopy = (directory: string): boolean => existsSync(join(path, directory, CLUSTER_FILE));
  try {
    return hasCopy('') || brokersIn(path).map(brokerName).some(hasCopy);
  } catch {
    return false;
  }
}

const reasons: Readonly<Record<string, string>> = {
  EACCES: 'this user has no permission; grant it, or use another directory',
  EPERM: 'this user has no permission; grant it, or use another directory',
  EROFS: 'the file system is read-only; use another directory',
  ENOSPC: 'the disk is full or has no inodes left; delete some files, or use another directory',
  EDQUOT: 'the quota is used up; free some space, or use another directory',
  EEXIST: 'a file has this name already; dataDir must be a directory',
  EISDIR: 'it is a directory, but must be a file; move it away',
  ELOOP: 'its symbolic links form a loop; use another directory',
  ENAMETOOLONG: 'the path is too long; use a shorter one',
  ENOENT: 'the file system does not allow a directory there; use another one',
  ENOTDIR: 'a part of the path is a file; dataDir must be a directory',
};

/** Runs `action`, and wraps its errors with directoryError(). `done` is a verb for the message, such as 'created'. */
export function guarded<T>(done: string, path: string, action: () => T): T {
  try {
    return action();
  } catch (cause) {
    throw directoryError(done, path, cause);
  }
}

/** Wraps a system error in a message that says what to do. */
export function directoryError(done: string, path: string, cause: unknown): TidemarkError {
  if (cause instanceof TidemarkError) return cause;
  const { code = '', message } = cause as NodeJS.ErrnoException;
  const reason = reasons[code] ?? message;
  return new TidemarkError(
    'DATA_DIRECTORY_INVALID',
    `The data directory cannot be used: ${path} could not be ${done} (${code || basename(path)}): ${reason}.`,
    { cause },
  );
}

/** Names some of these files, for an error message. */
export function listSome(names: readonly string[]): string {
  const more = names.length > MAX_LISTED_FILES ? ` and ${names.length - MAX_LISTED_FILES} more` : '';
  return `${names.slice(0, MAX_LISTED_FILES).map(show).join(', ')}${more}`;
}

export function invalidDirectoryError(message: string): TidemarkError {
  return new TidemarkError('DATA_DIRECTORY_INVALID', message);
}
