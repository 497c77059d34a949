// Reads the indexes in which BullMQ orders the jobs of each state. BullMQ's own API is not enough for two reasons. It
// pages by offset, which skips jobs when earlier jobs leave the state. And it does not tell when a delayed job is due.

import type * as Bull from 'bullmq';
import { argumentError } from '../../../engine/common/errors.ts';
import type { JobState } from '../../core/job.ts';
import type { Store } from './store.ts';

/** Maps each BullMQ state to the Tidemark states that its jobs can have. `list` visits the states in this order. */
export const INDEXES: Readonly<Record<string, readonly JobState[]>> = {
  completed: ['completed'],
  failed: ['failed'],
  active: ['running'],
  'waiting-children': ['suspended'],
  waiting: ['waiting'],
  prioritized: ['waiting'],
  // BullMQ keeps a job that is due among the delayed ones, until a worker asks for work.
  delayed: ['waiting', 'delayed'],
};

/** Redis keeps these two indexes as lists, whose jobs have no score. */
const REDIS_LISTS: Partial<Record<string, string>> = { active: 'active', waiting: 'wait' };
/** In Redis, the score of a delayed job is `dueTime * SCORES_PER_MS + counter`. */
const SCORES_PER_MS = 0x1000;
/** The column by which PostgreSQL sorts the jobs of each state. `seq` breaks ties, and sorts the other states. */
const COLUMNS: Partial<Record<string, string>> = {
  completed: 'finished_at_ms',
  failed: 'finished_at_ms',
  prioritized: 'priority',
  delayed: 'process_at_ms',
};
const CONDITIONS: Partial<Record<string, string>> = {
  waiting: "state = 'waiting' AND priority = 0",
  prioritized: "state = 'waiting' AND priority > 0",
};

/**
 * Reads one page of a Redis index. In a list, the page starts after `id`, or at the beginning if `id` is no longer in
 * the list. In a sorted set, the page has all jobs with exactly `score`, and then up to `count` more.
 */
const PAGE_LUA = `
local call, key, id, score, max, count = redis.call, KEYS[1], ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
local isReversed = ARGV[5] == 'true'
if call('TYPE', key).ok == 'list' then
  local at = id ~= '' and call('LPOS', key, id, 'RANK', isReversed and 1 or -1)
  if isReversed then return call('LRANGE', key, (at or -1) + 1, (at or -1) + count) end
  at = at or call('LLEN', key)
  return at == 0 and {} or call('LRANGE', key, math.max(0, at - count), at - 1)
end
if score ~= '' then count = count + call('ZCOUNT', key, score, score) else score = isReversed and max or '-inf' end
if isReversed then return call('ZREVRANGEBYSCORE', key, score, '-inf', 'WITHSCORES', 'LIMIT', 0, count) end
return call('ZRANGEBYSCORE', key, score, max, 'WITHSCORES', 'LIMIT', 0, count)`;

/** A job's position in the index of the BullMQ state `type`. The job may have left that state since. */
export interface IndexPosition {
  readonly type: string;
  /** The sort key: the score in Redis, or '<sort column>/<seq>' in PostgreSQL. Empty if the job has none. */
  readonly score: string;
  readonly jobId: string;
}

interface PageOptions {
  readonly after?: IndexPosition | undefined;
  readonly isReversed?: boolean;
  /** Leaves out the delayed jobs that are due after this time. */
  readonly dueBy?: number | undefined;
}

export const toCursor = ({ type, score, jobId }: IndexPosition): string => `${type} ${score} ${jobId}`;

export function parseCursor(cursor: string): IndexPosition {
  const [, type = '', score, jobId] = /^(\S+) ([-+./\de]*) (.*)$/s.exec(cursor) ?? [];
  if (!Object.hasOwn(INDEXES, type)) throw argumentError('The cursor is not that of a job', cursor);
  return { type, score, jobId };
}

/** Returns when a job is due, if it is delayed. */
export function dueTimeOf({ type, score }: IndexPosition): number | undefined {
  if (type !== 'delayed' || score === '') return undefined;
  return score.includes('/') ? Number.parseInt(score, 10) : Math.floor(Number(score) / SCORES_PER_MS);
}

function selectPositions(type: string): string {
  return `SELECT '${type}' AS type, ${COLUMNS[type] ?? 'seq'} || '/' || seq AS score, id AS "jobId" FROM job
    WHERE queue = $1 AND ${CONDITIONS[type] ?? `state = '${type}'`}`;
}

/** Looks up a job's position in an index. The score is empty if the job has left it, or if it is a Redis list. */
export async function positionOf(store: Store, type: string, jobId: string): Promise<IndexPosition> {
  const unknown = { type, score: '', jobId };
  if (!(type in INDEXES) || (!store.isPostgres && type in REDIS_LISTS)) return unknown;
  if (store.isPostgres)
    return (await store.query<IndexPosition>(`${selectPositions(type)} AND id = $2`, jobId))[0] ?? unknown;
  const score = await (await store.queue.getBackend().client).zscore(store.queue.toKey(type), jobId);
  return { type, score: `${score ?? ''}`, jobId };
}

/** Resolves to the next positions in an index. There are fewer than `count` only at its end. */
export async function readPage(
  store: Store,
  type: string,
  count: number,
  { after, isReversed = false, dueBy }: PageOptions = {},
): Promise<IndexPosition[]> {
  const { score = '', jobId = '' } = after ?? {};
  if (store.isPostgres) {
    const [column, beyond, order] = [COLUMNS[type] ?? 'seq', ...(isReversed ? ['<', 'DESC'] : ['>', 'ASC'])];
    const sql = `${selectPositions(type)} AND ($2::bigint IS NULL OR (${column}, seq) ${beyond} ($2, $3::bigint))
      AND ($4::bigint IS NULL OR ${column} <= $4) ORDER BY ${column} ${order}, seq ${order} LIMIT $5`;
    const [first, seq] = score === '' ? [] : score.split('/');
    return store.query(sql, first, seq, dueBy, count);
  }
  const key = store.queue.toKey(REDIS_LISTS[type] ?? type);
  const max = dueBy === undefined ? '+inf' : `(${(dueBy + 1) * SCORES_PER_MS}`;
  const args = [key, jobId, score, max, count, `${isReversed}`];
  const reply = await store.runLua<string[]>('tidemarkPage', PAGE_LUA, args);
  if (type in REDIS_LISTS)
    return (isReversed ? reply : reply.reverse()).map((id) => ({ type, score: '', jobId: id }));
  // Redis orders the jobs of one score by the bytes of their ids.
  const follows = (id: string) =>
    Buffer.compare(Buffer.from(id), Buffer.from(jobId)) === (isReversed ? -1 : 1);
  return reply.flatMap((id, at) =>
    at % 2 === 0 && (reply[at + 1] !== score || follows(id))
      ? [{ type, score: reply[at + 1], jobId: id }]
      : [],
  );
}

/**
 * Resolves to the ids of the jobs in these BullMQ states, read atomically. PostgreSQL needs our own query for that,
 * because BullMQ would read each state separately.
 */
export async function idsOf(store: Store, types: readonly string[]): Promise<string[]> {
  if (types.length === 0) return [];
  if (!store.isPostgres) return store.queue.getRanges(types as Bull.JobType[], 0, -1, true);
  // The state 'waiting' includes the prioritized jobs here.
  const sql = `SELECT id FROM job WHERE queue = $1 AND state::text = ANY($2)
    ORDER BY COALESCE(finished_at_ms, process_at_ms), seq`;
  return (await store.query<{ id: string }>(sql, types)).map(({ id }) => id);
}
