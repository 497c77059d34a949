import { MAX_INLINE_SCAN_BYTES } from '../../common/limits.ts';
import { DiskError } from '../../log/files/disk.ts';
import type { OpenFiles } from '../../log/files/open-files.ts';
import { type ScanFile, scanOnThisThread } from '../../log/recovery/open-log.ts';
import type { SegmentScan, SegmentScanOptions } from '../../log/segments/segment-scan.ts';
import type { Clock } from '../../platform/ports.ts';
import type { BackgroundClient } from '../../pool/background-client.ts';

/** The pool, and where its threads find the files of this disk. */
interface ScanPool {
  readonly root: string;
  readonly background: BackgroundClient;
}

/**
 * Scans the segments of one log after an unclean shutdown: those of a small log on this thread, those of a
 * large one in the pool, in parallel.
 */
export class LogScans {
  readonly #files: OpenFiles;
  readonly #pool: ScanPool | undefined;
  readonly #clock: Clock;
  readonly #onProgress: (doneBytes: number, totalBytes: number) => void;
  readonly #scanFile: ScanFile;
  #totalBytes = 0;
  #doneBytes = 0;
  /** The last scan on this thread. Scans run one after the other. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(
    files: OpenFiles,
    pool: ScanPool | undefined,
    clock: Clock,
    onProgress: (doneBytes: number, totalBytes: number) => void,
  ) {
    this.#files = files;
    this.#pool = pool;
    this.#clock = clock;
    this.#onProgress = onProgress;
    this.#scanFile = scanOnThisThread(files);
  }

  /**
   * Scans one segment. All segments of a log are requested in the same event loop iteration, so the log's
   * size is known in the next.
   */
  async scan(path: string, options: SegmentScanOptions): Promise<SegmentScan> {
    const bytes = this.#files.get(path).size;
    this.#totalBytes += bytes;
    await this.#clock.yieldToEventLoop();
    const found = await (this.#totalBytes > MAX_INLINE_SCAN_BYTES
      ? this.#scanInPool(path, options)
      : this.#scanInline(path, options));
    this.#doneBytes += bytes;
    this.#onProgress(this.#doneBytes, this.#totalBytes);
    return found;
  }

  async #scanInPool(path: string, options: SegmentScanOptions): Promise<SegmentScan> {
    if (this.#pool === undefined) return this.#scanInline(path, options);
    const { background, root } = this.#pool;
    try {
      return await background.run({ kind: 'scan', root, path, options });
    } catch (error) {
      if (error instanceof DiskError) throw error;
      // A failure of the pool says nothing about the log.
      return this.#scanInline(path, options);
    }
  }

  /** Scans on this thread, and yields to the event loop between two files. */
  #scanInline(path: string, options: SegmentScanOptions): Promise<SegmentScan> {
    const scan = async (): Promise<SegmentScan> => {
      await this.#clock.yieldToEventLoop();
      return this.#scanFile(path, options);
    };
    const result = this.#last.then(scan, scan);
    this.#last = result;
    return result;
  }
}
