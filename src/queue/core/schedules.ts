// Schedules follow the wall clock, so the times in this file are milliseconds since 1970.

import {
  argumentError,
  messageOfThrown,
  requireInteger,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import {
  MAX_JOB_DELAY_MS,
  MAX_JOB_VALUE_BYTES,
  MAX_SCHEDULE_BYTES,
  MAX_SCHEDULE_NAME_BYTES,
} from '../limits.ts';
import { Cron } from './cron.ts';
import type { Journal } from './job.ts';
import { parseJobOptions, requireName } from './job-options.ts';
import { SortedSet } from './sorted-set.ts';
import { compareText, type Task } from './task.ts';

const MIN_INTERVAL_MS = 100;
const MAX_CRON_LENGTH = 500;
/**
 * If the wall clock is set back by less than this, a cron rule with specific hours, such as '0 3 * * *', does not fire
 * again for the times that repeat.
 */
const MAX_CLOCK_CORRECTION_MS = 3 * 3_600_000;

/** When a schedule sends its jobs. */
export type ScheduleRule =
  | {
      /**
       * The interval between jobs. Ticks are multiples of it since 1970, so an hourly job is sent on the hour (UTC).
       */
      readonly everyMs: number;
      readonly cron?: undefined;
      readonly timeZone?: undefined;
    }
  | {
      /** Minute, hour, day, month and weekday, such as '0 3 * * *'. A sixth field in front is for seconds. */
      readonly cron: string;
      /** A name such as 'Europe/Berlin'. Default: the time zone of the process that sets the schedule. */
      readonly timeZone?: string;
      readonly everyMs?: undefined;
    };

export interface NewSchedule {
  readonly name: string;
  readonly rule: ScheduleRule;
  readonly key: string | undefined;
  /** The options of the jobs that the schedule sends, encoded as in `JobOptions.text`. */
  readonly options: string;
  /** The value of the jobs that the schedule sends, in base64. */
  readonly value: string | null;
}

export interface Schedule extends NewSchedule {
  /**
   * The time of the next tick. Null if the cron expression never matches again, or the schedule cannot be evaluated.
   */
  readonly nextAt: number | null;
  /**
   * When `nextAt` was computed. If the wall clock is set back to before this time, `nextAt` has to be checked again.
   */
  readonly since?: number;
  /** Whether this is a BullMQ job scheduler with a `limit`, an `endDate` or a future `startDate`. */
  readonly isBounded?: boolean;
  /**
   * Whether this is a repeatable job of BullMQ 5. If so, `value` and `options` may not match the jobs that it sends.
   */
  readonly isRepeatableJob?: boolean;
}

/** The schedules of a queue, in the order of their next ticks. */
export class Schedules {
  readonly #journal: Journal;
  readonly #warn: (message: string) => void;
  readonly #byName = new Map<string, Schedule>();
  readonly #byTime = new SortedSet<Schedule>(
    (one, other) => tickOf(one) - tickOf(other) || compareText(one.name, other.name),
  );
  #bytes = 0;

  constructor(journal: Journal, warn: (message: string) => void) {
    this.#journal = journal;
    this.#warn = warn;
  }

  get nextAt(): number {
    return this.#byTime.first?.nextAt ?? Number.POSITIVE_INFINITY;
  }

  values(): Iterable<Schedule> {
    return this.#byName.values();
  }

  /** Adds or replaces a schedule. If the rule is unchanged, the schedule keeps its next tick, even an overdue tick. */
  set(input: NewSchedule, now: number): void {
    const before = this.#byName.get(input.name);
    const schedule = checkSchedule(input, this.#bytes - (before ? bytesOf(before) : 0));
    const isSameRule = JSON.stringify(before?.rule) === JSON.stringify(schedule.rule);
    const { nextAt, since } =
      isSameRule && before?.nextAt ? before : { nextAt: nextTick(schedule.rule, now), since: now };
    this.#store({ ...schedule, nextAt, since });
  }

  delete(name: string): boolean {
    if (!this.#forget(name)) return false;
    this.#journal.put(`schedule ${name}`, undefined);
    return true;
  }

  /**
   * Returns a schedule that is due, if any, and advances the stored schedule to its first tick after `now`. So a
   * schedule that has missed several ticks fires only once.
   */
  takeDue(now: number): Schedule | undefined {
    const schedule = this.#byTime.first;
    if (schedule === undefined || tickOf(schedule) > now) return undefined;
    try {
      // Another version of Tidemark may have stored options that this one does not know.
      parseJobOptions(schedule.options);
    } catch (error) {
      this.#warnStopped(schedule, error);
      this.#store({ ...schedule, nextAt: null });
      return undefined;
    }
    this.#store({ ...schedule, nextAt: this.#nextTick(schedule, now), since: now });
    return schedule;
  }

  /**
   * Recomputes the next ticks. Call this if the wall clock may have been set back. Otherwise schedules would send
   * nothing until the clock had caught up.
   */
  *realign(now: number): Task {
    for (const schedule of [...this.#byName.values()]) {
      const { rule, nextAt, since = Number.POSITIVE_INFINITY } = schedule;
      if (nextAt === null || since <= now) continue;
      const first = this.#nextTick(schedule, now);
      // A small clock correction must not repeat a tick. So an interval, or a cron rule for all 24 hours, keeps its
      // planned tick if that skips at most one tick. For other rules, the size of the correction decides.
      const keepsTick =
        first !== null &&
        (rule.cron === undefined || new Cron(rule.cron).isHourly
          ? (nextTick(rule, first) ?? nextAt) >= nextAt
          : since - now < MAX_CLOCK_CORRECTION_MS);
      if (!keepsTick) this.#store({ ...schedule, nextAt: first, since: now });
      yield;
    }
  }

  restore(schedule: Schedule): void {
    this.#byName.set(schedule.name, schedule);
    this.#byTime.add(schedule);
    this.#bytes += bytesOf(schedule);
  }

  /**
   * Returns a schedule's next tick. If its stored rule has become invalid, warns and returns null. That can happen if
   * this version of Node.js does not know the rule's time zone.
   */
  #nextTick(schedule: Schedule, after: number): number | null {
    try {
      return nextTick(schedule.rule, after);
    } catch (error) {
      this.#warnStopped(schedule, error);
      return null;
    }
  }

  #warnStopped({ name }: Schedule, error: unknown): void {
    this.#warn(
      `The schedule ${show(name)} has stopped, because it cannot be evaluated (${messageOfThrown(error)}). Set it again.`,
    );
  }

  #store(schedule: Schedule): void {
    this.#forget(schedule.name);
    this.restore(schedule);
    this.#journal.put(`schedule ${schedule.name}`, schedule);
  }

  #forget(name: string): boolean {
    const schedule = this.#byName.get(name);
    if (schedule === undefined) return false;
    this.#byTime.delete(schedule);
    this.#bytes -= bytesOf(schedule);
    return this.#byName.delete(name);
  }
}

/** Validates and normalizes a schedule. `otherBytes` is the total size of the queue's other schedules. */
export function checkSchedule(
  { name, rule, key, options, value }: NewSchedule,
  otherBytes: number,
): NewSchedule {
  const schedule = {
    name: requireName('The name of a schedule', name, MAX_SCHEDULE_NAME_BYTES),
    rule: checkRule(rule),
    key: key === undefined ? undefined : requireName('key', key),
    options: parseJobOptions(options).text,
    value: checkValue(value),
  };
  if (otherBytes + bytesOf(schedule) <= MAX_SCHEDULE_BYTES) return schedule;
  const message = `The schedules of a queue may take at most ${MAX_SCHEDULE_BYTES} bytes. Remove some, or use smaller values.`;
  throw new TidemarkError('MESSAGE_TOO_LARGE', message);
}

/** Returns the id of the job that a schedule sends at a tick. */
export function tickId(name: string, time: number): string {
  return `${name}@${new Date(time).toISOString()}`;
}

/** The inverse of tickId(). Returns undefined for other ids. */
export function parseTickId(id: string): { name: string; time: number } | undefined {
  const [, name, time] = /^(.+)@(\d{4}-[\d-]{5}T[\d:.]{12}Z)$/s.exec(id) ?? [];
  return name === undefined ? undefined : { name, time: Date.parse(time) };
}

function tickOf({ nextAt }: Schedule): number {
  return nextAt ?? Number.MAX_SAFE_INTEGER;
}

/** Estimates the memory of a schedule. */
export function bytesOf({ value }: NewSchedule): number {
  return 2_000 + (value?.length ?? 0);
}

/** Returns the rule with an explicit time zone. Throws if it is invalid, or has no tick after `now`. */
export function checkRule(rule: ScheduleRule, now = 0): ScheduleRule {
  requireOptions('a schedule', rule, ['everyMs', 'cron', 'timeZone'], {
    every: 'Use everyMs.',
    pattern: "Use cron, such as { cron: '0 3 * * *' }.",
    tz: 'Use timeZone.',
  });
  const { everyMs, cron, timeZone } = rule;
  if (everyMs !== undefined && (cron ?? timeZone) === undefined)
    return { everyMs: requireInteger('everyMs', everyMs, MIN_INTERVAL_MS, MAX_JOB_DELAY_MS) };
  if (everyMs !== undefined && cron === undefined)
    throw argumentError('timeZone applies only to cron, so leave it out with everyMs', timeZone);
  if (everyMs !== undefined || cron === undefined)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      "A schedule needs either everyMs or cron, such as { everyMs: 60000 } or { cron: '0 3 * * *', timeZone: 'Europe/Berlin' }.",
    );
  const checked = { cron, timeZone: checkTimeZone(timeZone) };
  try {
    if (requireName('It', cron, MAX_CRON_LENGTH) && nextTick(checked, now) === null)
      throw new Error('It matches no future date');
  } catch (cause) {
    const reason = messageOfThrown(cause).replace(/\.?$/, '.');
    const message = `cron must be an expression such as '0 3 * * *', for three o'clock each night; got ${show(cron)}. ${reason}`;
    throw new TidemarkError('INVALID_ARGUMENT', message, { cause });
  }
  return checked;
}

function checkValue(value: unknown): string | null {
  if (value === null) return null;
  const isBase64 = typeof value === 'string' && !/[^\w+/=]/.test(value);
  if (isBase64 && Buffer.byteLength(value, 'base64') <= MAX_JOB_VALUE_BYTES) return value;
  throw argumentError(
    `The value of a schedule must be at most ${MAX_JOB_VALUE_BYTES} bytes in base64`,
    value,
  );
}

/** With a TZ such as 'JST-9', ':/etc/localtime' or '', Node.js has no valid name for its zone, only a fixed offset. */
function localTimeZone(): string {
  const { timeZone } = new Intl.DateTimeFormat('en').resolvedOptions();
  if (timeZone !== undefined && !/Unknown|:/.test(timeZone)) return timeZone;
  const hoursWest = new Date(0).getTimezoneOffset() / 60;
  return hoursWest === 0 ? 'UTC' : `Etc/GMT${hoursWest > 0 ? '+' : ''}${hoursWest}`;
}

function checkTimeZone(timeZone: string | undefined): string {
  try {
    const options = { timeZone: timeZone === undefined ? localTimeZone() : timeZone };
    return new Intl.DateTimeFormat('en', options).resolvedOptions().timeZone;
  } catch {
    const reason = timeZone === undefined ? 'The local time zone (TZ) has no name, so ' : '';
    throw argumentError(
      `${reason}timeZone must be the name of a time zone, such as 'Europe/Berlin'`,
      timeZone,
    );
  }
}

export function nextTick({ everyMs, cron, timeZone }: ScheduleRule, after: number): number | null {
  if (everyMs !== undefined) return (Math.floor(after / everyMs) + 1) * everyMs;
  return new Cron(cron).next(after, timeZone ?? 'UTC');
}
