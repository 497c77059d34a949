// The usual disks of macOS and Windows ignore case, so `Orders-0` and `orders-0` are one directory there.
// real threads
import { copyFileSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { restoreVector, withDirectory } from '../engine/data-directory/directory-fixtures.ts';

const VECTOR = 'topics-differ-in-case.json';

async function valuesOf(cluster: Cluster, topic: string): Promise<string[]> {
  const { records } = await cluster.read(topic, { partition: 0, offset: 0 });
  return records.map(({ value }) => String(value));
}

const ignoresCase = (dataDir: string): boolean => existsSync(join(dataDir, 'CLUSTER.JSON'));

test('no call creates a topic or queue whose name differs from another only in case', () =>
  withDirectory(async (dataDir) => {
    const cluster = await Cluster.start({ brokers: 1, dataDir });
    try {
      const producer = cluster.producer();
      await producer.send('Orders', { value: 'kept' });
      await assertRejected(cluster.admin.createTopic('orders'), 'INVALID_TOPIC_EXCEPTION', /'Orders'/);
      await assertRejected(producer.send('ORDERS', { value: 'v' }), 'INVALID_TOPIC_EXCEPTION', /'Orders'/);
      await assertRejected(cluster.queue('orderS').send(1), 'INVALID_TOPIC_EXCEPTION', /'Orders'/);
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

test('a directory that already has both names works on a disk that tells case apart', () =>
  withDirectory(async (dataDir) => {
    restoreVector(VECTOR, dataDir);
    if (ignoresCase(dataDir))
      return void process.stdout.write('skipped: both names: this disk ignores case\n');
    const cluster = await Cluster.start({ dataDir });
    try {
      for (const name of ['Orders', 'orders']) await cluster.producer().send(name, { value: 'new' });
      for (const name of ['Orders', 'orders']) assert.equal(await valuesOf(cluster, name), [name, 'new']);
      await cluster.admin.deleteTopic('Orders');
      await assertRejected(cluster.admin.createTopic('Orders'), 'INVALID_TOPIC_EXCEPTION', /'orders'/);
      assert.equal(await valuesOf(cluster, 'orders'), ['orders', 'new']);
    } finally {
      await cluster.close();
    }
  }));

test('on a disk that ignores case it is refused, and its logs stay as they are', () =>
  withDirectory(async (dataDir) => {
    restoreVector(VECTOR, dataDir);
    const logDir = join(dataDir, 'broker-1');
    // The disk seems to ignore case if this file is found under both names.
    if (!ignoresCase(dataDir)) copyFileSync(join(logDir, 'meta.properties'), join(logDir, 'META.PROPERTIES'));
    const partition = join(logDir, 'orders-0');
    const files = () => readdirSync(partition).map((name) => readFileSync(join(partition, name), 'hex'));
    const before = files();
    const opening = Cluster.start({ dataDir }).then((cluster) => cluster.close());
    await assertRejected(opening, 'DATA_DIRECTORY_INVALID', /'Orders' and 'orders'/);
    assert.equal(files(), before);
  }));

test.run();
