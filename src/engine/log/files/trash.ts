import { MAX_TRASH_FILES } from '../../common/limits.ts';
import { type Disk, DiskError } from './disk.ts';
import { LOG_SUFFIX, nameOf, REMOVED_SUFFIX } from './file-names.ts';

/**
 * Removes a broker's files in the background, because freeing their blocks waits for the device: about a millisecond
 * per MiB. A file is renamed into a `*-delete` directory, which frees its name at once. Such directories are emptied
 * one file at a time, and the next start empties those that a close or a crash has left.
 */
export class Trash {
  readonly #disk: Disk;
  readonly #newUuid: () => string;
  /** Undefined once it has been called, because only the first error is reported. */
  #onError: ((error: DiskError) => void) | undefined;
  /** The directory that takes new files. It exists only while it has files. */
  #directory: string | undefined;
  #nextName = 0;
  /** The files in `#directory`, oldest first. They are removed before `#leftovers`, because their number is limited. */
  readonly #files: string[] = [];
  /** A stack of other paths to remove. A directory that has not been listed yet ends with '/'. */
  readonly #leftovers: string[] = [];
  #emptying: Promise<void> | undefined;
  #removal: Promise<void> | undefined;
  #isClosed = false;

  constructor(disk: Disk, newUuid: () => string, onError: (error: DiskError) => void) {
    this.#disk = disk;
    this.#newUuid = newUuid;
    this.#onError = onError;
  }

  /** Whether files are being removed. Each removal completes on the event loop. */
  get isEmptying(): boolean {
    return this.#emptying !== undefined;
  }

  /**
   * Moves a file into the trash. Returns false if the caller has to remove it, as on a full disk. A small file, such as
   * an index, is taken only while its removal would wait behind others. Otherwise it is not worth starting a thread.
   */
  take(path: string): boolean {
    const isSlow = this.isEmptying || nameOf(path).includes(LOG_SUFFIX);
    return isSlow && this.#add((target) => this.#disk.rename(path, target));
  }

  /** Gives a segment a second name in the trash, so that a rename which replaces it right now frees no blocks. */
  link(path: string): void {
    if (path.endsWith(LOG_SUFFIX) && this.#disk.link) this.#add((target) => this.#disk.link?.(path, target));
  }

  /** Removes a `*-delete` directory with all its files. */
  empty(directory: string): void {
    this.#leftovers.push(`${directory}/`);
    this.#emptying ??= this.#run();
  }

  /** Resolves when at most half of the trash is used. Work that can wait calls this before it removes more files. */
  async whenHalfEmpty(): Promise<void> {
    while (2 * this.#files.length > MAX_TRASH_FILES && !this.#isClosed) await this.#removal;
  }

  /** Stops after the removal that is in progress. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#emptying;
  }

  #add(move: (target: string) => void): boolean {
    if (!this.#disk.removeInBackground || this.#isClosed || this.#files.length >= MAX_TRASH_FILES)
      return false;
    try {
      if (this.#directory === undefined) {
        const directory = `${this.#newUuid()}${REMOVED_SUFFIX}`;
        this.#disk.makeDirectory(directory);
        this.#directory = directory;
        this.#emptying ??= this.#run();
      }
      const target = `${this.#directory}/${this.#nextName++}`;
      move(target);
      this.#files.push(target);
      return true;
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      return false;
    }
  }

  async #run(): Promise<void> {
    // The caller first has to finish, for example with the rename that follows link().
    await undefined;
    while (!this.#isClosed && (this.#directory !== undefined || this.#leftovers.length > 0)) {
      this.#removal = this.#removeNext();
      await this.#removal;
    }
    this.#emptying = undefined;
  }

  async #removeNext(): Promise<void> {
    const disk = this.#disk;
    const path = this.#files.shift() ?? this.#directory ?? (this.#leftovers.pop() as string);
    if (path === this.#directory) this.#directory = undefined;
    try {
      if (path.endsWith('/')) {
        this.#leftovers.push(path.slice(0, -1));
        for (const name of disk.list(path.slice(0, -1))) this.#leftovers.push(path + name);
      } else if (disk.removeInBackground) await disk.removeInBackground(path);
      else disk.remove(path);
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      // A file that is gone needs no removal. Any other file stays until the next start.
      if (error.code === 'ENOENT') return;
      this.#onError?.(error);
      this.#onError = undefined;
    }
  }
}
