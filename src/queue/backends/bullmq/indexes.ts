// Reads the indexes in which BullMQ orders the jobs of each state. Its own calls page by offset, which skips jobs while
// others leave, and do not tell when a delayed job is due.

import type * as Bull from 'bullmq';
import { argumentError } from '../../../engine/common/errors.ts';
import type { JobState } from '../../core/job.ts';
import type { Store } from './store.ts';

/** The states of BullMQ in the order of a list, with those of ours that their jobs can have. */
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
/** The score of a delayed job is its due time, multiplied by this and plus a counter. */
const SCORES_PER_MS = 0x1000;
/** In PostgreSQL, these columns order the jobs before `seq` does. */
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
 * Reads a page after `id` or `score`. A list starts over if `id` has left it. A sorted set also returns all ties of
 * `score`.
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

/** Where a job is, or was, in the index of a state of BullMQ. */
export interface IndexPosition {
  readonly type: string;
  /** A score in Redis, and two numbers with a slash between them in PostgreSQL. It is empty if there is none. */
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

/** The score is empty if the job has left this state. */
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

/** Resolves to the ids of the jobs in these states of BullMQ at one moment. In PostgreSQL, BullMQ reads each state apart. */
export async function idsOf(store: Store, types: readonly string[]): Promise<string[]> {
  if (types.length === 0) return [];
  if (!store.isPostgres) return store.queue.getRanges(types as Bull.JobType[], 0, -1, true);
  // The state 'waiting' includes the prioritized jobs here.
  const sql = `SELECT id FROM job WHERE queue = $1 AND state::text = ANY($2)
    ORDER BY COALESCE(finished_at_ms, process_at_ms), seq`;
  return (await store.query<{ id: string }>(sql, types)).map(({ id }) => id);
}
