// The default of min.insync.replicas, which follows from a partition's replicas.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { allInSync, takes, until, withCluster } from './fixtures.ts';

function send(cluster: Cluster, topic = 't') {
  return cluster.producer({ deliveryTimeoutMs: 1_000 }).send(topic, { value: 'v' });
}

async function shown(cluster: Cluster, topic = 't') {
  return (await cluster.admin.describeTopicConfig(topic))['min.insync.replicas'];
}

test('acks=all needs half of the replicas in sync, rounded up', async () => {
  for (const [brokers, needed] of [
    [2, 1],
    [3, 2],
    [4, 2],
    [5, 3],
  ])
    await withCluster({ brokers, controllers: 1, replicationFactor: brokers }, async (cluster) => {
      assert.equal(await shown(cluster), { value: needed, source: 'default' });
      for (let id = brokers; id > needed; id--) await cluster.stopBroker(id);
      await send(cluster);
      assert.is(cluster.health().ready.ok, true);
      if (needed === 1) return;
      await cluster.stopBroker(needed);
      await assertRejected(send(cluster), 'NOT_ENOUGH_REPLICAS');
      assert.is(cluster.health().ready.ok, false);
      await cluster.startBroker(brokers);
      await send(cluster);
    });
});

test('a setting of the cluster or the topic replaces the default', async () => {
  const one = { 'min.insync.replicas': 1 };
  for (const options of [{ config: one }, { topicConfig: one }])
    await withCluster({ controllers: 1, ...options }, async (cluster) => {
      for (const id of [2, 3]) await cluster.stopBroker(id);
      await send(cluster);
      assert.is((await shown(cluster)).value, 1);
    });
});

test('the default changes with the replication factor, once the reassignment is complete', () =>
  withCluster({ controllers: 1, replicationFactor: 1 }, async (cluster) => {
    const { admin } = cluster;
    for (let n = 0; n < 5; n++) await cluster.producer().sendBatch('t', numbered(500, 1_000));
    await admin.reassign('t', { replicationFactor: 3, throttleBytesPerSecond: 200_000 });
    await takes(0, 100, send(cluster));
    assert.equal([partitionOf(cluster).isr, (await shown(cluster)).value], [[1], 1]);
    await until('the replicas are added', async () => (await admin.listReassignments()).length === 0);
    assert.is((await shown(cluster)).value, 2);
    for (const id of [2, 3]) await cluster.stopBroker(id);
    await assertRejected(send(cluster), 'NOT_ENOUGH_REPLICAS');
    await admin.reassign('t', { replicationFactor: 1 });
    await send(cluster);
  }));

test('replicas that a new topic lacks count, also while they are being added', () =>
  withCluster({ controllers: 1 }, async (cluster) => {
    for (const id of [2, 3]) await cluster.stopBroker(id);
    await cluster.admin.createTopic('u');
    await assertRejected(send(cluster, 'u'), 'NOT_ENOUGH_REPLICAS');
    const sent = cluster.producer().send('u', { value: 'v' });
    const started = cluster.startBroker(2);
    const values = new Set<number>();
    await until('the second replica is in sync', async () => {
      values.add((await shown(cluster, 'u')).value);
      return partitionOf(cluster, 0, 'u').isr.length === 2;
    });
    assert.equal([...values], [2]);
    await Promise.all([started, sent]);
    await cluster.startBroker(3);
    await until('the third replica is added', () => partitionOf(cluster, 0, 'u').replicas.length === 3);
    await allInSync(cluster, 'u');
    assert.is((await shown(cluster, 'u')).value, 2);
  }));

test('a replica that a new topic lacks no longer counts once its broker is removed', () =>
  withCluster({ controllers: 1 }, async (cluster) => {
    await cluster.admin.deleteTopic('t');
    await cluster.stopBroker(3);
    await cluster.admin.createTopic('u');
    await cluster.stopBroker(2);
    await assertRejected(send(cluster, 'u'), 'NOT_ENOUGH_REPLICAS');
    await cluster.removeBroker(3);
    assert.is((await shown(cluster, 'u')).value, 1);
    await send(cluster, 'u');
  }));

test('queues and internal topics have the same default', () =>
  withCluster({}, async (cluster) => {
    await (await cluster.queue('q')).send('v');
    await cluster.admin.resetOffsets('g', { topics: 't', to: 'latest' });
    await cluster.producer({ transactionalId: 'id' }).transaction((each) => each.send('t', { value: 'v' }));
    for (const topic of ['q', '__consumer_offsets', '__transaction_state'])
      assert.equal(await shown(cluster, topic), { value: 2, source: 'default' }, topic);
  }));

test.run();
