import { nowMs, systemClock } from '../platform/clock.ts';
import { randomFraction } from '../platform/random.ts';
import { Alarm } from '../platform/timers.ts';

const BACKOFF_FIRST_MS = 10;
const BACKOFF_MAX_MS = 1_000;
/**
 * Each pause is up to this much shorter or longer, so that clients that failed together do not retry
 * together.
 */
const BACKOFF_SPREAD = 0.2;

interface Retried {
  resume(): void;
}

/** Sends and reads that pause before they try again. */
export class Retries {
  readonly #dueMs = new Map<Retried, number>();
  readonly #alarm = new Alarm(systemClock, () => this.#resumeDue());

  /**
   * Calls `resume` once, after a pause that grows with the number of failures, or earlier if a broker starts.
   */
  waitAfter(failures: number, retried: Retried): void {
    const atMs = nowMs() + backoffMs(failures, randomFraction());
    this.#dueMs.set(retried, atMs);
    this.#alarm.set(atMs);
  }

  cancel(retried: Retried): void {
    this.#dueMs.delete(retried);
  }

  resumeAll(): void {
    this.#resume([...this.#dueMs.keys()]);
  }

  /** Resumes all at once when the session has ended, so that they find that out. */
  end(): void {
    this.#alarm.clear();
    this.resumeAll();
  }

  #resumeDue(): void {
    const now = nowMs();
    const due: Retried[] = [];
    let nextMs = Number.POSITIVE_INFINITY;
    for (const [retried, atMs] of this.#dueMs) {
      if (atMs <= now) due.push(retried);
      else nextMs = Math.min(nextMs, atMs);
    }
    if (nextMs < Number.POSITIVE_INFINITY) this.#alarm.set(nextMs);
    this.#resume(due);
  }

  /** Looks again whether each one still waits, because one that resumes may cancel another. */
  #resume(due: readonly Retried[]): void {
    for (const retried of due) if (this.#dueMs.delete(retried)) retried.resume();
  }
}

/** `random` is from 0 up to 1. */
export function backoffMs(failures: number, random: number): number {
  const doubled = BACKOFF_FIRST_MS * 2 ** Math.min(failures - 1, 10);
  return Math.min(doubled, BACKOFF_MAX_MS) * (1 + BACKOFF_SPREAD * (2 * random - 1));
}
