// What a run has found, as it is saved.
import { type Crash, type Pace, rateOf } from '../measure/scenario.ts';
import type { MeasuredRound } from '../measure/scenario-process.ts';
import { type Interval, intervalOf, median, type Percentiles, percentilesOf } from './statistics.ts';

interface Timed {
  /** An open loop that did not keep up has neither latencies nor lags. A failover keeps its duration. */
  readonly isReached: boolean;
  readonly latencyMs?: Percentiles;
  readonly lagMs?: Percentiles;
}

export interface Round extends Timed {
  /** Acknowledged records per second. */
  readonly rate: number;
  readonly offered?: number;
  readonly setting?: string | undefined;
  /** CPU time per record: of the scenario's own process, of the client, and of the brokers. */
  readonly processNs: number;
  readonly clientNs?: number | undefined;
  readonly brokersNs?: number | undefined;
  readonly recordsPerRequest?: number | undefined;
}

/** What spoils the figures of a scenario. */
export type Caveat =
  | 'busy machine'
  | 'speed changed'
  | 'still warming up'
  | 'ended early'
  | 'disk too small'
  | 'load not reached'
  | 'sends failed'
  | 'tmpfs';

export interface Summary extends Timed {
  readonly scenario: string;
  readonly records: number;
  readonly failed: number;
  /** The scenarios of a group ran their first rounds next to each other, and so on. */
  readonly rounds: readonly Round[];
  readonly stallMs?: number;
  /** The crash with the median failover time. */
  readonly crash?: Crash;
}

export interface Result extends Summary {
  readonly warmUpMs: number;
  /** How many rounds were repeated, because the machine was busy or changed its speed. */
  readonly repeats: number;
  readonly caveats: readonly Caveat[];
  /** Undefined if the run was interrupted before the check. */
  readonly isVerified?: true;
  /** Where it was measured again, if that was not the machine of its run. */
  readonly machine?: string;
}

export interface Report {
  readonly schema: 5;
  readonly command: string;
  readonly machine: string;
  readonly pace: Pace;
  readonly isQuick: boolean;
  readonly isPartial: boolean;
  readonly results: readonly Result[];
  /** Why scenarios did not run, by their names. */
  readonly skipped: Readonly<Record<string, string>>;
}

export const GROUP_FAILED = 'an error ended its group';
export const WRONG = 'its check has failed';
export const NO_TIME_LEFT = 'no time was left';

/** If most rounds kept up, the others count too: leaving them out would hide the tail. */
export const isMostlyReached = (rounds: readonly MeasuredRound[]): boolean =>
  2 * rounds.filter((round) => round.isReached !== false).length > rounds.length;

function timesOf(rounds: readonly MeasuredRound[]): Timed {
  const isReached = isMostlyReached(rounds);
  const isFailover = rounds.some(({ stallMs }) => stallMs !== undefined);
  if (!isReached && !isFailover) return { isReached };
  const latencies = rounds.flatMap(({ latenciesMs }) => latenciesMs);
  const lags = rounds.flatMap(({ lagsMs = [] }) => lagsMs);
  return {
    isReached,
    ...(latencies.length > 0 && { latencyMs: percentilesOf(latencies) }),
    ...(lags.length > 0 && { lagMs: percentilesOf(lags) }),
  };
}

function roundOf(round: MeasuredRound): Round {
  const { records, offered, setting, processCpuMs, cpu, requests } = round;
  const nsPerRecord = (ms: number): number => Math.round((ms * 1e6) / Math.max(1, records));
  return {
    rate: Math.round(rateOf(round)),
    ...(offered !== undefined && { offered: Math.round(offered) }),
    ...timesOf([round]),
    setting,
    processNs: nsPerRecord(processCpuMs),
    clientNs: cpu?.clientMs && nsPerRecord(cpu.clientMs),
    brokersNs: cpu?.brokersMs && nsPerRecord(cpu.brokersMs),
    recordsPerRequest: requests ? Math.round((10 * records) / requests) / 10 : undefined,
  };
}

export function summarise(scenario: string, rounds: readonly MeasuredRound[]): Summary {
  const crashes = rounds
    .filter(({ crash, isReached }) => crash && isReached)
    .sort((one, other) => one.latenciesMs[0] - other.latenciesMs[0]);
  const crash = crashes[crashes.length >> 1]?.crash;
  const stalls = rounds.flatMap(({ stallMs }) => stallMs ?? []);
  return {
    scenario,
    records: rounds.reduce((sum, { records }) => sum + records, 0),
    failed: rounds.reduce((sum, { failed }) => sum + failed, 0),
    ...timesOf(rounds),
    rounds: rounds.map(roundOf),
    ...(stalls.length > 0 && { stallMs: Math.max(...stalls) }),
    ...(crash && { crash }),
  };
}

export function resultOf({ results }: Pick<Report, 'results'>, name: string): Result | undefined {
  return results.find(({ scenario }) => scenario === name);
}

export type Figure = (round: Round) => number;
export const RATE: Figure = ({ rate }) => rate;
/** These are NaN where the round lacks the figure. */
export const CLIENT_US: Figure = ({ clientNs = Number.NaN }) => clientNs / 1000;
export const BROKERS_US: Figure = ({ brokersNs = Number.NaN }) => brokersNs / 1000;
export const P50: Figure = ({ latencyMs }) => latencyMs?.p50 ?? Number.POSITIVE_INFINITY;

export function medianOf({ rounds }: Pick<Result, 'rounds'>, figure = RATE): number {
  return median(rounds.map(figure));
}

/** Splits a sweep into one result for each of its settings. */
export function pointsOf(sweep: Result): Map<string, Result> {
  const settings = new Set(sweep.rounds.map(({ setting }) => setting as string));
  const roundsWith = (wanted: string): Round[] => sweep.rounds.filter(({ setting }) => setting === wanted);
  return new Map(Array.from(settings, (setting) => [setting, { ...sweep, rounds: roundsWith(setting) }]));
}

/** The confidence interval for the ratio of two scenarios, from the ratios of their first rounds, and so on. */
export function ratioIntervalOf(one: Result, other: Result, figure = RATE): Interval {
  const pairs = one.rounds.slice(0, other.rounds.length);
  return intervalOf(pairs.map((round, index) => figure(round) / figure(other.rounds[index])));
}

/** The scenarios in which records are missing or damaged, or replicas differ. */
export function wrongOf({ skipped }: Report): string[] {
  return Object.keys(skipped).filter((name) => skipped[name] === WRONG);
}

/** Whether a run has no answer that can be trusted: it has measured nothing, left records unchecked, or met a fault. */
export function hasFailed({ results, skipped }: Report): boolean {
  return (
    results.length === 0 ||
    results.some(({ caveats, isVerified }) => !isVerified || caveats.includes('sends failed')) ||
    Object.values(skipped).some((reason) => reason === WRONG || reason === GROUP_FAILED)
  );
}

/** Whether the time limit has left a scenario unmeasured, unchecked, or with too few rounds. */
export function hasRunOutOfTime({ results, skipped, isPartial }: Report): boolean {
  const isCutShort = !isPartial && results.some(({ caveats }) => caveats.includes('ended early'));
  return isCutShort || Object.values(skipped).includes(NO_TIME_LEFT);
}

/** The scenarios that have a caveat, or did not run. */
export function spoiledOf({ results, skipped }: Report): string[] {
  const spoiled = results.filter(({ caveats }) => caveats.length > 0).map(({ scenario }) => scenario);
  return [...spoiled, ...Object.keys(skipped)];
}

/** Each result has a line of its own, for readable diffs. */
export function jsonOf({ results, ...rest }: Report): string {
  const lines = results.map((result) => JSON.stringify(result));
  return `${JSON.stringify(rest).slice(0, -1)},"results":[\n${lines.join(',\n')}\n]}\n`;
}
