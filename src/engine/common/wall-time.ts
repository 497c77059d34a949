declare const isWallTime: unique symbol;

/**
 * A wall clock time in milliseconds since 1970, as it is stored. At run time it is a number, but the type
 * forbids comparison and arithmetic, because the wall clock can jump. Timers use the monotonic `Clock.nowMs`
 * instead.
 */
export interface WallTime {
  readonly [isWallTime]: true;
}

export function wallTime(sinceEpochMs: number): WallTime {
  return sinceEpochMs as unknown as WallTime;
}

export function sinceEpochMs(time: WallTime): number {
  return time as unknown as number;
}

/** The smallest jump that counts. A smaller difference may come from reading the two clocks one after the other. */
const MIN_JUMP_MS = 20;
/** A comparison of the two clocks that took longer is discarded. */
const MAX_READ_MS = 5;
const MAX_JUMPS = 32;
/** The tolerated clock skew of clients on other machines. */
const MAX_SKEW_MS = 2_000;

/** A jump of the wall clock: when it happened, and the offset from the steady clock since then. */
interface Jump {
  readonly sinceMs: number;
  readonly aheadMs: number;
}

/**
 * A monotonic clock that starts at the wall clock's time and ignores its later jumps. It converts stored
 * times to deadlines and back, so that delays keep their length when the wall clock is set.
 */
export class SteadyClock {
  readonly #clock: { nowMs(): number; wallClock(): WallTime };
  readonly #originMs: number;
  /** The last jump is current. Earlier ones are needed to convert times stored before it. */
  readonly #jumps: Jump[] = [{ sinceMs: Number.NEGATIVE_INFINITY, aheadMs: 0 }];
  #lastTickMs: number;

  constructor(clock: { nowMs(): number; wallClock(): WallTime }) {
    this.#clock = clock;
    // A thread that is preempted between reading the two clocks gets too low an origin, so the better of two counts.
    const readOriginMs = (): number => sinceEpochMs(clock.wallClock()) - clock.nowMs();
    this.#originMs = Math.max(readOriginMs(), readOriginMs());
    this.#lastTickMs = this.nowMs();
  }

  nowMs(): number {
    return Math.round(this.#originMs + this.#clock.nowMs());
  }

  /**
   * Returns how far the wall clock has jumped since the last call. Call it a few times a second while the clock is in
   * use.
   */
  tick(): number {
    const nowMs = this.nowMs();
    const aheadMs = sinceEpochMs(this.#clock.wallClock()) - nowMs;
    // The thread may have been preempted between reading the two clocks.
    if (this.nowMs() - nowMs > MAX_READ_MS) return 0;
    const jumpMs = aheadMs - this.aheadMs;
    const sinceMs = this.#lastTickMs;
    this.#lastTickMs = nowMs;
    if (Math.abs(jumpMs) < MIN_JUMP_MS) return 0;
    this.#jumps.push({ sinceMs, aheadMs });
    if (this.#jumps.length > MAX_JUMPS) this.#jumps.shift();
    return jumpMs;
  }

  /** Converts a time for storage. 0 and -1 mean none, and are returned unchanged. */
  toWall(ms: number): WallTime {
    return wallTime(ms <= 0 ? ms : ms + this.aheadMs);
  }

  /** Converts a stored time. The result never lies in the future. */
  fromWall(time: WallTime): number {
    const wallMs = sinceEpochMs(time);
    if (wallMs <= 0) return wallMs;
    const nowMs = this.nowMs();
    for (let index = this.#jumps.length - 1; index >= 0; index--) {
      const { sinceMs, aheadMs } = this.#jumps[index];
      const ms = wallMs - aheadMs;
      if (ms >= sinceMs - MAX_SKEW_MS && ms <= nowMs + MAX_SKEW_MS) return Math.min(ms, nowMs);
    }
    return Math.min(wallMs - this.aheadMs, nowMs);
  }

  /** How far the wall clock is ahead of this one. It changes with each jump that `tick` detects. */
  get aheadMs(): number {
    return this.#jumps[this.#jumps.length - 1].aheadMs;
  }
}
