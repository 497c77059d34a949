// Adds jobs that come from another queue. BullMQ can neither add a failed job nor set a job's attempts, so those
// jobs are taken as by a worker, and their attempts fail once more with the errors that they had.

import type * as Bull from 'bullmq';
import { TidemarkError } from '../../../engine/common/errors.ts';
import { restoredJob, type StoredJob } from '../../client/backend.ts';
import { queueError } from '../../core/job-queue.ts';
import { failAttempt, now, toBullId, toBullJob, toBullPriority } from './jobs.ts';
import type { Store } from './store.ts';

/** All moves share one token, so that each can unlock the jobs of an interrupted one. */
const TOKEN = 'tidemark-move';
const CONCURRENCY = 8;

export async function restoreJobs(store: Store, jobs: readonly StoredJob[]): Promise<void> {
  const { queue } = store;
  const convert = (job: StoredJob) => toBullJob(store, restoredJob(job, now()), true);
  const isFresh = ({ state, attempts }: StoredJob): boolean =>
    state !== 'failed' && attempts <= Number(state === 'running');
  if (jobs.some(isFresh)) await queue.addBulk(jobs.filter(isFresh).map(convert));
  const tried = new Map(jobs.filter((job) => !isFresh(job)).map((job) => [toBullId(job.id), job]));
  if (tried.size === 0) return;
  const { paused, max } = await queue.getMeta();
  const unavailable = new TidemarkError(
    'INVALID_JOB_STATE',
    `Jobs that have failed before can only move to BullMQ while the queue '${queue.name}' there has no workers, no pause and no rate limit. Stop or lift these, and move the queue again.`,
  );
  if (paused || max !== undefined || (await queue.getWorkersCount()) > 0) throw unavailable;
  await Promise.all(Array.from(tried.keys(), (jobId) => removeCopy(store, jobId)));
  // These options put the jobs in front of all others.
  const added = Array.from(tried.values(), convert).reverse();
  await queue.addBulk(
    added.map((job) => ({ ...job, opts: { ...job.opts, priority: 0, lifo: true, delay: 0 } })),
  );
  const worker = store.newWorker(null, { autorun: false });
  const others: Bull.Job[] = [];
  let inFront = tried.size;
  const work = async (): Promise<void> => {
    while (inFront > 0) {
      inFront--;
      const job = await worker.getNextJob(TOKEN, { block: false });
      const original = job && tried.get(job.id as string);
      if (original === undefined || !(await replay(job, original))) inFront++;
      // The queue's limit of running jobs leaves the work to the other loops.
      if (job === undefined) return;
      if (original === undefined) others.push(job);
    }
  };
  const loops = await Promise.allSettled(Array.from({ length: CONCURRENCY }, work));
  await Promise.allSettled(others.map((job) => job.moveToWait(TOKEN)));
  await worker.close(true);
  for (const loop of loops) if (loop.status === 'rejected') throw loop.reason;
  if (inFront > 0) throw unavailable;
}

/** An interrupted move may have left a job at any step. */
async function removeCopy({ queue }: Store, jobId: string): Promise<void> {
  const copy = await queue.getJob(jobId);
  if (copy === undefined) return;
  await copy.extendLock(TOKEN, 60_000);
  if (await copy.isActive()) await copy.moveToWait(TOKEN).catch(() => undefined);
  await copy.remove();
}

/** Takes an active job one step further. Resolves to whether it is now as it was in its source. */
async function replay(job: Bull.Job, original: StoredJob): Promise<boolean> {
  const { failures, isFailed, errors, options } = restoredJob(original, now());
  const left = failures - job.attemptsMade;
  const unknown = {
    ...queueError('JOB_FAILED', 'The error is no longer kept.'),
    attempt: job.attemptsMade + 1,
    time: now(),
  };
  const error = errors.at(-Math.max(left, 1)) ?? unknown;
  if (left > Number(isFailed)) {
    await failAttempt(job, TOKEN, error, 0);
    return false;
  }
  await job.changePriority({ priority: toBullPriority(options.priority) });
  if (isFailed) await failAttempt(job, TOKEN, error, undefined);
  else await job.moveToDelayed(original.times.due ?? 0, TOKEN);
  return true;
}
