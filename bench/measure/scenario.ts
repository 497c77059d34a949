// What a run and its scenarios know of each other. A scenario is one row of the report.
import type { Checked, RoundResult } from '../common/round.ts';
import type { Row } from '../report/report.ts';

/** One thing to measure. It is started once, and runs in several rounds. A method throws `CheckFailedError` if a check fails. */
export interface Scenario {
  /** Throws `UnavailableError` if this machine lacks what the scenario needs. */
  start(): Promise<void>;
  /** Runs before each measured round and its run-in, outside the measured time. */
  prepare?(): Promise<void>;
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

/** Checks that this machine has what a scenario needs, such as a peer. Resolves to the reason if it has not. */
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
export class UnavailableError extends Error {}

/** Acknowledged records are missing or corrupt, or replicas differ. */
export class CheckFailedError extends Error {}

export function check(isRight: boolean, otherwise: string): void {
  if (!isRight) throw new CheckFailedError(otherwise);
}
