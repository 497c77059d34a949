/** The senders that this check newly suspects of hanging, the senders that have recovered, and when to check next. */
export interface CheckResult {
  readonly suspected: number[];
  readonly recovered: number[];
  readonly nextCheckMs: number;
}

interface HeartbeatSession {
  /** The sender's timestamp of its last heartbeat. Undefined before the first. */
  heartbeatMs: number | undefined;
  /** The time from which silence is measured: the latest heartbeat, plus the blocked time since. It never decreases. */
  sinceMs: number;
  isSuspected: boolean;
}

/** The minimum number of checks per session timeout. Frequent checks reveal when the detector's thread was blocked. */
const CHECKS_PER_SESSION = 4;

/**
 * Detects hung senders, such as brokers, from the times of their heartbeats. A sender is suspected once it has been
 * silent for the session timeout. There are three special cases:
 * - Time during which the detector's own thread was blocked does not count, because the whole process may have been
 *   suspended. The silence before and after that time does count.
 * - If all senders fall silent together, the timeout is doubled. The machine is probably overloaded, and no sender
 *   could take over from another.
 * - An idle sender may report a heartbeat time in the future, and sleep until then. Its timeout starts at that time.
 */
export class FailureDetector {
  readonly #intervalMs: number;
  readonly #sessionMs: number;
  readonly #sessions = new Map<number, HeartbeatSession>();
  /** When the next check is due. If that check comes much later, the detector's thread was blocked. */
  #expectedMs = Number.POSITIVE_INFINITY;

  /** Expects a heartbeat every `intervalMs`, and suspects a sender that is silent for `sessionMs`. */
  constructor(intervalMs: number, sessionMs: number) {
    this.#intervalMs = intervalMs;
    this.#sessionMs = sessionMs;
  }

  /**
   * Checks all senders. `heartbeats` maps each sender that should be alive to the time of its last heartbeat, or to
   * undefined if it has sent none. Senders that are not in the map are forgotten. A sender that has restarted needs a
   * new id, so that its timeout starts again.
   */
  check(heartbeats: ReadonlyMap<number, number | undefined>, nowMs: number): CheckResult {
    const lateMs = nowMs - this.#expectedMs;
    const blockedMs = lateMs > 2 * this.#intervalMs ? lateMs : 0;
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
      if (!session.isSuspected && session.sinceMs < nowMs)
        session.sinceMs = Math.min(nowMs, session.sinceMs + blockedMs);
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
      // Once a sender's normal timeout has passed, check often, so that its next heartbeat is noticed soon.
      nextMs = Math.min(nextMs, isSuspected || endMs <= nowMs ? nowMs + this.#intervalMs : endMs);
    }
    return nextMs;
  }
}
