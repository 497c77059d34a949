// Producers that write faster than the disk. Writes weigh WEIGHT times their size, and all sizes here are weighted.
// only in test:all: it runs minutes of simulated overload
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  LASTING_OVERLOAD_MS,
  MAX_SYNC_BACKLOG_BYTES,
  PACED_BACKLOG_BYTES,
} from '../../../src/engine/common/limits.ts';
import type { Cluster, Producer } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { assertReplicated, nowMs, type Simulation, simulate, sleep, takes, until } from './fixtures.ts';

const MIB = 1 << 20;
const WEIGHT = 1_024;
const DISK_BYTES_PER_MS = 125_000;
const value = new Uint8Array(MIB / WEIGHT);

interface Scene {
  readonly cluster: Cluster;
  readonly simulation: Simulation;
  readonly slowed: Simulation['host']['slowed'];
  readonly warnings: string[];
}

function withSlowDisk(
  brokers: number,
  partitions: number,
  run: (scene: Scene) => Promise<void>,
): Promise<void> {
  return simulate(
    async (simulation) => {
      const warnings: string[] = [];
      const ignore = (): void => undefined;
      const warn = (...args: unknown[]): unknown => warnings.push(JSON.stringify(args));
      const logger = { debug: ignore, info: ignore, warn, error: warn };
      const cluster = await simulation.start({ brokers, durability: 'os', listen: true, logger });
      await cluster.admin.createTopic('t', { partitions, config: { 'max.message.bytes': 1_500 } });
      await run({ cluster, simulation, slowed: simulation.host.slowed, warnings });
    },
    { hardware: { writeWeight: WEIGHT, diskBytesPerMs: DISK_BYTES_PER_MS, reordersSyncs: true } },
  );
}

/** Loops that each send a record of 1 MiB, and await it before they send the next. */
class Load {
  acknowledged = 0;
  longestMs = 0;
  #isRunning = true;
  readonly #loops: Promise<void>[];

  constructor(producer: Producer, callers: number, partitions = 1) {
    let sent = 0;
    this.#loops = Array.from({ length: callers }, async () => {
      while (this.#isRunning) {
        const startMs = nowMs();
        await producer.send('t', { value, partition: sent++ % partitions });
        this.acknowledged++;
        this.longestMs = Math.max(this.longestMs, nowMs() - startMs);
      }
    });
  }

  /** Resolves to the number of records that were sent. */
  async stop(): Promise<number> {
    this.#isRunning = false;
    await Promise.all(this.#loops);
    return this.acknowledged;
  }
}

for (const [brokers, partitions, callers] of [
  [1, 1, 1],
  [1, 3, 16],
  [1, 48, 16],
  [3, 1, 16],
  [3, 3, 16],
  [3, 12, 32],
  [3, 2, 16],
])
  test(`a steady overload by ${callers} callers of ${partitions} partitions on ${brokers} brokers never reaches the backlog limit`, () =>
    withSlowDisk(brokers, partitions, async ({ cluster, slowed }) => {
      const load = new Load(cluster.producer(), callers, partitions);
      await sleep(3_000);
      const before = load.acknowledged;
      await sleep(12_000);
      const diskShare = ((load.acknowledged - before) * MIB * brokers) / (12_000 * DISK_BYTES_PER_MS);
      assert.is(slowed.atLimit, 0);
      // The rest is the headers of the batches.
      assert.ok(diskShare > 0.85, `${diskShare}`);
      await assertReplicated(cluster, await load.stop());
    }));

test('commits and reads do not wait for the pace, and neither does a quiet topic', () =>
  withSlowDisk(3, 1, async ({ cluster }) => {
    await cluster.admin.createTopic('quiet', { assignments: [partitionOf(cluster).replicas] });
    const producer = cluster.producer();
    await producer.send('quiet', { value: 'first' });
    const load = new Load(producer, 16);
    for (let n = 0; n < 10; n++) {
      await sleep(300);
      await takes(0, 2, producer.send('quiet', { value: 'v' }));
      const { leo, leader } = partitionOf(cluster);
      const read = cluster.read('t', { partition: 0, offset: leo[leader] - 1, waitMs: 1_000 });
      assert.ok((await takes(0, 2, read)).records.length > 0);
    }
    assert.ok(load.longestMs > 100, `${load.longestMs}`);
    await load.stop();
  }));

test('a producer with acks 1 is paced too, so it does not starve one with acks all', () =>
  withSlowDisk(3, 1, async ({ cluster, slowed }) => {
    const loads = ([1, 'all'] as const).map((acks) => new Load(cluster.producer({ acks }), 8));
    await sleep(10_000);
    const [one, all] = await Promise.all(loads.map((load) => load.stop()));
    assert.is(slowed.atLimit, 0);
    assert.ok(all > one / 2, `${all} against ${one}`);
  }));

test('logs with small backlogs are not paced, however large their sum', () => {
  const partitions = (3 * PACED_BACKLOG_BYTES) / MIB;
  return withSlowDisk(1, partitions, async ({ cluster, slowed }) => {
    const producer = cluster.producer();
    for (const valueBytes of [value.length * 0.7, 1])
      for (let partition = 0; partition < partitions; partition++)
        await takes(0, 5, producer.send('t', { partition, value: value.subarray(0, valueBytes) }));
    assert.is(slowed.paced, 0);
  });
});

const ORDERLY_CHANGES: readonly [string, number, (cluster: Cluster) => Promise<unknown>][] = [
  ['a restart of the only broker', 1, (cluster) => cluster.stopBroker(1).then(() => cluster.startBroker(1))],
  [
    'a stop of the leader',
    3,
    (cluster) =>
      cluster
        .stopBroker(partitionOf(cluster).leader)
        .then(() => cluster.startBroker(partitionOf(cluster).replicas[0])),
  ],
  [
    'an election',
    3,
    async (cluster) => {
      await cluster.admin.reassign([
        { topic: 't', partition: 0, replicas: partitionOf(cluster).replicas.toReversed() },
      ]);
      await cluster.admin.electLeaders();
    },
  ],
];

for (const [change, brokers, act] of ORDERLY_CHANGES)
  for (const where of ['pace', 'backlog limit'] as const)
    test(`${change} at the ${where} doubles no record of producers without idempotence`, () =>
      withSlowDisk(brokers, 1, async ({ cluster, simulation, slowed }) => {
        // Large batches let a few producers have enough in flight to reach the backlog limit at once.
        if (where === 'backlog limit')
          await cluster.admin.alterTopicConfig('t', { set: { 'max.message.bytes': MIB } });
        const clients = [cluster, await simulation.connectOverTcp(cluster.addresses)];
        const callers = where === 'pace' ? 4 : MAX_SYNC_BACKLOG_BYTES / MIB / 3;
        const loads = clients.flatMap((client) =>
          ([1, 'all'] as const).map(
            (acks) => new Load(client.producer({ acks, idempotent: false }), callers),
          ),
        );
        if (where === 'pace') await sleep(2_000);
        else await until('the backlog has reached its limit', () => slowed.atLimit > 0);
        assert.is(slowed.atLimit > 0, where === 'backlog limit');
        const { epoch } = partitionOf(cluster);
        await act(cluster);
        assert.ok(partitionOf(cluster).epoch > epoch);
        const sent = await Promise.all(loads.map((load) => load.stop()));
        await assertReplicated(
          cluster,
          sent.reduce((sum, each) => sum + each),
        );
      }));

test('an acknowledgement is sent within half of the timeout of its request', () =>
  withSlowDisk(3, 1, async ({ cluster }) => {
    const bulk = new Load(cluster.producer(), 32);
    const hasty = cluster.producer({ requestTimeoutMs: 100 });
    await sleep(2_000);
    assert.ok(bulk.longestMs > 100, `${bulk.longestMs}`);
    await takes(40, 55, hasty.send('t', { value: 'v' }));
    await bulk.stop();
  }));

test('a lasting overload causes a warning, and short bursts do not', () =>
  withSlowDisk(1, 1, async ({ cluster, slowed, warnings }) => {
    const producer = cluster.producer();
    const overload = async (durationMs: number): Promise<void> => {
      const load = new Load(producer, 16);
      await sleep(durationMs);
      await load.stop();
    };
    for (let bursts = 0; bursts < 6; bursts++) await overload(1_000).then(() => sleep(2_000));
    assert.ok(slowed.paced > 0);
    assert.equal(warnings, []);
    await overload(LASTING_OVERLOAD_MS + 1_000);
    assert.equal([warnings.length, slowed.atLimit], [1, 0]);
  }));

test('a disk that stops leads to the backlog limit and to its warning, and the writers go on afterwards', () =>
  withSlowDisk(1, 1, async ({ cluster, simulation, slowed, warnings }) => {
    const load = new Load(cluster.producer(), 16);
    await sleep(1_000);
    simulation.host.storage.slowDown(1, 100_000);
    await until('the backlog has reached its limit', () => slowed.atLimit > 0, 15_000);
    await sleep(100);
    const { acknowledged } = load;
    await sleep(1_000);
    assert.equal([load.acknowledged, warnings.length], [acknowledged, 1]);
    simulation.host.storage.heal(1);
    await until('the writers go on', () => load.acknowledged > acknowledged + 100, 300_000);
    await assertReplicated(cluster, await load.stop());
  }));

test.run();
