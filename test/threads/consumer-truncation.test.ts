// A partition loses records that a consumer has read, and other records get their offsets.
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Admin } from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, type Consumer, connect } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { GROUP, take, texts } from './consumer-fixtures.ts';
import { LONG_SESSION, until, withCluster } from './fixtures.ts';

const GROUPS = ['loop', 'transaction', 'exactly-once'];

/** Each group commits offset 6 in its own way. */
async function commitSix(cluster: Cluster): Promise<void> {
  const [loop, inTransaction, exactlyOnce] = GROUPS.map((group) => cluster.consumer({ group, topics: 't' }));
  for await (const { offset } of loop) if (offset === 5) void loop.close();
  for await (const record of inTransaction) {
    await cluster.producer().transaction((transaction) => transaction.commitOffsets(inTransaction, [record]));
    if (record.offset === 5) break;
  }
  void exactlyOnce.run(() => undefined, { exactlyOnce: true });
  for (const group of GROUPS)
    await until(`${group} has committed`, async () => {
      const description = await cluster.admin.describeGroup(group).catch(() => undefined);
      return description?.partitions[0]?.offset === 6;
    });
}

/** KafkaJS neither commits nor checks leader epochs. */
async function withKafkaJs(cluster: Cluster, run: (admin: Admin) => Promise<void>): Promise<void> {
  const admin = newKafka(cluster.addresses).admin();
  await admin.connect();
  await run(admin).finally(() => admin.disconnect());
}

test('a group whose offset has survived a power failure reads the records that replace the lost ones', () =>
  withDirectory(async (root) => {
    const dataDir = join(root, 'data');
    const [logDir, synced] = [join(dataDir, 'broker-1'), join(root, 'synced')];
    await withCluster({ brokers: 1, dataDir, durability: 'os', listen: { port: 0 } }, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(3));
      cpSync(logPath(logDir), synced, { recursive: true });
      await cluster.producer().sendBatch('t', numbered(3, 0, 3));
      await commitSix(cluster);
      await cluster.admin.resetOffsets('kafkajs', { topics: 't', to: 0 });
      const partitions = [{ partition: 0, offset: '6' }];
      await withKafkaJs(cluster, (admin) => admin.setOffsets({ groupId: 'kafkajs', topic: 't', partitions }));
    });
    const log = logPath(logDir);
    rmSync(log, { recursive: true });
    cpSync(synced, log, { recursive: true });
    for (const name of ['logs-checkpoint', 'closed-logs-checkpoint']) rmSync(join(dataDir, 'broker-1', name));
    const cluster = await Cluster.start({ dataDir, config: LONG_SESSION, listen: { port: 0 } });
    try {
      await cluster.producer().sendBatch('t', numbered(5, 0, 100));
      // This comes first, so that it meets a coordinator that has not loaded the group.
      await withKafkaJs(cluster, async (admin) => {
        const [{ partitions }] = await admin.fetchOffsets({ groupId: 'kafkajs', topics: ['t'] });
        assert.equal(partitions, [{ partition: 0, offset: '3', metadata: null }]);
      });
      for (const group of GROUPS)
        assert.equal(await take(cluster.consumer({ group, topics: 't' }), 2), texts(2, 100), group);
    } finally {
      await cluster.close();
    }
  }));

test('running consumers go back to where an unclean election has truncated the log', () =>
  withCluster(
    { durability: 'os', controllers: 1, replicationFactor: 2, listen: { port: 0 } },
    async (cluster) => {
      await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [2, 3] }]);
      await until('the partition has moved', () => partitionOf(cluster).replicas.join() === '2,3');
      const remote = await connect({ brokers: cluster.addresses });
      try {
        const producer = cluster.producer();
        await producer.sendBatch('t', numbered(3));
        await cluster.faults.kill(3);
        await producer.sendBatch('t', numbered(3, 0, 3));
        const resets: number[] = [];
        const consumers: Consumer[] = [cluster.consumer(GROUP), remote.consumer({ topics: 't' })];
        for (const consumer of consumers) {
          consumer.on('reset', ({ offset }) => resets.push(offset)).on('warning', () => undefined);
          assert.equal(await take(consumer, 6), texts(6));
        }
        await cluster.faults.kill(2);
        await cluster.faults.restart(3);
        await cluster.admin.electLeaders({ type: 'unclean' });
        await producer.sendBatch('t', numbered(5, 0, 100));
        await until('both have noticed', () => resets.length === 2);
        assert.equal(resets, [6, 6]);
        for (const consumer of consumers) assert.equal(await take(consumer, 5), texts(5, 100));
      } finally {
        await remote.close();
      }
    },
  ));

test.run();
