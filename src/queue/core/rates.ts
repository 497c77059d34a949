// How many jobs of a partition were done, failed or begun lately.
const SLOT_MS = 1_000;
const SLOTS = 60;

/** How often something has happened within the last minute. */
export class MinuteCount {
  /** A ring buffer with one slot for each second. */
  readonly #slots = new Float64Array(SLOTS);
  /** The second that was counted last. */
  #latest = 0;

  add(nowMs: number, count: number): void {
    this.#advance(nowMs);
    this.#slots[this.#latest % SLOTS] += count;
  }

  total(nowMs: number): number {
    this.#advance(nowMs);
    return this.#slots.reduce((sum, count) => sum + count, 0);
  }

  /** Forgets what is older than a minute. A clock that goes back changes nothing. */
  #advance(nowMs: number): void {
    const now = Math.floor(nowMs / SLOT_MS);
    for (let each = Math.max(this.#latest, now - SLOTS) + 1; each <= now; each++)
      this.#slots[each % SLOTS] = 0;
    this.#latest = Math.max(this.#latest, now);
  }
}

/** At most `jobs` jobs may begin within `perMs`. */
export interface RateLimit {
  readonly jobs: number;
  readonly perMs: number;
}

/** Counts the jobs that begin in a period. All workers of a queue share it. */
export class BegunJobs {
  #periodFromMs = Number.NEGATIVE_INFINITY;
  #begun = 0;
  /** When more jobs may begin, if a limit was reached. */
  #dueMs = Number.POSITIVE_INFINITY;

  get dueMs(): number {
    return this.#dueMs;
  }

  /** How many jobs may begin now. */
  capacity({ jobs, perMs }: RateLimit, nowMs: number): number {
    if (nowMs >= this.#periodFromMs + perMs) {
      this.#periodFromMs = nowMs;
      this.#begun = 0;
    }
    if (this.#begun < jobs) return jobs - this.#begun;
    this.#dueMs = Math.min(this.#dueMs, this.#periodFromMs + perMs);
    return 0;
  }

  add(count: number): void {
    this.#begun += count;
  }

  tick(nowMs: number): void {
    if (nowMs >= this.#dueMs) this.#dueMs = Number.POSITIVE_INFINITY;
  }
}
