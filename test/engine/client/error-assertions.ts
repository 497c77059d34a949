// Assertions about errors that reach users.
import * as assert from 'uvu/assert';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';

/** For assert.throws: expects a TidemarkError with this code, and a message that matches. */
export function rejection(code: ErrorCode, message?: RegExp): (error: unknown) => boolean {
  return (error) => {
    if (!(error instanceof TidemarkError)) return false;
    // Every message is a whole sentence.
    if (!/^[A-Za-z'].*[.?]$/s.test(error.message)) return false;
    return error.name === 'TidemarkError' && error.code === code && (message?.test(error.message) ?? true);
  };
}

/** Resolves to the result or error of a promise. */
export function outcomeOf(promise: Promise<unknown>): Promise<unknown> {
  return promise.catch((error) => error);
}

/** Expects the promise to reject with this code. */
export async function assertRejected(
  promise: Promise<unknown>,
  code: ErrorCode,
  message?: RegExp,
): Promise<TidemarkError> {
  const outcome = await outcomeOf(promise);
  assert.ok(
    rejection(code, message)(outcome),
    `expected ${code} ${message ?? ''}, got ${(outcome as TidemarkError)?.code ?? ''} ${outcome}`,
  );
  return outcome as TidemarkError;
}

/** Returns the uncaught exceptions and unhandled rejections that `act` causes. */
export async function uncaughtDuring(act: () => Promise<void>): Promise<string[]> {
  const uncaught: string[] = [];
  const events = ['uncaughtException', 'unhandledRejection'] as const;
  const before = events.map((event) => process.listeners(event as 'uncaughtException'));
  for (const event of events) {
    process.removeAllListeners(event);
    process.on(event, (error) => uncaught.push(`${event}: ${(error as Error).message}`));
  }
  try {
    await act();
    await new Promise(setImmediate);
  } finally {
    for (const [n, event] of events.entries()) {
      process.removeAllListeners(event);
      for (const listener of before[n]) process.on(event as 'uncaughtException', listener);
    }
  }
  return uncaught;
}
