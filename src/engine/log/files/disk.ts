import type { Buffer } from 'node:buffer';
import { MIN_RESTART_FREE_BYTES } from '../../common/limits.ts';

/**
 * The disk under the logs. Paths are relative to a broker's directory, with '/' between names. Calls are
 * synchronous, because they only reach the page cache; the sync methods alone wait for the device. Every
 * error of the operating system is thrown as a DiskError. Implementations: platform/file-disk.ts,
 * memory-disk.ts, and a faulty one for tests.
 */
export interface Disk {
  /** Whether the contents of the disk end with the thread. */
  readonly isVolatile: boolean;
  /** Whether the files are used again after the process has ended. Only then do power cuts matter. */
  readonly isKept: boolean;
  /**
   * Opens a file for reading and writing. With 'create', a missing file is created. Otherwise it is an ENOENT
   * error.
   */
  open(path: string, mode?: 'create'): DiskFile;
  /**
   * Lists the names in a directory, in ascending order. The names of directories end with '/'. A missing
   * directory is an ENOENT error.
   */
  list(directory: string): string[];
  /** Creates the directory and the missing ones above it, unless it exists. */
  makeDirectory(path: string): void;
  /** Renames a file or directory, and replaces a file that is called `to`. Open files stay open. */
  rename(from: string, to: string): void;
  /** Removes a file, or a directory with its contents, if it exists. */
  remove(path: string): void;
  /** Makes creations, renames and removals in the directory durable. */
  syncDirectory(path: string): Promise<void>;
  /**
   * Makes these changes durable a little later, together with others until then. For callers that are in no
   * hurry.
   */
  settleDirectory(path: string): Promise<void>;
  /**
   * Resolves when the system has all changes. A disk without this method has passed them on when its calls
   * return.
   */
  written?(): Promise<void>;
  /** Returns the full path, for messages. */
  locate(path: string): string;
  /**
   * Called when the process may open no more files, before a call fails because of it. Returns whether files
   * were closed: then the call is repeated.
   */
  onShortage?: () => boolean;
}

/**
 * An open file. One thread owns it. Opening a path twice gives the same file. It is a bug to use the file
 * after close(), or to leave the disk's directory with a path, so that throws no DiskError.
 */
export interface DiskFile {
  /** The file's path. It follows renames of the file and of the directories above it. */
  readonly path: string;
  readonly size: number;
  /**
   * Writes the pieces one after the other, from `position` on. After a DiskError any part of them may have
   * been written.
   */
  write(position: number, pieces: readonly Uint8Array[]): void;
  /**
   * Returns the bytes at `position`, or fewer at the file's end. They are valid until the next read from the
   * same disk, and until the file is written, truncated, removed, or replaced by a rename.
   */
  read(position: number, length: number): Buffer;
  /** Hints how large the file will become. */
  expect?(bytes: number): void;
  /** Shortens the file, or lengthens it with zeros. */
  truncate(size: number): void;
  /**
   * Makes everything durable that was written to the file before the call, through any descriptor. After a
   * failure the operating system may have dropped the data that it could not write: a second sync may succeed
   * without them.
   */
  sync(): Promise<void>;
  /** Closes the file. A sync that is under way goes on. Closing twice does nothing. */
  close(): void;
}

/** Throws unless the path stays within the disk's directory. '' is the directory itself. */
export function requireInside(path: string): void {
  if (path === '') return;
  for (const name of path.split('/')) {
    if (name === '' || name === '.' || name === '..' || name.includes('\\') || name.includes('\0'))
      throw new Error(`'${path}' is no path below a disk's directory`);
  }
}

/** Describes the most frequent error codes in words. */
const MEANINGS: ReadonlyMap<string, string> = new Map([
  ['EACCES', 'permission denied'],
  ['EDQUOT', 'the disk quota is exceeded'],
  ['EEXIST', 'something else has this name'],
  ['EIO', 'the device failed'],
  ['EISDIR', 'it is a directory'],
  ['EMFILE', 'this process has too many files open; raise its limit, `ulimit -n`'],
  ['ENAMETOOLONG', 'the name is too long'],
  ['ENFILE', 'the machine has too many files open'],
  ['ENOENT', 'it does not exist'],
  ['ENOMEM', 'out of memory'],
  ['ENOSPC', 'no space is left on the device'],
  ['ENOTDIR', 'a part of the path is not a directory'],
  ['EPERM', 'permission denied'],
  ['EROFS', 'the file system is read-only'],
]);

/** Whether an error says that no more files may be open. This is not the disk's fault. */
export function isShortage(error: unknown): boolean {
  const { code } = (error ?? {}) as { readonly code?: unknown };
  return code === 'EMFILE' || code === 'ENFILE';
}

/** Says what the user can do about a DiskError. Returns the beginning of a sentence. */
export function helpFor({ code }: { readonly code: string }): string {
  switch (code) {
    case 'ENOSPC':
    case 'EDQUOT':
      return 'Make room on the disk';
    case 'EMFILE':
    case 'ENFILE':
      return 'Raise the limit';
    case 'EACCES':
    case 'EPERM':
      return 'Grant this user access';
    case 'EROFS':
      return 'Make the file system writable';
    case 'ENOENT':
      return 'Restore what is missing';
    default:
      return 'Check the disk';
  }
}

/**
 * Says what the user can do about a broker that is offline because of a DiskError. `isRevived`: the cluster
 * restarts its brokers by itself.
 */
export function remedyOf(refused: { readonly code: string }, broker: number, isRevived: boolean): string {
  const { code } = refused;
  const help = code === 'ENOENT' ? `${helpFor(refused)} if you need it` : helpFor(refused);
  if (!isRevived) return `${help}, then call cluster.startBroker(${broker}).`;
  if (!mayBeRevived(code)) return `${help}, then start this process again.`;
  const isFull = code === 'ENOSPC' || code === 'EDQUOT';
  const room = isFull ? `: at least ${MIN_RESTART_FREE_BYTES >> 20} MiB` : '';
  return `${help}${room}. Then the broker goes on by itself within a minute.`;
}

/**
 * Whether a broker may be restarted after this error. After a failed sync, records may only be in the page
 * cache, and a new thread would take them for durable.
 */
export function mayBeRevived(code: string | undefined): boolean {
  return code !== 'EIO';
}

/**
 * Thrown for a call that the disk refused. `code` is the operating system's: ENOSPC, EIO, EACCES, EMFILE, ...
 */
export class DiskError extends Error {
  override readonly name = 'DiskError';
  readonly code: string;
  readonly path: string;

  constructor(operation: string, path: string, code: string, cause?: unknown) {
    const meaning = MEANINGS.get(code);
    super(`${operation} ${path}: ${code}${meaning === undefined ? '' : `, ${meaning}`}`, { cause });
    this.code = code;
    this.path = path;
  }
}
