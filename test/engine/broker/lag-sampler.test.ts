import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LagSampler } from '../../../src/engine/broker/lag-sampler.ts';
import { Arena } from '../../../src/engine/shared/arena.ts';
import { Histogram, METRICS_BYTES, Metrics, percentiles } from '../../../src/engine/shared/metrics.ts';
import { dice } from '../../tools/seed.ts';

type Batch = readonly [appendedAtMs: number, lagMs: number];

const arena = new Arena();

/** Appends and commits the batches of each period in the order of time. Returns the histogram. */
function sample(periods: readonly (readonly Batch[])[], topic = 't'): Uint32Array {
  const metrics = new Metrics(arena, arena.allocate(METRICS_BYTES));
  const sampler = new LagSampler(metrics);
  for (const batches of periods) {
    metrics.samplingRound++;
    const events = batches.flatMap(([appendedAtMs, lagMs]) => {
      const batch = { appendedAtMs };
      return [
        { atMs: appendedAtMs, run: () => sampler.onAppend(topic, batch) },
        { atMs: appendedAtMs + lagMs, run: () => sampler.onCommit(batch, appendedAtMs + lagMs) },
      ];
    });
    for (const { run } of events.sort((one, other) => one.atMs - other.atMs)) run();
  }
  return metrics.lagByClock.snapshot();
}

const every = (intervalMs: number, count: number, lagMs: number, fromMs = 0): Batch[] =>
  Array.from({ length: count }, (_, n) => [fromMs + n * intervalMs, lagMs]);
const totalOf = (counts: Uint32Array): number => counts.reduce((sum, count) => sum + count, 0);

test('a constant delay is the lag at every percentile: at ten records per second, in a closed loop, and pipelined', () => {
  for (const intervalMs of [100, 20, 0.25]) {
    const { p50, max } = percentiles(sample([every(intervalMs, 100, 20)]));
    assert.equal([p50, max], [20.479, 20.479], `every ${intervalMs} ms`);
  }
});

test('one batch that stalls for the last tenth of the time has a tenth of the samples', () => {
  const counts = sample([[...every(0.5, 18_000, 0.1), [9_000, 1_000]]]);
  assert.equal([...counts.filter(Boolean)], [9_000, 1_000]);
  const { p50, p99 } = percentiles(counts);
  assert.equal([p50, p99], [0.103, 1_015.807]);
});

test('neither the time between periods nor an internal topic is sampled', () => {
  assert.is(totalOf(sample([every(10, 10, 10, 500), every(10, 10, 10, 60_000)])), 200);
  assert.is(totalOf(sample([every(10, 10, 10)], '__consumer_offsets')), 0);
});

test('the samples are those of a timer that takes the newest batch every millisecond', () => {
  const batches: Batch[] = [];
  for (let atMs = 0.125; atMs < 1_000; atMs += (1 + dice.below(20)) / 4)
    batches.push([atMs, (1 + dice.below(80)) / 4]);
  const [lastMs, lastLagMs] = batches[batches.length - 1];
  const expected = Histogram.local();
  for (let ms = 1; ms <= lastMs + lastLagMs; ms++)
    expected.record((batches.findLast(([atMs]) => atMs < ms) as Batch)[1]);
  assert.equal(sample([batches]), expected.snapshot());
});

test.run();
