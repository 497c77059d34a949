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

/**
 * The smallest change of the wall clock that counts as a jump. Smaller differences can arise because the wall clock and
 * the monotonic clock are not read at the same instant.
 */
const MIN_JUMP_MS = 20;
/** If reading the wall clock and the monotonic clock takes longer than this, tick() discards the readings. */
const MAX_READ_MS = 5;
const MAX_JUMPS = 32;
/** The tolerated clock skew of clients on other machines. */
const MAX_SKEW_MS = 2_000;

/** A jump of the wall clock: when it happened, and how far the wall clock was ahead of the SteadyClock afterwards. */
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
  /**
   * The recent jumps, oldest first. Old jumps are kept to convert the times that were stored before the latest jump.
   */
  readonly #jumps: Jump[] = [{ sinceMs: Number.NEGATIVE_INFINITY, aheadMs: 0 }];
  #lastTickMs: number;

  constructor(clock: { nowMs(): number; wallClock(): WallTime }) {
    this.#clock = clock;
    // If the thread is preempted between reading the two clocks, the origin is too low. Take the higher of two
    // readings.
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

  /** Converts a time of this clock to wall time, for storage. 0 and -1 mean "no time", and are returned unchanged. */
  toWall(ms: number): WallTime {
    return wallTime(ms <= 0 ? ms : ms + this.aheadMs);
  }

  /** Converts a stored wall time to a time of this clock. The result is never in the future. */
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
