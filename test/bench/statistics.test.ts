// real threads
import { setImmediate } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { hgrmOf, intervalOf, isRising, median, percentilesOf } from '../../bench/report/statistics.ts';
import { callInLoops, callOnSchedule, hasKeptUp } from '../../bench/workload/load.ts';

const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index + 1);

test('the median of an even number of values lies between the middle ones', () => {
  assert.is(median([4, 1, 3, 2]), 2.5);
  assert.is(median([3, 1, 2]), 2);
});

test('an interval contains the true median as often as it says', () => {
  for (const rounds of [1, 3, 5, 8, 11]) {
    // Every way in which the values can lie below or above the true median is equally likely.
    const { low, high, confidence } = intervalOf(upTo(rounds));
    const belows = upTo(2 ** rounds).map((sides) => (sides - 1).toString(2).replaceAll('0', '').length);
    assert.is(belows.filter((below) => below >= low && below < high).length / 2 ** rounds, confidence);
  }
  assert.equal(
    [5, 7, 8, 11, 100].map((rounds) => intervalOf(upTo(rounds)).low),
    [1, 1, 2, 3, 42],
  );
});

test('a warm-up goes on while the rate rises, even slowly', () => {
  assert.ok(isRising([5, 5, 5]));
  assert.ok(isRising(upTo(30).map((round) => 1.01 ** round)));
  assert.not.ok(isRising([1, 2, 3, 99, 100, 99, 100, 99, 100]));
});

test('percentiles have three significant digits', () => {
  const { p50, p99, p999, max, count } = percentilesOf(upTo(10_000).map((value) => value / 1000));
  assert.equal(
    [p50, p99, p999, max].map((ms) => ms.toFixed(1)),
    ['5.0', '9.9', '10.0', '10.0'],
  );
  assert.ok(p99 < p999 && p999 < max && count === 10_000);
});

test('a .hgrm file has the lines that HdrHistogram writes', () => {
  const lines = hgrmOf(upTo(1000)).split('\n');
  // These lines are from outputPercentileDistribution of hdr-histogram-js, for the same values.
  assert.equal(
    [...lines.slice(0, 4), ...lines.slice(-7, -3)],
    [
      '       Value     Percentile TotalCount 1/(1-Percentile)',
      '',
      '       1.000 0.000000000000          1           1.00',
      '     100.008 0.100000000000        100           1.11',
      '     999.293 0.998828125000        999         853.33',
      '    1000.342 0.999023437500       1000        1024.00',
      '    1000.342 1.000000000000       1000',
      '#[Mean    =      500.500, StdDeviation   =      288.675]',
    ],
  );
});

test('a growing backlog is overload, and a stall that passes is not', () => {
  assert.not.ok(
    hasKeptUp(
      upTo(1000).map((ms) => ms * 0.05),
      1000,
    ),
  );
  assert.ok(
    hasKeptUp(
      upTo(1000).map((ms) => (ms > 500 && ms < 900 ? 900 - ms : 1)),
      1000,
    ),
  );
});

test('an open loop makes every call, and counts a stall for each call that was due in it', async () => {
  const made: number[] = [];
  const { records, latenciesMs } = await callOnSchedule(1000, 20, 1, async (index) => {
    made.push(index + 1);
    if (index === 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
  });
  assert.equal([records, made], [20, upTo(20)]);
  assert.ok(
    latenciesMs.every((ms, index) => ms > 45 - index),
    `${latenciesMs}`,
  );
});

test('a closed loop ends even if its callers never yield to the one whose latency is sampled', async () => {
  let calls = 0;
  await callInLoops(2, 0, 1, async (caller) => {
    if (caller === 0 || ++calls > 100_000) await setImmediate();
  });
  assert.ok(calls < 100_000, `${calls} calls`);
});

test.run();
