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

/** How often old ids are forgotten. */
const FORGET_EVERY_MS = 1_000;
/** How late a job may arrive after the time at which it says it was sent. */
const LATE_MAX_MS = 10_000;

/**
 * Recognises jobs that were sent before. Each job is judged once, and the verdicts are logged: a later leader
 * may not have the first job with an id any more, and would judge differently.
 */
export class SentIds {
  readonly #ids = new Map<string, KnownId>();
  /** Maps the offset at which a job was sent to the job's id. */
  readonly #byOffset = new Map<number, string>();
  #unjudged: IdentifiedJob[] = [];
  #forgottenAtMs = Number.NEGATIVE_INFINITY;
  #oldest = Number.POSITIVE_INFINITY;

  /** Takes a job that was found in the log, to judge it later. */
  found(job: IdentifiedJob): void {
    this.#unjudged.push(job);
  }

  /** Judges the jobs that were found. The caller logs the verdicts, and calls learn(). */
  judge(): { readonly first: readonly SentId[]; readonly repeated: readonly number[] } {
    const first = new Map<string, SentId>();
    const repeated: number[] = [];
    for (const { id, offset, sentMs, forMs } of this.#unjudged) {
      const known = first.get(id) ?? this.#ids.get(id);
      // A part of the verdicts may have been logged before a failover.
      if (known === undefined || known.offset === offset || sentMs >= known.untilMs)
        first.set(id, { id, offset, untilMs: sentMs + forMs });
      else repeated.push(offset);
    }
    this.#unjudged = [];
    return { first: [...first.values()], repeated };
  }

  /** The offset at which the first job with this id was sent. -1 if the id does not count any more. */
  jobOf(id: string): number {
    return this.#ids.get(id)?.offset ?? -1;
  }

  /**
   * The log says at `loggedAt` that these jobs were the first with their ids, and that all before `judgedTo`
   * were judged.
   */
  learn(ids: readonly SentId[], judgedTo: number, loggedAt: number): void {
    for (const each of ids) {
      this.#byOffset.delete(this.#ids.get(each.id)?.offset ?? -1);
      this.#byOffset.set(each.offset, each.id);
      this.#ids.set(each.id, { ...each, loggedAt });
    }
    if (ids.length > 0) this.#oldest = Math.min(this.#oldest, loggedAt);
    if (this.#unjudged.length > 0) this.#unjudged = this.#unjudged.filter(({ offset }) => offset >= judgedTo);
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
   * Forgets ids that do not count any more. All jobs that were sent before `nowMs` are judged by now, except
   * for those that are still on their way.
   */
  forget(nowMs: number): void {
    if (nowMs - this.#forgottenAtMs < FORGET_EVERY_MS) return;
    this.#forgottenAtMs = nowMs;
    this.#oldest = Number.POSITIVE_INFINITY;
    for (const [id, { offset, loggedAt, untilMs }] of this.#ids) {
      if (untilMs + LATE_MAX_MS <= nowMs) {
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
