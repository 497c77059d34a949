// Slows down password guessing without revealing anything.

/**
 * All failures are reported after this time. Otherwise the duration of a check would reveal which users
 * exist.
 */
export const FAILURE_DELAY_MS = 200;
/** The limit per user, address and window. Further logins are rejected, whatever their password. */
const MAX_FAILURES = 20;
/**
 * An address that has failed with this many names is blocked for all names. Dropping a count to make room
 * would let invented names reset that of a real user.
 */
const MAX_NAMES = 100;
const WINDOW_MS = 60_000;
/** Bounds the addresses with failed logins, and the pairs of address and user with successful ones. */
const MAX_ENTRIES = 10_000;

interface Failures {
  readonly untilMs: number;
  /** Keyed by the hash of the name, because a client chooses its length. */
  readonly counts: Map<number, number>;
}

/** The failed logins of all connections. Names count alike, whether or not such a user exists. */
export class FailedLogins {
  readonly #byAddress = new Map<string, Failures>();
  /** The addresses and users of successful logins, the most recent last. */
  readonly #known = new Set<string>();

  /**
   * Whether further logins are rejected. A user who has logged in from the same address before is exempt, so
   * that an attacker at that address cannot lock them out. A blocked login must therefore look like a wrong
   * password, or the exemption would reveal the user.
   */
  isBlocked(address: string, user: string, nowMs: number): boolean {
    const counts = this.#countsOf(address, nowMs);
    if (counts === undefined || this.#known.has(`${address} ${user}`)) return false;
    return counts.size >= MAX_NAMES || (counts.get(hashOf(user)) ?? 0) >= MAX_FAILURES;
  }

  add(address: string, user: string, nowMs: number): void {
    let counts = this.#countsOf(address, nowMs);
    if (counts === undefined) {
      counts = new Map();
      evictOldest(this.#byAddress);
      this.#byAddress.set(address, { untilMs: nowMs + WINDOW_MS, counts });
    }
    const hash = hashOf(user);
    counts.set(hash, (counts.get(hash) ?? 0) + 1);
  }

  succeeded(address: string, user: string): void {
    const key = `${address} ${user}`;
    this.#known.delete(key);
    evictOldest(this.#known);
    this.#known.add(key);
  }

  #countsOf(address: string, nowMs: number): Failures['counts'] | undefined {
    const failures = this.#byAddress.get(address);
    if (failures === undefined || failures.untilMs > nowMs) return failures?.counts;
    this.#byAddress.delete(address);
    return undefined;
  }
}

function hashOf(user: string): number {
  return process.getBuiltinModule('node:crypto').createHash('sha256').update(user).digest().readInt32BE();
}

/** Maps and sets iterate in insertion order. */
function evictOldest(entries: Map<string, unknown> | Set<string>): void {
  for (const oldest of entries.keys()) {
    if (entries.size < MAX_ENTRIES) break;
    entries.delete(oldest);
  }
}
