// What users can do with a job, and in which states. All backends and the console follow these rules.

import { show, TidemarkError } from '../../engine/common/errors.ts';
import { MAX_JOB_SIGNALS, MAX_JOB_STEP_BYTES } from '../limits.ts';
import {
  FINISHED_STATES,
  type JobState,
  type LeaseLoss,
  type StoredState,
  UNFINISHED_STATES,
} from './job.ts';

export const JOB_ACTIONS = ['cancel', 'retry', 'remove', 'promote', 'reschedule'] as const;
export type JobAction = (typeof JOB_ACTIONS)[number];

/** The changes that `reschedule` makes to a job. An omitted field keeps its current value. */
export interface JobChanges {
  /** How long the job waits, counted from now. */
  readonly delayMs?: number;
  readonly priority?: number;
}

interface ActionRule {
  /** The states in which the action applies. */
  readonly from: readonly StoredState[];
  /** If the job is already in this state, the action does nothing, and that is not an error. */
  readonly doneIn?: StoredState | 'missing';
  /** Appended to the error message if the job's state does not allow the action. */
  readonly hint: string;
}

const RULES: Readonly<Record<JobAction | 'signal', ActionRule>> = {
  cancel: { from: UNFINISHED_STATES, doneIn: 'cancelled', hint: 'Only unfinished jobs can be cancelled.' },
  retry: {
    from: FINISHED_STATES,
    hint: 'Only finished jobs can be retried. To run a delayed job now, promote it.',
  },
  remove: {
    from: ['waiting', 'delayed', 'suspended', ...FINISHED_STATES, 'reserved'],
    doneIn: 'missing',
    hint: 'Cancel it first.',
  },
  promote: {
    from: ['delayed', 'suspended'],
    doneIn: 'waiting',
    hint: 'Only delayed and suspended jobs can be promoted.',
  },
  reschedule: { from: ['waiting', 'delayed'], hint: 'Only waiting and delayed jobs can be rescheduled.' },
  signal: { from: UNFINISHED_STATES, hint: 'Only unfinished jobs take signals.' },
};

export function isAllowed(action: JobAction | 'signal', state: StoredState): boolean {
  return RULES[action].from.includes(state);
}

/**
 * The job as the caller last saw it, so that an action can be rejected if the job has changed since. A job gets a new
 * `cursor` each time it finishes, which reveals that it was retried and finished again.
 */
export interface ExpectedJob {
  readonly state: JobState;
  readonly cursor?: string | undefined;
}

/**
 * Returns 'applies' if the action can be performed, or 'done' if there is nothing to do, as when cancelling a cancelled
 * job. Throws if the job's state does not allow the action, or if the job does not match `expected`.
 */
export function checkAction(
  action: JobAction | 'signal',
  id: string,
  state: StoredState | 'missing' = 'missing',
  expected?: ExpectedJob,
  cursor?: string,
): 'applies' | 'done' {
  const isExpected = state === (expected?.state ?? state) && cursor === (expected?.cursor ?? cursor);
  if (isExpected && state === RULES[action].doneIn) return 'done';
  if (state === 'missing') throw jobNotFound(id);
  if (isExpected && isAllowed(action, state)) return 'applies';
  const hint = isExpected ? RULES[action].hint : `It has changed since it was seen as ${expected?.state}.`;
  const message = `Cannot ${action} the job ${show(id)}, because it is ${state}. ${hint}`;
  throw new TidemarkError('INVALID_JOB_STATE', message);
}

export function jobNotFound(id: string): TidemarkError {
  return new TidemarkError(
    'JOB_NOT_FOUND',
    `There is no job ${show(id)}. It was never sent, was removed, has moved with its queue, or is no longer kept: see the queue option keep.`,
  );
}

/** Returns the error that tells a handler why it has lost its job. */
export function leaseError(loss: LeaseLoss): TidemarkError {
  return loss === 'cancelled'
    ? new TidemarkError('JOB_CANCELLED', 'The job was cancelled.')
    : new TidemarkError('JOB_STALLED', 'The job no longer belongs to this worker.');
}

export function tooManySignals(id: string): TidemarkError {
  const message = `The job ${show(id)} takes no more signals: a job may have at most ${MAX_JOB_SIGNALS}, with about ${MAX_JOB_STEP_BYTES} bytes in all.`;
  return new TidemarkError('INVALID_JOB_STATE', message);
}
