import type { Traffic } from '../core/replication/replica.ts';
import type { Clock } from '../platform/ports.ts';
import type { ArenaView } from '../shared/arena.ts';
import type { MeasuredRequests } from '../shared/measurements.ts';
import { Histogram, Metrics } from '../shared/metrics.ts';

/**
 * Everything that a broker measures: the metrics in shared memory, and here those that it only reports on
 * request.
 */
export class Meters extends Metrics {
  readonly requests: RequestTimes;
  /** How late heartbeats are, because the thread was busy or blocked. */
  readonly loopDelays = Histogram.own();

  constructor(arena: ArenaView, address: number, clock: Pick<Clock, 'nowMs'>) {
    super(arena, address);
    this.requests = new RequestTimes(clock);
  }

  /** Counts a batch that this broker has appended as the leader. */
  appended(traffic: Traffic, records: number, bytes: number): void {
    this.count('batchesAppended');
    traffic.recordsIn += records;
    traffic.bytesIn += bytes;
  }
}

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
