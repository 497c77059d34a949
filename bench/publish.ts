// The figures in the READMEs, and their chart, are rendered from one full run and five default runs.
import { readFileSync } from 'node:fs';
import { type BenchOptions, chosenScenarios } from './options.ts';
import { SYSTEMS } from './peers/index.ts';
import { pictureOf } from './picture.ts';
import { BROKERS_US, hasFailed, jsonOf, medianOf, type Report, type Result, resultOf } from './report.ts';
import { SCENARIOS, sustainedMs } from './scenarios.ts';
import type { Percentiles } from './statistics.ts';
import { ownTables, peerTables, rateText, remarksOf, secondsText, type Table } from './tables.ts';
import { quotient, rangeText, ratioText, rounded } from './text.ts';

export const ROOT = new URL('../../', import.meta.url);
export const SAVED_RUN = 'bench/run.json';
const SAVED_RANGES = 'bench/default-runs.json';

/** The figures that README.md shows of a default run, by their scenarios. Times are in milliseconds. */
type Figures = Record<string, Partial<Record<FigureName, number>>>;
type FigureName = 'rate' | 'brokersUs' | 'p50' | 'p99' | 'lagP50' | 'lagP99';

export function figuresOf({ results }: Report): Figures {
  const entries = results.map((result) => {
    const { scenario, latencyMs, lagMs } = result;
    const times = { p50: latencyMs?.p50, p99: latencyMs?.p99, lagP50: lagMs?.p50, lagP99: lagMs?.p99 };
    return [
      scenario,
      { rate: medianOf(result), brokersUs: medianOf(result, BROKERS_US) || undefined, ...times },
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

/** The offered load whose latency and lag the pages quote, in records per second. */
const FIXED_LOAD = 100_000;
const atFixedLoad = ({ rounds }: Result) => rounds.find(({ offered }) => offered === FIXED_LOAD);

function fixedLoadCell(curve: Result): string {
  const { latencyMs, lagMs } = atFixedLoad(curve) ?? {};
  if (latencyMs === undefined) return 'not reached';
  return `${rounded(latencyMs.p99)} ms${lagMs === undefined ? '' : `, lag ${rounded(lagMs.p99)} ms`}`;
}

const sustainedCell = (result: Result): string =>
  `${rateText(result)}/s, p99 ${rounded(result.latencyMs?.p99 ?? 0)} ms`;

function replicationTable(report: Report, { runs }: DefaultRuns): string {
  const range = (scenario: string, name: FigureName): string => {
    const values = runs.flatMap((run) => run[scenario][name] ?? []);
    return values.length === 0 ? '' : rangeText(values);
  };
  const cell = (unit: string, scenario: string, ...names: FigureName[]): string =>
    range(scenario, names[0]) && `${names.map((name) => range(scenario, name)).join(' / ')}${unit}`;
  const rowsOf = (title: string, one: string, three: string): string[][] => {
    const cells = (unit: string, ...names: FigureName[]) =>
      [one, three].map((at) => cell(unit, at, ...names));
    const ratios = (name: FigureName) => runs.map((run) => Number(run[three][name]) / Number(run[one][name]));
    return [
      [title, ...cells('/s', 'rate'), rangeText(ratios('rate'), ratioText)],
      [
        "brokers' CPU time per record",
        ...cells(' µs', 'brokersUs'),
        rangeText(ratios('brokersUs'), ratioText),
      ],
      ['latency, p50 / p99', ...cells(' ms', 'p50', 'p99'), ''],
      ['replication lag, p50 / p99', ...cells(' ms', 'lagP50', 'lagP99'), ''],
    ];
  };
  const [one, three] = resultsOf(report, 'sustained.standalone', 'sustained.cluster');
  const curves = resultsOf(report, 'curve.standalone', 'curve.cluster');
  const sustained = `**Sustained** for ${secondsText(sustainedMs(report.pace))}, in bulk`;
  return markdownOf([
    ['records of 256 bytes, acks=all', 'one broker', 'three brokers', 'ratio'],
    ...rowsOf('**128 callers, in the process**', 'send.128.standalone', 'send.128'),
    ...rowsOf('**128 callers, over TCP**', 'tcp.standalone', 'tcp.cluster'),
    ['**Failover** after a crash, p50', '', cell(' ms', 'crash', 'p50'), ''],
    [`**${rounded(FIXED_LOAD)} records/s offered**, p99`, ...curves.map(fixedLoadCell), ''],
    [sustained, sustainedCell(one), sustainedCell(three), quotient(rateText(three), rateText(one))],
  ]);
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
  const [sustained, curve] = resultsOf(report, 'sustained.cluster', 'curve.cluster');
  return {
    lag: timesText(three.lagMs),
    failover: `${kill} after a crash, and ${hang} after a hang`,
    'sustained lag': timesText(sustained.lagMs),
    'normal lag': timesText(atFixedLoad(curve)?.lagMs),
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
      results: [
        replicationTable(report, defaults),
        `Ranges over five runs of \`npm run bench\`, and the last two rows from one with \`--all\`, on ${defaults.machine}.`,
      ],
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
