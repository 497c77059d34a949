import type { Replica } from '../core/replication/replica.ts';

/** A position that something waits to see move, and the first tick that found it there. */
interface Standstill {
  readonly position: number;
  readonly sinceMs: number;
}

/**
 * Finds out since when a broker's writes have stood still. It watches for progress and not for latency, so that a
 * broker that is only overloaded does not count. It runs once per tick, and costs a batch nothing.
 */
export class StallTracker {
  #standstills = new Map<Replica | 'ring', Standstill>();

  /**
   * `uncommitted` wait for their HWMs to rise. `throttledAt` is the end of the ring, if the broker takes no requests.
   * Returns when the longest standstill began, or undefined if nothing waits.
   */
  check(nowMs: number, uncommitted: readonly Replica[], throttledAt: number | undefined): number | undefined {
    const before = this.#standstills;
    this.#standstills = new Map();
    let oldestMs: number | undefined;
    const watch = (what: Replica | 'ring', position: number): void => {
      const known = before.get(what);
      const standstill = known?.position === position ? known : { position, sinceMs: nowMs };
      this.#standstills.set(what, standstill);
      oldestMs = Math.min(oldestMs ?? nowMs, standstill.sinceMs);
    };
    for (const replica of uncommitted) watch(replica, replica.hwm);
    if (throttledAt !== undefined) watch('ring', throttledAt);
    return oldestMs;
  }
}
