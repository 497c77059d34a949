import type { Clock } from '../../platform/ports.ts';

const STEP_MS = 500;

/**
 * Measures how long changes of metadata have waited. Time is counted in steps of a timer, which leaves out when the
 * main thread was blocked. The timer runs only while a change waits.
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

  /** Settles like `change`. The first `workMs` do not count as waiting. */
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
