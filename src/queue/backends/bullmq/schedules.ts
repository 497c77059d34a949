// Implements schedules with BullMQ's job schedulers. A tick is a time at which a schedule is due, or the job for it.

import { isDeepStrictEqual } from 'node:util';
import type * as Bull from 'bullmq';
import { show } from '../../../engine/common/errors.ts';
import { epochMs, systemClock } from '../../../engine/platform/clock.ts';
import { Cron } from '../../core/cron.ts';
import { parseJobOptions } from '../../core/job-options.ts';
import type { NewSchedule, Schedule } from '../../core/schedules.ts';
import {
  bodyOf,
  bullTickId,
  fromBullId,
  keyOf,
  optionsOf,
  requireStorable,
  sentAt,
  toBullId,
  toTemplate,
  unsupported,
} from './jobs.ts';
import { isRejection, type Store } from './store.ts';

/** If a cron schedule is due within this time, storing the schedule waits until just after that tick. */
const TICK_MARGIN_MS = 250;

/** Validates a schedule synchronously, and returns the function that stores it. */
export function prepareSchedule(store: Store, schedule: NewSchedule, isJson: boolean): () => Promise<void> {
  const { queue } = store;
  const { name, rule, key, options, value } = schedule;
  const { everyMs: every, cron: pattern, timeZone: tz } = rule;
  if (pattern?.trim().split(/\s+/).length === 7)
    throw unsupported(
      `the cron expression ${show(pattern)}, which has a year`,
      'Send a job with delayMs instead.',
    );
  const body = { sentAt: 0, trace: undefined, value: value === null ? null : Buffer.from(value, 'base64') };
  const job = { key, options: parseJobOptions(options), body };
  requireStorable(store, job);
  const template = toTemplate(store, job, isJson);
  const storeOnce = async (): Promise<void> => {
    // Wait until an imminent tick has passed. BullMQ computes the first tick in this process. If a worker took the job
    // for that tick before our change reached the server, the server would add the job a second time.
    const untilTickMs =
      pattern === undefined ? 0 : (new Cron(pattern).next(epochMs(), tz ?? 'UTC') ?? 0) - epochMs();
    if (untilTickMs > 0 && untilTickMs < TICK_MARGIN_MS)
      await new Promise<void>((resolve) => systemClock.scheduleKeepAlive(untilTickMs + 2, resolve));
    // Tidemark aligns intervals to the Unix epoch. BullMQ would count from now, so it needs a `startDate`.
    const repeat =
      every === undefined
        ? { pattern, tz, tidemark: true }
        : { every, startDate: (Math.floor(epochMs() / every) + 1) * every };
    // Read the job of the next tick first, because updating a scheduler deletes that job, even if it is already due.
    const old = await queue.getJobScheduler(name);
    const tick = await queue.getJob(bullTickId(name, old?.next ?? 0));
    const { data = {}, opts } = old?.template ?? {};
    const before = [old?.pattern, old?.tz, old?.every, data, (opts as typeof template.opts)?.tidemark];
    const after = [pattern, tz, every, template.data ?? {}, template.opts.tidemark];
    if (tick !== undefined && isDeepStrictEqual(before, after)) return;
    await queue.upsertJobScheduler(name, repeat, template);
    // Restore the tick's job only if the iteration count is unchanged. Otherwise a worker took the job meanwhile, and
    // the job may be missing because it has finished.
    if ((await queue.getJobScheduler(name))?.iterationCount === old?.iterationCount)
      await keepIfDeleted(queue, tick, opts);
  };
  // BullMQ rejects the update if a worker has just taken the job of the first tick. A retry starts at a later tick.
  return () =>
    storeOnce()
      .catch((error) => (isRejection(error) ? storeOnce() : Promise.reject(error)))
      .catch((error) => Promise.reject(store.convert(error)));
}

export async function removeSchedule(queue: Bull.Queue, name: string): Promise<boolean> {
  const old = await queue.getJobScheduler(name);
  const tick = await queue.getJob(bullTickId(name, old?.next ?? 0));
  // The result of this call differs between Redis and PostgreSQL, so it is not used.
  await queue.removeJobScheduler(name);
  await keepIfDeleted(queue, tick, old?.template?.opts);
  return old !== undefined;
}

/** Adds a tick's job again as an ordinary job, if it was already due when a change of its scheduler deleted it. */
async function keepIfDeleted(
  queue: Bull.Queue,
  tick: Bull.Job | undefined,
  opts: Bull.JobsOptions | undefined,
): Promise<void> {
  if (tick === undefined || tick.attemptsStarted > 0 || sentAt(tick) > epochMs()) return;
  if ((await queue.getJob(tick.id as string)) !== undefined) return;
  const jobId = toBullId(fromBullId(tick.id as string));
  await queue.add(tick.name, tick.data, { ...opts, jobId, timestamp: sentAt(tick) });
}

export async function listSchedules(queue: Bull.Queue): Promise<Schedule[]> {
  const all = await queue.getJobSchedulers();
  const repeatable = await Promise.all(all.map((scheduler) => isRepeatableJob(queue, scheduler)));
  return all
    .map(({ key, name, every, pattern = '', tz, next, template, limit, startDate = 0, endDate }, at) => {
      const job = { name, data: template?.data ?? {}, opts: template?.opts ?? {} };
      const isBounded = (limit ?? endDate) !== undefined || startDate > epochMs() + (every ?? 0);
      return {
        name: key,
        rule: every === undefined ? { cron: pattern, timeZone: tz } : { everyMs: every },
        key: keyOf(job),
        options: optionsOf(job).text,
        value: bodyOf(job).value?.toString('base64') ?? null,
        nextAt: next ?? null,
        ...(isBounded && { isBounded }),
        ...(repeatable[at] && { isRepeatableJob: true }),
      };
    })
    .sort((one, other) => (one.name < other.name ? -1 : 1));
}

/**
 * Whether a scheduler is really a repeatable job of BullMQ 5, whose value, options and limit are stored in the job of
 * its next tick instead of a template.
 */
async function isRepeatableJob(queue: Bull.Queue, scheduler: Bull.JobSchedulerJson): Promise<boolean> {
  const { key, name, next = 0, template, iterationCount, limit } = scheduler;
  if (template?.opts !== undefined) return false;
  if (template === undefined && iterationCount === undefined) return true;
  // After its first run, a repeatable job can have an iteration count and a template, like a scheduler. Treat it as a
  // scheduler if the value, options and limit of its next job match what the scheduler stores.
  const tick = await queue.getJob(bullTickId(key, next));
  if (tick === undefined) return false;
  const { repeat } = tick.opts as { repeat?: { limit?: number } };
  const textOf = (opts: Bull.JobsOptions): string => optionsOf({ name, data: {}, opts }).text;
  return !isDeepStrictEqual(
    [tick.data ?? {}, textOf(tick.opts), repeat?.limit],
    [template?.data ?? {}, textOf({}), limit],
  );
}
