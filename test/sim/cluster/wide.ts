// One partition with a replica on each of a hundred brokers: their lag, and the failover when the leader
// dies.
import { percentiles } from '../../../src/engine/shared/metrics.ts';
import { Dice } from '../dice.ts';
import { Scheduler } from '../scheduler.ts';
import type { Plan } from './plan.ts';
import { SimClient } from './sim-client.ts';
import { SimConsumer } from './sim-consumer.ts';
import { SimProducer } from './sim-producer.ts';
import { recover } from './simulation.ts';
import { World } from './world.ts';

const SEED = 1;
const NEVER = Number.POSITIVE_INFINITY;
const POLL_INTERVAL_MS = 10;
const START_LIMIT_MS = 60_000;
const SAMPLE_INTERVAL_MS = 5;
const DOWN_MS = 500;

const rates: Plan['rates'] = {
  kill: NEVER,
  killInReturn: NEVER,
  crash: NEVER,
  stop: NEVER,
  isolate: NEVER,
  pause: NEVER,
  stall: NEVER,
  stallOfMain: NEVER,
  processKill: NEVER,
  powerLoss: NEVER,
  diskFault: NEVER,
  slowDisk: NEVER,
  wipe: NEVER,
  topics: NEVER,
  moves: NEVER,
};

const plan: Omit<Plan, 'brokers' | 'replicas'> = {
  durability: 'os',
  partitions: 1,
  segmentBytes: 1 << 20,
  ringBytes: 262_144,
  channelBytes: 65_536,
  sessionMs: 3_000,
  iterationMs: [0.005, 0.05],
  wakeMs: [0.02, 0.5],
  portMs: [0.05, 0.5],
  newsMs: [0.05, 0.5],
  syncMs: [0.5, 8],
  meanwhilePercent: 0,
  producers: 2,
  idempotent: 1,
  lagMs: 10_000,
  readers: 2,
  acks: [-1],
  sendEveryMs: 2,
  valueBytes: [10, 300, 900],
  rates,
};

interface Spread {
  readonly p50: number;
  readonly max: number;
}

export interface WideResult {
  readonly brokers: number;
  readonly followers: number;
  /** The violated invariant, if any. */
  readonly violation: string | undefined;
  readonly simulatedMs: number;
  readonly wallMs: number;
  readonly records: number;
  readonly events: number;
  readonly messages: number;
  readonly iterations: number;
  /** The lag of all followers in records, sampled before the leader dies. */
  readonly behindRecords: Spread;
  /** The time from the leader's append to a follower's log. */
  readonly behindMs: Spread;
  /** The time from the leader's append to the commit. */
  readonly commitMs: Spread;
  /** The size of the ISR before the leader dies, while it is down, and at the end. */
  readonly inSync: readonly [before: number, without: number, end: number];
  /** The time from the leader's death to the next commit. */
  readonly failoverMs: number;
  /** The time from its restart until it is in sync. */
  readonly returnMs: number;
}

/** Writes records for some simulated seconds, and kills the leader in the middle. */
export async function runWide(brokers: number, seconds: number): Promise<WideResult> {
  const startedMs = performance.now();
  const dice = new Dice(SEED);
  const scheduler = new Scheduler(undefined);
  const world = new World({ ...plan, brokers, replicas: brokers }, dice, scheduler);
  process.on('unhandledRejection', world.unhandled);
  try {
    const figures = await new Wide(world, dice).execute(seconds);
    const { violation } = world;
    const { nowMs: simulatedMs, events, counts } = scheduler;
    return {
      brokers,
      followers: brokers - 1,
      violation: violation && `${violation.invariant}: ${violation.detail}`,
      simulatedMs,
      wallMs: performance.now() - startedMs,
      records: world.canon.endOf(0),
      events,
      messages: counts.message,
      iterations: counts.iteration,
      ...figures,
    };
  } finally {
    process.off('unhandledRejection', world.unhandled);
    world.close();
  }
}

type Figures = Pick<
  WideResult,
  'behindRecords' | 'behindMs' | 'commitMs' | 'inSync' | 'failoverMs' | 'returnMs'
>;

class Wide {
  readonly #world: World;
  readonly #dice: Dice;
  readonly #behind: number[] = [];
  #nextSampleMs = NEVER;

  constructor(world: World, dice: Dice) {
    this.#world = world;
    this.#dice = dice;
    world.onPoll(() => this.#sample());
  }

  async execute(seconds: number): Promise<Figures> {
    const world = this.#world;
    const { scheduler } = world;
    const clients = (kind: string, count: number): SimClient[] =>
      Array.from({ length: count }, (_, n) => new SimClient(`${kind}${n + 1}`, world, this.#dice.fork()));
    const producers = [
      ...clients('p', plan.producers).map((client) => new SimProducer(client, false)),
      ...clients('i', plan.idempotent).map((client) => new SimProducer(client, true)),
    ];
    const readers = clients('r', plan.readers).map((client) => new SimConsumer(client));
    world.boot();
    await this.#until(() => this.#inSync === world.plan.brokers && world.canon.endOf(0) > 0);
    this.#nextSampleMs = scheduler.nowMs;
    await scheduler.run(scheduler.nowMs + (seconds * 1_000) / 2);
    this.#nextSampleMs = NEVER;
    const steady = {
      before: this.#inSync,
      behindMs: this.#lags('lagFollower'),
      commitMs: this.#lags('lagHwm'),
    };
    const leader = world.partitions()[0]?.leader ?? -1;
    const failoverMs = await this.#kill(leader);
    await scheduler.run(scheduler.nowMs + DOWN_MS);
    const without = this.#inSync;
    const returnMs = await this.#bringBack(leader);
    await scheduler.run(scheduler.nowMs + (seconds * 1_000) / 2);
    if (!scheduler.isStopped) await recover(world, producers, readers);
    if (!scheduler.isStopped) world.checkEnd();
    const { before, ...lags } = steady;
    const behindRecords = spreadOf(this.#behind);
    return { behindRecords, ...lags, inSync: [before, without, this.#inSync], failoverMs, returnMs };
  }

  get #inSync(): number {
    return this.#world.partitions()[0]?.isr.length ?? 0;
  }

  /** Waits until a condition holds. Resolves to the simulated time that this took. */
  async #until(holds: () => boolean): Promise<number> {
    const { scheduler } = this.#world;
    const fromMs = scheduler.nowMs;
    while (!holds() && !scheduler.isStopped) {
      if (scheduler.nowMs - fromMs > START_LIMIT_MS)
        this.#world.violate(
          'A cluster without faults soon has all replicas in sync',
          `${this.#inSync} are in sync`,
        );
      else await scheduler.run(scheduler.nowMs + POLL_INTERVAL_MS);
    }
    return scheduler.nowMs - fromMs;
  }

  async #kill(leader: number): Promise<number> {
    const { canon, coordinator, scheduler } = this.#world;
    let end = NEVER;
    let firstMs = NEVER;
    const fromMs = scheduler.nowMs;
    this.#world.onPoll(() => {
      const isNext = this.#world.partitions()[0]?.leader !== leader;
      if (!isNext) end = canon.endOf(0);
      else if (firstMs === NEVER && canon.endOf(0) > end) firstMs = scheduler.nowMs;
    });
    coordinator?.lifecycle.kill(leader).catch(this.#world.unhandled);
    await this.#until(() => firstMs !== NEVER);
    return firstMs - fromMs;
  }

  #bringBack(leader: number): Promise<number> {
    this.#world.coordinator?.lifecycle.start(leader).catch(this.#world.unhandled);
    return this.#until(() => this.#world.partitions()[0]?.isr.includes(leader) === true);
  }

  #sample(): void {
    const { nowMs, scheduler } = this.#world;
    if (nowMs < this.#nextSampleMs || scheduler.isStopped) return;
    this.#nextSampleMs = nowMs + SAMPLE_INTERVAL_MS;
    const replicas = this.#world.brokers().flatMap(({ broker }) => broker.replicas[0] ?? []);
    const leo = replicas.find(({ isLeader }) => isLeader)?.log.leo ?? 0;
    for (const { isLeader, storedEnd } of replicas)
      if (!isLeader) this.#behind.push(Math.max(0, leo - storedEnd));
  }

  /** The lags of all brokers together. */
  #lags(which: 'lagFollower' | 'lagHwm'): Spread {
    const all = this.#world.brokers().map(({ broker }) => broker.metrics[which].snapshot());
    return percentiles(all[0].map((_, bucket) => all.reduce((sum, counts) => sum + counts[bucket], 0)));
  }
}

function spreadOf(values: readonly number[]): Spread {
  const sorted = [...values].sort((one, other) => one - other);
  return { p50: sorted[sorted.length >> 1] ?? 0, max: sorted.at(-1) ?? 0 };
}
