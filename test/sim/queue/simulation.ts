// Runs one seed of a queue: first with failovers, lost messages, and processes that freeze or die, then without.
// In the end every job must have finished, and what is removed must leave the log.

import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { encodeMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import type { QueueBackend } from '../../../src/queue/client/backend.ts';
import { JOB_ACTIONS } from '../../../src/queue/core/actions.ts';
import {
  DEFAULT_JOB_OPTIONS,
  IF_EXISTS,
  newJob,
  type SendOptions,
} from '../../../src/queue/core/job-options.ts';
import type { SettingsInput } from '../../../src/queue/core/settings.ts';
import { producedBatch, SEGMENT_BYTES } from '../../queue/broker/test-leader.ts';
import { type RunOptions, type RunResult, repeat, runComponent } from '../component-run.ts';
import { Dice } from '../dice.ts';
import { LossyLink } from '../lossy-link.ts';
import type { Scheduler } from '../scheduler.ts';
import { QueueChecker } from './checker.ts';
import { SimPartition } from './partition.ts';
import { SimProcess, type World } from './sim-process.ts';

const FAULTY_PART = 0.75;
const KEYS = ['a', 'b', 'c'];
const SHARED_IDS = ['x', 'y', 'z'];
const SCHEDULES = ['first', 'second'];
const HOUR_MS = 3_600_000;
/** Longer than any lease and delay, and than the time for which a dead listener holds the log. */
const END_LIMIT_MS = 60_000;
/** The errors that a call may end with. After the last three its outcome is unknown. */
const EXPECTED_ERRORS = [
  'JOB_NOT_FOUND',
  'INVALID_JOB_STATE',
  'REQUEST_TIMED_OUT',
  'NOT_LEADER_OR_FOLLOWER',
  'NOT_ENOUGH_REPLICAS',
];

export interface QueueResult extends RunResult {
  readonly seed: number;
  readonly processes: number;
  readonly counts: Readonly<Record<string, number>>;
}

export async function runQueue(seed: number, { seconds, trace }: RunOptions): Promise<QueueResult> {
  const outcome = { processes: 0, counts: {} };
  const result = await runComponent(trace, async (scheduler, violate) => {
    const checker = new QueueChecker(scheduler, violate);
    const run = new QueueRun(new Dice(seed), scheduler, checker, seed % 3 === 0);
    outcome.processes = run.processes.length;
    outcome.counts = checker.counts;
    await run.execute(seconds);
  });
  return { seed, ...result, ...outcome };
}

class QueueRun implements World {
  readonly scheduler: Scheduler;
  readonly checker: QueueChecker;
  readonly partition: SimPartition;
  readonly link: LossyLink;
  readonly hasSteps: boolean;
  readonly processes: SimProcess[];
  readonly #dice: Dice;
  /** The jobs that producers have written and committed. */
  readonly #produced: string[] = [];
  #openTransactions = 0;
  #names = 0;
  #jobs = 0;

  constructor(dice: Dice, scheduler: Scheduler, checker: QueueChecker, hasSteps: boolean) {
    this.hasSteps = hasSteps;
    this.#dice = dice;
    this.scheduler = scheduler;
    this.checker = checker;
    this.link = new LossyLink(scheduler, dice.fork());
    this.partition = new SimPartition(scheduler, dice.fork(), checker, dice.pick([200, 1_000, 3_000]));
    this.processes = Array.from({ length: 1 + dice.below(3) }, () => this.#start());
    this.partition.onLeaderChanged = () => {
      for (const process of this.processes) process.onLeaderChanged();
    };
  }

  /** Each seed has its own mean intervals, so that some are calm in one respect and wild in another. */
  async execute(seconds: number): Promise<void> {
    const { scheduler, partition, processes } = this;
    const dice = this.#dice;
    const every = (leastMs: number, mostMs: number, what: string, act: () => void): void => {
      const everyMs = dice.between(leastMs, mostMs);
      repeat(scheduler, dice, { everyMs, what, isOver: () => partition.areFaultsOver }, act);
    };
    this.#call((backend) => backend.configure(this.#settings()));
    every(50, 200, 'jobs are sent', () => this.#send());
    every(300, 1_500, 'a producer writes jobs', () => this.#produce());
    every(100, 500, 'an operator changes a job', () => this.#changeJob());
    if (this.hasSteps) every(50, 300, 'a job gets a signal', () => this.#signal());
    every(500, 3_000, 'an operator changes the queue', () => this.#changeQueue());
    every(500, 4_000, 'the leader ends', () => partition.failOver());
    every(5_000, 30_000, 'the followers are out of sync', () => partition.loseFollowers());
    every(1_000, 2_000, 'the log is replayed', () => partition.compareWithReplay());
    every(500, 4_000, 'a worker pauses or closes', () => dice.pick(processes).disturbWorker());
    every(2_000, 8_000, 'a process freezes', () => dice.pick(processes).freeze(dice.below(3_000)));
    every(500, 6_000, 'a process dies', () => {
      const index = dice.below(processes.length);
      processes[index].die();
      processes[index] = this.#start();
    });
    every(3_000, 20_000, 'the wall clock is set', () => {
      partition.stepClock(dice.pick([-1, 1]) * (HOUR_MS + dice.below(1_000 * HOUR_MS)));
    });
    await scheduler.run(seconds * 1_000 * FAULTY_PART);
    scheduler.note('the faults end');
    partition.areFaultsOver = true;
    partition.catchUpClock();
    this.link.areFaultsOver = true;
    await this.#finish();
  }

  async #finish(): Promise<void> {
    const { checker, partition, processes } = this;
    const jobsLeft = (isLeft: (state: string) => boolean): string[] =>
      [...checker.jobs.values()].filter(({ fields }) => isLeft(fields.state)).map(({ id }) => id);
    // Calls from before may still be on their way, so these are repeated.
    const drain = async (backend: QueueBackend): Promise<void> => {
      await backend.configure({ limit: { rate: null, perKey: { rate: null } } });
      await backend.setPaused(false);
      for (const name of SCHEDULES) await backend.unschedule(name);
    };
    await this.#until('All jobs come to an end', drain, () => [
      ...jobsLeft((state) => ['waiting', 'delayed', 'running', 'suspended'].includes(state)),
      ...(this.#openTransactions > 0 ? ['a transaction'] : []),
    ]);
    partition.compareWithReplay();
    await this.#until(
      'Removed jobs leave the log in bounded time, and listeners catch up',
      (backend) => drain(backend).then(() => backend.changeAll('remove', {})),
      () => {
        const { bytes = 0, segments = [] } = partition.leader?.log ?? {};
        const isPurged = bytes < SEGMENT_BYTES && segments[0]?.baseOffset > checker.removedAt;
        return [
          ...jobsLeft(() => true),
          ...(isPurged || checker.removedAt === -1 ? [] : [`${bytes} bytes from ${segments[0]?.baseOffset}`]),
          ...processes.filter(({ eventsBehind }) => eventsBehind > 0).map(() => 'events'),
        ];
      },
    );
    for (const token of this.#produced) checker.requireStored(token);
  }

  async #until(invariant: string, call: (backend: QueueBackend) => Promise<unknown>, left: () => string[]) {
    const { scheduler } = this;
    const limitMs = scheduler.nowMs + END_LIMIT_MS;
    do {
      this.#call(call);
      await scheduler.run(scheduler.nowMs + 1_000);
    } while (!scheduler.isStopped && left().length > 0 && scheduler.nowMs < limitMs);
    if (left().length > 0) this.checker.violate(invariant, `left: ${left().join(', ')}`);
  }

  #start(): SimProcess {
    const process = new SimProcess(`p${++this.#names}`, this, this.#dice.fork());
    for (let count = 1 + this.#dice.below(2); count > 0; count--) process.addWorker();
    if (this.#dice.percent(40)) process.listen();
    return process;
  }

  #call(call: (backend: QueueBackend) => Promise<unknown>): void {
    call(this.#dice.pick(this.processes).backend).catch((error) => {
      if (!(error instanceof TidemarkError && EXPECTED_ERRORS.includes(error.code))) throw error;
    });
  }

  #newJobs(isVisible: boolean) {
    const dice = this.#dice;
    const sometimes = <T>(percent: number, value: T): T | undefined =>
      dice.percent(percent) ? value : undefined;
    return Array.from({ length: 1 + dice.below(3) }, () => {
      const token = `job ${++this.#jobs}`;
      const shared: SendOptions | undefined = sometimes(25, {
        id: dice.pick(SHARED_IDS),
        ifExists: dice.pick(IF_EXISTS),
        uniqueForMs: sometimes(40, dice.below(2_000)),
      });
      const options: SendOptions = {
        id: token,
        key: sometimes(60, dice.pick(KEYS)),
        delayMs: sometimes(15, dice.below(2_000)),
        priority: sometimes(20, dice.below(5) - 2),
        expiresInMs: sometimes(10, 1 + dice.below(1_000)),
        attempts: 1 + dice.below(3),
        maxStalls: sometimes(20, dice.below(2)),
        backoff: { baseMs: dice.pick([0, 100, 400]) },
        ...shared,
      };
      const job = newJob(options, DEFAULT_JOB_OPTIONS, () => token);
      this.checker.onSend(token, job, isVisible);
      return { token, job, options, value: token.padEnd(dice.below(1_000)) };
    });
  }

  #send(): void {
    const jobs = this.#newJobs(true);
    this.#call(async (backend) => {
      const rejected = await backend.send(
        jobs.map(({ job, value }) => ({
          ...job,
          hasOwnId: true,
          body: { sentAt: 1, trace: undefined, value },
        })),
      );
      for (const [index, { token }] of jobs.entries()) this.checker.onSent(token, rejected.includes(index));
    });
  }

  /** Writes jobs as records, often in a transaction. As a coordinator does, it repeats the marker. */
  #produce(): void {
    const { partition, scheduler, checker } = this;
    const dice = this.#dice;
    const producer = dice.percent(70) ? ++this.#names : undefined;
    const jobs = this.#newJobs(producer === undefined);
    const tokens = jobs.map(({ token }) => token);
    const later = (maxMs: number, act: () => void) =>
      scheduler.schedule(dice.below(maxMs), 'client', () => `transaction ${producer} ends`, act);
    const end = (isCommit: boolean): void => {
      if (isCommit) for (const token of tokens) checker.onCommitting(token);
      const marker = encodeMarker(
        producer as number,
        0,
        { isCommit, coordinatorEpoch: 0 },
        partition.wallClock,
      );
      partition.produce(marker, (isCommitted) => {
        if (!isCommitted) return void later(300, () => end(isCommit));
        this.#openTransactions--;
        if (isCommit) this.#produced.push(...tokens);
      });
    };
    if (producer !== undefined) this.#openTransactions++;
    partition.produce(producedBatch(jobs, producer), (isCommitted) => {
      if (producer !== undefined) later(2_000, () => end(isCommitted && dice.percent(70)));
      else if (isCommitted) this.#produced.push(...tokens);
    });
  }

  #changeJob(): void {
    const dice = this.#dice;
    const action = dice.pick(JOB_ACTIONS);
    const id = dice.percent(25) ? dice.pick(SHARED_IDS) : `job ${this.#jobs - dice.below(15)}`;
    const changes = dice.pick([{ delayMs: dice.below(500) }, { priority: 1 }, { priority: -1, delayMs: 0 }]);
    if (action === 'promote' || action === 'reschedule') this.checker.rescheduled.add(id);
    this.#call((backend) => backend.change(action, id, changes));
  }

  #signal(): void {
    const [id, name] = [`job ${this.#jobs - this.#dice.below(15)}`, `signal ${this.#dice.below(3)}`];
    this.#call((backend) => backend.signal(id, name, '{}').then(() => this.checker.onEntryStored(id, name)));
  }

  #changeQueue(): void {
    const dice = this.#dice;
    const name = dice.pick(SCHEDULES);
    const rule = dice.percent(90)
      ? { everyMs: 200 + dice.below(800) }
      : { cron: '* * * * * *', timeZone: 'UTC' };
    const schedule = { name, rule, key: dice.pick([undefined, ...KEYS]), options: '', value: null };
    const action = dice.pick(['cancel', 'retry', 'remove'] as const);
    const calls: ((backend: QueueBackend) => Promise<unknown>)[] = [
      (backend) => backend.configure(this.#settings()),
      (backend) => backend.setPaused(true).then(() => backend.setPaused(false)),
      (backend) => backend.schedule(schedule),
      (backend) => (dice.percent(50) ? backend.schedule(schedule) : backend.unschedule(name)),
      (backend) => backend.changeAll(action, { key: dice.pick(KEYS) }),
    ];
    this.#call(dice.pick(calls));
  }

  #settings(): SettingsInput {
    const dice = this.#dice;
    const limits = (scale: number) => ({
      running: dice.percent(40) ? 1 + dice.below(2 * scale) : null,
      rate: dice.percent(30) ? { jobs: 1 + dice.below(3 * scale), perMs: 200 + dice.below(600) } : null,
    });
    const retention = () => ({ count: dice.pick([0, 3, null]), ageMs: dice.pick([500, null]) });
    return {
      orderBy: dice.pick(['key', 'none'] as const),
      limit: { ...limits(4), perKey: dice.percent(50) ? limits(1) : null },
      keep: { completed: retention(), failed: retention(), cancelled: retention() },
    };
  }
}
