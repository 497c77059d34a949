import { fork } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdirSync, openSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { writeProfileText } from '../src/cli/profile.ts';
import { DIRECTORY_VARIABLE, machineText, newDirectory, removeDirectory } from './measure/machine.ts';
import { Progress } from './measure/progress.ts';
import {
  limitMsOf,
  type Plan,
  type Run,
  realEnvironment,
  redoPlanOf,
  runPlan,
  withRedone,
} from './measure/run.ts';
import type { Pace } from './measure/scenario.ts';
import {
  type BenchOptions,
  benchmarkModule,
  benchOptions,
  chosenScenarios,
  savedReport,
  UsageError,
  workloadOf,
} from './options.ts';
import { comparisonOf, costOf, GUARD_ROUNDS, GUARDED, MAX_COST } from './report/compare.ts';
import { pageOf } from './report/page.ts';
import { hasFailed, jsonOf, type Report, spoiledOf, wrongOf } from './report/report.ts';
import { terminalTextOf } from './report/tables.ts';
import { SCENARIOS } from './workload/presets.ts';
import { scenarioNamesOf } from './workload/settings.ts';

/** With its run-in a round lasts longer than a second, so each includes a background sync. */
const STANDARD: Pace = {
  rounds: 5,
  roundMs: 1_000,
  longRoundMs: 1_500,
  runInMs: 200,
  warmUpMinMs: 0,
  warmUpMaxMs: 4_000,
  warmUpRoundMs: 150,
  quietWaitMs: 400,
};
/** For all runs but the default one, which has to end within two minutes. */
const THOROUGH: Partial<Pace> = {
  longRoundMs: 4_000,
  warmUpMinMs: 1_500,
  warmUpMaxMs: 12_000,
  quietWaitMs: 3_000,
};
const QUICK: Partial<Pace> = {
  roundMs: 200,
  longRoundMs: 300,
  runInMs: 50,
  warmUpMinMs: 0,
  warmUpMaxMs: 1_500,
  warmUpRoundMs: 100,
  quietWaitMs: 0,
};

/** With the build, the last checks and the end of its processes, the default run stays within two minutes. */
const LIMIT_MS = { standard: 107_000, quick: 40_000 };
/** After the time limit, the current round and the checks get this much longer. */
const GRACE_MS = 8_000;

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

function planOf(options: BenchOptions): Plan {
  const { quick, all, only, peers, rounds, guard } = options;
  const workload = workloadOf(options);
  if (workload !== undefined) {
    // Rounds of a second, so that an interrupted run has measured most of its time.
    const count = Math.max(STANDARD.rounds, workload.seconds);
    return {
      scenarios: scenarioNamesOf(workload),
      pace: { ...STANDARD, ...THOROUGH, rounds: count, roundMs: (1_000 * workload.seconds) / count },
    };
  }
  const isDefault = !(all || only || peers || rounds || guard);
  return {
    scenarios: guard ? GUARDED : chosenScenarios(options, SCENARIOS),
    pace: {
      ...STANDARD,
      ...(!isDefault && THOROUGH),
      ...(quick && QUICK),
      ...(guard && { rounds: GUARD_ROUNDS }),
      ...(rounds && { rounds }),
    },
    limitMs: isDefault ? LIMIT_MS[quick ? 'quick' : 'standard'] : undefined,
    isConclusive: guard && ((results) => costOf(results) <= MAX_COST),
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

/** The command as a reader of the report would type it. The paths of this machine would mean nothing to them. */
function commandText(): string {
  const args = process.argv
    .slice(2)
    .filter((arg, at, all) => !/^--(out|compare)/.test(arg) && !/^--(out|compare)$/.test(all[at - 1]));
  return ['npm run bench', ...(args.length > 0 ? ['--', ...args] : [])].join(' ');
}

/** Runs until the plan is done, its time is over, or the user interrupts it. */
async function measure(plan: Plan, profileDir?: string): Promise<Run & Pick<Report, 'isPartial'>> {
  const stop = new AbortController();
  let isPartial = false;
  for (const signal of SIGNALS)
    process.once(signal, () => {
      isPartial = true;
      stop.abort();
    });
  const stopMs = limitMsOf(plan) + GRACE_MS;
  setTimeout(() => stop.abort(), stopMs).unref();
  const progress = new Progress();
  progress.note(`this run stops after ${Math.ceil(stopMs / 1000)} s at the latest`);
  const run = await runPlan(plan, realEnvironment(progress, stop.signal, profileDir)).finally(() =>
    progress.end(),
  );
  return { ...run, isPartial };
}

function runToRedo(path: string, isNamed: boolean): Report {
  const report = savedReport(path);
  if (report.machine !== machineText() && !isNamed)
    throw new UsageError(
      `${path} is from another machine: ${report.machine}. Start a new run, or name scenarios with --only.`,
    );
  if (report.isPartial) throw new UsageError(`${path} is from an interrupted run. Start a new one.`);
  // A second measurement must not hide lost records.
  if (wrongOf(report).length > 0)
    throw new UsageError(
      `In ${path}, records are missing or replicas differ. That is a fault, and not noise.`,
    );
  if (!isNamed && spoiledOf(report).length === 0)
    throw new UsageError(
      `${path} has no spoiled or skipped row. To measure others again, name them with --only.`,
    );
  return report;
}

function showProfiles(directory: string): void {
  const { path, text } = writeProfileText(directory);
  console.log(`\nWhere each thread spent its time, also in ${path}:\n\n${text}`);
}

/** Windows has no process groups, and ends the children of a process with it. */
const HAS_GROUPS = process.platform !== 'win32';

function killGroup(pid: number): void {
  try {
    process.kill(HAS_GROUPS ? -pid : pid, 'SIGKILL');
  } catch {
    // All its processes have ended already.
  }
}

/**
 * Runs this command again in a process group and a temporary directory of its own, which end with this process.
 */
async function runNamed(module: string): Promise<void> {
  const given = process.env[DIRECTORY_VARIABLE];
  if (given !== undefined) {
    // The parent cleans up, unless it was killed.
    const end = (): void => {
      try {
        removeDirectory(given);
      } finally {
        killGroup(process.pid);
      }
    };
    process.once('disconnect', end);
    if (process.connected === false) end();
    process.channel?.unref();
    // The named benchmark must see only its own arguments.
    process.argv.splice(2, 1);
    await import(module);
    return;
  }
  let isInterrupted = false;
  for (const signal of SIGNALS)
    process.on(signal, () => {
      isInterrupted = true;
      killGroup(child.pid as number);
    });
  const directory = newDirectory();
  const env = { ...process.env, [DIRECTORY_VARIABLE]: directory, TMPDIR: directory, TEMP: directory };
  const child = fork(process.argv[1], process.argv.slice(2), { env, detached: HAS_GROUPS });
  const [code, signal] = await once(child, 'exit');
  killGroup(child.pid as number);
  removeDirectory(directory);
  if (code === null && !isInterrupted) console.error(`bench: ended by ${signal}`);
  process.exitCode = code ?? (isInterrupted ? 130 : 1);
}

async function main(): Promise<void> {
  const args = process.argv.slice(2);
  if (args.length > 0 && !args[0].startsWith('-')) return runNamed(benchmarkModule(args[0]));
  const options = benchOptions(args);
  if (options === undefined) return;
  const { list, out, compare, redo, only, guard, profile } = options;
  if (list) {
    for (const [name, { what }] of Object.entries(SCENARIOS)) console.log(`${name.padEnd(30)}${what}`);
    return;
  }
  const first = redo === undefined ? undefined : runToRedo(redo, only !== undefined);
  const named = only === undefined ? undefined : chosenScenarios(options, SCENARIOS);
  const plan = first === undefined ? planOf(options) : redoPlanOf(first, named);
  const earlier = compare === undefined ? undefined : savedReport(compare);
  const isQuick = first?.isQuick ?? options.quick === true;
  // Code is colder in short rounds, and so slower.
  if (earlier !== undefined && earlier.isQuick !== isQuick)
    throw new UsageError(
      `${compare} was written ${earlier.isQuick ? 'with' : 'without'} --quick, so this run would not compare.`,
    );
  if (earlier?.results.every(({ scenario }) => !plan.scenarios.includes(scenario)))
    throw new UsageError(
      'The saved results have no scenario of this run. Compare runs with the same options.',
    );
  const time = new Date().toISOString().slice(0, 19).replaceAll(':', '-');
  const directory =
    out ?? (redo === undefined ? fileURLToPath(new URL(`../runs/${time}`, import.meta.url)) : dirname(redo));
  for (const path of [directory, profile]) if (path !== undefined) mkdirSync(path, { recursive: true });
  const jsonPath = out === undefined && redo !== undefined ? redo : join(directory, 'run.json');
  checkWritable(jsonPath);
  const { files, ...run } = await measure(plan, profile);
  if (first !== undefined && run.isPartial) {
    console.error(`bench: interrupted. ${redo} is unchanged.`);
    process.exitCode = 130;
    return;
  }
  const facts = {
    command: commandText(),
    machine: machineText(),
    pace: plan.pace,
    isQuick,
  };
  let report: Report =
    first === undefined ? { schema: 5, ...facts, ...run } : withRedone(first, run, facts.machine);
  // These rows may be from newer code than the others, so the report names them.
  if (first !== undefined && only !== undefined)
    report = { ...report, command: `${first.command} && npm run bench -- --redo run.json --only ${only}` };
  writeFileSync(jsonPath, jsonOf(report));
  for (const [name, text] of [...files, ['index.html', pageOf(report)]])
    writeFileSync(join(directory, name), text);
  console.log(terminalTextOf(report));
  console.log(`Charts: ${join(directory, 'index.html')}, beside the JSON and the .hgrm files.`);
  if (report.results.some(({ caveats }) => caveats.includes('tmpfs')))
    console.log('The temporary directory is in memory. To measure a disk, set TMPDIR to a directory on it.');
  else if (!guard && !report.isPartial && !hasFailed(report) && spoiledOf(report).length > 0)
    console.log(`To measure those rows again: npm run bench -- --redo ${jsonPath}`);
  if (earlier !== undefined) console.log(`\n${comparisonOf(report, earlier)}`);
  if (profile !== undefined) showProfiles(profile);
  if (report.isPartial) process.exitCode = 130;
  else if (hasFailed(report) || run.results.length === 0) process.exitCode = 1;
  else if (guard) checkCost(report);
}

try {
  await main();
} catch (error) {
  const isExpected = error instanceof UsageError || (error as NodeJS.ErrnoException).syscall !== undefined;
  console.error(`bench: ${isExpected ? (error as Error).message : (error as Error).stack}`);
  process.exitCode = isExpected ? 2 : 1;
}
