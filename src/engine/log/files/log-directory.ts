import type { EpochStart } from './checkpoint-files.ts';
import type { Disk } from './disk.ts';
import { writeEpochs } from './epoch-list.ts';
import { DELETED_SUFFIX, EPOCHS_FILE } from './file-names.ts';
import type { OpenFiles } from './open-files.ts';

/** The number of spare files that a log keeps, while it rolls segments quickly and while it is at rest. */
const SPARES_MAX = 16;
const SPARES_AT_REST = 2;

/**
 * The directory of a log: writes the file of its epochs, and knows whether names have changed since the last
 * sync.
 */
export class LogDirectory {
  readonly #disk: Disk;
  readonly #path: string;
  #isUnsynced = true;
  #areEpochsUnsynced = false;
  /** How many epochs the file of epochs has, or 0 if it was not written yet. */
  #storedEpochs = 0;
  /** Whether the log's directory is new, and the one above has not been synced since. */
  #isNew: boolean;
  /** The sync that is under way. Later callers wait for it too. */
  #sync: Promise<void> = Promise.resolve();

  constructor(disk: Disk, path: string, isNew: boolean) {
    this.#disk = disk;
    this.#path = path;
    this.#isNew = isNew;
  }

  /** Notes that a file was created, removed, or renamed. */
  changed(): void {
    this.#isUnsynced = true;
  }

  writeEpochs(epochs: readonly EpochStart[]): void {
    const isLonger = this.#storedEpochs > 0 && epochs.length > this.#storedEpochs;
    writeEpochs(this.#disk, this.#path, epochs, isLonger);
    this.#storedEpochs = epochs.length;
    this.#areEpochsUnsynced = true;
    this.#isUnsynced = true;
  }

  /** Resolves when the device has all changes. */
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
      const file = this.#disk.open(`${this.#path}/${EPOCHS_FILE}`);
      await file.sync().finally(() => file.close());
    }
    await this.#disk.syncDirectory(this.#path);
    if (!this.#isNew) return;
    await this.#disk.syncDirectory(this.#path.slice(0, Math.max(this.#path.lastIndexOf('/'), 0)));
    this.#isNew = false;
  }
}

interface Spare {
  path: string;
  /**
   * Whether the file was renamed to `.deleted`. In memory that is not needed, because no start reads the
   * directory.
   */
  isNamed: boolean;
  /** Whether the device has the new name, so that the file may be overwritten. */
  isReady: boolean;
}

/**
 * The files of dropped segments, which later segments reuse: overwriting a file is several times cheaper than
 * writing to a new one. A power cut may undo the renaming and keep the overwriting. The old segment would
 * then be back with foreign bytes, which looks like damage. So in a directory that is kept, a file is reused
 * only once its new name is on the device.
 */
export class SpareFiles {
  readonly #files: OpenFiles;
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #spares: Spare[];
  /** The smallest number of spares since the last trim(). These were not needed. */
  #unused = 0;
  #isSettling = false;
  #failure: unknown;

  constructor(files: OpenFiles, directory: string, paths: readonly string[]) {
    this.#files = files;
    this.#disk = files.disk;
    this.#directory = directory;
    // A killed process may have renamed these files without a sync.
    this.#spares = paths.map((path) => ({ path, isNamed: true, isReady: !files.disk.isKept }));
    this.#unused = paths.length;
    this.trim();
    if (this.#spares.some(({ isReady }) => !isReady)) this.#settle();
  }

  /** In memory one spare is enough: the disk has its own pool of freed buffers. */
  get isFull(): boolean {
    return this.#spares.length >= (this.#disk.isVolatile ? 1 : SPARES_MAX);
  }

  get paths(): string[] {
    return this.#spares.map(({ path }) => path);
  }

  /**
   * Adds the file of a dropped segment. It may keep its old name until name(): a file taken before is renamed
   * only once.
   */
  give(path: string): void {
    const isReady = !this.#disk.isKept;
    this.#spares.push({ path, isNamed: this.#disk.isVolatile, isReady });
    if (isReady) return;
    this.name();
    if (!this.#isSettling) this.#settle();
  }

  /**
   * Renames the added files to `.deleted`. Call it in the same turn as give(): if the process is killed
   * before, the next start finds the segments as they were.
   */
  name(): void {
    for (let last = this.#spares.length - 1; last >= 0 && !this.#spares[last].isNamed; last--) {
      const spare = this.#spares[last];
      const path = `${spare.path}${DELETED_SUFFIX}`;
      this.#disk.rename(spare.path, path);
      this.#files.renamed(spare.path, path);
      spare.path = path;
      spare.isNamed = true;
    }
  }

  /** Takes the file that was added last, which is the likeliest to be in a cache. */
  take(): string | undefined {
    const ready = this.#spares.findLastIndex(({ isReady }) => isReady);
    const taken = ready === -1 ? undefined : this.#spares.splice(ready, 1)[0].path;
    this.#unused = taken === undefined ? 0 : Math.min(this.#unused, this.#spares.length);
    return taken;
  }

  /** Removes the files that were not needed since the last call, except for SPARES_AT_REST. */
  trim(): void {
    this.#drop(Math.min(this.#unused, this.#spares.length) - SPARES_AT_REST);
    this.#unused = this.#spares.length;
  }

  clear(): void {
    this.#drop(this.#spares.length);
  }

  #drop(count: number): void {
    for (let dropped = 0; dropped < count; dropped++) {
      const { path } = this.#spares.shift() as Spare;
      this.#files.forget(path);
      this.#disk.remove(path);
    }
  }

  /** Throws the error of a sync in the background, if one has failed. */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  async #settle(): Promise<void> {
    this.#isSettling = true;
    try {
      for (;;) {
        const waiting = this.#spares.filter(({ isReady }) => !isReady);
        if (waiting.length === 0) break;
        await this.#disk.settleDirectory(this.#directory);
        for (const spare of waiting) spare.isReady = true;
      }
    } catch (error) {
      this.#failure = error;
    }
    this.#isSettling = false;
  }
}
