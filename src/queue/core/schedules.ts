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
/** If the wall clock is set back by less than this, a cron rule for certain hours does not repeat its ticks. */
const MAX_CLOCK_CORRECTION_MS = 3 * 3_600_000;

/** When a schedule sends its jobs. */
export type ScheduleRule =
  | {
      /** The interval. It is counted from 1970, so hourly jobs come on the hour. */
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
  /** The `text` of its jobs' options. */
  readonly options: string;
  /** The value of its jobs, in base64. */
  readonly value: string | null;
}

export interface Schedule extends NewSchedule {
  /** The next tick. Null if a cron expression has no more, or if the schedule has failed. */
  readonly nextAt: number | null;
  /** When `nextAt` was computed. It stays right unless the wall clock is set back to before this time. */
  readonly since?: number;
  /** Whether it has an end or a later start, which only a scheduler of BullMQ can. */
  readonly isBounded?: boolean;
  /** Whether it is a repeatable job of BullMQ 5. `value` and `options` may then differ from those of its jobs. */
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

  /** A schedule whose rule stays the same keeps its next tick, even if that is overdue. */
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

  /** Returns a schedule that is due, and moves it on. All ticks that it has missed count as one. */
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

  /** Call this when the wall clock may have been set back, so that no schedule pauses until it has caught up. */
  *realign(now: number): Task {
    for (const schedule of [...this.#byName.values()]) {
      const { rule, nextAt, since = Number.POSITIVE_INFINITY } = schedule;
      if (nextAt === null || since <= now) continue;
      const first = this.#nextTick(schedule, now);
      // An interval or a rule for every hour may skip one tick, so that a small correction repeats none.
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

  /** A stored rule can become invalid, for example if another version of Node.js lacks its time zone. */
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

/** `otherBytes` is the size of the queue's other schedules. */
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

function checkTimeZone(timeZone: string | undefined): string {
  try {
    return new Intl.DateTimeFormat('en', { timeZone }).resolvedOptions().timeZone ?? 'UTC';
  } catch {
    throw argumentError("timeZone must be the name of a time zone, such as 'Europe/Berlin'", timeZone);
  }
}

export function nextTick({ everyMs, cron, timeZone }: ScheduleRule, after: number): number | null {
  if (everyMs !== undefined) return (Math.floor(after / everyMs) + 1) * everyMs;
  return new Cron(cron).next(after, timeZone ?? 'UTC');
}
