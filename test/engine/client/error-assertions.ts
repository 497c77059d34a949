// Assertions about errors that reach users.
import * as assert from 'uvu/assert';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';

/** After this time a call counts as hanging. It is longer than a stall, and shorter than a request's timeout. */
const TIMEOUT_MS = 25_000;

/** For assert.throws: expects a TidemarkError with this code, and a message that matches. */
export function rejection(code: ErrorCode, message?: RegExp): (error: unknown) => boolean {
  return (error) => {
    if (!(error instanceof TidemarkError)) return false;
    // Every message is a whole sentence.
    if (!/^[A-Za-z'].*[.?]$/s.test(error.message)) return false;
    return error.name === 'TidemarkError' && error.code === code && (message?.test(error.message) ?? true);
  };
}

/** Resolves to the result or error of a promise, or to 'still pending'. */
export async function outcomeOf(promise: Promise<unknown>): Promise<unknown> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise((resolve) => {
    timer = setTimeout(() => resolve('still pending'), TIMEOUT_MS);
  });
  try {
    return await Promise.race([promise, late]);
  } catch (error) {
    return error;
  } finally {
    clearTimeout(timer);
  }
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
