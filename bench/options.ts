import { readFileSync, statSync } from 'node:fs';
import { Command, CommanderError, InvalidArgumentError, Option } from 'commander';
import { didYouMean } from '../src/engine/common/did-you-mean.ts';
import type { Acks } from '../src/index.ts';
import { RECORD_BYTES, type ScenarioEntry } from './measure/scenario.ts';
import type { Report } from './report/report.ts';
import { checkWorkload, type Workload } from './workload/settings.ts';

export interface BenchOptions {
  readonly quick?: true;
  readonly all?: true;
  readonly peers?: true;
  readonly guard?: true;
  readonly list?: true;
  readonly only?: string;
  readonly rounds?: number;
  readonly out?: string;
  readonly compare?: string;
  readonly redo?: string;
  readonly profile?: string;
  /** The options of a custom workload. Omitted ones have defaults. */
  readonly callers?: number;
  readonly size?: number;
  readonly seconds?: number;
  readonly brokers?: readonly number[];
  readonly acks?: readonly Acks[];
  readonly keys?: Workload['keys'];
  readonly over?: 'memory' | 'tcp';
}

/** A run with the user's own workload. */
export interface CustomBench extends Workload {
  readonly seconds: number;
}

export class UsageError extends Error {}

/** The benchmarks that `npm run bench -- NAME` runs. Each module is a program that parses its own arguments. */
const BENCHMARKS = new Map([
  ['backup', { module: './other/backup.js', measures: 'a backup against cp -r, and its cost for writers' }],
  [
    'footprint',
    { module: './other/footprint.js', measures: 'start-up time, restarts, and the cost of an idle cluster' },
  ],
  [
    'growth',
    { module: './other/growth/main.js', measures: 'the cost of more brokers, partitions and clients' },
  ],
  ['kit', { module: './other/kit/main.js', measures: 'checksums, codecs and shared memory' }],
  [
    'processes',
    { module: './other/processes.js', measures: 'processes that share a directory, and takeovers' },
  ],
  ['publish', { module: './report/publish-run.js', measures: 'writes saved runs into the READMEs' }],
  [
    'queue',
    {
      module: './other/queue.js',
      measures: 'the start of a queue, an idle one, and one with a million jobs',
    },
  ],
  ['service', { module: './other/service.js', measures: 'the memory of tidemark start over half an hour' }],
  ['steps', { module: './other/steps.js', measures: 'durable steps, sleeping jobs and children' }],
  [
    'waiting',
    { module: './other/waiting.js', measures: 'result() of many jobs, and reads beside idle consumers' },
  ],
]);

const BENCHMARKS_HELP = [
  'Other benchmarks (npm run bench -- NAME, each with its own --help):',
  ...Array.from(BENCHMARKS, ([name, { measures }]) => `  ${name.padEnd(13)}${measures}`),
].join('\n');

/** Returns the module of a named benchmark, relative to this folder. */
export function benchmarkModule(name: string): string {
  const benchmark = BENCHMARKS.get(name);
  if (benchmark !== undefined) return benchmark.module;
  throw new UsageError(
    `Unknown benchmark '${name}'.${didYouMean(name, BENCHMARKS.keys())} Select scenarios with --only.\n\n${BENCHMARKS_HELP}`,
  );
}

/** The largest cluster that the benchmark starts. */
const MAX_BROKERS = 20;

function workloadOption(flags: string, what: string, parse?: (text: string) => unknown): Option {
  const option = new Option(flags, what).conflicts([
    'quick',
    'all',
    'only',
    'peers',
    'rounds',
    'guard',
    'redo',
  ]);
  return parse === undefined ? option : option.argParser(parse);
}

function count(max: number) {
  return (text: string): number => {
    const value = Number(text);
    if (Number.isInteger(value) && value >= 1 && value <= max) return value;
    throw new InvalidArgumentError(`It must be a whole number from 1 to ${max.toLocaleString('en-US')}.`);
  };
}

/** Returns a parser for a comma-separated list, which drops duplicates. */
function listOf<T>(parse: (text: string) => T) {
  return (text: string): T[] => [...new Set(text.split(',').map(parse))];
}

function acksOf(text: string): Acks {
  if (text === 'all') return 'all';
  if (text === '0' || text === '1') return Number(text) as Acks;
  throw new InvalidArgumentError('Allowed are all, 1 and 0.');
}

/** Returns the custom workload that the options describe, if any. */
export function workloadOf(options: BenchOptions): CustomBench | undefined {
  const { callers, size, seconds, brokers, acks, keys, over } = options;
  if ([callers, size, seconds, brokers, acks, keys, over].every((value) => value === undefined))
    return undefined;
  const workload = {
    callers: callers ?? 128,
    size: size ?? RECORD_BYTES,
    seconds: seconds ?? 10,
    brokers: brokers ?? [1, 3],
    acks: acks ?? ['all'],
    keys: keys ?? 'random',
    over: over ?? 'memory',
  } as const;
  const rejection = checkWorkload(workload);
  if (rejection !== undefined) throw new UsageError(rejection);
  return workload;
}

function commandLine(): Command {
  return new Command('npm run bench --')
    .usage('[options] | NAME')
    .description(
      'Measures throughput, CPU time, latency and replication lag with one broker and with three, in the process and over TCP, and what the crash of a leader costs. It takes at most two minutes.',
    )
    .option('--quick', 'take less than a minute: the figures vary more')
    .option(
      '--all',
      'also measure the curves by callers and by load, a fixed load, the sustained rate, bulk, fsync, consumers and 100 failovers: about half an hour',
    )
    .option('--only <names>', 'measure only these scenarios, or groups of them: --only curve,send.1')
    .option('--list', 'list the scenarios')
    .option(
      '--rounds <number>',
      'repeat each measurement this often, for narrower intervals (default: 5, or 3 to keep the two minutes)',
      count(1_000),
    )
    .option(
      '--out <directory>',
      'where to write the page, the JSON and the histograms (default: in dist/runs)',
    )
    .option('--compare <file>', 'compare with the JSON of another run: what is slower, and what is noise')
    .addOption(
      new Option(
        '--redo <file>',
        "measure the spoiled and skipped rows of a run's JSON again, with longer warm-ups where needed, and update that run; with --only, those scenarios instead",
      ).conflicts(['quick', 'all', 'peers', 'rounds', 'guard', 'profile']),
    )
    .addOption(
      new Option(
        '--profile <directory>',
        'write a CPU profile of each thread there, and what took longest; this slows the threads down',
      ).conflicts(['compare', 'guard']),
    )
    .addOption(
      new Option(
        '--peers',
        'measure other systems beside Tidemark: Redis Streams, BullMQ, plainjob, and Apache Kafka with four clients; about half an hour',
      ).conflicts(['guard']),
    )
    .optionsGroup('Your own workload, instead of the scenarios:')
    .addOption(
      workloadOption(
        '--callers <number>',
        'callers that share one producer, each with one record at a time (default: 128)',
        count(1e6),
      ),
    )
    .addOption(workloadOption('--size <bytes>', 'size of a record (default: 256)', count(1_000_000)))
    .addOption(
      workloadOption(
        '--seconds <number>',
        'how long to measure each cluster, besides its warm-up (default: 10)',
        count(3_600),
      ),
    )
    .addOption(
      workloadOption('--brokers <numbers>', 'clusters to compare (default: 1,3)', listOf(count(MAX_BROKERS))),
    )
    .addOption(
      workloadOption(
        '--acks <levels>',
        'all, 1 or 0, or several to compare: all,1 (default: all)',
        listOf(acksOf),
      ),
    )
    .addOption(
      workloadOption('--keys <kind>', 'the keys of the records (default: random)').choices([
        'random',
        'none',
      ]),
    )
    .addOption(
      workloadOption('--over <way>', 'from the process of the brokers, or over sockets').choices([
        'memory',
        'tcp',
      ]),
    )
    .optionsGroup('Options:')
    .addOption(
      new Option(
        '--guard',
        'only check that three brokers need no more processor time than they should, or exit with 3',
      ).conflicts(['all', 'only']),
    )
    .helpOption('--help', 'show this text')
    .addHelpText('after', `\n${BENCHMARKS_HELP}`)
    .exitOverride();
}

/** The options, or undefined after help or an error was printed and the exit code was set. */
export function benchOptions(args: readonly string[]): BenchOptions | undefined {
  const command = commandLine();
  try {
    return command.parse(args, { from: 'user' }).opts();
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    process.exitCode = error.exitCode === 0 ? 0 : 2;
    return undefined;
  }
}

/** The names of the scenarios to run. `--only cluster` stands for all whose names begin with `cluster.` */
export function chosenScenarios(
  { only, all, peers }: BenchOptions,
  scenarios: Readonly<Record<string, ScenarioEntry>>,
): string[] {
  const names = Object.keys(scenarios);
  if (only === undefined) {
    const isChosen = { usual: all || !peers, all, peers };
    return names.filter((name) => isChosen[scenarios[name].only ?? 'usual']);
  }
  return only.split(',').flatMap((text) => {
    const wanted = text.trim();
    const found = names.includes(wanted) ? [wanted] : names.filter((name) => name.startsWith(`${wanted}.`));
    if (found.length > 0) return found;
    const known = new Set([...names, ...names.map((name) => name.split('.')[0])]);
    throw new UsageError(
      `There is no scenario '${wanted}'.${didYouMean(wanted, known)} --list shows them all.`,
    );
  });
}

export function savedReport(path: string | URL): Report {
  if (statSync(path).isDirectory()) throw new UsageError(`${path} is a directory. Name the run.json in it.`);
  let report: Partial<Report> | null = null;
  try {
    report = JSON.parse(readFileSync(path, 'utf8'));
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
  }
  if (Array.isArray(report?.results) && typeof report.schema === 'number') {
    if (report.schema === 5) return report as Report;
    throw new UsageError(`${path} is from another version of this benchmark. Start a new run.`);
  }
  throw new UsageError(`${path} holds no results of this benchmark. Each run writes them to a run.json.`);
}

/** For commands that take no arguments: if there are any, prints this text and ends the process. */
export function rejectArguments(usage: string): void {
  const args = process.argv.slice(2);
  if (args.length === 0) return;
  const isHelp = args.includes('--help');
  if (isHelp) console.log(usage);
  else console.error(`Unknown argument '${args[0]}'.\n\n${usage}`);
  process.exit(isHelp ? 0 : 2);
}
