import type { Traffic } from '../core/replication/replica.ts';
import type { Clock } from '../platform/ports.ts';
import type { ArenaView } from '../shared/arena.ts';
import { Histogram } from '../shared/histogram.ts';
import { Metrics } from '../shared/metrics.ts';
import { RequestTimes } from './api/request-times.ts';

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
