// Cron expressions, with the syntax that docs/queue/schedules.md lists. The search for the next tick runs on a broker's
// thread, so its work is bounded, even for an expression that never matches.
//
// This file uses two kinds of time, both in milliseconds since 1970. An "instant" is a real point in time. A "local
// time" is a clock reading in some time zone, encoded as if it were UTC. For example, 09:00 in Berlin is encoded as
// 09:00 UTC.

const SECOND_MS = 1_000;
const MINUTE_MS = 60 * SECOND_MS;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;
const [SUNDAY, SATURDAY] = [0, 6];

const NICKNAMES = new Map([
  ['@YEARLY', '0 0 1 1 *'],
  ['@ANNUALLY', '0 0 1 1 *'],
  ['@MONTHLY', '0 0 1 * *'],
  ['@WEEKLY', '0 0 * * 0'],
  ['@DAILY', '0 0 * * *'],
  ['@MIDNIGHT', '0 0 * * *'],
  ['@HOURLY', '0 * * * *'],
]);

interface Field {
  readonly name: string;
  readonly min: number;
  readonly max: number;
  /** Names that may be used instead of numbers, such as JAN. The first name stands for `min`. */
  readonly names?: readonly string[];
}

const SECOND: Field = { name: 'second', min: 0, max: 59 };
const MINUTE: Field = { name: 'minute', min: 0, max: 59 };
const HOUR: Field = { name: 'hour', min: 0, max: 23 };
const DAY: Field = { name: 'day', min: 1, max: 31 };
const MONTH: Field = {
  name: 'month',
  min: 1,
  max: 12,
  names: 'JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC'.split(' '),
};
const WEEKDAY: Field = {
  name: 'weekday',
  min: 0,
  max: 7,
  names: 'SUN MON TUE WED THU FRI SAT SUN'.split(' '),
};
const YEAR: Field = { name: 'year', min: 0, max: 9_999 };

interface CalendarDay {
  readonly day: number;
  readonly weekday: number;
  /** The number of days in its month. */
  readonly lastDay: number;
}

type Test<T> = (value: T) => boolean;

export class Cron {
  /** Whether the expression's hour field matches all 24 hours. */
  readonly isHourly: boolean;
  readonly #seconds: readonly number[];
  readonly #minutes: readonly number[];
  readonly #hours: readonly number[];
  readonly #isDay: Test<CalendarDay>;
  readonly #months: readonly number[];
  readonly #isYear: Test<number>;
  /**
   * Caches the matching days for each kind of month. There are only 28 kinds, because a month starts on one of seven
   * weekdays and has one of four lengths.
   */
  readonly #daysByKindOfMonth = new Map<number, readonly number[]>();

  /** Throws if the expression is invalid. */
  constructor(expression: string) {
    const text = expression.trim().toUpperCase();
    const fields = (NICKNAMES.get(text) ?? text).split(/\s+/);
    if (fields.length < 5 || fields.length > 7) throw new Error('It must have five, six or seven fields');
    const [second, minute, hour, day, month, weekday, year = '*'] =
      fields.length === 5 ? ['0', ...fields] : fields;
    this.#seconds = parseValues(second, SECOND);
    this.#minutes = parseValues(minute, MINUTE);
    this.#hours = parseValues(hour, HOUR);
    this.isHourly = this.#hours.length === 24;
    this.#isDay = parseDays(day, weekday);
    this.#months = parseValues(month, MONTH);
    this.#isYear = parseList(year, (item) => parseRange(item, YEAR));
  }

  /**
   * Returns the first tick after the instant `after`, or null if there is none.
   *
   * A daylight saving change repeats or skips some local times. An expression that matches all 24 hours fires twice at
   * a repeated time, and does not fire for a skipped time. Any other expression fires once at a repeated time, and
   * makes up for a skipped time at the moment of the change.
   */
  next(after: number, timeZone: string): number | null {
    const { isHourly } = this;
    const near = changeNear(after, timeZone);
    let local = this.#nextLocal(after + (after < near.at ? near.offsetBefore : near.offsetAfter));
    if (near.offsetAfter < near.offsetBefore) {
      const repeatedTo = near.at + near.offsetBefore;
      const isRepeated = local !== null && local < repeatedTo;
      if (isHourly && after < near.at && !isRepeated) local = this.#nextLocal(near.at + near.offsetAfter - 1);
      else if (!isHourly && after >= near.at && isRepeated) local = this.#nextLocal(repeatedTo - 1);
    }
    while (local !== null) {
      const { at, offsetBefore, offsetAfter } = changeNear(local, timeZone);
      if (local - offsetBefore < at && local - offsetBefore > after) return local - offsetBefore;
      if (local - offsetAfter >= at) return local - offsetAfter;
      if (!isHourly) return at;
      local = this.#nextLocal(at + offsetAfter - 1);
    }
    return null;
  }

  #nextLocal(after: number): number | null {
    const today = Math.floor(after / DAY_MS) * DAY_MS;
    const day = this.#firstDayFrom(today);
    const timeMs = day === today ? this.#timeAfter(after - today) : undefined;
    if (timeMs !== undefined) return today + timeMs;
    const later = day === today ? this.#firstDayFrom(today + DAY_MS) : day;
    return later === null ? null : later + (this.#timeAfter(-1) as number);
  }

  /** Returns the first matching time of day after `afterMs`. Both times are in milliseconds since midnight. */
  #timeAfter(afterMs: number): number | undefined {
    for (const hour of this.#hours)
      for (const minute of this.#minutes) {
        const minuteMs = hour * HOUR_MS + minute * MINUTE_MS;
        if (minuteMs + MINUTE_MS <= afterMs) continue;
        const second = this.#seconds.find((each) => minuteMs + each * SECOND_MS > afterMs);
        if (second !== undefined) return minuteMs + second * SECOND_MS;
      }
    return undefined;
  }

  /** Returns the start of the first matching day at or after `from`, which must be a midnight. */
  #firstDayFrom(from: number): number | null {
    const firstYear = new Date(from).getUTCFullYear();
    // There are only 14 different calendars: a year starts on one of seven weekdays, and is a leap year or not. If none
    // of the 14 has a matching day, the search can stop.
    const calendarsWithoutMatch = new Set<number>();
    for (let year = firstYear; year <= YEAR.max && calendarsWithoutMatch.size < 14; year++) {
      if (!this.#isYear(year)) continue;
      const calendar = 7 * daysIn(year, 2) + weekdayOf(Date.UTC(year, 0));
      if (calendarsWithoutMatch.has(calendar)) continue;
      const day = this.#firstDayOfYear(year, from);
      if (day !== undefined) return day;
      if (year > firstYear) calendarsWithoutMatch.add(calendar);
    }
    return null;
  }

  #firstDayOfYear(year: number, from: number): number | undefined {
    for (const month of this.#months) {
      if (Date.UTC(year, month) <= from) continue;
      const start = Date.UTC(year, month - 1);
      for (const day of this.#daysOfMonth(weekdayOf(start), daysIn(year, month))) {
        const midnight = start + (day - 1) * DAY_MS;
        if (midnight >= from) return midnight;
      }
    }
    return undefined;
  }

  #daysOfMonth(firstWeekday: number, lastDay: number): readonly number[] {
    const kind = 7 * lastDay + firstWeekday;
    const known = this.#daysByKindOfMonth.get(kind);
    if (known !== undefined) return known;
    const days: number[] = [];
    for (let day = 1; day <= lastDay; day++)
      if (this.#isDay({ day, weekday: (firstWeekday + day - 1) % 7, lastDay })) days.push(day);
    this.#daysByKindOfMonth.set(kind, days);
    return days;
  }
}

const daysIn = (year: number, month: number): number =>
  (Date.UTC(year, month) - Date.UTC(year, month - 1)) / DAY_MS;
const weekdayOf = (time: number): number => new Date(time).getUTCDay();

// Parsing

function parseList<T>(text: string, parseItem: (item: string) => Test<T>): Test<T> {
  const tests = [...new Set(text.split(','))].map(parseItem);
  return (value) => tests.some((matches) => matches(value));
}

/** Returns the values of a field in ascending order. */
function parseValues(text: string, field: Field): number[] {
  const all = Array.from({ length: field.max - field.min + 1 }, (_, index) => field.min + index);
  return all.filter(parseList(text, (item) => parseRange(item, field)));
}

/** Parses a value, or a range or wildcard with an optional step. */
function parseRange(item: string, field: Field): Test<number> {
  const { name, min, max, names = [] } = field;
  const match = /^(?:(\w+)|(?:[*?]|(\w+)-(\w+))(?:\/(\d+))?)$/.exec(item);
  const [, single, first = single ?? `${min}`, last = single ?? `${max}`, every = '1'] = match ?? [];
  const toNumber = (text: string, index: number): number =>
    /^\d+$/.test(text) ? Number(text) : index === -1 ? Number.NaN : min + index;
  const from = toNumber(first, names.indexOf(first));
  // At the end of a range such as FRI-SUN, Sunday is 7.
  const to = toNumber(last, names.indexOf(last, from - min));
  const step = Number(every);
  if (match === null || !(min <= from && from <= to && to <= max && step >= 1 && step <= max - min + 1))
    throw new Error(
      `'${item}' is not a valid ${name}: use a value from ${min} to ${max}, a range from the lower to the higher, or *. A step such as /5 may follow the last two, and must fit into the field`,
    );
  return (value) => value >= from && value <= to && (value - from) % step === 0;
}

/**
 * Parses the day and weekday fields into one test. If neither field is a wildcard, a date has to match only one of
 * them. If the weekday field starts with `+`, a date has to match both.
 */
function parseDays(days: string, weekdays: string): Test<CalendarDay> {
  const isDay = parseList(days, parseDay);
  const isWeekday = parseList(weekdays.replace(/^\+/, ''), parseWeekday);
  const needsBoth = weekdays.startsWith('+') || [days, weekdays].some((text) => text === '*' || text === '?');
  return (day) => (needsBoth ? isDay(day) && isWeekday(day) : isDay(day) || isWeekday(day));
}

function parseDay(item: string): Test<CalendarDay> {
  if (item === 'L') return ({ day, lastDay }) => day === lastDay;
  if (item === 'LW') return (day) => isNearestWorkday(day, day.lastDay);
  const isNearest = /^\d+W$/.test(item);
  const matches = parseRange(isNearest ? item.slice(0, -1) : item, DAY);
  const target = Number.parseInt(item, 10);
  return isNearest ? (day) => isNearestWorkday(day, target) : ({ day }) => matches(day);
}

/** Whether `day` is the workday (Monday to Friday) that is nearest to the day `target`, within the same month. */
function isNearestWorkday({ day, weekday, lastDay }: CalendarDay, target: number): boolean {
  if (target > lastDay || Math.abs(target - day) > 2) return false;
  const targetWeekday = (weekday + target - day + 7) % 7;
  if (targetWeekday === SATURDAY) return day === (target === 1 ? 3 : target - 1);
  if (targetWeekday === SUNDAY) return day === (target === lastDay ? target - 2 : target + 1);
  return day === target;
}

function parseWeekday(item: string): Test<CalendarDay> {
  const [, range = item, nth] = /^(.+?)(?:#([1-5])|#?L)$/.exec(item) ?? [];
  const matches = parseRange(range, WEEKDAY);
  const isInWeek = ({ day, lastDay }: CalendarDay): boolean =>
    range === item || (nth === undefined ? day + 7 > lastDay : Math.ceil(day / 7) === Number(nth));
  return (day) => (matches(day.weekday) || (day.weekday === SUNDAY && matches(7))) && isInWeek(day);
}

// Time zones

/** A change of a time zone's offset from UTC. */
interface OffsetChange {
  /** The first instant with the new offset. */
  readonly at: number;
  readonly offsetBefore: number;
  readonly offsetAfter: number;
}

/** Finds the change of UTC offset within a day of `time`. If there is no change, the returned offsets are equal. */
function changeNear(time: number, timeZone: string): OffsetChange {
  let [low, high] = [time - DAY_MS, time + DAY_MS];
  const [offsetBefore, offsetAfter] = [offsetAt(low, timeZone), offsetAt(high, timeZone)];
  while (offsetBefore !== offsetAfter && high - low > 1) {
    const middle = Math.floor((low + high) / 2);
    if (offsetAt(middle, timeZone) === offsetBefore) low = middle;
    else high = middle;
  }
  return { at: high, offsetBefore, offsetAfter };
}

/** Caches one DateTimeFormat per time zone, because creating a format takes far longer than using it. */
const formats = new Map<string, Intl.DateTimeFormat>();

function offsetAt(instant: number, timeZone: string): number {
  const format =
    formats.get(timeZone) ?? new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' });
  formats.set(timeZone, format);
  const [, sign, hours = 0, minutes = 0, seconds = 0] =
    /GMT([+-])(\d+):(\d+)(?::(\d+))?/.exec(format.format(instant)) ?? [];
  const offsetMs = Number(hours) * HOUR_MS + Number(minutes) * MINUTE_MS + Number(seconds) * SECOND_MS;
  return sign === '-' ? -offsetMs : offsetMs;
}
