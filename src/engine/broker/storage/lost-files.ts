import { META_PROPERTIES_FILE, readWhole } from '../../log/files/checkpoint-files.ts';
import { type Disk, DiskError } from '../../log/files/disk.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';

/**
 * How many logs are checked each time, in turn. A check takes microseconds, but there may be thousands of
 * logs.
 */
const LOGS_A_LOOK = 64;

/**
 * Notices when files that a broker uses were deleted, moved or replaced. An open file still accepts records,
 * but the next start would not find them.
 */
export class LostFiles {
  readonly #disk: Disk;
  /** The content of `meta.properties`, which is different in every directory. */
  readonly #identity: string | undefined;
  #next = 0;

  constructor(disk: Disk) {
    this.#disk = disk;
    try {
      this.#identity = this.#readIdentity();
    } catch (error) {
      // Opening a log on the same disk fails too, and reports it with more detail.
      if (!(error instanceof DiskError)) throw error;
    }
  }

  /**
   * Throws a DiskError with ENOENT if the broker's directory, or the file to which one of these logs appends,
   * is gone.
   */
  check(logs: readonly Pick<SegmentLog, 'directory' | 'segments'>[]): void {
    if (this.#disk.isVolatile) return;
    try {
      this.#requireFiles(logs);
    } catch (error) {
      // Other errors, such as too many open files, do not mean that a file is gone.
      if (!(error instanceof DiskError) || error.code === 'ENOENT') throw error;
    }
  }

  #requireFiles(logs: readonly Pick<SegmentLog, 'directory' | 'segments'>[]): void {
    if (this.#identity !== undefined && this.#readIdentity() !== this.#identity)
      throw this.#missing(META_PROPERTIES_FILE);
    for (let left = Math.min(LOGS_A_LOOK, logs.length); left > 0; left--) {
      const { directory, segments } = logs[this.#next++ % logs.length];
      const names = this.#disk.list(directory);
      const path = segments.at(-1)?.path;
      if (path !== undefined && !names.includes(path.slice(directory.length + 1))) throw this.#missing(path);
    }
  }

  #readIdentity(): string | undefined {
    return readWhole(this.#disk, META_PROPERTIES_FILE)?.toString('latin1');
  }

  #missing(path: string): DiskError {
    return new DiskError('find', this.#disk.locate(path), 'ENOENT');
  }
}
