import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { SentIds } from '../../../src/queue/core/sent-ids.ts';

const NEVER = Number.POSITIVE_INFINITY;

/** Finds jobs with the id 'a', at these offsets and times. Each counts for 500 ms. */
function find(ids: SentIds, ...jobs: readonly (readonly [offset: number, sentMs: number])[]): void {
  for (const [offset, sentMs] of jobs) ids.found({ id: 'a', offset, sentMs, forMs: 500 });
}

test('an id counts from the first job with it, for as long as that says', () => {
  const ids = new SentIds();
  find(ids, [0, 1_000], [1, 1_400]);
  const { first, repeated } = ids.check();
  assert.equal([first, repeated], [[{ id: 'a', offset: 0, untilMs: 1_500 }], [1]]);
  ids.learn(first, 2, 2);
  find(ids, [3, 1_499], [4, 1_500], [5, 1_999]);
  assert.equal(ids.check(), { first: [{ id: 'a', offset: 4, untilMs: 2_000 }], repeated: [3, 5] });
});

test('the id of a deleted job is free', () => {
  const ids = new SentIds();
  find(ids, [3, 1_000]);
  ids.learn(ids.check().first, 4, 4);
  assert.equal(ids.free(0, 3), []);
  ids.learn(ids.free(3, 4), -1, 5);
  find(ids, [6, 1_100], [7, 1_200]);
  assert.equal(ids.check(), { first: [{ id: 'a', offset: 6, untilMs: 1_600 }], repeated: [7] });
});

test('a new leader evaluates only jobs of which the log does not say it', () => {
  const ids = new SentIds();
  // The first job is not in the log any more, and 1 was a repetition of it.
  find(ids, [1, 1_400], [3, 1_600]);
  ids.learn([{ id: 'a', offset: 3, untilMs: 2_100 }], 4, 4);
  find(ids, [5, 1_700]);
  assert.equal(ids.check(), { first: [], repeated: [5] });
});

test('a job is no repetition of itself, if only a part of the results was logged', () => {
  const ids = new SentIds();
  find(ids, [0, 1_000], [1, 1_100]);
  ids.learn([{ id: 'a', offset: 0, untilMs: 1_500 }], -1, 2);
  assert.equal(ids.check(), { first: [{ id: 'a', offset: 0, untilMs: 1_500 }], repeated: [1] });
});

test('the log is kept from the first id that still counts, unless that is logged again', () => {
  const ids = new SentIds();
  assert.is(ids.oldest, NEVER);
  const [a, b] = [
    { id: 'a', offset: 9, untilMs: 5_000 },
    { id: 'b', offset: 19, untilMs: 90_000 },
  ];
  ids.learn([a], 10, 10);
  ids.learn([b], 20, 20);
  assert.equal([ids.oldest, ids.loggedBefore(15, 9).map(({ id }) => id)], [10, ['a']]);
  ids.learn([a], -1, 30);
  ids.evictExpired(1_000);
  assert.is(ids.oldest, 20);
  ids.evictExpired(100_000);
  assert.is(ids.oldest, NEVER);
});

test.run();
