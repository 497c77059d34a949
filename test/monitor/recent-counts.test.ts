import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { RecentCounts } from '../../src/monitor/recent-counts.ts';

const counts = (...values: number[]): Uint32Array => new Uint32Array(values);

test('counts are those of the last one or two periods', () => {
  const recent = new RecentCounts(60);
  assert.equal(recent.of('a', counts(5, 0), 0), counts(5, 0));
  assert.equal(recent.of('a', counts(6, 0), 30), counts(6, 0));
  assert.equal(recent.of('a', counts(7, 2), 60), counts(2, 2));
  assert.equal(recent.of('a', counts(7, 3), 90), counts(2, 3));
  assert.equal(recent.of('a', counts(8, 3), 130), counts(1, 1));
});

test('without a period they are those since the last call, and each name has its own', () => {
  const recent = new RecentCounts(0);
  recent.of('a', counts(5), 0);
  assert.equal(recent.of('a', counts(9), 1), counts(4));
  assert.equal(recent.of('b', counts(3), 1), counts(3));
  assert.equal(recent.of('a', counts(9), 2), counts(0));
});

test.run();
