/** A job with an id. For `forMs` after it was sent, other jobs with the same id are repetitions. */
export interface IdentifiedJob {
  readonly id: string;
  readonly offset: number;
  readonly sentMs: number;
  readonly forMs: number;
}

/** The first job with an id, as it is logged. */
export interface SentId {
  readonly id: string;
  readonly offset: number;
  readonly untilMs: number;
}

interface KnownId extends SentId {
  /** Where the log says that this job was the first. The log has to be kept from there on. */
  readonly loggedAt: number;
}

const EVICT_INTERVAL_MS = 1_000;
/** How late a job may arrive after the time at which it says it was sent. */
const MAX_LATE_MS = 10_000;

/**
 * Detects duplicate jobs. Each job is checked once, and the results are logged: a later leader may no longer
 * have the first job with an id, and would decide differently.
 */
export class SentIds {
  readonly #ids = new Map<string, KnownId>();
  /** Maps the offset at which a job was sent to the job's id. */
  readonly #byOffset = new Map<number, string>();
  #unchecked: IdentifiedJob[] = [];
  #evictedAtMs = Number.NEGATIVE_INFINITY;
  #oldest = Number.POSITIVE_INFINITY;

  /** Adds a job that was found in the log, to check it later. */
  found(job: IdentifiedJob): void {
    this.#unchecked.push(job);
  }

  /** Checks the jobs that were found for duplicates. The caller logs the results, and calls learn(). */
  check(): { readonly first: readonly SentId[]; readonly repeated: readonly number[] } {
    const first = new Map<string, SentId>();
    const repeated: number[] = [];
    for (const { id, offset, sentMs, forMs } of this.#unchecked) {
      const known = first.get(id) ?? this.#ids.get(id);
      // Some of the results may have been logged before a failover.
      if (known === undefined || known.offset === offset || sentMs >= known.untilMs)
        first.set(id, { id, offset, untilMs: sentMs + forMs });
      else repeated.push(offset);
    }
    this.#unchecked = [];
    return { first: [...first.values()], repeated };
  }

  /** The offset at which the first job with this id was sent. -1 if the id does not count any more. */
  jobOf(id: string): number {
    return this.#ids.get(id)?.offset ?? -1;
  }

  /**
   * The log says at `loggedAt` that these jobs were the first with their ids, and that all before `checkedTo`
   * were checked.
   */
  learn(ids: readonly SentId[], checkedTo: number, loggedAt: number): void {
    for (const each of ids) {
      this.#byOffset.delete(this.#ids.get(each.id)?.offset ?? -1);
      this.#byOffset.set(each.offset, each.id);
      this.#ids.set(each.id, { ...each, loggedAt });
    }
    if (ids.length > 0) this.#oldest = Math.min(this.#oldest, loggedAt);
    if (this.#unchecked.length > 0)
      this.#unchecked = this.#unchecked.filter(({ offset }) => offset >= checkedTo);
  }

  /** Frees the ids of deleted jobs for other jobs. The caller logs the result, and calls learn(). */
  free(from: number, to: number): SentId[] {
    const free: SentId[] = [];
    if (this.#byOffset.size === 0) return free;
    for (let offset = from; offset < to; offset++) {
      const id = this.#byOffset.get(offset);
      if (id !== undefined) free.push({ id, offset, untilMs: 0 });
    }
    return free;
  }

  /** The log has to be kept from here on. Infinity if no id counts any more. */
  get oldest(): number {
    return this.#oldest;
  }

  /**
   * Evicts expired ids. All jobs that were sent before `nowMs` are checked by now, except for those that are
   * still in flight.
   */
  evictExpired(nowMs: number): void {
    if (nowMs - this.#evictedAtMs < EVICT_INTERVAL_MS) return;
    this.#evictedAtMs = nowMs;
    this.#oldest = Number.POSITIVE_INFINITY;
    for (const [id, { offset, loggedAt, untilMs }] of this.#ids) {
      if (untilMs + MAX_LATE_MS <= nowMs) {
        this.#ids.delete(id);
        this.#byOffset.delete(offset);
      } else this.#oldest = Math.min(this.#oldest, loggedAt);
    }
  }

  /**
   * At most `max` ids that are logged before `end`. Log them again, and the log can be deleted up to there.
   */
  loggedBefore(end: number, max: number): readonly SentId[] {
    const found: SentId[] = [];
    if (this.#oldest >= end) return found;
    for (const known of this.#ids.values()) {
      if (known.loggedAt < end) found.push(known);
      if (found.length === max) break;
    }
    return found;
  }
}
