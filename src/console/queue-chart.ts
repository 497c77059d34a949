import { epochMs, nowMs, systemClock } from '../engine/platform/clock.ts';
import type { QueueCounts, QueueSample } from './calls.ts';
import type { ConsoleQueue } from './redaction.ts';

const SAMPLE_MS = 2_000;
/** Five minutes. */
const MAX_SAMPLES = 150;
/** Browsers run the timers of a hidden page once a minute. */
const UNWATCHED_MS = 90_000;

/** Samples a queue while a page shows it. Rates come from its events, because finished jobs need not be kept. */
export class QueueChart {
  readonly samples: QueueSample[] = [];
  readonly #queue: ConsoleQueue['direct'];
  readonly #readCounts: () => Promise<QueueCounts>;
  readonly #onClosed: () => void;
  readonly #stopTimer = systemClock.every(SAMPLE_MS, () =>
    nowMs() - this.#watchedMs > UNWATCHED_MS ? this.close() : void this.#sample(),
  );
  #watchedMs = nowMs();
  #counted = { sinceMs: nowMs(), completed: 0, failed: 0 };
  #isSampling = false;
  readonly #onCompleted = (): void => void this.#counted.completed++;
  readonly #onFailed = (): void => void this.#counted.failed++;

  constructor(queue: ConsoleQueue['direct'], readCounts: () => Promise<QueueCounts>, onClosed: () => void) {
    this.#queue = queue
      .on('completed', this.#onCompleted)
      .on('failed', this.#onFailed)
      .on('retrying', this.#onFailed);
    this.#readCounts = readCounts;
    this.#onClosed = onClosed;
  }

  watch(): void {
    this.#watchedMs = nowMs();
  }

  close(): void {
    this.#stopTimer();
    this.#queue
      .off('completed', this.#onCompleted)
      .off('failed', this.#onFailed)
      .off('retrying', this.#onFailed);
    this.#onClosed();
  }

  async #sample(): Promise<void> {
    if (this.#isSampling) return;
    this.#isSampling = true;

    const stats = await this.#readCounts().catch(() => undefined);
    this.#isSampling = false;
    if (stats === undefined) return;
    const { sinceMs, completed, failed } = this.#counted;
    const seconds = (nowMs() - sinceMs) / 1_000;
    const { waiting, oldestWaitingMs } = stats;
    this.#counted = { sinceMs: nowMs(), completed: 0, failed: 0 };
    this.samples.push({
      time: epochMs(),
      completed: completed / seconds,
      failed: failed / seconds,
      waiting,
      oldestWaitingMs,
    });
    if (this.samples.length > MAX_SAMPLES) this.samples.shift();
  }
}
