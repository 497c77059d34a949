// Runs the cases of faults in files, and sums up their outcomes.
import { parseArgs } from 'node:util';
import { buildBaseStates } from './base-state.ts';
import { type Case, casesOf, isInPartition, replayCommand, sampleCases } from './cases.ts';
import { type Outcome, outcomeOf } from './outcome.ts';
import { restartWith } from './restart.ts';
import { WORKLOADS } from './workloads.ts';

const USAGE = `Usage: node dist/test/sim/files/main.js [WORD...] [options]

Runs the cases whose names contain every WORD.

  --sample N   only N of them, spread over all kinds of files and faults
  --shard I/N  only part I of N
  --together   runs all workloads in every case, which is slower
  --list       prints their names, and runs nothing
  --verbose    prints the outcome of each`;

const CASES_PER_PROGRESS_LINE = 250;
const MAX_DETAIL_LENGTH = 300;

interface Result {
  readonly testCase: Case;
  readonly outcome: Outcome;
}

const { values: options, positionals: words } = parseArgs({
  allowPositionals: true,
  options: {
    sample: { type: 'string' },
    shard: { type: 'string', default: '1/1' },
    together: { type: 'boolean' },
    list: { type: 'boolean' },
    verbose: { type: 'boolean' },
    help: { type: 'boolean' },
  },
});

/** Each log adds to the cost of a start, so a fault in a partition gets a cluster with only that workload. */
async function listCases(): Promise<Case[]> {
  const together = (await buildBaseStates(WORKLOADS)).flatMap(casesOf);
  if (options.together) return together;
  const cases = together.filter((testCase) => !isInPartition(testCase));
  for (const workload of WORKLOADS)
    cases.push(...(await buildBaseStates([workload])).flatMap(casesOf).filter(isInPartition));
  return cases;
}

async function selectCases(): Promise<Case[]> {
  const all = await listCases();
  const named = all.filter(({ name }) => words.every((word) => name.includes(word)));
  const kindOf = ({ base, fileKind, fault }: Case): string =>
    `${base.brokers} ${base.stop} ${fileKind} ${fault.kind}`;
  const sample = options.sample === undefined ? named : sampleCases(named, Number(options.sample), kindOf);
  const [shard, shards] = options.shard.split('/').map(Number);
  const cases = sample.filter((_, n) => n % shards === shard - 1);
  if (cases.length === 0) throw new Error(`None of the ${all.length} cases is selected.\n\n${USAGE}`);
  return cases;
}

async function runCases(cases: readonly Case[]): Promise<Result[]> {
  const results: Result[] = [];
  const cpuBefore = process.cpuUsage();
  for (const testCase of cases) {
    const { findings, warnings } = await restartWith(testCase);
    const outcome = outcomeOf(testCase, { findings, warnings });
    const done = results.push({ testCase, outcome });
    if (options.verbose) console.log(`${testCase.name}: ${outcome.name}`);
    if (cases.length === 1) console.log({ warnings, findings });
    if (done % CASES_PER_PROGRESS_LINE !== 0 && done < cases.length) continue;
    const { user, system } = process.cpuUsage(cpuBefore);
    const cpuMs = Math.round((user + system) / 1_000 / done);
    console.log(
      `${done} of ${cases.length} cases, ${results.filter(hasFailed).length} failed, ${cpuMs} ms of CPU each`,
    );
  }
  return results;
}

function hasFailed({ outcome }: Result): boolean {
  return outcome.failure !== undefined;
}

function printSummary(results: readonly Result[]): void {
  const titleOf = (result: Result): string => {
    const { testCase, outcome } = result;
    return hasFailed(result)
      ? `FAILED ${testCase.fileKind}, ${testCase.base.brokers}-broker: ${outcome.name}`
      : outcome.name;
  };
  for (const title of new Set(results.map(titleOf).sort())) {
    const group = results.filter((result) => titleOf(result) === title);
    console.log(`${String(group.length).padStart(6)} ${title}`);
    const [{ testCase, outcome }] = group;
    if (outcome.failure === undefined) continue;
    const faults = [...new Set(group.map((result) => result.testCase.fault.kind))];
    for (const line of [
      `faults: ${faults.join(', ')}`,
      outcome.failure.slice(0, MAX_DETAIL_LENGTH),
      replayCommand(testCase),
    ])
      console.log(`         ${line}`);
  }
}

if (options.help) console.log(USAGE);
else if (options.list) for (const { name } of await selectCases()) console.log(name);
else {
  const results = await runCases(await selectCases());
  printSummary(results);
  if (results.some(hasFailed)) process.exitCode = 1;
}
