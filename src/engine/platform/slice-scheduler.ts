import type { Clock } from './ports.ts';

/** The size of a slice of forEach(). A unit of work takes a few microseconds, as an offset or a line of text does. */
export const UNITS_PER_SLICE = 5_000;

/**
 * Lets one slice of work run per event loop iteration, across all tasks that share the scheduler. Tasks that each
 * yielded by themselves would all continue in the same iteration.
 */
export class SliceScheduler {
  readonly #clock: Pick<Clock, 'yieldToEventLoop'>;
  #last = Promise.resolve();
  /** The work that all calls of forEach() have done in the current slice. */
  #units = 0;

  constructor(clock: Pick<Clock, 'yieldToEventLoop'>) {
    this.#clock = clock;
  }

  next(): Promise<void> {
    this.#last = this.#last.then(() => this.#clock.yieldToEventLoop());
    return this.#last;
  }

  /** Calls `handle` for each item, and waits for the next slice when one is full. `handle` returns its units of work. */
  async forEach<T>(items: Iterable<T>, handle: (item: T) => number): Promise<void> {
    for (const item of items) {
      if (this.#units >= UNITS_PER_SLICE) {
        await this.next();
        this.#units = 0;
      }
      this.#units += handle(item);
    }
  }
}
