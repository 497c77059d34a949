// The figures in the READMEs, and their chart, are rendered from one full run and five default runs.
import { readFileSync } from 'node:fs';
import { type BenchOptions, chosenScenarios } from '../options.ts';
import { SYSTEMS } from '../peers/index.ts';
import { CALL_RECORDS, callRecordsAt } from '../workload/load.ts';
import { FIXED_LOAD, SCENARIOS, sustainedMs } from '../workload/presets.ts';
import { pictureOf } from './picture.ts';
import { hasFailed, jsonOf, medianOf, type Report, type Result, resultOf } from './report.ts';
import type { Percentiles } from './statistics.ts';
import { ownTables, peerTables, rateText, remarksOf, secondsText, type Table } from './tables.ts';
import { quotient, rangeText, ratioText, rounded } from './text.ts';

export const ROOT = new URL('../../../', import.meta.url);
export const SAVED_RUN = 'bench/run.json';
const SAVED_RANGES = 'bench/default-runs.json';

/** The figures that README.md shows of a run, by their scenarios. Times are in milliseconds. */
type Figures = Record<string, Partial<Record<FigureName, number>>>;
type FigureName = 'rate' | 'p50' | 'p99' | 'lagP99';

export function figuresOf({ results }: Report): Figures {
  const entries = results.map((result) => {
    const { scenario, latencyMs, lagMs } = result;
    return [
      scenario,
      { rate: medianOf(result), p50: latencyMs?.p50, p99: latencyMs?.p99, lagP99: lagMs?.p99 },
    ];
  });
  return Object.fromEntries(entries);
}

interface DefaultRuns {
  readonly machine: string;
  readonly runs: readonly Figures[];
}

export const savedDefaultRuns = (): DefaultRuns =>
  JSON.parse(readFileSync(new URL(SAVED_RANGES, ROOT), 'utf8'));

/** Returns why a run cannot be published, if so. No row may be left out, so that none is dropped for its result. */
export function rejectionOf(report: Report, options: BenchOptions = { all: true, peers: true }) {
  if (report.isPartial || report.isQuick || hasFailed(report))
    return 'Only a complete run, without --quick and without a failure, can be published.';
  const faults = chosenScenarios(options, SCENARIOS).flatMap((name) => {
    // The ranges over the default runs are meant to show how the machine's speed changes.
    const caveats = resultOf(report, name)?.caveats.filter((one) => options.all || one !== 'speed changed');
    const reason = caveats?.join(', ') ?? report.skipped[name] ?? 'not in this run';
    return reason === '' ? [] : [`  ${name}: ${reason}`];
  });
  if (faults.length === 0) return undefined;
  return [
    'These rows are spoiled or missing:',
    ...faults,
    '--redo FILE measures the spoiled and skipped rows of a run again, and with --only any others.',
  ].join('\n');
}

function markdownOf([head, ...body]: Table['rows']): string {
  return [head, head.map(() => '---'), ...body].map((row) => `| ${row.join(' | ')} |`).join('\n');
}

function titled({ title, rows, note }: Table): string {
  return [`**${title}**`, markdownOf(rows), ...(note === undefined ? [] : [note])].join('\n\n');
}

/** A run that can be published has every scenario. */
const resultsOf = (report: Report, ...names: readonly string[]): Result[] =>
  names.map((name) => resultOf(report, name) as Result);

const timesText = (times: Percentiles | undefined): string =>
  times === undefined ? '' : `${rounded(times.p50)} / ${rounded(times.p99)} ms`;

/** The scenarios of each workload in README.md's table, with one broker and with three. */
const WORKLOADS = {
  keys: ['send.128.keys.standalone', 'send.128.keys'],
  noKeys: ['send.128.standalone', 'send.128'],
  tcp: ['tcp.standalone', 'tcp.cluster'],
  fixed: ['fixed.standalone', 'fixed.cluster'],
  sustained: ['sustained.standalone', 'sustained.cluster'],
} as const;

/** The scenarios of README.md's table that the full run did not measure on this machine. */
export function rowsFromOtherMachines(report: Report, machine: string): string[] {
  return resultsOf(report, ...Object.values(WORKLOADS).flat(), 'crash')
    .filter((result) => (result.machine ?? report.machine) !== machine)
    .map(({ scenario }) => scenario);
}

/**
 * Each cell is the range over all runs that have its scenario. Rates and ratios are rounded as in bench/README.md, so
 * that the figures of that page lie within the ranges.
 */
function replicationTable(report: Report, defaults: DefaultRuns): string {
  const runs = [...defaults.runs, figuresOf(report)];
  const valuesOf = (scenario: string, name: FigureName): number[] =>
    runs.flatMap((run) => run[scenario]?.[name] ?? []);
  const ratesOf = (scenario: string): number[] =>
    valuesOf(scenario, 'rate').map((rate) => Number(rate.toPrecision(3)));
  const rateCell = (scenario: string): string =>
    `${rangeText(ratesOf(scenario), (rate) => rounded(rate, 3))}/s`;
  const timeCell = (scenario: string, name: FigureName): string => {
    const values = valuesOf(scenario, name);
    return values.length === 0 ? 'not reached' : `${rangeText(values)} ms`;
  };
  const tailCells = (three: string): string[] => [timeCell(three, 'p99'), timeCell(three, 'lagP99')];
  const cellsOf = (one: string, three: string): string[] => {
    const ratios = ratesOf(three).map((rate, run) => rate / ratesOf(one)[run]);
    return [rateCell(one), rateCell(three), rangeText(ratios, ratioText), ...tailCells(three)];
  };
  const [fixedOne, fixedThree] = WORKLOADS.fixed;
  return markdownOf([
    ['records of 256 bytes, acks=all', 'one broker', 'three brokers', 'ratio', 'latency p99', 'lag p99'],
    ['**128 callers over TCP**, random keys', ...cellsOf(...WORKLOADS.tcp)],
    ['**128 callers in the process**, random keys', ...cellsOf(...WORKLOADS.keys)],
    ['**128 callers in the process**, no keys †', ...cellsOf(...WORKLOADS.noKeys)],
    [
      `**${rounded(FIXED_LOAD)} records/s offered**, ${callRecordsAt(FIXED_LOAD)} per call, no keys †`,
      `${rateCell(fixedOne)}, p99 ${timeCell(fixedOne, 'p99')}`,
      rateCell(fixedThree),
      '',
      ...tailCells(fixedThree),
    ],
    [
      `**Sustained** for ${secondsText(sustainedMs(report.pace))}, ${CALL_RECORDS} per call, no keys †`,
      ...cellsOf(...WORKLOADS.sustained),
    ],
    ['**Failover** after a crash, p50', '', timeCell('crash', 'p50'), '', '', ''],
  ]);
}

function replicationNote({ pace }: Report, { machine }: DefaultRuns): string {
  return [
    'The last two columns are for three brokers. Each range covers six runs: five default runs, and one run with `--all`.',
    `The rows marked † come from the \`--all\` run alone, and do not use TCP. The offered load runs for ${pace.rounds} rounds of ${secondsText(pace.longRoundMs)}.`,
    `Measured on ${machine}.`,
  ].join('\n');
}

/** The queues that work off a backlog of jobs, at every concurrency. */
function queueTable(report: Report): string {
  const systems = ['tidemark', 'cold', 'tcp', 'bullmq', 'plainjob'];
  const rows = [1, 16, 128].map((concurrency) => [
    `concurrency ${concurrency}`,
    ...resultsOf(report, ...systems.map((system) => `jobs${concurrency}.${system}`)).map(rateText),
  ]);
  return markdownOf([
    ['jobs per second, from a backlog', ...systems.map((system) => SYSTEMS[system])],
    ...rows,
  ]);
}

/** The figures that stand beside the ancestors' targets, by their markers. */
function targetFigures(report: Report): Record<string, string> {
  const [one, three, synced] = resultsOf(report, 'tcp.standalone', 'tcp.cluster', 'tcp.cluster.fsync');
  const [kill, hang] = resultsOf(report, 'failover.kill', 'failover.hang').map(({ latencyMs }) =>
    secondsText(latencyMs?.max ?? 0),
  );
  const connections = resultsOf(report, 'connections.standalone', 'connections.cluster');
  const [sustained, fixed] = resultsOf(report, 'sustained.cluster', 'fixed.cluster');
  return {
    lag: timesText(three.lagMs),
    failover: `${kill} after a crash, and ${hang} after a hang`,
    'sustained lag': timesText(sustained.lagMs),
    'normal lag': timesText(fixed.lagMs),
    'acks all': `${rateText(three)} in \`tcp\`, and ${rateText(synced)} with \`fsync\``,
    both: `${rateText(one)} and ${rateText(three)}`,
    connections: connections.map(rateText).join(' and '),
    ratio: `p99 ${rounded(three.latencyMs?.p99 ?? 0)} ms, and a ratio of ${quotient(rateText(three), rateText(one))}`,
  };
}

/** Replaces the text between `<!-- NAME -->` and `<!-- /NAME -->`, with words in a line or with paragraphs. */
function filled(
  path: string,
  blocks: Readonly<Record<string, string | readonly string[]>>,
): [string, string] {
  let text = readFileSync(new URL(path, ROOT), 'utf8');
  for (const [name, content] of Object.entries(blocks)) {
    const block = new RegExp(`(?<=<!-- ${name} -->)[^]*(?=<!-- /${name} -->)`);
    if (!block.test(text)) throw new Error(`${path} has no markers for '${name}'.`);
    text = text.replace(block, () =>
      typeof content === 'string' ? content : `\n\n${content.join('\n\n')}\n\n`,
    );
  }
  return [path, text];
}

/** The contents of the files that show these runs, by their paths in the project. */
export function publishedFiles(report: Report, defaults: DefaultRuns): Map<string, string> {
  const [ours, bullmq] = resultsOf(report, 'jobsLatency.tcp', 'jobsLatency.bullmq').map(rateText);
  return new Map([
    [SAVED_RUN, jsonOf(report)],
    [SAVED_RANGES, `${JSON.stringify(defaults)}\n`],
    ['bench/chart.svg', pictureOf(report)],
    filled('README.md', {
      results: [replicationTable(report, defaults), replicationNote(report, defaults)],
      queue: [queueTable(report)],
      'one job': quotient(ours, bullmq),
    }),
    filled('bench/README.md', {
      results: [
        `From \`${report.command}\`. ${remarksOf(report).join('\n')}`,
        ...ownTables(report).map(titled),
      ],
      peers: peerTables(report).map(titled),
      ...targetFigures(report),
    }),
  ]);
}
