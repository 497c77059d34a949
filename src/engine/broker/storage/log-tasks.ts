import { type Disk, DiskError } from '../../log/files/disk.ts';
import type { OpenFiles } from '../../log/files/open-files.ts';
import type { SegmentTasks } from '../../log/recovery/install-repair.ts';
import { type Repair, type RepairTask, repairSegment, scrubSegment } from '../../log/recovery/repair.ts';
import { type SegmentScan, type SegmentScanOptions, scanSegment } from '../../log/segments/segment-scan.ts';
import type { Clock } from '../../platform/ports.ts';
import { pause } from '../../platform/timers.ts';
import {
  AbortError,
  type BackgroundClient,
  type BackgroundRequest,
  type BackgroundResult,
} from '../../pool/background-client.ts';

/** The shortest pause that a throttled task makes. Shorter pauses are not worth the cost of a timer. */
const MIN_PAUSE_MS = 5;

interface LogTaskContext {
  readonly files: OpenFiles;
  /** The directories of the brokers that have the log's other replicas. */
  readonly peers: readonly Disk[];
  /** The pool, and where its threads find `files`. Undefined for logs in memory. */
  readonly pool: { readonly root: string; readonly background: BackgroundClient } | undefined;
  readonly clock: Clock;
}

export interface LogTaskOptions {
  /** Up to this size, work runs on the broker's thread, because starting a thread of the pool would take longer. */
  readonly maxInlineBytes: number;
  readonly signal?: AbortSignal;
  readonly onProgress?: (doneBytes: number, totalBytes: number) => void;
}

/** Scans, scrubs and repairs the segments of one log. */
export class LogTasks implements SegmentTasks {
  readonly #context: LogTaskContext;
  readonly #options: LogTaskOptions;
  #totalBytes = 0;
  #doneBytes = 0;
  #scannedTo = 0;
  /** The last scan on this thread. Scans run one after the other. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(context: LogTaskContext, options: LogTaskOptions) {
    this.#context = context;
    this.#options = options;
  }

  /**
   * Scans a segment. The total size of the log decides whether the scan runs on this thread or in the pool. The caller
   * requests all scans of a log together, so that size is known after one yield to the event loop.
   */
  async scan(path: string, options: SegmentScanOptions): Promise<SegmentScan> {
    const { files, clock } = this.#context;
    const bytes = files.get(path).size;
    this.#totalBytes += bytes;
    await clock.yieldToEventLoop();
    const scan = async (): Promise<SegmentScan> => {
      await clock.yieldToEventLoop();
      return scanSegment(files.get(path), options);
    };
    const found = await this.#run(
      this.#totalBytes,
      (root) => ({ kind: 'scan', root, path, options }),
      () => {
        const result = this.#last.then(scan, scan);
        this.#last = result;
        return result;
      },
    );
    this.#doneBytes += bytes;
    this.#scannedTo = Math.max(this.#scannedTo, found.nextOffset);
    this.#options.onProgress?.(this.#doneBytes, this.#totalBytes);
    return found;
  }

  repair(task: RepairTask): Promise<Repair> {
    const { files, peers, clock } = this.#context;
    // The usual repair only drops an incomplete write at the end of the log, so a small log is repaired on this thread.
    // Any other repair goes to the pool, because it may read other replicas that are much larger than this log.
    const { endOffset, knownEnd = 0 } = task.bounds;
    const isTail = endOffset === undefined && this.#scannedTo >= knownEnd;
    return this.#run(
      isTail ? this.#totalBytes : Number.POSITIVE_INFINITY,
      (root) => ({ kind: 'repair', root, peers: this.#peerRoots, task }),
      () =>
        runInSlices(clock, repairSegment(files, peers, task), Number.POSITIVE_INFINITY, this.#options.signal),
    );
  }

  /** Resolves to whether the segment needs a repair. */
  scrub(task: RepairTask, bytes: number, bytesPerSecond: number): Promise<boolean> {
    const { files, peers, clock } = this.#context;
    return this.#run(
      bytes,
      (root) => ({ kind: 'scrub', root, peers: this.#peerRoots, task, bytes, bytesPerSecond }),
      () => runInSlices(clock, scrubSegment(files, peers, task, bytes), bytesPerSecond, this.#options.signal),
    );
  }

  get #peerRoots(): string[] {
    return this.#context.peers.map((peer) => peer.locate(''));
  }

  async #run<const Request extends BackgroundRequest>(
    bytes: number,
    requestFor: (root: string) => Request,
    runInline: () => Promise<BackgroundResult<Request>>,
  ): Promise<BackgroundResult<Request>> {
    const { pool } = this.#context;
    const { maxInlineBytes, signal } = this.#options;
    if (pool === undefined || bytes <= maxInlineBytes) return runInline();
    try {
      return await pool.background.run(requestFor(pool.root), { signal });
    } catch (error) {
      if (error instanceof DiskError || error instanceof AbortError) throw error;
      // The pool itself failed, which does not mean that the log is faulty. Run the task on this thread instead.
      return runInline();
    }
  }
}

/**
 * Runs a generator on this thread. Each step yields the number of bytes that it has processed. Between two steps the
 * thread has time for other work, and pauses limit the rate to about `bytesPerSecond`.
 */
export async function runInSlices<T>(
  clock: Clock,
  steps: Generator<number, T>,
  bytesPerSecond: number,
  signal: AbortSignal | undefined,
): Promise<T> {
  const startMs = clock.nowMs();
  let doneBytes = 0;
  try {
    for (;;) {
      if (signal?.aborted) throw new AbortError('The task was aborted.');
      const step = steps.next();
      if (step.done) return step.value;
      doneBytes += step.value;
      const aheadMs = (doneBytes / bytesPerSecond) * 1000 - (clock.nowMs() - startMs);
      await (aheadMs >= MIN_PAUSE_MS ? pause(clock, aheadMs) : clock.yieldToEventLoop());
    }
  } finally {
    // Ends the generator, so that an aborted task can remove the files that it wrote. Does nothing if the task is done.
    steps.return(undefined as never);
  }
}
