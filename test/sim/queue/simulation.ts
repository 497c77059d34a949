// Runs one seed of a queue: first with failovers, lost messages, and workers that stall or die, then without. In the end
// every job must be done, or a dead letter. One partition is enough: others have queues of their own.

import { crc32cByTable } from '../../../native-free/crc32c/index.ts';
import { sinceEpochMs } from '../../../src/engine/common/wall-time.ts';
import { CODECS } from '../../../src/engine/log/batch/record-batch.ts';
import { BatchWriter } from '../../../src/engine/log/batch/record-batch-writer.ts';
import { JobState } from '../../../src/queue/protocol/queues.ts';
import { jobsIn, TestWorker } from '../../queue/broker/queue-fixtures.ts';
import { type RunOptions, type RunResult, repeat, runComponent } from '../component-run.ts';
import { Dice } from '../dice.ts';
import type { Scheduler } from '../scheduler.ts';
import { QueueChecker } from './checker.ts';
import { SimNetwork } from './network.ts';
import { SimPartition } from './partition.ts';
import { SimWorker } from './sim-worker.ts';

const FAULTY_PART = 0.75;
/** Each seed has its own mean between these. With few jobs, workers are soon done with them, and old ones stand out. */
const SEND_INTERVAL_MS = [40, 400] as const;
const FAILOVER_INTERVAL_MS = [300, 3_000] as const;
const DEATH_INTERVAL_MS = 1_000;
const SET_INTERVAL_MS = 20_000;
const DEDUPE_IDS = 100;
const MAX_DEDUPE_MS = 8_000;
/** Longer than any lease and delay. */
const END_LIMIT_MS = 120_000;
/** A few segments, and dead letters. */
const MAX_LEFT_BYTES = 10 * 16_384;

export interface QueueResult extends RunResult {
  readonly seed: number;
  readonly workers: number;
  readonly counts: Readonly<Record<'deliveries' | 'settled' | 'rejected' | 'dead' | 'failovers', number>>;
}

export async function runQueue(seed: number, { seconds, trace }: RunOptions): Promise<QueueResult> {
  const outcome = { workers: 0, counts: { deliveries: 0, settled: 0, rejected: 0, dead: 0, failovers: 0 } };
  const result = await runComponent(trace, async (scheduler, violate) => {
    const checker = new QueueChecker(violate);
    const run = new QueueRun(new Dice(seed), scheduler, checker);
    await run.execute(seconds);
    const { deliveries, settled, rejected, failovers } = checker;
    outcome.workers = run.workers.length;
    outcome.counts = { deliveries, settled, rejected, dead: run.dead.size, failovers };
  });
  return { seed, ...result, ...outcome };
}

/** A deduplication id. It is not reused while its job is in flight, or if the outcome is unknown. */
interface DedupeId {
  readonly name: string;
  untilMs: number;
  isFree: boolean;
}

class QueueRun {
  readonly checker: QueueChecker;
  readonly partition: SimPartition;
  readonly workers: SimWorker[];
  dead: ReadonlySet<string> = new Set();
  readonly #dice: Dice;
  readonly #scheduler: Scheduler;
  readonly #network: SimNetwork;
  readonly #ids: DedupeId[] = Array.from({ length: DEDUPE_IDS }, (_, n) => ({
    name: `id ${n}`,
    untilMs: 0,
    isFree: true,
  }));
  /** The share of jobs with such an id, in percent. They keep the log longer, which hides other faults. */
  readonly #identified: number;
  #names = 0;
  #jobs = 0;
  #isFaulty = true;

  constructor(dice: Dice, scheduler: Scheduler, checker: QueueChecker) {
    this.#dice = dice;
    this.#scheduler = scheduler;
    this.#identified = dice.pick([0, 5]);
    this.checker = checker;
    this.partition = new SimPartition(scheduler, dice.fork(), () => {
      checker.failovers++;
    });
    this.#network = new SimNetwork(scheduler, this.partition, checker, dice.fork());
    this.workers = Array.from({ length: 1 + dice.below(6) }, () => this.#hire());
  }

  async execute(seconds: number): Promise<void> {
    const scheduler = this.#scheduler;
    this.#repeat(this.#dice.between(...SEND_INTERVAL_MS), 'jobs are sent', () => this.#send());
    this.#repeat(this.#dice.between(...FAILOVER_INTERVAL_MS), 'the leader ends', () =>
      this.partition.failOver(),
    );
    this.#repeat(DEATH_INTERVAL_MS, 'a worker dies', () => {
      const index = this.#dice.below(this.workers.length);
      this.workers[index].die();
      this.workers[index] = this.#hire();
    });
    this.#repeat(SET_INTERVAL_MS, 'the wall clock is set', () => {
      this.partition.wallClockAheadMs += this.#dice.pick([-1, 1]) * (10_000 + this.#dice.below(7_200_000));
    });
    await scheduler.run(seconds * 1_000 * FAULTY_PART);
    scheduler.note('the faults end');
    this.#isFaulty = false;
    this.partition.areFaultsOver = true;
    this.#network.link.areFaultsOver = true;
    for (const worker of this.workers) worker.isReliable = true;
    await this.#finish(scheduler.nowMs + END_LIMIT_MS);
  }

  async #finish(limitMs: number): Promise<void> {
    const scheduler = this.#scheduler;
    const administrator = new TestWorker('', this.#network.ask);
    let left = 'no response';
    while (!scheduler.isStopped && scheduler.nowMs < limitMs) {
      void administrator.list(JobState.DEAD, 10_000).then(
        ({ waiting, delayed, running, dead, partition, jobs, records }) => {
          left = `${waiting} jobs wait, ${delayed} are delayed, ${running} are running, and the log has ${this.partition.logBytes} bytes`;
          this.dead = new Set(jobsIn(partition, jobs, records).map(({ value }) => value));
          // A copy that is not committed yet cannot be read.
          const isOver = waiting + delayed + running === 0 && this.dead.size === dead;
          if (isOver && this.partition.logBytes < MAX_LEFT_BYTES) left = '';
        },
        () => undefined,
      );
      await scheduler.run(scheduler.nowMs + 1_000);
      if (left !== '') continue;
      this.checker.checkEnd(this.dead);
      return;
    }
    if (!scheduler.isStopped)
      this.checker.violate('All jobs come to an end, and free their disk space', left);
  }

  #repeat(everyMs: number, what: string, act: () => void): void {
    const isOver = (): boolean => !this.#isFaulty;
    repeat(this.#scheduler, this.#dice, { everyMs, what, isOver }, act);
  }

  #hire(): SimWorker {
    const worker = new SimWorker(`w${++this.#names}`, this.#network.ask, this.#scheduler, this.#dice.fork());
    worker.begin();
    return worker;
  }

  #send(): void {
    const dice = this.#dice;
    const writer = new BatchWriter(1 << 20);
    const values: string[] = [];
    const ids: DedupeId[] = [];
    const nowMs = Math.round(this.#scheduler.nowMs);
    for (let count = 1 + dice.below(20); count > 0; count--) {
      const value = `job ${++this.#jobs}`.padEnd(20 + dice.below(1_000));
      const delayMs = dice.percent(10) ? dice.below(20_000) : 0;
      const headers: Record<string, string> = {};
      if (delayMs > 0) headers['tidemark-delay-ms'] = String(delayMs);
      if (dice.percent(10)) headers['tidemark-priority'] = String(dice.below(10));
      if (dice.percent(5)) headers.other = 'x';
      const id = dice.percent(this.#identified) ? dice.pick(this.#ids) : undefined;
      const isRepeated = id?.isFree === true && nowMs < id.untilMs;
      if (id?.isFree === true) {
        const dedupeMs = dice.below(MAX_DEDUPE_MS);
        headers['tidemark-dedupe-id'] = id.name;
        headers['tidemark-dedupe-ms'] = String(dedupeMs);
        if (!isRepeated) id.untilMs = nowMs + dedupeMs;
        id.isFree = false;
        ids.push(id);
      }
      writer.tryAppend(sinceEpochMs(this.partition.wallClock), null, value, headers);
      this.checker.sent(value, delayMs > 0 ? nowMs + delayMs : 0, isRepeated);
      values.push(value);
    }
    if (dice.percent(20)) writer.compress(CODECS.lz4);
    writer.finishWithCrc(crc32cByTable);
    this.partition.produce(writer.bytesView(), (error) => {
      if (error !== 'NONE') return;
      for (const value of values) this.checker.committed(value);
      for (const id of ids) id.isFree = true;
    });
  }
}
