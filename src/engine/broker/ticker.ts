import { IDLE_TICK_INTERVAL_MS, TICK_INTERVAL_MS } from '../common/limits.ts';
import type { Clock } from '../platform/ports.ts';
import type { Heartbeat } from '../shared/heartbeat.ts';
import type { Histogram } from '../shared/metrics.ts';

/**
 * The timer for a broker thread's heartbeat and its periodic checks, which share one wake-up. It slows down while the
 * broker is idle. Heartbeats come from the event loop, so that the coordinator detects a thread that never returns
 * to it.
 */
export class Ticker {
  readonly #clock: Clock;
  readonly #heartbeat: Pick<Heartbeat, 'beat'>;
  readonly #delays: Pick<Histogram, 'record'>;
  readonly #onTick: () => boolean;
  /**
   * 'active': the broker loop has run since the last tick. 'quiet': it has not. 'idle': the long interval is
   * running.
   */
  #state: 'active' | 'quiet' | 'idle' = 'active';
  #cancel: () => void;

  /** `onTick` returns whether it needs the short interval. `delays` records how late the timer is. */
  constructor(
    clock: Clock,
    heartbeat: Pick<Heartbeat, 'beat'>,
    delays: Pick<Histogram, 'record'>,
    onTick: () => boolean,
  ) {
    this.#clock = clock;
    this.#heartbeat = heartbeat;
    this.#delays = delays;
    this.#onTick = onTick;
    // Health checks time a blocked thread from its last heartbeat, so there has to be one.
    heartbeat.beat(clock.nowMs());
    this.#cancel = this.#schedule(TICK_INTERVAL_MS);
  }

  /**
   * Call this before the broker loop runs. An idle broker ticks first, so that it notices a lost directory or a
   * step of the wall clock before it serves a request.
   */
  markActive(): void {
    const wasIdle = this.#state === 'idle';
    this.#state = 'active';
    if (!wasIdle) return;
    this.#cancel();
    this.#tick();
  }

  #tick(): void {
    const isBusy = this.#onTick() || this.#state === 'active';
    const intervalMs = isBusy ? TICK_INTERVAL_MS : IDLE_TICK_INTERVAL_MS;
    this.#state = isBusy ? 'quiet' : 'idle';
    // The heartbeat of an idle broker is dated ahead, so that the next one is not late.
    this.#heartbeat.beat(this.#clock.nowMs() + intervalMs - TICK_INTERVAL_MS);
    this.#cancel = this.#schedule(intervalMs);
  }

  #schedule(delayMs: number): () => void {
    const dueMs = this.#clock.nowMs() + delayMs;
    return this.#clock.schedule(delayMs, () => {
      this.#delays.record(this.#clock.nowMs() - dueMs);
      this.#tick();
    });
  }
}
