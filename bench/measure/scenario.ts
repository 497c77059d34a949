// What a run and its scenarios know of each other. A scenario is one row of the report.
import type { Distribution } from '../report/statistics.ts';
import type { Workload } from '../workload/settings.ts';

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

/** What the brokers' side has observed during a round. */
export interface Replication {
  /** Has one sample for each leader and millisecond: how long its newest batch took to reach all in-sync replicas. */
  readonly lags?: Distribution;
  /** Whether a replica was out of sync for some time. The lags and the rate then do not include that replica. */
  readonly hasIsrShrunk?: boolean;
  readonly timeline?: Timeline;
  readonly fault?: FaultTimes;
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

/** One thing to measure. It is started once, and runs in several rounds. A method throws `Wrong` if a check fails. */
export interface Scenario {
  /** Throws `Missing` if this machine lacks what the scenario needs. */
  start(): Promise<void>;
  /** `isMeasured` is false in the warm-up, and just before a measured round. `setting` is one of the entry's. */
  round(durationMs: number, isMeasured?: boolean, setting?: string): Promise<RoundResult>;
  /** Runs after each round, outside the measured time. It may leave records unchecked until `isLast` is true. */
  check?(isLast: boolean): Promise<Checked | undefined>;
  close(): Promise<void>;
}

export interface Pace {
  readonly rounds: number;
  readonly roundMs: number;
  /** The length of a round for the presets over TCP, and for those with a rate. */
  readonly longRoundMs: number;
  /** How long a scenario runs before each round counts. */
  readonly runInMs: number;
  /** The warm-up ends when the rate no longer rises, within these bounds. */
  readonly warmUpMinMs: number;
  readonly warmUpMaxMs: number;
  readonly warmUpRoundMs: number;
  /** How long to wait between rounds for the processors to become idle. With 0, no disturbed round is repeated. */
  readonly quietWaitMs: number;
}

/** How the report shows a scenario. */
export interface Row {
  readonly workload?: Workload;
  /** Says in a few words what runs, as far as the workload's settings do not. */
  readonly what?: string;
  /** Rows with the same section share their tables and charts. */
  readonly section?: string;
  /** The scenario to compare this one with, besides those that differ from it in one setting. */
  readonly baseline?: string;
  /** The option that adds the scenario to a run. Without one, it is part of the default run. */
  readonly only?: 'all' | 'peers';
}

/** Checks that a peer is installed. Resolves to the reason if it is not. */
export type Requirement = (print: (line: string) => void, signal: AbortSignal) => Promise<string | undefined>;

export interface ScenarioEntry extends Row {
  readonly needs?: readonly Requirement[] | undefined;
  /** Creates the scenario. Default: a cluster under the entry's workload. */
  readonly make?: () => Scenario;
  /** For a rate in percent: the scenario of an earlier group whose rate is 100 %. */
  readonly capacityFrom?: string;
  /** Ways to configure a peer's client. The warm-up tries them all, and the rounds use the fastest. */
  readonly settings?: readonly string[] | undefined;
  /** Environment variables for the scenario's process. */
  readonly env?: Readonly<Record<string, string>>;
  /** Returns what differs from the pace of the run. */
  readonly pace?: (usual: Pace) => Partial<Pace>;
}

/** Scenarios, by name, that alternate round by round. */
export type Group = Readonly<Record<string, ScenarioEntry>>;

/** The scenario is skipped, and the message says why. */
export class Missing extends Error {}

/** Acknowledged records are missing or corrupt, or replicas differ. */
export class Wrong extends Error {}

export function check(isRight: boolean, otherwise: string): void {
  if (!isRight) throw new Wrong(otherwise);
}

export function rateOf({ records, elapsedMs }: RoundResult): number {
  return (records / elapsedMs) * 1000;
}
