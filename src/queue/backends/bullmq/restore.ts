// Adds and removes the jobs of a move. BullMQ can neither add a failed job nor set a job's attempts. So the move takes
// such a job as a worker would, stores its steps and signals, and fails its attempts again with their old errors. Until
// that is finished the copy has no priority, which marks it as incomplete: our workers do not run it, and the next move
// replaces it.

import type * as Bull from 'bullmq';
import { TidemarkError } from '../../../engine/common/errors.ts';
import { epochMs } from '../../../engine/platform/clock.ts';
import { restoredJob, type StoredJob } from '../../client/backend.ts';
import { isEvent, StepEntry } from '../../core/job.ts';
import { queueError } from '../../core/outcomes.ts';
import { parseCursor } from './indexes.ts';
import {
  failAttempt,
  hasOwnMaxStalls,
  isIncomplete,
  NOT_RUN,
  refOf,
  sentAt,
  toBullId,
  toBullJob,
  toBullPriority,
} from './jobs.ts';
import { addEvent, addStep, removeHelpers, seal } from './steps.ts';
import { isRejection, type Store } from './store.ts';
import { removeInactive } from './subscription.ts';

/** All moves share one token, so that each can unlock the jobs of an interrupted one. */
const TOKEN = 'tidemark-move';
const CONCURRENCY = 8;
/** An incomplete copy is parked with this delay until `finish` is called. */
const PARKED_MS = 365 * 24 * 3_600_000;

const isFresh = ({ state, attempts, entries }: StoredJob): boolean =>
  entries.size === 0 && state !== 'failed' && attempts <= Number(state === 'running');

const convert = (store: Store, job: StoredJob) => toBullJob(store, restoredJob(job, epochMs()), true);

export async function restoreJobs(store: Store, all: readonly StoredJob[]): Promise<string[]> {
  const { queue } = store;
  const jobs = all.filter(
    ({ key, options }) => !hasOwnMaxStalls(options) && store.canStore(options.text + JSON.stringify(key)),
  );
  const replayed = await replayAll(
    store,
    jobs.filter((job) => !isFresh(job)),
  );
  // Waiting jobs are enqueued one after the other, so that they keep their order wherever the move is interrupted.
  const fresh: StoredJob[] = [];
  const addFresh = async () =>
    fresh.length && queue.addBulk(fresh.splice(0).map((job) => convert(store, job)));
  const unordered: (() => Promise<void>)[] = [];
  for (const job of jobs) {
    const copy = replayed.get(job.id);
    if (isFresh(job)) fresh.push(job);
    if (copy === undefined) continue;
    if (job.state === 'failed' || job.state === 'delayed') unordered.push(() => finish(copy, job));
    else await addFresh().then(() => finish(copy, job));
  }
  await Promise.all([addFresh(), ...unordered.map((step) => step())]);
  // BullMQ does not report that it has ignored a job. Without uniqueForMs, a copy that is gone has run already.
  const storable = new Set(jobs);
  const rejected = all.map(async (job) => {
    const copy = await queue.getJob(toBullId(job.id));
    const hasRun = storable.has(job) && job.options.uniqueForMs === 0;
    return (copy ? copy.timestamp === job.times.sent && !isIncomplete(copy) : hasRun) ? [] : [job.id];
  });
  return (await Promise.all(rejected)).flat();
}

/** Adds copies, and gives them their attempts. Resolves to them by id. */
async function replayAll(store: Store, jobs: readonly StoredJob[]): Promise<Map<string, Bull.Job>> {
  const { queue, backend, bull } = store;
  const replayed = new Map<string, Bull.Job>();
  if (jobs.length === 0) return replayed;
  const { paused, max } = await queue.getMeta();
  const unavailable = new TidemarkError(
    'INVALID_JOB_STATE',
    `Jobs with failed attempts, steps or signals can only move to BullMQ while the queue '${queue.name}' there has no workers, no pause and no rate limit. Stop its workers, resume it or remove its rate limit, and move the queue again.`,
  );
  if (paused || max !== undefined || (await store.countWorkers()) > 0) throw unavailable;
  const isFree = await Promise.all(jobs.map((job) => removeIncompleteCopy(store, job)));
  const originals = new Map(jobs.filter((_, index) => isFree[index]).map((job) => [toBullId(job.id), job]));
  // These options put the jobs in front of all others.
  const added = Array.from(originals.values(), (job) => convert(store, job)).reverse();
  await queue.addBulk(
    added.map((job) => ({ ...job, opts: { ...job.opts, priority: 0, lifo: true, delay: 0 } })),
  );
  let inFront = originals.size;
  const work = async (): Promise<void> => {
    while (inFront > 0) {
      inFront--;
      const [data, jobId] = await backend.moveToActive(TOKEN);
      const job = data ? bull.Job.fromJSON(queue, data, jobId) : undefined;
      const original = job && isIncomplete(job) ? originals.get(jobId) : undefined;
      if (job === undefined || original === undefined) {
        // This loop stops if it gets no job because of the queue's limit, or a job that is not a copy.
        await job?.moveToWait(TOKEN);
        inFront++;
        return;
      }
      if (await replay(store, job, original)) replayed.set(original.id, job);
      else inFront++;
    }
  };
  const loops = await Promise.allSettled(Array.from({ length: CONCURRENCY }, work));
  for (const loop of loops) if (loop.status === 'rejected') throw loop.reason;
  if (inFront > 0) throw unavailable;
  return replayed;
}

/** Removes what an interrupted move has left of a job, at any step. Resolves to whether the id is free. */
async function removeIncompleteCopy({ queue }: Store, { id, options }: StoredJob): Promise<boolean> {
  const jobId = toBullId(id);
  const copy = await queue.getJob(jobId);
  if (copy === undefined) return options.uniqueForMs === 0 || !(await queue.getDeduplicationJobId(jobId));
  if (!isIncomplete(copy)) return false;
  await copy.extendLock(TOKEN, 60_000);
  if (await copy.isActive()) await copy.moveToWait(TOKEN).catch(() => undefined);
  return (await queue.remove(jobId)) > 0;
}

/** Takes an active job one step further. Resolves to whether it now has all its attempts. */
async function replay(store: Store, job: Bull.Job, original: StoredJob): Promise<boolean> {
  const { failures, isFailed, errors, entries } = restoredJob(original, epochMs());
  for (const [name, content] of job.attemptsMade === 0 ? entries : []) {
    const added = isEvent(name)
      ? addEvent(store, refOf(job), name, content, true)
      : addStep(store, job, TOKEN, name, content);
    if (await added) await job.extendLock(TOKEN, store.timeoutMs);
    else
      throw new TidemarkError(
        'INVALID_JOB_STATE',
        'A copy of a job has changed during the move. Run the move again.',
      );
  }
  if (failures === 0 && !isFailed) {
    if (!entries.some(([name]) => name.startsWith(StepEntry.STEP))) await job.log(NOT_RUN);
    await job.moveToDelayed(epochMs() + PARKED_MS, TOKEN);
    return true;
  }
  const left = failures - job.attemptsMade;
  const unknown = {
    ...queueError('JOB_FAILED', 'The error is no longer kept.'),
    attempt: job.attemptsMade + 1,
    time: epochMs(),
  };
  const error = errors.at(-Math.max(left, 1)) ?? unknown;
  await failAttempt(job, TOKEN, error, left > 1 ? 0 : isFailed ? undefined : PARKED_MS);
  return left <= 1;
}

async function finish(copy: Bull.Job, { state, times, priority }: StoredJob): Promise<void> {
  if (state === 'delayed') await copy.changeDelay(Math.max(0, (times.due as number) + 1 - epochMs()));
  else if (state !== 'failed') await copy.promote();
  await copy.changePriority({ priority: toBullPriority(priority) });
}

export async function discardJobs(store: Store, jobs: readonly StoredJob[]): Promise<string[]> {
  const { queue } = store;
  const kept = jobs.map(async ({ id, cursor, times, entries }) => {
    const { type, jobId } = parseCursor(cursor);
    // A producer may have sent the id of a failed job again.
    const job = await queue.getJob(jobId);
    if (job === undefined || sentAt(job) !== times.sent) return job === undefined ? [] : [id];
    if (!(await seal(store, job, [...entries.keys()].filter(isEvent).length))) return [id];
    try {
      // A removal scans Redis's list from its newest job, which is slow for old ones. This call finds the job from the
      // oldest end, and moves it to the newest.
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
