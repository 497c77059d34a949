interface Entry {
  /** The snapshot that is subtracted from the current counts. */
  before: Uint32Array | undefined;
  /** The snapshot that replaces `before`, one period after `latestMs`. */
  latest: Uint32Array;
  latestMs: number;
}

/** An entry that has not been updated for this long may be evicted, such as one from before a broker's restart. */
const EVICT_AFTER_MS = 600_000;

/**
 * Computes the recent counts of a histogram by subtracting an earlier snapshot. A broker's histograms accumulate from
 * its start, so one slow hour would otherwise affect the percentiles forever.
 */
export class RecentCounts {
  readonly #periodMs: number;
  readonly #entries = new Map<string, Entry>();

  /**
   * If of() is called often, the recent counts cover the last one or two periods. If the calls are at least `periodMs`
   * apart, the counts cover the time since the previous call.
   */
  constructor(periodMs: number) {
    this.#periodMs = periodMs;
  }

  /**
   * Returns the recent part of `counts`. `name` identifies the histogram, and must change when its broker restarts. The
   * first call for a name returns all counts.
   */
  of(name: string, counts: Uint32Array, nowMs: number): Uint32Array {
    const entry = this.#entries.get(name) ?? this.#add(name, counts, nowMs);
    if (entry.latest !== counts && nowMs - entry.latestMs >= this.#periodMs) {
      entry.before = entry.latest;
      entry.latest = counts;
      entry.latestMs = nowMs;
    }
    const { before } = entry;
    return before === undefined ? counts : counts.map((count, bucket) => count - before[bucket]);
  }

  #add(name: string, latest: Uint32Array, latestMs: number): Entry {
    for (const [other, entry] of this.#entries)
      if (latestMs - entry.latestMs > EVICT_AFTER_MS) this.#entries.delete(other);
    const entry = { before: undefined, latest, latestMs };
    this.#entries.set(name, entry);
    return entry;
  }
}
