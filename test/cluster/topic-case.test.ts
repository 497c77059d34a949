// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';

async function valuesOf(cluster: Cluster, topic: string): Promise<string[]> {
  const { records } = await cluster.read(topic, { partition: 0, offset: 0 });
  return records.map(({ value }) => String(value));
}

test('no call creates a topic or queue whose name differs from another only in case', () =>
  withDirectory(async (dataDir) => {
    const cluster = await Cluster.start({ brokers: 1, dataDir });
    try {
      const producer = cluster.producer();
      await producer.send('Orders', { value: 'kept' });
      await assertRejected(cluster.admin.createTopic('orders'), 'INVALID_TOPIC_EXCEPTION', /'Orders'/);
      await assertRejected(producer.send('ORDERS', { value: 'v' }), 'INVALID_TOPIC_EXCEPTION', /'Orders'/);
      await assertRejected(cluster.queue('orderS').send(1), 'INVALID_ARGUMENT', /'Orders'/);
      assert.equal(await valuesOf(cluster, 'Orders'), ['kept']);
      await cluster.admin.deleteTopic('Orders');
      await producer.send('orders', { value: 'new' });
      assert.equal(await valuesOf(cluster, 'orders'), ['new']);
    } finally {
      await cluster.close();
    }
  }));

test('names that Windows keeps for devices, and names that end with a dot, work as topics', () =>
  withDirectory(async (dataDir) => {
    const names = ['nul', 'aux.events', 'COM1.a', 'events', 'events.'];
    for (const isFirst of [true, false]) {
      const cluster = await Cluster.start({ brokers: 1, dataDir });
      try {
        for (const name of names) {
          if (isFirst) await cluster.producer().send(name, { value: name });
          assert.equal(await valuesOf(cluster, name), [name]);
        }
      } finally {
        await cluster.close();
      }
    }
  }));

test.run();
