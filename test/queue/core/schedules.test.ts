import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { TidemarkError } from '../../../src/engine/common/errors.ts';
import type { ScheduleRule } from '../../../src/queue/core/schedules.ts';
import { inTimeZone } from '../../tools/date.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { finish, TestQueue } from './test-queue.ts';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;

function schedule(queue: TestQueue, rule: ScheduleRule): void {
  queue.jobs.schedules.set({ name: 's', rule, key: undefined, options: '', value: null }, queue.wallMs);
}

function scheduled(rule: ScheduleRule, from = '2027-01-01T00:00Z'): TestQueue {
  const queue = new TestQueue();
  queue.jump(0, Date.parse(from) - queue.wallMs);
  schedule(queue, rule);
  return queue;
}

/** The ticks so far, in UTC, from their day of the month to their minute. */
const ticks = (queue: TestQueue): string =>
  queue
    .ids()
    .map((id) => id.slice(10, 18))
    .join(' ');

test('an interval is counted from 1970, and a removed schedule no longer fires', () => {
  const queue = scheduled({ everyMs: HOUR }, '2027-01-01T00:20Z');
  queue.pass(2 * HOUR);
  assert.equal([queue.jobs.schedules.delete('s'), queue.jobs.schedules.delete('s')], [true, false]);
  queue.pass(2 * HOUR);
  assert.is(ticks(queue), '01T01:00 01T02:00');
});

test('missed ticks count as one, even if the schedule is set again before it fires', () => {
  const queue = scheduled({ everyMs: HOUR });
  queue.wallMs += 5.5 * HOUR;
  schedule(queue, { everyMs: HOUR });
  queue.jump(0, 0);
  queue.pass(HOUR);
  assert.is(ticks(queue), '01T01:00 01T06:00');
});

test('a schedule is due at its tick, which a wall clock that is set forward brings on', () => {
  const queue = scheduled({ cron: '0 3 * * *', timeZone: 'UTC' });
  assert.is(queue.jobs.dueMs, queue.jobs.schedules.nextAt - queue.wallMs);
  queue.jump(10_000, 4 * HOUR);
  assert.is(ticks(queue), '01T03:00');
});

test('a small correction of the wall clock repeats no tick', () => {
  for (const rule of [{ everyMs: HOUR }, { cron: '0 * * * *', timeZone: 'UTC' }]) {
    const queue = scheduled(rule);
    queue.pass(HOUR + MINUTE);
    queue.settle(queue.take());
    queue.jump(0, -10 * MINUTE);
    queue.pass(HOUR + 10 * MINUTE);
    assert.is(queue.take(), 's@2027-01-01T02:00:00.000Z');
  }
});

test('a daily tick is repeated only if the wall clock is set back by three hours', () => {
  const next = [2, 4].map((hours) => {
    const queue = scheduled({ cron: '0 5 * * *', timeZone: 'UTC' });
    queue.pass(5 * HOUR);
    queue.jump(0, -hours * HOUR);
    return queue.jobs.schedules.nextAt;
  });
  assert.equal(next, ['2027-01-02T05:00Z', '2027-01-01T05:00Z'].map(Date.parse));
});

test('an interval and a rule for every hour go on at once when the wall clock is set back', () => {
  for (const rule of [{ everyMs: MINUTE }, { cron: '* * * * *', timeZone: 'UTC' }]) {
    const queue = scheduled(rule, '2027-01-10T02:30Z');
    queue.jump(0, -HOUR);
    queue.pass(2 * MINUTE);
    assert.is(ticks(queue), '10T01:31 10T01:32');
  }
});

test('a daily job runs once on the days when summer time starts and ends', () => {
  const rule = { cron: '30 2 * * *', timeZone: 'Europe/Berlin' };
  const [spring, autumn] = ['2027-03-27T00:00Z', '2027-10-30T00:00Z'].map((from) => {
    const queue = scheduled(rule, from);
    queue.pass(72 * HOUR);
    return ticks(queue);
  });
  assert.is(spring, '27T01:30 28T01:00 29T00:30');
  assert.is(autumn, '30T00:30 31T00:30 01T01:30');
});

test('a schedule that is set in the repeated hour at the end of summer time has its next tick ahead', () => {
  const queue = scheduled({ cron: '*/20 * * * *', timeZone: 'Europe/Berlin' }, '2027-10-31T01:10Z');
  assert.ok(queue.jobs.schedules.nextAt > queue.wallMs, new Date(queue.jobs.schedules.nextAt).toISOString());
});

test('a frequent schedule goes on through the repeated hour', () => {
  const queue = scheduled({ cron: '*/30 * * * *', timeZone: 'Europe/Berlin' }, '2027-10-30T23:50Z');
  queue.pass(2.5 * HOUR);
  assert.is(ticks(queue), '31T00:00 31T00:30 31T01:00 31T01:30 31T02:00');
});

test('an invalid rule is rejected, and the old schedule stays', () => {
  const queue = scheduled({ everyMs: HOUR });
  const rules = [
    {},
    { everyMs: 1 },
    { everyMs: HOUR, cron: '* * * * *' },
    { cron: '61 * * * *' },
    { cron: '0 0 30 2 *' },
    { cron: '* * * * *', timeZone: 'Europe/Atlantis' },
  ];
  const isInvalid = (error: TidemarkError): boolean => error.code === 'INVALID_ARGUMENT';
  for (const rule of rules)
    assert.throws(() => schedule(queue, rule as never), isInvalid, JSON.stringify(rule));
  queue.pass(HOUR);
  assert.is(ticks(queue), '01T01:00');
});

test('a new leader evaluates no cron expression unless the wall clock was set back', () => {
  const queue = scheduled({ cron: '0 12 * * *', timeZone: 'UTC' });
  const { schedules } = queue.jobs;
  // Evaluating this expression causes a warning.
  schedules.restore({ ...[...schedules.values()][0], name: 'other', rule: { cron: 'invalid' } });
  finish(schedules.realign(queue.wallMs + HOUR));
  assert.is(queue.warnings.length, 0);
  finish(schedules.realign(queue.wallMs - HOUR));
  assert.is(queue.warnings.length, 1);
});

test('a stored rule that cannot be evaluated stops only its own schedule, with a warning', () => {
  const queue = scheduled({ everyMs: HOUR });
  const { schedules } = queue.jobs;
  const rule = { cron: '0 * * * *', timeZone: 'Europe/Atlantis' };
  schedules.restore({ ...[...schedules.values()][0], name: 'b', rule });
  queue.pass(2 * HOUR);
  assert.is(ticks(queue), '01T01:00 01T01:00 01T02:00');
  assert.equal(
    [[...schedules.values()].find(({ name }) => name === 'b')?.nextAt, queue.warnings.length],
    [null, 1],
  );
});

test('stored options that are unknown stop only their own schedule, with a warning', () => {
  const queue = scheduled({ everyMs: HOUR });
  const { schedules } = queue.jobs;
  schedules.restore({ ...[...schedules.values()][0], name: 'b', options: '{"ofALaterVersion":1}' });
  queue.pass(2 * HOUR);
  assert.is(ticks(queue), '01T01:00 01T02:00');
  assert.equal(
    [[...schedules.values()].find(({ name }) => name === 'b')?.nextAt, queue.warnings.length],
    [null, 1],
  );
});

testWithPosix('offsets in TZ')('a local time zone without a name counts as its fixed offset', async () => {
  const firstTicks = { 'JST-9': '01T18:00', 'XYZ+5': '01T08:00', '': '01T03:00', 'Asia/Kolkata': '01T21:30' };
  for (const [zone, tick] of Object.entries(firstTicks))
    await inTimeZone(zone, () => {
      const queue = scheduled({ cron: '0 3 * * *' });
      queue.pass(24 * HOUR);
      assert.is(ticks(queue), tick, `TZ=${zone}`);
    });
});

test.run();
