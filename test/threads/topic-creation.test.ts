// Topics are created while brokers die, hang, or lose their disks.
// time limit: 90 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { assertReplicated, sleep, until, withCluster } from './fixtures.ts';

/** Longer than any test: a paused broker is not fenced. */
const PATIENT_MS = 60_000;

/** Pauses a broker, begins to create something, waits for the metadata entry, and then calls `end`. */
async function createdMeanwhile(
  cluster: Cluster,
  broker: number,
  create: () => Promise<void>,
  end: () => Promise<void>,
): Promise<void> {
  await cluster.faults.pause(broker);
  const created = create();
  const { offset } = cluster.status().quorum;
  await until('the metadata has it', () => cluster.status().quorum.offset > offset);
  await end();
  await created;
}

/** Every partition must accept records, and have all its replicas in sync. */
async function assertUsable(cluster: Cluster, name: string, replicas = 3): Promise<void> {
  const partitions = cluster.status().topics.find((topic) => topic.name === name)?.partitions ?? [];
  await cluster.producer().sendBatch(
    name,
    numbered(60).map(({ value }) => ({ key: value as string, value })),
  );
  for (const partition of partitions.keys())
    await until('all are in sync', () => partitionOf(cluster, partition, name).isr.length === replicas);
  await assertReplicated(cluster, 60, name);
}

for (const durability of ['memory', 'os'] as const) {
  test(`${durability}: a topic is created although a broker dies meanwhile, which creates its replicas when it returns`, () =>
    withCluster({ durability, sessionMs: PATIENT_MS }, async (cluster) => {
      const create = () => cluster.admin.createTopic('u', { partitions: 6, replicationFactor: 3 });
      await createdMeanwhile(cluster, 2, create, () => cluster.faults.kill(2));
      for (const { leader } of cluster.status().topics[1].partitions) assert.ok(leader === 1 || leader === 3);
      await cluster.faults.restart(2);
      await assertUsable(cluster, 'u');
    }));

  test(`${durability}: partitions whose only broker dies during the creation move to other brokers`, () =>
    withCluster({ durability, sessionMs: PATIENT_MS }, async (cluster) => {
      const create = () => cluster.admin.createTopic('u', { partitions: 6, replicationFactor: 1 });
      await createdMeanwhile(cluster, 2, create, () => cluster.faults.kill(2));
      const { partitions } = cluster.status().topics[1];
      assert.is(partitions.length, 6);
      for (const { replicas } of partitions) assert.ok(!replicas.includes(2), `${replicas}`);
      await cluster.faults.restart(2);
      await assertUsable(cluster, 'u', 1);
    }));
}

test('a topic is created although a broker hangs meanwhile, which creates its replicas when it wakes', () =>
  withCluster({ durability: 'os', sessionMs: 2_000 }, async (cluster) => {
    const create = () => cluster.admin.createTopic('u', { partitions: 6, replicationFactor: 3 });
    await createdMeanwhile(cluster, 2, create, () => Promise.resolve());
    await cluster.faults.resume(2);
    await assertUsable(cluster, 'u');
  }));

test('a topic is created although the disk of a broker fails', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.faults.disk(2, 'failing');
    await cluster.admin.createTopic('u', { partitions: 6, replicationFactor: 3 });
    await until('the broker is offline', () => cluster.status().brokers[1].state === 'offline');
    await cluster.faults.disk(2, 'sound');
    await cluster.faults.restart(2);
    await assertUsable(cluster, 'u');
  }));

test('a topic is created while a broker is down, which gets its replicas when it is back', () =>
  withCluster({ brokers: 2, sessionMs: PATIENT_MS, controllers: 1 }, async (cluster) => {
    const other = cluster.status().quorum.leaderId === 1 ? 2 : 1;
    await cluster.faults.pause(other);
    const created = cluster.admin.createTopic('u', { partitions: 2, replicationFactor: 1 });
    await cluster.faults.kill(other);
    await created;
    await cluster.admin.createTopic('v', { replicationFactor: 2 });
    await cluster.admin.createPartitions('v', 2);
    const inSync = () => [0, 1].map((partition) => partitionOf(cluster, partition, 'v').isr.length);
    assert.equal(inSync(), [1, 1]);
    await cluster.startBroker(other);
    await until('the broker has its replicas', () => inSync().every((count) => count === 2));
  }));

test('a topic that is created while a broker stops has a replica on each of the others', () =>
  withCluster({}, async (cluster) => {
    const stopped = cluster.stopBroker(2);
    await Promise.all([0, 1, 2, 3].map((n) => sleep(n * 3).then(() => cluster.admin.createTopic(`u${n}`))));
    await stopped;
    await cluster.startBroker(2);
    await until('all have a replica on each broker', () =>
      [0, 1, 2, 3].every((n) => partitionOf(cluster, 0, `u${n}`).isr.length === 3),
    );
  }));

test('new partitions whose only broker dies or has a bad disk get other brokers', () =>
  withCluster({ durability: 'os', sessionMs: PATIENT_MS, replicationFactor: 1 }, async (cluster) => {
    const [holder] = partitionOf(cluster).replicas;
    const other = holder === 2 ? 3 : 2;
    const add = () => cluster.admin.createPartitions('t', 6);
    await createdMeanwhile(cluster, other, add, () => cluster.faults.kill(other));
    await cluster.faults.restart(other);
    await assertUsable(cluster, 't', 1);
    await cluster.faults.disk(other, 'failing');
    await cluster.admin.createPartitions('t', 12);
    for (const { leader } of cluster.status().topics[0].partitions.slice(6)) assert.is.not(leader, other);
  }));

test.run();
