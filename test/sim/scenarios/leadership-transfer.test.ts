// A leader that runs hands its records over before another broker leads.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { assertReplicated, connect, type Simulation, takes, until, withCluster } from './fixtures.ts';
import { moveTo, startLoad } from './replica-fixtures.ts';

const TRANSFER_TIMEOUT_MS = 2_000;

/** Broker 2 leads and broker 3 follows. Neither has a vote or is fenced, so their stalls delay only the transfer. */
function withSuccessor(scenario: (cluster: Cluster, simulation: Simulation) => Promise<void>): Promise<void> {
  const config = { 'broker.session.timeout.ms': 60_000 };
  return withCluster({ controllers: 1, replicationFactor: 2, config }, async (cluster, simulation) => {
    await moveTo(cluster, [2, 3]);
    await scenario(cluster, simulation);
  });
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

test.run();
