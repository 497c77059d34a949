import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BegunJobs, MinuteCount } from '../../../src/queue/core/rates.ts';

test('what is older than a minute does not count', () => {
  const count = new MinuteCount();
  count.add(1_000_000_500, 2);
  count.add(1_000_030_000, 3);
  assert.is(count.total(1_000_059_999), 5);
  assert.is(count.total(1_000_060_000), 3);
  // The clock was set back.
  count.add(1_000_050_000, 1);
  assert.is(count.total(1_000_089_999), 4);
  assert.is(count.total(2_000_000_000), 0);
});

test('no more jobs begin in a period than the limit allows', () => {
  const begun = new BegunJobs();
  const limit = { jobs: 3, perMs: 100 };
  assert.is(begun.capacity(limit, 1_000), 3);
  begun.add(2);
  assert.is(begun.capacity(limit, 1_050), 1);
  assert.is(begun.dueMs, Number.POSITIVE_INFINITY);
  begun.add(1);
  assert.is(begun.capacity(limit, 1_099), 0);
  assert.is(begun.dueMs, 1_100);
  begun.tick(1_100);
  assert.equal([begun.dueMs, begun.capacity(limit, 1_100)], [Number.POSITIVE_INFINITY, 3]);
});

test.run();
