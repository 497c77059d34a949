import type { Clock } from '../../platform/ports.ts';

const STEP_MS = 500;

/**
 * Measures how long metadata changes have been waiting. It counts timer ticks instead of reading the clock, so time
 * during which the main thread was blocked does not count. The timer runs only while a change is waiting.
 */
export class PendingChanges {
  readonly #clock: Pick<Clock, 'schedule'>;
  readonly #waits = new Set<{ waitedMs: number }>();
  #stopTimer: (() => void) | undefined;

  constructor(clock: Pick<Clock, 'schedule'>) {
    this.#clock = clock;
  }

  get longestWaitMs(): number {
    return [...this.#waits].reduce((longest, { waitedMs }) => Math.max(longest, waitedMs), 0);
  }

  /** Measures the wait for `change`, and returns its result. The first `workMs` are expected work, and do not count. */
  track<T>(change: Promise<T>, workMs = 0): Promise<T> {
    const wait = { waitedMs: -workMs };
    if (this.#waits.size === 0) this.#startTimer();
    this.#waits.add(wait);
    return change.finally(() => {
      this.#waits.delete(wait);
      if (this.#waits.size === 0) this.#stopTimer?.();
    });
  }

  #startTimer(): void {
    this.#stopTimer = this.#clock.schedule(STEP_MS, () => {
      for (const wait of this.#waits) wait.waitedMs += STEP_MS;
      this.#startTimer();
    });
  }
}
