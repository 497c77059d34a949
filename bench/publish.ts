// The figures in the READMEs, and their chart, are rendered from one saved run.
import { readFileSync } from 'node:fs';
import { MAX_P99_MS } from './offered-loads.ts';
import { chosenScenarios } from './options.ts';
import { SYSTEMS } from './peers/index.ts';
import { pictureOf } from './picture.ts';
import {
  BROKERS_US,
  hasFailed,
  heldRoundOf,
  jsonOf,
  pointsOf,
  type Report,
  type Result,
  resultOf,
} from './report.ts';
import { controlOf, SCENARIOS, sustainedMs } from './scenarios.ts';
import type { Percentiles } from './statistics.ts';
import { figureText, ownTables, peerTables, rateText, remarksOf, secondsText, type Table } from './tables.ts';
import { quotient, rounded } from './text.ts';

export const ROOT = new URL('../../', import.meta.url);
export const SAVED_RUN = 'bench/run.json';

/** Returns why a run cannot be published, if so. No row may be left out, so that none is dropped for its result. */
export function rejectionOf(report: Report): string | undefined {
  if (report.isPartial || report.isQuick || hasFailed(report))
    return 'Only a complete run, without --quick and without a failure, can be published.';
  const faults = chosenScenarios({ all: true, peers: true }, SCENARIOS).flatMap((name) => {
    const reason = resultOf(report, name)?.caveats.join(', ') ?? report.skipped[name] ?? 'not in this run';
    return reason === '' ? [] : [`  ${name}: ${reason}`];
  });
  if (faults.length === 0) return undefined;
  return [
    'These rows are spoiled or missing:',
    ...faults,
    'Publish a run of --all --peers. --redo FILE measures its spoiled and skipped rows again, and with --only any others.',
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

function replicationTable(report: Report): string {
  const [one, three, oneLeader] = resultsOf(report, 'tcp.standalone', 'tcp.cluster', 'tcp.oneLeader');
  const sustained = ['sustained.standalone', 'sustained.cluster'];
  const crowded = resultsOf(report, 'callers.standalone', 'callers.cluster').map(
    (sweep) => pointsOf(sweep).get('2048') as Result,
  );
  const row = (what: string, unit: string, texts: readonly string[]): string[] => [
    what,
    ...texts.map((text) => text && `${text}${unit}`),
    quotient(texts[1], texts[0]),
  ];
  const rates = (what: string, results: readonly Result[]): string[] =>
    row(what, '/s', results.map(rateText));
  const cpu = (...results: Result[]): string[] =>
    row(
      'CPU time of the brokers per record',
      ' µs',
      results.map((result) => figureText(result, BROKERS_US)),
    );
  return markdownOf([
    ['records of 256 bytes, acks=all', 'one broker', 'three brokers', 'ratio'],
    rates('**128 callers on one producer, over TCP**', [one, three]),
    cpu(one, three),
    ['latency, p50 / p99', timesText(one.latencyMs), timesText(three.latencyMs), ''],
    ['replication lag, p50 / p99', '', timesText(three.lagMs), ''],
    rates('**With all leaders on one broker**', [one, oneLeader]),
    cpu(one, oneLeader),
    rates('**With 2,048 callers**', crowded),
    rates(
      `**In the process, sustained** for ${secondsText(sustainedMs(report.pace))} with p99 under ${MAX_P99_MS} ms`,
      resultsOf(report, ...sustained),
    ),
    rates('bare threads with the same writes and syncs', resultsOf(report, ...sustained.map(controlOf))),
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
    'sustained lag': timesText(heldRoundOf(sustained)?.lagMs),
    'normal lag': timesText(curve.rounds.find(({ offered }) => offered === 100_000)?.lagMs),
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

/** The contents of the files that show this run, by their paths in the project. */
export function publishedFiles(report: Report): Map<string, string> {
  return new Map([
    [SAVED_RUN, jsonOf(report)],
    ['bench/chart.svg', pictureOf(report)],
    filled('README.md', {
      results: [replicationTable(report), `Default settings, on ${report.machine}.`],
      queue: [queueTable(report)],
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
