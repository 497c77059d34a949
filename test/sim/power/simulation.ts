// Cuts the power of a cluster under a mixed workload. At many steps of its disks, a second cluster starts from what a
// cut would have left. The first cluster also loses power itself, so that cuts hit logs that were just recovered.
import { clusterConfig } from '../../../src/engine/common/cluster-config.ts';
import { TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { drawPlan, type Plan } from '../cluster/plan.ts';
import { World } from '../cluster/world.ts';
import { Dice } from '../dice.ts';
import { Scheduler } from '../scheduler.ts';
import { Contents } from './contents.ts';
import { Fenced, Session } from './session.ts';
import { TRANSACTIONAL_ID, Workload } from './workload.ts';

/** On average, one in so many steps is cut. With POWER_CUT_STEPS=1, every step is. */
const STEPS_PER_CUT = Number(process.env.POWER_CUT_STEPS ?? 300);
const SLICE_MS = 20;
const RECOVERY_LIMIT_MS = 10_000;
const OPTIONS = {
  isChecked: false,
  forbidsWarnings: true,
  maintenance: { intervalMs: 300 },
  topicCreation: { ...clusterConfig(undefined).topicCreation, transactionsPartitions: 1 },
};

interface Cut {
  readonly atMs: number;
  readonly disks: ReadonlyMap<number, FaultyDisk>;
}

export async function runPower(
  seed: number,
  { seconds, trace }: { readonly seconds: number; readonly trace?: ((line: string) => void) | undefined },
) {
  const dice = new Dice(seed);
  const plan = planOf(seed, dice);
  const scheduler = new Scheduler(trace);
  const world = new World(plan, dice, scheduler, OPTIONS);
  const workload = new Workload(dice.fork());
  const cuts: Cut[] = [];
  const cutter = dice.fork();
  const counts = { steps: 0, cuts: 0, promises: 0 };
  world.storage.onStep = () => {
    counts.steps++;
    if (cutter.below(STEPS_PER_CUT) === 0) cuts.push({ atMs: world.nowMs, disks: world.storage.crashed() });
  };
  world.onUp((coordinator) => void workload.run(new Session(world, coordinator)));
  const cutPower = (): void => {
    workload.withdraw(world.nowMs);
    world.endProcess('power loss');
  };
  scheduler.schedule(dice.between(0.3, 0.9) * seconds * 1_000, 'fault', () => 'the power is cut', cutPower);
  process.on('unhandledRejection', world.unhandled);
  try {
    world.boot();
    while (!scheduler.isStopped && scheduler.nowMs < seconds * 1_000) {
      await scheduler.run(scheduler.nowMs + SLICE_MS);
      for (const cut of cuts.splice(0)) {
        counts.cuts++;
        counts.promises += await recover(world, workload, cut, cutter.fork());
      }
    }
  } finally {
    process.off('unhandledRejection', world.unhandled);
    world.close();
  }
  const { hash, events, nowMs: simulatedMs } = scheduler;
  const what = `${plan.brokers} brokers, ${plan.durability}`;
  return { seed, what, violation: world.violation, simulatedMs, events, hash, counts };
}

function planOf(seed: number, dice: Dice): Plan {
  const brokers = seed % 2 === 1 ? 1 : 3;
  return {
    ...drawPlan(dice),
    brokers,
    replicas: brokers,
    partitions: 1,
    durability: seed % 10 > 7 ? 'fsync' : 'os',
    ringBytes: 65_536,
    iterationMs: [0.02, 0.3],
    wakeMs: [0.02, 1],
    portMs: [0.05, 2],
    syncMs: [0.5, 8],
    meanwhilePercent: 0,
  };
}

/** Starts a cluster from the disks of a cut. Reports violations to `first`, and returns the number of promises. */
async function recover(first: World, workload: Workload, { atMs, disks }: Cut, dice: Dice): Promise<number> {
  const scheduler = new Scheduler(undefined);
  scheduler.nowMs = atMs;
  const world = new World(first.plan, dice, scheduler, { ...OPTIONS, disks });
  const due = workload.promises.filter(({ dueMs }) => dueMs < atMs);
  const state = { awaited: 'The cluster starts', isDone: false };
  const verify = async (session: Session): Promise<void> => {
    const { topics } = session.coordinator;
    const until = async (awaited: string, isThere: () => boolean): Promise<void> => {
      state.awaited = awaited;
      while (!isThere()) await session.pause(SLICE_MS);
    };
    const partitions = () => [...topics.values()].flatMap((topic) => topic.partitions);
    await until('Every partition has a leader and all its replicas', () =>
      partitions().every(({ topic, partition, isr, replicas }) => {
        const leader = session.leaderOf(topic, partition);
        return leader !== undefined && leader.hwm === leader.log.leo && isr.length === replicas.length;
      }),
    );
    const corrupt = session.coordinator.recovery.find(
      ({ action }) => action === 'lost' || action === 'reported',
    );
    if (corrupt !== undefined) world.violate('No log looks corrupt', JSON.stringify(corrupt));
    if (topics.has(TRANSACTIONS_TOPIC)) {
      state.awaited = 'A transactional id works at its first use';
      await session.transact(
        TRANSACTIONAL_ID,
        await session.initProducer(TRANSACTIONAL_ID),
        'out',
        'new',
        true,
      );
      await until('Every transaction ends', () =>
        [0, 1].every((partition) => {
          const leader = session.leaderOf('out', partition);
          return leader?.log.producers.stableEnd(leader.hwm) === leader?.log.leo;
        }),
      );
    }
    state.awaited = 'The queue responds';
    const contents = await Contents.read(session);
    world.isInspecting = true;
    const broken = due.find((promise) => !promise.isKept(contents));
    if (broken !== undefined)
      world.violate('What was acknowledged survives', `'${broken.topic}' lacks ${broken.what}`);
    for (const key of [0, 1].flatMap((partition) => [...contents.of('out', partition).committed]))
      if (key.startsWith('aborted')) world.violate('An aborted transaction stays aborted', key);
    for (const { key } of contents.of('recreated').records.values())
      if (key !== topics.get('recreated')?.topicId) world.violate('A deleted topic stays deleted', key);
    state.isDone = true;
    scheduler.stop();
  };
  world.onUp((coordinator) => {
    verify(new Session(world, coordinator)).catch((error) => {
      if (!(error instanceof Fenced)) throw error;
      world.violate(state.awaited, error.message);
    });
  });
  world.boot();
  await scheduler.run(atMs + RECOVERY_LIMIT_MS);
  if (!state.isDone) world.violate(state.awaited, describe(world));
  world.close();
  const { violation } = world;
  if (violation)
    first.violate(violation.invariant, `after a cut at ${atMs.toFixed(3)} ms: ${violation.detail}`);
  return due.length;
}

function describe({ coordinator }: World): string {
  const partitions = [...(coordinator?.topics.values() ?? [])].flatMap((topic) => topic.partitions);
  const unwell = partitions.filter(
    ({ leader, isr, replicas }) => leader === -1 || isr.length < replicas.length,
  );
  return `not within ${RECOVERY_LIMIT_MS} ms; ${JSON.stringify(unwell)}`;
}
