import type { TopicConfig } from '../../common/config.ts';
import type { ErrorCode } from '../../common/errors.ts';
import { InFlight } from '../../common/in-flight.ts';
import type { PartitionInfo, PartitionLog } from '../../common/types.ts';
import { CommitQueue, UnpublishedBatches } from './commit-queue.ts';
import { isUnderMinIsr } from './min-isr.ts';

/**
 * A read that waits for new records, such as a long poll. `respond` is called when the high watermark passes `offset`,
 * or with an error. To keep waiting after that call, the read raises its `offset`.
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

/**
 * A replica is offline if the broker's disk has failed, or the broker has removed the replica. It then neither accepts
 * nor serves records.
 */
export type ReplicaState = 'online' | 'offline';

/**
 * Where a follower gets its records from:
 * - 'ring': the leader's tail ring, which holds its latest batches in shared memory.
 * - 'log': fetches from the leader's log, until the follower has caught up with the ring.
 * - 'unverified': like 'log', but the follower's log may still diverge from the leader's. Until that is checked, the
 *   leader ignores the follower's log end.
 */
type RecordSource = 'ring' | 'log' | 'unverified';

/** The target of a leadership transfer. It leads once it has everything below `end`. */
type Successor = { readonly id: number; readonly end: number };

/**
 * One partition's replica on one broker. Only that broker's thread uses it. Other parts of the broker write the public
 * fields directly, while private state changes only through the methods here.
 *
 * These are the offsets in a leader's log. HWM stands for high watermark, and LEO for log end offset. Staged batches
 * are appended in memory, but not yet written.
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
   * The followers that must have a record before it is committed. These are the followers in the ISR, and those that
   * this leader has admitted but the controller has not yet added. Kafka calls this the maximal ISR.
   */
  #awaited: readonly number[] = [];
  #hwm = 0;
  #leaderEpochStart = 0;
  #deletedTo = 0;
  #successor: Successor | undefined;
  #source: RecordSource = 'ring';
  /** The leader's batches above the HWM, in offset order, and the clients that wait for them. */
  readonly pending = new CommitQueue();
  /** The long polls and whenCommitted() calls that wait for the HWM to rise. */
  readonly reads = new InFlight<WaitingRead>();
  /** Whether the broker's `Commits` object is watching this replica, which it does while records are uncommitted. */
  isWatched = false;
  /** The bytes appended since the broker last flushed its logs. If above 0, DurableLogs has yet to flush this log. */
  stagedBytes = 0;
  /**
   * If recovery had to cut valid batches from the log, this is the offset after them. Consumers may have seen those
   * batches, so a leader continues at this offset instead of reusing their offsets.
   *
   * It is set when the replica is loaded. At startup, the leader then gets the highest value of all replicas.
   */
  firstUnusedOffset = 0;
  readonly traffic: Traffic = { recordsIn: 0, bytesIn: 0, recordsOut: 0, bytesOut: 0 };
  /** The batches that this follower has appended from the leader's ring, but that `storedEnd` does not cover yet. */
  readonly unpublished = new UnpublishedBatches();
  /** The followers' lag, tracked while there are uncommitted records. */
  lag: LagState | undefined;

  constructor(info: PartitionInfo, config: TopicConfig, log: PartitionLog, brokerId: number) {
    this.id = info.id;
    this.#info = info;
    this.config = config;
    this.log = log;
    this.brokerId = brokerId;
    // Everything in a newly opened log counts as stored: it was validated, and with durability 'fsync' also synced.
    this.#storedEnd = log.written;
    this.update(info);
  }

  /** The partition as the coordinator last announced it. */
  get info(): PartitionInfo {
    return this.#info;
  }

  /**
   * Applies new partition metadata from the coordinator. This ends any leadership transfer. From now on, commits wait
   * only for the followers in the new ISR.
   */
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
   * The offset up to which the log is written, and with durability 'fsync' also synced. Only records below it can be
   * committed, and other brokers see it as this replica's log end. It decreases only when the log is truncated.
   */
  get storedEnd(): number {
    return this.#storedEnd;
  }

  /**
   * How often the log was truncated. If this number changes during a sync, the sync may not cover the records that were
   * written after the truncation.
   */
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
   * The high watermark (HWM): the offset after the last committed record. It decreases only in onTruncated(). On a
   * leader, it never exceeds the log end of any ISR member. On a follower, it is the last HWM received from the leader,
   * capped at the end of the follower's log.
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
   * Raises a follower's HWM to the leader's. `hwm` is -1 if the leader has not published one in this epoch. A lower
   * value is ignored, because a new leader may start with a lower HWM than the previous leader had.
   */
  followHwm(hwm: number): void {
    if (hwm === -1) return;
    this.#hwm = Math.max(this.#hwm, Math.min(hwm, this.log.written));
    // Do not cap this at the log end, so that retention also covers the records that a lagging follower appends next.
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

  /** The leader's log end when its epoch began. All records that earlier leaders acknowledged lie below this offset. */
  get leaderEpochStart(): number {
    return this.#leaderEpochStart;
  }

  /**
   * Starts this leader's epoch, and stores the epoch in the log before any batch is appended. Throws on disk errors.
   */
  beginLeaderEpoch(hwm: number): void {
    const { log, info } = this;
    if (!this.isLeader) this.#fail('begin a leader epoch as a follower');
    log.beginEpoch(info.epoch);
    this.raiseHwm(hwm);
    this.#leaderEpochStart = log.leo;
    this.#deletedTo = log.logStart;
  }

  /**
   * The leader's log start, as recorded when its epoch began and after each deleteBefore(). A replica whose log starts
   * earlier may not join the ISR, because it would bring deleted records back if it became the leader.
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

  /** The next leader, while a leadership transfer is in progress. Nothing is appended during a transfer. */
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

  /**
   * Changes where this follower gets its records from. An unverified log must not switch to the ring, because appending
   * the ring's batches would hide where the log diverges from the leader's.
   */
  switchSource(source: RecordSource): void {
    if (source === 'ring' && this.#source === 'unverified')
      this.#fail('join the ring with an unverified log');
    this.#source = source;
  }

  /**
   * Whether the ISR is large enough to commit records. The result is also false while a replica outside the ISR is
   * eligible to lead (KIP-966), because that replica would lack newly committed records.
   */
  get hasMinIsr(): boolean {
    const { eligible } = this.info;
    if (eligible !== undefined && eligible.length > 0) return false;
    return !isUnderMinIsr(this.info, this.config['min.insync.replicas']);
  }

  get isLeader(): boolean {
    return this.info.leader === this.brokerId;
  }

  /** Whether this replica is online, and is still the leader in the given epoch. */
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

  /**
   * Returns how far the HWM can rise: to the lowest stored end of the leader and the followers that it waits for. The
   * result is never below the current HWM. `leoOf` returns a follower's stored end.
   */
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
  /** When the leader last had no more records than the follower has now, by IsrTracker's clock. */
  caughtUpMs: number;
  /** The number of consecutive checks at which the follower's lag exceeded replica.lag.max.messages. */
  checksBehind: number;
  /** When the follower was last reported as lagging. */
  reportedMs: number;
}

/** The leader's log end at the time of one of IsrTracker's checks. */
export interface Mark {
  readonly ms: number;
  readonly leo: number;
}

/** What IsrTracker remembers about a partition from one check to the next. */
export interface LagState {
  readonly leaderEpoch: number;
  /** The number of the last round of checks that included this partition. */
  round: number;
  /** The leader's log end at the latest check. */
  last: Mark;
  /** A sample of the earlier marks, oldest first. */
  readonly marks: Mark[];
  readonly followers: Map<number, FollowerState>;
}
