import type { TopicConfig } from '../../common/config.ts';
import type { ErrorCode } from '../../common/errors.ts';
import { InFlight } from '../../common/in-flight.ts';
import type { PartitionInfo, PartitionLog } from '../../common/types.ts';
import { CommitQueue, UnpublishedBatches } from './commit-queue.ts';
import { isUnderMinIsr } from './min-isr.ts';

/**
 * A long poll, which completes when the HWM passes its offset or when it times out. To keep waiting, it
 * raises its offset.
 */
export interface WaitingRead {
  offset: number;
  respond(error: ErrorCode): void;
}

/** Produced and consumed totals since the broker opened the replica. */
export interface Traffic {
  recordsIn: number;
  bytesIn: number;
  recordsOut: number;
  bytesOut: number;
}

/** A replica is offline if the broker's disk has failed. It then neither accepts nor serves records. */
export type ReplicaState = 'online' | 'offline';

/**
 * Where a follower's records come from. 'ring': the leader's tail ring. 'log': the leader's log, until the
 * replica reaches the ring again. 'unverified': also the leader's log, but this log has not been checked
 * for divergence yet, so the leader does not count it.
 */
type RecordSource = 'ring' | 'log' | 'unverified';

/** The target of a leadership transfer. It leads once it has everything below `end`. */
type Successor = { readonly id: number; readonly end: number };

/**
 * One partition's replica on one broker, used only by that broker's thread. Each public field is written by one other
 * class. All other state changes through the methods here. Its offsets, in a leader's log:
 *
 *   log.logStart     hwm                storedEnd           log.written   log.leo
 *        | committed  | waits for the ISR   |  waits for a sync  |  staged   |
 */
export class Replica {
  readonly id: number;
  #info: PartitionInfo;
  config: TopicConfig;
  readonly log: PartitionLog;
  readonly brokerId: number;
  #state: ReplicaState = 'online';
  #storedEnd: number;
  #truncations = 0;
  /**
   * The maximal ISR without the leader: the members of the ISR, and the followers that this leader has
   * admitted while the change of the ISR is not yet committed. A record is committed once all of them have
   * it.
   */
  #awaited: readonly number[] = [];
  #hwm = 0;
  #leaderEpochStart = 0;
  #deletedTo = 0;
  #successor: Successor | undefined;
  #source: RecordSource = 'ring';
  /** The leader's batches above the HWM, in offset order, and the clients that wait for them. */
  readonly pending = new CommitQueue();
  /** The long polls that wait for the HWM to rise. */
  readonly reads = new InFlight<WaitingRead>();
  /** Whether Commits has this partition in its list of those with records above the HWM. */
  isWatched = false;
  /** The bytes appended since the broker last flushed its logs. While there are any, DurableLogs lists this replica. */
  stagedBytes = 0;
  /**
   * Recovery has cut valid batches up to this offset. Readers may have seen them, so a leader continues here instead of
   * reusing their offsets.
   */
  cutEnd = 0;
  readonly traffic: Traffic = { recordsIn: 0, bytesIn: 0, recordsOut: 0, bytesOut: 0 };
  /** The follower's batches that are in the log, but not below the stored end yet. */
  readonly unpublished = new UnpublishedBatches();
  /** The followers' lag, tracked while there are uncommitted records. */
  lag: LagState | undefined;

  constructor(info: PartitionInfo, config: TopicConfig, log: PartitionLog, brokerId: number) {
    this.id = info.id;
    this.#info = info;
    this.config = config;
    this.log = log;
    this.brokerId = brokerId;
    // An opened log has been checked, and with fsync it has been synced.
    this.#storedEnd = log.written;
    this.update(info);
  }

  /** The partition as the coordinator last announced it. */
  get info(): PartitionInfo {
    return this.#info;
  }

  /** Applies an announcement. It ends a leadership transfer, and the wait for followers that are not in its ISR. */
  update(info: PartitionInfo): void {
    this.#info = info;
    this.#successor = undefined;
    this.#awaited = info.isr.filter((id) => id !== info.leader);
  }

  /** Makes commits wait for this follower, although it is not in the ISR yet (KIP-497). */
  awaitFollower(follower: number): void {
    if (!this.isAwaited(follower)) this.#awaited = [...this.#awaited, follower];
  }

  /** Whether the HWM waits for this follower. */
  isAwaited(follower: number): boolean {
    return this.#awaited.includes(follower);
  }

  get state(): ReplicaState {
    return this.#state;
  }

  becomeOffline(): void {
    this.#state = 'offline';
    this.#successor = undefined;
    this.unpublished.clear();
  }

  /**
   * The end of the batches that are written, and with durability 'fsync' also synced. It counts for the HWM, and
   * is published as this replica's LEO. It never exceeds what is written, and decreases only on truncation.
   */
  get storedEnd(): number {
    return this.#storedEnd;
  }

  /** Counts truncations. A sync that started before one says nothing about what was written after it. */
  get truncations(): number {
    return this.#truncations;
  }

  markStored(end: number): void {
    const { written } = this.log;
    if (end < this.#storedEnd || end > written)
      this.#fail(`be stored up to ${end}: expected an end from ${this.#storedEnd} to ${written}`);
    this.#storedEnd = end;
  }

  /**
   * The high watermark. It never passes the LEO, and falls only in onTruncated(). On a leader it never exceeds
   * the LEO of an ISR member. On a follower it is the leader's last known HWM, capped at the end of this log.
   */
  get hwm(): number {
    return this.#hwm;
  }

  raiseHwm(hwm: number): void {
    const { leo } = this.log;
    if (hwm < this.#hwm || hwm > leo) this.#fail(`raise its HWM from ${this.#hwm} to ${hwm} at LEO ${leo}`);
    this.#hwm = hwm;
    this.log.committed = hwm;
  }

  /**
   * Updates a follower with the HWM that the leader has published for this epoch, or -1 for none. A new leader's
   * may be lower than its predecessor's.
   */
  followHwm(hwm: number): void {
    if (hwm === -1) return;
    this.#hwm = Math.max(this.#hwm, Math.min(hwm, this.log.written));
    // A follower that catches up applies retention to what it is about to append.
    this.log.committed = Math.max(this.#hwm, hwm);
  }

  /** Call this after the log was truncated or restarted. The remaining records stay stored and committed. */
  onTruncated(): void {
    const { logStart, written, committed } = this.log;
    this.#storedEnd = Math.max(logStart, Math.min(this.#storedEnd, written));
    this.#hwm = Math.min(this.#hwm, written);
    this.log.committed = Math.min(committed, written);
    this.#truncations++;
    this.unpublished.truncateTo(written);
  }

  /** The leader's LEO at the start of its epoch. Everything acknowledged earlier lies below. */
  get leaderEpochStart(): number {
    return this.#leaderEpochStart;
  }

  /** The epoch is stored before any of its batches, even if none ever follows. Throws on disk errors. */
  beginLeaderEpoch(hwm: number): void {
    const { log, info } = this;
    if (!this.isLeader) this.#fail('begin a leader epoch as a follower');
    log.beginEpoch(info.epoch);
    this.raiseHwm(hwm);
    this.#leaderEpochStart = log.leo;
    this.#deletedTo = log.logStart;
  }

  /**
   * The leader's log start at the start of its epoch, or after the last deletion of records since. A replica
   * whose log starts earlier may not join the ISR: it would bring deleted records back.
   */
  get deletedTo(): number {
    return this.#deletedTo;
  }

  /** Advances a leader's log start to `offset`, unless it is already later. Throws on disk errors. */
  deleteBefore(offset: number): void {
    if (!this.isLeader || offset > this.#hwm)
      this.#fail(`delete records below ${offset} at HWM ${this.#hwm}`);
    this.log.deleteBefore(offset);
    this.#deletedTo = this.log.logStart;
  }

  /** The next leader, from the start of a leadership transfer until the next update(). Meanwhile nothing is appended. */
  get successor(): Successor | undefined {
    return this.#successor;
  }

  transferTo(broker: number): void {
    if (!this.isLeader) this.#fail('transfer leadership as a follower');
    this.#successor = { id: broker, end: this.log.leo };
  }

  get source(): RecordSource {
    return this.#source;
  }

  /** A log joins the ring only once it is verified: the ring's frames would hide where it diverges. */
  switchSource(source: RecordSource): void {
    if (source === 'ring' && this.#source === 'unverified')
      this.#fail('join the ring with an unverified log');
    this.#source = source;
  }

  /**
   * Whether the committed ISR is large enough to commit records. While a replica outside it could still be
   * elected (KIP-966), nothing may be committed that it would lack.
   */
  get hasMinIsr(): boolean {
    const { eligible } = this.info;
    if (eligible !== undefined && eligible.length > 0) return false;
    return !isUnderMinIsr(this.info, this.config['min.insync.replicas']);
  }

  get isLeader(): boolean {
    return this.info.leader === this.brokerId;
  }

  /** Whether this replica still leads, and has done so since this epoch. */
  leadsIn(epoch: number): boolean {
    return this.#state === 'online' && this.isLeader && this.info.epoch === epoch;
  }

  /**
   * Calls `done` on the leader once the log is committed up to `end`, or with an error if the outcome is
   * unknown.
   */
  whenCommitted(done: (error: ErrorCode) => void, end = this.log.leo): void {
    if (this.hwm >= end) {
      done('NONE');
      return;
    }
    const commit: WaitingRead = {
      offset: end - 1,
      respond: (error) => {
        this.reads.delete(commit);
        done(error);
      },
    };
    this.reads.add(commit);
  }

  /** Computes the HWM: the lowest LEO in the maximal ISR, but never less than before. `leoOf` returns a follower's LEO. */
  committable(leoOf: (brokerId: number, partitionId: number) => number): number {
    if (!this.hasMinIsr) return this.hwm;
    let lowest = this.#storedEnd;
    for (const follower of this.#awaited) {
      lowest = Math.min(lowest, leoOf(follower, this.id));
      // The HWM cannot rise, whatever the LEOs of the others are.
      if (lowest <= this.hwm) return this.hwm;
    }
    return Math.max(lowest, this.hwm);
  }

  /** Reports a bug. It stops the broker, which is safer than continuing with a broken state. */
  #fail(transition: string): never {
    throw new Error(`Partition ${this.id} cannot ${transition}.`);
  }
}

/** One follower's lag in one partition. */
export interface FollowerState {
  /** The time of the last check whose log end the follower has reached, by IsrTracker's clock. */
  caughtUpMs: number;
  /** Consecutive checks at which it exceeded replica.lag.max.messages. */
  checksBehind: number;
  /** When it was last reported as lagging. */
  reportedMs: number;
}

/** The leader's log end at one check. */
export interface Mark {
  readonly ms: number;
  readonly leo: number;
}

/** What a leader keeps from one check to the next. */
export interface LagState {
  readonly leaderEpoch: number;
  /** The number of the last round that has checked this partition. */
  round: number;
  /** The mark of that round. */
  last: Mark;
  /** A sample of the earlier marks, oldest first. */
  readonly marks: Mark[];
  readonly followers: Map<number, FollowerState>;
}
