// What a backup has besides the files of a data directory, and how it is updated and restored.
//
//    tidemark-backup.json   lists all files. The first start removes it, which leaves an ordinary data directory
//    .backup-update/        the new files of an update, named 0, 1, 2, ...
//      removals.json        the files that the update removes; deleted once they are gone
//      moves.json           where each file goes. The update is committed once this exists
//
// Until an update is committed, the earlier backup is unchanged. If the update is interrupted after its commit, the
// next process that locks the directory finishes it.
import { existsSync, fdatasync } from 'node:fs';
import {
  type FileHandle,
  mkdir,
  open,
  readdir,
  rename as renameInPool,
  rm,
  rmdir,
  stat,
} from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { FileDisk, PRIVATE_DIRECTORY, PRIVATE_FILE } from '../../platform/file-disk.ts';
import { rename } from '../../platform/rename.ts';
import type { LastBatch } from '../../shared/backup-point.ts';
import {
  directoryError,
  IGNORED_FILES,
  invalidDirectoryError,
  listSome,
  readIfExists,
} from '../directory-layout.ts';
import { isLockFile } from '../directory-lock.ts';

export const MANIFEST_FILE = 'tidemark-backup.json';
export const UPDATE_DIRECTORY = '.backup-update';
const REMOVALS_FILE = `${UPDATE_DIRECTORY}/removals.json`;
const MOVES_FILE = `${UPDATE_DIRECTORY}/moves.json`;

export const MANIFEST_VERSION = 5;

/** Paths are relative to the backup, with '/' as separator. */
export interface BackupFile {
  readonly path: string;
  readonly bytes: number;
}

export interface BackupSegment extends BackupFile {
  readonly baseOffset: number;
  readonly last: LastBatch;
  /** A checksum over all batches. */
  readonly digest: number;
  /** The offsets whose records were lost before the backup. */
  readonly holes: readonly (readonly [from: number, to: number])[];
}

export interface Manifest {
  readonly version: number;
  /** The id of the backup point that the backup holds. The field keeps the term "cut", because it is stored. */
  readonly cutId: string;
  /** All files but the segments and the manifest itself. */
  readonly files: readonly BackupFile[];
  /** The segments of each log, by its logKey(). */
  readonly logs: Readonly<Record<string, readonly BackupSegment[]>>;
  /**
   * The directories of all replicas. The restore creates any that are missing, because some tools drop empty
   * directories when they copy a backup.
   */
  readonly replicas: readonly string[];
}

export type FileMove = readonly [from: string, to: string];

export function filesOf({ files, logs }: Manifest): BackupFile[] {
  return [...files, ...Object.values(logs).flat()];
}

/** Whether the directory holds a backup, complete or not, that was never opened as a data directory. */
export function isBackup(root: string): boolean {
  return existsSync(join(root, MANIFEST_FILE)) || existsSync(join(root, UPDATE_DIRECTORY));
}

/** Throws if the first backup to this directory is still running, or was interrupted before its commit. */
export function requireCompleteBackup(root: string): void {
  if (existsSync(join(root, MOVES_FILE)) || existsSync(join(root, MANIFEST_FILE))) return;
  throw invalidDirectoryError(
    `The directory ${root} holds a backup that is still running, or was interrupted. Let it finish or repeat it, or use another directory.`,
  );
}

export function readManifest(root: string): Manifest | undefined {
  const manifest = readJson<Manifest>(join(root, MANIFEST_FILE));
  if (manifest === undefined) return undefined;
  if (manifest?.version === MANIFEST_VERSION) {
    requireRelative(root, [...filesOf(manifest).map(({ path }) => path), ...manifest.replicas]);
    return manifest;
  }
  throw invalidDirectoryError(
    `The file ${join(root, MANIFEST_FILE)} does not describe a backup that this version of Tidemark can use. Use the version that has written it, or another directory.`,
  );
}

/** Returns the id of the backup point that a backup holds, even if its update is unfinished. Changes nothing. */
export function backupPointIdOf(root: string): string | undefined {
  const moves = readJson<FileMove[]>(join(root, MOVES_FILE));
  const pending = moves?.find(([, to]) => to === MANIFEST_FILE)?.[0];
  // Prefer the manifest of a committed update. If it is no longer in the update's directory, it was moved into place.
  const manifest = (pending ? readJson<Manifest>(join(root, pending)) : undefined) ?? readManifest(root);
  return manifest?.cutId;
}

/** Returns the files of a backup that its manifest does not list. */
export function unlistedFiles(manifest: Manifest | undefined, sizes: ReadonlyMap<string, number>): string[] {
  const listed = new Set(manifest && filesOf(manifest).map(({ path }) => path));
  return [...sizes.keys()].filter((path) => path !== MANIFEST_FILE && !listed.has(path));
}

/** Returns the files in the manifest that are missing or have the wrong size. Without a manifest, the list is empty. */
export async function missingFiles(root: string, found?: ReadonlyMap<string, number>): Promise<string[]> {
  const manifest = readManifest(root);
  if (manifest === undefined) return [];
  const sizes = found ?? (await sizesIn(root));
  return filesOf(manifest).flatMap(({ path, bytes }) => (sizes.get(path) === bytes ? [] : [path]));
}

/** Turns a backup into a data directory. The caller must hold its lock. */
export async function restoreBackup(root: string): Promise<void> {
  try {
    requireCompleteBackup(root);
    await finishUpdate(root);
    const sizes = await sizesIn(root);
    const missing = await missingFiles(root, sizes);
    if (missing.length > 0)
      throw invalidDirectoryError(
        `The backup ${root} is incomplete: ${listSome(missing)} is missing or has another size. Copy it again. To open it all the same, delete ${MANIFEST_FILE}.`,
      );
    const manifest = readManifest(root) as Manifest;
    const unlisted = unlistedFiles(manifest, sizes);
    if (unlisted.length > 0)
      throw invalidDirectoryError(
        `The backup ${root} has files that are not part of it: ${listSome(unlisted)}. Remove them, or copy the backup again, to an empty directory.`,
      );
    const { replicas } = manifest;
    await makeDirectories(root, replicas);
    await syncDirectories(root, replicas);
    await rm(join(root, MANIFEST_FILE));
    await syncDirectories(root, [MANIFEST_FILE]);
  } catch (cause) {
    throw directoryError('restored', root, cause);
  }
}

/** Commits an update whose files are written and synced, and finishes it. */
export async function commitUpdate(
  root: string,
  moves: readonly FileMove[],
  removals: readonly string[],
): Promise<void> {
  // Create the directories first, so that a full disk causes an error before the commit rather than after it.
  await makeDirectories(root, parentsOf(moves));
  await writeSynced(join(root, REMOVALS_FILE), Buffer.from(JSON.stringify(removals)));
  await writeSynced(join(root, `${MOVES_FILE}.tmp`), Buffer.from(JSON.stringify(moves)));
  await syncDirectories(root, [MOVES_FILE]);
  await rename(join(root, `${MOVES_FILE}.tmp`), join(root, MOVES_FILE), renameInPool);
  await finishUpdate(root);
}

/** Finishes a committed update, or discards an uncommitted update. It can be repeated after a crash at any point. */
export async function finishUpdate(root: string): Promise<void> {
  if (!existsSync(join(root, UPDATE_DIRECTORY))) return;
  const moves = readJson<FileMove[]>(join(root, MOVES_FILE));
  if (moves !== undefined) {
    await syncDirectories(root, [MOVES_FILE]);
    const removals = readJson<string[]>(join(root, REMOVALS_FILE)) ?? [];
    requireRelative(root, [...moves.flat(), ...removals]);
    // sizesIn() is called because it throws on symbolic links, which could lead to files outside the backup.
    await sizesIn(root);
    for (const path of removals) await rm(join(root, path), { force: true });
    await syncDirectories(root, removals);
    // Delete the list of removals before moving any file. Otherwise the removals would be repeated after a crash, and
    // on a case-insensitive file system they could match a new file.
    await rm(join(root, REMOVALS_FILE), { force: true });
    await syncDirectories(root, [REMOVALS_FILE]);
    // Remove empty directories first. On a case-insensitive file system, a new topic `Orders` could otherwise reuse the
    // directory of a deleted topic `orders`.
    await removeEmptyDirectories(root, '');
    await makeDirectories(root, parentsOf(moves));
    for (const [from, to] of moves)
      if (existsSync(join(root, from))) await rename(join(root, from), join(root, to), renameInPool);
    await syncDirectories(root, moves.flat());
    await rm(join(root, MOVES_FILE));
  }
  await removeEmptyDirectories(root, '');
  await rm(join(root, UPDATE_DIRECTORY), { recursive: true, force: true });
  await syncDirectories(root, [UPDATE_DIRECTORY]);
}

/** Maps the path of each file to its size, apart from the lock and IGNORED_FILES. */
export async function sizesIn(
  root: string,
  directory = '',
  sizes = new Map<string, number>(),
): Promise<typeof sizes> {
  for (const entry of await readdir(join(root, directory), { withFileTypes: true })) {
    const path = `${directory}${entry.name}`;
    if (IGNORED_FILES.has(entry.name) || isLockFile(path)) continue;
    if (entry.isSymbolicLink())
      throw invalidDirectoryError(
        `${join(root, path)} is a symbolic link, which no backup has. Replace it with a copy.`,
      );
    if (entry.isDirectory()) await sizesIn(root, `${path}/`, sizes);
    else sizes.set(path, (await stat(join(root, path))).size);
  }
  return sizes;
}

export async function writeSynced(path: string, bytes: Uint8Array): Promise<void> {
  const file = await open(path, 'w', PRIVATE_FILE);
  try {
    await file.writeFile(bytes);
    await syncData(file);
  } finally {
    await file.close();
  }
}

/** Like `file.datasync()`, which throws under Yarn's Plug'n'Play. */
export function syncData({ fd }: FileHandle): Promise<void> {
  return promisify(fdatasync)(fd);
}

function readJson<T>(path: string): T | undefined {
  const text = readIfExists(path);
  try {
    return text === undefined ? undefined : JSON.parse(text);
  } catch (cause) {
    throw invalidDirectoryError(`The file ${path} is corrupt (${(cause as Error).message}). Copy it again.`);
  }
}

/**
 * Throws if a path could lead outside the backup. The paths come from the backup's own files, which are not trusted.
 */
function requireRelative(root: string, paths: readonly string[]): void {
  const outside = paths.filter((path) => !path.split('/').every((name) => /^(?!\.\.?$)[\w.-]+$/.test(name)));
  if (outside.length > 0)
    throw invalidDirectoryError(
      `The backup ${root} is corrupt: it names ${listSome(outside)}. Copy it again.`,
    );
}

function parentsOf(moves: readonly FileMove[]): Set<string> {
  return new Set(moves.map(([, to]) => dirname(to)));
}

async function makeDirectories(root: string, directories: Iterable<string>): Promise<void> {
  for (const directory of directories)
    await mkdir(join(root, directory), { recursive: true, mode: PRIVATE_DIRECTORY });
}

/** Syncs every existing ancestor directory of these paths, up to `root`. */
async function syncDirectories(root: string, paths: readonly string[]): Promise<void> {
  const directories = new Set<string>();
  for (let path of paths)
    while (path !== '.') {
      path = dirname(path);
      directories.add(join(root, path));
    }
  for (const directory of directories)
    if (existsSync(directory)) await new FileDisk(directory).syncDirectory('');
}

/**
 * Removes the empty directories below `directory`, and returns whether `directory` itself is empty afterwards.
 * UPDATE_DIRECTORY is kept, because isBackup() recognizes an unfinished backup by it.
 */
async function removeEmptyDirectories(root: string, directory: string): Promise<boolean> {
  let isEmpty = true;
  for (const entry of await readdir(join(root, directory), { withFileTypes: true })) {
    const path = join(directory, entry.name);
    const mayGo = entry.isDirectory() && !IGNORED_FILES.has(entry.name) && path !== UPDATE_DIRECTORY;
    if (mayGo && (await removeEmptyDirectories(root, path))) await rmdir(join(root, path));
    else isEmpty = false;
  }
  return isEmpty;
}
