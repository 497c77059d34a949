// Adds and removes jobs for `queues move`. BullMQ cannot add a job that already has attempts, errors or steps, so such
// a job is copied in two stages:
//
// - `park` adds the copy with a very long delay, so that no worker takes it, and stores its steps and signals.
// - `adopt` then sets the copy's attempts, state and priority atomically.
//
// A parked copy has no priority, which marks it as incomplete. If the move is interrupted, the next move replaces it.

import type * as Bull from 'bullmq';
import { epochMs } from '../../../engine/platform/clock.ts';
import { reservedId, restoredJob, type StoredJob } from '../../client/backend.ts';
import { isEvent } from '../../core/job.ts';
import { parseCursor } from './indexes.ts';
import {
  isIncomplete,
  refOf,
  requireStorable,
  sentAt,
  toBullError,
  toBullId,
  toBullJob,
  toBullPriority,
} from './jobs.ts';
import { DUE_OPTION } from './scripts.ts';
import { addEvent, addStep, removeHelpers, seal } from './steps.ts';
import { isRejection, type Store } from './store.ts';
import { removeInactive } from './subscription.ts';

const PARKED_MS = 365 * 24 * 3_600_000;

function isFresh(job: StoredJob): boolean {
  const { hasStarted, isFailed, errors, entries } = restoredJob(job, 0);
  return !hasStarted && !isFailed && errors.length + entries.length === 0;
}

const convert = (store: Store, job: StoredJob) => toBullJob(store, restoredJob(job, epochMs()), true);

export async function checkJob(store: Store, job: StoredJob): Promise<void> {
  requireStorable(store, job);
  if (await store.queue.getDeduplicationJobId(toBullId(job.id))) throw reservedId(job.id);
}

export async function restoreJobs(store: Store, jobs: readonly StoredJob[]): Promise<string[]> {
  const { queue } = store;
  const parked = new Map(
    await Promise.all(
      jobs.filter((job) => !isFresh(job)).map(async (job) => [job, await park(store, job)] as const),
    ),
  );
  // Waiting jobs are enqueued one after the other, so that they keep their order wherever the move is interrupted.
  const fresh: StoredJob[] = [];
  const addFresh = async () =>
    fresh.length && queue.addBulk(fresh.splice(0).map((job) => convert(store, job)));
  const unordered: (() => Promise<void>)[] = [];
  for (const job of jobs) {
    const copy = parked.get(job);
    if (!parked.has(job)) fresh.push(job);
    if (copy === undefined) continue;
    if (job.state === 'failed' || job.state === 'delayed') unordered.push(() => adopt(store, copy, job));
    else await addFresh().then(() => adopt(store, copy, job));
  }
  await Promise.all([addFresh(), ...unordered.map((step) => step())]);
  // Read each copy back, because BullMQ silently ignores a job whose id is taken. If a copy was added but is missing,
  // it has already run and been deleted. With uniqueForMs, however, the id may have been reserved, so report a
  // rejection.
  const rejected = jobs.map(async (job) => {
    const copy = await queue.getJob(toBullId(job.id));
    const hasRun = job.options.uniqueForMs === 0 && (isFresh(job) || parked.get(job) !== undefined);
    return (copy ? copy.timestamp === job.times.sent && !isIncomplete(copy) : hasRun) ? [] : [job.id];
  });
  return (await Promise.all(rejected)).flat();
}

/** Adds a delayed, incomplete copy of a job, with its steps and events. Resolves to undefined if the id is taken. */
async function park(store: Store, job: StoredJob): Promise<Bull.Job | undefined> {
  const { queue } = store;
  const earlier = await queue.getJob(toBullId(job.id));
  if (earlier && !(isIncomplete(earlier) && (await queue.remove(toBullId(job.id))))) return undefined;
  const { name, data, opts } = convert(store, job);
  const delay = epochMs() + PARKED_MS - job.times.sent;
  const parking = { priority: 0, lifo: true, delay, [DUE_OPTION]: job.times.due ?? epochMs() };
  const copy = await queue.add(name, data, { ...opts, ...parking });
  for (const [entry, content] of restoredJob(job, 0).entries) {
    const added = isEvent(entry)
      ? addEvent(store, refOf(copy), entry, content, true)
      : addStep(store, copy, undefined, entry, content);
    if (!(await added)) return undefined;
  }
  return copy;
}

async function adopt(store: Store, copy: Bull.Job, job: StoredJob): Promise<void> {
  const now = epochMs();
  const { failures, hasStarted, isFailed, delayMs } = restoredJob(job, now);
  const errors = job.errors.map(toBullError);
  await store.runScript('adopt', {
    ...refOf(copy),
    now,
    failures,
    starts: Math.max(failures, Number(hasStarted)),
    started: hasStarted ? now : undefined,
    finished: isFailed ? now : undefined,
    reason: errors.at(-1)?.message,
    stacks: JSON.stringify(errors.map(({ stack }) => stack)),
    priority: toBullPriority(job.priority),
    // Add 1 ms to a delay, because the clock is rounded to milliseconds and the delay must not end early.
    delayMs: delayMs + Math.sign(delayMs),
  });
}

export async function recoverJobs(store: Store): Promise<void> {
  // In PostgreSQL, a fetch that began before the queue was paused can still take a job. Wait for open transactions.
  let among = store.isPostgres ? await store.runScript('writers', {}) : undefined;
  for (; among; among = await store.runScript('writers', { among })) await store.pause();
  const active = await store.queue.getActive();
  await Promise.all(
    active.map((job) => job && store.runScript('recover', { ...refOf(job), now: epochMs() })),
  );
}

export async function discardJobs(store: Store, jobs: readonly StoredJob[]): Promise<string[]> {
  const { queue } = store;
  const kept = jobs.map(async ({ id, cursor, times, entries }) => {
    const { type, jobId } = parseCursor(cursor);
    // Check that this is still the job that was copied. A producer may have reused the id of a failed job.
    const job = await queue.getJob(jobId);
    if (job === undefined || sentAt(job) !== times.sent) return job === undefined ? [] : [id];
    if (!(await seal(store, job, [...entries.keys()].filter(isEvent).length))) return [id];
    try {
      // To remove a job, Redis scans the waiting list from the newest end, which is slow for old jobs. changePriority()
      // scans from the oldest end, and moves the job to the newest end, where the removal finds it quickly.
      if (type === 'waiting' && !store.isPostgres && job.repeatJobKey === undefined)
        await job.changePriority({ priority: 0 });
      if (!(await removeInactive(store, job, 'moved'))) return [id];
      await removeHelpers(store, job);
      return [];
    } catch (error) {
      if (isRejection(error)) return [id];
      throw error;
    }
  });
  return (await Promise.all(kept)).flat();
}
