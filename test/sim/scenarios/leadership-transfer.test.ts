// A leader that runs hands its records over before another broker leads.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { isInSync, partitionOf } from '../../cluster/helpers.ts';
import {
  allInSync,
  assertReplicated,
  connect,
  type Simulation,
  sleep,
  takes,
  until,
  withCluster,
} from './fixtures.ts';
import { moveTo, startLoad } from './replica-fixtures.ts';

const TRANSFER_TIMEOUT_MS = 2_000;

/** Broker 2 leads and broker 3 follows. Only broker 1 votes and none is fenced, so stalls delay only the transfer. */
function withSuccessor(scenario: (cluster: Cluster, simulation: Simulation) => Promise<void>): Promise<void> {
  const config = { 'broker.session.timeout.ms': 60_000 };
  return withCluster(
    { brokers: 4, controllers: 1, replicationFactor: 2, config },
    async (cluster, simulation) => {
      await moveTo(cluster, [2, 3]);
      await scenario(cluster, simulation);
    },
  );
}

/** Creates a topic whose only partition has these replicas, and is led by the first. */
async function createOn(cluster: Cluster, topic: string, replicas: number[]): Promise<void> {
  await cluster.admin.createTopic(topic, { replicationFactor: 2 });
  await cluster.admin.reassign([{ topic, partition: 0, replicas }]);
  await until('it has moved', async () => (await cluster.admin.listReassignments()).length === 0);
  await cluster.admin.electLeaders();
}

/** Stalls broker 3, which then lacks a record that its leader has acknowledged. */
async function stallSuccessor(cluster: Cluster, simulation: Simulation, stallMs: number): Promise<void> {
  const producer = cluster.producer({ acks: 1 });
  await producer.send('t', { value: 'replicated' });
  simulation.threadOf(3).strand.stall(stallMs);
  await producer.send('t', { value: 'only on the leader' });
}

async function electSuccessor({ admin }: Cluster): Promise<void> {
  // The order of the replicas says who is preferred.
  await admin.reassign([{ topic: 't', partition: 0, replicas: [3, 2] }]);
  await admin.electLeaders();
}

for (const [reason, change] of Object.entries<(cluster: Cluster) => Promise<void>>({
  'is stopped': (cluster) => cluster.stopBroker(2),
  'loses its replica': (cluster) => moveTo(cluster, [3]),
  'gives way to the preferred one': electSuccessor,
}))
  test(`a leader that ${reason} waits for a slow successor, and loses no record sent with acks=1`, () =>
    withSuccessor(async (cluster, simulation) => {
      await using client = await connect(cluster.handle);
      const load = startLoad(cluster, { client, acks: 1 });
      await load.more();
      const stallMs = TRANSFER_TIMEOUT_MS - 100;
      simulation.threadOf(3).strand.stall(stallMs);
      const changed = load.more().then(() => change(cluster));
      await takes(stallMs, stallMs + 20, changed);
      assert.is(partitionOf(cluster).leader, 3);
      await load.more();
      await load.end();
      await until(
        'all records are committed',
        () => partitionOf(cluster).hwm === partitionOf(cluster).leo[3],
      );
      await load.assertKept();
    }));

test('a transfer to a successor that keeps up waits for no timer', () =>
  withSuccessor(async (cluster) => {
    await cluster.producer({ acks: 1 }).send('t', { value: 'v' });
    await takes(0, 10, electSuccessor(cluster));
    assert.is(partitionOf(cluster).leader, 3);
    await assertReplicated(cluster, 1);
  }));

test('a leader that hangs is replaced when the transfer times out', () =>
  withSuccessor(async (cluster) => {
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [3, 2] }]);
    await cluster.faults.pause(2);
    await takes(TRANSFER_TIMEOUT_MS, TRANSFER_TIMEOUT_MS + 10, cluster.admin.electLeaders());
    assert.is(partitionOf(cluster).leader, 3);
    await cluster.producer({ acks: 1 }).send('t', { value: 'v' });
    await cluster.faults.resume(2);
  }));

test('a failover does not wait for the transfer of another partition, nor for its announcement', () =>
  withSuccessor(async (cluster, simulation) => {
    await createOn(cluster, 'u', [4, 1]);
    await stallSuccessor(cluster, simulation, 2 * TRANSFER_TIMEOUT_MS);
    const elected = electSuccessor(cluster);
    await sleep(100);
    await takes(0, 20, cluster.faults.kill(4));
    assert.equal([partitionOf(cluster, 0, 'u').leader, partitionOf(cluster).leader], [1, 2]);
    await sleep(TRANSFER_TIMEOUT_MS);
    // The transfer has timed out, and its new leader does not confirm that it leads.
    await takes(
      0,
      200,
      cluster.startBroker(4).then(() => allInSync(cluster, 'u')),
    );
    await elected;
    assert.is(partitionOf(cluster).leader, 3);
  }));

for (const [who, replicas] of Object.entries({ 'the old leader': [3, 2], 'another replica': [3, 4, 2] }))
  test(`if the successor dies during a transfer, ${who} leads at once, with all records`, () =>
    withSuccessor(async (cluster, simulation) => {
      await moveTo(cluster, [2, ...replicas.slice(0, -1)]);
      await cluster.admin.reassign([{ topic: 't', partition: 0, replicas }]);
      await stallSuccessor(cluster, simulation, 10 * TRANSFER_TIMEOUT_MS);
      const elected = cluster.admin.electLeaders();
      await sleep(100);
      await takes(0, 20, Promise.all([cluster.faults.kill(3), elected]));
      assert.is(partitionOf(cluster).leader, replicas[1]);
      assert.is((await cluster.producer().send('t', { value: 'v' })).offset, 2);
    }));

test('a transfer completes although a later change waits for a quorum', () =>
  withCluster({ brokers: 5, controllers: 3, replicationFactor: 2 }, async (cluster, simulation) => {
    await moveTo(cluster, [4, 5]);
    const producer = cluster.producer({ acks: 1 });
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [5, 4] }]);
    simulation.threadOf(5).strand.stall(1_000);
    await producer.send('t', { value: 'before' });
    const elected = cluster.admin.electLeaders();
    await sleep(100);
    await cluster.faults.kill(1);
    await cluster.faults.kill(2);
    await cluster.faults.kill(3);
    await elected;
    assert.is(partitionOf(cluster).leader, 5);
    assert.is((await producer.send('t', { value: 'after' })).offset, 1);
  }));

test('a broker that stops transfers a partition whose follower catches up while another transfer times out', () =>
  withSuccessor(async (cluster, simulation) => {
    await createOn(cluster, 'u', [2, 4]);
    await cluster.faults.kill(4);
    await stallSuccessor(cluster, simulation, TRANSFER_TIMEOUT_MS + 100);
    await cluster.producer().send('u', { value: 'v' });
    const started = cluster.startBroker(4);
    simulation.threadOf(2).strand.stall(300);
    await started;
    assert.is(isInSync(cluster, 'u'), false);
    const stopped = cluster.stopBroker(2);
    await until('broker 4 leads', () => partitionOf(cluster, 0, 'u').leader === 4, 1_000);
    await stopped;
    assert.is(partitionOf(cluster).leader, 3);
  }));

test('a broker that is removed runs until its successor has caught up', () =>
  withSuccessor(async (cluster, simulation) => {
    await stallSuccessor(cluster, simulation, 1_000);
    const moved = cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [3] }]);
    await sleep(100);
    await takes(890, 1_100, cluster.removeBroker(2));
    await moved;
    assert.is((await cluster.producer().send('t', { value: 'v' })).offset, 2);
  }));

test.run();
