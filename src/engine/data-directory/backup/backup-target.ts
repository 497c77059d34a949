import { existsSync, readdirSync, realpathSync, statSync } from 'node:fs';
import { mkdir, readFile, rmdir } from 'node:fs/promises';
import { dirname, isAbsolute, join, relative, sep } from 'node:path';
import { TidemarkError } from '../../common/errors.ts';
import { FileDisk, PRIVATE_DIRECTORY } from '../../platform/file-disk.ts';
import { holdsCluster, IGNORED_FILES, listSome, makeDirectory } from '../directory-layout.ts';
import { DirectoryLock, isLockFile, LockTakenError } from '../directory-lock.ts';
import {
  type BackupFile,
  type BackupSegment,
  backupPointIdOf,
  commitUpdate,
  type FileMove,
  filesOf,
  finishUpdate,
  isBackup,
  MANIFEST_FILE,
  type Manifest,
  readManifest,
  sizesIn,
  UPDATE_DIRECTORY,
  unlistedFiles,
  writeSynced,
} from './backup-files.ts';
import { hasBackupPoint } from './backup-history.ts';

/** The directory that a backup goes to. It is locked until close(). An earlier backup in it stays until commit(). */
export class BackupTarget {
  readonly path: string;
  readonly #lock: DirectoryLock;
  readonly #isNew: boolean;
  #earlier: Manifest | undefined;
  /** Maps each file of the earlier backup to the size that it had on disk when the target was opened. */
  #sizes: ReadonlyMap<string, number> = new Map();
  /** Maps the final path of each file in the new backup to the file's current path. */
  readonly #sources = new Map<string, string>();
  #newFiles = 0;

  private constructor(path: string, lock: DirectoryLock, isNew: boolean) {
    this.path = path;
    this.#lock = lock;
    this.#isNew = isNew;
  }

  /**
   * Opens and locks a target directory. It must be missing, be empty, or hold a backup that the history of `dataDir`
   * lists. Otherwise this rejects with INVALID_ARGUMENT.
   */
  static async open(path: string, dataDir: string): Promise<BackupTarget> {
    let existing = path;
    while (!existsSync(existing) && dirname(existing) !== existing) existing = dirname(existing);
    if (!statSync(existing).isDirectory()) throw targetError(existing, 'is not a directory');
    if (isInside(path, dataDir) || isInside(realpathSync.native(existing), realpathSync.native(dataDir)))
      throw targetError(path, `lies in the data directory ${dataDir}`);
    const isNew = existing !== path;
    if (isNew) {
      makeDirectory(path);
      await new FileDisk(dirname(path)).syncDirectory('');
    } else requireOwnOrEmpty(path, dataDir);
    const lock = await DirectoryLock.acquire(path).catch((error) => {
      if (!(error instanceof LockTakenError)) throw error;
      const message = `The backup ${path} is in use by ${error.holder}. Wait until it has finished, or use another directory.`;
      throw new TidemarkError('DATA_DIRECTORY_LOCKED', message);
    });
    const target = new BackupTarget(path, lock, isNew);
    try {
      await target.#load(dataDir);
      return target;
    } catch (error) {
      await target.#release();
      throw error;
    }
  }

  async #load(dataDir: string): Promise<void> {
    const { path } = this;
    // Another process may have changed the directory before it was locked.
    requireOwnOrEmpty(path, dataDir);
    await finishUpdate(path);
    this.#earlier = readManifest(path);
    this.#sizes = await sizesIn(path);
    const foreign = unlistedFiles(this.#earlier, this.#sizes);
    if (foreign.length > 0)
      throw targetError(path, `has files that are not part of its backup: ${listSome(foreign)}`);
  }

  get #earlierFiles(): BackupFile[] {
    return this.#earlier === undefined ? [] : filesOf(this.#earlier);
  }

  /** The segments of the earlier backup, by logKey(). Logs with a missing or truncated file are left out. */
  get earlierLogs(): ReadonlyMap<string, readonly BackupSegment[]> {
    const isIntact = ({ path, bytes }: BackupFile): boolean => this.#sizes.get(path) === bytes;
    return new Map(
      Object.entries(this.#earlier?.logs ?? {}).filter(([, segments]) => segments.every(isIntact)),
    );
  }

  /** Begins an update, and discards one that was begun before. */
  async begin(): Promise<void> {
    await finishUpdate(this.path);
    this.#sources.clear();
    await mkdir(join(this.path, UPDATE_DIRECTORY), PRIVATE_DIRECTORY);
  }

  /**
   * Adds a file to the update, and returns a temporary path, at which the caller must write and sync the file. commit()
   * moves the file to `path`.
   */
  add(path: string): string {
    const source = `${UPDATE_DIRECTORY}/${this.#newFiles++}`;
    this.#sources.set(path, source);
    return join(this.path, source);
  }

  /** Adds a small file, unless the earlier backup has it with these bytes. */
  async write(path: string, bytes: Uint8Array): Promise<BackupFile> {
    const file = { path, bytes: bytes.length };
    const isSame =
      this.#sizes.get(path) === bytes.length && (await readFile(join(this.path, path))).equals(bytes);
    if (isSame) this.keep(file, path);
    else await writeSynced(this.add(path), bytes);
    return file;
  }

  /** Keeps a file of the earlier backup, under this path. */
  keep(file: BackupFile, path: string): void {
    this.#sources.set(path, file.path);
  }

  /** Replaces the earlier backup with the files that were added or kept. */
  async commit(manifest: Manifest): Promise<void> {
    await this.write(MANIFEST_FILE, Buffer.from(`${JSON.stringify(manifest)}\n`));
    const moves = Array.from(this.#sources, ([to, from]): FileMove => [from, to]).filter(
      ([from, to]) => from !== to,
    );
    const used = new Set([...this.#sources].flat());
    const removals = this.#earlierFiles.map(({ path }) => path).filter((path) => !used.has(path));
    this.#lock.require();
    await commitUpdate(this.path, moves, removals);
  }

  /**
   * Discards an uncommitted update, and releases the lock. Errors are ignored, because the next backup or start repeats
   * the cleanup.
   */
  async close(): Promise<void> {
    if (this.#lock.isOurs) await finishUpdate(this.path).catch(() => undefined);
    await this.#release();
  }

  async #release(): Promise<void> {
    await this.#lock.release().catch(() => undefined);
    // If open() created the directory and it is still empty, remove it. Someone could mistake it for a backup, and
    // opening it would create a new, empty cluster.
    if (this.#isNew) await rmdir(this.path).catch(() => undefined);
  }
}

function requireOwnOrEmpty(path: string, dataDir: string): void {
  const pointId = backupPointIdOf(path);
  if (pointId !== undefined && !hasBackupPoint(dataDir, pointId))
    throw targetError(
      path,
      `holds a backup that is not from the past of ${dataDir}. After a restore, or a return to an older snapshot, backups need a new target`,
    );
  const names = readdirSync(path).filter((name) => !IGNORED_FILES.has(name) && !isLockFile(name));
  if (names.length === 0 || isBackup(path)) return;
  throw targetError(
    path,
    holdsCluster(path)
      ? 'is a data directory, or a backup that has been opened and may have newer records'
      : `contains ${listSome(names)}`,
  );
}

function targetError(path: string, problem: string): TidemarkError {
  return new TidemarkError(
    'INVALID_ARGUMENT',
    `Nothing was backed up, because ${path} ${problem}. Use an empty directory elsewhere, or an earlier backup of this data directory.`,
  );
}

function isInside(path: string, directory: string): boolean {
  const below = relative(directory, path);
  return !isAbsolute(below) && below.split(sep)[0] !== '..';
}
