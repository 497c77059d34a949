import { EventEmitter } from 'node:events';
import { TidemarkError } from '../../engine/common/errors.ts';

/**
 * Warns once if async listeners reject with CLOSED after close() was called. As unhandled rejections, they would end the
 * process during its shutdown. close() cannot wait for listeners instead, because a listener may itself await close().
 *
 * The emitter must have been created with `captureRejections`.
 */
export function warnOfLateListeners(
  emitter: EventEmitter,
  isOpen: () => boolean,
  warn: (error: TidemarkError) => void,
): void {
  let hasWarned = false;
  // This function is async so that any other error remains an unhandled rejection, as with a plain EventEmitter.
  async function onRejection(cause: unknown, event: string): Promise<void> {
    if (isOpen() || !(cause instanceof TidemarkError && cause.code === 'CLOSED')) throw cause;
    if (hasWarned) return;
    hasWarned = true;
    const message = `A listener for '${event}' could not finish, because close() does not wait for listeners. Do essential work in the handler.`;
    warn(new TidemarkError('CLOSED', message, { cause }));
  }
  Object.defineProperty(emitter, EventEmitter.captureRejectionSymbol, { value: onRejection });
}
