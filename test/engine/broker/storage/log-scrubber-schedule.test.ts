import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ScrubSchedule } from '../../../../src/engine/broker/storage/log-scrubber.ts';
import * as fc from '../../../tools/fast-check.ts';

test('segments are due in order, and again after the interval', () => {
  const schedule = new ScrubSchedule<string>(100);
  const order: (string | undefined)[] = [];
  for (let nowMs = 0; nowMs <= 120; nowMs += 10) {
    const [path] = schedule.due(['a', 'b', 'c'], nowMs);
    order.push(path);
    if (path !== undefined) schedule.markChecked(path, nowMs);
  }
  const none = Array(7).fill(undefined);
  assert.equal(order, ['a', 'b', 'c', ...none, 'a', 'b', 'c']);
});

test('the segment that has been due for longest comes first', () => {
  const schedule = new ScrubSchedule<string>(100);
  schedule.markChecked('a', 50);
  schedule.markChecked('b', 0);
  assert.equal(schedule.due(['a', 'b'], 99), []);
  assert.equal(schedule.due(['a', 'b'], 100), ['b']);
  assert.equal(schedule.due(['a', 'b'], 500), ['b', 'a']);
});

test('a segment that is gone is forgotten', () => {
  const schedule = new ScrubSchedule<string>(100);
  schedule.markChecked('a', 0);
  assert.equal(schedule.due([], 10), []);
  assert.equal(schedule.due(['a'], 10), ['a']);
});

test('a recent segment is due after an interval', () => {
  const schedule = new ScrubSchedule<string>(100);
  const due = (nowMs: number): string[] => schedule.due(['old', 'new'], nowMs, (path) => path === 'new');
  assert.equal(due(10), ['old']);
  schedule.markChecked('old', 10);
  assert.equal(due(109), []);
  assert.equal(due(110), ['old', 'new']);
});

test('new segments, however many, do not keep an old one from its check', () => {
  const schedule = new ScrubSchedule<string>(100);
  schedule.markChecked('old', 0);
  const paths = ['old'];
  let checkedMs: number | undefined;
  for (let nowMs = 10; nowMs < 400 && checkedMs === undefined; nowMs += 10) {
    // Two new segments for each check, so that there is always one that was never checked.
    paths.push(`new ${nowMs}, one`, `new ${nowMs}, two`);
    const [path] = schedule.due(paths, nowMs);
    if (path === 'old') checkedMs = nowMs;
    schedule.markChecked(path, nowMs);
  }
  // Eighteen new ones were due before it. Nine of them had been checked by then, and the other nine come
  // first.
  assert.is(checkedMs, 190);
});

test('a segment that is not checked when it is due keeps its place', () => {
  const schedule = new ScrubSchedule<string>(100);
  schedule.markChecked('a', 0);
  schedule.markChecked('b', 5);
  assert.equal(schedule.due(['b', 'a'], 110), ['a', 'b']);
  schedule.markChecked('b', 110);
  assert.equal(schedule.due(['b', 'a', 'c'], 111), ['a', 'c']);
  schedule.markChecked('a', 111);
  assert.equal(schedule.due(['b', 'a', 'c'], 150), ['c']);
});

test('with frequent checks, no segment waits longer than the interval and one round', () => {
  fc.assert(
    fc.property(fc.integer({ min: 1, max: 20 }), fc.integer({ min: 1, max: 10 }), (count, tickMs) => {
      const schedule = new ScrubSchedule<string>(count * tickMs);
      const paths = Array.from({ length: count }, (_, index) => `segment ${index}`);
      const lastMs = new Map<string, number>();
      for (let nowMs = 0; nowMs < 5 * count * tickMs; nowMs += tickMs) {
        const [path] = schedule.due(paths, nowMs);
        if (path === undefined) continue;
        assert.ok(nowMs - (lastMs.get(path) ?? Number.NEGATIVE_INFINITY) >= count * tickMs);
        schedule.markChecked(path, nowMs);
        lastMs.set(path, nowMs);
      }
      assert.is(lastMs.size, count);
      for (const checkedMs of lastMs.values()) assert.ok(checkedMs >= 3 * count * tickMs);
    }),
  );
});

test.run();
