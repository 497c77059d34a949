// Compares a run with saved results, and separates changes from noise.

import { hasOwnLoads } from '../measure/scenario.ts';
import { groupsOf, SCENARIOS, scenarioNamed } from '../workload/presets.ts';
import { medianOf, P50, RATE, type Report, type Result, resultOf } from './report.ts';
import { type Interval, intervalOf } from './statistics.ts';
import { percent } from './text.ts';

/** Runs of the same code differ by more than the rounds of one run: on a busy machine by up to a quarter. */
const MIN_CHANGE = 0.3;

/** How fast each round was: by its rate, or by its latencies where the benchmark sets the rate. */
function speeds({ scenario, rounds }: Result): readonly number[] {
  const isTimed = rounds[0].offered !== undefined || scenarioNamed(scenario).kind === 'failover';
  return rounds.map(isTimed ? (round) => 1 / P50(round) : RATE);
}

/** How fast this machine is now, compared with then. */
function machineOf(now: Report, then: Report): number {
  const limits = [now, then].map((report) => resultOf(report, 'limit.3'));
  return limits[0] && limits[1] ? medianOf(limits[0]) / medianOf(limits[1]) : 1;
}

export interface Change {
  readonly scenario: string;
  /** The current speed divided by the saved one, corrected for the speed of the machine. */
  readonly ratio: number;
  readonly outcome: 'slower' | 'faster' | 'no difference' | 'too noisy to tell';
}

/** Only these scenarios alternate with bare copying, which shows how fast the machine was meanwhile. */
const HAVE_BASELINE = groupsOf(Object.keys(SCENARIOS)).find((group) => group.includes('limit.3')) ?? [];

export function changesOf(now: Report, then: Report): Change[] {
  const machine = machineOf(now, then);
  const hasBaseline = [now, then].every((report) => resultOf(report, 'limit.3'));
  return now.results.flatMap((result): Change[] => {
    const { scenario } = result;
    const earlier = resultOf(then, scenario);
    if (earlier === undefined || scenario.startsWith('limit.') || hasOwnLoads(scenarioNamed(scenario)))
      return [];
    const before = intervalOf(speeds(earlier).map((speed) => speed * machine));
    const after = intervalOf(speeds(result));
    // Two runs of the same code on a busy machine differed by a factor of two in scenarios without a baseline.
    const isNoisy = [result, earlier].some(
      ({ caveats }) => caveats.includes('busy machine') || caveats.includes('speed changed'),
    );
    const isClear = !isNoisy || (hasBaseline && HAVE_BASELINE.includes(scenario));
    const outcome = isClear ? outcomeOf(before, after) : 'too noisy to tell';
    return [{ scenario, ratio: after.median / before.median, outcome }];
  });
}

function outcomeOf(before: Interval, after: Interval): Change['outcome'] {
  if (after.high < before.low && after.median < before.median * (1 - MIN_CHANGE)) return 'slower';
  if (after.low > before.high && after.median > before.median / (1 - MIN_CHANGE)) return 'faster';
  return 'no difference';
}

export function comparisonOf(now: Report, then: Report): string {
  const changes = changesOf(now, then);
  if (changes.length === 0) return 'The saved results have no scenario of this run.';
  const width = Math.max(...changes.map(({ scenario }) => scenario.length));
  return [
    'Compared with the saved results, corrected by limit.3 if both runs have it',
    ...changes.map(({ scenario, ratio, outcome }) => {
      const isChange = outcome === 'slower' || outcome === 'faster';
      const change = isChange ? ` by ${percent(Math.abs(1 - ratio))}` : '';
      return `  ${scenario.padEnd(width)}   ${outcome}${change}`;
    }),
  ].join('\n');
}

/**
 * Three brokers must not need more than this many times the processor time of bare threads that copy the same bytes.
 * The quietest round counts. It was between 2.7 and 4.3 in thirty runs on a busy machine.
 */
export const MAX_COST = 6;

/** The guard leaves out files, whose cost depends on the machine's kernel and disk. */
export const GUARDED = ['cluster.memory', 'limit.3'];

/**
 * On a slow machine, V8 may need many seconds to optimize the brokers' code. So the guard measures up to this many
 * rounds, and stops as soon as one is within the limit.
 */
export const GUARD_ROUNDS = 100;

/** How many times the processor time of bare copying three brokers need. */
export function costOf(results: readonly Pick<Result, 'scenario' | 'rounds'>[]): number {
  const [brokers, threads] = GUARDED.map((name) => {
    const rounds = results.flatMap(({ scenario, rounds }) => (scenario === name ? rounds : []));
    return Math.min(...rounds.map(({ processNs }) => processNs));
  });
  return brokers / threads;
}
