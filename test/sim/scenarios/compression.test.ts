import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { canCompress } from '../../../src/engine/log/batch/codecs.ts';
import { CODECS } from '../../../src/engine/log/batch/record-batch.ts';
import { type Compression, json } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { assertReplicated, withCluster } from './fixtures.ts';

const compressions = (Object.keys(CODECS) as Compression[]).filter((name) => canCompress(CODECS[name]));

for (const compression of compressions) {
  test(`with compression ${compression} every record is there once and in order, also after a failover`, () =>
    withCluster({}, async (cluster) => {
      const producer = cluster.producer({ compression, lingerMs: 1, batchBytes: 5_000 });
      const records = Array.from({ length: 1_500 }, (_, n) => ({ value: `record ${n}`.padEnd(60, '.') }));
      const sends: Promise<unknown>[] = [];
      for (let from = 0; from < records.length; from += 100) {
        sends.push(producer.sendBatch('t', records.slice(from, from + 100)));
        if (from === 1_000) await cluster.faults.kill(partitionOf(cluster).leader);
      }
      await Promise.all(sends);
      const found: string[] = [];
      for (let offset = 0; offset < records.length; ) {
        const { records: some, nextOffset } = await cluster.read('t', {
          partition: 0,
          offset,
          maxBytes: 9_000,
        });
        found.push(...some.map(({ value }) => String(value)));
        offset = nextOffset;
      }
      assert.equal(
        found,
        records.map(({ value }) => value),
      );
    }));
}

test('compressed batches are the same on all replicas, and smaller', () =>
  withCluster({}, async (cluster) => {
    const value = { text: 'many words '.repeat(1_000) };
    const producer = cluster.producer<typeof value>({ value: json, compression: 'gzip' });
    await producer.sendBatch(
      't',
      Array.from({ length: 50 }, () => ({ value })),
    );
    await assertReplicated(cluster, 50);
    const { records } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.equal(json.decode(records[49].value), value);
    const { bytes } = await cluster.inspect('t', { broker: partitionOf(cluster).leader, partition: 0 });
    assert.ok(bytes.length < 50 * 1_000, `${bytes.length} bytes`);
  }));

test('a consumer decodes what a producer has encoded, and what it gets can be sent on', () =>
  withCluster({}, async (cluster) => {
    interface Order {
      readonly item: string;
    }
    await cluster.admin.createTopic('copies');
    const producer = cluster.producer<Order>({ value: json, compression: 'snappy' });
    const orders = ['teapot', 'cup', 'kettle'].map((item) => ({ item }));
    await producer.sendBatch(
      't',
      orders.map((value) => ({ key: value.item, value, headers: { trace: '1' } })),
    );
    const consumer = cluster.consumer<Order>({ topics: 't', value: json });
    let count = 0;
    for await (const record of consumer) {
      assert.equal(record.value, orders[count]);
      await producer.send('copies', { key: record.key, value: record.value, headers: record.headers });
      if (++count === orders.length) break;
    }
    const { records } = await cluster.read('copies', { partition: 0, offset: 0 });
    assert.equal(
      records.map(({ key, headers, value }) => [String(key), String(headers[0][1]), json.decode(value)]),
      orders.map((value) => [value.item, '1', value]),
    );
  }));

test('a compacted topic takes compressed batches', () =>
  withCluster({ topicConfig: { 'cleanup.policy': 'compact' } }, async (cluster) => {
    for (const compression of compressions) {
      const sent = cluster.producer({ compression }).send('t', { key: 'k', value: 'v'.repeat(500) });
      assert.is((await sent).partition, 0);
    }
  }));

test.run();
