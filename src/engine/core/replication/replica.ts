import type { TopicConfig } from '../../common/config.ts';
import type { ErrorCode } from '../../common/errors.ts';
import type { PartitionInfo, PartitionLog } from '../../common/types.ts';
import { CommitQueue, TakenBatches } from './commit-queue.ts';

/**
 * A read that waits for records. It is answered when the HWM passes its offset, or when its time is up. A
 * read that wants to go on waiting raises its offset.
 */
export interface WaitingRead {
  offset: number;
  answer(error: ErrorCode): void;
}

/** What a replica has taken from producers and given to consumers since its broker opened it. */
export interface Traffic {
  recordsIn: number;
  bytesIn: number;
  recordsOut: number;
  bytesOut: number;
}

/** A replica is offline if the broker's disk has failed. It takes no more records and serves none. */
export type ReplicaState = 'online' | 'offline';

/** One partition's replica on one broker, used only by that broker's thread. */
export class Replica {
  readonly id: number;
  #info: PartitionInfo;
  /** The topic's current settings. */
  config: TopicConfig;
  readonly log: PartitionLog;
  readonly brokerId: number;
  #state: ReplicaState = 'online';
  #durableEnd: number;
  #restarts = 0;
  /**
   * The maximal ISR without the leader: the members of the ISR, and the followers that this leader has
   * admitted while the change of the ISR is not yet committed. A record is committed once all of them have
   * it.
   */
  #awaited: readonly number[] = [];
  /**
   * Everything below it is committed. On a leader it never goes back and never exceeds the LEO of an ISR
   * member. On a follower it is the leader's HWM as last seen, as far as this log reaches.
   */
  hwm = 0;
  /** Where the leader's log ended when its epoch began. Everything acknowledged earlier lies below. */
  leaderEpochStart = 0;
  /**
   * Where the leader's log began when its epoch began, or after the last deletion of records since then. A
   * replica whose log begins earlier may not enter the ISR: it would bring deleted records back.
   */
  deletedTo = 0;
  /** The broker that leads next, once it has everything below `end`. This leader takes no more records. */
  successor: { readonly id: number; readonly end: number } | undefined;
  /** The leader's batches above the HWM, in offset order, and the clients that wait for them. */
  readonly pending = new CommitQueue();
  /** The reads that wait for records of this leader. */
  readonly reads = new Set<WaitingRead>();
  /** Whether this partition is in the leader broker's list of partitions with uncommitted records. */
  uncommitted = false;
  /** Whether the broker's list of logs with staged batches contains this one. */
  isStaged = false;
  readonly traffic: Traffic = { recordsIn: 0, bytesIn: 0, recordsOut: 0, bytesOut: 0 };
  /** The follower's batches that are in the log, but not below the durable end yet. */
  readonly taken = new TakenBatches();
  /** How well the followers keep up with this leader, while there are uncommitted records. */
  pace: Pace | undefined;
  /**
   * Where a follower's records come from. 'ring': the leader's tail ring. 'log': the leader's log, until the
   * replica reaches the ring again. 'unproven': the leader's log too, but this log has not been compared with
   * it yet, so nothing that it holds counts for the leader.
   */
  source: 'ring' | 'log' | 'unproven' = 'ring';

  constructor(info: PartitionInfo, config: TopicConfig, log: PartitionLog, brokerId: number) {
    this.id = info.id;
    this.#info = info;
    this.config = config;
    this.log = log;
    this.brokerId = brokerId;
    // An opened log has been checked, and with fsync it has been synced.
    this.#durableEnd = log.written;
    this.become(info);
  }

  /** The partition as the coordinator last announced it. */
  get info(): PartitionInfo {
    return this.#info;
  }

  /** Takes over an announcement. Its ISR settles which of the admitted followers are in. */
  become(info: PartitionInfo): void {
    this.#info = info;
    this.successor = undefined;
    this.#awaited = info.isr.filter((id) => id !== info.leader);
  }

  /**
   * Makes the leader's commits wait for this follower from now on, though it is not in the ISR yet (KIP-497).
   */
  propose(follower: number): void {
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
    this.successor = undefined;
    this.taken.clear();
  }

  /**
   * The end of what is as durable as the cluster promises: written, or with fsync synced. It counts for the
   * HWM, and is published as this replica's LEO. It never exceeds what is written, and goes back only when
   * the log does.
   */
  get durableEnd(): number {
    return this.#durableEnd;
  }

  /**
   * How often the log has gone back. A sync that began before says nothing about what has been written since.
   */
  get restarts(): number {
    return this.#restarts;
  }

  /** Everything below `end` is now as durable as promised. */
  settleTo(end: number): void {
    const { written } = this.log;
    if (end < this.#durableEnd || end > written) {
      const allowed = `${this.#durableEnd} to ${written}`;
      throw new Error(
        `Partition ${this.id} cannot be durable up to ${end}: expected an end from ${allowed}.`,
      );
    }
    this.#durableEnd = end;
  }

  /** The log was truncated or has been started anew. What is left of the durable records is still durable. */
  restart(): void {
    const { logStart, written } = this.log;
    this.#durableEnd = Math.max(logStart, Math.min(this.#durableEnd, written));
    this.#restarts++;
    this.taken.truncateTo(written);
  }

  /** Tells a follower the HWM that the leader has published for this epoch. -1 means that there is none. */
  learnHwm(hwm: number): void {
    if (hwm === -1) return;
    this.log.committed = hwm;
    const known = Math.min(hwm, this.log.written);
    if (known > this.hwm) this.hwm = known;
  }

  /**
   * Whether the committed ISR is large enough to commit records. While a replica outside it could still be
   * elected (KIP-966), nothing may be committed that it would lack.
   */
  get hasEnoughInSync(): boolean {
    const { isr, eligible } = this.info;
    if (eligible !== undefined && eligible.length > 0) return false;
    return isr.length >= this.config['min.insync.replicas'];
  }

  get isLeader(): boolean {
    return this.info.leader === this.brokerId;
  }

  /** Whether this replica still leads, and has done so since this epoch. */
  leadsIn(epoch: number): boolean {
    return this.#state === 'online' && this.isLeader && this.info.epoch === epoch;
  }

  /**
   * Calls `done` on the leader once the log is committed up to `end`, or with the reason why it cannot tell. By default
   * `end` is the end of the log.
   */
  whenCommitted(done: (error: ErrorCode) => void, end = this.log.leo): void {
    if (this.hwm >= end) {
      done('NONE');
      return;
    }
    const commit: WaitingRead = {
      offset: end - 1,
      answer: (error) => {
        this.reads.delete(commit);
        done(error);
      },
    };
    this.reads.add(commit);
  }

  /** The HWM that the LEOs of the maximal ISR allow now. `leoOf` returns a follower's LEO. */
  committable(leoOf: (brokerId: number, partitionId: number) => number): number {
    if (!this.hasEnoughInSync) return this.hwm;
    let lowest = this.#durableEnd;
    for (const follower of this.#awaited) {
      lowest = Math.min(lowest, leoOf(follower, this.id));
      // The HWM cannot rise, whatever the LEOs of the others are.
      if (lowest <= this.hwm) return this.hwm;
    }
    return Math.max(lowest, this.hwm);
  }
}

/** How well one follower keeps up in one partition. */
export interface Follower {
  /** When the follower last had all that the leader's log had at some check, by the clock of IsrJudge. */
  caughtUpMs: number;
  /** At how many checks in a row it was further behind than replica.lag.max.messages. */
  checksBehind: number;
  /** When it was last reported as lagging. */
  reportedMs: number;
}

/** Where the leader's log ended at one check. */
export interface Mark {
  readonly ms: number;
  readonly leo: number;
}

/** What a leader remembers from one check to the next. */
export interface Pace {
  check: number;
  last: Mark;
  /** Earlier marks, oldest first, at intervals. */
  readonly marks: Mark[];
  readonly followers: Map<number, Follower>;
}
