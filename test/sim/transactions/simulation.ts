// Whole clusters with transactional producers. Some of them share a transactional id, and fence each other.
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { OFFSETS_TOPIC, TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import { Nemesis } from '../cluster/nemesis.ts';
import { drawPlan, type Plan } from '../cluster/plan.ts';
import { SimClient } from '../cluster/sim-client.ts';
import { recover } from '../cluster/simulation.ts';
import { World } from '../cluster/world.ts';
import { Dice } from '../dice.ts';
import { Scheduler } from '../scheduler.ts';
import type { Violation } from '../world.ts';
import { Ledger } from './ledger.ts';
import { OUTPUT, OUTPUT_PARTITIONS, Transactor } from './transactor.ts';

const FAULTY_PART = 0.75;
const END_LIMIT_MS = 60_000;
const POLL_INTERVAL_MS = 100;
const CREATE_AGAIN_MS = 300;
const TOPICS = [OUTPUT, TRANSACTIONS_TOPIC, OFFSETS_TOPIC];

export interface TransactionsResult {
  readonly seed: number;
  readonly plan: Plan;
  readonly violation: Violation | undefined;
  readonly simulatedMs: number;
  readonly events: number;
  readonly hash: number;
  readonly counts: Readonly<Record<'transactions' | 'committed' | 'fenced', number>>;
}

export async function runTransactions(
  seed: number,
  { seconds, trace }: { readonly seconds: number; readonly trace?: ((line: string) => void) | undefined },
): Promise<TransactionsResult> {
  const dice = new Dice(seed);
  const plan = planOf(dice);
  const scheduler = new Scheduler(trace);
  trace?.(JSON.stringify(plan));
  const world = new World(plan, dice, scheduler);
  const ledger = new Ledger((invariant, detail) => world.violate(invariant, detail));
  process.on('unhandledRejection', world.unhandled);
  try {
    await simulate(world, dice, ledger, seconds);
  } finally {
    process.off('unhandledRejection', world.unhandled);
    world.close();
  }
  const { hash, events, nowMs: simulatedMs } = scheduler;
  const counts = { transactions: ledger.size, committed: ledger.committed, fenced: ledger.fenced };
  return { seed, plan, violation: world.violation, simulatedMs, events, hash, counts };
}

/** Faults that may take the only copy of a record spare just one topic. So there are none of them. */
function planOf(dice: Dice): Plan {
  const drawn = drawPlan(dice);
  const durability = drawn.durability === 'memory' ? 'os' : drawn.durability;
  const never = Number.POSITIVE_INFINITY;
  return { ...drawn, durability, partitions: 1, rates: { ...drawn.rates, wipe: never, moves: never } };
}

async function simulate(world: World, dice: Dice, ledger: Ledger, seconds: number): Promise<void> {
  const { scheduler } = world;
  world.onUp((coordinator) => {
    const { clock } = world.main as NonNullable<World['main']>;
    const create = async (): Promise<void> => {
      while (world.coordinator === coordinator && TOPICS.some((name) => !coordinator.topics.has(name))) {
        // The records have old timestamps.
        const config = { 'retention.ms': -1 };
        const settings = { partitions: OUTPUT_PARTITIONS, replicationFactor: 3, config };
        await coordinator.topicChanges.create(OUTPUT, settings).catch(ignored);
        for (const name of [TRANSACTIONS_TOPIC, OFFSETS_TOPIC])
          await coordinator.provisioner.getOrCreate(name).catch(ignored);
        await pause(clock, CREATE_AGAIN_MS);
      }
    };
    void create();
  });
  const follows = (topic: string): boolean => TOPICS.includes(topic);
  const transactors = Array.from({ length: 2 + dice.below(4) }, (_, n) => {
    const client = new SimClient(`t${n + 1}`, world, dice.fork(), follows);
    // Most have an id of their own.
    return new Transactor(client, ledger, `id ${dice.percent(70) ? n : 0}`);
  });
  const nemesis = new Nemesis(world, dice.fork());
  world.boot();
  nemesis.begin();
  await scheduler.run(seconds * 1_000 * FAULTY_PART);
  if (scheduler.isStopped) return;
  scheduler.note('the faults end');
  nemesis.end();
  await recover(world, [], []);
  for (const transactor of transactors) transactor.end();
  await until(world, 'producers have not finished', () => transactors.every(({ hasEnded }) => hasEnded));
  let offsets: ReadonlyMap<string, number> | undefined;
  void Promise.all(transactors.map(async (each) => [each.id, await each.committedOffset()] as const)).then(
    (entries) => {
      offsets = new Map(entries);
    },
  );
  await until(world, 'offsets are unstable', () => offsets !== undefined);
  await until(world, 'transactions are open', () =>
    inspecting(world, () => leadersOf(world).every(isSettled)),
  );
  const committed = offsets;
  if (!scheduler.isStopped && committed !== undefined)
    inspecting(world, () => ledger.checkEnd(leadersOf(world), committed));
}

/** Reads logs without any effect on the run. */
function inspecting<T>(world: World, inspect: () => T): T {
  world.isInspecting = true;
  try {
    return inspect();
  } finally {
    world.isInspecting = false;
  }
}

/** The topic may be there, or brokers are missing. */
function ignored(error: unknown): void {
  if (!(error instanceof TidemarkError)) throw error;
}

async function until(world: World, what: string, isThere: () => boolean): Promise<void> {
  const { scheduler } = world;
  const limitMs = scheduler.nowMs + END_LIMIT_MS;
  while (!scheduler.isStopped && !isThere()) {
    if (scheduler.nowMs >= limitMs) {
      world.violate('After the last fault all transactions end soon', what);
      return;
    }
    await scheduler.run(scheduler.nowMs + POLL_INTERVAL_MS);
  }
}

/** Maps each partition to the replica that leads it. */
function leadersOf(world: World): Replica[] {
  const leaders: Replica[] = [];
  for (const { broker } of world.brokers())
    for (const replica of broker.replicas)
      if (replica?.info.topic === OUTPUT && replica.isLeader) leaders[replica.info.partition] = replica;
  return leaders;
}

/** Whether all that is in the log is committed, and no transaction is open. */
function isSettled({ hwm, log }: Replica): boolean {
  return hwm === log.leo && log.producers.stableEnd(hwm) === hwm;
}
