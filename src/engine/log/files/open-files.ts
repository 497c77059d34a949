import { type Disk, DiskError, type DiskFile, isFileLimitError, type OpenMode } from './disk.ts';
import { LOG_SUFFIX } from './file-names.ts';
import { PathMap } from './path-map.ts';
import type { Trash } from './trash.ts';

/** When the process runs out of descriptors, the limit on open files is lowered, but never below this number. */
const MIN_OPEN_FILES = 16;

/** A node of a doubly linked ring, ordered by last use. Unlike in a Map, moving a node allocates nothing. */
interface OpenFile {
  path: string;
  readonly file: DiskFile | undefined;
  previous: OpenFile;
  next: OpenFile;
}

/**
 * The disk of a broker's logs, with an LRU cache of open files. It takes the place of the disk that it wraps, so
 * every rename and removal passes through it, and a cached file always belongs to its path.
 *
 * Any later call may close the file that get() returns, so callers use the file immediately and never keep it.
 *
 * A file may be closed before it is synced. Nothing is lost: a sync covers all dirty data of a file,
 * whichever descriptor wrote it. To make bytes durable, get() the path again and sync that. Closing a file
 * does not disturb a sync in progress.
 */
export class OpenFiles implements Disk {
  readonly isVolatile: boolean;
  readonly isPersistent: boolean;
  readonly #disk: Disk;
  readonly #trash: Trash | undefined;
  #max: number;
  readonly #files = new PathMap<OpenFile>();
  /** The sentinel of the ring: after the most recently used file, and before the least recently used one. */
  readonly #sentinel = newRing();
  #lastReadAhead = Promise.resolve();
  /** Counts the calls of closeAll(), each of which cancels the reads ahead that have not begun. */
  #closings = 0;

  /** With a `trash`, the blocks of removed and replaced files are freed in the background. */
  constructor(disk: Disk, max: number, trash?: Trash) {
    if (!(max >= 1)) throw new Error(`at least one file must be allowed open, not ${max}`);
    this.isVolatile = disk.isVolatile;
    this.isPersistent = disk.isPersistent;
    this.#disk = disk;
    this.#trash = trash;
    this.#max = max;
    disk.onFileLimit = () => this.#shrink();
  }

  get size(): number {
    return this.#files.size;
  }

  isDetached(path: string): boolean {
    return this.#disk.isDetached?.(path) === true;
  }

  isCold(): boolean {
    return this.#disk.isCold?.() === true;
  }

  /**
   * Reads a range of a file into the page cache. The calls take turns, and each opens its file only then, so that a
   * fetch of many partitions stays within the limit on open files. Disk errors are ignored.
   *
   * A segment stays open for the read that follows, because on FUSE opening a file drops its cached pages.
   */
  readAhead(path: string, position = 0, length = Number.POSITIVE_INFINITY): Promise<void> {
    const closings = this.#closings;
    const done = this.#lastReadAhead.then(async () => {
      if (closings !== this.#closings) return;
      const staysOpen = path.endsWith(LOG_SUFFIX);
      let file: DiskFile | undefined;
      try {
        file = staysOpen ? this.get(path) : this.open(path, 'read');
        await file.readAhead?.(position, Math.max(0, Math.min(length, file.size - position)));
      } catch (error) {
        if (!(error instanceof DiskError)) throw error;
      } finally {
        if (!staysOpen) file?.close();
      }
    });
    this.#lastReadAhead = done.catch(() => undefined);
    return done;
  }

  /** Opens the file if needed. Throws ENOENT if it is missing. */
  get(path: string): DiskFile {
    return this.#use(path);
  }

  /** Creates the file if it is missing. */
  create(path: string): DiskFile {
    return this.#use(path, 'create');
  }

  /** Opens a file without caching it. The caller closes it. */
  open(path: string, mode?: OpenMode): DiskFile {
    try {
      return this.#disk.open(path, mode);
    } catch (error) {
      if (!isFileLimitError(error) || !this.#shrink()) throw error;
      return this.#disk.open(path, mode);
    }
  }

  list(directory: string): string[] {
    return this.#disk.list(directory);
  }

  makeDirectory(path: string): void {
    this.#disk.makeDirectory(path);
  }

  /** A renamed file stays open under its new name. The files of a renamed directory are closed. */
  rename(from: string, to: string): void {
    if (from !== to) this.close(to);
    if (this.#files.get(from) === undefined) this.close(from);
    this.#trash?.link(to);
    this.#disk.rename(from, to);
    const open = this.#files.get(from);
    if (open === undefined) return;
    this.#files.delete(open);
    open.path = to;
    this.#files.add(open);
  }

  remove(path: string): void {
    this.close(path);
    if (this.#trash?.take(path) !== true) this.#disk.remove(path);
  }

  link(from: string, to: string): void {
    this.#disk.link?.(from, to);
  }

  syncDirectory(path: string): Promise<void> {
    return this.#disk.syncDirectory(path);
  }

  async written(): Promise<void> {
    await this.#disk.written?.();
  }

  async hasLostFiles(directory: string): Promise<boolean> {
    return (await this.#disk.hasLostFiles?.(directory)) ?? false;
  }

  async restore(directory: string): Promise<string[]> {
    // Close the cached files first, because another program may have deleted or replaced them.
    this.close(directory);
    return (await this.#disk.restore?.(directory)) ?? [];
  }

  locate(path: string): string {
    return this.#disk.locate(path);
  }

  /** Closes a cached file, or those below a directory. They are opened again when they are needed. */
  close(path: string): void {
    for (const open of this.#files.under(path)) this.#evict(open);
  }

  closeAll(): void {
    this.#closings++;
    while (this.#files.size > 0) this.#evict(this.#sentinel.next);
  }

  #evict(open: OpenFile): void {
    this.#files.delete(open);
    unlink(open);
    open.file?.close();
  }

  #use(path: string, mode?: 'create'): DiskFile {
    const latest = this.#sentinel.previous;
    if (latest.path === path && latest.file !== undefined) return latest.file;
    const known = this.#files.get(path);
    if (known?.file !== undefined) {
      unlink(known);
      this.#append(known);
      return known.file;
    }
    // One file is closed before the next is opened, so that the limit is never exceeded.
    if (this.#files.size >= this.#max) this.#evict(this.#sentinel.next);
    const file = this.open(path, mode);
    const open = { path, file, previous: this.#sentinel, next: this.#sentinel };
    this.#files.add(open);
    this.#append(open);
    return file;
  }

  #append(open: OpenFile): void {
    const end = this.#sentinel;
    open.previous = end.previous;
    open.next = end;
    end.previous.next = open;
    end.previous = open;
  }

  /**
   * Closes half of the files when the process has run out of descriptors. Also halves a high limit, because other parts
   * of the process need descriptors too. Returns false if no file is open.
   */
  #shrink(): boolean {
    if (this.#files.size === 0) return false;
    for (let count = Math.ceil(this.#files.size / 2); count > 0; count--) this.#evict(this.#sentinel.next);
    if (this.#max > 2 * MIN_OPEN_FILES) this.#max = Math.floor(this.#max / 2);
    return true;
  }
}

function newRing(): OpenFile {
  const end = { path: '', file: undefined } as OpenFile;
  end.previous = end;
  end.next = end;
  return end;
}

function unlink({ previous, next }: OpenFile): void {
  previous.next = next;
  next.previous = previous;
}
