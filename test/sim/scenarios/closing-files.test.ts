// What close() stores and reports if a disk is slow or fails.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TRASH_CLOSE_MS } from '../../../src/engine/common/limits.ts';
import { CLOSED_LOGS_FILE } from '../../../src/engine/log/files/logs-checkpoint.ts';
import type { Cluster, ClusterOptions } from '../../../src/index.ts';
import { numbered } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { diskOf, segmentsOf } from './files.ts';
import { assertReplicated, type Simulation, simulate, sleep, takes, until, withCluster } from './fixtures.ts';

const PARTITIONS = 8;
const FAILED_SYNC = { kind: 'sync', nth: 1, code: 'EIO' } as const;

/** Runs a scenario with one unsynced record in each partition. A sync takes 1 ms, until the scenario slows it down. */
function withUnsynced(
  scenario: (cluster: Cluster, simulation: Simulation) => Promise<void>,
  options: ClusterOptions = {},
): Promise<void> {
  return simulate(
    async (simulation) => {
      const cluster = await simulation.start({ brokers: 1, restartBrokers: false, ...options });
      await cluster.admin.createTopic('t', { partitions: PARTITIONS, config: { 'segment.bytes': 16_384 } });
      const records = Array.from({ length: PARTITIONS }, (_, partition) => ({ partition, value: 'v' }));
      await cluster.producer().sendBatch('t', records);
      await scenario(cluster, simulation);
    },
    { hardware: { syncMs: [1, 1] } },
  );
}

async function assertRestarts(simulation: Simulation, records = PARTITIONS): Promise<void> {
  simulation.host.storage.healAll();
  const cluster = await simulation.start({ brokers: 1 });
  await assertReplicated(cluster, records);
  assert.equal(cluster.recovery, []);
}

async function assertCloseRejects(
  cluster: Cluster,
  simulation: Simulation,
  timeoutMs?: number,
): Promise<void> {
  simulation.disown(cluster);
  await assertRejected(cluster.close({ timeoutMs }), 'KAFKA_STORAGE_ERROR', /power failure/);
}

for (const [when, syncMs, leastMs, mostMs] of [
  ['before', 300, 3_500, 3_600],
  ['after', 420, 3_600, 5_000],
] as const)
  test(`close() skips the indexes if the records are synced ${when} the time for indexes ends`, () =>
    withUnsynced(async (cluster, simulation) => {
      simulation.host.storage.slowDown(1, syncMs);
      await takes(leastMs, mostMs, cluster.close({ timeoutMs: 0 }));
      assert.not.ok(diskOf(simulation, 1).list('').includes(CLOSED_LOGS_FILE));
      simulation.host.endProcess('power loss');
      await assertRestarts(simulation);
    }));

test('close() syncs the records before the indexes that housekeeping has begun to write', () =>
  withUnsynced(async (cluster, simulation) => {
    const producer = cluster.producer();
    const disk = diskOf(simulation, 1);
    for (let n = 0; n < 60; n++) await producer.send('t', { partition: 0, value: 'v'.repeat(10_000) });
    const [directory, name] = segmentsOf(disk)[0].replace('.log', '.index').split('/');
    await until('housekeeping writes indexes', () => disk.list(directory).includes(name));
    simulation.host.storage.slowDown(1, 250);
    await producer.send('t', { partition: 1, value: 'last' });
    await cluster.close({ timeoutMs: 0 });
    simulation.host.endProcess('power loss');
    await assertRestarts(simulation, PARTITIONS + 61);
  }));

for (const timeoutMs of [0, undefined])
  test(`close({ timeoutMs: ${timeoutMs} }) rejects if the disk is too slow for the records`, () =>
    withUnsynced(async (cluster, simulation) => {
      simulation.host.storage.slowDown(1, 40_000);
      await assertCloseRejects(cluster, simulation, timeoutMs);
      await sleep(100_000);
      await assertRestarts(simulation);
    }));

test('close() rejects if the last sync of a log fails', () =>
  withUnsynced(async (cluster, simulation) => {
    simulation.host.storage.fail(1, FAILED_SYNC);
    await assertCloseRejects(cluster, simulation);
    await assertRestarts(simulation);
  }));

test('close() rejects if a background sync fails while the broker waits for it', () =>
  withUnsynced(async (cluster, simulation) => {
    simulation.host.storage.slowDown(1, 500);
    await sleep(1_200);
    simulation.host.storage.fail(1, { ...FAILED_SYNC, kind: 'syncDirectory' });
    await assertCloseRejects(cluster, simulation);
  }));

const EARLIER_FAULTS: Record<string, (cluster: Cluster, simulation: Simulation) => Promise<unknown>> = {
  'was killed': (cluster) => cluster.faults.kill(2),
  'has an injected disk fault': (cluster) => cluster.faults.disk(2, 'failing'),
  hangs: async (cluster) => {
    await cluster.faults.pause(2);
    await sleep(5_000);
  },
  'has gone offline': async (_, simulation) => {
    simulation.host.storage.fail(2, FAILED_SYNC);
    await sleep(2_000);
  },
};

for (const [name, inject] of Object.entries(EARLIER_FAULTS))
  test(`close() resolves beside a broker that ${name}`, () =>
    withUnsynced(
      async (cluster, simulation) => {
        await inject(cluster, simulation);
        await cluster.close();
      },
      { brokers: 2 },
    ));

for (const [removalMs, isFreed] of [
  [1, true],
  [400, false],
] as const)
  test(`a close ${isFreed ? 'frees the files of a deleted topic' : 'leaves those files if that takes over a second'}`, () =>
    withCluster({ brokers: 1, durability: 'os', partitions: 4 }, async (cluster, simulation) => {
      await cluster.producer().sendBatch('t', numbered(100));
      simulation.host.storage.asideMs = removalMs;
      await cluster.admin.deleteTopic('t');
      await takes(0, TRASH_CLOSE_MS + removalMs + 100, cluster.close());
      const names = diskOf(simulation, 1).list('');
      assert.is(
        names.some((name) => name.endsWith('-delete/')),
        !isFreed,
      );
    }));

test.run();
