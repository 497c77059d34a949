import type { Replica } from '../core/replication/replica.ts';

/** An HWM or a ring position that writes are waiting on, and the time of the first tick that saw this value. */
interface Standstill {
  readonly position: number;
  readonly sinceMs: number;
}

/**
 * Tracks how long a broker's writes have made no progress. It measures progress instead of latency, so that a broker
 * that is merely overloaded does not count as stalled. It runs once per tick, and adds no work per batch.
 */
export class StallTracker {
  #standstills = new Map<Replica | 'ring', Standstill>();

  /**
   * Returns when the longest current standstill began, or undefined if no write is waiting. `uncommitted` lists the
   * replicas with records above their HWM. `throttledAt` is the ring's position if the broker is throttled, and
   * otherwise undefined.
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
