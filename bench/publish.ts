// The figures in the READMEs, and their chart, are rendered from one saved run.
import { readFileSync } from 'node:fs';
import { pictureOf } from './picture.ts';
import { jsonOf, medianOf, type Report, resultOf } from './report.ts';
import { hasRows, ownTables, peerTable, peerTables, remarksOf, type Table } from './tables.ts';
import { rounded } from './text.ts';

export const ROOT = new URL('../../', import.meta.url);
export const SAVED_RUN = 'bench/run.json';

/** The comparisons on the first page, besides those that another system wins. */
const HEADLINE = ['jobs16.bullmq', 'streams.redis', 'javaBatches.kafka', 'javaConsumer.kafka'];
const NO_PEERS = 'The saved run did not measure other systems.';

function markdownOf({ rows: [head, ...body], note }: Table): string {
  const lines = [head, head.map(() => '---'), ...body].map((row) => `| ${row.join(' | ')} |`);
  return [lines.join('\n'), ...(note === undefined ? [] : [note])].join('\n\n');
}

const titled = (table: Table): string => `**${table.title}**\n\n${markdownOf(table)}`;

function headlineOf(report: Report): string[] {
  const loads = [
    ['bulk, in the process', 'standalone.acksAll', 'cluster.acksAll'],
    ['128 producers over TCP, one record at a time', 'connections.standalone', 'connections.cluster'],
  ].map(([what, ...names]) => {
    const results = names.flatMap((name) => resultOf(report, name) ?? []);
    const cells = results.map((result) => {
      const { p50 = 0, p99 = 0 } = result.latencyMs ?? {};
      const caveats = result.caveats.length > 0 ? ` (${result.caveats.join(', ')})` : '';
      return `${rounded(medianOf(result))}/s, p50 ${rounded(p50)} ms, p99 ${rounded(p99)} ms${caveats}`;
    });
    return [what, ...cells];
  });
  const peers = peerTable(report, HEADLINE);
  return [
    `From one run of \`${report.command}\`. With \`--svg chart.svg\`, any run draws this chart.`,
    markdownOf({ title: '', rows: [['records with acks=all', 'one broker', 'three brokers'], ...loads] }),
    ...(hasRows(peers) ? [markdownOf(peers)] : []),
  ];
}

/** Replaces the text between `<!-- NAME -->` and `<!-- /NAME -->`. */
function filled(path: string, blocks: Readonly<Record<string, readonly string[]>>): [string, string] {
  let text = readFileSync(new URL(path, ROOT), 'utf8');
  for (const [name, paragraphs] of Object.entries(blocks)) {
    const block = new RegExp(`(?<=<!-- ${name} -->)[^]*(?=<!-- /${name} -->)`);
    if (!block.test(text)) throw new Error(`${path} has no markers for '${name}'.`);
    text = text.replace(block, () => `\n\n${paragraphs.join('\n\n')}\n\n`);
  }
  return [path, text];
}

/** The contents of the files that show this run, by their paths in the project. */
export function publishedFiles(report: Report): Map<string, string> {
  const peers = peerTables(report).map(titled);
  return new Map([
    [SAVED_RUN, jsonOf(report)],
    ['bench/chart.svg', pictureOf(report)],
    filled('README.md', { results: headlineOf(report) }),
    filled('bench/README.md', {
      results: [
        `From \`${report.command}\`. ${remarksOf(report).join('\n')}`,
        ...ownTables(report).map(titled),
      ],
      peers: peers.length > 0 ? peers : [NO_PEERS],
    }),
  ]);
}
