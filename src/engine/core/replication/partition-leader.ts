import type { ErrorCode } from '../../common/errors.ts';
import type { EpochEnd, PartitionInfo, PartitionLog } from '../../common/types.ts';
import type { LogEnd } from '../metadata/reopening.ts';
import type { Replica } from './replica.ts';

// The decisions of a leader: which fetches it answers, how its epoch begins and ends, and which followers its
// HWM waits for. The caller provides ports, rings and timers.

/** A follower's request for what its log lacks, like Kafka's Fetch between replicas. */
export interface ReplicaFetch {
  readonly id: number;
  /** The leader epoch that the follower knows. */
  readonly epoch: number;
  readonly leo: number;
  /** The newest epoch in the follower's log, if that has not been compared with this leader's log yet. */
  readonly lastEpoch: number | undefined;
  /** Whether the batch that the leader last sent from here was damaged. */
  readonly wasDamaged?: boolean;
  /** Set if the follower is throttled. */
  readonly maxBytes?: number;
}

/** 'DIVERGED': see `epochEnd`. 'NOT_READABLE': the leader's log is damaged there. */
export type ReplicaFetchError =
  | 'NONE'
  | 'FENCED_LEADER_EPOCH'
  | 'UNKNOWN_LEADER_EPOCH'
  | 'NOT_LEADER_OR_FOLLOWER'
  | 'KAFKA_STORAGE_ERROR'
  | 'OFFSET_OUT_OF_RANGE'
  | 'DIVERGED'
  | 'NOT_READABLE';

export interface ReplicaFetchAnswer {
  readonly error: ReplicaFetchError;
  /** The bounds of the leader's log; 0 if this broker does not answer as the leader. */
  readonly logStart: number;
  readonly logEnd: number;
  /** With 'DIVERGED': the newest epoch of the leader that is not above the follower's, and where it ended. */
  readonly epochEnd?: EpochEnd;
  /**
   * If the follower has to begin at `logStart`: what the leader knew of idempotent producers at that offset.
   */
  readonly producers?: Uint8Array;
}

type LeadershipError = 'NONE' | 'FENCED_LEADER_EPOCH' | 'UNKNOWN_LEADER_EPOCH' | 'NOT_LEADER_OR_FOLLOWER';

/**
 * Whether this replica leads in the given epoch, with Kafka's errors. FENCED_LEADER_EPOCH: the caller has to
 * refresh its metadata. UNKNOWN_LEADER_EPOCH: this broker has not heard of that epoch yet, so the caller
 * should try again.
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

/** Whether a follower can have batches from its LEO on, or what it has to do first. */
export function answerReplicaFetch(replica: Replica | undefined, fetch: ReplicaFetch): ReplicaFetchAnswer {
  if (replica === undefined) return refusal('NOT_LEADER_OR_FOLLOWER');
  const error = leadershipError(replica, fetch.epoch);
  if (error !== 'NONE') return refusal(error);
  if (replica.state !== 'online') return refusal('KAFKA_STORAGE_ERROR');
  const { log } = replica;
  const { logStart, leo: logEnd } = log;
  const { leo, lastEpoch } = fetch;
  // A log without epochs is empty and cannot diverge. But it may begin elsewhere, under a leader whose
  // records are gone. If it went on there, it would lack the earlier records of this log.
  if (lastEpoch === -1 && leo !== logStart) return { error: 'OFFSET_OUT_OF_RANGE', logStart, logEnd };
  if (lastEpoch !== undefined && lastEpoch !== -1) {
    const epochEnd = log.endOfEpoch(lastEpoch);
    if (epochEnd.epoch !== lastEpoch || leo > epochEnd.endOffset)
      return { error: 'DIVERGED', logStart, logEnd, epochEnd };
  }
  const isWithin = leo >= logStart && leo <= logEnd;
  return { error: isWithin ? 'NONE' : 'OFFSET_OUT_OF_RANGE', logStart, logEnd };
}

function refusal(error: ReplicaFetchError): ReplicaFetchAnswer {
  return { error, logStart: 0, logEnd: 0 };
}

/**
 * Begins this replica's epoch as the leader. The epoch is in the log before any of its batches, even if none
 * ever follows. Throws what the disk throws.
 */
export function beginLeaderEpoch(replica: Replica, hwm: number): void {
  const { log, info } = replica;
  log.beginEpoch(info.epoch);
  replica.hwm = hwm;
  replica.leaderEpochStart = log.leo;
  replica.deletedTo = log.logStart;
  replica.pace = undefined;
  log.committed = hwm;
}

/**
 * The HWM after a start: what the whole ISR has is committed, even if no such HWM was saved. That holds
 * with too few in-sync replicas too, unless a replica outside the ISR may lead later: it may lack some of
 * these records.
 */
export function hwmAtStart(replica: Replica, followers: readonly LogEnd[]): number {
  const { eligible = [] } = replica.info;
  if (eligible.length > 0) return replica.hwm;
  const common = followers.map((end) => commonEnd(replica.log, end));
  return Math.max(replica.hwm, Math.min(replica.log.leo, ...common));
}

/**
 * Admits a follower: from now on the HWM waits for it, before the larger ISR is committed. The follower must
 * have reached the HWM and the end of the log at the start of this leader's epoch. `leo` is its LEO in this
 * epoch, or -1 if it has none. With replica.lag.max.messages set, it has to be within half of that, so that
 * it does not leave the ISR again at once.
 */
export function admitFollower(replica: Replica, epoch: number, follower: number, leo: number): boolean {
  if (leadershipError(replica, epoch) !== 'NONE' || replica.state !== 'online') return false;
  // The lag of brokers without a replica is never checked, so one in the ISR could block the HWM forever.
  if (!replica.info.replicas.includes(follower)) return false;
  if (leo === -1 || leo < replica.hwm) return false;
  // A new leader's HWM may lie below what the previous leader had committed and acknowledged.
  if (leo < replica.leaderEpochStart) return false;
  const messagesMax = replica.config['replica.lag.max.messages'];
  if (messagesMax !== -1 && replica.log.leo - leo > messagesMax / 2) return false;
  replica.propose(follower);
  return true;
}

/**
 * Another broker is to lead in a later epoch, though this one runs. From now on no producer's batch is taken,
 * so that the next leader can get them all. Commits and followers go on as before. False if there is nothing
 * to hand over.
 */
export function beginHandOver(replica: Replica, { leader, epoch }: PartitionInfo): boolean {
  if (!replica.isLeader || replica.state !== 'online' || epoch <= replica.info.epoch) return false;
  replica.successor = { id: leader, end: replica.log.leo };
  return true;
}

/**
 * Whether the next leader has every record that this one may have acknowledged, or the hand-over has ended.
 */
export function isHandedOver(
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

/** The epoch in a request whose sender accepts any replica, or does not know the leader epoch. */
export const ANY_EPOCH = -1;
