declare const isWallTime: unique symbol;

/**
 * A time that is written down, as the wall clock says it: milliseconds since 1970. At run time it is a
 * number. The compiler refuses to compare it with a number, or to calculate with it, because the wall clock
 * may be set. Waiting code uses `Clock.nowMs` instead, which never goes back.
 */
export interface WallTime {
  readonly [isWallTime]: true;
}

/** Marks milliseconds since 1970 from a record, a file or a user as a wall time. */
export function wallTime(sinceEpochMs: number): WallTime {
  return sinceEpochMs as unknown as WallTime;
}

export function sinceEpochMs(time: WallTime): number {
  return time as unknown as number;
}

export function later(time: WallTime, milliseconds: number): WallTime {
  return wallTime(sinceEpochMs(time) + milliseconds);
}

export function msBetween(from: WallTime, to: WallTime): number {
  return sinceEpochMs(to) - sinceEpochMs(from);
}

/** A smaller difference may come from reading two clocks one after the other. */
const STEP_MIN_MS = 20;
const READ_MAX_MS = 5;
const STEPS_MAX = 32;
/** How far the clocks of clients on other machines may differ from this one. */
const SKEW_MS = 2_000;

/** A time at which the wall clock was set, and how far it is ahead of the steady one since then. */
interface Step {
  readonly sinceMs: number;
  readonly aheadMs: number;
}

/**
 * Counts milliseconds from the wall clock's time at its start, and does not follow when that clock is set. It
 * turns times that were written down into times to wait for, and back. So a delay lasts as long as it should,
 * whatever happens to the wall clock.
 */
export class SteadyClock {
  readonly #clock: { nowMs(): number; wallClock(): WallTime };
  readonly #originMs: number;
  /** The last step counts now. Earlier ones are needed to read times that were written before. */
  readonly #steps: Step[] = [{ sinceMs: Number.NEGATIVE_INFINITY, aheadMs: 0 }];
  #tickedMs: number;

  constructor(clock: { nowMs(): number; wallClock(): WallTime }) {
    this.#clock = clock;
    this.#originMs = sinceEpochMs(clock.wallClock()) - clock.nowMs();
    this.#tickedMs = this.nowMs();
  }

  nowMs(): number {
    return Math.round(this.#originMs + this.#clock.nowMs());
  }

  /** Returns how far the wall clock was set since the last call. Call it a few times a second. */
  tick(): number {
    const nowMs = this.nowMs();
    const aheadMs = sinceEpochMs(this.#clock.wallClock()) - nowMs;
    // The thread may have been interrupted between the two clocks.
    if (this.nowMs() - nowMs > READ_MAX_MS) return 0;
    const setByMs = aheadMs - this.#aheadMs;
    const sinceMs = this.#tickedMs;
    this.#tickedMs = nowMs;
    if (Math.abs(setByMs) < STEP_MIN_MS) return 0;
    this.#steps.push({ sinceMs, aheadMs });
    if (this.#steps.length > STEPS_MAX) this.#steps.shift();
    return setByMs;
  }

  /** Returns the time to write down. 0 and -1 stand for none, and stay as they are. */
  toWall(ms: number): WallTime {
    return wallTime(ms <= 0 ? ms : ms + this.#aheadMs);
  }

  /**
   * Reads a time that was written down at `writtenAt`. The time may lie in the future, but `writtenAt` may
   * not.
   */
  fromWall(time: WallTime, writtenAt = time): number {
    if (sinceEpochMs(time) <= 0) return sinceEpochMs(time);
    return this.#writtenMs(sinceEpochMs(writtenAt)) + msBetween(writtenAt, time);
  }

  get #aheadMs(): number {
    return this.#steps[this.#steps.length - 1].aheadMs;
  }

  #writtenMs(wallMs: number): number {
    const nowMs = this.nowMs();
    for (let index = this.#steps.length - 1; index >= 0; index--) {
      const { sinceMs, aheadMs } = this.#steps[index];
      const ms = wallMs - aheadMs;
      if (ms >= sinceMs - SKEW_MS && ms <= nowMs + SKEW_MS) return Math.min(ms, nowMs);
    }
    return Math.min(wallMs - this.#aheadMs, nowMs);
  }
}
