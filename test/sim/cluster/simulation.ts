// Runs one seed: first with faults, then without. In the end the cluster must recover with all its records.
import { Dice } from '../dice.ts';
import { Scheduler } from '../scheduler.ts';
import type { Violation } from '../world.ts';
import { describeWorld, isSettled } from './describe.ts';
import { Nemesis } from './nemesis.ts';
import { drawPlan, type Plan } from './plan.ts';
import { SimClient } from './sim-client.ts';
import { SimConsumer } from './sim-consumer.ts';
import { SimDeleter } from './sim-deleter.ts';
import { SimProducer } from './sim-producer.ts';
import { TransactionalProducer } from './sim-transactions.ts';
import { watchIsrs } from './watch-isrs.ts';
import { World } from './world.ts';

type AnyProducer = SimProducer | TransactionalProducer;

const TRANSACTIONS_PERCENT = 50;
const FAULTY_PART = 0.75;
const RECOVERY_LIMIT_MS = 60_000;
/** Readers may have a long log to read. */
const READING_LIMIT_MS = 600_000;
/** Ten times as many as a recovery takes. More events are an endless loop of requests. */
const MAX_RECOVERY_EVENTS = 1_000_000;
const POLL_INTERVAL_MS = 50;

export interface ClusterResult {
  readonly seed: number;
  readonly plan: Plan;
  readonly violation: Violation | undefined;
  readonly simulatedMs: number;
  readonly events: number;
  readonly hash: number;
  /** Records that were committed. */
  readonly records: number;
}

export interface ClusterOptions {
  readonly seconds: number;
  /** Prints what happens, a line each. */
  readonly trace?: ((line: string) => void) | undefined;
}

export async function runCluster(seed: number, options: ClusterOptions): Promise<ClusterResult> {
  const { stackTraceLimit } = Error;
  if (options.trace === undefined) Error.stackTraceLimit = 4;
  const dice = new Dice(seed);
  const plan = drawPlan(dice);
  const scheduler = new Scheduler(options.trace);
  options.trace?.(JSON.stringify(plan));
  const world = new World(plan, dice, scheduler);
  process.on('unhandledRejection', world.unhandled);
  try {
    await simulate(world, dice, options.seconds);
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
    process.off('unhandledRejection', world.unhandled);
    world.close();
  }
  const { hash, events, nowMs } = scheduler;
  const { canon, violation } = world;
  const records = canon.partitions.reduce((sum, partition) => sum + canon.endOf(partition), 0);
  return { seed, plan, violation, simulatedMs: nowMs, events, hash, records };
}

async function simulate(world: World, dice: Dice, seconds: number): Promise<void> {
  const { scheduler, plan } = world;
  const clients = (kind: string, count: number): SimClient[] =>
    Array.from({ length: count }, (_, n) => new SimClient(`${kind}${n + 1}`, world, dice.fork()));
  const producers: AnyProducer[] = [
    ...clients('p', plan.producers).map((client) => new SimProducer(client, false)),
    ...clients('i', plan.idempotent).map((client) => new SimProducer(client, true)),
  ];
  for (const producer of producers) world.onMeanwhile(() => producer.burst());
  const readers = clients('r', plan.readers).map((client) => new SimConsumer(client));
  const nemesis = new Nemesis(world, dice.fork());
  world.onUp((coordinator) => watchIsrs(world, coordinator));
  const deleter = new SimDeleter(world, dice.fork());
  // Last, so that the other half of the seeds stays as it is without transactions.
  if (dice.fork().percent(TRANSACTIONS_PERCENT)) {
    producers.push(...clients('t', 1).map((client) => new TransactionalProducer(client)));
    readers.push(...clients('c', 1).map((client) => new SimConsumer(client, 'read_committed')));
  }
  world.boot();
  nemesis.begin();
  await scheduler.run(seconds * 1000 * FAULTY_PART);
  if (scheduler.isStopped) return;
  scheduler.note('the faults end');
  nemesis.end();
  deleter.end();
  await recover(world, producers, readers);
  if (!scheduler.isStopped) world.checkEnd();
}

/**
 * Without faults all partitions must soon have a leader and all replicas in sync, and be written and read.
 */
export async function recover(
  world: World,
  producers: readonly AnyProducer[],
  readers: readonly SimConsumer[],
): Promise<void> {
  const { scheduler } = world;
  let limitMs = scheduler.nowMs + RECOVERY_LIMIT_MS;
  const eventsMax = scheduler.events + MAX_RECOVERY_EVENTS;
  const waitUntil = async (isThere: () => boolean, otherwise: () => string): Promise<void> => {
    while (!scheduler.isStopped && !isThere()) {
      if (scheduler.nowMs >= limitMs || scheduler.events >= eventsMax) {
        const after = `after ${scheduler.events} events: ${otherwise()}`;
        world.violate('After the last fault the cluster recovers soon', after);
        return;
      }
      await scheduler.run(scheduler.nowMs + POLL_INTERVAL_MS);
    }
  };
  // As in Kafka, a throttled replica never catches up while the producers are faster than its throttle.
  await waitUntil(
    () => isRecovered(world) || world.partitions().some(({ throttle }) => throttle !== null),
    () => describeWorld(world, world.coordinator),
  );
  for (const client of [...producers, ...readers]) client.end();
  await waitUntil(
    () => producers.every(({ pending }) => pending === 0),
    () =>
      `${producers.map(({ pending }) => pending).join(' ')} sends have no outcome; ${describeWorld(world, world.coordinator)}`,
  );
  await waitUntil(
    () => isRecovered(world) && isSettled(world),
    () => `the replicas differ; ${describeWorld(world, world.coordinator)}`,
  );
  const haveRead = (): boolean =>
    readers.every(({ offsets }) =>
      world.partitions().every(({ id, partition }) => offsets[partition] === world.canon.endOf(id)),
    );
  limitMs = scheduler.nowMs + READING_LIMIT_MS;
  await waitUntil(
    // A request from the time of the faults may still end now, and remove a replica from an ISR for a moment.
    () => isRecovered(world) && isSettled(world) && haveRead(),
    () =>
      `readers are at ${readers.map(({ offsets }) => offsets.join(' ')).join(', ')}; ${describeWorld(world, world.coordinator)}`,
  );
}

function isRecovered(world: World): boolean {
  const partitions = world.partitions();
  return (
    partitions.length > 0 &&
    partitions.every(
      ({ leader, isr, replicas, adding, removing }) =>
        leader !== -1 && isr.length === replicas.length && adding.length + removing.length === 0,
    )
  );
}
