// A queue's partition, whose leader changes. Its brokers are simulated: one log, commits that take time, and failovers that
// lose a part of what was not committed. The queue's code is the product's.

import type { BrokerHost } from '../../../src/engine/broker/broker-host.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import type { ErrorCode } from '../../../src/engine/common/errors.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import { SteadyClock, type WallTime, wallTime } from '../../../src/engine/common/wall-time.ts';
import { Replica } from '../../../src/engine/core/replication/replica.ts';
import {
  batchBytes,
  isJobCopies,
  nextOffset,
  readAttributes,
  readBaseOffset,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../src/engine/log/batch/record-batch.ts';
import type { SegmentLog } from '../../../src/engine/log/segments/segment-log.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { QueueCoordinator } from '../../../src/queue/broker/queue-coordinator.ts';
import { newTestLog } from '../../engine/log/log-fixtures.ts';
import { clockOf } from '../component-run.ts';
import type { Dice } from '../dice.ts';
import type { Scheduler } from '../scheduler.ts';

const BROKERS = [1, 2, 3];
const MAX_COMMIT_MS = 20;
const MAX_SLOW_COMMIT_MS = 2_000;
/** The chance of a failover soon after old jobs were copied, in percent. */
const RISK = 20;
const POLL_INTERVAL_MS = 200;
const YEAR_MS = 365 * 86_400_000;
const CONFIG = {
  'cleanup.policy': 'queue',
  'segment.bytes': 16_384,
  'index.interval.bytes': 256,
} as const;

/** A batch that is not committed yet. */
interface Pending {
  readonly end: number;
  readonly done: (error: ErrorCode) => void;
}

class Leader {
  readonly replica: Replica;
  readonly log: SegmentLog;
  readonly queues: QueueCoordinator;
  pending: Pending[] = [];
  lastCommitMs = 0;
  isIterationDue = false;

  constructor(replica: Replica, log: SegmentLog, queues: (leader: Leader) => QueueCoordinator) {
    this.replica = replica;
    this.log = log;
    this.queues = queues(this);
  }
}

export class SimPartition {
  areFaultsOver = false;
  /** Steps when the wall clock is set. */
  wallClockAheadMs = YEAR_MS;
  readonly #scheduler: Scheduler;
  readonly #clock: Clock;
  readonly #steadyClock: SteadyClock;
  readonly #dice: Dice;
  readonly #failedOver: () => void;
  /** Undefined while no broker leads. */
  #leader: Leader | undefined;
  #info: PartitionInfo = {
    id: 0,
    topic: 't',
    partition: 0,
    replicas: BROKERS,
    isr: BROKERS,
    leader: 1,
    epoch: 0,
  };
  /** Where the logs of followers may begin. */
  #deletedBefore = [0];

  constructor(scheduler: Scheduler, dice: Dice, failedOver: () => void) {
    this.#scheduler = scheduler;
    this.#clock = { ...clockOf(scheduler), wallClock: () => this.wallClock };
    this.#steadyClock = new SteadyClock(this.#clock);
    this.#dice = dice;
    this.#failedOver = failedOver;
    this.#lead([], 0, 0);
    this.#clock.every(POLL_INTERVAL_MS, () => {
      this.#steadyClock.tick();
      if (this.#leader?.queues.tick() === true) this.#wake(this.#leader);
    });
  }

  get wallClock(): WallTime {
    return wallTime(Math.round(this.#scheduler.nowMs) + this.wallClockAheadMs);
  }

  /** The queues of the leader, if there is one. */
  get queues(): QueueCoordinator | undefined {
    return this.#leader?.queues;
  }

  get logBytes(): number {
    return this.#leader?.replica.log.bytes ?? 0;
  }

  /** Appends a batch as a producer does. */
  produce(batch: Uint8Array, done: (error: ErrorCode) => void): void {
    if (this.#leader === undefined) done('NOT_LEADER_OR_FOLLOWER');
    else this.#append(this.#leader, new Uint8Array(batch), done);
  }

  /** The leader ends. A follower that has at least what is committed takes over. */
  failOver(): void {
    const before = this.#leader;
    if (before === undefined) return;
    this.#leader = undefined;
    this.#failedOver();
    const { log } = before;
    const { hwm } = before.replica;
    const batches: Uint8Array[] = [];
    let start = this.#dice.pick(this.#deletedBefore);
    start = Math.max(start, log.segments[0]?.baseOffset ?? 0);
    const ends = [hwm, ...before.pending.map(({ end }) => end)];
    const end = Math.max(hwm, this.#dice.pick(ends));
    for (let offset = start; offset < end; ) {
      const extent = log.read(offset, 1 << 20, log.written);
      if (extent === undefined) break;
      for (let at = extent.from; at < extent.to && offset < end; at += batchBytes(extent.bytes, at)) {
        offset = nextOffset(extent.bytes, at);
        batches.push(extent.bytes.slice(at, at + batchBytes(extent.bytes, at)));
      }
    }
    const leader = this.#dice.pick(BROKERS.filter((id) => id !== this.#info.leader));
    this.#info = { ...this.#info, leader, epoch: this.#info.epoch + 1 };
    before.replica.update(this.#info);
    for (const { done } of before.pending.splice(0)) done('NOT_LEADER_OR_FOLLOWER');
    for (const read of [...before.replica.reads]) read.respond('NOT_LEADER_OR_FOLLOWER');
    before.queues.serve();
    this.#scheduler.note(`broker ${leader} takes over, from ${start} to ${end}; ${hwm} was committed`);
    this.#clock.schedule(this.#dice.below(300), () => this.#lead(batches, start, hwm));
  }

  #lead(batches: readonly Uint8Array[], start: number, hwm: number): void {
    const log = newTestLog(CONFIG);
    const first = batches[0];
    if (first === undefined && start > 0) log.restartAt(start);
    if (first !== undefined && readBaseOffset(first, 0) > 0) log.restartAt(readBaseOffset(first, 0));
    for (const batch of batches) log.append(batch, 0, batch.length);
    log.flush();
    log.deleteBefore(start);
    const replica = new Replica(this.#info, topicConfig(CONFIG), log, this.#info.leader);
    replica.hwm = Math.min(hwm, log.leo);
    const leader = new Leader(
      replica,
      log,
      (self) => new QueueCoordinator(this.#hostOf(self), this.#workerHosts, () => this.#wake(self)),
    );
    this.#leader = leader;
    if (log.leo > replica.hwm) this.#expectCommit(leader, () => undefined);
  }

  readonly #workerHosts = {
    isGone: () => false,
  };

  #hostOf(leader: Leader): BrokerHost {
    const { replica } = leader;
    const host: Partial<BrokerHost> = {
      clock: this.#clock,
      steadyClock: this.#steadyClock,
      replicas: [replica],
      replicaOf: () => replica,
      appendOwn: (_replica, batch, done) => this.#append(leader, new Uint8Array(batch), done),
      handleReadError: (_replica, error) => {
        throw error;
      },
      deleteRecords: async (_partition, offset) => {
        if (offset > replica.hwm)
          throw new Error(`records up to ${offset} are deleted, but ${replica.hwm} is the HWM`);
        if (leader === this.#leader) {
          this.#scheduler.note(`the records before ${offset} are deleted`);
          this.#deletedBefore = [replica.log.logStart, offset];
          replica.log.deleteBefore(offset);
        }
        return { error: 'NONE', logStart: replica.log.logStart, hwm: replica.hwm };
      },
    };
    return host as BrokerHost;
  }

  #append(leader: Leader, batch: Uint8Array, done: (error: ErrorCode) => void): void {
    const { log, info } = leader.replica;
    if (leader !== this.#leader) {
      done('NOT_LEADER_OR_FOLLOWER');
      return;
    }
    writeBaseOffset(batch, 0, log.leo);
    writeLeaderEpoch(batch, 0, info.epoch);
    log.append(batch, 0, batch.length);
    log.flush();
    // A crash is most dangerous between the copies of old jobs, the batch that names them, and the end of the old ones.
    const isRisky = !this.areFaultsOver && isJobCopies(readAttributes(batch, 0)) && this.#dice.percent(RISK);
    if (isRisky) this.#clock.schedule(this.#dice.below(MAX_SLOW_COMMIT_MS / 2), () => this.failOver());
    this.#expectCommit(leader, done, isRisky);
  }

  /** Commits everything up to the present end of the log, later, and in order. */
  #expectCommit(leader: Leader, done: (error: ErrorCode) => void, isRisky = false): void {
    const { replica } = leader;
    const end = replica.log.leo;
    leader.pending.push({ end, done });
    const isSlow = isRisky || (!this.areFaultsOver && this.#dice.percent(3));
    const atMs = this.#scheduler.nowMs + this.#dice.below(isSlow ? MAX_SLOW_COMMIT_MS : MAX_COMMIT_MS);
    leader.lastCommitMs = Math.max(leader.lastCommitMs, atMs);
    this.#clock.schedule(leader.lastCommitMs - this.#scheduler.nowMs, () => {
      if (leader !== this.#leader || replica.hwm >= end) return;
      replica.hwm = end;
      replica.log.committed = end;
      while (leader.pending.length > 0 && leader.pending[0].end <= end) leader.pending.shift()?.done('NONE');
      for (const read of [...replica.reads]) if (read.offset < end) read.respond('NONE');
    });
  }

  #wake(leader: Leader): void {
    if (leader.isIterationDue) return;
    leader.isIterationDue = true;
    this.#scheduler.schedule(
      0.1,
      'iteration',
      () => `broker ${leader.replica.brokerId}`,
      () => {
        leader.isIterationDue = false;
        leader.queues.serve();
      },
    );
  }
}
