import type { Pace } from '../../bench/measure/scenario.ts';
import type { MeasuredRound } from '../../bench/measure/scenario-process.ts';
import { type Report, type Result, summarise } from '../../bench/report/report.ts';

export const PACE: Pace = {
  rounds: 5,
  roundMs: 1_000,
  longRoundMs: 1_500,
  runInMs: 200,
  warmUpMinMs: 0,
  warmUpMaxMs: 4_000,
  warmUpRoundMs: 150,
  quietWaitMs: 400,
};

/** A round of one second. */
export function round(records: number, changes: Partial<MeasuredRound> = {}): MeasuredRound {
  return {
    records,
    failed: 0,
    elapsedMs: 1000,
    latenciesMs: [],
    processCpuMs: 1,
    ...changes,
  };
}

export const around = (value: number): number[] => [0.9, 0.95, 1, 1.05, 1.1].map((factor) => value * factor);

export function result(
  scenario: string,
  rounds: readonly MeasuredRound[],
  changes: Partial<Result> = {},
): Result {
  return {
    ...summarise(scenario, rounds),
    warmUpMs: 1000,
    repeats: 0,
    caveats: [],
    isVerified: true,
    ...changes,
  };
}

export function atRates(scenario: string, rates: readonly number[], changes: Partial<Result> = {}): Result {
  return result(
    scenario,
    rates.map((rate) => round(rate)),
    changes,
  );
}

export function withLatencies(
  scenario: string,
  latenciesMs: readonly number[],
  changes: Partial<Result> = {},
): Result {
  return result(
    scenario,
    latenciesMs.map((ms) => round(1000, { latenciesMs: [ms] })),
    changes,
  );
}

export function report(results: readonly Result[], changes: Partial<Report> = {}): Report {
  const run = { command: 'npm run bench', machine: '2 cores', isQuick: false, isPartial: false };
  return { schema: 5, ...run, pace: PACE, results, skipped: {}, ...changes };
}
