// The results as one page that needs nothing else.
import { escaped } from './charts.ts';
import { pictureOf } from './picture.ts';
import type { Report } from './report.ts';
import { ownTables, peerTables, remarksOf, type Table } from './tables.ts';

const STYLE = `:root { color-scheme: light dark }
body { margin: 0 auto; max-width: 62rem; padding: 1rem; font: 1rem/1.5 system-ui, sans-serif }
h2 { font-size: 1.05rem; margin: 1.5rem 0 .3rem } div { overflow-x: auto } svg { min-width: 44rem }
table { border-collapse: collapse; font-size: .9rem; font-variant-numeric: tabular-nums }
th, td { padding: .15rem 1.2rem .15rem 0; text-align: left; border-bottom: 1px solid #76839044 }`;

const element = (name: string, text: string): string => `<${name}>${escaped(text)}</${name}>`;

function htmlOf({ title, rows, note }: Table): string {
  const lines = rows.map(
    (row, index) => `<tr>${row.map((cell) => element(index === 0 ? 'th' : 'td', cell)).join('')}</tr>`,
  );
  return `${element('h2', title)}<div><table>${lines.join('\n')}</table></div>${note === undefined ? '' : element('p', note)}`;
}

export function pageOf(report: Report): string {
  const picture = pictureOf(report);
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Tidemark benchmark</title>
<style>${STYLE}</style>
<h1>Tidemark benchmark</h1>
<p>${element('code', report.command)}</p>
${element('p', remarksOf(report).join(' '))}
${picture.includes('<path') ? `<div>${picture}</div>` : ''}
${[...ownTables(report), ...peerTables(report)].map(htmlOf).join('\n')}
</html>
`;
}
