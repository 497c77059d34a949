// What a run has found, as it is saved.
import { type Crash, rateOf } from './scenario.ts';
import type { MeasuredRound } from './scenario-process.ts';
import { type Interval, intervalOf, median, type Percentiles, percentilesOf } from './statistics.ts';

interface Timed {
  /** An open loop that did not keep up has neither latencies nor lags. */
  readonly isReached: boolean;
  readonly latencyMs?: Percentiles;
  readonly lagMs?: Percentiles;
}

export interface Round extends Timed {
  /** Acknowledged records per second. */
  readonly rate: number;
  readonly offered?: number;
  readonly cpuNsPerRecord: number;
  readonly memoryMiB: number;
}

/** What makes the figures of a scenario less certain. */
export type Caveat = 'busy machine' | 'sends failed' | 'tmpfs' | 'still warming up';

export interface Result extends Timed {
  readonly scenario: string;
  readonly records: number;
  readonly failed: number;
  /** The scenarios of a group ran their first rounds next to each other, and so on. */
  readonly rounds: readonly Round[];
  readonly stallMs?: number;
  /** The crash with the median failover time. */
  readonly crash?: Crash;
  readonly caveats: readonly Caveat[];
  /** Undefined if the run was interrupted before the check. */
  readonly isVerified?: boolean;
}

export interface Report {
  readonly schema: 2;
  readonly command: string;
  readonly machine: string;
  readonly isQuick: boolean;
  readonly isPartial: boolean;
  readonly results: readonly Result[];
  /** Why scenarios did not run, by their names. */
  readonly skipped: Readonly<Record<string, string>>;
}

export const GROUP_FAILED = 'an error ended its group';

/** If most rounds kept up, the others count too: leaving them out would hide the tail. */
function timesOf(rounds: readonly MeasuredRound[]): Timed {
  const isReached = 2 * rounds.filter((round) => round.isReached !== false).length > rounds.length;
  if (!isReached) return { isReached };
  const latencies = rounds.flatMap(({ latenciesMs }) => latenciesMs);
  const lags = rounds.flatMap(({ lagsMs = [] }) => lagsMs);
  return {
    isReached,
    ...(latencies.length > 0 && { latencyMs: percentilesOf(latencies) }),
    ...(lags.length > 0 && { lagMs: percentilesOf(lags) }),
  };
}

export function summarise(scenario: string, rounds: readonly MeasuredRound[]): Omit<Result, 'caveats'> {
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
    rounds: rounds.map((round) => ({
      rate: Math.round(rateOf(round)),
      ...(round.offered !== undefined && { offered: Math.round(round.offered) }),
      ...timesOf([round]),
      cpuNsPerRecord: Math.round((round.usage.cpuMs * 1e6) / Math.max(1, round.records)),
      memoryMiB: Math.round(round.usage.memoryMiB),
    })),
    ...(stalls.length > 0 && { stallMs: Math.max(...stalls) }),
    ...(crash && { crash }),
  };
}

export function resultOf({ results }: Pick<Report, 'results'>, name: string): Result | undefined {
  return results.find(({ scenario }) => scenario === name);
}

export type Figure = (round: Round) => number;
export const RATE: Figure = ({ rate }) => rate;
export const P50: Figure = ({ latencyMs }) => latencyMs?.p50 ?? Number.POSITIVE_INFINITY;

export function medianOf({ rounds }: Result, figure = RATE): number {
  return median(rounds.map(figure));
}

/** Compares round by round: the two ran next to each other, so a change of the machine's speed hits both. */
export function ratioOf(one: Result, other: Result, figure = RATE): Interval {
  return intervalOf(one.rounds.map((round, index) => figure(round) / figure(other.rounds[index])));
}

/** Each result has a line of its own, for readable diffs. */
export function jsonOf({ results, ...rest }: Report): string {
  const lines = results.map((result) => JSON.stringify(result));
  return `${JSON.stringify(rest).slice(0, -1)},"results":[\n${lines.join(',\n')}\n]}\n`;
}
