// Helpers for admin requests. Each part of such a request succeeds or fails by itself.
import { type ErrorCode, errorNumber, TidemarkError } from '../../../engine/common/errors.ts';
import { ADMIN_TIMEOUT_DEFAULT_MS } from '../../../engine/common/limits.ts';
import { inTurn } from '../../../rpc/broker/context.ts';

interface Failure {
  readonly errorCode: number;
  readonly errorMessage: string;
}

/** Error messages may quote the request, and the protocol limits the length of strings. */
const MESSAGE_LENGTH_MAX = 2_000;

export function failure(code: ErrorCode, message: string): Failure {
  return { errorCode: errorNumber(code), errorMessage: message.slice(0, MESSAGE_LENGTH_MAX) };
}

/**
 * Calls `act`. If it throws a TidemarkError, returns the error fields of a response instead of the result.
 */
export async function resultOf<T extends object>(act: () => Promise<T>): Promise<T | Failure> {
  try {
    return await act();
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    return failure(error.code, error.message);
  }
}

/**
 * Carries out each part of a request. `nameOf` returns the fields that identify a part in the response. As in
 * Kafka, parts with the same name are refused, because clients could not tell their results apart.
 */
export function resultsOf<Part, Name extends object, T extends object>(
  parts: readonly Part[],
  nameOf: (part: Part) => Name,
  act: (part: Part) => Promise<T>,
): Promise<(Name & (T | Failure))[]> {
  const byName = new Map<string, Part[]>();
  for (const part of parts) {
    const key = JSON.stringify(nameOf(part));
    const same = byName.get(key);
    if (same === undefined) byName.set(key, [part]);
    else same.push(part);
  }
  return inTurn([...byName.values()], async ([part, ...others]) => {
    const twice = failure('INVALID_ARGUMENT', 'The request names this more than once. Nothing was changed.');
    return { ...nameOf(part), ...(others.length > 0 ? twice : await resultOf(() => act(part))) };
  });
}

/** Limits the timeout that a client asks for, which may be 0 or several days. */
export function adminTimeout(timeoutMs: number): number {
  return Math.min(Math.max(timeoutMs, 1), ADMIN_TIMEOUT_DEFAULT_MS);
}
