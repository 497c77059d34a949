import type { Clock } from './ports.ts';

/**
 * Lets one slice of work run per event loop iteration, across all tasks that share the scheduler. Tasks that each
 * yielded by themselves would all continue in the same iteration.
 */
export class SliceScheduler {
  readonly #clock: Pick<Clock, 'yieldToEventLoop'>;
  #last = Promise.resolve();

  constructor(clock: Pick<Clock, 'yieldToEventLoop'>) {
    this.#clock = clock;
  }

  next(): Promise<void> {
    this.#last = this.#last.then(() => this.#clock.yieldToEventLoop());
    return this.#last;
  }
}
