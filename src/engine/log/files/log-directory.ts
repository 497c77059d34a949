import { type EpochStart, renameIfExists, syncFile } from './checkpoint-files.ts';
import type { Disk } from './disk.ts';
import { writeEpochs } from './epoch-list.ts';
import { DELETED_SUFFIX, EPOCHS_FILE, parentOf, startPath } from './file-names.ts';

/** The number of spare files that a log keeps while it rolls segments quickly, and while it is idle. */
const MAX_SPARES = 16;
const IDLE_SPARES = 2;

/**
 * The directory of a log. Writes the start file and the epoch checkpoint, and tracks whether entries have changed
 * since the last sync.
 */
export class LogDirectory {
  readonly #disk: Disk;
  readonly #path: string;
  #isUnsynced = true;
  #areEpochsUnsynced = false;
  /** The number of entries in the epoch checkpoint, or 0 if it was not written yet. */
  #storedEpochs = 0;
  /** The offset in the name of the start file, or -1 if there is none. */
  #storedStart: number;
  /** Whether the directory is new, and its parent has not been synced since. */
  #isNew: boolean;
  /** The sync in progress. Later callers wait for it too. */
  #sync: Promise<void> = Promise.resolve();

  constructor(disk: Disk, path: string, isNew: boolean, storedStart = -1) {
    this.#storedStart = storedStart;
    this.#disk = disk;
    this.#path = path;
    this.#isNew = isNew;
  }

  /** Call it after a file was created, removed, or renamed. */
  markChanged(): void {
    this.#isUnsynced = true;
  }

  /**
   * Renames the start file. Names reach the disk in order, so call this before the segments below a higher start are
   * removed, and after those above a lower one. Then no crash leaves a first segment above the start.
   */
  writeStart(start: number): void {
    if (start === this.#storedStart) return;
    const path = startPath(this.#path, start);
    if (!this.#renameStartFile(path)) this.#disk.open(path, 'create').close();
    this.#storedStart = start;
    this.markChanged();
  }

  raiseStart(start: number): void {
    if (start > this.#storedStart) this.writeStart(start);
  }

  #renameStartFile(to: string): boolean {
    return (
      this.#storedStart !== -1 && renameIfExists(this.#disk, startPath(this.#path, this.#storedStart), to)
    );
  }

  writeEpochs(epochs: readonly EpochStart[]): void {
    const isLonger = this.#storedEpochs > 0 && epochs.length > this.#storedEpochs;
    writeEpochs(this.#disk, this.#path, epochs, isLonger);
    this.#storedEpochs = epochs.length;
    this.markEpochsWritten();
  }

  /** Includes the epoch checkpoint in the next sync. */
  markEpochsWritten(): void {
    this.#areEpochsUnsynced = true;
    this.#isUnsynced = true;
  }

  /** Resolves when all changes are durable. */
  sync(): Promise<void> {
    if (this.#isUnsynced) {
      this.#isUnsynced = false;
      this.#sync = this.#sync.then(() => this.#syncNames());
    }
    return this.#sync;
  }

  async #syncNames(): Promise<void> {
    if (this.#areEpochsUnsynced) {
      this.#areEpochsUnsynced = false;
      await syncFile(this.#disk, `${this.#path}/${EPOCHS_FILE}`, 'create');
    }
    await this.#disk.syncDirectory(this.#path);
    if (!this.#isNew) return;
    await this.#disk.syncDirectory(parentOf(this.#path));
    this.#isNew = false;
  }
}

interface Spare {
  path: string;
  /**
   * Whether the file was renamed to `.deleted`. In memory that is not needed, because no start reads the
   * directory.
   */
  isRenamed: boolean;
  /** Whether the new name is durable, so that the file may be overwritten. */
  isReady: boolean;
}

/**
 * The files of dropped segments, which later segments reuse: overwriting a file is several times cheaper than
 * writing to a new one. A power loss may undo the rename but keep the new contents, and the old segment would
 * reappear looking corrupt. So on a persistent disk a file is reused only once its new name is durable.
 */
export class SpareFiles {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #spares: Spare[];
  /** How many spares have not been needed since the last trim(). */
  #unused = 0;
  #isSyncing = false;
  #failure: unknown;

  constructor(disk: Disk, directory: string, paths: readonly string[]) {
    this.#disk = disk;
    this.#directory = directory;
    // A killed process may have renamed these files without a sync.
    this.#spares = paths.map((path) => ({ path, isRenamed: true, isReady: !disk.isPersistent }));
    this.#unused = paths.length;
    this.trim();
    if (this.#spares.some(({ isReady }) => !isReady)) this.#syncRenames();
  }

  /** In memory one spare is enough: the disk has its own pool of freed buffers. */
  get isFull(): boolean {
    return this.#spares.length >= (this.#disk.isVolatile ? 1 : MAX_SPARES);
  }

  get paths(): string[] {
    return this.#spares.map(({ path }) => path);
  }

  /**
   * Adds the file of a dropped segment. It may keep its old name until markDeleted(), so that a file taken
   * before then is renamed only once.
   */
  add(path: string): void {
    const isReady = !this.#disk.isPersistent;
    this.#spares.push({ path, isRenamed: this.#disk.isVolatile, isReady });
    if (isReady) return;
    this.markDeleted();
    if (!this.#isSyncing) this.#syncRenames();
  }

  /**
   * Renames the added files to `.deleted`. Call it synchronously after add(): if the process is killed
   * before, the next start finds the segments as they were.
   */
  markDeleted(): void {
    for (let last = this.#spares.length - 1; last >= 0 && !this.#spares[last].isRenamed; last--) {
      const spare = this.#spares[last];
      const path = `${spare.path}${DELETED_SUFFIX}`;
      this.#disk.rename(spare.path, path);
      spare.path = path;
      spare.isRenamed = true;
    }
  }

  /** Takes the file that was added last, which is the likeliest to be in a cache. */
  take(): string | undefined {
    const ready = this.#spares.findLastIndex(({ isReady }) => isReady);
    const taken = ready === -1 ? undefined : this.#spares.splice(ready, 1)[0].path;
    this.#unused = taken === undefined ? 0 : Math.min(this.#unused, this.#spares.length);
    return taken;
  }

  /** Removes the files that were not needed since the last call, except for IDLE_SPARES. */
  trim(): void {
    this.#drop(Math.min(this.#unused, this.#spares.length) - IDLE_SPARES);
    this.#unused = this.#spares.length;
  }

  clear(): void {
    this.#drop(this.#spares.length);
  }

  #drop(count: number): void {
    for (let dropped = 0; dropped < count; dropped++) this.#disk.remove((this.#spares.shift() as Spare).path);
  }

  /** Throws if a background sync has failed. */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  async #syncRenames(): Promise<void> {
    this.#isSyncing = true;
    try {
      for (;;) {
        const waiting = this.#spares.filter(({ isReady }) => !isReady);
        if (waiting.length === 0) break;
        await this.#disk.syncDirectoryLater(this.#directory);
        for (const spare of waiting) spare.isReady = true;
      }
    } catch (error) {
      this.#failure = error;
    }
    this.#isSyncing = false;
  }
}
