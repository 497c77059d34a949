import { inMicrotask } from '../../engine/platform/clock.ts';
import type { Clock } from '../../engine/platform/ports.ts';

/** Each thread has its own clock, also in the simulator. */
const shutdowns = new WeakMap<Clock, Shutdown>();

export interface Hold {
  readonly drained: Promise<unknown>;
  /** When the oldest of its handlers was called, if that is known. */
  readonly sinceMs: number;
}

/**
 * Keeps the closing queues of a thread usable while closing workers have running handlers, wherever their jobs are kept.
 * The close() of such a queue must not wait for those handlers, because one of them may be its caller.
 */
export class Shutdown {
  #holds = 0;
  readonly #deferred: (() => Promise<void>)[] = [];
  #together: Hold[] | undefined;

  static of(clock: Clock): Shutdown {
    const shutdown = shutdowns.get(clock) ?? new Shutdown();
    shutdowns.set(clock, shutdown);
    return shutdown;
  }

  /**
   * The holds of the close() calls that are made in the same synchronous run of code as the present one, as in
   * `Promise.all([a.close(), b.close()])`. The list is complete after that run.
   */
  get together(): Hold[] {
    if (this.#together === undefined) inMicrotask(() => (this.#together = undefined));
    this.#together ??= [];
    return this.#together;
  }

  /** Waits for handlers. The last hold also ends the queues that were kept usable. */
  async hold(drained: Promise<unknown>, sinceMs = Number.POSITIVE_INFINITY): Promise<void> {
    this.#holds++;
    this.together.push({ drained, sinceMs });
    await drained.finally(() => this.#holds--);
    if (this.#holds === 0) await Promise.all(this.#deferred.splice(0).map((end) => end()));
  }

  /** Leaves the end of a queue to the last hold. Returns false if there is none. */
  defer(end: () => Promise<void>): boolean {
    if (this.#holds > 0) this.#deferred.push(end);
    return this.#holds > 0;
  }
}
