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

/** What `reschedule` changes. What is left out stays as it is. */
export interface JobChanges {
  /** How long the job waits, counted from now. */
  readonly delayMs?: number;
  readonly priority?: number;
}

interface ActionRule {
  /** The states in which the action applies. */
  readonly from: readonly StoredState[];
  /** The state in which the job is already as the action would leave it. */
  readonly doneIn?: StoredState | 'missing';
  /** Part of the error for any other state. */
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

/** A job as its caller has seen it. A finished job gets a new `cursor` each time that it finishes. */
export interface ExpectedJob {
  readonly state: JobState;
  readonly cursor?: string | undefined;
}

/**
 * Throws if the action does not apply to the job, or the job is not as `expected`. Returns 'done' if the job is already
 * as the action would leave it.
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

/** The error for a handler whose lease no longer counts. */
export function leaseError(loss: LeaseLoss): TidemarkError {
  return loss === 'cancelled'
    ? new TidemarkError('JOB_CANCELLED', 'The job was cancelled.')
    : new TidemarkError('JOB_STALLED', 'The job no longer belongs to this worker.');
}

export function tooManySignals(id: string): TidemarkError {
  const message = `The job ${show(id)} takes no more signals: a job may have at most ${MAX_JOB_SIGNALS}, with about ${MAX_JOB_STEP_BYTES} bytes in all.`;
  return new TidemarkError('INVALID_JOB_STATE', message);
}
