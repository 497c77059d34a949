// `npm run chaos`: real threads under random faults, and a checker for what the clients saw.
import { parseArgs } from 'node:util';
import { SEED, SEED_VARIABLE } from '../tools/seed.ts';
import { testBackups } from './backups/backups.ts';
import { recordCrashes, takeCrashes } from './crashes.ts';
import { beGreedy } from './greedy/greedy.ts';
import { replaySteps, runLifecycles } from './lifecycle/runner.ts';
import { runPowerFailures } from './power/failures.ts';
import { shareDirectory } from './processes/sharing.ts';
import { findPlantedFaults, testQueueModel } from './queue/rounds.ts';
import { addUp, type Progress, type Round, runRound } from './round.ts';
import { runScenario, SCENARIOS } from './scenarios.ts';
import { runService } from './service.ts';

/** Each round has a new cluster. Its seed decides the number of brokers, the durability and the timeouts. */
const ROUND_SECONDS = 20;
/** How many anomalies of each kind are printed. */
const MAX_SHOWN = 8;
const PROGRESS_INTERVAL_MS = 5_000;

const USAGE = `Usage: npm run chaos -- [options]

  --seconds N    how long to inject faults, in rounds of about ${ROUND_SECONDS} s with a new cluster each (default: 45)
  --seed S       the seed of the first round; the next round has S + 1 (default: ${SEED})
  --verbose      print every fault with its time
  --life         test the lifecycle instead: public calls in random order, checked against a model
  --processes    let eight processes share a directory, and kill or pause one of them each second
  --queue        test the queue's promises: random calls from several processes, checked against a model
  --planted      with --queue: plant known faults, and show which checks find them
  --backups N    back up N times under load while leaders are killed, and check what each backup holds
  --service      inject no faults, but run bulk writes, retention, replays, moves and backups beside a steady load
  --power        simulate power failures of ext4 on loop devices; needs Linux, root, mkfs.ext4 and python3
  --failures N   with --power: how often (default: 20)
  --brokers N    with --power: the size of the cluster (default: 1)
  --fsync        with --power: use durability 'fsync', which must lose nothing
  --greedy       ask for as much as the protocol allows, and show how long others wait
  --clients N    with --greedy: how many ask at once (default: 8)
  --only X       with --greedy: only the APIs whose names contain X; with --planted: only such faults
  --steps 'X Y'  replay these steps, as a failed run with --life has printed them
  --scenario X   run one scenario and print what happens; 'all' runs every scenario
  --list         list the scenarios

A seed repeats the same faults. The run still differs, because the threads are real.
The last line is JSON. The exit code is 1 if an anomaly was found.
`;

const print = (line: string): void => void process.stdout.write(`${line}\n`);

function wholeNumber(text: string, option: string): number {
  const value = Number(text);
  if (Number.isSafeInteger(value) && value > 0) return value;
  throw new Error(`--${option} must be a whole number above 0; got '${text}'.`);
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      seconds: { type: 'string', default: '45' },
      seed: { type: 'string', default: String(SEED) },
      verbose: { type: 'boolean', default: false },
      life: { type: 'boolean', default: false },
      processes: { type: 'boolean', default: false },
      queue: { type: 'boolean', default: false },
      planted: { type: 'boolean', default: false },
      backups: { type: 'string' },
      service: { type: 'boolean', default: false },
      power: { type: 'boolean', default: false },
      failures: { type: 'string', default: '20' },
      brokers: { type: 'string', default: '1' },
      fsync: { type: 'boolean', default: false },
      greedy: { type: 'boolean', default: false },
      only: { type: 'string' },
      clients: { type: 'string', default: '8' },
      steps: { type: 'string' },
      scenario: { type: 'string' },
      list: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) print(USAGE);
  if (values.list) for (const { name, description } of SCENARIOS) print(`${name.padEnd(26)} ${description}`);
  if (values.help || values.list) return 0;
  const seed = wholeNumber(values.seed, 'seed');
  process.env[SEED_VARIABLE] = `${seed}`;
  if (values.scenario !== undefined) return showScenario(values.scenario);
  if (values.steps !== undefined) return replaySteps(values.steps, print);
  if (values.backups !== undefined) return testBackups(wholeNumber(values.backups, 'backups'), seed, print);
  if (values.power) {
    const [failures, brokers] = [
      wholeNumber(values.failures, 'failures'),
      wholeNumber(values.brokers, 'brokers'),
    ];
    return runPowerFailures({ failures, brokers, seed, durability: values.fsync ? 'fsync' : 'os' }, print);
  }
  const seconds = wholeNumber(values.seconds, 'seconds');
  if (values.greedy) {
    const clients = wholeNumber(values.clients, 'clients');
    return beGreedy(seconds * 1_000, clients, seed, values.only, print);
  }
  if (values.service) return runService(seconds * 1_000, print);
  if (values.planted) return findPlantedFaults(seed, values.only ?? '', print);
  if (values.queue) return testQueueModel(seconds * 1_000, seed, print);
  if (values.processes) return shareDirectory(seconds * 1_000, seed, print);
  if (values.life) return runLifecycles(seconds * 1_000, seed, print);
  const startedMs = performance.now();
  const count = Math.max(1, Math.round(seconds / ROUND_SECONDS));
  const rounds: Round[] = [];
  const runs = new Array<number | 'hang'>(count).fill((seconds * 1_000) / count);
  if (seconds >= ROUND_SECONDS) runs.push('hang');
  for (const [n, run] of runs.entries()) {
    const round = await runRound(seed + n, run, progressPrinter(seed + n, startedMs));
    rounds.push(round);
    report(round, startedMs, values.verbose);
    if (isBad(round)) break;
  }
  const anomalies = addUp(
    rounds.flatMap((round) => [
      ...round.anomalies.map(({ kind }) => ({ [kind]: 1 })),
      ...(round.trouble === undefined ? [] : [{ 'not-healed': 1 }]),
    ]),
  );
  const result = {
    seed,
    seconds,
    rounds: rounds.length,
    faults: addUp(rounds.map(({ faults }) => faults)),
    acknowledged: rounds.reduce((sum, { acknowledged }) => sum + acknowledged, 0),
    stalls: rounds.reduce((sum, { stalls }) => sum + stalls, 0),
    anomalies,
    replicasEqual: rounds.every((round) => round.replicasEqual),
  };
  print(JSON.stringify(result));
  return rounds.some(isBad) ? 1 : 0;
}

/** Runs one scenario or all. Resolves to the exit code. */
async function showScenario(name: string): Promise<number> {
  const chosen = SCENARIOS.filter((scenario) => name === 'all' || scenario.name === name);
  if (chosen.length === 0)
    throw new Error(
      `There is no scenario '${name}'. Choose from: ${SCENARIOS.map((each) => each.name).join(', ')}.`,
    );
  let failed = 0;
  for (const scenario of chosen) {
    try {
      await runScenario(scenario, 'usual', print);
      print(`${scenario.name} passed.\n`);
    } catch (error) {
      failed += 1;
      print(`${scenario.name} FAILED: ${(error as Error).message}\n`);
    }
  }
  return failed === 0 ? 0 : 1;
}

function isBad({ anomalies, trouble, replicasEqual }: Round): boolean {
  return anomalies.length > 0 || trouble !== undefined || !replicasEqual;
}

function clockOf(startedMs: number): string {
  return `${((performance.now() - startedMs) / 1_000).toFixed(0)} s`;
}

function progressPrinter(seed: number, startedMs: number): (now: Progress) => void {
  let shownMs = performance.now();
  return ({ plan, acknowledged, faults }) => {
    if (performance.now() - shownMs < PROGRESS_INTERVAL_MS) return;
    shownMs = performance.now();
    const { durability, brokers } = plan;
    print(
      `${clockOf(startedMs)}: seed ${seed}, ${brokers} brokers, ${durability}: ${acknowledged} acknowledged, ${listed(faults)}`,
    );
  };
}

function listed(counts: Readonly<Record<string, number>>): string {
  const entries = Object.entries(counts).sort(([, one], [, other]) => other - one);
  return entries.map(([name, count]) => `${count} ${name}`).join(', ') || 'none';
}

function report(round: Round, startedMs: number, isVerbose: boolean): void {
  const { seed, durability, brokers, acknowledged, faults, errors, anomalies, trouble, story, times } = round;
  const group = `${round.generations} generations and ${round.commits} commits of the group, ${round.transactions} transactions`;
  const result = isBad(round) ? 'FAILED' : 'passed';
  print(
    `${clockOf(startedMs)}: seed ${seed} ${result}: ${brokers} brokers, ${durability}: ${acknowledged} acknowledged; faults: ${listed(faults)}; errors: ${listed(errors)}; ${group}; ${times}`,
  );
  if (isVerbose || isBad(round)) for (const line of story) print(line);
  if (!isBad(round)) return;
  if (trouble !== undefined) print(`The cluster did not recover: ${trouble}`);
  if (!round.replicasEqual) print('Replicas differ.');
  for (const kind of new Set(anomalies.map((anomaly) => anomaly.kind))) {
    const same = anomalies.filter((anomaly) => anomaly.kind === kind);
    for (const { message } of same.slice(0, MAX_SHOWN)) print(`${kind}: ${message}`);
    if (same.length > MAX_SHOWN) print(`${kind}: and ${same.length - MAX_SHOWN} more`);
  }
  print(`To repeat these faults: npm run chaos -- --seconds ${ROUND_SECONDS} --seed ${seed} --verbose`);
}

recordCrashes(process.pid);
try {
  process.exitCode = await main();
} catch (error) {
  // Invalid options need no stack trace.
  const { name, message, stack, code } = error as NodeJS.ErrnoException;
  const isUsageError = name === 'Error' || code?.startsWith('ERR_PARSE_ARGS') === true;
  process.stderr.write(`chaos: ${isUsageError ? `${message} See --help.` : stack}\n`);
  process.exitCode = 2;
}
// These crashes came after the last check, or in a mode without rounds.
for (const { kind, message } of takeCrashes()) {
  process.stderr.write(`FAILED: ${kind}: ${message}\n`);
  process.exitCode ||= 1;
}
