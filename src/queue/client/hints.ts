// Rejects listeners that would never work, such as those for BullMQ, and says what to use instead.

import { didYouMean } from '../../engine/common/did-you-mean.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { EVENT_TYPES, type EventType } from '../core/job.ts';

type Hints = Readonly<Record<string, string>>;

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
