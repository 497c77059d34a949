// A queue's settings in BullMQ: its global concurrency and rate limit, and fields of its metadata.

import type * as Bull from 'bullmq';
import {
  DEFAULT_SETTINGS,
  mergeSettings,
  type QueueSettings,
  requireOtherQueue,
  type SettingsInput,
} from '../../core/settings.ts';
import { parseObject } from '../../core/steps.ts';
import { unsupported } from './jobs.ts';
import type { Store } from './store.ts';

/** The field of the queue's metadata that holds the `keep` setting. BullMQ has no queue-wide retention setting. */
const KEEP_FIELD = 'tidemark.keep';
const DEAD_LETTER_FIELD = 'tidemark.deadLetter';
/** BullMQ has no state for cancelled jobs, so none is kept. */
const DEFAULT_KEEP = { ...DEFAULT_SETTINGS.keep, cancelled: { count: 0, ageMs: null } };
/** BullMQ's query for a `keep` count takes quadratic time once the kept ids exceed PostgreSQL's `work_mem`. */
const MAX_POSTGRES_KEEP = 20_000;

export function requireSupported({ orderBy, limit, keep }: SettingsInput, isPostgres: boolean): void {
  const hint = 'Leave it out, or keep this queue in a data directory.';
  if (orderBy === 'key') throw unsupported("orderBy: 'key'", hint);
  if (limit?.perKey) throw unsupported('limit.perKey', hint);
  if (keep?.cancelled !== undefined && keep.cancelled?.count !== 0)
    throw unsupported('keep.cancelled', 'It deletes a job when it is cancelled.');
  for (const state of ['completed', 'failed'] as const)
    if (isPostgres && (keep?.[state]?.count ?? 0) > MAX_POSTGRES_KEEP)
      throw unsupported(
        `keep.${state}.count above ${MAX_POSTGRES_KEEP} on PostgreSQL`,
        'To keep more jobs, limit them by age: { count: null, ageMs }.',
      );
}

export function keepOf(meta: object): QueueSettings['keep'] {
  return parseObject((meta as Record<string, string>)[KEEP_FIELD]) ?? DEFAULT_KEEP;
}

export async function readSettings(queue: Bull.Queue): Promise<QueueSettings> {
  const meta = await queue.getMeta();
  const { concurrency = null, max, duration = 0 } = meta;
  const rate = max === undefined ? null : { jobs: max, perMs: duration };
  return {
    orderBy: 'none',
    limit: { running: concurrency, rate, perKey: null },
    keep: keepOf(meta),
    deadLetter: (meta as Record<string, string>)[DEAD_LETTER_FIELD] || null,
  };
}

export async function writeSettings(store: Store, input: SettingsInput) {
  const { queue } = store;
  const before = await readSettings(queue);
  const counts = input.keep === undefined ? {} : await queue.getJobCounts('completed', 'failed');
  const { settings, changes } = mergeSettings(before, input, (state) => counts[state] > 0);
  requireOtherQueue(settings, queue.name);
  const { running, rate } = settings.limit;
  const isGiven = (field: 'running' | 'rate'): boolean =>
    input.limit === null || input.limit?.[field] !== undefined;
  if (isGiven('running'))
    await (running === null ? queue.removeGlobalConcurrency() : queue.setGlobalConcurrency(running));
  if (isGiven('rate'))
    await (rate === null ? queue.removeGlobalRateLimit() : queue.setGlobalRateLimit(rate.jobs, rate.perMs));
  // If the period has changed, reset the rate counter. Otherwise the old window would apply until it expires.
  if (rate?.perMs !== before.limit.rate?.perMs) await queue.removeRateLimitKey();
  if (input.keep !== undefined)
    await store.backend.setQueueMeta({ [KEEP_FIELD]: JSON.stringify(settings.keep) });
  if (input.deadLetter !== undefined)
    await store.backend.setQueueMeta({ [DEAD_LETTER_FIELD]: settings.deadLetter ?? '' });
  return changes;
}
