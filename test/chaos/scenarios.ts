// Faults step by step, with a line for everything that happens.
import { TOPIC } from './clients.ts';
import { Stage, type StageOptions } from './stage.ts';

export interface Scenario {
  readonly name: string;
  readonly description: string;
  readonly options?: Partial<StageOptions>;
  run(stage: Stage, paceMs: number): Promise<void>;
}

/** A paused follower leaves the ISR after this time, long before its session ends. */
const LAG_MS = 500;
const THREE = { brokers: 3, replicationFactor: 3, config: { 'min.insync.replicas': 2 } } as const;

const leaderKilled: Scenario = {
  name: 'leader-killed',
  description: 'the leader dies, another broker takes over, and the old leader returns as a follower',
  async run(stage, paceMs) {
    const { leader } = stage;
    await stage.work(paceMs);
    await stage.act(`broker ${leader}, the leader, is killed`, () => stage.cluster.faults.kill(leader));
    await stage.until('another broker leads', () => ![leader, -1].includes(stage.leader));
    await stage.untilAcknowledged();
    stage.require(!stage.isr.includes(leader), `broker ${leader} is not in the ISR`);
    await stage.work(paceMs);
    await stage.act(`broker ${leader} is restarted`, () => stage.cluster.startBroker(leader));
    await stage.untilInSync();
    await stage.work(paceMs);
  },
};

const partition: Scenario = {
  name: 'partition-2-1',
  description: 'the leader is isolated from the two others, which go on; no acknowledged record is lost',
  async run(stage, paceMs) {
    const { leader, cluster } = stage;
    await stage.work(paceMs);
    await stage.act(`broker ${leader}, the leader, is isolated from the others and the coordinator`, () =>
      cluster.faults.isolate([leader]),
    );
    await stage.until('another broker leads', () => ![leader, -1].includes(stage.leader));
    await stage.untilAcknowledged();
    const { leo } = cluster.status().topics[0].partitions[0];
    await stage.work(paceMs);
    const now = cluster.status().topics[0].partitions[0];
    stage.require(now.leo[leader] === leo[leader], `broker ${leader} gets no new records`);
    stage.require(stage.stateOf(leader) === 'fenced', `broker ${leader} is fenced`);
    await stage.act('the network is healed', () => cluster.faults.reconnect());
    await stage.untilInSync();
    await stage.work(paceMs);
  },
};

const minorityUnavailable: Scenario = {
  name: 'minority-unavailable',
  description:
    'two of five brokers are isolated, and the others go on; with a third one writes stop, and nothing is lost',
  options: { brokers: 5, replicationFactor: 5, config: { 'min.insync.replicas': 3 } },
  async run(stage, paceMs) {
    const { leader, replicas, cluster } = stage;
    const [one, two, three] = replicas.filter((id) => id !== leader);
    await stage.work(paceMs);
    await stage.act(`the brokers ${one} and ${two} are isolated`, () => cluster.faults.isolate([one, two]));
    await stage.until('they have left the ISR', () => stage.isr.length === 3);
    await stage.untilAcknowledged();
    await stage.work(paceMs);
    await stage.act(`broker ${three} is isolated too: no majority of voters is left`, () =>
      cluster.faults.isolate([one, two, three]),
    );
    await stage.requireSilence(paceMs * 2);
    stage.require(
      stage.isr.includes(three),
      `broker ${three} is still in the ISR, which only a majority of voters can change`,
    );
    await stage.act('the network is healed', () => cluster.faults.reconnect());
    await stage.untilAcknowledged();
    await stage.untilInSync();
  },
};

const diskFull: Scenario = {
  name: 'disk-full',
  description:
    "the leader's disk is full: another broker leads, and the old leader catches up when there is free space",
  async run(stage, paceMs) {
    const { leader, cluster } = stage;
    await stage.work(paceMs);
    await stage.act(`the disk of broker ${leader}, the leader, is full`, () =>
      cluster.faults.disk(leader, 'full'),
    );
    await stage.until(`broker ${leader} is offline`, () => stage.stateOf(leader) === 'offline');
    stage.log(`    ${cluster.status().brokers.find(({ id }) => id === leader)?.error ?? ''}`);
    await stage.until('another broker leads', () => ![leader, -1].includes(stage.leader));
    await stage.untilAcknowledged();
    await stage.work(paceMs);
    await stage.act(`the disk has free space again, and broker ${leader} is restarted`, async () => {
      await cluster.faults.disk(leader, 'healthy');
      await cluster.faults.restart(leader);
    });
    await stage.untilInSync();
    await stage.work(paceMs);
  },
};

const slowFollower: Scenario = {
  name: 'slow-follower',
  description: 'a follower that does not keep up leaves the ISR, and returns when it has caught up',
  options: { config: { 'min.insync.replicas': 2, 'replica.lag.time.max.ms': LAG_MS }, sessionMs: 20_000 },
  async run(stage, paceMs) {
    const { leader, replicas, cluster } = stage;
    const follower = replicas.find((id) => id !== leader) as number;
    await stage.work(paceMs);
    await stage.act(`broker ${follower}, a follower, is paused`, () => cluster.faults.pause(follower));
    await stage.until(`broker ${follower} has left the ISR`, () => !stage.isr.includes(follower));
    stage.require(stage.stateOf(follower) === 'running', `broker ${follower} is not fenced`);
    await stage.untilAcknowledged();
    await stage.work(paceMs);
    await stage.act(`broker ${follower} is resumed`, () => cluster.faults.resume(follower));
    await stage.untilInSync();
    stage.require(stage.leader === leader, 'the leader is the same');
    await stage.work(paceMs);
  },
};

const twoAtOnce: Scenario = {
  name: 'two-at-once',
  description:
    'two of three brokers die at once: nothing is acknowledged until one of them returns, and nothing is lost',
  async run(stage, paceMs) {
    const { leader, replicas, cluster } = stage;
    const other = replicas.find((id) => id !== leader) as number;
    await stage.work(paceMs);
    await stage.act(`broker ${leader}, the leader, and broker ${other} are killed`, () =>
      Promise.all([cluster.faults.kill(leader), cluster.faults.kill(other)]),
    );
    await stage.requireSilence(paceMs);
    await stage.act(`broker ${other} is restarted`, () => cluster.startBroker(other));
    await stage.untilAcknowledged();
    await stage.act(`broker ${leader} is restarted`, () => cluster.startBroker(leader));
    await stage.untilInSync();
    await stage.work(paceMs);
  },
};

const killDuringReassignment: Scenario = {
  name: 'kill-during-reassignment',
  description: 'a partition moves to another broker, and both that broker and the leader die meanwhile',
  options: { brokers: 4 },
  async run(stage, paceMs) {
    const { leader, replicas, cluster } = stage;
    const target = [1, 2, 3, 4].find((id) => !replicas.includes(id)) as number;
    const staying = replicas.filter((id) => id !== leader);
    const wanted = [...staying, target];
    await stage.work(paceMs);
    await stage.act(
      `the partition moves slowly from brokers ${replicas.join(',')} to ${wanted.join(',')}`,
      () =>
        cluster.admin.reassign([{ topic: TOPIC, partition: 0, replicas: wanted }], {
          throttleBytesPerSecond: 20_000,
        }),
    );
    await stage.work(paceMs / 2);
    await stage.act(`broker ${target}, the new replica, is killed`, () => cluster.faults.kill(target));
    await stage.untilAcknowledged();
    await stage.act(`broker ${target} is restarted`, () => cluster.startBroker(target));
    await stage.act(`broker ${leader}, the leader, is killed`, () => cluster.faults.kill(leader));
    await stage.until('another broker leads', () => ![leader, -1].includes(stage.leader));
    await stage.untilAcknowledged();
    await stage.act(`broker ${leader} is restarted`, () => cluster.startBroker(leader));
    await stage.act('the throttle is removed', () =>
      cluster.admin.reassign([{ topic: TOPIC, partition: 0, replicas: wanted }]),
    );
    await stage.until(`the replicas are ${wanted.join(',')}`, () => stage.replicas.join() === wanted.join());
    await stage.untilInSync();
    await stage.work(paceMs);
  },
};

export const SCENARIOS: readonly Scenario[] = [
  leaderKilled,
  partition,
  minorityUnavailable,
  diskFull,
  slowFollower,
  twoAtOnce,
  killDuringReassignment,
];

/**
 * Runs a scenario. Rejects if something does not happen as it must. `fast` shortens the broker sessions and
 * the pauses.
 */
export async function runScenario(
  scenario: Scenario,
  speed: 'fast' | 'usual',
  print: (line: string) => void,
): Promise<void> {
  const isFast = speed === 'fast';
  const options = { ...THREE, ...(isFast ? { sessionMs: 2_500 } : {}), ...scenario.options };
  print(`${scenario.name}: ${scenario.description}.`);
  const stage = await Stage.open(options, print);
  try {
    await scenario.run(stage, isFast ? 150 : 1_000);
    await stage.finish();
  } finally {
    await stage.close();
  }
}
