// real threads
import { setImmediate, setTimeout } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  distributionOf,
  hgrmOf,
  intervalOf,
  isRising,
  median,
  percentilesOf,
  Recorder,
} from '../../bench/common/statistics.ts';
import { BacklogWatch, callInLoops, callOnSchedule, loadOf } from '../../bench/workload/load.ts';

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

test('recorded percentiles are within the 0.2 % of a bucket', () => {
  const recorder = new Recorder();
  for (const value of upTo(10_000)) recorder.add(value / 1000);
  const { p50, p99, p999, max, count } = percentilesOf(recorder.read());
  assert.equal(
    [p50, p99, p999, max].map((ms) => ms.toFixed(1)),
    ['5.0', '9.9', '10.0', '10.0'],
  );
  assert.ok(p99 < p999 && p999 <= max && count === 10_000);
});

test('a .hgrm file has the lines that HdrHistogram writes', () => {
  const lines = hgrmOf(distributionOf(upTo(1000))).split('\n');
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

test('a growing backlog is overload, and neither a stall that passes nor a constant delay is', () => {
  const hasKeptUp = (latencyAt: (call: number) => number): boolean => {
    const watch = new BacklogWatch(1000);
    for (const call of upTo(1000)) watch.add(call, latencyAt(call));
    return watch.hasKeptUp(1000);
  };
  assert.not.ok(hasKeptUp((ms) => ms * 0.05));
  assert.ok(hasKeptUp((ms) => (ms > 500 && ms < 900 ? 900 - ms : 1)));
  assert.ok(hasKeptUp(() => 100));
});

test('an open loop that cannot keep up bounds its pending calls, ends, and says so', async () => {
  let [pending, most] = [0, 0];
  const call = async (): Promise<void> => {
    most = Math.max(most, ++pending);
    await setImmediate();
    pending--;
  };
  const { isReached } = await callOnSchedule(1e8, 1_000, 1, call, 10);
  assert.equal([most, isReached], [10, false]);
});

test("a load makes its workload's calls, spread over the producers", async () => {
  for (const [keys, batch] of [
    ['none', 1],
    ['random', 3],
  ] as const) {
    const seen = new Set<string>();
    const senders = [0, 1].map((number) => {
      const sendBatch = async (_: string, records: readonly { key?: string; value: Uint8Array }[]) =>
        seen.add(
          `${number} ${records.length} ${records[0].value.length} ${records[0].key ? 'random' : 'none'}`,
        );
      return {
        sendBatch,
        send: (topic: string, record: { value: Uint8Array }) => sendBatch(topic, [record]),
      };
    });
    await loadOf({ keys, batch, size: 9, callers: 4 })(senders, 't', 0);
    assert.equal([...seen], [`0 ${batch} 9 ${keys}`, `1 ${batch} 9 ${keys}`]);
  }
});

test('an open loop makes every call, and counts a stall for each call that was due in it', async () => {
  const made: number[] = [];
  const { records, latencies = [] } = await callOnSchedule(1000, 20, 1, async (index) => {
    made.push(index + 1);
    if (index === 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
  });
  assert.equal([records, made], [20, upTo(20)]);
  const latenciesMs = latencies.flatMap(([ms, count]) => Array(count).fill(ms)).reverse();
  assert.is(latenciesMs.length, 20);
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

test("the wait for an open loop's last call does not lower a rate that was reached", async () => {
  const { records, elapsedMs } = await callOnSchedule(1000, 1, 1, () => setTimeout(30));
  assert.equal([records, elapsedMs], [1, 1]);
});

test('a backlog that grows to seconds is overload, however long the round is', () => {
  const watch = new BacklogWatch(300_000);
  for (const call of upTo(1000)) watch.add(call, call * 7.7);
  assert.not.ok(watch.hasKeptUp(1000));
});

test.run();
