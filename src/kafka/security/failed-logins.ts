// Slows down those who guess passwords, and tells them nothing.

/**
 * All failures are answered after this time. Otherwise the duration of a check would tell which users exist.
 */
export const FAILURE_AFTER_MS = 200;
/**
 * How many failed logins of a user from one address are checked in this time. Further ones are refused
 * without a check.
 */
const FAILURES_MAX = 20;
const FAILURES_PERIOD_MS = 60_000;
/** How many pairs of address and user are remembered, of those that failed and of those that got in. */
const REMEMBERED_MAX = 10_000;

/** The failed logins of all connections. */
export class FailedLogins {
  readonly #recent = new Map<string, { count: number; readonly untilMs: number }>();
  /** Who has got in, the latest last. */
  readonly #known = new Set<string>();

  /**
   * Whether further logins are refused without a check. This never happens to a user who has got in from the same
   * address before: somebody else there must not be able to keep them out.
   */
  areTooMany(who: string, nowMs: number): boolean {
    if (this.#known.has(who)) return false;
    const recent = this.#recent.get(who);
    if (recent === undefined) return false;
    if (recent.untilMs > nowMs) return recent.count >= FAILURES_MAX;
    this.#recent.delete(who);
    return false;
  }

  add(who: string, nowMs: number): void {
    const recent = this.#recent.get(who);
    if (recent !== undefined) {
      recent.count++;
      return;
    }
    makeRoom(this.#recent);
    this.#recent.set(who, { count: 1, untilMs: nowMs + FAILURES_PERIOD_MS });
  }

  /** The user has got in, from this address. */
  succeeded(who: string): void {
    this.#known.delete(who);
    makeRoom(this.#known);
    this.#known.add(who);
  }
}

/** Drops the oldest entries: maps and sets are in the order of insertion. */
function makeRoom(remembered: Map<string, unknown> | Set<string>): void {
  for (const oldest of remembered.keys()) {
    if (remembered.size < REMEMBERED_MAX) break;
    remembered.delete(oldest);
  }
}
