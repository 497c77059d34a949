// Corrupts the files of a cluster in rounds. Each round writes, may leave a broker behind, may end the process, injects
// faults, may interrupt their repair, and then checks every replica.
import { createHook } from 'node:async_hooks';
import { CHECKPOINT_INTERVAL_MS, SYNC_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import { METADATA_TOPIC } from '../../../src/engine/core/metadata/topic-name.ts';
import { LOG_SUFFIX } from '../../../src/engine/log/files/file-names.ts';
import { TidemarkError } from '../../../src/index.ts';
import type { RunOptions } from '../component-run.ts';
import { Dice } from '../dice.ts';
import { HARDWARE } from '../files/base-state.ts';
import { DEAD_DISK } from '../files/faults.ts';
import { Simulation } from '../scenarios/fixtures.ts';
import { Checker } from './checker.ts';
import { Injector } from './injector.ts';
import { Machine, type Plan } from './machine.ts';
import { OperatorRun } from './operators.ts';
import { BrokenPromise } from './promises.ts';
import { TOPICS, Workload } from './workload.ts';

/** A round that takes longer than this hangs. */
const MAX_ROUND_MS = 900_000;
/** The length of a run counts in rounds of this average, because one that waits for nothing is as much work. */
const ROUND_MS = 4_000;
const MAX_SKIPPED_OFFSETS = 10_000;
const ENDS = ['kill', 'power loss'] as const;
const REPAIR_PATHS = /\.repaired$|^corrupt/;
const START_PATHS = [REPAIR_PATHS, REPAIR_PATHS, /^logs-checkpoint/, /^cluster\.json/];
const DELETION_PATHS = /\/start-|\.(log|index|timeindex)$/;
const LOG_PATHS = new RegExp(`^(${TOPICS.join('|')})-`);

/** Each seed has two runs: one with corrupt files, and then one with what operators and whole disks do. */
export async function runCorruption(seed: number, options: RunOptions) {
  const files = await runOne(seed, options, (machine, dice) => new Run(machine, dice));
  if (files.violation !== undefined) return files;
  const operators = await runOne(seed, options, (machine, dice) => new OperatorRun(machine, dice));
  return {
    ...operators,
    simulatedMs: files.simulatedMs + operators.simulatedMs,
    events: files.events + operators.events,
    hash: (files.hash ^ operators.hash) >>> 0,
    counts: { ...files.counts, ...operators.counts },
  };
}

async function runOne(
  seed: number,
  { seconds, trace }: RunOptions,
  runOf: (machine: Machine, dice: Dice) => Run | OperatorRun,
) {
  const dice = new Dice(seed);
  const omitted = dice.pick(TOPICS);
  const plan: Plan = {
    brokers: seed % 3 === 1 ? [1] : [1, 2, 3],
    durability: dice.pick(['os', 'os', 'fsync'] as const),
    hasBootId: dice.percent(80),
    topics: TOPICS.filter((topic) => topic !== omitted),
  };
  const simulation = new Simulation({
    hardware: { ...HARDWARE, syncMs: [0.2, dice.pick([1, 8])] },
    seed,
    trace,
  });
  const { host } = simulation;
  const { scheduler } = host;
  const machine = new Machine(simulation, plan, dice.fork());
  const run = runOf(machine, dice);
  const rounds = Math.ceil((seconds * 1_000) / ROUND_MS);
  const clearTimers = trackRealTimers();
  host.expectedWarning = /./;
  process.on('unhandledRejection', host.unhandled);
  try {
    run.perform(rounds).then(
      () => scheduler.stop(),
      (error) =>
        error instanceof BrokenPromise ? host.violate(error.invariant, error.message) : host.unhandled(error),
    );
    await scheduler.run(rounds * MAX_ROUND_MS);
    if (!scheduler.isStopped) host.violate('Every call returns', `a round has taken ${MAX_ROUND_MS} ms`);
  } finally {
    process.off('unhandledRejection', host.unhandled);
    host.close();
    machine.release();
    await new Promise(setImmediate);
    clearTimers();
  }
  const { hash, events, nowMs: simulatedMs } = scheduler;
  const what = `${plan.brokers.length} brokers, ${plan.durability}${plan.hasBootId ? '' : ', no boot id'}`;
  return { seed, what, violation: host.violation, simulatedMs, events, hash, counts: run.counts };
}

/** A killed cluster never clears the timers with which it keeps the real process alive. The returned function does. */
function trackRealTimers(): () => void {
  const timers: NodeJS.Timeout[] = [];
  const hook = createHook({
    init: (_id, type, _trigger, resource) => type === 'Timeout' && timers.push(resource as NodeJS.Timeout),
  }).enable();
  return () => {
    hook.disable();
    for (const timer of timers) clearInterval(timer);
  };
}

class Run {
  readonly #machine: Machine;
  readonly #dice: Dice;
  readonly #workload: Workload;
  readonly #injector: Injector;
  readonly #checker: Checker;
  #rounds = 0;
  #isOver = false;

  constructor(machine: Machine, dice: Dice) {
    this.#machine = machine;
    this.#dice = dice;
    this.#workload = new Workload(machine, dice.fork());
    this.#injector = new Injector(machine, dice.fork());
    this.#checker = new Checker(machine, dice.fork());
  }

  get counts(): Record<string, number> {
    return { rounds: this.#rounds, faults: this.#injector.faults, ...this.#checker.counts };
  }

  async perform(rounds: number): Promise<void> {
    const machine = this.#machine;
    await machine.start();
    await this.#workload.createTopics();
    // Until the voters have stored their `end`, the topics could vanish without a trace.
    await machine.pause(2 * SYNC_INTERVAL_MS);
    while (!this.#isOver && this.#rounds < rounds) {
      machine.note(`round ${++this.#rounds}`);
      await this.#workload.write(30);
      this.#injector.remember();
      if (this.#dice.percent(20)) await this.#crashRound();
      else if (machine.plan.brokers.length > 1 && this.#dice.percent(10)) await this.#diskRound();
      else await this.#fileRound();
    }
  }

  /** Kills and power failures alone. */
  async #crashRound(): Promise<void> {
    const machine = this.#machine;
    await this.#workload.write(20);
    if (this.#dice.percent(50))
      await machine.interrupt(this.#dice.pick(ENDS), DELETION_PATHS, () => this.#workload.deleteRecords());
    else {
      machine.end('power loss');
      await machine.interrupt('kill', LOG_PATHS, () => this.#repair());
    }
    await this.#recover(40);
  }

  /** A broker's disk is replaced, or is dead for a while, and its peers have faults too. */
  async #diskRound(): Promise<void> {
    const machine = this.#machine;
    const broker = this.#dice.pick(machine.plan.brokers);
    const isReplaced = this.#dice.percent(40);
    await machine.stop();
    this.#injector.inject(machine.plan.brokers, () => {
      this.#hitLogs();
      if (isReplaced) this.#injector.replaceDisk(broker);
    });
    if (!isReplaced) {
      const disk = machine.diskOf(broker).clone();
      this.#injector.apply(broker, '', DEAD_DISK);
      await machine.start();
      await machine.pause(SYNC_INTERVAL_MS);
      await machine.stop();
      machine.host.storage.restore(new Map([[broker, disk]]));
    }
    await this.#recover(0);
  }

  async #fileRound(): Promise<void> {
    const [machine, dice, injector] = [this.#machine, this.#dice, this.#injector];
    const isr = await this.#halt(await this.#prepare());
    const hitsOtherFile = dice.percent(35);
    injector.inject(isr, () => {
      if (!hitsOtherFile || dice.percent(50)) this.#hitLogs();
      // A running voter repairs its files from a copy in memory, which only real disks have.
      if (dice.percent(isr.length > 1 ? 25 : 5) && !machine.isUp) injector.hitBatches(METADATA_TOPIC, 2);
      if (hitsOtherFile) injector.hitOtherFile();
    });
    if (!injector.isMetadataRepairable()) return this.#startOrReject();
    const wasUp = machine.isUp;
    if (wasUp) machine.markSynced();
    await this.#recover(40);
    if (!wasUp || !hitsOtherFile) return;
    // Most other files are read only at a start.
    machine.end('kill');
    await this.#recover(0);
  }

  /** Varies what the logs, their peers and their checkpoints hold. Returns the brokers that are in sync. */
  async #prepare(): Promise<readonly number[]> {
    const [machine, dice] = [this.#machine, this.#dice];
    const { brokers } = machine.plan;
    if (dice.percent(30)) await this.#workload.deleteRecords();
    const behind = brokers.length > 1 && dice.percent(40) ? await this.#leaveBehind() : undefined;
    await this.#workload.write(15);
    if (dice.percent(65)) {
      await machine.pause(SYNC_INTERVAL_MS + CHECKPOINT_INTERVAL_MS);
      machine.markSynced();
      if (dice.percent(60)) await this.#workload.write(8);
    }
    return brokers.filter((broker) => broker !== behind);
  }

  /** Kills a leader, whose logs may have diverged. */
  async #leaveBehind(): Promise<number> {
    const machine = this.#machine;
    const { faults } = machine.cluster;
    const { topics } = machine.plan;
    const broker = machine.leaderOf(this.#dice.pick(topics))?.brokerId as number;
    machine.note(`broker ${broker} is left behind`);
    await faults.isolate([broker]);
    await machine.pause(5);
    if (this.#dice.percent(70)) this.#workload.diverge(broker);
    await machine.pause(5);
    await faults.kill(broker);
    await machine.until(() =>
      topics.find((topic) => machine.leaderOf(topic)?.info.isr.includes(broker) !== false),
    );
    await faults.reconnect();
    return broker;
  }

  /** Ends the process, or a broker, or nothing. Returns the brokers that stay in sync. */
  async #halt(isr: readonly number[]): Promise<readonly number[]> {
    const machine = this.#machine;
    const how = this.#dice.pick(['none', 'none', 'broker', 'stop', 'kill', ...ENDS] as const);
    if (how === 'stop') await machine.stop();
    else if (how === 'kill' || how === 'power loss') machine.end(how);
    else if (how === 'broker' && isr.length === machine.plan.brokers.length) {
      const broker = this.#dice.pick(isr);
      machine.note(`broker ${broker} is killed`);
      await machine.cluster.faults.kill(broker);
      if (isr.length > 1) return isr.filter((other) => other !== broker);
    }
    return isr;
  }

  #hitLogs(): void {
    for (const topic of this.#machine.plan.topics) {
      if (this.#dice.percent(15)) this.#injector.hitIndexes(topic);
      if (this.#dice.percent(10)) this.#injector.hitThird(topic);
      else if (this.#dice.percent(85)) this.#injector.hitBatches(topic, 3);
    }
  }

  /** Lets the cluster repair itself, interrupts that with this probability, and checks the result. */
  async #recover(interruptPercent: number): Promise<void> {
    const [machine, dice] = [this.#machine, this.#dice];
    for (let percent = interruptPercent; dice.percent(percent); percent /= 2) {
      const withCorruptTail = machine.ledgers.filter(({ topic }) => {
        const leader = machine.leaderOf(topic);
        return leader !== undefined && this.#injector.hasHitTail(topic, leader.brokerId);
      });
      await machine.interrupt(dice.pick(ENDS), machine.isUp ? REPAIR_PATHS : dice.pick(START_PATHS), () =>
        this.#repair(),
      );
      for (const ledger of withCorruptTail) ledger.endedWithCorruptTail(machine.copiesOf(ledger.topic));
    }
    await this.#repair();
    // The reports of the last repair are on their way.
    await machine.pause(50);
    // A cut skips the offsets that its batches claim. With a flipped one, those are harmless, but too many for a ledger.
    this.#isOver = machine.ledgers.some(
      ({ topic, end }) => (machine.leaderOf(topic)?.hwm ?? 0) > end + MAX_SKIPPED_OFFSETS,
    );
    if (this.#isOver) return;
    this.#checker.settle();
    await this.#workload.write(3);
    await this.#workload.endTransactions();
    await this.#checker.readReplicas();
  }

  async #repair(): Promise<void> {
    const machine = this.#machine;
    if (!machine.isUp)
      await machine.start().catch((error) => {
        throw error instanceof TidemarkError ? new BrokenPromise('starts', error.message) : error;
      });
    else if (machine.plan.topics.every((topic) => machine.leaderOf(topic)) && this.#dice.percent(60))
      await this.#useLeaders();
    for (const { id, isDead } of [...machine.host.threads.values()]) {
      if (!isDead) continue;
      machine.note(`broker ${id} restarts`);
      for (const ledger of machine.ledgers) ledger.restarted(machine.isBootUnknown);
      await machine.cluster.faults.restart(id);
    }
    if (this.#dice.percent(30)) await this.#checker.readLeaders();
    await this.#checker.awaitRepairs();
  }

  /** Writes while reads make the leaders repair their logs. */
  async #useLeaders(): Promise<void> {
    const ledgers = this.#machine.ledgers.filter(({ topic }) => !this.#injector.hasHitAllTails(topic));
    const write = async (): Promise<void> => {
      for (let left = 4; left > 0; left--) await this.#workload.write(2, ledgers);
    };
    const epochs = (): string =>
      `${this.#machine.plan.topics.map((topic) => this.#machine.leaderOf(topic)?.info.epoch)}`;
    const before = epochs();
    await Promise.all([write(), this.#checker.readLeaders()]);
    if (epochs() !== before)
      throw new BrokenPromise('leaderStays', `the epochs ${before} became ${epochs()}`);
  }

  /** Metadata is lost, so the run ends. A start may succeed only because a tail above `end` leaves no trace. */
  async #startOrReject(): Promise<void> {
    const machine = this.#machine;
    const before = machine.plan.brokers.map((broker) => [broker, machine.diskOf(broker).snapshot()] as const);
    this.#isOver = true;
    if (machine.isUp) machine.end('kill');
    try {
      await machine.start();
    } catch (error) {
      if (!(error instanceof TidemarkError && error.code === 'DATA_DIRECTORY_INVALID')) throw error;
      for (const [broker, files] of before) {
        const after = machine.diskOf(broker).snapshot();
        const isKept = ([path, bytes]: [string, Buffer]): boolean =>
          after.has(path) &&
          (!path.endsWith(LOG_SUFFIX) ||
            path.startsWith(METADATA_TOPIC) ||
            bytes.equals(after.get(path) as Buffer));
        const [path] = [...files].find((file) => !isKept(file)) ?? [];
        if (path !== undefined) throw new BrokenPromise('untouched', `${path} of broker ${broker}`);
      }
    }
  }
}
