// The results as one page that needs no other file.
import { hasFault } from '../workload/settings.ts';
import { CHART_STYLE, type Chart, colourOf, escaped, figureOf } from './charts.ts';
import { curveCharts, percentileCharts, timelineCharts } from './picture.ts';
import { medianOf, type Report, type Result } from './report.ts';
import { labelAmong, remarksOf, sectionsOf, workloadsOf } from './rows.ts';
import { type Block, peerBlocks, sectionBlock, summaryBlocks, type Table } from './tables.ts';
import { rounded } from './text.ts';

const STYLE = `:root { color-scheme: light dark }
body { margin: 0 auto; max-width: 70rem; padding: 1rem; font: 1rem/1.5 system-ui, sans-serif }
h1 { font-size: 1.5rem; margin: 0 } h2 { font-size: 1.1rem; margin: 2rem 0 .5rem } h3 { font-size: 1rem }
code { overflow-wrap: anywhere } p, li, figure, table { font-size: .9rem } ul { padding-left: 1.2rem }
.table { overflow-x: auto; margin: 1rem 0 } table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { padding: .15rem 1.2rem .15rem 0; text-align: left; white-space: nowrap; border-bottom: 1px solid #76839044 }
th, td:first-child, td:last-child { white-space: normal } td:first-child, td:last-child { min-width: 7rem }
.charts { display: grid; grid-template-columns: repeat(auto-fill, minmax(16rem, 1fr)); gap: 1rem; margin: 1rem 0 }
figure { margin: 0 } figcaption { font-weight: 600 } figure span { display: inline-block; margin-right: .8rem }
figure i { display: inline-block; width: 1rem; margin-right: .3rem; vertical-align: middle }
.bar { height: 1rem; min-width: 2px; margin-bottom: .4rem }
text { opacity: .7 } ${CHART_STYLE}`;

const element = (name: string, text: string): string => `<${name}>${escaped(text)}</${name}>`;

function tableHtml(rows: Table): string {
  const lines = rows.map(
    (row, index) => `<tr>${row.map((cell) => element(index === 0 ? 'th' : 'td', cell)).join('')}</tr>`,
  );
  return `<div class="table"><table>${lines.join('\n')}</table></div>`;
}

function blockHtml({ title, tables, note }: Block, chart = ''): string {
  return element('h2', title) + chart + tables.map(tableHtml).join('\n') + (note ? element('p', note) : '');
}

/** Compares the rates of the rows. If the rates were given, it compares the latencies. */
function barsHtml(results: readonly Result[]): string {
  if (results.length < 2) return '';
  const byLatency = results.every(({ workload }) => workload?.rate !== undefined);
  const values = results.map((result) => (byLatency ? (result.latencyMs?.p99 ?? 0) : medianOf(result)));
  const sizes = [...new Set(workloadsOf(results).map(({ brokers }) => brokers))];
  const bars = results.map((result, at) => {
    const width = Math.round((100 * values[at]) / (Math.max(...values) || 1));
    const colour = colourOf(result.workload ? sizes.indexOf(result.workload.brokers) : sizes.length);
    const value = element('b', values[at] === 0 ? 'not reached' : rounded(values[at], byLatency ? 2 : 3));
    return `${escaped(labelAmong(result, results))}: ${value}<div class="bar" style="width: ${width}%; background: ${colour}"></div>`;
  });
  return `<figure>${element('figcaption', byLatency ? 'Latency, p99 in ms' : 'Records/s')}${bars.join('\n')}</figure>`;
}

const chartsHtml = (charts: readonly Chart[]): string =>
  `<div class="charts">${charts.map(figureOf).join('\n')}</div>`;

function sectionHtml(results: readonly Result[], hasBars: boolean): string {
  const timelines = results
    .filter(({ timeline }) => timeline !== undefined)
    .map(
      (result) =>
        element('h3', `One round: ${labelAmong(result, results)}`) + chartsHtml(timelineCharts(result)),
    );
  const charts = [curveCharts(results), percentileCharts(results)].map(chartsHtml);
  return [blockHtml(sectionBlock(results), hasBars ? barsHtml(results) : ''), ...charts, ...timelines].join(
    '\n',
  );
}

export function pageOf(report: Report): string {
  const summary = summaryBlocks(report);
  const compared = report.results.filter(
    ({ only, workload }) => summary.length > 0 && !only && !hasFault(workload),
  );
  const blocks = [
    ...summary.map((block, index) => blockHtml(block, index === 0 ? barsHtml(compared) : '')),
    ...sectionsOf(report).map((rows) =>
      sectionHtml(
        rows,
        rows.some((row) => !compared.includes(row)),
      ),
    ),
    ...peerBlocks(report).map((block) => blockHtml(block)),
  ];
  const [checks, ...remarks] = remarksOf(report);
  const header = [remarks.pop(), checks, ...remarks.filter((remark) => remark.startsWith('Spoiled'))];
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Tidemark benchmark</title>
<style>${STYLE}</style>
<h1>Tidemark benchmark</h1>
<p>${element('code', report.command)}<br>${escaped(header.join(' '))}</p>
${blocks.join('\n')}
<ul>${remarks.map((remark) => element('li', remark)).join('\n')}</ul>
</html>
`;
}
