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
  readonly cpu?: CpuTimes;
  /** How many requests carried the records, if the client counts them. */
  readonly requests?: number;
  /** The longest call of the load during a failover, and during the return of the broker. */
  readonly stallMs?: number;
  readonly crash?: Crash;
}

/** Each is undefined where the operating system does not report it. */
export interface CpuTimes {
  readonly clientMs: number | undefined;
  readonly brokersMs: number | undefined;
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
  /** `index` counts the measured rounds, and is undefined in the warm-up. `setting` is one of the entry's. */
  round(durationMs: number, index?: number, setting?: string): Promise<RoundResult>;
  /** Runs outside the measured time. */
  afterRound?(): Promise<void>;
  /** Checks what the other methods have not checked yet. Each throws `Wrong` as soon as a check fails. */
  verify?(): Promise<void>;
  close(): Promise<void>;
}

export interface Pace {
  readonly rounds: number;
  readonly roundMs: number;
  /** The length of a round of the `tcp` and `fixed` scenarios, and of a point of a curve. */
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
  /** The option that adds the scenario to a run. Without one it always runs. */
  readonly only?: 'all' | 'peers';
  /**
   * How its rounds are read. By default they repeat one measurement. Those of a 'curve' offer rising loads until
   * the brokers are saturated, and those of 'sustained' are long and saturate them. The rounds of a 'sweep' take
   * the settings in turn, and each of a 'failover' is one fault.
   */
  readonly kind?: 'curve' | 'sustained' | 'sweep' | 'failover';
  /** Ways to configure the client. The warm-up tries them all, and the rounds use the fastest. */
  readonly settings?: readonly string[] | undefined;
  /** Environment variables for its process. */
  readonly env?: Readonly<Record<string, string>>;
  /** It writes no files, so the temporary directory does not matter. */
  readonly isInMemory?: true;
  /** Its records have no numbers, or are deleted before the check. */
  readonly isOnlyCounted?: boolean;
  /** What differs from the pace of the run. */
  readonly pace?: (usual: Pace) => Partial<Pace>;
}

/** Whether each round offers another load, so that no round stands for the others. */
export const hasOwnLoads = ({ kind }: ScenarioEntry): boolean => kind === 'curve' || kind === 'sweep';

/** Scenarios, by name, that alternate round by round. */
export type Group = Readonly<Record<string, ScenarioEntry>>;

/** The scenario is skipped, and its message says why. */
export class Missing extends Error {}

/** Acknowledged records are missing or damaged, or replicas differ. */
export class Wrong extends Error {}

export function check(isRight: boolean, otherwise: string): void {
  if (!isRight) throw new Wrong(otherwise);
}

export function rateOf({ records, elapsedMs }: RoundResult): number {
  return (records / elapsedMs) * 1000;
}
