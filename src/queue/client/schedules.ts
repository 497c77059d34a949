import type { Cron } from 'croner';
import type { Session } from '../../engine/client/session.ts';
import {
  messageOfThrown,
  requireInteger,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import { packageModule } from '../../engine/common/package-files.ts';
import type { RecordInput, SendOptions } from '../../engine/common/types.ts';
import {
  later,
  msBetween,
  SteadyClock,
  sinceEpochMs,
  type WallTime,
  wallTime,
} from '../../engine/common/wall-time.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { JobOutcome, JobState } from '../protocol/queues.ts';
import { isSameJob } from './job-record.ts';
import type { JobBrowser, ListedJob } from './listing.ts';
import type { ScheduleOptions, ScheduleRule } from './types.ts';

/** Headers with the name of a job's schedule, and with the time for which the job was sent. */
const SCHEDULE_HEADER = 'tidemark-schedule';
const DUE_HEADER = 'tidemark-due';
const MIN_INTERVAL_MS = 1_000;
/** The largest value of a timer. Later times take several. */
const MAX_TIMER_MS = 2 ** 31 - 1;
/** How often to check whether the wall clock was set. */
const CLOCK_CHECK_INTERVAL_MS = 1_000;
/** A schedule may be late by this much because the wall clock was set. */
const MAX_CLOCK_DRIFT_MS = 500;
const RETRY_MS = 5_000;
/** How late another process may send the job. */
const MAX_LATE_MS = 300_000;
/** A job that is due so soon may begin while this process examines it. */
const IMMINENT_MS = 2_000;

export interface SchedulesHost {
  /** Held while there are schedules, so that their process does not end. */
  readonly session: Pick<Session, 'hold' | 'release' | 'claim'>;
  readonly queue: string;
  readonly listing: JobBrowser;
  /** Sends a job with these headers in addition. */
  send(value: unknown, options: SendOptions, headers: Readonly<Record<string, string>>): Promise<unknown>;
  encode(value: unknown, options: ScheduleOptions): RecordInput;
}

interface Schedule {
  readonly name: string;
  readonly value: unknown;
  readonly options: ScheduleOptions;
  /** The first time after the given one. Undefined if there is none. */
  next(after: WallTime): WallTime | undefined;
  cancelTimer(): void;
  freeName?(): void;
  /** Set once the next job is being sent. */
  following?: Promise<void>;
}

/**
 * Sends jobs again and again. The next job of each schedule is stored ahead, as a delayed one, so it comes
 * even if no process runs at the time before. When it is due, each process with the schedule sends the one
 * after it, and the leader drops repetitions.
 */
export class Schedules {
  readonly #host: SchedulesHost;
  readonly #clock: Clock;
  readonly #steadyClock: SteadyClock;
  /** How far the wall clock was set since the jobs were stored. */
  #offMs = 0;
  #endTicks: () => void = () => undefined;
  readonly #schedules = new Map<string, Schedule>();

  constructor(host: SchedulesHost, clock: Clock = systemClock) {
    this.#host = host;
    this.#clock = clock;
    this.#steadyClock = new SteadyClock(clock);
  }

  /** Resolves when the next job is stored, and no other one of the same name. */
  async set(name: string, rule: ScheduleRule, value: unknown, options: ScheduleOptions): Promise<void> {
    requireName(name);
    const schedule: Schedule = { name, value, options, next: nextOf(rule), cancelTimer: () => undefined };
    const due = schedule.next(this.#clock.wallClock());
    if (due === undefined)
      throw new TidemarkError('INVALID_ARGUMENT', `The schedule '${name}' has no time in the future.`);
    const content = JSON.stringify([rule, this.#host.encode(value, options)]);
    this.#stop(name);
    if (this.#schedules.size === 0) {
      this.#steadyClock.tick();
      this.#endTicks = this.#clock.every(CLOCK_CHECK_INTERVAL_MS, () => this.#tick());
    }
    this.#schedules.set(name, schedule);
    // Another object of this queue may have an older form of it, such as that of a module that was reloaded since.
    const { session, queue } = this.#host;
    schedule.freeName = session.claim(`schedule ${queue} ${name}`, () => this.#stop(name), content);
    this.#host.session.hold();
    try {
      await this.#store(schedule, due);
    } catch (error) {
      this.#end(schedule);
      throw error;
    }
    this.#wait(schedule, due);
  }

  /** Deletes the next job. Resolves to whether there was such a schedule. */
  async remove(name: string): Promise<boolean> {
    requireName(name);
    const own = this.#schedules.get(name);
    this.#stop(name);
    // It may be sending the next job just now.
    await own?.following;
    return (await this.#drop(await this.#find(name))) > 0 || own !== undefined;
  }

  close(): void {
    for (const name of [...this.#schedules.keys()]) this.#stop(name);
  }

  #stop(name: string): void {
    this.#schedules.get(name)?.cancelTimer();
    this.#schedules.get(name)?.freeName?.();
    if (this.#schedules.delete(name)) this.#host.session.release();
    if (this.#schedules.size === 0) this.#endTicks();
  }

  /** Ends the schedule: this process has nothing more to do for it. */
  #end(schedule: Schedule): void {
    if (this.#schedules.get(schedule.name) === schedule) this.#stop(schedule.name);
  }

  async #store(schedule: Schedule, due: WallTime): Promise<void> {
    // If the job was promoted and has begun already, the leader drops this one.
    if (!(await this.#keepOne(schedule, due))) await this.#send(schedule, due);
  }

  /** Waits until the job is due, and sends the next one. */
  #wait(schedule: Schedule, due: WallTime): void {
    if (this.#schedules.get(schedule.name) !== schedule) return;
    const delayMs = Math.min(MAX_TIMER_MS, Math.max(0, msBetween(this.#clock.wallClock(), due)));
    schedule.cancelTimer = this.#clock.schedule(delayMs, () => {
      if (this.#clock.wallClock() < due) this.#wait(schedule, due);
      else schedule.following = this.#follow(schedule, due);
    });
  }

  /** Sends the next job. Leaves out times that have passed meanwhile. */
  async #follow(schedule: Schedule, due: WallTime): Promise<void> {
    const now = this.#clock.wallClock();
    const next = schedule.next(now < due ? due : now);
    if (next === undefined) {
      this.#end(schedule);
      return;
    }
    try {
      await this.#send(schedule, next);
      this.#wait(schedule, next);
    } catch {
      // The queue has warned, or is closing. Otherwise it is tried again.
      this.#wait(schedule, later(this.#clock.wallClock(), RETRY_MS));
    }
  }

  /**
   * Corrects the next jobs if the wall clock was set. They are stored with a delay, which would end at the
   * wrong time.
   */
  #tick(): void {
    this.#offMs += this.#steadyClock.tick();
    if (Math.abs(this.#offMs) < MAX_CLOCK_DRIFT_MS) return;
    this.#offMs = 0;
    for (const schedule of this.#schedules.values()) {
      schedule.cancelTimer();
      schedule.following = this.#align(schedule, schedule.following);
    }
  }

  async #align(schedule: Schedule, following: Promise<void> | undefined): Promise<void> {
    await following;
    schedule.cancelTimer();
    const next = schedule.next(this.#clock.wallClock());
    if (next === undefined || this.#schedules.get(schedule.name) !== schedule) return;
    try {
      await this.#store(schedule, next);
      for (const job of await this.#find(schedule.name)) {
        // A job that has failed waits for its next attempt.
        if (job.attempt > 0) continue;
        const delayMs = Math.max(0, msBetween(this.#clock.wallClock(), dueOf(job.record)));
        await this.#host.listing.settle([job], JobOutcome.RESCHEDULE, { delayMs });
      }
      this.#wait(schedule, next);
    } catch {
      this.#wait(schedule, later(this.#clock.wallClock(), RETRY_MS));
    }
  }

  /** Sends the job for a time. There is only one for each time, until that has passed. */
  #send({ name, value, options: ofJob }: Schedule, due: WallTime): Promise<unknown> {
    const delayMs = Math.max(0, msBetween(this.#clock.wallClock(), due));
    const dueMs = sinceEpochMs(due);
    const options = { ...ofJob, delayMs, dedupeId: `${name}@${dueMs}`, dedupeMs: delayMs + MAX_LATE_MS };
    return this.#host.send(value, options, { [SCHEDULE_HEADER]: name, [DUE_HEADER]: String(dueMs) });
  }

  /**
   * Drops the next jobs of this name, except for the first one with the right time, value and options.
   * Returns whether there is one.
   */
  async #keepOne({ name, value, options }: Schedule, due: WallTime): Promise<boolean> {
    const wanted = this.#host.encode(value, options);
    const jobs = await this.#find(name);
    const kept = jobs.find(({ record }) => dueOf(record) === due && isSameJob(record, wanted));
    const imminent = later(this.#clock.wallClock(), IMMINENT_MS);
    const isOutdated = (job: ListedJob): boolean => job !== kept && dueOf(job.record) > imminent;
    await this.#drop(jobs.filter(isOutdated));
    return kept !== undefined;
  }

  async #find(name: string): Promise<ListedJob[]> {
    const found: ListedJob[] = [];
    for await (const page of this.#host.listing.pages(JobState.DELAYED))
      found.push(...page.filter(({ record }) => headerOf(record, SCHEDULE_HEADER) === name));
    return found;
  }

  #drop(jobs: readonly ListedJob[]): Promise<number> {
    return this.#host.listing.settle(jobs, JobOutcome.REMOVE);
  }
}

function headerOf({ headers }: ListedJob['record'], name: string): string | undefined {
  return headers.find(([each]) => each === name)?.[1]?.toString();
}

function dueOf(record: ListedJob['record']): WallTime {
  return wallTime(Number(headerOf(record, DUE_HEADER)));
}

function requireName(name: unknown): void {
  if (typeof name === 'string' && name !== '') return;
  throw new TidemarkError('INVALID_ARGUMENT', `The name of a schedule must be a text; got ${show(name)}.`);
}

function nextOf(rule: ScheduleRule): Schedule['next'] {
  requireOptions('a schedule', rule, ['everyMs', 'cron', 'timeZone'], {
    every: 'Use everyMs.',
    pattern: "Use cron, such as { cron: '0 3 * * *' }.",
    tz: 'Use timeZone.',
  });
  const { everyMs, cron, timeZone } = rule;
  if ((everyMs === undefined) === (cron === undefined)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      "A schedule needs either everyMs or cron, one and not both, such as { everyMs: 60000 } or { cron: '0 3 * * *', timeZone: 'Europe/Berlin' }.",
    );
  }
  if (everyMs !== undefined) {
    requireInteger('everyMs', everyMs, MIN_INTERVAL_MS);
    // Rounds up to a multiple of the interval, so that all processes mean the same times.
    return (after) => wallTime((Math.floor(sinceEpochMs(after) / everyMs) + 1) * everyMs);
  }
  const times = cronOf(cron, timeZone);
  return (after) => {
    const next = times.nextRun(new Date(sinceEpochMs(after)));
    return next === null ? undefined : wallTime(next.getTime());
  };
}

function cronOf(pattern: unknown, timeZone: unknown): Cron {
  const { Cron } = packageModule('croner') as typeof import('croner');
  const timezone = timeZone === undefined ? {} : { timezone: checkTimeZone(timeZone) };
  try {
    return new Cron(pattern as string, { paused: true, ...timezone });
  } catch (cause) {
    const reason = messageOfThrown(cause);
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `cron must be a pattern such as '0 3 * * *', for three o'clock each night; got ${show(pattern)}. ${reason.replace(/\.?$/, '.')}`,
      { cause },
    );
  }
}

function checkTimeZone(timeZone: unknown): string {
  try {
    return new Intl.DateTimeFormat('en', { timeZone: timeZone as string }).resolvedOptions().timeZone;
  } catch {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `timeZone must be the name of a time zone, such as 'Europe/Berlin'; got ${show(timeZone)}.`,
    );
  }
}
