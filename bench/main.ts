import { closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { writeProfileText } from '../src/cli/profile.ts';
import { comparisonOf, costOf, isTooSlow } from './compare.ts';
import {
  type BenchOptions,
  benchmarkModule,
  benchOptions,
  type CustomBench,
  chosenScenarios,
  UsageError,
  workloadOf,
} from './options.ts';
import { pageOf } from './page.ts';
import { withPeers } from './peers/index.ts';
import { Progress } from './progress.ts';
import { hostFacts, type Report, ratiosOf } from './report.ts';
import { Bench, type Pace } from './run.ts';
import { PACED_BY, SCENARIOS, scenarioNamed } from './scenarios.ts';
import { summaryOf } from './summary.ts';
import { tableOf } from './table.ts';
import { scenarioNameOf, workloadTable } from './workload.ts';

const STANDARD: Pace = {
  rounds: 5,
  roundMs: 700,
  runInMs: 250,
  warmUpRoundMs: 400,
  warmUpMaxMs: 4_000,
  fillMaxMs: 60_000,
  limitMs: 105_000,
};
const QUICK: Pace = {
  rounds: 5,
  roundMs: 200,
  runInMs: 50,
  warmUpRoundMs: 200,
  warmUpMaxMs: 1_000,
  fillMaxMs: 3_000,
  limitMs: 45_000,
};
/** A run with --all takes longer, and is more exact. */
const THOROUGH: Pace = {
  ...STANDARD,
  rounds: 9,
  roundMs: 1_000,
  runInMs: 400,
  limitMs: Number.POSITIVE_INFINITY,
};

/** Programs of other systems take a second to start, and longer to reach their speed. */
const BESIDE_PEERS: Pace = {
  rounds: 5,
  roundMs: 3_000,
  roundOverheadMs: 3_000,
  runInMs: 0,
  warmUpRoundMs: 2_000,
  warmUpMaxMs: 10_000,
  fillMaxMs: 60_000,
  limitMs: Number.POSITIVE_INFINITY,
};

function paceOf({ quick, all, only, html }: BenchOptions, chosen: readonly string[]): Pace {
  if (chosen.some((name) => SCENARIOS[name].only === 'peers')) return BESIDE_PEERS;
  if (quick) return QUICK;
  if (all) return THOROUGH;
  return only || html ? { ...STANDARD, limitMs: Number.POSITIVE_INFINITY } : STANDARD;
}

/** A file that cannot be written must fail now, and not after minutes. */
function checkWritable(path: string): void {
  const isNew = !existsSync(path);
  closeSync(openSync(path, 'a'));
  if (isNew) rmSync(path);
}

function savedReport(path: string, quick = false): Report {
  let report: Partial<Report> | null;
  try {
    report = JSON.parse(readFileSync(path, 'utf8'));
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    report = null;
  }
  if (report?.schema !== 1 || !Array.isArray(report.results))
    throw new UsageError(`${path} holds no results of this benchmark. Write them with --save.`);
  // Code is colder in short rounds, and so slower.
  if (report.config?.quick !== quick)
    throw new UsageError(
      `${path} was written ${quick ? 'without' : 'with'} --quick, so this run would not compare.`,
    );
  return report as Report;
}

const TOO_SLOW = 3;

function checkCost({ results }: Report): void {
  const cost = costOf(results);
  if (cost === undefined) throw new UsageError('--guard needs the scenarios cluster.acksAll and limit.3.');
  const text = `three brokers need ${cost.toFixed(1)} times the processor time of bare copying`;
  console.log(
    `\nGuard: ${text}${isTooSlow(results) ? ', which is too much: something has become slow' : ''}.`,
  );
  if (isTooSlow(results)) process.exitCode = TOO_SLOW;
}

const MIN_CUSTOM_ROUNDS = 5;

/** Rounds of a second, so that an interrupted run has measured most of its time. */
function paceFor({ seconds }: CustomBench): Pace {
  const rounds = Math.max(MIN_CUSTOM_ROUNDS, seconds);
  return { ...STANDARD, rounds, roundMs: (1_000 * seconds) / rounds, limitMs: Number.POSITIVE_INFINITY };
}

async function measure(
  options: BenchOptions,
  workload: CustomBench | undefined,
  earlier: Report | undefined,
): Promise<Report> {
  const chosen =
    workload?.brokers.map((brokers) => scenarioNameOf(workload, brokers)) ??
    chosenScenarios(options, SCENARIOS);
  const isKnown = (name: string): boolean =>
    earlier?.results.some(({ scenario }) => scenario === name) === true;
  if (earlier !== undefined && !chosen.some(isKnown))
    throw new UsageError(
      'The saved results have no scenario of this run. Compare runs with the same options.',
    );
  if (chosen.some((name) => scenarioNamed(name).pace !== undefined)) chosen.push(PACED_BY);
  const host = await hostFacts();
  const interrupt = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => interrupt.abort());
  const progress = new Progress();
  const pace = workload === undefined ? paceOf(options, chosen) : paceFor(workload);
  try {
    const bench = new Bench(pace, progress, interrupt.signal, options.profile);
    const { results, skipped, isPartial } = await withPeers(
      chosen,
      (line) => progress.now(line),
      interrupt.signal,
      () => bench.run(chosen),
    );
    const config = { quick: options.quick === true, roundMs: pace.roundMs, isPartial };
    return { schema: 1, host, config, results, skipped, ratios: ratiosOf(results) };
  } finally {
    progress.end();
  }
}

function showProfiles(directory: string): void {
  const { path, text } = writeProfileText(directory);
  console.log(`\nWhere each thread spent its time, also in ${path}:\n\n${text}`);
}

async function main(): Promise<void> {
  const args = process.argv.slice(2);
  if (args.length > 0 && !args[0].startsWith('-')) {
    // The named benchmark must see only its own arguments.
    process.argv.splice(2, 1);
    await import(benchmarkModule(args[0]));
    return;
  }
  const options = benchOptions(args);
  if (options === undefined) return;
  const { all, only, peers, list, html, save, compare, guard, profile } = options;
  if (list) {
    for (const [name, { what }] of Object.entries(SCENARIOS)) console.log(`${name.padEnd(24)}${what}`);
    return;
  }
  for (const path of [html, save]) if (path !== undefined) checkWritable(path);
  if (profile !== undefined) mkdirSync(profile, { recursive: true });
  const earlier = compare === undefined ? undefined : savedReport(compare, options.quick);
  const workload = workloadOf(options);
  const report = await measure(options, workload, earlier);
  if (all || only !== undefined || peers) console.log(`${tableOf(report)}\n`);
  console.log(summaryOf(report, workload && workloadTable(report.results, workload)));
  if (earlier !== undefined) console.log(`\n${comparisonOf(report, earlier)}`);
  if (profile !== undefined) showProfiles(profile);
  if (save !== undefined) writeFileSync(save, `${JSON.stringify(report)}\n`);
  if (html !== undefined) writeFileSync(html, pageOf(report));
  if (report.config.isPartial) process.exitCode = 130;
  else if (report.results.some(({ verified }) => !verified)) process.exitCode = 1;
  else if (guard) checkCost(report);
}

try {
  await main();
} catch (error) {
  const isExpected = error instanceof UsageError || (error as NodeJS.ErrnoException).syscall !== undefined;
  console.error(`bench: ${isExpected ? (error as Error).message : (error as Error).stack}`);
  process.exitCode = isExpected ? 2 : 1;
}
