// Searches the jobs of a queue, and groups failed jobs by their cause. Uses only `list`, which every backend has.

import { nowMs } from '../engine/platform/clock.ts';
import type { JobInfo, ListOptions } from '../queue/client/types.ts';
import type { ErrorData } from '../queue/core/outcomes.ts';
import type { Cause, FoundCauses, JobFilter } from './calls.ts';
import { PREVIEW_LENGTH } from './handlers.ts';
import type { ConsoleQueue } from './redaction.ts';

/** Jobs are read in small pages, so that the queue can serve other requests during a search. */
const JOBS_PER_READ = 100;
/** A search whose results are only displayed stops after this many jobs, or after this time. */
const VIEW_BOUND = { jobs: 10_000, ms: 2_000 };
export const UNBOUNDED = { jobs: Number.POSITIVE_INFINITY, ms: Number.POSITIVE_INFINITY };
const MAX_CAUSES = 10;
/**
 * Matches a word, an id or an address in an error message. Group 1 captures an HTTP or SMTP status code, which
 * causeOf() keeps while it masks all other numbers.
 */
const WORD = /((?:^|\b(?:status|code|http|smtp)\W{1,2})[45]\d\d\b(?![.:]\d))|[\w@]+(?:[.+:-][\w@]+)*/gi;

/**
 * Calls `visit` for each matching job, until `visit` returns false or the search reaches `bound`. Resolves to a cursor
 * for continuing the search, or to undefined at the end of the list.
 */
export async function searchJobs(
  queue: Pick<ConsoleQueue, 'list'>,
  { cause, limit = JOBS_PER_READ, ...options }: JobFilter & ListOptions,
  visit: (job: JobInfo) => unknown,
  bound = VIEW_BOUND,
): Promise<string | undefined> {
  const deadlineMs = nowMs() + bound.ms;
  for (let read = limit; ; read += limit) {
    const page = await queue.list({ order: 'newest', ...options, limit });
    for (const job of page)
      if ((cause === undefined || causeOf(job).pattern === cause) && visit(job) === false) return job.cursor;
    if (page.length < limit) return undefined;
    options.after = page[limit - 1];
    if (read >= bound.jobs || nowMs() > deadlineMs) return options.after.cursor;
  }
}

export async function findCauses(queue: Pick<ConsoleQueue, 'list'>, filter: JobFilter): Promise<FoundCauses> {
  const causes = new Map<string, Cause>();
  let searched = 0;
  const rest = await searchJobs(queue, { ...filter, state: 'failed' }, (job) => {
    const { pattern, text } = causeOf(job);
    const known = causes.get(pattern) ?? { pattern, text, count: 0, lastTime: job.times.finished };
    causes.set(pattern, { ...known, text: known.text === text ? text : pattern, count: known.count + 1 });
    searched++;
  });
  const sorted = [...causes.values()].sort((one, other) => other.count - one.count);
  return { causes: sorted.slice(0, MAX_CAUSES), searched, isPartial: rest !== undefined };
}

/**
 * Summarizes an error as "message: root cause". If the message already contains the root cause, returns only the root
 * cause.
 */
export function errorText(error: ErrorData): string {
  const [outer, root] = [firstLine(error), firstLine(rootOf(error))];
  return outer.includes(root) ? root : `${outer.slice(0, PREVIEW_LENGTH / 2).replace(/\.$/, '')}: ${root}`;
}

/**
 * Describes the root cause of a job's last error. `pattern` is the message with its numbers, ids and addresses masked,
 * so that similar errors can be grouped.
 */
function causeOf({ errors }: JobInfo): Pick<Cause, 'pattern' | 'text'> {
  const last = errors.at(-1);
  const root = last ? rootOf(last) : { name: 'Error', message: 'The error is not stored.' };
  const [type, message] = [root.name === 'Error' ? '' : `${root.name}: `, firstLine(root)];
  const masked = message.replace(WORD, (word, status) => (status || !/[\d@]/.test(word) ? word : '…'));
  return {
    pattern: (type + masked).slice(0, PREVIEW_LENGTH),
    text: (type + message).slice(0, PREVIEW_LENGTH),
  };
}

const rootOf = (error: ErrorData): ErrorData => (error.cause ? rootOf(error.cause) : error);

/**
 * Returns the first line of an error's message. Falls back to the error's code or name, because the AggregateError of a
 * failed connection has no message.
 */
const firstLine = ({ message, code, name }: ErrorData): string =>
  message.trim().split('\n', 1)[0] || code || name || 'Error';
