import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { percentilesOf } from '../../bench/common/statistics.ts';
import { UsageError } from '../../bench/options.ts';
import { summariesOf } from '../../bench/publish/default-runs.ts';
import { publishedFiles, ROOT, savedDefaultRuns, savedLongRun } from '../../bench/publish/pages.ts';
import { type Report, type Result, WRONG } from '../../bench/report/report.ts';

const SAVED = savedLongRun();
const filesOf = (run: Report, defaultRuns = savedDefaultRuns()) => publishedFiles(run, defaultRuns);

/** The saved run, with changes to the rows whose names match. */
function changed(names: RegExp, changes: Partial<Result>, run = SAVED): Report {
  return {
    ...run,
    results: run.results.map((each) => (names.test(each.scenario) ? { ...each, ...changes } : each)),
  };
}

const partIn = (files: Map<string, string>, path: string, marker: string): string =>
  `${files.get(path)}`.split(new RegExp(`<!-- /?${marker} -->`))[1];
const partOf = (run: Report, path: string, marker: string): string => partIn(filesOf(run), path, marker);

/** Runs on different days, in which three brokers over TCP have these rates, and one broker has 100,000 records/s. */
function runsWith(...rates: number[]): Report[] {
  const at = (rate: number) => ({ rounds: [{ ...SAVED.results[1].rounds[0], rate }] });
  const steady = changed(/^tcp\.standalone$/, at(100_000), changed(/./, { caveats: [] }));
  return rates.map((rate, n) => ({
    ...changed(/^tcp\.cluster$/, at(rate), steady),
    date: `2027-01-0${n + 1} 12:00:00 UTC`,
  }));
}

test('both pages and the chart show the saved runs', () => {
  for (const [path, text] of filesOf(SAVED)) {
    assert.ok(
      text === readFileSync(new URL(path, ROOT), 'utf8'),
      `${path} differs: npm run bench -- publish`,
    );
    assert.not.match(text, /NaN|Infinity|∞|undefined/);
  }
});

test('a run with a missing, failed or unchecked row is rejected, and the error names the row', () => {
  const results = SAVED.results.filter(({ scenario }) => scenario !== 'load.50');
  const cases: [Report, string][] = [
    [{ ...SAVED, results }, 'load.50'],
    [{ ...SAVED, results, skipped: { 'load.50': WRONG } }, `load.50: ${WRONG}`],
    [changed(/^crash/, { caveats: ['sends failed'] }), 'crash: sends failed'],
    [changed(/^crash/, { caveats: ['ended early'], isVerified: undefined }), 'crash: ended early'],
    [{ ...SAVED, isQuick: true }, '--quick'],
    [{ ...SAVED, isPartial: true }, 'interrupted'],
  ];
  for (const [run, text] of cases)
    assert.throws(
      () => filesOf(run),
      (error: Error) => error instanceof UsageError && error.message.includes(text),
      text,
    );
});

test('a spoiled row is published with its mark, in every part that shows the long run', () => {
  const files = filesOf(changed(/./, { caveats: ['tmpfs'], lagMs: percentilesOf([[1, 1]]) }));
  const parts = [
    ...[...files.values()]
      .join()
      .matchAll(/<!-- (?!origin|machine|default|ratio|tcp ratio)([\w ]+) -->(.*?)<!--/gs),
  ];
  assert.ok(parts.length > 15);
  for (const [, marker, text] of parts) assert.match(text, 'tmpfs', marker);
  assert.not.match(`${files.get('bench/README.md')}`, '-->Met');
  assert.match(`${files.get('bench/chart.svg')}`, 'tmpfs');
});

test('a lag target is missed if the lag is too high or the rate was not reached, and then holds up to a lower rate', () => {
  const rounds = [{ ...SAVED.results[1].rounds[0], isReached: true }];
  const reached = changed(/^(fixed|curve)/, { rounds, isReached: true });
  const fast = changed(/./, { lagMs: percentilesOf([[9, 1]]), caveats: [] }, reached);
  const outcomeOf = (run: Report) => [
    partOf(run, 'bench/README.md', 'fixed lag').includes('Missed'),
    partOf(run, 'bench/README.md', 'highest rate'),
  ];
  assert.equal(outcomeOf(fast), [false, '1,600,000 records/s']);
  for (const lagMs of [percentilesOf([[11, 1]]), undefined])
    assert.equal(outcomeOf(changed(/^fixed/, { lagMs }, fast)), [true, '10,000 records/s']);
});

test('a round that missed its rate marks the figures of its row', () => {
  const rounds = [true, true, false].map((isReached) => ({ ...SAVED.results[1].rounds[0], isReached }));
  const run = changed(/^fixed/, { rounds, isReached: true });
  for (const part of [partOf(run, 'README.md', 'long run'), partOf(run, 'bench/README.md', 'fixed lag')])
    assert.match(part, 'rate not always reached');
});

test("each figure in the sentences below README's table keeps the mark of its row", () => {
  for (const name of [
    /^tcp\.oneLeader$/,
    /^callers\.cluster\.2048$/,
    /^connections\.cluster$/,
    /^tcp\.cluster$/,
    /^fixed\.cluster$/,
    /^crash$/,
    /^failover\.kill$/,
    /^sustained\.cluster$/,
    /^beside\.none$/,
  ]) {
    const part = partOf(changed(name, { caveats: ['tmpfs'] }), 'README.md', 'long run');
    assert.is(part.match(/tmpfs/g)?.length, 1, `${name}`);
  }
});

test('README gives the row of --beside that has the highest latency', () => {
  const calm = changed(/^beside/, { latencyMs: percentilesOf([[1, 1]]) });
  for (const work of ['retention', 'replay', 'move', 'bulk']) {
    const run = changed(new RegExp(`^beside.${work}`), { latencyMs: percentilesOf([[7_700, 1]]) }, calm);
    assert.match(
      partOf(run, 'README.md', 'long run'),
      new RegExp(`The worst, [^,]*${work}[^,]*, .* 7,700 ms`),
    );
  }
});

test("README's table has the median and the range of the default runs, and the targets count those that reach them", () => {
  const files = filesOf(SAVED, summariesOf(runsWith(90_000, 30_000, 50_000, 60_000, 40_000)));
  const [, , ratio, , three] = partIn(files, 'README.md', 'default runs').split('\n')[3].split('|');
  assert.equal(ratio.match(/[\d.]+/g), ['0.50', '0.30', '0.90']);
  assert.equal(three.match(/[\d,]+/g), ['50,000', '30,000', '90,000']);
  assert.is(partIn(files, 'README.md', 'tcp ratio'), '0.50');
  assert.equal(partIn(files, 'bench/README.md', 'default one producer').match(/\d/g), ['2', '5']);
});

test('default runs are rejected unless there are five from one machine, and none is spoiled', () => {
  const [first, ...others] = runsWith(1, 2, 3, 4, 5);
  const cases: Report[][] = [
    [],
    [others[0]],
    [first, first],
    [{ ...first, machine: 'another' }],
    [{ ...first, isPartial: true }],
    [{ ...first, results: first.results.filter(({ scenario }) => scenario !== 'crash') }],
    [changed(/^tcp\.cluster$/, { caveats: ['busy machine'] }, first)],
    [changed(/^tcp\.cluster$/, { isVerified: undefined }, first)],
  ];
  for (const [n, runs] of cases.entries())
    assert.throws(
      () => summariesOf([...runs, ...others]),
      (error: Error) => error instanceof UsageError,
      `case ${n}`,
    );
  const unsettled = changed(/^tcp\.cluster$/, { caveats: ['speed changed'] }, first);
  assert.match(
    partIn(filesOf(SAVED, summariesOf([unsettled, ...others])), 'bench/README.md', 'runs'),
    'speed changed',
  );
});

test.run();
