import type { EpochEnd, PartitionInfo } from '../../common/types.ts';
import type { ReplicaFetch, ReplicaFetchResponse } from './partition-leader.ts';
import type { Replica } from './replica.ts';

// A follower's decisions: its role, what it fetches, how a response changes its log, and which frames of the
// leader's ring it appends. The caller provides ports, rings and timers.

/** 'outdated': the metadata is older than the replica's. 'leaves': the broker has lost its replica. */
export type RoleChange = 'outdated' | 'same epoch' | 'leads' | 'follows' | 'leaves';

/**
 * How new metadata changes a broker's role. After any new epoch or leader, followers check their logs for
 * divergence.
 */
export function roleChange(before: PartitionInfo, after: PartitionInfo, broker: number): RoleChange {
  if (after.epoch < before.epoch) return 'outdated';
  if (!after.replicas.includes(broker)) return 'leaves';
  // A broker that was removed and added again before its replica was deleted has missed the changes in
  // between.
  if (!before.replicas.includes(broker)) return 'follows';
  if (after.epoch === before.epoch && after.leader === before.leader)
    return (after.partitionEpoch ?? 0) < (before.partitionEpoch ?? 0) ? 'outdated' : 'same epoch';
  return after.leader === broker ? 'leads' : 'follows';
}

export function replicaFetchOf(replica: Replica): ReplicaFetch {
  const { id, info, log, source } = replica;
  return {
    id,
    epoch: info.epoch,
    leo: log.leo,
    lastEpoch: source === 'unverified' ? log.lastEpoch : undefined,
  };
}

/** A leader's response, with the fields that identify the fetch. */
export interface LogResponse extends ReplicaFetchResponse {
  /** The leader epoch of the fetch. A response for another epoch is ignored. */
  readonly epoch: number;
  /** The LEO of the fetch. If the log no longer ends there, the response is ignored. */
  readonly leo: number;
}

/**
 * What to do after a response. 'ignore': it is stale. 'wait': back off, since the response would be the same
 * now. 'refetch': fetch again, as the log may have been truncated. 'restarted': the log was emptied and
 * starts elsewhere. 'deferred': fetch again once the checkpoints allow the truncation. 'append': append the
 * leader's batches.
 */
export type FollowerStep = 'ignore' | 'wait' | 'refetch' | 'restarted' | 'deferred' | 'append';

/**
 * Truncates the log as far as necessary, by epoch and never by HWM (KIP-101, KIP-279). Once `source` is no
 * longer 'unverified', the leader has everything in this log, and its LEO counts.
 */
export function handleFetchResponse(replica: Replica, leader: number, response: LogResponse): FollowerStep {
  const { info, log, source } = replica;
  if (info.leader !== leader || info.epoch !== response.epoch) return 'ignore';
  if (source === 'ring' || replica.state !== 'online' || log.leo !== response.leo) return 'ignore';
  switch (response.error) {
    case 'NONE':
      replica.switchSource('log');
      return 'append';
    case 'DIVERGED':
      // The leader has deleted all epochs of this log. Truncating it first would leave a replica that may be in sync
      // with an end below offsets that were committed.
      if (response.epochEnd?.epoch === -1 && response.logStart > log.logStart)
        return restart(replica, response);
      return truncateToEpoch(replica, response);
    case 'OFFSET_OUT_OF_RANGE':
      // The leader's log ends earlier. The next fetch finds the common prefix by epoch. An empty log has
      // none.
      if (log.leo > response.logEnd && log.lastEpoch !== -1) {
        const wasVerified = source === 'log';
        replica.switchSource('unverified');
        return wasVerified ? 'refetch' : 'wait';
      }
      // The leader has deleted what this replica needs, or this log is empty: restart at the leader's log
      // start.
      return restart(replica, response);
    default:
      return 'wait';
  }
}

function restart(replica: Replica, { logStart, producers }: LogResponse): FollowerStep {
  const isRestarted = replica.log.restartAt(logStart, producers);
  replica.onTruncated();
  if (!isRestarted) return 'deferred';
  replica.switchSource('log');
  return 'restarted';
}

/** Truncates to the earlier of the epoch's ends in the two logs. They agree at most up to there. */
function truncateToEpoch(replica: Replica, response: LogResponse): FollowerStep {
  const { logStart: leaderStart, isSplitBatch } = response;
  const theirs = response.epochEnd as EpochEnd;
  const { log } = replica;
  const { leo, lastEpoch } = log;
  const ours = log.endOfEpoch(theirs.epoch);
  const end = Math.min(theirs.endOffset, ours.endOffset);
  // After a power loss or an unclean election, the logs can diverge among records that only this replica has deleted.
  // It then has nothing to continue from. Without epochs, its next fetch takes it to the leader's log start.
  const startsOver = Math.max(end, leaderStart) < log.logStart;
  // Records are no loss if the leader has deleted them, or is about to send them again in one batch.
  const unsavedTo = isSplitBatch ? leo : leaderStart;
  try {
    const isTruncated = startsOver
      ? log.restartAt(log.logStart, undefined, unsavedTo)
      : log.truncateTo(Math.max(log.logStart, end), unsavedTo);
    if (!isTruncated) return 'deferred';
  } finally {
    // A truncation that throws at a corrupt segment has already removed the later ones.
    replica.onTruncated();
  }
  // Only the fetch of an unverified log tells the leader that the log is empty now.
  if (startsOver) replica.switchSource('unverified');
  // If nothing was truncated, the logs differ only in a last epoch without batches, so this log is verified.
  else if (log.leo === leo && log.lastEpoch === lastEpoch) replica.switchSource('log');
  return 'refetch';
}

/** Classifies a batch in the leader's ring. 'out of order' means that it does not continue this log. */
export function checkFrame(
  replica: Replica,
  baseOffset: number,
  epoch: number,
): 'known' | 'next' | 'out of order' {
  const { leo } = replica.log;
  if (baseOffset < leo) return 'known';
  return baseOffset === leo && epoch === replica.info.epoch ? 'next' : 'out of order';
}

const MIN_BACKOFF_MS = 25;
const MAX_BACKOFF_MS = 1_000;

/** The backoff after this many consecutive fetches without progress. */
export function retryAfterMs(failures: number): number {
  return Math.min(MAX_BACKOFF_MS, MIN_BACKOFF_MS * 2 ** Math.min(failures, 10));
}
