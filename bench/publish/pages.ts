// Renders the generated parts of README.md and bench/README.md, and their chart, from the saved runs.
import { readFileSync } from 'node:fs';
import { savedReport, UsageError } from '../options.ts';
import { PRESETS } from '../presets.ts';
import { imageOf } from '../report/charts.ts';
import { curveCharts, timelineCharts } from '../report/picture.ts';
import { hasFailed, jsonListOf, jsonOf, type Report, type Result, resultOf } from '../report/report.ts';
import { remarksOf } from '../report/rows.ts';
import { type Block, peerBlocks, type Table } from '../report/tables.ts';
import {
  headlineOf,
  type RunSummary,
  reachedText,
  replicationTable,
  runsTable,
  summaryOf,
} from './default-runs.ts';
import {
  CHRONIK_RATES,
  longRunText,
  markOf,
  oneJobText,
  queueTable,
  type Rows,
  resultBlocks,
  targetsOf,
} from './figures.ts';

export const ROOT = new URL('../../../', import.meta.url);
const LONG_RUN_FILE = 'bench/run.json';
const DEFAULT_RUNS_FILE = 'bench/default-runs.json';

export const savedLongRun = (): Report => savedReport(new URL(LONG_RUN_FILE, ROOT));
export const savedDefaultRuns = (): RunSummary[] =>
  JSON.parse(readFileSync(new URL(DEFAULT_RUNS_FILE, ROOT), 'utf8'));

/** Throws unless the run has every row, so that no row can be dropped for its result. A spoiled row keeps its mark. */
function rowsOf(report: Report): Rows {
  const faults = Object.keys(PRESETS).flatMap((name) => {
    const result = resultOf(report, name);
    if (result === undefined) return `${name}: ${report.skipped[name] ?? 'not in this run'}`;
    return hasFailed({ ...report, results: [result], skipped: {} })
      ? `${name}: ${result.caveats.join(', ')}`
      : [];
  });
  if (report.isQuick) faults.push('The run used --quick.');
  if (report.isPartial) faults.push('The run was interrupted.');
  if (faults.length > 0)
    throw new UsageError(
      `publish needs every row of one run, measured and checked:\n  ${faults.join('\n  ')}\nStart a new run: npm run bench -- --all --peers`,
    );
  return Object.fromEntries(report.results.map((result) => [result.scenario, result]));
}

function markdownOf([head, ...body]: Table): string {
  return [head, head.map(() => '---'), ...body].map((row) => `| ${row.join(' | ')} |`).join('\n');
}

const paragraphsOf = ({ title, tables, note }: Block): string[] => [
  `**${title}.** ${note ?? ''}`.trim(),
  ...tables.map(markdownOf),
];

/** Replaces the text between `<!-- NAME -->` and `<!-- /NAME -->`, with words in a line or with paragraphs. */
function filled(path: string, parts: Readonly<Record<string, string | readonly string[]>>): [string, string] {
  let text = readFileSync(new URL(path, ROOT), 'utf8');
  for (const [name, content] of Object.entries(parts)) {
    const part = new RegExp(`(?<=<!-- ${name} -->)[^]*(?=<!-- /${name} -->)`);
    if (!part.test(text)) throw new UsageError(`${path} has no markers for '${name}'.`);
    text = text.replace(part, () => (typeof content === 'string' ? content : `\n${content.join('\n\n')}\n`));
  }
  return [path, text];
}

function chartOf({ results, machine }: Report, { crash, 'slow-follower': slow }: Rows): string {
  const inSection = (name: string): Result[] => results.filter(({ section }) => section === name);
  const [byCallers] = curveCharts(inSection('callers'));
  const [, ...byLoad] = curveCharts(inSection('curve'));
  const [, crashTimes, crashBehind] = timelineCharts(crash);
  const [, slowTimes] = timelineCharts(slow);
  const mark = markOf(...inSection('callers'), ...inSection('curve'), crash, slow);
  return imageOf(
    [
      [
        { ...byCallers, title: 'Records/s over TCP', x: { ...byCallers.x, unit: 'callers' } },
        ...byLoad.slice(0, 2),
      ],
      [
        { ...crashTimes, title: 'A leader crashes: maximum in ms' },
        { ...crashBehind, title: 'Records that the crashed broker lacks' },
        { ...slowTimes, title: 'A follower is slow: maximum in ms' },
      ],
    ],
    [
      'A load that was not reached has no point. The crash is at 100,000 records/s, and the slow follower at 10,000.',
      'Only the first chart is over TCP. In all others, the client runs in the process of the brokers.',
      `Records of 256 bytes, acks=all. ${machine}.`,
      ...(mark ? [`Some of these results have a note in the full tables${mark}.`] : []),
    ],
  );
}

/** The contents of the files that show a long run and the default runs, by their paths in the project. */
export function publishedFiles(report: Report, defaultRuns: readonly RunSummary[]): Map<string, string> {
  const rows = rowsOf(report);
  const remarks = remarksOf(report);
  return new Map([
    [LONG_RUN_FILE, jsonOf(report)],
    [DEFAULT_RUNS_FILE, `${jsonListOf(defaultRuns)}\n`],
    ['bench/chart.svg', chartOf(report, rows)],
    filled('README.md', {
      ...headlineOf(defaultRuns),
      'default runs': [markdownOf(replicationTable(defaultRuns))],
      'long run': [longRunText(rows)],
      'one job': oneJobText(rows),
      queue: [markdownOf(queueTable(rows))],
    }),
    filled('bench/README.md', {
      'default machine': defaultRuns[0].machine,
      runs: [markdownOf(runsTable(defaultRuns, summaryOf(report)))],
      'default one producer': reachedText(defaultRuns, CHRONIK_RATES),
      origin: `\`${report.command}\`, on ${remarks.pop()}`,
      results: [
        ...resultBlocks(report).flatMap(paragraphsOf),
        remarks.map((remark) => `- ${remark.replaceAll('*', '\\*')}`).join('\n'),
      ],
      peers: peerBlocks(report).flatMap(paragraphsOf),
      ...targetsOf(rows),
    }),
  ]);
}
