/** The result of a look: who has been silent for a session, who is back, and when to look next. */
export interface Findings {
  readonly suspected: number[];
  readonly back: number[];
  readonly nextLookMs: number;
}

interface Session {
  /** The time of the last heartbeat, as the sender wrote it. Undefined before the first. */
  signMs: number | undefined;
  /** When the silence began: at the last heartbeat, or when the session restarted. */
  sinceMs: number;
  isSuspected: boolean;
}

/** A look comes at least this often per session, to notice when the observer itself was blocked. */
const LOOKS_A_SESSION = 4;

/**
 * Finds out who hangs, from the times of heartbeats. The observer may be blocked too, or the whole process.
 * After such a pause, nobody is suspected because of it, and all sessions start anew. If all senders fall
 * silent together, the machine is probably overloaded, and nobody could take over: they get a second session.
 */
export class FailureDetector {
  readonly #intervalMs: number;
  readonly #sessionMs: number;
  readonly #sessions = new Map<number, Session>();
  #expectedMs = Number.POSITIVE_INFINITY;

  /** A heartbeat is expected every `intervalMs`. Whoever sends none for `sessionMs` is suspected. */
  constructor(intervalMs: number, sessionMs: number) {
    this.#intervalMs = intervalMs;
    this.#sessionMs = sessionMs;
  }

  /**
   * `signs` has the time of the last heartbeat of each incarnation that should be alive, or undefined before
   * the first. Others are forgotten. A new incarnation starts a session of its own. The next look is due at
   * `nextLookMs`, when a session may end.
   */
  check(signs: ReadonlyMap<number, number | undefined>, nowMs: number): Findings {
    const hasStalled = nowMs - this.#expectedMs > 2 * this.#intervalMs;
    const found = { suspected: [] as number[], back: [] as number[] };
    for (const id of [...this.#sessions.keys()]) if (!signs.has(id)) this.#sessions.delete(id);
    for (const [id, signMs] of signs) {
      const session = this.#sessions.get(id);
      if (session === undefined) this.#sessions.set(id, { signMs, sinceMs: nowMs, isSuspected: false });
      else if (signMs !== undefined && signMs !== session.signMs) {
        session.signMs = signMs;
        session.sinceMs = signMs;
      }
    }
    const limitMs = this.#areAllSilent(nowMs) ? 2 * this.#sessionMs : this.#sessionMs;
    for (const [id, session] of this.#sessions) {
      if (hasStalled && !session.isSuspected) session.sinceMs = nowMs;
      const isSilent = nowMs - session.sinceMs >= (session.isSuspected ? this.#sessionMs : limitMs);
      if (isSilent === session.isSuspected) continue;
      session.isSuspected = isSilent;
      if (isSilent) found.suspected.push(id);
      else found.back.push(id);
    }
    this.#expectedMs = this.#nextLookMs(nowMs);
    return { ...found, nextLookMs: this.#expectedMs };
  }

  /** Whether the last look found a whole session of silence. */
  isSuspected(id: number): boolean {
    return this.#sessions.get(id)?.isSuspected === true;
  }

  /** Whether none of several senders was heard lately. */
  #areAllSilent(nowMs: number): boolean {
    if (this.#sessions.size < 2) return false;
    for (const { signMs } of this.#sessions.values())
      if (signMs !== undefined && nowMs - signMs <= 2 * this.#intervalMs) return false;
    return true;
  }

  #nextLookMs(nowMs: number): number {
    let nextMs = nowMs + this.#sessionMs / LOOKS_A_SESSION;
    for (const { sinceMs, isSuspected } of this.#sessions.values()) {
      const endMs = sinceMs + this.#sessionMs;
      // A suspect is looked at often, so that it is back soon after its first heartbeat. So is one in its
      // second session.
      nextMs = Math.min(nextMs, isSuspected || endMs <= nowMs ? nowMs + this.#intervalMs : endMs);
    }
    return nextMs;
  }
}
