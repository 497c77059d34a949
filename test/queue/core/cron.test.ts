import { Cron as Croner } from 'croner';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cron } from '../../../src/queue/core/cron.ts';
import * as fc from '../../tools/fast-check.ts';
import { isQuick } from '../../tools/quick.ts';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;

function ticks(expression: string, timeZone: string, from: string, count: number): (string | null)[] {
  const cron = new Cron(expression);
  let tick: number | null = Date.parse(from);
  return Array.from({ length: count }, () => {
    tick = tick && cron.next(tick, timeZone);
    return tick === null ? null : new Date(tick).toISOString().slice(0, 16);
  });
}

function field(min: number, max: number, ...special: string[]) {
  const value = fc.integer({ min, max });
  const step = fc.integer({ min: 1, max: max - min });
  const range = fc.tuple(value, value).map((ends) => ends.sort((one, other) => one - other).join('-'));
  const item = fc.oneof(
    value.map(String),
    range,
    fc.tuple(range, step).map((parts) => parts.join('/')),
  );
  return fc.oneof(
    fc.constant('*'),
    fc.constantFrom('*', ...special),
    step.map((every) => `*/${every}`),
    fc.array(item, { minLength: 1, maxLength: 3 }).map(String),
  );
}

test('the next tick is that of croner, in time zones without summer time', () => {
  const expressions = fc
    .tuple(
      field(0, 59),
      field(0, 59),
      field(0, 23),
      field(1, 31, '?', 'L', 'LW', '1W', '15W', '28W', 'L,15'),
      field(1, 12, 'FEB', 'mar-Oct'),
      field(0, 7, '?', 'SUN', 'FRI-SUN', 'SUN-TUE', '5L', 'MON#L', '7#1', '1-5#2', '+FRI'),
    )
    .map((fields) => fields.join(' '));
  const zones = fc.constantFrom('UTC', 'Asia/Kathmandu', 'Pacific/Kiritimati', 'Pacific/Honolulu');
  const times = fc.integer({ min: Date.UTC(2020, 0), max: Date.UTC(2110, 0) });
  fc.assert(
    fc.property(expressions, zones, times, (expression, timezone, after) => {
      const expected = new Croner(expression, { timezone }).nextRun(new Date(after));
      assert.is(new Cron(expression).next(after, timezone), expected?.getTime() ?? null);
    }),
    { numRuns: isQuick ? 200 : 1_000 },
  );
});

test('around a change of the clocks, the ticks are those of a clock that is read every minute', () => {
  const changes = [
    ['Europe/Berlin', '2027-03-28T01:00Z'],
    ['Europe/Berlin', '2027-10-31T01:00Z'],
    ['America/Havana', '2021-03-14T05:00Z'],
    ['America/Sao_Paulo', '2018-02-18T02:00Z'],
    ['Australia/Lord_Howe', '2021-04-03T15:00Z'],
    ['Australia/Lord_Howe', '2021-10-02T15:30Z'],
    ['Pacific/Apia', '2011-12-30T10:00Z'],
  ];
  for (const [timeZone, change] of changes) {
    const format = new Intl.DateTimeFormat('sv', { timeZone, dateStyle: 'short', timeStyle: 'short' });
    const instants = Array.from({ length: 360 }, (_, n) => Date.parse(change) - 3 * HOUR + n * MINUTE);
    const shown = instants.map((instant) => Date.parse(`${format.format(instant)}Z`));
    for (const hour of ['*', 0, 1, 2, 3, 23])
      for (const minute of [0, 15, 45]) {
        const matches = (local: number): boolean =>
          (local / MINUTE) % 60 === minute && (hour === '*' || new Date(local).getUTCHours() === hour);
        let latest = shown[0];
        const expected = instants.filter((_, index) => {
          if (hour === '*') return matches(shown[index]);
          let isDue = false;
          for (; latest < shown[index]; latest += MINUTE) isDue ||= matches(latest + MINUTE);
          return isDue;
        });
        const cron = new Cron(`${minute} ${hour} * * *`);
        for (const after of instants.filter((_, index) => index % 15 === 0)) {
          const tick = cron.next(after, timeZone) as number;
          assert.is(
            tick > (instants.at(-1) as number) ? undefined : tick,
            expected.find((instant) => instant > after),
            `${minute} ${hour} in ${timeZone} after ${new Date(after).toISOString()}`,
          );
        }
      }
  }
});

test('an expression that matches only the hour that summer time skips fires once at each change', () => {
  assert.equal(ticks('* * 2 * 3 0#L', 'Europe/Berlin', '2027-01-01T00:00Z', 2), [
    '2027-03-28T01:00',
    '2028-03-26T01:00',
  ]);
});

test('rare days, years and nicknames are found', () => {
  const from = '2090-01-01T00:00Z';
  assert.equal(ticks('0 0 29 2 +SUN', 'UTC', from, 1), ['2128-02-29T00:00']);
  assert.equal(ticks('0 0 0 1 1 * 2099,9000', 'UTC', from, 3), [
    '2099-01-01T00:00',
    '9000-01-01T00:00',
    null,
  ]);
  assert.equal(ticks('0 0 31W * *', 'UTC', '2027-01-01T00:00Z', 2), ['2027-01-29T00:00', '2027-03-31T00:00']);
  assert.equal(ticks('0 0 * * 5L', 'UTC', '2027-12-01T00:00Z', 1), ['2027-12-31T00:00']);
  assert.equal(ticks(' @Weekly ', 'UTC', '2027-01-01T00:00Z', 1), ['2027-01-03T00:00']);
});

test('the search for an expression that never matches does not visit every month', () => {
  const expressions = [
    '* * * 30 2 *',
    '* * * 1 * +1#2',
    '* * * 30 2 * */4',
    `* * * ${'1W,'.repeat(150)}1 * +1#2`,
  ];
  const { UTC } = Date;
  for (const expression of expressions) {
    let dates = 0;
    Date.UTC = (...fields: Parameters<typeof UTC>) => {
      dates++;
      return UTC(...fields);
    };
    try {
      assert.is(new Cron(expression).next(0, 'Europe/Berlin'), null);
    } finally {
      Date.UTC = UTC;
    }
    // Every fourth year gives fewer than 14 calendars, so that search goes on to the year 9999.
    assert.ok(dates < (expression.endsWith('*/4') ? 7_000 : 1_000), `${expression}: ${dates} dates`);
  }
});

test('an invalid expression is rejected', () => {
  const minutes = ['60', '-1', '5-1', '*/0', '*/61', '5/15', '1,', '1.5', '1e1', 'JAN', 'L'];
  const days = ['0 * *', '32W * *', '1-5W * *', '* 13 *', '* * 8', '* * L', '* * 1#6', '* * MONDAY'];
  for (const expression of [
    ...['', '* * * *', '* * * * * * * *', '@reboot'],
    ...minutes.map((minute) => `${minute} * * * *`),
    ...days.map((day) => `0 0 ${day}`),
  ])
    assert.throws(() => new Cron(expression), Error, expression);
});

test.run();
