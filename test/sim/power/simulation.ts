// Simulates power failures of a cluster under a mixed workload. At many steps of its disks, a second cluster starts
// from what a power failure would have left. The first cluster also loses power itself, so that power failures hit logs
// that were just recovered.
import { clusterConfig } from '../../../src/engine/common/cluster-config.ts';
import { TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { drawPlan, type Plan, writeWeightOf } from '../cluster/plan.ts';
import type { Storage } from '../cluster/storage.ts';
import { World } from '../cluster/world.ts';
import { Dice } from '../dice.ts';
import { Scheduler } from '../scheduler.ts';
import { Contents } from './contents.ts';
import { TARGETS } from './producer.ts';
import { Fenced, Session } from './session.ts';
import type { Transactions } from './transactions.ts';
import { ignoreRejection, Workload } from './workload.ts';

/** On average, the power fails at one in so many steps. With POWER_FAILURE_STEPS=1, it fails at every step. */
const STEPS_PER_FAILURE = Number(process.env.POWER_FAILURE_STEPS ?? 300);
/** The risky steps of transactions are far fewer than the steps of the disks. */
const RISKY_STEPS_PER_FAILURE = Math.ceil(STEPS_PER_FAILURE / 30);
/**
 * In seeds with only transactions, the operating system writes its page cache back at one in so many steps. A log can
 * then end at any recent record, and not only where a sync or a page has ended.
 */
const STEPS_PER_WRITE_BACK = 40;
const SLICE_MS = 20;
const RECOVERY_LIMIT_MS = 10_000;
const OPTIONS = {
  isChecked: false,
  forbidsWarnings: true,
  maintenance: { intervalMs: 300 },
  topicCreation: {
    ...clusterConfig(undefined).topicCreation,
    offsetsPartitions: 1,
    transactionsPartitions: 1,
  },
};

interface PowerFailure {
  readonly atMs: number;
  readonly disks: ReadonlyMap<number, FaultyDisk>;
  readonly transactions: Transactions;
}

export async function runPower(
  seed: number,
  { seconds, trace }: { readonly seconds: number; readonly trace?: ((line: string) => void) | undefined },
) {
  const dice = new Dice(seed);
  const plan = { ...planOf(seed, dice), writeWeight: writeWeightOf(seed) };
  const scheduler = new Scheduler(trace);
  const world = new World(plan, dice, scheduler, OPTIONS);
  // Every third seed has only transactions, and its power failures are aimed at those that abort.
  const isMixed = seed % 3 !== 0;
  // Producers over TCP keep the coordinator's log synced. Without them, it can lose several transactions in a row.
  const hasTcpProducers = seed % 6 !== 5;
  const workload = new Workload(dice.fork(), { isMixed, hasTcpProducers });
  const failures: PowerFailure[] = [];
  const failureDice = dice.fork();
  const counts = { steps: 0, failures: 0, promises: 0 };
  const addPowerFailure = (disks: PowerFailure['disks']): void => {
    const transactions = workload.transactions.afterPowerFailure(world.nowMs, failureDice);
    failures.push({ atMs: world.nowMs, disks, transactions });
  };
  const { storage } = world;
  storage.onStep = () => {
    counts.steps++;
    if (isMixed && failureDice.below(STEPS_PER_FAILURE) === 0) addPowerFailure(storage.crashed());
    if (!isMixed && failureDice.below(STEPS_PER_WRITE_BACK) === 0)
      for (const disk of storage.disks.values()) disk.writeBack();
  };
  const onRiskyStep = (): void => {
    if (failureDice.below(RISKY_STEPS_PER_FAILURE) === 0)
      addPowerFailure(failureDice.percent(50) ? storage.crashed() : crashedWithBusyPartitions(storage));
  };
  world.onUp((coordinator) => {
    if (!isMixed) workload.transactions.onRiskyStep = onRiskyStep;
    void workload.run(new Session(world, coordinator));
  });
  const failPower = (): void => {
    workload.onPowerFailure(world.nowMs);
    world.endProcess('power loss');
  };
  scheduler.schedule(dice.between(0.3, 0.9) * seconds * 1_000, 'fault', () => 'the power fails', failPower);
  process.on('unhandledRejection', world.unhandled);
  try {
    world.boot();
    while (!scheduler.isStopped && scheduler.nowMs < seconds * 1_000) {
      await scheduler.run(scheduler.nowMs + SLICE_MS);
      for (const failure of failures.splice(0)) {
        counts.failures++;
        counts.promises += await recover(world, workload, failure, failureDice.fork());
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

/**
 * Copies of the disks after a power failure that spares the records of all logs but the transaction coordinator's. That
 * is likely under load, because busy partitions are synced early.
 */
function crashedWithBusyPartitions(storage: Storage): PowerFailure['disks'] {
  const disks = storage.killed();
  for (const [id, disk] of disks) {
    for (const [path, inode] of disk.inodes())
      if (!path.includes(TRANSACTIONS_TOPIC)) inode.settle(inode.capture());
    disks.set(id, disk.crash());
  }
  return disks;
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

/**
 * Starts a cluster from the disks that a power failure left.
 * Reports violations to `first`, and returns the number of promises.
 */
async function recover(
  first: World,
  workload: Workload,
  { atMs, disks, transactions }: PowerFailure,
  dice: Dice,
): Promise<number> {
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
    state.awaited = 'The producers that have survived go on';
    await resumeProducers(session, transactions);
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
      await Promise.all(
        workload.producers.map((kind) => {
          transactions.restart(kind);
          return transactions.run(session, kind, {
            key: 'new',
            targets: [dice.pick(TARGETS)],
            isCommit: true,
          });
        }),
      );
      await until('Every transaction ends', () =>
        TARGETS.every((target) => {
          const leader = session.leaderOf(...target);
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
    for (const record of transactions.wronglyCommitted(contents))
      world.violate('Only a requested commit makes records visible', record);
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
    first.violate(violation.invariant, `after a power failure at ${atMs.toFixed(3)} ms: ${violation.detail}`);
  return due.length;
}

/** Each surviving producer ends its open transaction. Its next commit would include whatever is still open. */
async function resumeProducers(session: Session, transactions: Transactions): Promise<void> {
  const resumed = transactions.running.map(async (kind) => {
    await transactions.finish(session, kind);
    await transactions.run(session, kind, { key: 'next', targets: TARGETS, isCommit: true });
  });
  await Promise.all(resumed.map((each) => each.catch(ignoreRejection)));
}

function describe({ coordinator }: World): string {
  const partitions = [...(coordinator?.topics.values() ?? [])].flatMap((topic) => topic.partitions);
  const unwell = partitions.filter(
    ({ leader, isr, replicas }) => leader === -1 || isr.length < replicas.length,
  );
  return `not within ${RECOVERY_LIMIT_MS} ms; ${JSON.stringify(unwell)}`;
}
