import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { chosenScenarios, savedReport } from '../../bench/options.ts';
import { pageOf } from '../../bench/page.ts';
import { pictureOf } from '../../bench/picture.ts';
import { publishedFiles, ROOT, rejectionOf, SAVED_RUN } from '../../bench/publish.ts';
import { type Report, type Result, resultOf } from '../../bench/report.ts';
import { SCENARIOS } from '../../bench/scenarios.ts';
import { ownTables, peerTables, remarksOf, terminalTextOf } from '../../bench/tables.ts';
import { atRates, report, result, round } from './report-fixtures.ts';

const saved = savedReport(new URL(SAVED_RUN, ROOT));
const lastTable = (...results: Result[]) => ownTables(report(results)).at(-1);

test('the chart and the tables of the READMEs show the saved run', () => {
  for (const [path, text] of publishedFiles(saved))
    assert.ok(
      readFileSync(new URL(path, ROOT), 'utf8') === text,
      `${path} differs: npm run bench -- publish`,
    );
});

test('the page has the chart, and needs nothing else', () => {
  const page = pageOf(saved);
  assert.is(page.match(/class="title"/g)?.length, 6);
  assert.not.match(page + terminalTextOf(saved), /NaN|Infinity|undefined/);
  assert.not.match(page, /\b(src|href)=|url\(|@import/);
  assert.not.match(pageOf(report([])), /<svg /);
  assert.not.match(pageOf({ ...saved, machine: '<b>' }), '<b>');
});

const offer = (isReached: boolean, ms: number, offered = 1000) =>
  round(900, { offered, isReached, latenciesMs: [ms], lagsMs: [ms] });

test('a load that was not reached has no latency', () => {
  const curve = result('curve.acksAll', [offer(true, 2), offer(false, 777, 10_000)]);
  assert.equal([curve.rounds[1].latencyMs, curve.rounds[1].lagMs], [undefined, undefined]);
  assert.equal(lastTable(curve)?.rows[2], ['10,000', '900', 'not reached', '', '', '', '']);
  // Each of the three percentiles and the two lags has one point.
  assert.is(pictureOf(report([curve])).match(/<circle/g)?.length, 5);
  assert.not.ok(result('end-to-end.1000', [offer(true, 2), offer(false, 7), offer(false, 7)]).latencyMs);
});

test('a round that fell behind counts for the tail if most rounds kept up', () => {
  const { latencyMs } = result('end-to-end.1000', [offer(true, 2), offer(true, 2), offer(false, 700)]);
  assert.is(Math.round(latencyMs?.max ?? 0), 700);
});

/** The Markdown tables of a page, each with its head as the first row. */
function tablesOf(path: string): string[][][] {
  const tables = readFileSync(new URL(path, ROOT), 'utf8').match(/(^\|.*\n)+/gm) ?? [];
  const cellsOf = (line: string): string[] =>
    line
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim());
  return tables.map((table) => table.trim().split('\n').toSpliced(1, 1).map(cellsOf));
}

/** The columns that a ratio divides, by the first column of its table. */
const DIVIDED: Readonly<Record<string, readonly [dividend: string, divisor: string]>> = {
  'records of 256 bytes, acks=all': ['three brokers', 'one broker'],
  scenarios: ['first', 'second'],
  workload: ['Tidemark, per second', 'per second'],
};

test('each published ratio is the quotient of the two figures beside it', () => {
  const numberOf = (cell: string): number => Number.parseFloat(cell.replaceAll(',', ''));
  const tables = ['README.md', 'bench/README.md']
    .flatMap(tablesOf)
    .filter(([head]) => head.includes('ratio'));
  assert.equal(
    tables.map(([head]) => head[0]),
    Object.keys(DIVIDED),
  );
  for (const [head, ...rows] of tables) {
    const columns = [...DIVIDED[head[0]], 'ratio'].map((name) => head.indexOf(name));
    const figures = rows
      .filter((row) => row[columns[2]] !== '')
      .map((row) => columns.map((at) => numberOf(row[at])));
    assert.ok(figures.length >= 3, head[0]);
    for (const [dividend, divisor, ratio] of figures)
      assert.ok(
        Math.abs(dividend / divisor - ratio) <= 0.0501 * 10 ** Math.floor(Math.log10(ratio)),
        `${[dividend, divisor, ratio]}`,
      );
  }
});

test('a ratio divides the printed medians, and its interval comes from the pairs of rounds', () => {
  // The median of the pairs' ratios is 1.
  const ours = atRates('tcp.cluster', [1000, 1000, 3020, 3020, 3020]);
  const theirs = atRates('tcp.standalone', [1000, 1000, 1640, 3020, 3020]);
  assert.equal(lastTable(ours, theirs)?.rows[1].slice(1), ['3,020', '1,640', '1.8', '1.0 to 1.8']);
});

test('the sustained load is the highest that was held, beside what ended the next one', () => {
  const failure = (offered: number, cause: 'syncs' | 'processor') =>
    round(1, { offered, isReached: false, bottleneck: { cause, cores: 1.9 } });
  const rounds = [failure(200_000, 'processor'), failure(160_000, 'syncs'), offer(true, 3, 125_000)];
  const [head, row] = lastTable(result('sustained.cluster', rounds))?.rows ?? [];
  const cell = (name: string): string => row[head.indexOf(name)];
  assert.equal([cell('records/s'), cell('p99'), cell('fails at')], ['125,000', '3', '160,000']);
  assert.match(cell('what ends it'), /^disk/);
});

test('a run with a spoiled, skipped or missing row is not published', () => {
  // Scenarios that are newer than the saved run must be in the next one.
  const newer = chosenScenarios({ all: true, peers: true }, SCENARIOS).filter((one) => !resultOf(saved, one));
  const results = [...saved.results, ...newer.map((one) => atRates(one, [1]))];
  assert.is(rejectionOf({ ...saved, results }), undefined);
  const name = 'jobs1.plainjob';
  const others = results.filter(({ scenario }) => scenario !== name);
  const changes: Partial<Report>[] = [
    { results: [...others, atRates(name, [1], { caveats: ['speed changed'] })] },
    { results: others, skipped: { [name]: 'it is not installed' } },
    { results: others },
  ];
  for (const change of changes)
    assert.equal(rejectionOf({ ...saved, ...change })?.match(/(?<=^ {2})\S+(?=:)/gm), [name]);
  assert.ok(rejectionOf({ ...saved, results: [...others, atRates(name, [1], { isVerified: false })] }));
});

test('a caveat stands beside the figures that it spoils', () => {
  const results = [
    atRates('standalone.acksAll', [9]),
    atRates('cluster.acksAll', [9], { caveats: ['tmpfs'] }),
  ];
  const [scenarios, ratios] = ownTables(report(results)).map(({ rows }) =>
    rows.slice(1).map((row) => row.at(-1)),
  );
  assert.equal([scenarios, ratios], [['', 'tmpfs'], ['tmpfs']]);
  assert.match(pictureOf(report([result('curve.acks1', [offer(true, 1)], { caveats: ['tmpfs'] })])), 'tmpfs');
});

test('a row that another system wins is shown like any other', () => {
  const rates = { 'java.tidemark': 2, 'java.kafka': 1, 'kafkajs.tidemark': 3, 'kafkajs.kafka': 4 };
  const [{ rows }] = peerTables(report(Object.entries(rates).map(([name, rate]) => atRates(name, [rate]))));
  assert.equal(
    rows.map((row) => row[4]),
    ['ratio', '2.0', '0.75'],
  );
});

test('a warm queue is compared with the floor, and a cold one with the warm one', () => {
  const rates = { 'jobs16.tidemark': 50, 'jobs16.cold': 20, 'jobs16.floor': 200 };
  const [{ rows }] = peerTables(report(Object.entries(rates).map(([name, rate]) => atRates(name, [rate]))));
  assert.equal(
    rows.map((row) => row[4]),
    ['ratio', '0.25', '0.40'],
  );
});

test('scenarios whose replicas differ are named, and an interrupted run is not called checked', () => {
  const results = [atRates('cluster.acks1', [1]), atRates('cluster.acksAll', [1], { isVerified: false })];
  assert.match(remarksOf(report(results))[0], /^WRONG\b.* in cluster\.acksAll\.$/);
  const [{ isVerified: _, ...unchecked }] = results;
  assert.not.match(remarksOf(report([unchecked]))[0], /^Checked/);
  assert.match(remarksOf(report([results[0]], { isPartial: true }))[0], /^Interrupted/);
});

test.run();
