// Partitions are spread over the brokers while clients use them.
// time limit: 120 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isBalanced, MAX_IMBALANCE } from '../../src/engine/core/balance/broker-loads.ts';
import { type Cluster, connect, type Rebalance } from '../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { sampleOf } from '../tools/quick.ts';
import { assertReplicated, until, withCluster } from './fixtures.ts';
import { Load } from './load.ts';

/** Waits until all moves are complete, and all replicas in sync. */
async function settled(cluster: Cluster): Promise<void> {
  await until('all partitions have moved', async () => {
    if ((await cluster.admin.listReassignments()).length > 0) return false;
    return cluster
      .status()
      .topics.every(({ partitions }) =>
        partitions.every(({ isr, replicas }) => isr.length === replicas.length),
      );
  });
}

/** Gives each partition as many records. */
async function fill(cluster: Cluster, partitions: number, records: number): Promise<void> {
  const spread = numbered(records, 300).map((record, n) => ({ ...record, partition: n % partitions }));
  await cluster.producer().sendBatch('t', spread);
}

const replicasOf = (cluster: Cluster): (readonly number[])[] =>
  cluster.status().topics.flatMap(({ partitions }) => partitions.map(({ replicas }) => replicas));

/** Traffic is a moving average, so it differs from call to call. */
function withoutTraffic(plan: Rebalance): unknown {
  return JSON.parse(JSON.stringify(plan, (key, value) => (key === 'bytesPerSecond' ? value > 0 : value)));
}

/** Counted without the numbers of the plan. All records have about the same size. */
function assertEven(cluster: Cluster, brokers: readonly number[]): void {
  const partitions = cluster.status().topics.flatMap((topic) => topic.partitions);
  const leaders = brokers.map((id) => partitions.filter(({ leader }) => leader === id).length);
  const records = brokers.map((id) =>
    partitions.reduce((sum, { leo, logStart }) => sum + (id in leo ? leo[id] - logStart : 0), 0),
  );
  assert.ok(isBalanced(leaders, MAX_IMBALANCE, 1), `leaders: ${leaders}`);
  assert.ok(isBalanced(records, MAX_IMBALANCE, 0), `records: ${records}`);
}

for (const durability of sampleOf(['os', 'memory'] as const, 1)) {
  test(`${durability}: brokers that join get their share under load, and no acknowledged record is lost`, () =>
    withCluster({ durability, brokers: 3, partitions: 30, replicationFactor: 3 }, async (cluster) => {
      await fill(cluster, 30, 30_000);
      const load = new Load(cluster);
      await cluster.addBroker();
      await cluster.addBroker();
      const plan = await cluster.admin.rebalance();
      assert.ok(plan.moves.length > 0);
      assert.ok(plan.bytes > 0);
      await settled(cluster);
      for (const { partition, after } of plan.moves) {
        const now = cluster.status().topics[0].partitions[partition];
        assert.equal(now.replicas, after);
      }
      await until('the preferred leaders lead', () =>
        cluster.status().topics[0].partitions.every(({ leader, replicas }) => leader === replicas[0]),
      );
      await load.more();
      await load.end();
      assertEven(cluster, [1, 2, 3, 4, 5]);
      await assertReplicated(cluster, await load.assertKept());
      assert.equal((await cluster.admin.rebalance()).moves, []);
    }));
}

test('replicas leave a broker whose disk has failed', () =>
  withCluster({ durability: 'os', brokers: 4, partitions: 12, replicationFactor: 2 }, async (cluster) => {
    await fill(cluster, 12, 6_000);
    const load = new Load(cluster);
    await cluster.faults.disk(2, 'failing');
    await until('the disk has failed', () => stateOf(cluster, 2) === 'offline');
    await cluster.admin.rebalance();
    await settled(cluster);
    assert.not.ok(replicasOf(cluster).flat().includes(2));
    await load.end();
    await assertReplicated(cluster, await load.assertKept());
    // The broker is back with an empty disk, and gets replicas again.
    await cluster.faults.disk(2, 'sound');
    await cluster.startBroker(2);
    await cluster.admin.rebalance();
    await settled(cluster);
    assertEven(cluster, [1, 2, 3, 4]);
  }));

test('a rebalance can be tried, cancelled, and limited to some brokers', () =>
  withCluster({ durability: 'os', brokers: 2, partitions: 8, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    await fill(cluster, 8, 8_000);
    await cluster.addBroker();
    const before = replicasOf(cluster);
    const plan = await admin.rebalance({ dryRun: true });
    assert.equal(replicasOf(cluster), before);
    assert.is((await admin.listReassignments()).length, 0);
    assert.equal(
      plan.before.map(({ leaders }) => leaders),
      [4, 4, 0],
    );

    assert.equal((await admin.rebalance({ throttleBytesPerSecond: 10_000 })).moves, plan.moves);
    const moving = await admin.listReassignments();
    assert.is(moving.length, plan.moves.length);
    assert.is(moving[0].throttleBytesPerSecond, 10_000);
    await assertRejected(admin.rebalance(), 'REASSIGNMENT_IN_PROGRESS');
    await admin.cancelReassignments();
    assert.equal(replicasOf(cluster), before);

    await admin.rebalance({ brokers: [2, 3] });
    await settled(cluster);
    assert.not.ok(replicasOf(cluster).flat().includes(1));
    assertEven(cluster, [2, 3]);
    await cluster.removeBroker(1);
  }));

test('other threads and other processes get the same plan', () =>
  withCluster({ durability: 'os', brokers: 1, partitions: 6, listen: { port: 0 } }, async (cluster) => {
    await fill(cluster, 6, 6_000);
    await cluster.addBroker({ rack: 'b' });
    const expected = await cluster.admin.rebalance({ dryRun: true });
    assert.ok(expected.moves.length > 0);
    for (const client of [
      await connect({ brokers: [...cluster.addresses] }),
      await connect(cluster.handle),
    ]) {
      assert.equal(withoutTraffic(await client.admin.rebalance({ dryRun: true })), withoutTraffic(expected));
      await assertRejected(client.admin.rebalance({ brokers: [9] }), 'INVALID_ARGUMENT');
      await client.close();
    }
    const client = await connect({ brokers: [...cluster.addresses] });
    await client.admin.rebalance({ throttleBytesPerSecond: 50_000_000 });
    await settled(cluster);
    assertEven(cluster, [1, 2]);
    await client.close();
  }));

test('a rebalance that cannot work is rejected', () =>
  withCluster({ durability: 'os', brokers: 2, partitions: 8, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    await fill(cluster, 8, 8_000);
    const third = await cluster.addBroker();
    await cluster.faults.disk(third, 'full');
    await assertRejected(admin.rebalance(), 'KAFKA_STORAGE_ERROR');
    await cluster.faults.disk(third, 'sound');
    const both = await Promise.allSettled([admin.rebalance(), admin.rebalance()]);
    assert.equal(
      both.map((outcome) => (outcome.status === 'fulfilled' ? 'done' : outcome.reason.code)),
      ['done', 'REASSIGNMENT_IN_PROGRESS'],
    );
    await settled(cluster);
    await cluster.stopBroker(third);
    await assertRejected(admin.rebalance({ brokers: [1, third] }), 'INVALID_REPLICA_ASSIGNMENT');
    await assertRejected(admin.rebalance({ brokers: [9] }), 'INVALID_ARGUMENT');
    await assertRejected(admin.rebalance({ brokers: [] }), 'INVALID_ARGUMENT');
    await assertRejected(admin.rebalance({ throttleBytesPerSecond: 0 }), 'INVALID_ARGUMENT');
    await assertRejected(admin.rebalance({ dryRun: 'yes' as never }), 'INVALID_ARGUMENT');
    // A broker that is down keeps what it has.
    assert.equal((await admin.rebalance({ dryRun: true })).moves, []);
  }));

test('without a quorum a rebalance is rejected in time, and the next one is possible', () =>
  withCluster({}, async (cluster) => {
    for (const broker of [2, 3]) await cluster.faults.kill(broker);
    for (let attempt = 0; attempt < 2; attempt++)
      await assertRejected(cluster.admin.rebalance({ timeoutMs: 300 }), 'NOT_CONTROLLER');
  }));

test('new topics avoid the broker with the most traffic, and a rebalance spreads its busy partitions', () =>
  withCluster({ brokers: 3, partitions: 9, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    await fill(cluster, 9, 18_000);
    const busy = cluster.status().topics[0].partitions.filter(({ leader }) => leader === 1);
    await until('broker 1 is busy', async () => {
      for (let n = 0; n < 5; n++)
        for (const { id: partition } of busy) await cluster.read('t', { partition, offset: 0 });
      const [first, second] = (await admin.rebalance({ dryRun: true })).before;
      return first.bytesPerSecond > second.bytesPerSecond + 600_000;
    });
    await admin.createTopic('u', { replicationFactor: 2 });
    assert.equal(partitionOf(cluster, 0, 'u').replicas, [2, 3]);
    await admin.deleteTopic('u');

    await admin.rebalance();
    await settled(cluster);
    assert.equal(busy.map(({ id }) => partitionOf(cluster, id).leader).sort(), [1, 2, 3]);
    assertEven(cluster, [1, 2, 3]);
  }));

test('new topics avoid a disk with little free space', () =>
  withCluster({ durability: 'os', brokers: 3 }, async (cluster) => {
    await cluster.faults.disk(2, 'full');
    await cluster.admin.createTopic('u', { partitions: 6, replicationFactor: 2 });
    const { partitions = [] } = cluster.status().topics.find(({ name }) => name === 'u') ?? {};
    for (const { replicas } of partitions) assert.not.ok(replicas.includes(2));
  }));

test.run();
