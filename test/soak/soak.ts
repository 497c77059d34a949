// Shares the time of a soak among the kinds of tests, and gives each run a fresh seed.
import type { Dice } from '../sim/dice.ts';

/** Seeds stay below 2^31, even after a run has counted up from one. */
export const MAX_SEED = 1e9;

/** One run of an npm script. */
export interface Job {
  readonly script: 'sim' | 'chaos' | 'test';
  readonly args: readonly string[];
  /** After this time the job is ended. */
  readonly limitMs: number;
  /** Whether it searches for a planted fault. That may take long, so reaching the limit is no failure. */
  readonly isSearch?: true;
  /** Finds a shorter command than the job's own that repeats its failure. */
  replayOf?(output: string): string | undefined;
}

/** A kind of test, such as one simulation. */
export interface Source {
  readonly name: string;
  /** Its share of the time, relative to those of the others. Default: 1. */
  readonly weight?: number;
  /** Whether one job is enough for a whole soak. */
  readonly runsOnce?: true;
  jobOf(dice: Dice): Job;
}

export interface JobEnd {
  readonly outcome: 'passed' | 'failed' | 'timed out' | 'interrupted';
  readonly output: string;
}

export interface SoakEnvironment {
  nowMs(): number;
  run(job: Job): Promise<JobEnd>;
  print(line: string): void;
}

const TAIL_LINES = 30;

export function commandOf({ script, args }: Job): string {
  const quoted = args.map((arg) => (/^[\w./-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`));
  return `npm ${script === 'test' ? script : `run ${script}`} -- ${quoted.join(' ')}`;
}

/** Begins jobs until the time is over, and goes on after failures. Resolves to the command that replays each. */
export async function soak(
  sources: readonly Source[],
  durationMs: number,
  dice: Dice,
  { nowMs, run, print }: SoakEnvironment,
): Promise<string[]> {
  const startedMs = nowMs();
  const tallies = sources.map((source) => ({ source, weightedMs: 0, passed: 0, failed: 0, undecided: 0 }));
  const replays: string[] = [];
  while (nowMs() - startedMs < durationMs) {
    const open = tallies.filter(({ source, passed, failed }) => !source.runsOnce || passed + failed === 0);
    if (open.length === 0) break;
    const tally = open.reduce((least, other) => (other.weightedMs < least.weightedMs ? other : least));
    const job = tally.source.jobOf(dice);
    const beganMs = nowMs();
    const { outcome, output } = await run(job);
    if (outcome === 'interrupted') break;
    tally.weightedMs += (nowMs() - beganMs) / (tally.source.weight ?? 1);
    const isUndecided = outcome === 'timed out' && job.isSearch;
    const result = outcome === 'passed' ? outcome : isUndecided ? 'undecided' : 'failed';
    tally[result]++;
    const label = result === 'failed' ? outcome.toUpperCase() : result;
    print(
      `${`${Math.round((nowMs() - startedMs) / 1000)} s`.padStart(7)}  ${label.padEnd(9)}  ${commandOf(job)}`,
    );
    for (const line of output.match(/^(stale seed|skipped): .*$/gm) ?? []) print(`    ${line}`);
    if (result !== 'failed') continue;
    for (const line of output.trimEnd().split('\n').slice(-TAIL_LINES)) print(`    | ${line}`);
    replays.push(job.replayOf?.(output) ?? commandOf(job));
  }
  print('');
  for (const { source, passed, failed, undecided } of tallies)
    print(
      `${source.name}: ${passed} passed, ${failed} failed${undecided > 0 ? `, ${undecided} undecided` : ''}`,
    );
  return replays;
}
