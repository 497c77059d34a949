// Makes the names of BullMQ throw an error that says what to use instead.

import { didYouMean } from '../../engine/common/did-you-mean.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { EVENT_TYPES, type EventType } from '../core/job.ts';

type Hints = Readonly<Record<string, string>>;

export const QUEUE_CALL_HINTS: Hints = {
  add: 'send(value, { name })',
  addBulk: 'sendBatch([{ value, name }])',
  getJob: 'get(id)',
  getJobCounts: 'stats()',
  getJobs: 'list({ state })',
  getWorkers: 'workers()',
  clean: 'the option keep, or remove({ state })',
  drain: "remove({ state: 'waiting' })",
  upsertJobScheduler: 'schedule(name, { cron }, value)',
  removeJobScheduler: 'unschedule(name)',
};

export const JOB_CALL_HINTS: Hints = {
  updateProgress: 'job.progress(value)',
  log: 'your logger, with job.id',
  retry: 'throw, which costs an attempt, or return job.postpone(ms)',
};

export const JOB_FIELD_HINTS: Hints = {
  data: 'job.value',
  attemptsMade: 'job.attempt, which starts at 1',
  opts: 'job.maxAttempts and job.priority',
  parent: 'the parent of queue.get(job.id)',
};

/** The properties are not enumerable, so logs and spreads do not see them. */
export function addCallHints(target: object, owner: string, hints: Hints): void {
  for (const [name, hint] of Object.entries(hints)) {
    const fail = (): never => {
      throw new TidemarkError('UNSUPPORTED', `There is no ${owner}.${name}. Use ${hint}.`);
    };
    Object.defineProperty(target, name, { value: fail, writable: true, configurable: true });
  }
}

export function addJobHints<Target extends object>(job: Target): Target {
  addCallHints(job, 'job', JOB_CALL_HINTS);
  for (const [name, hint] of Object.entries(JOB_FIELD_HINTS))
    Object.defineProperty(job, name, {
      configurable: true,
      get: () => {
        throw new TidemarkError('UNSUPPORTED', `There is no job.${name}. Use ${hint}.`);
      },
    });
  return job;
}

/** EventEmitter itself uses these, and events.once() listens for 'error'. */
const EMITTER_EVENTS = ['error', 'newListener', 'removeListener'];
const EVENT_HINTS: Hints = {
  active: 'The call of the handler is the start of a job.',
  drained: 'Use await queue.idle().',
  'retries-exhausted': "Use the queue's event 'failed'.",
};

/** Throws if an event is never emitted, because its listener would wait in vain. */
export function requireEvent(owner: string, event: unknown, known: readonly string[]): void {
  if (typeof event !== 'string' || known.includes(event) || EMITTER_EVENTS.includes(event)) return;
  let hint = Object.hasOwn(EVENT_HINTS, event) ? ` ${EVENT_HINTS[event]}` : didYouMean(event, known);
  if (EVENT_TYPES.includes(event as EventType)) hint = ' Listen for it on the queue.';
  const message = `A ${owner} has no event ${show(event)}.${hint} Known: ${known.join(', ')}.`;
  throw new TidemarkError('INVALID_ARGUMENT', message);
}

const WORKER_LISTENERS: Hints = {
  completed: '({ job, result })',
  failed: '({ job, error, willRetry })',
  stalled: '({ job })',
};

/** Throws for a listener like BullMQ's `(job, error) => {}`, which would get undefined just when a job fails. */
export function requireOneParameter(event: string, listener: { readonly length: number }): void {
  if (listener.length < 2 || !Object.hasOwn(WORKER_LISTENERS, event)) return;
  const message = `A listener for ${show(event)} gets one argument. Use ${WORKER_LISTENERS[event]} => {}.`;
  throw new TidemarkError('INVALID_ARGUMENT', message);
}
