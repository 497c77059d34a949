// What one round of a scenario has measured.
import type { Distribution } from './statistics.ts';

export type Point = readonly [x: number, y: number];

/** The course of a round. The x of each point is in milliseconds since the round began. */
export interface Timeline {
  /** Committed records per second. */
  readonly rate: readonly Point[];
  /** The largest lag of the batches that were committed in each interval. */
  readonly lagMs: readonly Point[];
  /** How many of the leaders' records are missing on the broker that is furthest behind. */
  readonly behind: readonly Point[];
  /** The smallest number of in-sync replicas that a partition has. */
  readonly isr: readonly Point[];
}

export interface FaultTimes {
  /** When the fault began and ended, since the round began. */
  readonly fromMs: number;
  readonly toMs: number;
  /** The time until a new leader had acknowledged a record. Undefined if the leader stayed the same. */
  readonly failoverMs: number | undefined;
  /** The time from the fault's end until the broker was in sync, and had all records that it had missed. */
  readonly catchUpMs: number;
}

/** What the other work of --beside got done in a round. */
export interface OtherWork {
  /** The size of the values that it has deleted, read, copied or written. Each counts once, whatever its replicas. */
  readonly bytes: number;
  /** The time until the work was done, or else until the round ended. */
  readonly elapsedMs: number;
  /** Whether the backlog came from the disk or from the page cache, if the work reads it. */
  readonly read?: 'cold' | 'warm';
}

/** What the brokers' side has observed during a round. */
export interface Replication {
  /** Has one sample for each leader and millisecond: how long its newest batch took to reach all in-sync replicas. */
  readonly lags?: Distribution;
  /** Whether a replica was out of sync for some time. The lags and the rate then do not include that replica. */
  readonly hasIsrShrunk?: boolean;
  readonly timeline?: Timeline;
  readonly fault?: FaultTimes;
  readonly otherWork?: OtherWork;
  /** The number of records that the topic has committed since it was created. */
  readonly committed?: number;
}

export interface RoundResult extends Replication {
  /** The number of acknowledged records. */
  readonly records: number;
  readonly failed: number;
  /** The error of the first send that failed. */
  readonly failure?: string;
  readonly elapsedMs: number;
  /** The mean size of a record's value. */
  readonly valueBytes?: number;
  /** The time from a call to its acknowledgement. In an open loop, it counts from when the call was due. */
  readonly latencies?: Distribution;
  /** The longest latency in each interval of a timeline. */
  readonly latencyByTime?: readonly Point[];
  /** The time from a call until a consumer had its record. */
  readonly deliveries?: Distribution;
  /** The records per second that an open loop was to send, and whether it kept up with that rate. */
  readonly offered?: number;
  readonly isReached?: boolean;
  /** The CPU time of the thread that paces an open loop. It counts neither for the client nor for the brokers. */
  readonly pacingCpuMs?: number;
  /** A CPU time is NaN if the operating system does not report it. `threadMs` is that of the client's main thread. */
  readonly cpu?: { readonly clientMs: number; readonly threadMs: number; readonly brokersMs: number };
  /** How many requests carried the records, if the client counts them. */
  readonly requests?: number;
}

/** What a successful check of the records has found. */
export interface Checked {
  /** Whether some records had no numbers, or were deleted before the check. A duplicate can then hide a loss. */
  readonly isOnlyCounted?: boolean;
  /** The records that were lost or written twice, if the workload allows that. */
  readonly lost?: number;
  readonly duplicated?: number;
  /** The size of the batches without compression, divided by their stored size. */
  readonly compressionRatio?: number;
}

export interface MeasuredRound extends RoundResult, Checked {
  /** The CPU time of the scenario's own process, which every operating system reports. */
  readonly processCpuMs: number;
  readonly setting?: string;
}

export function rateOf({ records, elapsedMs }: RoundResult): number {
  return (records / elapsedMs) * 1000;
}
