// `--html`: the results as one page that needs nothing else.
import { type Bar, barChart, escaped, laneChart, lineChart, type Series } from './charts.ts';
import { noiseOf, type Report, resultOf } from './report.ts';
import type { Result } from './scenario.ts';
import { SCENARIOS } from './scenarios.ts';
import { findingsOf, hostText } from './summary.ts';
import { tableOf } from './table.ts';
import { rounded } from './text.ts';

const STYLE = `
:root { color-scheme: light dark; --back: #fff; --text: #1c2430; --faint: #5b6675; --grid: #dde2e8; --card: #f6f7f9;
  --c0: #1f6fd0; --c1: #c2500e; --c2: #0f7f72; --gap: #c2500e33 }
@media (prefers-color-scheme: dark) { :root { --back: #12161c; --text: #e7ebf0; --faint: #9aa6b4; --grid: #2d3540;
  --card: #1a2028; --c0: #64a8f5; --c1: #f2935a; --c2: #4cc7b7; --gap: #f2935a44 } }
* { box-sizing: border-box }
body { margin: 0 auto; max-width: 62rem; padding: 1rem; background: var(--back); color: var(--text);
  font: 1rem/1.5 system-ui, sans-serif }
h1 { font-size: 1.5rem; margin: 0 } h2 { font-size: 1.05rem; margin: 0 0 .2rem }
p { margin: .2rem 0 .8rem; color: var(--faint); font-size: .9rem }
.noise { border-left: .25rem solid var(--c1); padding-left: .6rem; color: var(--text) }
dl { display: grid; grid-template-columns: repeat(auto-fit, minmax(min(100%, 17rem), 1fr)); gap: .6rem; margin: 1rem 0 }
dl div, figure { background: var(--card); border-radius: .5rem; padding: .8rem }
dt { color: var(--faint); font-size: .85rem } dd { margin: 0; font-weight: 600 }
main { display: grid; grid-template-columns: repeat(auto-fit, minmax(min(100%, 24rem), 1fr)); gap: .8rem }
figure { margin: 0 } svg { display: block; width: 100%; max-width: 30rem; font-size: 12px; fill: var(--faint) }
svg .strong { fill: var(--text); font-weight: 600 }
.fill0 { fill: var(--c0) } .fill1 { fill: var(--c1) } .fill2 { fill: var(--c2) }
.line0, .line1, .line2 { fill: none; stroke-width: 1.6; stroke-linejoin: round }
.line0 { stroke: var(--c0) } .line1 { stroke: var(--c1) } .line2 { stroke: var(--c2) }
.grid { stroke: var(--grid) } .range { stroke: var(--text); opacity: .55 } .gap { fill: var(--gap) }
details { margin-top: 1rem } pre { overflow-x: auto; font-size: .8rem; line-height: 1.4 }`;

interface Figure {
  readonly title: string;
  readonly note: string;
  readonly chart: string | undefined;
}

/** Bars for the scenarios that were measured; no chart if there are fewer than two. */
function bars(
  results: readonly Result[],
  title: string,
  names: readonly string[],
  measure: (result: Result) => readonly [rate: number, text: string] = ({ recordsPerSecond }) => [
    recordsPerSecond,
    rounded(recordsPerSecond),
  ],
): string | undefined {
  const found = names.flatMap((name): Bar[] => {
    const result = resultOf(results, name);
    if (result === undefined) return [];
    const [value, text] = measure(result);
    const scale = value / result.recordsPerSecond;
    const range = [Math.min(...result.rates) * scale, Math.max(...result.rates) * scale] as const;
    return [
      { label: SCENARIOS[name].what, value, text, range, colour: name.startsWith('standalone') ? 2 : 0 },
    ];
  });
  return found.length < 2 ? undefined : barChart(title, found);
}

const named = (start: string): string[] => Object.keys(SCENARIOS).filter((name) => name.startsWith(start));

function latencies(results: readonly Result[], title: string): string | undefined {
  const names = {
    'callers.1': 'one caller',
    'callers.128': '128 callers',
    'lag.half': 'steady half load, in calls of many',
  };
  const series = Object.entries(names).flatMap(([name, label]): Series[] => {
    const curve = resultOf(results, name)?.latencyCurveMs ?? [];
    return curve.length === 0 ? [] : [{ name: label, points: curve.map((ms, percent) => [ms, percent]) }];
  });
  return series.length === 0
    ? undefined
    : lineChart(title, series, { unit: 'ms', isLog: true }, { unit: '% of calls' });
}

function lagOverTime(results: readonly Result[], title: string): string | undefined {
  const pieces = resultOf(results, 'lag.half')?.lagOverTime ?? [];
  if (pieces.length === 0) return undefined;
  const series = [
    { name: 'half of the batches', points: pieces.map(({ atMs, p50 }) => [atMs / 1000, p50] as const) },
    { name: '99 % of the batches', points: pieces.map(({ atMs, p99 }) => [atMs / 1000, p99] as const) },
  ];
  return lineChart(title, series, { unit: 'seconds' }, { unit: 'ms', isLog: true });
}

function failover(results: readonly Result[], title: string): string | undefined {
  const timeline = resultOf(results, 'failover.kill')?.failover;
  if (timeline === undefined) return undefined;
  const { partition, latencyMs, acknowledgedMs } = timeline;
  const lanes = acknowledgedMs.map((marks, id) => ({
    label:
      id === partition ? `partition ${id}: its leader crashes; ${rounded(latencyMs)} ms` : `partition ${id}`,
    marks,
  }));
  return laneChart(title, lanes, partition, latencyMs);
}

function figuresOf(results: readonly Result[]): Figure[] {
  const figure = (title: string, note: string, draw: (title: string) => string | undefined): Figure => ({
    title,
    note,
    chart: draw(title),
  });
  const scaling = (title: string, note: string, start: string): Figure =>
    figure(title, note, (name) => bars(results, name, named(start)));
  return [
    figure('Throughput', 'Records per second. The thin line is the range of the rounds.', (title) =>
      bars(results, title, [...named('standalone.'), ...named('cluster.')]),
    ),
    figure('Latency', 'How many calls with acks=all were acknowledged within a time.', (title) =>
      latencies(results, title),
    ),
    figure(
      'Replication lag',
      'From the append at the leader until all replicas have the batch, at half load.',
      (title) => lagOverTime(results, title),
    ),
    figure(
      'A leader crashes',
      'Each mark is an acknowledged record. The median crash of this run.',
      (title) => failover(results, title),
    ),
    figure('Size of records', 'Megabytes per second, three brokers, acks=all.', (title) =>
      bars(results, title, named('size.'), ({ mbPerSecond }) => [
        mbPerSecond,
        `${rounded(mbPerSecond)} MB/s`,
      ]),
    ),
    scaling('Brokers', 'Records per second, acks=all.', 'brokers.'),
    scaling('Partitions', 'Records per second, three brokers, acks=all.', 'partitions.'),
    scaling('Callers', 'Records per second when each caller sends one record and waits.', 'callers.'),
    scaling('Durability', 'Records per second, three brokers, acks=all.', 'durability.'),
    scaling('Other systems: records', 'Records per second.', 'streams.'),
    scaling('Other systems: jobs', 'Jobs per second.', 'jobs.'),
    scaling('Other systems: over TCP', 'Records per second.', 'tcp.'),
    scaling('Other systems: kafkajs', 'Records per second.', 'kafkajs.'),
  ];
}

export function pageOf(report: Report): string {
  const noise = noiseOf(report);
  const findings = findingsOf(report).map(
    ([label, finding]) => `<div><dt>${escaped(label)}</dt><dd>${escaped(finding)}</dd></div>`,
  );
  const figures = figuresOf(report.results).flatMap(({ title, note, chart }) =>
    chart === undefined ? [] : [`<figure><h2>${escaped(title)}</h2><p>${escaped(note)}</p>${chart}</figure>`],
  );
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Tidemark benchmark</title>
<style>${STYLE}</style>
<h1>How fast is Tidemark?</h1>
<p>${escaped(hostText(report))}</p>
${noise.length === 0 ? '' : `<p class="noise">${escaped(noise.join(' '))}</p>`}
<dl>${findings.join('')}</dl>
<main>${figures.join('\n')}</main>
<details><summary>All scenarios</summary><pre>${escaped(tableOf(report))}</pre></details>
</html>
`;
}
