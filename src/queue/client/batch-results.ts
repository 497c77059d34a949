// Turns the return value of a processBatch() handler into one result or failure per job.

import { isError, TidemarkError } from '../../engine/common/errors.ts';
import { POSTPONED } from './postponed.ts';

/** Stands in for the result of a job that has failed. It is a wrapper because a promise can reject with any value. */
export class BatchFailure {
  readonly error: unknown;

  constructor(error: unknown) {
    this.error = error;
  }
}

/** Waits for all promises that the handler has returned, and resolves to a result or a BatchFailure for each run. */
export async function batchResults(
  returned: unknown,
  runs: readonly { readonly postponedMs: number | undefined }[],
): Promise<unknown[]> {
  const value = await returned;
  const elements = Array.isArray(value) ? value : [value];
  const settled = elements.some(isThenable) ? await Promise.all(elements.map(settle)) : elements;
  const results = settled.map(resultOrFailure);
  if (Array.isArray(value) && results.length === runs.length) return results;

  // The elements cannot be matched to jobs. After a failure or a postponement, the handler may not have reached every
  // job, so none may complete. A handler that works in chunks returns an array for each chunk.
  const contents = results.flatMap(unwrap).map(resultOrFailure);
  const failure = contents.find((result) => result instanceof BatchFailure);
  if (failure !== undefined) return runs.map(() => failure);
  if (!contents.some((result) => unwrap(result) === POSTPONED)) return runs.map(() => undefined);
  // Postponing the other jobs too could repeat finished work forever, because a postponement uses no attempt.
  const message =
    'The handler has returned the postpone() of another job, so it is unknown whether this job is done. Return one element per job, such as jobs.map((job) => job.postpone(delayMs)).';
  const unmatched = new BatchFailure(new TidemarkError('INVALID_ARGUMENT', message));
  return runs.map(({ postponedMs }) => (postponedMs === undefined ? unmatched : undefined));
}

function isThenable(element: unknown): boolean {
  return typeof (element as PromiseLike<unknown> | undefined)?.then === 'function';
}

function settle(element: unknown): Promise<unknown> {
  return Promise.resolve(element).catch((error) => new BatchFailure(error));
}

/**
 * An entry of Promise.allSettled() is a failure only if it holds an Error, because an object such as
 * `{ status: 'rejected', reason: 'low credit' }` may be an ordinary result.
 */
function resultOrFailure(element: unknown): unknown {
  const content = unwrap(element);
  return content !== undefined && isError(content) ? new BatchFailure(content) : element;
}

/** Returns the value or reason in an entry of Promise.allSettled(), and any other element as it is. */
function unwrap(element: unknown): unknown {
  const entry = element as PromiseSettledResult<unknown> | undefined;
  // An Error can have a `status` of its own, such as that of a rejected payment.
  if ((entry?.status !== 'fulfilled' && entry?.status !== 'rejected') || isError(element)) return element;
  return entry.status === 'fulfilled' ? entry.value : entry.reason;
}
