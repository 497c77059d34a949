import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { percentilesOf } from '../../bench/common/statistics.ts';
import { savedReport, UsageError } from '../../bench/options.ts';
import { publishedFiles, ROOT, SAVED_RUN } from '../../bench/publish/pages.ts';
import { type Report, type Result, WRONG } from '../../bench/report/report.ts';

const SAVED = savedReport(new URL(SAVED_RUN, ROOT));

/** The saved run, with changes to the rows whose names match. */
function changed(names: RegExp, changes: Partial<Result>, run = SAVED): Report {
  return {
    ...run,
    results: run.results.map((each) => (names.test(each.scenario) ? { ...each, ...changes } : each)),
  };
}

const partOf = (run: Report, path: string, marker: string): string =>
  `${publishedFiles(run).get(path)}`.split(new RegExp(`<!-- /?${marker} -->`))[1];

test('both pages and the chart show the saved run', () => {
  for (const [path, text] of publishedFiles(SAVED)) {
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
      () => publishedFiles(run),
      (error: Error) => error instanceof UsageError && error.message.includes(text),
      text,
    );
});

test('a spoiled row is published with its mark, in every generated part', () => {
  const files = publishedFiles(changed(/./, { caveats: ['tmpfs'], lagMs: percentilesOf([[1, 1]]) }));
  const parts = [...[...files.values()].join().matchAll(/<!-- (?!origin|machine)([\w ]+) -->(.*?)<!--/gs)];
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
  for (const part of [partOf(run, 'README.md', 'results'), partOf(run, 'bench/README.md', 'fixed lag')])
    assert.match(part, 'rate not always reached');
});

test("each figure in the sentences below README's table keeps the mark of its row", () => {
  for (const name of [/^fixed\.cluster$/, /^crash$/, /^failover\.kill$/]) {
    const part = partOf(changed(name, { caveats: ['tmpfs'] }), 'README.md', 'results');
    assert.is(part.match(/tmpfs/g)?.length, 1, `${name}`);
  }
});

test.run();
