// Helpers for admin requests. Each part of such a request succeeds or fails by itself.
import { type ErrorCode, errorNumber, TidemarkError } from '../../../engine/common/errors.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS } from '../../../engine/common/limits.ts';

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
  return Math.min(Math.max(timeoutMs, 1), DEFAULT_ADMIN_TIMEOUT_MS);
}

const PARTS_AT_ONCE = 100;

/**
 * Carries out each part of a request, when parts may have to ask the main thread. A request may have tens of
 * thousands of parts, so other requests get their turn in between.
 */
export async function inTurn<Part, Result>(
  parts: readonly Part[],
  act: (part: Part) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let from = 0; from < parts.length; from += PARTS_AT_ONCE)
    results.push(...(await Promise.all(parts.slice(from, from + PARTS_AT_ONCE).map(act))));
  return results;
}

/** Does the same as inTurn(), for each partition of the topics. */
export async function partitionsInTurn<Partition, Result>(
  topics: readonly { readonly name: string; readonly partitions: readonly Partition[] }[],
  act: (topic: string, partition: Partition) => Promise<Result>,
): Promise<{ readonly name: string; readonly partitions: Result[] }[]> {
  const parts = topics.flatMap(({ name, partitions }) =>
    partitions.map((partition) => ({ name, partition })),
  );
  const results = await inTurn(parts, ({ name, partition }) => act(name, partition));
  let end = 0;
  return topics.map(({ name, partitions: { length } }) => {
    end += length;
    return { name, partitions: results.slice(end - length, end) };
  });
}
