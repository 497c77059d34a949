import type { EventEmitter } from 'node:events';
import { isPromise } from 'node:util/types';
import { TidemarkError, textOfThrown } from '../../engine/common/errors.ts';
import { callListener } from '../../engine/platform/timers.ts';

/** Emits an event, and returns whether it had listeners. */
export type Emit<Events extends Record<keyof Events, unknown[]>> = <Name extends keyof Events & string>(
  event: Name,
  argument: Events[Name][0],
) => boolean;

/**
 * Returns a function that emits events, and warns once if listeners reject with CLOSED after close() was called. As
 * unhandled rejections, they would end the process during its shutdown. close() cannot wait for listeners instead,
 * because a listener may itself await close().
 *
 * Node's `captureRejections` does not fit, because it calls `then` on whatever a listener returns. That would run a lazy
 * database query, and it crashes on Fastify's reply.
 */
export function guardedEmit(
  emitter: EventEmitter,
  isOpen: () => boolean,
  warn: (error: TidemarkError) => void,
) {
  let hasWarned = false;
  function onRejection(cause: unknown, event: string, listener: object): void {
    if (!isOpen() && cause instanceof TidemarkError && cause.code === 'CLOSED') {
      if (hasWarned) return;
      hasWarned = true;
      const message = `A listener for '${event}' could not finish, because close() does not wait for listeners. Do essential work in the handler.`;
      warn(new TidemarkError('CLOSED', message, { cause }));
      return;
    }
    // Nobody else has the promise of an async function, so its rejection stays unhandled. Another function may return a
    // promise that the application handles elsewhere, which must not end the process.
    if (isAsyncFunction(listener)) throw cause;
    const message = `A listener for '${event}' has returned a promise that rejected: ${textOfThrown(cause)}`;
    process.emitWarning(new TidemarkError('HANDLER_FAILED', message, { cause }));
  }
  return (event: string, argument: unknown): boolean =>
    emitter.listenerCount(event) > 0 &&
    callListener(() => {
      for (const listener of emitter.rawListeners(event)) {
        const result = listener.call(emitter, argument);
        if (isPromise(result)) result.catch((cause) => onRejection(cause, event, listener));
      }
      return true;
    });
}

/** once() wraps its function, and keeps the original as `listener`. */
function isAsyncFunction(raw: { readonly listener?: object }): boolean {
  return Object.prototype.toString.call(raw.listener ?? raw) === '[object AsyncFunction]';
}
