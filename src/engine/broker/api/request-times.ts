import type { Clock } from '../../platform/ports.ts';
import { Histogram } from '../../shared/histogram.ts';
import type { MeasuredRequests } from '../../shared/measurements.ts';

interface Times {
  count: number;
  readonly histogram: Histogram;
}

/** Counts the requests that a broker gets for each API, and measures how long the answers take. */
export class RequestTimes {
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #byApi = new Map<string, Times>();

  constructor(clock: Pick<Clock, 'nowMs'>) {
    this.#clock = clock;
  }

  /** Counts a request. Returns a function that must be called when the request is answered. */
  begin(api: string): () => void {
    const startedAtMs = this.#clock.nowMs();
    this.arrived(api);
    return () => this.answered(api, this.#clock.nowMs() - startedAtMs);
  }

  /** Counts a request. With answered(), this replaces begin() for requests that come by the thousand. */
  arrived(api: string): void {
    this.#timesOf(api).count++;
  }

  answered(api: string, tookMs: number): void {
    this.#timesOf(api).histogram.record(tookMs);
  }

  read(): MeasuredRequests[] {
    return Array.from(this.#byApi, ([api, { count, histogram }]) => {
      return { api, count, times: histogram.snapshot() };
    });
  }

  #timesOf(api: string): Times {
    let times = this.#byApi.get(api);
    if (times === undefined) {
      times = { count: 0, histogram: Histogram.own() };
      this.#byApi.set(api, times);
    }
    return times;
  }
}
