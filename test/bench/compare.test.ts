import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { changesOf } from '../../bench/report/compare.ts';
import type { Report } from '../../bench/report/report.ts';
import { around, atRates, report, withLatencies } from './report-fixtures.ts';

function run(limit: number, brokers: number, failoverMs = 10): Report {
  return report([
    atRates('limit.3', around(limit)),
    atRates('cluster.acksAll', around(brokers)),
    withLatencies('failover.kill', around(failoverMs)),
  ]);
}

const outcomes = (now: Report, then: Report): string[] => changesOf(now, then).map(({ outcome }) => outcome);

test('a regression is told from noise', () => {
  const then = run(1000, 600);
  assert.equal(outcomes(run(1000, 580), then), ['no difference', 'no difference']);
  assert.equal(outcomes(run(1000, 400), then), ['slower', 'no difference']);
  assert.equal(outcomes(run(1000, 900), then), ['faster', 'no difference']);
  assert.equal(outcomes(run(1000, 600, 30), then), ['no difference', 'slower']);
});

test('a slower machine is no regression', () => {
  assert.equal(outcomes(run(500, 300, 20), run(1000, 600)), ['no difference', 'no difference']);
  assert.equal(outcomes(run(2000, 600, 5), run(1000, 600)), ['slower', 'no difference']);
});

test('on a noisy machine only what ran next to bare copying is compared', () => {
  const then = run(1000, 600);
  const now = run(1000, 400, 30);
  const busy = report(now.results.map((result) => ({ ...result, caveats: ['busy machine'] })));
  assert.equal(outcomes(busy, then), ['slower', 'too noisy to tell']);
  assert.equal(outcomes(then, busy), ['faster', 'too noisy to tell']);
});

test.run();
