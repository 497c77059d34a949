// What users can do with a job, and in which states. All backends and the console follow these rules.

import { show, TidemarkError } from '../../engine/common/errors.ts';
import { MAX_JOB_SIGNALS, MAX_JOB_STEP_BYTES } from '../limits.ts';
import { isFinished, type Job } from './job.ts';

export const JOB_ACTIONS = ['cancel', 'retry', 'remove', 'promote', 'reschedule'] as const;
export type JobAction = (typeof JOB_ACTIONS)[number];

/** What `reschedule` changes. What is left out stays as it is. */
export interface JobChanges {
  /** How long the job waits, counted from now. */
  readonly delayMs?: number;
  readonly priority?: number;
}

const STATE_HINTS: Readonly<Record<JobAction | 'signal', string>> = {
  cancel: 'Only unfinished jobs can be cancelled.',
  retry: 'Only finished jobs can be retried. To run a delayed job now, promote it.',
  remove: 'Cancel it first.',
  promote: 'Only delayed and suspended jobs can be promoted.',
  signal: 'Only unfinished jobs take signals.',
  reschedule: 'Only waiting and delayed jobs can be rescheduled.',
};

/** Returns whether `action` applies to a job in this state. */
export function isAllowed(action: JobAction | 'signal', { state }: Pick<Job, 'state'>): boolean {
  if (action === 'remove') return state !== 'running';
  if (action === 'reschedule') return state === 'waiting' || state === 'delayed';
  if (action === 'promote') return state === 'delayed' || state === 'suspended';
  if (action === 'signal') return !isFinished(state);
  return isFinished(state) === (action === 'retry');
}

/** Returns false if the job is already as the action would leave it. Throws if the action does not apply. */
export function isNeeded(
  action: JobAction | 'signal',
  id: string,
  job: Pick<Job, 'state'> | undefined,
): boolean {
  if (job === undefined && action === 'remove') return false;
  if (job === undefined) throw jobNotFound(id);
  if (job.state === (action === 'cancel' ? 'cancelled' : action === 'promote' && 'waiting')) return false;
  if (isAllowed(action, job)) return true;
  const message = `Cannot ${action} the job ${show(id)}, because it is ${job.state}. ${STATE_HINTS[action]}`;
  throw new TidemarkError('INVALID_JOB_STATE', message);
}

export function jobNotFound(id: string): TidemarkError {
  return new TidemarkError(
    'JOB_NOT_FOUND',
    `There is no job ${show(id)}. It was never sent, was removed, has moved with its queue, or is no longer kept: see the queue option keep.`,
  );
}

export function tooManySignals(id: string): TidemarkError {
  const message = `The job ${show(id)} takes no more signals: a job may have at most ${MAX_JOB_SIGNALS}, with about ${MAX_JOB_STEP_BYTES} bytes in all.`;
  return new TidemarkError('INVALID_JOB_STATE', message);
}
