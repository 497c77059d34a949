// Slows down password guessing without revealing anything.

/**
 * All failures are reported after this time. Otherwise the duration of a check would reveal which users
 * exist.
 */
export const FAILURE_DELAY_MS = 200;
/** The limit per user, address and window. Further logins are rejected without a check. */
const MAX_FAILURES = 20;
const WINDOW_MS = 60_000;
/** Bounds the tracked pairs of address and user, for failed and for successful logins. */
const MAX_ENTRIES = 10_000;

/** The failed logins of all connections. */
export class FailedLogins {
  readonly #recent = new Map<string, { count: number; readonly untilMs: number }>();
  /** The keys of successful logins, the most recent last. */
  readonly #known = new Set<string>();

  /**
   * Whether further logins are rejected without a check. A user who has logged in from the same address
   * before is exempt, so that an attacker at that address cannot lock them out.
   */
  isBlocked(key: string, nowMs: number): boolean {
    if (this.#known.has(key)) return false;
    const recent = this.#recent.get(key);
    if (recent === undefined) return false;
    if (recent.untilMs > nowMs) return recent.count >= MAX_FAILURES;
    this.#recent.delete(key);
    return false;
  }

  add(key: string, nowMs: number): void {
    const recent = this.#recent.get(key);
    if (recent !== undefined) {
      recent.count++;
      return;
    }
    evictOldest(this.#recent);
    this.#recent.set(key, { count: 1, untilMs: nowMs + WINDOW_MS });
  }

  succeeded(key: string): void {
    this.#known.delete(key);
    evictOldest(this.#known);
    this.#known.add(key);
  }
}

/** Maps and sets iterate in insertion order. */
function evictOldest(entries: Map<string, unknown> | Set<string>): void {
  for (const oldest of entries.keys()) {
    if (entries.size < MAX_ENTRIES) break;
    entries.delete(oldest);
  }
}
