export const RECORD_BYTES = 256;

export interface RoundResult {
  /** Acknowledged records. */
  readonly records: number;
  readonly failed: number;
  readonly elapsedMs: number;
  /** In a closed loop, samples from a call to its acknowledgement. In an open loop, from when each call was due. */
  readonly latenciesMs: readonly number[];
  /** The records per second that an open loop was to send. */
  readonly offered?: number;
  /** Whether an open loop kept up with that rate. */
  readonly isReached?: boolean;
  /** For each batch, from the leader's append until all replicas have it. */
  readonly lagsMs?: readonly number[];
  /** What the brokers used, if they run in other processes. Both are 0 where the system does not tell. */
  readonly usage?: Usage;
  /** The longest call of the load during a failover, and during the return of the broker. */
  readonly stallMs?: number;
  readonly crash?: Crash;
  /** Why a load was not sustained. */
  readonly bottleneck?: Bottleneck;
}

export interface Bottleneck {
  /** The disk's syncs fell behind, its writes blocked the threads, or the threads ran all the time. */
  readonly cause: 'syncs' | 'writes' | 'processor';
  /** How many cores the process kept busy while its slowest call waited. */
  readonly cores: number;
}

export interface Usage {
  readonly cpuMs: number;
  /** The resident set size at the end of the round. */
  readonly memoryMiB: number;
}

export type Point = readonly [x: number, y: number];

/** What happened around the crash of a leader. Times are milliseconds since the crash. */
export interface Crash {
  readonly restartMs: number;
  /** The highest latency of the calls that were due in each interval. */
  readonly latencyMs: readonly Point[];
  /** The highest replication lag of the batches that were committed in each interval. */
  readonly lagMs: readonly Point[];
  /** How many committed records the crashed broker lacks. */
  readonly behind: readonly Point[];
}

/** One thing to measure. It is started once, and runs in several rounds. */
export interface Scenario {
  /** Throws `Missing` if this machine lacks what the scenario needs. */
  start(): Promise<void>;
  /** `index` counts the measured rounds, and is undefined in the warm-up. */
  round(durationMs: number, index?: number): Promise<RoundResult>;
  /** Runs outside the measured time. */
  afterRound?(): Promise<void>;
  /** Whether no acknowledged record is missing, and all replicas hold the same bytes. */
  verify(): Promise<boolean>;
  close(): Promise<void>;
}

export interface Pace {
  readonly rounds: number;
  readonly roundMs: number;
  /** The length of a round of the `tcp` scenarios, and of a point of a curve. */
  readonly longRoundMs: number;
  /** How long a scenario runs before each round counts. */
  readonly runInMs: number;
  /** The warm-up ends when the rate no longer rises, within these bounds. */
  readonly warmUpMinMs: number;
  readonly warmUpMaxMs: number;
  readonly warmUpRoundMs: number;
  /** How long to wait between rounds for the processors to become idle. */
  readonly quietWaitMs: number;
}

export interface ScenarioEntry {
  /** A few words, for every place that shows the scenario. */
  readonly what: string;
  readonly make: () => Scenario;
  /** The option that adds the scenario to a run. Without one it always runs, and with 'name' only if named. */
  readonly only?: 'all' | 'peers' | 'name';
  /**
   * How its rounds are read. By default they repeat one measurement. Those of a 'curve' offer rising loads until
   * the brokers are saturated, and 'sustained' offers falling loads until one is held. The rounds of a 'soak' follow
   * each other in time, and each of a 'failover' is one fault.
   */
  readonly kind?: 'curve' | 'sustained' | 'soak' | 'failover';
  /** It writes no files, so the temporary directory does not matter. */
  readonly isInMemory?: true;
  /** What differs from the pace of the run. */
  readonly pace?: (usual: Pace) => Partial<Pace>;
}

/** Whether each round offers another load, so that no round stands for the others. */
export const hasOwnLoads = ({ kind }: ScenarioEntry): boolean => kind === 'curve' || kind === 'sustained';

/** Scenarios, by name, that alternate round by round. */
export type Group = Readonly<Record<string, ScenarioEntry>>;

/** The scenario is skipped, and its message says why. */
export class Missing extends Error {}

export function rateOf({ records, elapsedMs }: RoundResult): number {
  return (records / elapsedMs) * 1000;
}
