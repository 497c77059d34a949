import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { CounterName } from '../../../src/engine/common/status-types.ts';
import { Arena } from '../../../src/engine/shared/arena.ts';
import { METRICS_BYTES, Metrics } from '../../../src/engine/shared/metrics.ts';

test('each counter counts for itself, and leaves the histograms alone', () => {
  const arena = new Arena();
  const metrics = new Metrics(arena, arena.allocate(METRICS_BYTES));
  const names = Object.keys(metrics.read(1).counters) as CounterName[];
  for (const [index, name] of names.entries()) for (let n = 0; n <= index; n++) metrics.count(name);
  const { counters } = metrics.read(1);
  assert.equal(
    names.map((name) => counters[name]),
    names.map((_, index) => index + 1),
  );
  for (const histogram of [metrics.lagHwm, metrics.lagFollower])
    assert.ok(histogram.snapshot().every((count) => count === 0));
});

test.run();
