// Requests about the jobs of a queue go to the leaders of its partitions.

import {
  deletedTopic,
  leaderStopped,
  notAuthorizedMessage,
  requireLeader,
} from '../../engine/client/common-errors.ts';
import type { Link } from '../../engine/client/link.ts';
import { decodeRecords } from '../../engine/client/record-decoding.ts';
import type { Session } from '../../engine/client/session.ts';
import { responseError, TidemarkError } from '../../engine/common/errors.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS } from '../../engine/common/limits.ts';
import type { PartitionInfo, ReadRecord } from '../../engine/common/types.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';

const RETRY_MS = 20;
const NO_BYTES = Buffer.alloc(0);

/** Maps each leader to its partitions of a queue. Leaves out partitions without a leader. */
export function partitionsByLeader(
  session: Session,
  queue: string,
): ReadonlyMap<number, readonly PartitionInfo[]> {
  const leaders = new Map<number, PartitionInfo[]>();
  for (const info of session.metadata.known(queue)?.partitions ?? []) {
    if (info.unavailable !== undefined) continue;
    const led = leaders.get(info.leader);
    if (led === undefined) leaders.set(info.leader, [info]);
    else led.push(info);
  }
  return leaders;
}

/**
 * Sends a request to the leader of a partition, and retries during leader changes until the timeout has
 * elapsed. Rejects at once if disk failures have left the partition without a leader, as `send` does.
 */
export async function requestFromLeader<T>(
  session: Session,
  queue: string,
  partition: number,
  send: (link: Link) => Promise<T>,
): Promise<T> {
  const endMs = nowMs() + DEFAULT_ADMIN_TIMEOUT_MS;
  session.hold();
  try {
    for (;;) {
      session.requireOpen();
      try {
        return await send(linkTo(session, queue, partition));
      } catch (error) {
        const isLasting = session.metadata.known(queue)?.partitions[partition]?.failure !== undefined;
        if (!(error instanceof TidemarkError) || !error.retriable || isLasting || nowMs() >= endMs)
          throw error;
      }
      await pause(systemClock, RETRY_MS);
    }
  } finally {
    session.release();
  }
}

function linkTo(session: Session, queue: string, partition: number): Link {
  const info = session.metadata.known(queue)?.partitions[partition];
  if (info === undefined) throw deletedTopic(queue);
  requireLeader(info);
  const link = session.link(info.leader);
  if (link === undefined) throw leaderStopped(info);
  return link;
}

export function noQueue(topic: string): TidemarkError {
  return new TidemarkError(
    'INVALID_ARGUMENT',
    `The topic '${topic}' is not a queue: its records are retained for consumers. If a producer has created it for jobs, before the queue was first used, make it one: admin.alterTopicConfig('${topic}', { set: { 'cleanup.policy': 'queue' } }). Jobs are deleted once they are done. Otherwise choose another name.`,
  );
}

/** Throws the error that a leader's response has for a partition. */
export function requireServed(
  queue: string,
  { partition, errorCode }: { readonly partition: number; readonly errorCode: number },
): void {
  const code = responseError(errorCode);
  if (code === 'TOPIC_AUTHORIZATION_FAILED')
    throw new TidemarkError(code, notAuthorizedMessage('read', queue));
  if (code === 'INVALID_ARGUMENT') throw noQueue(queue);
  if (code !== 'NONE')
    throw new TidemarkError(
      code,
      `Partition ${partition} of the queue '${queue}' does not serve jobs: ${code}.`,
    );
}

/** Jobs with consecutive offsets, as a leader lists them. */
interface JobRun {
  readonly firstOffset: number;
  readonly lastOffset: number;
  readonly firstId: number;
}

/**
 * Calls back for each of these jobs, with its record. The batches may hold other records, and may be in
 * another order. Returns how many jobs have no readable record.
 */
export function visitJobs<R extends JobRun>(
  info: PartitionInfo,
  { jobs, records: bytes }: { readonly jobs: readonly R[]; readonly records: Uint8Array | null },
  visit: (record: ReadRecord, id: string, run: R) => void,
): number {
  if (jobs.length === 0) return 0;
  const first = Math.min(...jobs.map(({ firstOffset }) => firstOffset));
  const records = recordsFrom(info, first, bytes);
  let missing = 0;
  let at = 0;
  for (const run of jobs) {
    for (let offset = run.firstOffset; offset <= run.lastOffset; offset++) {
      if (records[at]?.offset !== offset) at = records.findIndex((record) => record.offset === offset);
      if (at === -1) missing++;
      else visit(records[at], `${info.partition}-${run.firstId + offset - run.firstOffset}`, run);
      at++;
    }
  }
  return missing;
}

/** Reads the records from `offset` on, up to the first corrupt batch. */
function recordsFrom(info: PartitionInfo, offset: number, bytes: Uint8Array | null): readonly ReadRecord[] {
  const bounds = { hwm: -1, logStart: -1, from: 0, to: bytes?.length ?? 0 };
  const response = { error: 'NONE', ...bounds, aborted: [], bytes: bytes ?? NO_BYTES } as const;
  const decoded = decodeRecords(info, offset, response);
  return decoded === 'corrupt' ? [] : decoded.records;
}
