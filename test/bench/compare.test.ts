import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { unpairedIntervalOf } from '../../bench/common/statistics.ts';
import { savedReport, UsageError } from '../../bench/options.ts';
import { changesOf, comparisonOf } from '../../bench/report/compare.ts';
import type { Report, Result } from '../../bench/report/report.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { atRates, report, result, round } from './report-fixtures.ts';

function row(rate: number, latencyMs = 1, lagMs = 1, noise = [0.9, 0.95, 1, 1.05, 1.1]): Result {
  return result(
    'cluster.acksAll',
    noise.map((by) => round(rate * by, { latencies: [[latencyMs * by, 1]], lags: [[lagMs * by, 1]] })),
  );
}

const outcomes = (now: Report, then: Report): string[] => changesOf(now, then).map(({ outcome }) => outcome);
const THEN = report([row(1_000)]);
const SAME = 'under a factor of 2';

test('28 % less throughput and 100 times the lag are printed with their intervals', () => {
  const now = report([row(720, 1.1, 100)]);
  assert.equal(outcomes(now, THEN), ['worse', SAME, 'worse']);
  assert.equal(outcomes(THEN, now), ['better', SAME, 'better']);
  assert.match(comparisonOf(now, THEN), /-28 % +-35 % to -20 %.*\n.* \+10 % .* to .*\n.* ×100 +×90 to ×110/);
});

test('the interval of five rounds against five leaves out four ratios at each end, as the tables of the test say', () => {
  const bounds = unpairedIntervalOf(
    [1, 2, 3, 4, 5].map((n) => 2 ** n),
    [0, 5, 10, 15, 20].map((n) => 2 ** -n),
  );
  assert.equal(bounds?.map(Math.log2), [5, 21]);
});

test('two rounds have a verdict but no interval, and one round has neither', () => {
  const [{ ratio, interval, outcome }] = changesOf(report([row(500, 1, 1, [1, 1])]), THEN);
  assert.equal([ratio, interval, outcome], [0.5, undefined, 'worse']);
  assert.is(outcomes(report([row(500, 1, 1, [1])]), THEN)[0], 'too few rounds to tell');
});

test('beside bare copying, a slower machine is no regression', () => {
  const beside = (own: Result, limit: number) => report([own, atRates('limit.3', [limit])]);
  assert.equal(outcomes(beside(row(500, 2, 2), 5), beside(row(1_000), 10)), [
    'under a factor of 1.2',
    SAME,
    SAME,
  ]);
  assert.is(outcomes(beside(row(1_000), 20), beside(row(1_000), 10))[0], 'worse');
});

test('CPU time is corrected by the CPU time of bare copying, and not by its rate', () => {
  const run = (rate: number, cpuNs: number): Report =>
    report(
      [row(rate), atRates('limit.3', [rate])].map((each) => ({
        ...each,
        rounds: each.rounds.map((one) => ({ ...one, processNs: cpuNs, brokersNs: cpuNs })),
      })),
    );
  for (const now of [run(250, 1_000), run(250, 4_000)])
    assert.is(
      changesOf(now, run(1_000, 1_000)).find(({ figure }) => figure === 'brokers µs/record')?.ratio,
      1,
    );
});

test('a change on a busy machine, or between scattered rounds, is not called a regression', () => {
  for (const now of [{ ...row(500), caveats: ['busy machine' as const] }, row(700, 1, 1, [0.5, 1, 2])])
    assert.is(outcomes(report([now]), THEN)[0], 'too noisy to tell');
});

test('other work that gets less done, or nothing, is worse', () => {
  const run = (bytes: number): Report => {
    const rounds = [1, 2, 3].map(() => round(1_000, { otherWork: { bytes, elapsedMs: 2_000 } }));
    return report([result('beside.replay', rounds)]);
  };
  for (const [bytes, rate, expected] of [
    [0, 0, 'worse'],
    [1e8, 50, 'worse'],
    [4e8, 200, 'better'],
  ] as const) {
    const [, { before, after, outcome }] = changesOf(run(bytes), run(2e8));
    assert.equal([before, after, outcome], [100, rate, expected]);
  }
});

test('a stall that other work causes at the end of a round is compared, although the rate was not reached', () => {
  const otherWork = { bytes: 1, elapsedMs: 1 };
  const run = (ms: number, isReached: boolean): Report =>
    report([result('beside.retention', [round(1_000, { otherWork, isReached, latencies: [[ms, 1]] })])]);
  const changes = changesOf(run(5_000, false), run(5, true));
  assert.is(changes.find(({ figure }) => figure === 'latency p99')?.ratio, 1_000);
});

test('a run whose lags were counted per batch is rejected', () =>
  withDirectory(async (directory) => {
    const old = join(directory, 'run.json');
    writeFileSync(old, JSON.stringify({ ...THEN, schema: 5 }));
    assert.throws(
      () => savedReport(old),
      (error: Error) => error instanceof UsageError,
    );
  }));

test('rows that were offered different rates are not called better or worse', () => {
  const at = (offered: number) =>
    report([
      result(
        'fixed.cluster',
        [1, 2, 3].map(() => round(offered, { offered })),
      ),
    ]);
  assert.equal(outcomes(at(500), at(1_000)), ['at another rate']);
});

test('a rate that is no longer reached is worse, however little it has fallen', () => {
  const at = (rate: number) =>
    report([result('fixed.cluster', [round(rate, { offered: 1_000, isReached: rate === 1_000 })])]);
  assert.equal(outcomes(at(950), at(1_000)), ['worse: rate no longer reached']);
  assert.equal(outcomes(at(1_000), at(950)), ['better: rate now reached']);
});

test('a comparison shows the earlier command, and names the rows that it lacked', () => {
  const now = report([row(1_000), atRates('cluster.fsync', [1])]);
  assert.match(comparisonOf(now, { ...THEN, command: '--seconds 7' }), /--seconds 7\n.*\n.*fsync/);
});

test("the time to consumers, catch-up and the brokers' CPU time are compared", () => {
  const taking = (ms: number) => {
    const one = round(1_000, {
      deliveries: [[ms, 1]],
      fault: { fromMs: 0, toMs: 1, failoverMs: undefined, catchUpMs: ms },
      cpu: { clientMs: 1, threadMs: 1, brokersMs: ms },
    });
    return report([result('slow-follower', [one, one, one])]);
  };
  assert.equal(outcomes(taking(30), taking(10)).slice(1), ['worse', 'worse', 'worse']);
});

test('a spoiled row and rounds of twice the length get no verdict, except on whether the rate was reached', () => {
  const cases: [now: Partial<Result>, then: Partial<Result>, outcome: string][] = [
    [{ caveats: ['ISR shrank'] }, {}, 'spoiled'],
    [{}, { caveats: ['tmpfs'] }, 'spoiled'],
    [{ caveats: ['tmpfs'] }, { caveats: ['tmpfs'] }, 'worse'],
    [{ roundMs: 2_000 }, {}, 'rounds of another length'],
    [{ roundMs: 1_900 }, {}, 'worse'],
    [{ roundMs: 2_000, caveats: ['ISR shrank'], isReached: false }, {}, 'worse: rate no longer reached'],
  ];
  for (const [now, then, outcome] of cases)
    assert.is(outcomes(report([{ ...row(500), ...now }]), report([{ ...row(1_000), ...then }]))[0], outcome);
});

test.run();
