// Compares a run with saved results, and separates changes from noise.
import { noiseOf, type Report, resultOf } from './report.ts';
import type { Result } from './scenario.ts';
import { GROUPS, scenarioNamed } from './scenarios.ts';
import { median, type Spread, spreadOf } from './statistics.ts';
import { percent } from './text.ts';

/** Runs of the same code differ by more than the rounds of one run: on a busy machine by up to a quarter. */
const MIN_CHANGE = 0.3;

/** How fast each round was: by its rate, or by its latencies where the benchmark sets the rate. */
function speeds({ scenario, rates, medianLatenciesMs }: Result): readonly number[] {
  const isTimed = scenarioNamed(scenario)?.pace !== undefined || scenario.startsWith('failover.');
  return isTimed ? medianLatenciesMs.map((ms) => 1 / ms) : rates;
}

/** How fast this machine is now, compared with then. */
function machineOf(now: readonly Result[], then: readonly Result[]): number {
  const limits = [now, then].map((results) => resultOf(results, 'limit.3')?.rates);
  return limits[0] && limits[1] ? median(limits[0]) / median(limits[1]) : 1;
}

export interface Change {
  readonly scenario: string;
  /** The current speed divided by the saved one, corrected for the speed of the machine. */
  readonly ratio: number;
  readonly outcome: 'slower' | 'faster' | 'no difference' | 'too noisy to tell';
}

type Measured = Pick<Report, 'host' | 'results'>;

/** Only these scenarios alternate with bare copying, which shows how fast the machine was meanwhile. */
const HAVE_BASELINE = new Set(GROUPS.filter((group) => 'limit.3' in group).flatMap(Object.keys));

export function changesOf(now: Measured, then: Measured): Change[] {
  const machine = machineOf(now.results, then.results);
  // Two runs of the same code on a busy machine differed by a factor of two in scenarios without a baseline.
  const isNoisy = [now, then].some((run) => noiseOf(run).length > 0);
  return now.results.flatMap((result): Change[] => {
    const { scenario } = result;
    const earlier = resultOf(then.results, scenario);
    if (earlier === undefined || scenario.startsWith('limit.')) return [];
    const before = spreadOf(speeds(earlier).map((speed) => speed * machine));
    const after = spreadOf(speeds(result));
    const isClear = !isNoisy || HAVE_BASELINE.has(scenario);
    const outcome = isClear ? outcomeOf(before, after) : 'too noisy to tell';
    return [{ scenario, ratio: after.median / before.median, outcome }];
  });
}

function outcomeOf(before: Spread, after: Spread): Change['outcome'] {
  if (after.high < before.low && after.median < before.median * (1 - MIN_CHANGE)) return 'slower';
  if (after.low > before.high && after.median > before.median / (1 - MIN_CHANGE)) return 'faster';
  return 'no difference';
}

export function comparisonOf(now: Report, then: Report): string {
  const changes = changesOf(now, then);
  if (changes.length === 0) return 'The saved results have no scenario of this run.';
  const width = Math.max(...changes.map(({ scenario }) => scenarioNamed(scenario).what.length));
  return [
    'Compared with the saved results, after the speed of the machine was taken out',
    ...changes.map(({ scenario, ratio, outcome }) => {
      const isChange = outcome === 'slower' || outcome === 'faster';
      const change = isChange ? ` by ${percent(Math.abs(1 - ratio))}` : '';
      return `  ${scenarioNamed(scenario).what.padEnd(width)}   ${outcome}${change}`;
    }),
  ].join('\n');
}

/**
 * Three brokers must not need more than this many times the processor time of bare threads that copy the same bytes.
 * The quietest round counts. It was between 2.7 and 4.3 in thirty runs on a busy machine.
 */
const MAX_COST = 6;

/** How many times the processor time of bare copying three brokers need. */
export function costOf(results: readonly Result[]): number | undefined {
  const [brokers, threads] = ['cluster.acksAll', 'limit.3'].map(
    (name) => resultOf(results, name)?.cpuNsPerRecord,
  );
  return brokers && threads && Math.min(...brokers) / Math.min(...threads);
}

export function isTooSlow(results: readonly Result[]): boolean {
  return (costOf(results) ?? 0) > MAX_COST;
}
