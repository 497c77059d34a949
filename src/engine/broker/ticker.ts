import { IDLE_TICK_INTERVAL_MS, TICK_INTERVAL_MS } from '../common/limits.ts';
import type { Clock } from '../platform/ports.ts';
import type { Heartbeat } from '../shared/heartbeat.ts';
import type { Histogram } from '../shared/metrics.ts';

/**
 * The one timer that sends a broker thread's heartbeat and runs its periodic checks. It uses a longer interval while
 * the broker is idle. The timer runs on the event loop, so a stuck thread sends no heartbeats, and the coordinator
 * notices.
 */
export class Ticker {
  readonly #clock: Clock;
  readonly #heartbeat: Pick<Heartbeat, 'beat'>;
  readonly #delays: Pick<Histogram, 'record'>;
  readonly #onTick: () => boolean;
  /**
   * 'active' if the broker loop has run since the last tick, and 'quiet' if it has not. 'idle' if the last tick found
   * nothing to do, and the timer uses the long interval.
   */
  #state: 'active' | 'quiet' | 'idle' = 'active';
  #cancel: () => void;

  /**
   * `onTick` returns true if the broker is busy and needs the short interval. `delays` records how late the timer
   * fires.
   */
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
    // Send a first heartbeat now, because health checks measure how long a thread is blocked from its last heartbeat.
    heartbeat.beat(clock.nowMs());
    this.#cancel = this.#schedule(TICK_INTERVAL_MS);
  }

  /**
   * Call this before the broker loop runs. If the broker was idle, this runs a tick immediately, so that the broker
   * notices a lost directory or a jump of the wall clock before it serves a request.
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
    // An idle broker reports a time in the future, so that its longer interval does not look like a missed heartbeat.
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
