import { epochMs, nowMs, systemClock } from '../engine/platform/clock.ts';
import type { RateSample } from './calls.ts';
import { searchJobs } from './job-search.ts';
import type { ConsoleQueue } from './redaction.ts';
import { SAMPLES_KEPT_MS, UNWATCHED_MS, withSample } from './samples.ts';

export const SAMPLE_MS = 2_000;
const EVENTS = ['completed', 'failed', 'retrying'] as const;

/**
 * Measures how many jobs of a queue complete, fail and are retried per second.
 *
 * While a page shows the queue, the rates come from the queue's events, because the queue may not keep its finished
 * jobs. For the time before the page was opened, the rates are estimated from the finished jobs that still exist.
 */
export class QueueRates {
  readonly #queue: ConsoleQueue;
  readonly #onClosed: () => void;
  readonly #stopTimer = systemClock.every(SAMPLE_MS, () =>
    nowMs() - this.#watchedMs > UNWATCHED_MS ? this.close() : this.#sample(),
  );
  readonly #listeners = EVENTS.map((_, index) => () => void this.#counts[index]++);
  readonly #earlier: Promise<void>;
  #samples: RateSample[] = [];
  #watchedMs = nowMs();
  #sampledMs = nowMs();
  /** How often each of EVENTS has occurred since the last sample. */
  #counts = [0, 0, 0];

  constructor(queue: ConsoleQueue, onClosed: () => void) {
    this.#queue = queue;
    this.#onClosed = onClosed;
    this.#listen('on');
    this.#earlier = this.#readEarlier().catch(() => undefined);
  }

  /** Resolves to the samples so far. Sampling stops if this method is not called for UNWATCHED_MS. */
  async samples(): Promise<readonly RateSample[]> {
    this.#watchedMs = nowMs();
    await this.#earlier;
    return this.#samples;
  }

  close(): void {
    this.#stopTimer();
    this.#listen('off');
    this.#onClosed();
  }

  #listen(method: 'on' | 'off'): void {
    for (const [index, event] of EVENTS.entries()) this.#queue.direct[method](event, this.#listeners[index]);
  }

  #sample(): void {
    const [completed, failed, retrying] = this.#counts.map(
      (count) => (1_000 * count) / (nowMs() - this.#sampledMs),
    );
    this.#samples = withSample(this.#samples, { time: epochMs(), completed, failed, retrying });
    this.#counts = [0, 0, 0];
    this.#sampledMs = nowMs();
  }

  async #readEarlier(): Promise<void> {
    const now = epochMs();
    const [completed, failed] = await Promise.all([
      this.#keptRates('completed', now),
      this.#keptRates('failed', now),
    ]);
    for (let age = 0; age < Math.max(completed.length, failed.length); age++)
      this.#samples.unshift({ time: now - age * SAMPLE_MS, completed: completed[age], failed: failed[age] });
  }

  /**
   * Estimates past rates from the finish times of the stored jobs. Resolves to one rate per SAMPLE_MS, starting at
   * `now` and going back in time.
   */
  async #keptRates(state: 'completed' | 'failed', now: number): Promise<number[]> {
    const rates: number[] = [];
    await searchJobs(this.#queue, { state }, ({ times: { finished = now + 1 } }) => {
      const age = Math.floor((now - finished) / SAMPLE_MS);
      while (rates.length <= age && rates.length < SAMPLES_KEPT_MS / SAMPLE_MS) rates.push(0);
      if (age in rates) rates[age] += 1_000 / SAMPLE_MS;
      return age < rates.length;
    });
    return rates;
  }
}
