// Consumers in the newer group protocol, with real brokers and a client of another project.
import { Consumer, stringDeserializers } from '@platformatic/kafka';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/index.ts';
import { numbered } from '../cluster/helpers.ts';
import { until, withCluster } from './fixtures.ts';

/** Reads topic 't' until it is closed. */
async function consume(cluster: Cluster, found: string[]) {
  const consumer = new Consumer({
    clientId: 'app',
    groupId: 'billing',
    groupProtocol: 'consumer',
    bootstrapBrokers: [...cluster.addresses],
    deserializers: stringDeserializers,
  });
  const stream = await consumer.consume({
    topics: ['t'],
    mode: 'committed',
    fallbackMode: 'earliest',
    autocommit: 100,
  });
  stream.on('data', ({ value }) => found.push(value));
  return {
    async close() {
      await stream.close();
      await consumer.close();
    },
  };
}

test('a group in the newer protocol shares the work, and is listed, described and deleted', () =>
  withCluster({ partitions: 4, listen: { port: 0 } }, async (cluster) => {
    const producer = cluster.producer();
    // The first member keeps partitions 0 and 1. With this client, both members may get records of one that moves.
    const send = (partition: number) =>
      producer.sendBatch(
        't',
        numbered(100, 0, 100 * partition).map((record) => ({ ...record, partition })),
      );
    await send(0);
    const found: string[] = [];
    const first = await consume(cluster, found);
    await until('all have arrived', () => found.length === 100);
    const second = await consume(cluster, found);
    await until('the two share the partitions', async () => {
      const { members } = await cluster.admin.describeGroup('billing');
      return members.map(({ partitions }) => partitions.length).join() === '2,2';
    });
    await until('both have arrived there', async () => {
      const [group] = await cluster.admin.listGroups();
      return group.state === 'stable';
    });

    await send(1);
    await until('the others have arrived too', () => new Set(found).size === 200);
    assert.is(found.length, 200);
    await second.close();
    await first.close();
    await until(
      'the group is empty',
      async () => (await cluster.admin.describeGroup('billing')).state === 'empty',
    );
    await cluster.admin.deleteGroup('billing');
    assert.equal(await cluster.admin.listGroups(), []);
  }));

test.run();
