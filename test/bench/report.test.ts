import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { MeasuredRound } from '../../bench/common/round.ts';
import { pageOf } from '../../bench/report/page.ts';
import { curveCharts } from '../../bench/report/picture.ts';
import { type Result, WRONG } from '../../bench/report/report.ts';
import { notesText, remarksOf } from '../../bench/report/rows.ts';
import {
  type Block,
  peerBlocks,
  sectionBlock,
  summaryBlocks,
  terminalTextOf,
} from '../../bench/report/tables.ts';
import { hasFault } from '../../bench/workload/settings.ts';
import { atRates, planFor, report, result, round } from './report-fixtures.ts';

const POINTS = [
  [0, 1],
  [500, 3],
] as const;
const FAULT: Partial<MeasuredRound> = {
  hasIsrShrunk: true,
  fault: { fromMs: 100, toMs: 200, failoverMs: 30, catchUpMs: 70 },
  timeline: { rate: POINTS, lagMs: POINTS, behind: POINTS, isr: POINTS },
};

/** Results for a command line, in which each broker divides the rate. */
function resultsFor(args: string): Result[] {
  return planFor(args).groups.flatMap((group, index) =>
    Object.entries(group).map(([name, { workload }]) => {
      const times = {
        latencies: [
          [4, 999],
          [50, 1],
        ],
        lags: [[2, 1]],
        valueBytes: 256,
      } as const;
      const one = round(90_000 / (workload?.brokers ?? 1), { ...times, ...(hasFault(workload) && FAULT) });
      return result(name, [one, one], { workload, group: `${index}` });
    }),
  );
}

function columnOf({ tables }: Block, name: string): string[] | undefined {
  const table = tables.find(([head]) => head.includes(name));
  return table?.slice(1).map((row) => row[table[0].indexOf(name)]);
}

test('the default run prints one table of one broker against three, and then the failover, without scenario names', () => {
  const run = report(resultsFor(''));
  const [comparison, failover] = summaryBlocks(run);
  const figures = ['90,000', '30,000', '0.33 (0.33–0.33, 50 %)', '4', '50', '2'];
  assert.equal(comparison.tables[0].slice(1), [
    ['in the process', ...figures],
    ['over TCP', ...figures],
  ]);
  assert.equal(failover.tables[0][1], ['three brokers', '2', '30', '30', '50', '70']);
  assert.not.match(terminalTextOf(run), /standalone|MB\/s/);
});

test('the page says where it comes from, begins with the comparison, and needs no other file', () => {
  const run = report(resultsFor('--all --peers'));
  const page = pageOf(run);
  assert.match(page, /npm run bench.*ext4.*abc1234.*2026-01-02.*\n<h2>[^<]*<\/h2><figure>/);
  for (const text of ['MB/s', 'offered records/s', 'percentile', 'Records behind', 'In-sync replicas'])
    assert.match(page, text);
  assert.not.match(page + terminalTextOf(run), /NaN|Infinity|undefined/);
  assert.not.match(page, /\b(src|href)=|url\(|@import/);
  assert.not.match(pageOf(report([], { machine: '<b>' })), /<svg |<b>/);
});

test('a swept number gets a curve, with a line for each of the other settings', () => {
  const linesOf = (args: string) =>
    curveCharts(resultsFor(args))[0]?.series.map(({ name, points }) => `${name}: ${points.length}`);
  assert.equal(linesOf('--partitions 1,3,9'), ['one broker: 3', 'three brokers: 3']);
  assert.equal(linesOf('--only curve.cluster'), [': 7']);
  assert.is(linesOf('--acks 0,1'), undefined);
});

const offer = (isReached: boolean, ms: number) =>
  round(900, { offered: 1000, isReached, latencies: [[ms, 1]] });

test('a rate that most rounds did not reach says so and has no latency, but one such round counts for the tail', () => {
  const missed = result('fixed.cluster', [offer(true, 2), offer(false, 7), offer(false, 7)]);
  assert.equal([missed.latencyMs, notesText(missed)], [undefined, 'rate not reached']);
  assert.is(result('fixed.cluster', [offer(true, 2), offer(true, 2), offer(false, 700)]).latencyMs?.max, 700);
});

test('a ratio divides the printed medians, and its interval comes from the pairs of rounds', () => {
  const ratioOf = (one: number[], three: number[]) =>
    columnOf(sectionBlock([atRates('tcp.standalone', one), atRates('tcp.cluster', three)]), 'ratio');
  // The median of the pairs' ratios is 1.
  assert.equal(ratioOf([1000, 1000, 1640, 3020, 3020], [1000, 1000, 3020, 3020, 3020]), [
    '1.8 (1.0–1.8, 94 %)',
  ]);
  assert.equal(ratioOf([1000], [500]), ['0.50']);
});

test('each ratio compares rows that differ in one setting, or a cluster with its control', () => {
  assert.equal(columnOf(sectionBlock(resultsFor('--acks all,1')), 'against'), [
    'acks=all',
    'one broker',
    'one broker',
    'acks=all',
  ]);
  assert.equal(columnOf(sectionBlock(resultsFor('--only sustained')), 'against'), [
    'one broker, control',
    'one broker',
    'three brokers, control',
  ]);
});

test('CPU time is per record, is left out if unknown, and marks a row that the client limits', () => {
  const cellsOf = (threadMs: number, brokersMs: number) => {
    const block = sectionBlock([
      result('tcp.cluster', [round(100_000, { cpu: { clientMs: threadMs, threadMs, brokersMs } })]),
    ]);
    return ['client µs/record', 'brokers µs/record', 'notes'].map((name) => columnOf(block, name)?.[0]);
  };
  assert.equal(cellsOf(300, 1_400), ['3', '14', undefined]);
  assert.equal(cellsOf(950, Number.NaN), ['9.5', undefined, 'limited by the client']);
});

test('a rate that has not settled shows its median and range, and only other caveats spoil a row', () => {
  const row = atRates('tcp.cluster', [90_000, 100_000, 120_000], { caveats: ['speed changed'] });
  assert.equal(
    [columnOf(sectionBlock([row]), 'records/s'), notesText(row)],
    [['100,000 (90,000–120,000)'], '*'],
  );
  assert.not.match(terminalTextOf(report([row])), 'Spoiled');
  assert.match(terminalTextOf(report([{ ...row, caveats: ['tmpfs'] }])), /tmpfs[\s\S]*Spoiled/);
});

test('a row that another system wins is shown like any other, with its setting', () => {
  const rates = {
    'java.tidemark': 20,
    'java.kafka': 10,
    'librdkafka1.tidemark': 30,
    'librdkafka1.redis': 40,
  };
  const results = Object.entries(rates).map(([name, rate]) =>
    result(name, [round(rate, { requests: 4, setting: name })]),
  );
  const [block] = peerBlocks(report(results));
  assert.equal(columnOf(block, 'Tidemark / this'), ['', '2.0', '', '0.75']);
  assert.equal(columnOf(block, 'records per request'), ['5', '2.5', '7.5', '10']);
  assert.equal(columnOf(block, 'best setting'), Object.keys(rates));
});

test('BullMQ is compared with the queue in the process, and with the queue over TCP', () => {
  const rates = { 'jobs16.tidemark': 50, 'jobs16.tcp': 20, 'jobs16.bullmq': 25 };
  const [block] = peerBlocks(report(Object.entries(rates).map(([name, rate]) => atRates(name, [rate]))));
  assert.equal(columnOf(block, 'concurrency 16'), ['50', '20', '25', '2.0', '0.80']);
});

test('a run says what it has only counted, and is called checked only if it is', () => {
  const row = atRates('cluster.fsync', [1]);
  const remarks = (changes: Partial<Result>, run = {}) =>
    remarksOf(report([{ ...row, ...changes }], run)).join('\n');
  assert.match(remarks({}), /^Checked/);
  assert.not.match(remarks({}), /only counted/i);
  for (const changes of [{ isOnlyCounted: true }, { only: 'peers' }] as const)
    assert.match(remarks(changes), /only counted/i);
  for (const changes of [{ isVerified: undefined }, { caveats: ['sends failed'] }] as const)
    assert.not.match(remarks(changes), /^Checked/);
  assert.match(remarks({}, { skipped: { 'cluster.acksAll': WRONG } }), /^WRONG\b.* in cluster\.acksAll\./);
  assert.match(remarks({}, { isPartial: true }), /^Interrupted/);
});

test('an unbroken round shows the rates of its slowest and its fastest interval', () => {
  const rate = [300, 0, 700, 200, 900].map((value, index) => [500 * (index + 1), value] as const);
  const timeline = { rate, lagMs: [], behind: [], isr: [], latencyMs: [] };
  const { tables } = sectionBlock([atRates('cluster.acksAll', [300], { timeline })]);
  assert.equal(tables.at(-1)?.[1].slice(1), ['150', '900', '3']);
});

test('a stall at the end of a round lowers its slowest interval', () => {
  const slowestAfter = (stallMs: number) => {
    const rate = [
      [1_000, 100],
      [2_000, 100],
      [2_000 + stallMs, 0],
    ] as const;
    const timeline = { rate, lagMs: [], behind: [], isr: [], latencyMs: [] };
    return sectionBlock([atRates('cluster.acksAll', [100], { timeline })]).tables.at(-1)?.[1][1];
  };
  assert.equal([slowestAfter(950), slowestAfter(250)], ['0', '80']);
});

test('a row says if some of its rounds missed the rate', () => {
  const notesOf = (isLastReached: boolean) =>
    notesText(result('fixed.cluster', [offer(true, 2), offer(true, 2), offer(isLastReached, 700)]));
  assert.equal([notesOf(true), notesOf(false)], ['', 'rate not always reached']);
});

test("a ratio's interval includes the ratio", () => {
  const rows = [atRates('tcp.standalone', [100, 100, 400, 400, 400]), atRates('tcp.cluster', [50, 50, 200])];
  assert.match(`${columnOf(sectionBlock(rows), 'ratio')}`, '0.13 (0.13–0.50');
});

test('the notes of the default run are the check, the meanings of its marks, and the machine', () => {
  const notesOf = (changes: Partial<Result>) => {
    const text = terminalTextOf(report(resultsFor('').map((row) => ({ ...row, ...changes }))));
    return text.slice(text.lastIndexOf('\n\n')).match(/^[^:,\n]+/gm);
  };
  assert.equal(notesOf({ repeats: 1 }), ['Checked', '2 cores']);
  assert.equal(notesOf({ caveats: ['speed changed'] }), ['Checked', '*', '2 cores']);
});

test('a section says how many rounds it has and how long they are, and each interval has its own confidence', () => {
  const rounds = { 'tcp.standalone': 5, 'tcp.cluster': 5, 'tcp.acks1': 3 };
  const block = sectionBlock(
    Object.entries(rounds).map(([name, count]) => atRates(name, Array(count).fill(9))),
  );
  assert.match(block.title, '3–5 rounds of 1 s');
  assert.equal(columnOf(block, 'ratio'), ['1.0 (1.0–1.0, 94 %)', '1.0 (1.0–1.0, 75 %)']);
});

test('the timeline of crashes is that of the median failover', () => {
  const crash = (failoverMs: number, latencyMs: number) =>
    round(1, {
      ...FAULT,
      fault: { fromMs: 0, toMs: 1, catchUpMs: 1, failoverMs },
      latencies: [[latencyMs, 1]],
    });
  assert.is(result('crash', [crash(20, 70), crash(39, 78), crash(48, 60)]).timeline?.fault?.failoverMs, 39);
});

test.run();
