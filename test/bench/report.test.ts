import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { savedReport } from '../../bench/options.ts';
import { pageOf } from '../../bench/page.ts';
import { pictureOf } from '../../bench/picture.ts';
import { publishedFiles, ROOT, SAVED_RUN } from '../../bench/publish.ts';
import type { Result } from '../../bench/report.ts';
import { ownTables, peerTable, remarksOf, terminalTextOf } from '../../bench/tables.ts';
import { around, atRates, report, result, round, withLatencies } from './report-fixtures.ts';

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

test('a ratio is taken round by round, and meets its aim only with its whole interval', () => {
  const aimOf = (rates: number[]) =>
    lastTable(atRates('cluster.memory', rates), atRates('limit.3', around(1000)))?.rows[1].slice(1);
  assert.equal(aimOf(around(600)), ['0.60 (0.60 to 0.60)', 'at least 0.55: met']);
  assert.equal(aimOf([600, 600, 600, 600, 600]), ['0.60 (0.55 to 0.67)', 'at least 0.55: unclear']);
  assert.equal(aimOf(around(500)), ['0.50 (0.50 to 0.50)', 'at least 0.55: missed']);
  const table = lastTable(withLatencies('callers.1', around(2)), withLatencies('limit.wakeUps', around(1)));
  assert.is(table?.rows[1][2], 'at most 1.5: missed');
  assert.match(table?.note ?? '', /94 % with 5 rounds/);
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

test('the first page keeps every row that another system wins', () => {
  const rates = { 'java.tidemark': 2, 'java.kafka': 1, 'kafkajs.tidemark': 3, 'kafkajs.kafka': 4 };
  const run = report(Object.entries(rates).map(([name, rate]) => atRates(name, [rate])));
  const ours = (headline?: string[]) =>
    peerTable(run, headline)
      .rows.slice(1)
      .map((row) => row[1]);
  assert.equal([ours(), ours([]), ours(['java.kafka'])], [['2', '3'], ['3'], ['2', '3']]);
});

test('scenarios whose replicas differ are named, and an interrupted run is not called checked', () => {
  const results = [atRates('cluster.acks1', [1]), atRates('cluster.acksAll', [1], { isVerified: false })];
  assert.match(remarksOf(report(results))[0], /^WRONG\b.* in cluster\.acksAll\.$/);
  assert.match(remarksOf(report([results[0]], { isPartial: true }))[0], /^Interrupted/);
});

test.run();
