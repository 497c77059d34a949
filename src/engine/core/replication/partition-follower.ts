import type { EpochEnd, PartitionInfo } from '../../common/types.ts';
import type { ReplicaFetch, ReplicaFetchAnswer } from './partition-leader.ts';
import type { Replica } from './replica.ts';

// The decisions of a follower: its role, what it fetches from its leader, what an answer means for its log,
// and which frames of the leader's ring it takes. The caller provides ports, rings and timers.

/** 'outdated': announced under an earlier leader epoch. 'leaves': the broker has lost its replica. */
export type RoleChange = 'outdated' | 'same epoch' | 'leads' | 'follows' | 'leaves';

/** What an announcement changes for a broker. After any new epoch or leader, followers compare their logs. */
export function roleChange(before: PartitionInfo, after: PartitionInfo, broker: number): RoleChange {
  if (after.epoch < before.epoch) return 'outdated';
  if (!after.replicas.includes(broker)) return 'leaves';
  // A broker that leaves and returns before its replica was removed has missed what came in between.
  if (!before.replicas.includes(broker)) return 'follows';
  if (after.epoch === before.epoch && after.leader === before.leader) return 'same epoch';
  return after.leader === broker ? 'leads' : 'follows';
}

/** What this follower fetches next. */
export function replicaFetchOf(replica: Replica): ReplicaFetch {
  const { id, info, log, source } = replica;
  return {
    id,
    epoch: info.epoch,
    leo: log.leo,
    lastEpoch: source === 'unproven' ? log.lastEpoch : undefined,
  };
}

/** A leader's answer, with what identifies the fetch. */
export interface LogAnswer extends ReplicaFetchAnswer {
  /** The leader epoch of the fetch. An answer for another epoch is ignored. */
  readonly epoch: number;
  /** The end of the log in the fetch. If the log no longer ends there, the answer is ignored. */
  readonly leo: number;
}

/**
 * What to do after an answer. 'ignore': nothing, the answer does not fit the replica's present state. 'wait':
 * fetch again later, since the answer would be the same now. 'refetch': fetch again, after the log may have
 * been truncated. 'restarted': the log was emptied and begins elsewhere. 'append': append the leader's
 * batches.
 */
export type FollowerStep = 'ignore' | 'wait' | 'refetch' | 'restarted' | 'append';

/**
 * Applies an answer of `leader`. Truncates the log as far as necessary, by epoch and never by HWM (KIP-101,
 * KIP-279). Once `source` is no longer 'unproven', the leader has everything that this log holds, and its LEO
 * counts.
 */
export function takeAnswer(replica: Replica, leader: number, answer: LogAnswer): FollowerStep {
  const { info, log, source } = replica;
  if (info.leader !== leader || info.epoch !== answer.epoch) return 'ignore';
  if (source === 'ring' || replica.state !== 'online' || log.leo !== answer.leo) return 'ignore';
  switch (answer.error) {
    case 'NONE':
      replica.source = 'log';
      return 'append';
    case 'DIVERGED':
      cut(replica, answer.epochEnd as EpochEnd);
      return 'refetch';
    case 'OFFSET_OUT_OF_RANGE':
      // The leader's log ends earlier. The next fetch finds by epoch how much both share. An empty log shares
      // nothing.
      if (log.leo > answer.logEnd && log.lastEpoch !== -1) {
        const isNews = source === 'log';
        replica.source = 'unproven';
        return isNews ? 'refetch' : 'wait';
      }
      // The leader has dropped what this replica needs, or this log is empty: begin where the leader's log
      // begins.
      log.restartAt(answer.logStart, answer.producers);
      replica.hwm = Math.min(replica.hwm, answer.logStart);
      replica.source = 'log';
      return 'restarted';
    default:
      return 'wait';
  }
}

/**
 * Truncates the log to where the epoch ended earlier in one of the two logs. They agree at most up to there.
 */
function cut(replica: Replica, theirs: EpochEnd): void {
  const { log } = replica;
  const { leo, lastEpoch } = log;
  const ours = log.endOfEpoch(theirs.epoch);
  log.truncateTo(Math.max(log.logStart, Math.min(theirs.endOffset, ours.endOffset)));
  replica.restart();
  replica.hwm = Math.min(replica.hwm, log.leo);
  // Nothing was truncated: the newest epoch here never got a batch, and both logs know the epochs of all
  // others.
  if (log.leo === leo && log.lastEpoch === lastEpoch) replica.source = 'log';
}

/** What to do with a batch in the leader's ring. 'unfit': it does not continue this log. */
export function judgeFrame(replica: Replica, baseOffset: number, epoch: number): 'known' | 'next' | 'unfit' {
  const { leo } = replica.log;
  if (baseOffset < leo) return 'known';
  return baseOffset === leo && epoch === replica.info.epoch ? 'next' : 'unfit';
}

const RETRY_FIRST_MS = 25;
const RETRY_LAST_MS = 1_000;

/** How long a follower waits before it fetches again, after this many answers in a row without progress. */
export function retryAfterMs(failures: number): number {
  return Math.min(RETRY_LAST_MS, RETRY_FIRST_MS * 2 ** Math.min(failures, 10));
}
