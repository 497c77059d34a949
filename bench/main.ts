import { closeSync, existsSync, mkdirSync, openSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { writeProfileText } from '../src/cli/profile.ts';
import { comparisonOf, costOf, GUARD_ROUNDS, GUARDED, MAX_COST } from './compare.ts';
import { machineText } from './machine.ts';
import {
  type BenchOptions,
  benchmarkModule,
  benchOptions,
  type CustomBench,
  chosenScenarios,
  savedReport,
  UsageError,
  workloadOf,
} from './options.ts';
import { pageOf } from './page.ts';
import { pictureOf } from './picture.ts';
import { Progress } from './progress.ts';
import { jsonOf, type Report } from './report.ts';
import { Bench } from './run.ts';
import type { Pace } from './scenario.ts';
import { SCENARIOS } from './scenarios.ts';
import { terminalTextOf } from './tables.ts';
import { scenarioNameOf } from './workload.ts';

/** With its run-in a round lasts longer than a second, so each includes a background sync. */
const STANDARD: Pace = {
  rounds: 5,
  roundMs: 1_000,
  stepMs: 1_200,
  runInMs: 200,
  warmUpMinMs: 0,
  warmUpMaxMs: 4_000,
  warmUpRoundMs: 150,
  limitMs: Number.POSITIVE_INFINITY,
};
const QUICK: Partial<Pace> = {
  roundMs: 200,
  stepMs: 300,
  runInMs: 50,
  warmUpMaxMs: 1_500,
  warmUpRoundMs: 100,
};

function paceOf({ quick, all, only, peers, rounds, guard }: BenchOptions, workload?: CustomBench): Pace {
  if (workload !== undefined) {
    // Rounds of a second, so that an interrupted run has measured most of its time.
    const count = Math.max(STANDARD.rounds, workload.seconds);
    return { ...STANDARD, rounds: count, roundMs: (1_000 * workload.seconds) / count };
  }
  const isDefault = !(all || only || peers || rounds || guard);
  return {
    ...STANDARD,
    ...(isDefault ? { limitMs: 100_000 } : { stepMs: 2_500, warmUpMinMs: 1_500, warmUpMaxMs: 10_000 }),
    ...(quick && QUICK),
    ...(guard && { rounds: GUARD_ROUNDS }),
    ...(rounds && { rounds }),
  };
}

/** A file that cannot be written must fail now, and not after minutes. */
function checkWritable(path: string): void {
  const isNew = !existsSync(path);
  closeSync(openSync(path, 'a'));
  if (isNew) rmSync(path);
}

const TOO_SLOW = 3;

function checkCost(report: Report): void {
  const cost = costOf(report.results);
  const text = `three brokers need ${cost.toFixed(1)} times the processor time of bare copying`;
  console.log(`\nGuard: ${text}${cost > MAX_COST ? ', which is too much: something has become slow' : ''}.`);
  if (cost > MAX_COST) process.exitCode = TOO_SLOW;
}

/** Returns the report, and writes it with its histograms to `directory`. */
async function measure(
  options: BenchOptions,
  chosen: readonly string[],
  pace: Pace,
  directory: string,
): Promise<Report> {
  const interrupt = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.once(signal, () => interrupt.abort());
  const progress = new Progress();
  const bench = new Bench(pace, progress, interrupt.signal, options.profile);
  const { histograms, hasFailed, ...run } = await bench
    .run(chosen, options.guard && ((results) => costOf(results) <= MAX_COST))
    .finally(() => progress.end());
  if (hasFailed) process.exitCode = 1;
  // The paths of this machine mean nothing to a reader of the report.
  const args = process.argv
    .slice(2)
    .filter(
      (arg, at, all) => !/^--(out|svg|compare)/.test(arg) && !/^--(out|svg|compare)$/.test(all[at - 1]),
    );
  const command = ['npm run bench', ...(args.length > 0 ? ['--', ...args] : [])].join(' ');
  const report: Report = {
    schema: 2,
    command,
    machine: machineText(),
    isQuick: options.quick === true,
    ...run,
  };
  for (const [name, text] of [...histograms, ['run.json', jsonOf(report)], ['index.html', pageOf(report)]])
    writeFileSync(join(directory, name), text);
  return report;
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
  const { list, out, svg, compare, guard, profile } = options;
  if (list) {
    for (const [name, { what }] of Object.entries(SCENARIOS)) console.log(`${name.padEnd(24)}${what}`);
    return;
  }
  const workload = workloadOf(options);
  const chosen =
    workload?.brokers.map((brokers) => scenarioNameOf(workload, brokers)) ??
    (guard ? GUARDED : chosenScenarios(options, SCENARIOS));
  const earlier = compare === undefined ? undefined : savedReport(compare);
  // Code is colder in short rounds, and so slower.
  if (earlier !== undefined && earlier.isQuick !== (options.quick === true))
    throw new UsageError(
      `${compare} was written ${earlier.isQuick ? 'with' : 'without'} --quick, so this run would not compare.`,
    );
  if (earlier?.results.every(({ scenario }) => !chosen.includes(scenario)))
    throw new UsageError(
      'The saved results have no scenario of this run. Compare runs with the same options.',
    );
  if (svg !== undefined) checkWritable(svg);
  const time = new Date().toISOString().slice(0, 19).replaceAll(':', '-');
  const directory = out ?? fileURLToPath(new URL(`../runs/${time}`, import.meta.url));
  for (const path of [directory, profile]) if (path !== undefined) mkdirSync(path, { recursive: true });
  checkWritable(join(directory, 'run.json'));
  const report = await measure(options, chosen, paceOf(options, workload), directory);
  console.log(
    `${terminalTextOf(report)}\nCharts: ${join(directory, 'index.html')}, beside run.json and the .hgrm files.`,
  );
  if (earlier !== undefined) console.log(`\n${comparisonOf(report, earlier)}`);
  if (profile !== undefined) showProfiles(profile);
  if (svg !== undefined) writeFileSync(svg, pictureOf(report));
  if (report.isPartial) process.exitCode = 130;
  else if (report.results.some(({ isVerified }) => !isVerified)) process.exitCode = 1;
  else if (guard && process.exitCode === undefined) checkCost(report);
}

try {
  await main();
} catch (error) {
  const isExpected = error instanceof UsageError || (error as NodeJS.ErrnoException).syscall !== undefined;
  console.error(`bench: ${isExpected ? (error as Error).message : (error as Error).stack}`);
  process.exitCode = isExpected ? 2 : 1;
}
