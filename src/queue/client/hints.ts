// Rejects event listeners that could never work, such as listeners written for BullMQ, and says what to use instead.

import { didYouMean } from '../../engine/common/did-you-mean.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { EVENT_TYPES, type EventType } from '../core/job.ts';

type Hints = Readonly<Record<string, string>>;

/** Event names that are always allowed. EventEmitter itself uses them, and events.once() listens for 'error'. */
const EMITTER_EVENTS = ['error', 'newListener', 'removeListener'];
const EVENT_HINTS: Hints = {
  active: 'The call of the handler is the start of a job.',
  drained: 'Use await queue.idle().',
  'retries-exhausted': "Use the queue's event 'failed'.",
};

/** Throws if `event` is not a known event name, because a listener for it would never be called. */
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

/**
 * Throws if a listener takes several parameters, like BullMQ's `(job, error) => {}`. Workers pass only one argument, so
 * `error` would be undefined, and the mistake would not show until a job failed.
 */
export function requireOneParameter(event: string, listener: { readonly length: number }): void {
  if (listener.length < 2 || !Object.hasOwn(WORKER_LISTENERS, event)) return;
  const message = `A listener for ${show(event)} gets one argument. Use ${WORKER_LISTENERS[event]} => {}.`;
  throw new TidemarkError('INVALID_ARGUMENT', message);
}
