import { readFileSync, utimesSync } from 'node:fs';
import { LOCK_CHECK_INTERVAL_MS, LOCK_TOUCH_INTERVAL_MS, TICK_INTERVAL_MS } from '../common/limits.ts';
import { sinceEpochMs } from '../common/wall-time.ts';
import { DiskError } from '../log/files/disk.ts';
import { systemClock } from './clock.ts';
import { callFs } from './io-threads.ts';
import type { Clock } from './ports.ts';

export interface LockFile {
  readonly path: string;
  /** A text in the lock file that identifies this holder. */
  readonly mark: string;
  /**
   * A flag in shared memory. A broker sets it when it touches the file, so that the main thread can skip its own touch.
   */
  readonly touched: Int32Array;
}

/**
 * A data directory's lock, as seen by one thread of the process that holds it. It detects whether another process has
 * taken over the directory. It also touches the lock file, to show other machines that the holder is alive. For that,
 * brokers call renew(), and the main thread calls keepTouching().
 */
export class HeldLock {
  readonly #file: LockFile;
  readonly #clock: Clock;
  #stop = (): void => undefined;
  #renewedMs = Number.NEGATIVE_INFINITY;
  /**
   * When the lock was last verified. This is wall time, because the monotonic clock stops while the machine
   * sleeps.
   */
  #checkedMs = Number.NEGATIVE_INFINITY;

  constructor(file: LockFile, clock: Clock = systemClock) {
    this.#file = file;
    this.#clock = clock;
  }

  /** False if the lock was deleted, or another process has taken it since. */
  get isOurs(): boolean {
    try {
      return readFileSync(this.#file.path, 'utf8').includes(this.#file.mark);
    } catch (error) {
      return !isGone(error);
    }
  }

  /**
   * Throws a DiskError if another process has taken over the directory. Call it before each write, and again before
   * treating the write as successful. It reads the lock file at most once per LOCK_CHECK_INTERVAL_MS. That is enough,
   * because a new holder waits that long before it opens any files.
   */
  readonly require = (): void => {
    const nowMs = sinceEpochMs(this.#clock.wallClock());
    if (Math.abs(nowMs - this.#checkedMs) < LOCK_CHECK_INTERVAL_MS) return;
    if (!this.isOurs) throw new DiskError('find the lock', this.#file.path, 'ENOENT');
    this.#checkedMs = nowMs;
  };

  /** Touches the lock file if a touch is due before the broker's next tick. Returns false if the lock was lost. */
  renew(): boolean {
    if (!this.isOurs) return false;
    const nowMs = this.#clock.nowMs();
    if (nowMs + TICK_INTERVAL_MS < this.#renewedMs + LOCK_TOUCH_INTERVAL_MS) return true;
    this.#renewedMs = nowMs;
    try {
      const seconds = sinceEpochMs(this.#clock.wallClock()) / 1000;
      utimesSync(this.#file.path, seconds, seconds);
      Atomics.store(this.#file.touched, 0, 1);
    } catch {
      // The next check detects whether the lock is gone.
    }
    return true;
  }

  /**
   * Touches the lock file periodically until stop(), but skips a touch if a broker has already done it. A touch from
   * here never blocks the calling thread, but it has to wake an I/O thread and the event loop.
   */
  keepTouching(): void {
    this.#stop = this.#clock.every(LOCK_TOUCH_INTERVAL_MS, async () => {
      if (Atomics.exchange(this.#file.touched, 0, 0) === 0) await this.#touch();
    });
  }

  stop(): void {
    this.#stop();
  }

  async #touch(): Promise<void> {
    const { path, mark } = this.#file;
    const seconds = sinceEpochMs(this.#clock.wallClock()) / 1000;
    try {
      if ((await callFs('readFile', path, 'utf8')).includes(mark))
        await callFs('utimes', path, seconds, seconds);
      else this.#stop();
    } catch {
      // The next write detects whether the lock is gone.
    }
  }
}

/** Whether the error means that the lock file no longer exists. An error such as EMFILE does not prove that. */
function isGone(error: unknown): boolean {
  const { code = '' } = error as NodeJS.ErrnoException;
  return ['ENOENT', 'ENOTDIR', 'ESTALE'].includes(code);
}
