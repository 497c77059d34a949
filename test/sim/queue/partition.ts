// A queue's partition, whose leader changes. Its brokers are simulated: one log, commits that take time, and
// failovers that lose a part of what was not committed. The queue's code is the product's.

import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import { SteadyClock, sinceEpochMs, type WallTime, wallTime } from '../../../src/engine/common/wall-time.ts';
import { nextOffset } from '../../../src/engine/log/batch/record-batch.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { JOB_STATES } from '../../../src/queue/core/job.ts';
import { encodeJson, readQueue } from '../../../src/queue/protocol/requests.ts';
import {
  EMPTY_LOG,
  type LeaderOptions,
  type LogCopy,
  newClient,
  TestLeader,
  TOPIC,
} from '../../queue/broker/test-leader.ts';
import { clockOf } from '../component-run.ts';
import type { Dice } from '../dice.ts';
import type { Scheduler } from '../scheduler.ts';
import type { QueueChecker } from './checker.ts';

const BROKERS = [1, 2, 3];
const MAX_COMMIT_MS = 20;
const MAX_SLOW_COMMIT_MS = 1_000;
const MAX_ELECTION_MS = 300;
const MAX_OUTAGE_MS = 3_000;
/** The chance of a failover right after the start of the log was deleted, in percent. */
const RISK = 10;
/** The chance that a slice ends wherever a step can be paused, in percent. */
const PAUSES = 3;
const QUERIES = [
  { type: 'stats' },
  { type: 'settings' },
  { type: 'schedules', after: '' },
  ...JOB_STATES.map((state) => ({ type: 'list', filter: { state }, after: 0, limit: 1_000 })),
];

/** A batch that is not committed yet. */
interface Pending {
  readonly batch: Uint8Array;
  readonly end: number;
  readonly appendedMs: number;
  readonly wallMs: number;
}

export class SimPartition {
  areFaultsOver = false;
  /** Undefined while no broker leads. */
  leader: TestLeader | undefined;
  info: PartitionInfo = {
    id: 0,
    topic: TOPIC,
    partition: 0,
    replicas: BROKERS,
    isr: BROKERS,
    leader: 1,
    epoch: 0,
  };
  onLeaderChanged: () => void = () => undefined;
  readonly #scheduler: Scheduler;
  readonly #dice: Dice;
  readonly #checker: QueueChecker;
  readonly #shared: Pick<LeaderOptions, 'clock' | 'steadyClock' | 'config' | 'onError'>;
  #pending: Pending[] = [];
  #lastCommitMs = 0;
  #mayPause = true;
  #wallClockAheadMs = Date.UTC(2027, 0, 1);
  #maxAheadMs = this.#wallClockAheadMs;

  constructor(scheduler: Scheduler, dice: Dice, checker: QueueChecker, maxLagMs: number) {
    const clock: Clock = { ...clockOf(scheduler), wallClock: () => this.wallClock };
    this.#scheduler = scheduler;
    this.#dice = dice;
    this.#checker = checker;
    this.#shared = {
      clock,
      steadyClock: new SteadyClock(clock),
      config: { 'max.compaction.lag.ms': maxLagMs, 'min.insync.replicas': 2 },
      onError: (error) => checker.violate('The leader never drops its state', String((error as Error).stack)),
    };
    this.#lead(EMPTY_LOG);
  }

  get wallClock(): WallTime {
    return wallTime(Math.round(this.#scheduler.nowMs) + this.#wallClockAheadMs);
  }

  /** Sets the wall clock, between two ticks of the broker. */
  stepClock(stepMs: number): void {
    this.#shared.steadyClock.tick();
    this.#wallClockAheadMs += stepMs;
    this.#maxAheadMs = Math.max(this.#maxAheadMs, this.#wallClockAheadMs);
    this.#shared.steadyClock.tick();
    this.leader?.queues.tick();
  }

  /** Sets the wall clock as far ahead as it has ever been, so that no job stays postponed. */
  catchUpClock(): void {
    this.stepClock(this.#maxAheadMs - this.#wallClockAheadMs);
  }

  /** Appends a batch as a producer does. `done` gets false if the outcome is unknown. */
  produce(batch: Uint8Array, done: (isCommitted: boolean) => void): void {
    const { leader } = this;
    if (leader?.replica.hasMinIsr === true) {
      leader.append(batch);
      leader.replica.whenCommitted((error) => done(error === 'NONE'));
    } else done(false);
  }

  /** The leader ends. A follower that has at least what is committed takes over. */
  failOver(): void {
    const before = this.leader;
    if (before === undefined || this.areFaultsOver) return;
    const dice = this.#dice;
    this.leader = undefined;
    this.#checker.counts.failovers++;
    this.#pending.length = dice.below(this.#pending.length + 1);
    const end = this.#pending.at(-1)?.end ?? before.replica.hwm;
    const copy = before.copy(dice.pick([before.previousStart, before.log.logStart]), end);
    const leader = dice.pick(BROKERS.filter((id) => id !== this.info.leader));
    this.info = { ...this.info, leader, epoch: this.info.epoch + 1 };
    before.resign(this.info);
    this.#scheduler.note(`broker ${leader} takes over ${copy.start} to ${end}; ${copy.hwm} was committed`);
    this.#shared.clock.schedule(dice.below(MAX_ELECTION_MS), () => this.#lead(copy));
  }

  /** The followers are out of sync for a while, so the leader can neither write nor commit. */
  loseFollowers(): void {
    const { leader } = this;
    if (leader?.replica.hasMinIsr !== true) return;
    leader.replica.update({ ...this.info, isr: [this.info.leader] });
    this.#shared.clock.schedule(this.#dice.below(MAX_OUTAGE_MS), () => {
      if (leader !== this.leader) return;
      leader.replica.update(this.info);
      this.#expectCommit(leader);
    });
  }

  /** Asks the leader for its whole state, and a broker that has only just replayed the leader's log. */
  compareWithReplay(): void {
    const { leader } = this;
    if (leader?.replica.hasMinIsr !== true) return;
    const client = newClient('observer');
    const ask = (asked: TestLeader, query: object, respond: (state: string) => void): void =>
      asked.request(readQueue, { topic: TOPIC, query: encodeJson(query) }, client, (response) => {
        const [result, data] = [response.result, response.data].map((bytes) => Buffer.from(bytes));
        if (response.errorCode === 0) respond(`${result} ${data.toString('latin1')}`);
      });
    // The leader first finishes its replay, and does what is due.
    this.#mayPause = false;
    for (let count = 0; count < 3; count++) {
      leader.queues.serve();
      ask(leader, QUERIES[0], () => undefined);
    }
    const replayed = new TestLeader({
      ...this.#shared,
      // Without followers it changes nothing.
      info: { ...this.info, isr: [this.info.leader] },
      copy: { ...leader.copy(), hwm: leader.log.leo },
      onAppend: () => this.#checker.violate('A replay decides nothing', 'It has written to the log.'),
      onWake: () => undefined,
    });
    for (replayed.queues.tick(); replayed.queues.serve(); );
    for (const query of QUERIES)
      ask(replayed, query, (expected) =>
        ask(leader, query, (state) => this.#checker.compare(state, expected)),
      );
    replayed.queues.close();
    this.#mayPause = true;
  }

  #lead(copy: LogCopy): void {
    let isIterationDue = false;
    const iterate = (): void => {
      isIterationDue = false;
      leader.queues.serve();
    };
    const leader: TestLeader = new TestLeader({
      ...this.#shared,
      info: this.info,
      copy,
      startSlice: () => () => this.#mayPause && this.#dice.percent(PAUSES),
      onAppend: (batch) => {
        this.#pending.push({
          batch,
          end: nextOffset(batch, 0),
          appendedMs: this.#scheduler.nowMs,
          wallMs: sinceEpochMs(this.wallClock),
        });
        this.#expectCommit(leader);
      },
      onWake: () => {
        if (!isIterationDue) this.#scheduler.schedule(0.1, 'iteration', () => 'of the leader', iterate);
        isIterationDue = true;
      },
    });
    const deleteBefore = leader.log.deleteBefore.bind(leader.log);
    leader.log.deleteBefore = (offset) => {
      deleteBefore(offset);
      this.#checker.counts.deletions++;
      this.#scheduler.note(`the records before ${offset} are deleted`);
      if (this.#dice.percent(RISK)) this.#shared.clock.schedule(0, () => this.failOver());
    };
    this.leader = leader;
    this.#lastCommitMs = 0;
    this.#expectCommit(leader);
    leader.queues.tick();
    this.onLeaderChanged();
  }

  /** Commits everything up to the present end of the log, later, and in order. */
  #expectCommit(leader: TestLeader): void {
    const { replica } = leader;
    const { nowMs } = this.#scheduler;
    const end = replica.log.leo;
    const isSlow = !this.areFaultsOver && this.#dice.percent(1);
    const atMs = nowMs + this.#dice.below(isSlow ? MAX_SLOW_COMMIT_MS : MAX_COMMIT_MS);
    this.#lastCommitMs = Math.max(this.#lastCommitMs, atMs);
    const commit = (): void => {
      if (leader !== this.leader || replica.hwm >= end || !replica.hasMinIsr) return;
      while (this.#pending.length > 0 && this.#pending[0].end <= end) {
        const { batch, appendedMs, wallMs } = this.#pending.shift() as Pending;
        this.#checker.onCommit(batch, appendedMs, wallMs);
      }
      leader.commit(end);
    };
    this.#scheduler.schedule(this.#lastCommitMs - nowMs, 'disk', () => `commit up to ${end}`, commit);
  }
}
