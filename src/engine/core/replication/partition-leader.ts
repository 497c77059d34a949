import type { ErrorCode } from '../../common/errors.ts';
import type { EpochEnd, PartitionInfo, PartitionLog } from '../../common/types.ts';
import type { LogEnd } from '../metadata/startup-election.ts';
import type { Replica } from './replica.ts';

// A leader's replication logic, without messaging or timers. It decides which fetches the leader serves, how its epoch
// starts and ends, and which followers must have a record before the high watermark (HWM) passes it.

/** A follower's request for records, like Kafka's Fetch between replicas. */
export interface ReplicaFetch {
  readonly id: number;
  /** The leader epoch that the follower knows. */
  readonly epoch: number;
  readonly leo: number;
  /** The newest epoch in the follower's log. Undefined once that log is known to match this leader's log. */
  readonly lastEpoch: number | undefined;
  /** Whether the last batch that the leader sent from this offset was corrupt. */
  readonly wasCorrupt?: boolean;
  /** Set if the follower is throttled. */
  readonly maxBytes?: number;
}

/**
 * The outcome of a follower's fetch. 'DIVERGED' means that the follower must truncate its log (see `epochEnd`).
 * 'NOT_READABLE' means that the leader's log is corrupt at the requested offset.
 */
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
  /** Set with 'DIVERGED'. The leader's newest epoch up to the follower's `lastEpoch`, and the offset where it ends. */
  readonly epochEnd?: EpochEnd;
  /**
   * Set with 'DIVERGED' if the follower has only the first part of a batch, which an earlier leader's compaction split.
   * `epochEnd` is then the start of that batch. The truncation loses no record, because this leader has the whole
   * batch.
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

/** Validates a follower's fetch. The error is 'NONE' if the follower can continue from the end of its log. */
export function handleReplicaFetch(replica: Replica | undefined, fetch: ReplicaFetch): ReplicaFetchResponse {
  if (replica === undefined) return errorResponse('NOT_LEADER_OR_FOLLOWER');
  const error = leadershipError(replica, fetch.epoch);
  if (error !== 'NONE') return errorResponse(error);
  if (replica.state !== 'online') return errorResponse('KAFKA_STORAGE_ERROR');
  const { log } = replica;
  const { logStart, leo: logEnd } = log;
  const { leo, lastEpoch } = fetch;
  // A follower without epochs has an empty log, which must begin at this leader's log start. An earlier leader may have
  // made it begin at a later offset. If the follower continued from there, it would miss the records before it.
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
 * Returns a leader's high watermark at startup. Records that all ISR members have count as committed, even if the saved
 * high watermark is lower, or the ISR is smaller than min.insync.replicas. But if a replica outside the ISR is eligible
 * to lead, the saved value stays, because that replica may lack some of those records.
 */
export function hwmAtStart(replica: Replica, followers: readonly LogEnd[]): number {
  const { eligible = [] } = replica.info;
  if (eligible.length > 0) return replica.hwm;
  const common = followers.map((end) => commonEnd(replica.log, end));
  return Math.max(replica.hwm, Math.min(replica.log.leo, ...common));
}

/**
 * Admits a follower that has caught up, and returns whether it was admitted. From then on, commits wait for the
 * follower, even before the controller has added it to the ISR. `leo` is the follower's log end offset in this epoch,
 * or -1 if it is unknown.
 *
 * The follower must have reached both the high watermark and the start of this leader's epoch. If
 * replica.lag.max.messages is set, it may lag by at most half that limit, so that it does not drop out again
 * immediately.
 */
export function admitFollower(replica: Replica, epoch: number, follower: number, leo: number): boolean {
  if (leadershipError(replica, epoch) !== 'NONE' || replica.state !== 'online') return false;
  // Reject a broker that is not among the replicas. Its lag is never checked, so it could block commits forever.
  if (!replica.info.replicas.includes(follower)) return false;
  if (leo === -1 || leo < replica.hwm) return false;
  // Reaching the HWM is not enough: a new leader's HWM may lie below records that the previous leader acknowledged.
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

/**
 * Returns the offset up to which two logs are known to agree. If `log` contains the other log's last epoch, this is the
 * lower of the two offsets at which that epoch ends. Otherwise it is 0.
 */
export function commonEnd(log: Pick<PartitionLog, 'endOfEpoch'>, other: LogEnd): number {
  const { epoch, endOffset } = log.endOfEpoch(other.lastEpoch);
  return epoch === other.lastEpoch ? Math.min(other.leo, endOffset) : 0;
}

/** The leader epoch that a client sends if it accepts any replica, or does not know the real epoch. */
export const ANY_EPOCH = -1;
