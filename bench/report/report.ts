// What a run has found, as it is saved in run.json.
import {
  type Checked,
  type FaultTimes,
  type MeasuredRound,
  type Point,
  rateOf,
  type Timeline,
} from '../common/round.ts';
import { type Interval, intervalOf, median, type Percentiles, percentilesOf } from '../common/statistics.ts';
import type { Workload } from '../workload/settings.ts';

export const SCHEMA = 7;

export interface Timed {
  /** False if an open loop did not keep up. It then has no times, unless a fault or other work explains its backlog. */
  readonly isReached: boolean;
  readonly latencyMs?: Percentiles;
  readonly lagMs?: Percentiles;
  /** The time until a consumer had a record. */
  readonly deliveryMs?: Percentiles;
}

export interface Round
  extends Timed,
    Pick<MeasuredRound, 'offered' | 'setting' | 'fault' | 'otherWork' | 'lost' | 'duplicated'> {
  /** Acknowledged records per second. */
  readonly rate: number;
  readonly elapsedMs: number;
  /** The CPU time per record of the scenario's own process, of the client, and of the brokers. */
  readonly processNs: number;
  readonly clientNs?: number;
  readonly brokersNs?: number;
  /** The share of one core that the client's main thread has used. */
  readonly clientShare?: number;
  readonly recordsPerRequest?: number;
}

/** What spoils the figures of a scenario. */
export type Caveat =
  | 'busy machine'
  | 'speed changed'
  | 'still warming up'
  | 'ended early'
  | 'disk too small'
  | 'ISR shrank'
  | 'sends failed'
  | 'tmpfs';

export interface Summary
  extends Timed,
    Pick<MeasuredRound, 'records' | 'failed' | 'valueBytes' | 'hasIsrShrunk'> {
  readonly scenario: string;
  /** The rounds with the same index ran next to each other in all scenarios of a group. */
  readonly rounds: readonly Round[];
  /** The course of the round whose failover, or else whose longest latency, is the median. */
  readonly timeline?: Timeline & { readonly latencyMs: readonly Point[]; readonly fault?: FaultTimes };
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

export interface Result extends Summary, Row, Pick<Checked, 'isOnlyCounted' | 'compressionRatio'> {
  /** The name of the first scenario of its group. Only the scenarios of one group have alternated. */
  readonly group: string;
  /** The planned length of each round. */
  readonly roundMs: number;
  readonly warmUpMs: number;
  /** How many rounds were repeated, because the machine was busy or changed its speed. */
  readonly repeats: number;
  readonly caveats: readonly Caveat[];
  /** The error of the first send that failed, even in the warm-up. */
  readonly failure?: string;
  /** Undefined if the run was interrupted before the check. */
  readonly isVerified?: true;
}

export interface Report {
  readonly schema: typeof SCHEMA;
  readonly command: string;
  readonly date: string;
  readonly commit: string;
  readonly machine: string;
  readonly fileSystem: string;
  readonly isQuick: boolean;
  readonly isPartial: boolean;
  /** Remarks on the run, such as the combinations that are impossible, and the groups that were repeated. */
  readonly warnings: readonly string[];
  readonly results: readonly Result[];
  /** Why scenarios did not run, by their names. */
  readonly skipped: Readonly<Record<string, string>>;
}

export const GROUP_FAILED = 'an error ended its group';
export const WRONG = 'its check has failed';
export const NO_TIME_LEFT = 'no time was left';

function timesOf(rounds: readonly MeasuredRound[]): Timed {
  // If most rounds kept up, the other rounds count too, because leaving them out would hide the tail.
  const isReached = 2 * rounds.filter((round) => round.isReached !== false).length > rounds.length;
  if (!isReached && !rounds[0].fault && !rounds[0].otherWork) return { isReached };
  const [latencyMs, lagMs, deliveryMs] = (['latencies', 'lags', 'deliveries'] as const).map((name) => {
    const samples = rounds.flatMap((round) => round[name] ?? []);
    return samples.length > 0 ? percentilesOf(samples) : undefined;
  });
  return { isReached, latencyMs, lagMs, deliveryMs };
}

/** Returns undefined if the dividend is unknown. A difference of coarse CPU times can be slightly negative. */
function per(dividend: number | undefined, divisor = 0): number | undefined {
  const quotient = Number(dividend) / divisor;
  return Number.isFinite(quotient) ? Math.max(0, quotient) : undefined;
}

function roundOf(round: MeasuredRound): Round {
  const { records, elapsedMs, offered, setting, fault, otherWork, lost, duplicated, cpu } = round;
  const millions = records / 1e6;
  return {
    rate: rateOf(round),
    ...{ elapsedMs, offered, setting, fault, otherWork, lost, duplicated },
    ...timesOf([round]),
    processNs: per(round.processCpuMs, millions) ?? 0,
    clientNs: per(cpu?.clientMs, millions),
    brokersNs: per(cpu?.brokersMs, millions),
    clientShare: per(cpu?.threadMs, elapsedMs),
    recordsPerRequest: per(records, round.requests),
  };
}

export function summarise(scenario: string, rounds: readonly MeasuredRound[]): Summary {
  const stallMs = ({ fault, latencies }: MeasuredRound): number =>
    fault?.failoverMs ?? latencies?.at(-1)?.[0] ?? 0;
  const typical = rounds.toSorted((one, other) => stallMs(one) - stallMs(other))[rounds.length >> 1];
  const { timeline, latencyByTime = [], fault, valueBytes } = typical;
  return {
    scenario,
    records: rounds.reduce((sum, { records }) => sum + records, 0),
    failed: rounds.reduce((sum, { failed }) => sum + failed, 0),
    valueBytes,
    hasIsrShrunk: rounds.some((round) => round.hasIsrShrunk),
    ...timesOf(rounds),
    rounds: rounds.map(roundOf),
    timeline: timeline && { ...timeline, latencyMs: latencyByTime, fault },
  };
}

export function resultOf({ results }: Pick<Report, 'results'>, name: string | undefined): Result | undefined {
  return results.find(({ scenario }) => scenario === name);
}

export type Figure = (round: Round) => number | undefined;
export const RATE: Figure = ({ rate }) => rate;
export const FAILOVER: Figure = ({ fault }) => fault?.failoverMs;
/** In MB/s. */
export const OTHER_RATE: Figure = ({ otherWork }) =>
  otherWork && otherWork.bytes / otherWork.elapsedMs / 1000;

/** The values of the rounds that have this figure. */
export function valuesOf({ rounds }: Pick<Result, 'rounds'>, figure = RATE): number[] {
  return rounds.flatMap((round) => figure(round) ?? []);
}

/** Returns NaN if no round has the figure. */
export const medianOf = (result: Pick<Result, 'rounds'>, figure = RATE): number =>
  median(valuesOf(result, figure));

/** The confidence interval for the ratio of two rates, from the ratios of the rounds that ran next to each other. */
export function ratioIntervalOf(one: Result, other: Result): Interval {
  const pairs = one.rounds.slice(0, other.rounds.length);
  return intervalOf(pairs.map(({ rate }, index) => rate / other.rounds[index].rate));
}

/** The scenarios in which records are missing or corrupt, or replicas differ. */
export function wrongOf({ skipped }: Report): string[] {
  return Object.keys(skipped).filter((name) => skipped[name] === WRONG);
}

/** Whether a run has no result that can be trusted: it has measured nothing, left records unchecked, or met an error. */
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

/** A JSON array in which each item has a line of its own, for readable diffs. */
export function jsonListOf(items: readonly object[]): string {
  const shorten = (_: string, value: unknown) =>
    typeof value === 'number' ? Number(value.toFixed(3)) : value;
  return `[\n${items.map((item) => JSON.stringify(item, shorten)).join(',\n')}\n]`;
}

export function jsonOf({ results, ...rest }: Report): string {
  return `${JSON.stringify(rest).slice(0, -1)},"results":${jsonListOf(results)}}\n`;
}
