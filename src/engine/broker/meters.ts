import type { Traffic } from '../core/replication/replica.ts';
import type { Clock } from '../platform/ports.ts';
import type { ArenaView } from '../shared/arena.ts';
import type { MeasuredRequests } from '../shared/measurements.ts';
import { Histogram, Metrics } from '../shared/metrics.ts';
import { LagSampler } from './lag-sampler.ts';

/** A broker's metrics in shared memory, plus those that it reports only on request. */
export class Meters extends Metrics {
  readonly requests: RequestTimes;
  /** How late heartbeats are, because the thread was busy or blocked. */
  readonly loopDelays = Histogram.local();
  readonly lagSampler = new LagSampler(this);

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

/** Counts a broker's requests by API, and measures their latency. */
export class RequestTimes {
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #byApi = new Map<string, Times>();

  constructor(clock: Pick<Clock, 'nowMs'>) {
    this.#clock = clock;
  }

  /** Counts a request. Call the returned function when responding to it. */
  startTimer(api: string): () => void {
    const startedAtMs = this.#clock.nowMs();
    this.countRequest(api);
    return () => this.recordLatency(api, this.#clock.nowMs() - startedAtMs);
  }

  /**
   * Counts a request. Hot paths call this method and recordLatency() instead of startTimer(), which allocates a
   * closure.
   */
  countRequest(api: string): void {
    this.#timesOf(api).count++;
  }

  recordLatency(api: string, latencyMs: number): void {
    this.#timesOf(api).histogram.record(latencyMs);
  }

  read(): MeasuredRequests[] {
    return Array.from(this.#byApi, ([api, { count, histogram }]) => {
      return { api, count, times: histogram.snapshot() };
    });
  }

  #timesOf(api: string): Times {
    let times = this.#byApi.get(api);
    if (times === undefined) {
      times = { count: 0, histogram: Histogram.local() };
      this.#byApi.set(api, times);
    }
    return times;
  }
}
