/** The senders whose sessions have just expired, those that have recovered, and when to check next. */
export interface CheckResult {
  readonly suspected: number[];
  readonly recovered: number[];
  readonly nextCheckMs: number;
}

interface HeartbeatSession {
  /** The sender's timestamp of its last heartbeat. Undefined before the first. */
  heartbeatMs: number | undefined;
  /** The time of the latest heartbeat, or of the session's restart. It never decreases. */
  sinceMs: number;
  isSuspected: boolean;
}

/** Checks run at least this often, to detect that the observer itself was blocked. */
const CHECKS_PER_SESSION = 4;

/**
 * Detects hung senders from the times of their heartbeats. If the observer or the whole process was blocked,
 * no sender is suspected for that pause, and all sessions restart. If all senders fall silent together, the
 * machine is probably overloaded and none could take over, so they get a second session.
 *
 * An idle sender may give a time in the future, and sleep until then. Its session starts only at that time.
 */
export class FailureDetector {
  readonly #intervalMs: number;
  readonly #sessionMs: number;
  readonly #sessions = new Map<number, HeartbeatSession>();
  /** When the next check is due. If it comes much later, the observer was blocked. */
  #expectedMs = Number.POSITIVE_INFINITY;

  /** A heartbeat is expected every `intervalMs`. A sender without one for `sessionMs` is suspected. */
  constructor(intervalMs: number, sessionMs: number) {
    this.#intervalMs = intervalMs;
    this.#sessionMs = sessionMs;
  }

  /**
   * `heartbeats` maps each incarnation that should be alive to the time of its last heartbeat, or to
   * undefined before the first. Other incarnations are dropped, and a new one starts its own session.
   */
  check(heartbeats: ReadonlyMap<number, number | undefined>, nowMs: number): CheckResult {
    const hasStalled = nowMs - this.#expectedMs > 2 * this.#intervalMs;
    const found = { suspected: [] as number[], recovered: [] as number[] };
    for (const id of [...this.#sessions.keys()]) if (!heartbeats.has(id)) this.#sessions.delete(id);
    for (const [id, heartbeatMs] of heartbeats) {
      const session = this.#sessions.get(id);
      if (session === undefined)
        this.#sessions.set(id, {
          heartbeatMs,
          sinceMs: Math.max(nowMs, heartbeatMs ?? nowMs),
          isSuspected: false,
        });
      else if (heartbeatMs !== undefined && heartbeatMs !== session.heartbeatMs) {
        session.heartbeatMs = heartbeatMs;
        session.sinceMs = Math.max(session.sinceMs, heartbeatMs);
      }
    }
    const limitMs = this.#areAllSilent(nowMs) ? 2 * this.#sessionMs : this.#sessionMs;
    for (const [id, session] of this.#sessions) {
      if (hasStalled && !session.isSuspected) session.sinceMs = Math.max(session.sinceMs, nowMs);
      const isSilent = nowMs - session.sinceMs >= (session.isSuspected ? this.#sessionMs : limitMs);
      if (isSilent === session.isSuspected) continue;
      session.isSuspected = isSilent;
      if (isSilent) found.suspected.push(id);
      else found.recovered.push(id);
    }
    this.#expectedMs = this.#nextCheckMs(nowMs);
    return { ...found, nextCheckMs: this.#expectedMs };
  }

  isSuspected(id: number): boolean {
    return this.#sessions.get(id)?.isSuspected === true;
  }

  /** Whether there are several senders, and none has sent a heartbeat recently. */
  #areAllSilent(nowMs: number): boolean {
    if (this.#sessions.size < 2) return false;
    for (const { heartbeatMs } of this.#sessions.values())
      if (heartbeatMs !== undefined && nowMs - heartbeatMs <= 2 * this.#intervalMs) return false;
    return true;
  }

  #nextCheckMs(nowMs: number): number {
    const starts = Array.from(this.#sessions.values(), ({ sinceMs }) => sinceMs);
    const fromMs = starts.length === 0 ? nowMs : Math.max(nowMs, Math.min(...starts));
    let nextMs = fromMs + this.#sessionMs / CHECKS_PER_SESSION;
    for (const { sinceMs, isSuspected } of this.#sessions.values()) {
      const endMs = sinceMs + this.#sessionMs;
      // Suspects and senders in their second session are checked often, so that a new heartbeat is seen soon.
      nextMs = Math.min(nextMs, isSuspected || endMs <= nowMs ? nowMs + this.#intervalMs : endMs);
    }
    return nextMs;
  }
}
