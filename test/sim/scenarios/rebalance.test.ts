// Partitions are spread over the brokers while clients use them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isBalanced, MAX_IMBALANCE } from '../../../src/engine/core/balance/broker-loads.ts';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { assertReplicated, sleep, takes, until, withCluster } from './fixtures.ts';
import { replicasOf, settled, startLoad } from './replica-fixtures.ts';

/** Gives each partition as many records. */
async function fill(cluster: Cluster, partitions: number, records: number): Promise<void> {
  const spread = numbered(records, 3_000).map((record, n) => ({ ...record, partition: n % partitions }));
  await cluster.producer().sendBatch('t', spread);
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

test('brokers that join get their share under load, and no acknowledged record is lost', () =>
  withCluster({ durability: 'os', brokers: 3, partitions: 30, replicationFactor: 3 }, async (cluster) => {
    await fill(cluster, 30, 3_000);
    const load = startLoad(cluster);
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

test('replicas leave a broker whose disk has failed', () =>
  withCluster({ durability: 'os', brokers: 4, partitions: 12, replicationFactor: 2 }, async (cluster) => {
    await fill(cluster, 12, 600);
    const load = startLoad(cluster);
    await cluster.faults.disk(2, 'failing');
    await until('the disk has failed', () => stateOf(cluster, 2) === 'offline');
    await cluster.admin.rebalance();
    await settled(cluster);
    assert.not.ok(replicasOf(cluster).flat().includes(2));
    await load.end();
    await assertReplicated(cluster, await load.assertKept());
    // The broker is back with an empty disk, and gets replicas again.
    await cluster.faults.disk(2, 'healthy');
    await cluster.startBroker(2);
    await cluster.admin.rebalance();
    await settled(cluster);
    assertEven(cluster, [1, 2, 3, 4]);
  }));

test('a rebalance can be tried, cancelled, and limited to some brokers', () =>
  withCluster({ durability: 'os', brokers: 2, partitions: 8, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    await fill(cluster, 8, 800);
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

test('a rebalance that cannot work is rejected', () =>
  withCluster({ durability: 'os', brokers: 2, partitions: 8, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    await fill(cluster, 8, 800);
    const third = await cluster.addBroker();
    await cluster.faults.disk(third, 'full');
    await assertRejected(admin.rebalance(), 'KAFKA_STORAGE_ERROR');
    await cluster.faults.disk(third, 'healthy');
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

test('a rebalance that cannot drain a broker is rejected, and moves nothing', () =>
  withCluster({ durability: 'os', partitions: 6, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    const before = replicasOf(cluster);
    await admin.createTopic('wide', { replicationFactor: 3 });
    for (const dryRun of [true, false])
      await assertRejected(
        admin.rebalance({ brokers: [1, 2], dryRun }),
        'INVALID_REPLICATION_FACTOR',
        /wide-0/,
      );
    await admin.deleteTopic('wide');
    await cluster.stopBroker(3);
    await assertRejected(admin.rebalance({ brokers: [1, 2] }), 'ELIGIBLE_LEADERS_NOT_AVAILABLE');
    assert.equal(replicasOf(cluster), before);
  }));

test('without a quorum a rebalance is rejected in time, and the next one is possible', () =>
  withCluster({}, async (cluster) => {
    for (const broker of [2, 3]) await cluster.faults.kill(broker);
    for (let attempt = 0; attempt < 2; attempt++)
      await takes(300, 301, assertRejected(cluster.admin.rebalance({ timeoutMs: 300 }), 'NOT_CONTROLLER'));
  }));

test('a reassignment that was rejected as not made is not made when the quorum returns', async () => {
  const codes = new Set<string>();
  // At first the quorum's leader does not know that it is alone, and appends the change to its log.
  for (const aloneMs of [0, 5_000])
    for (const kept of [1, 2, 3])
      await withCluster({ partitions: 1, replicationFactor: 3 }, async (cluster) => {
        await cluster.faults.isolate([1, 2, 3].filter((id) => id !== kept));
        await sleep(aloneMs);
        const targets = [{ topic: 't', partition: 0, replicas: [kept] }];
        const code = await cluster.admin.reassign(targets, { timeoutMs: 50 }).catch((error) => error.code);
        codes.add(code);
        await cluster.faults.reconnect();
        await sleep(10_000);
        if (code === 'NOT_CONTROLLER') assert.is(partitionOf(cluster).replicas.length, 3);
      });
  assert.equal([...codes].sort(), ['NOT_CONTROLLER', 'REQUEST_TIMED_OUT']);
});

test('new topics avoid the broker with the most traffic, and a rebalance spreads its busy partitions', () =>
  withCluster({ brokers: 3, partitions: 9, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    await fill(cluster, 9, 1_800);
    const busy = cluster.status().topics[0].partitions.filter(({ leader }) => leader === 1);
    await until('broker 1 is busy', async () => {
      for (let n = 0; n < 5; n++)
        for (const { id: partition } of busy) await cluster.read('t', { partition, offset: 0 });
      await sleep(1_000);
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
