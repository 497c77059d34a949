import { promises, readFileSync } from 'node:fs';
import { LOCK_CHECK_INTERVAL_MS, LOCK_TOUCH_INTERVAL_MS } from '../common/limits.ts';
import { sinceEpochMs } from '../common/wall-time.ts';
import { DiskError } from '../log/files/disk.ts';
import { systemClock } from './clock.ts';
import type { Clock } from './ports.ts';

export interface LockFile {
  readonly path: string;
  /** A part of the lock's text that no other holder has. */
  readonly mark: string;
}

/**
 * A data directory's lock, as seen by a thread of the process that holds it. The thread touches the file as a
 * heartbeat for other machines, and detects whether another process has taken the directory.
 */
export class HeldLock {
  readonly #file: LockFile;
  readonly #clock: Clock;
  readonly #stop: () => void;
  /**
   * When the lock was last verified. This is wall time, because the monotonic clock stops while the machine
   * sleeps.
   */
  #checkedMs = Number.NEGATIVE_INFINITY;

  constructor(file: LockFile, clock: Clock = systemClock) {
    this.#file = file;
    this.#clock = clock;
    this.#stop = clock.every(LOCK_TOUCH_INTERVAL_MS, () => void this.#touch());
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
   * Throws a DiskError if another process has taken the directory. Call it before each write, and again
   * before the write counts. It reads the lock once per LOCK_CHECK_INTERVAL_MS, and a new holder does not
   * touch the files for that long.
   */
  readonly require = (): void => {
    const nowMs = sinceEpochMs(this.#clock.wallClock());
    if (Math.abs(nowMs - this.#checkedMs) < LOCK_CHECK_INTERVAL_MS) return;
    if (!this.isOurs) throw new DiskError('find the lock', this.#file.path, 'ENOENT');
    this.#checkedMs = nowMs;
  };

  stop(): void {
    this.#stop();
  }

  async #touch(): Promise<void> {
    const { path, mark } = this.#file;
    const seconds = sinceEpochMs(this.#clock.wallClock()) / 1000;
    try {
      if ((await promises.readFile(path, 'utf8')).includes(mark))
        await promises.utimes(path, seconds, seconds);
      else this.#stop();
    } catch {
      // The next write detects whether the lock is gone.
    }
  }
}

/**
 * Whether the error says that the lock is gone. Other errors, such as too many open files, say nothing about
 * that.
 */
function isGone(error: unknown): boolean {
  const { code = '' } = error as NodeJS.ErrnoException;
  return ['ENOENT', 'ENOTDIR', 'ESTALE'].includes(code);
}
