import type { ErrorCode } from '../../common/errors.ts';
import type { EpochEnd, PartitionInfo, PartitionLog } from '../../common/types.ts';
import type { LogEnd } from '../metadata/startup-election.ts';
import type { Replica } from './replica.ts';

// A leader's decisions: which fetches it serves, how its epoch starts and ends, and which followers its HWM
// waits for. The caller provides ports, rings and timers.

/** A follower's request for records, like Kafka's Fetch between replicas. */
export interface ReplicaFetch {
  readonly id: number;
  /** The leader epoch that the follower knows. */
  readonly epoch: number;
  readonly leo: number;
  /** The newest epoch in the follower's log, if that has not been compared with this leader's log yet. */
  readonly lastEpoch: number | undefined;
  /** Whether the last batch that the leader sent from this offset was corrupt. */
  readonly wasCorrupt?: boolean;
  /** Set if the follower is throttled. */
  readonly maxBytes?: number;
}

/** 'DIVERGED': see `epochEnd`. 'NOT_READABLE': the leader's log is corrupt at that offset. */
export type ReplicaFetchError =
  | 'NONE'
  | 'FENCED_LEADER_EPOCH'
  | 'UNKNOWN_LEADER_EPOCH'
  | 'NOT_LEADER_OR_FOLLOWER'
  | 'KAFKA_STORAGE_ERROR'
  | 'OFFSET_OUT_OF_RANGE'
  | 'DIVERGED'
  | 'NOT_READABLE';

export interface ReplicaFetchResponse {
  readonly error: ReplicaFetchError;
  /** The bounds of the leader's log, or 0 if the fetch was rejected. */
  readonly logStart: number;
  readonly logEnd: number;
  /** With 'DIVERGED': the newest epoch of the leader that is not above the follower's, and where it ended. */
  readonly epochEnd?: EpochEnd;
  /**
   * With 'DIVERGED': the follower has only the first part of a batch that compaction has split, and `epochEnd` is where
   * that batch begins. The leader has the whole batch, so the truncation loses no record.
   */
  readonly isSplitBatch?: boolean;
  /** The producer snapshot at `logStart`, if the follower has to restart there. */
  readonly producers?: Uint8Array;
}

type LeadershipError = 'NONE' | 'FENCED_LEADER_EPOCH' | 'UNKNOWN_LEADER_EPOCH' | 'NOT_LEADER_OR_FOLLOWER';

/**
 * Checks that this replica leads in the given epoch. After FENCED_LEADER_EPOCH the caller must refresh its
 * metadata. After UNKNOWN_LEADER_EPOCH it should retry, because this broker's metadata is behind.
 */
export function leadershipError(replica: Replica, epoch: number): LeadershipError {
  const { info } = replica;
  if (epoch < info.epoch) return 'FENCED_LEADER_EPOCH';
  if (epoch > info.epoch) return 'UNKNOWN_LEADER_EPOCH';
  return replica.isLeader ? 'NONE' : 'NOT_LEADER_OR_FOLLOWER';
}

/** Whether a request was rejected because of its leader epoch, or because another broker leads. */
export function isEpochMismatch(error: ErrorCode | ReplicaFetchError): boolean {
  return (
    error === 'FENCED_LEADER_EPOCH' || error === 'UNKNOWN_LEADER_EPOCH' || error === 'NOT_LEADER_OR_FOLLOWER'
  );
}

/** Returns whether a follower can fetch from its LEO, or what it has to do first. */
export function handleReplicaFetch(replica: Replica | undefined, fetch: ReplicaFetch): ReplicaFetchResponse {
  if (replica === undefined) return errorResponse('NOT_LEADER_OR_FOLLOWER');
  const error = leadershipError(replica, fetch.epoch);
  if (error !== 'NONE') return errorResponse(error);
  if (replica.state !== 'online') return errorResponse('KAFKA_STORAGE_ERROR');
  const { log } = replica;
  const { logStart, leo: logEnd } = log;
  const { leo, lastEpoch } = fetch;
  // A log without epochs is empty and cannot diverge. But it may start at another offset, set by a leader
  // whose records are gone. If it continued there, it would lack the earlier records of this log.
  if (lastEpoch === -1 && leo !== logStart) return { error: 'OFFSET_OUT_OF_RANGE', logStart, logEnd };
  if (lastEpoch !== undefined && lastEpoch !== -1) {
    const epochEnd = log.endOfEpoch(lastEpoch);
    if (epochEnd.epoch !== lastEpoch || leo > epochEnd.endOffset)
      return { error: 'DIVERGED', logStart, logEnd, epochEnd };
  }
  const isInRange = leo >= logStart && leo <= logEnd;
  return { error: isInRange ? 'NONE' : 'OFFSET_OUT_OF_RANGE', logStart, logEnd };
}

function errorResponse(error: ReplicaFetchError): ReplicaFetchResponse {
  return { error, logStart: 0, logEnd: 0 };
}

/**
 * At startup, what the whole ISR has is committed, even if no such HWM was saved. That also holds with too
 * few in-sync replicas, unless a replica outside the ISR may lead later: it may lack some of these records.
 */
export function hwmAtStart(replica: Replica, followers: readonly LogEnd[]): number {
  const { eligible = [] } = replica.info;
  if (eligible.length > 0) return replica.hwm;
  const common = followers.map((end) => commonEnd(replica.log, end));
  return Math.max(replica.hwm, Math.min(replica.log.leo, ...common));
}

/**
 * Adds a follower to the maximal ISR: the HWM waits for it even before the larger ISR is committed. The
 * follower must have reached the HWM and the start of this leader's epoch. `leo` is its LEO in this epoch, or
 * -1 if it has none. With replica.lag.max.messages set, it must be within half of that, so that it does not
 * drop out again at once.
 */
export function admitFollower(replica: Replica, epoch: number, follower: number, leo: number): boolean {
  if (leadershipError(replica, epoch) !== 'NONE' || replica.state !== 'online') return false;
  // The lag of brokers without a replica is never checked, so one in the ISR could block the HWM forever.
  if (!replica.info.replicas.includes(follower)) return false;
  if (leo === -1 || leo < replica.hwm) return false;
  // A new leader's HWM may lie below what the previous leader had committed and acknowledged.
  if (leo < replica.leaderEpochStart) return false;
  const maxLagMessages = replica.config['replica.lag.max.messages'];
  if (maxLagMessages !== -1 && replica.log.leo - leo > maxLagMessages / 2) return false;
  replica.awaitFollower(follower);
  return true;
}

/**
 * Starts a leadership transfer to the leader of a later epoch. Appends stop, so that the new leader can catch
 * up; commits and replication continue. Returns false if there is nothing to transfer.
 */
export function startTransfer(replica: Replica, { leader, epoch }: PartitionInfo): boolean {
  if (!replica.isLeader || replica.state !== 'online' || epoch <= replica.info.epoch) return false;
  replica.transferTo(leader);
  return true;
}

/** Whether the new leader has every record that this one may have acknowledged, or the transfer has ended. */
export function isTransferDone(
  replica: Replica,
  leoOf: (brokerId: number, partitionId: number) => number,
): boolean {
  const { successor, id } = replica;
  return successor === undefined || leoOf(successor.id, id) >= successor.end;
}

/** Returns the offset up to which two logs certainly agree: the earlier end of an epoch that both know. */
export function commonEnd(log: Pick<PartitionLog, 'endOfEpoch'>, other: LogEnd): number {
  const { epoch, endOffset } = log.endOfEpoch(other.lastEpoch);
  return epoch === other.lastEpoch ? Math.min(other.leo, endOffset) : 0;
}

/** Sent by a client that accepts any replica, or does not know the leader epoch. */
export const ANY_EPOCH = -1;
