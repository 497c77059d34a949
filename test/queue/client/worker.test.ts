import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { backoffMs } from '../../../src/queue/client/worker.ts';

test('the pause doubles with each attempt up to its maximum, and is shortened by up to a half', () => {
  const pauses = [1, 2, 3, 4, 5, 100].map((attempt) => backoffMs(attempt, 1_000, 10_000, 0));
  assert.equal(pauses, [1_000, 2_000, 4_000, 8_000, 10_000, 10_000]);
  assert.is(backoffMs(3, 1_000, 10_000, 0.5), 3_000);
  assert.is(backoffMs(3, 1_000, 10_000, 0.999_999), 2_000);
  assert.is(backoffMs(2_000, 1_000, 10_000, 0), 10_000);
});

test.run();
