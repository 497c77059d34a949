import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { hasOwnLoads } from '../../bench/measure/scenario.ts';
import { chosenScenarios, savedReport } from '../../bench/options.ts';
import { pageOf } from '../../bench/report/page.ts';
import { pictureOf } from '../../bench/report/picture.ts';
import {
  figuresOf,
  publishedFiles,
  ROOT,
  rejectionOf,
  rowsFromOtherMachines,
  SAVED_RUN,
  savedDefaultRuns,
} from '../../bench/report/publish.ts';
import { type Caveat, type Report, type Result, resultOf, WRONG } from '../../bench/report/report.ts';
import { ownTables, peerTables, remarksOf, type Table, terminalTextOf } from '../../bench/report/tables.ts';
import { SCENARIOS } from '../../bench/workload/presets.ts';
import { atRates, report, result, round } from './report-fixtures.ts';

const saved = savedReport(new URL(SAVED_RUN, ROOT));
const lastTable = (...results: Result[]) => ownTables(report(results)).at(-1);

test('the chart and the tables of the READMEs show the saved run', () => {
  for (const [path, text] of publishedFiles(saved, savedDefaultRuns()))
    assert.ok(
      readFileSync(new URL(path, ROOT), 'utf8') === text,
      `${path} differs: npm run bench -- publish`,
    );
});

test('the page has the chart, and needs nothing else', () => {
  const page = pageOf(saved);
  assert.is(page.match(/class="title"/g)?.length, 9);
  assert.not.match(page + terminalTextOf(saved), /NaN|Infinity|undefined/);
  assert.not.match(page, /\b(src|href)=|url\(|@import/);
  assert.not.match(pageOf(report([])), /<svg /);
  assert.not.match(pageOf({ ...saved, machine: '<b>' }), '<b>');
});

test('a run from two machines lists the rows of the one that measured fewer', () => {
  const redone = ['tcp.cluster', 'tcp.acks1'].map((name) => atRates(name, [1], { machine: '4 cores' }));
  const [most, other] = remarksOf(report([atRates('send.1', [1]), ...redone])).slice(-2);
  assert.is(most, '4 cores.');
  assert.match(other, /2 cores: send\.1\.$/);
});

test('the chart names the machine that measured its rows', () => {
  const results = saved.results.map((each) => ({ ...each, machine: 'the later machine' }));
  const picture = pictureOf({ ...saved, machine: 'the first machine', results });
  assert.equal(picture.match(/the \w+ machine/g), ['the later machine']);
});

const offer = (isReached: boolean, ms: number, offered = 1000) =>
  round(900, { offered, isReached, latenciesMs: [ms], lagsMs: [ms] });

test('a load that was not reached has no latency', () => {
  const curve = result('curve.cluster', [offer(true, 2), offer(false, 777, 10_000)]);
  assert.equal([curve.rounds[1].latencyMs, curve.rounds[1].lagMs], [undefined, undefined]);
  assert.equal(lastTable(curve)?.rows[2], ['10,000', '', 'not reached', '', '']);
  // Each of the three percentiles and the two lags has one point.
  assert.is(pictureOf(report([curve])).match(/<circle/g)?.length, 5);
  assert.not.ok(result('end-to-end', [offer(true, 2), offer(false, 7), offer(false, 7)]).latencyMs);
});

test('a round that fell behind counts for the tail if most rounds kept up', () => {
  const { latencyMs } = result('end-to-end', [offer(true, 2), offer(true, 2), offer(false, 700)]);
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
  callers: ['three brokers', 'one broker'],
  cluster: ['records/s', 'control'],
  'offered/s': ['p99', 'control p99'],
};

test('each published ratio is the quotient of the two figures beside it', () => {
  const numberOf = (cell: string): number => Number.parseFloat(cell.replaceAll(',', ''));
  const tables = tablesOf('bench/README.md').filter(
    ([head]) => head.includes('ratio') && head[0] !== 'scenarios',
  );
  assert.equal([...new Set(tables.map(([head]) => head[0]))], Object.keys(DIVIDED));
  for (const [head, ...rows] of tables) {
    const columns = [...DIVIDED[head[0]], 'ratio'].map((name) => head.indexOf(name));
    const figures = rows
      .filter((row) => row[columns[2]] !== '')
      .map((row) => columns.map((at) => numberOf(row[at])));
    assert.ok(figures.length >= 2, head[0]);
    for (const [dividend, divisor, ratio] of figures)
      assert.ok(
        Math.abs(dividend / divisor - ratio) <= 0.0501 * 10 ** Math.floor(Math.log10(ratio)),
        `${[dividend, divisor, ratio]}`,
      );
  }
});

test("README's table has a row for each workload, with ranges over the default runs and the full run", () => {
  const runOf = (names: readonly string[], factor: number): Report =>
    report(
      names.map((name) => {
        const isOne = name.endsWith('standalone');
        const times = isOne
          ? { latenciesMs: [factor] }
          : { latenciesMs: [10 * factor], lagsMs: [2 * factor] };
        return result(name, [round(isOne ? 2_000 + 2_000 * factor : 1_000 * factor, times)]);
      }),
    );
  const runs = [1, 2].map((factor) => figuresOf(runOf(chosenScenarios({}, SCENARIOS), factor)));
  const ordinary = Object.keys(SCENARIOS).filter((name) => !hasOwnLoads(SCENARIOS[name]));
  const text = publishedFiles(runOf(ordinary, 4), { machine: '2 cores', runs }).get('README.md') as string;
  const ranges = '| 4,000–10,000/s | 1,000–4,000/s | 0.25–0.40 | 10–40 ms | 2–8 ms |';
  const single = '| 10,000/s | 4,000/s | 0.40 | 40 ms | 8 ms |';
  assert.equal(text.match(/(?<=^\| \*\*[^|]*)\|.*/gm), [
    ranges,
    ranges,
    single,
    '| 10,000/s, p99 4 ms | 4,000/s |  | 40 ms | 8 ms |',
    single,
    '|  | 10–40 ms |  |  |  |',
  ]);
});

test("only the rows of README's table must be from the machine of the default runs", () => {
  const moved = ['tcp.cluster', 'send.1'];
  const results = Object.keys(SCENARIOS).map((name) =>
    atRates(name, [1], moved.includes(name) ? { machine: '4 cores' } : {}),
  );
  assert.equal(rowsFromOtherMachines(report(results), '2 cores'), ['tcp.cluster']);
});

test('a ratio divides the printed medians, and its interval comes from the pairs of rounds', () => {
  // The median of the pairs' ratios is 1.
  const ours = atRates('tcp.cluster', [1000, 1000, 3020, 3020, 3020]);
  const theirs = atRates('tcp.standalone', [1000, 1000, 1640, 3020, 3020]);
  assert.equal(lastTable(ours, theirs)?.rows[1].slice(1), ['1.8 (1.0–1.8)']);
});

const columnOf = ({ rows: [head, ...body] }: Table, name: string): string[] =>
  body.map((row) => row[head.indexOf(name)]);

test('the sustained rate stands beside that of its control', () => {
  const ours = atRates('sustained.cluster', [100_000, 125_000, 150_000]);
  const control = atRates('sustained.cluster.control', [250_000, 250_000, 250_000]);
  const [table] = ownTables(report([ours, control]));
  assert.equal(
    ['records/s', 'control', 'ratio'].map((name) => columnOf(table, name)),
    [['125,000'], ['250,000'], ['0.50 (0.40–0.60)']],
  );
});

test('a curve has the ratio to its control, and also the loads that only the control has reached', () => {
  const ours = result('curve.cluster', [offer(true, 6), offer(false, 700, 2_000)]);
  const control = result('curve.cluster.control', [
    offer(true, 2),
    offer(true, 4, 2_000),
    offer(true, 8, 4_000),
  ]);
  const [table] = ownTables(report([ours, control]));
  assert.equal(columnOf(table, 'control p99'), ['2', '4', '8']);
  assert.equal(columnOf(table, 'ratio'), ['3.0', '', '']);
});

test('CPU time is per record, and its column is left out where the system reports none', () => {
  const cellsOf = (clientMs?: number, brokersMs?: number): string[][] => {
    const rounds = [round(100_000, { cpu: { clientMs, brokersMs } })];
    const [table] = ownTables(report([result('tcp.cluster', rounds)]));
    return table.rows[0]
      .filter((name) => name.endsWith('µs'))
      .map((name) => [name, ...columnOf(table, name)]);
  };
  assert.equal(cellsOf(300, 1_400), [
    ['client µs', '3'],
    ['brokers µs', '14'],
  ]);
  assert.equal(cellsOf(300), [['client µs', '3']]);
  assert.equal(cellsOf(), []);
  const sweep = report([result('callers.cluster', [round(1_000, { setting: '8' })])]);
  assert.not.match(pageOf(sweep), /NaN|CPU time per record, in/);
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
    { results: [...others, atRates(name, [1], { caveats: ['still warming up'] })] },
    { results: others, skipped: { [name]: 'it is not installed' } },
    { results: others },
  ];
  for (const change of changes)
    assert.equal(rejectionOf({ ...saved, ...change })?.match(/(?<=^ {2})\S+(?=:)/gm), [name]);
  assert.ok(rejectionOf({ ...saved, results, skipped: { [name]: WRONG } }));
});

test("a default run is published although the machine's speed has changed, but not while it warms up", () => {
  const rejectionWith = (caveat: Caveat) =>
    rejectionOf(
      report(chosenScenarios({}, SCENARIOS).map((name) => atRates(name, [1], { caveats: [caveat] }))),
      {},
    );
  assert.is(rejectionWith('speed changed'), undefined);
  assert.ok(rejectionWith('still warming up'));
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
  assert.match(
    pictureOf(report([result('curve.cluster', [offer(true, 1)], { caveats: ['tmpfs'] })])),
    'tmpfs',
  );
});

test('a rate that has not settled shows its range and a footnote, and is not called spoiled', () => {
  const caveats = ['speed changed', 'still warming up'] as const;
  const run = report([atRates('tcp.cluster', [90_000, 100_000, 120_000], { caveats: [...caveats] })]);
  const [table] = ownTables(run);
  assert.equal([columnOf(table, 'records/s'), columnOf(table, 'caveat')], [['90,000–120,000'], ['*']]);
  assert.match(terminalTextOf(run), /^\* .*tcp\.cluster/m);
  assert.not.match(terminalTextOf(run), 'Spoiled');
});

test('a row that another system wins is shown like any other, with its setting', () => {
  const rows = [
    ['java.tidemark', 20],
    ['java.kafka', 10],
    ['librdkafka1.tidemark', 30],
    ['librdkafka1.redis', 40],
  ] as const;
  const results = rows.map(([name, rate]) => result(name, [round(rate, { requests: 4, setting: name })]));
  const [table] = peerTables(report(results));
  assert.equal(columnOf(table, 'Tidemark / this'), ['', '2.0 (2.0–2.0)', '', '0.75 (0.75–0.75)']);
  assert.equal(columnOf(table, 'records per request'), ['5', '2.5', '7.5', '10']);
  assert.equal(
    columnOf(table, 'best setting'),
    rows.map(([name]) => name),
  );
});

test('BullMQ is compared with the queue in the process, and with the queue over TCP', () => {
  const rates = { 'jobs16.tidemark': 50, 'jobs16.tcp': 20, 'jobs16.bullmq': 25 };
  const [table] = peerTables(report(Object.entries(rates).map(([name, rate]) => atRates(name, [rate]))));
  assert.equal(columnOf(table, 'concurrency 16'), ['50', '20', '25', '2.0 (2.0–2.0)', '0.80 (0.80–0.80)']);
});

test('scenarios whose records were only counted are named', () => {
  const small = 'brokers=1 callers=1 size=1 acks=all over=tcp';
  const remarks = (name: string, changes = {}) => remarksOf(report([atRates(name, [1], changes)])).join('\n');
  for (const name of ['cluster.memory', small]) assert.match(remarks(name), `Only counted: ${name}.`);
  assert.match(remarks('curve.cluster', { failed: 1 }), 'Only counted: curve.cluster.');
  assert.match(remarks('java.kafka'), 'Only counted');
  assert.not.match(remarks('tcp.cluster'), 'Only counted');
  assert.not.match(remarks('tcp.cluster', { caveats: ['sends failed'] }), 'Checked');
});

test('scenarios whose replicas differ are named, and an interrupted run is not called checked', () => {
  const results = [atRates('cluster.fsync', [1])];
  assert.match(
    remarksOf(report(results, { skipped: { 'cluster.acksAll': WRONG } }))[0],
    /^WRONG\b.* in cluster\.acksAll\.$/,
  );
  const [{ isVerified: _, ...unchecked }] = results;
  assert.not.match(remarksOf(report([unchecked]))[0], /^Checked/);
  assert.match(remarksOf(report([results[0]], { isPartial: true }))[0], /^Interrupted/);
});

test('each ratio of a custom workload compares scenarios that differ in one setting', () => {
  const results = [1, 3].flatMap((brokers) =>
    ['all', '1'].map((acks) => atRates(`brokers=${brokers} callers=1 size=9 acks=${acks} over=tcp`, [1])),
  );
  assert.equal(columnOf(ownTables(report(results))[1], 'scenarios'), [
    'brokers=1 acks=1 / brokers=1 acks=all',
    'brokers=3 acks=all / brokers=1 acks=all',
    'brokers=3 acks=1 / brokers=1 acks=1',
  ]);
});

test.run();
