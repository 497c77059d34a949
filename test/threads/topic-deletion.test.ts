// The real files of deleted topics are removed.

import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, connect, type Producer } from '../../src/index.ts';
import { numbered, partitionOf, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { testWithPosix } from '../tools/platform.ts';
import { assertReplicated, LONG_SESSION, sleep, until, withCluster } from './fixtures.ts';

/** The partition directories of a broker, without their topic ids. */
function directoriesOf(path: string, broker: number): string[] {
  return readdirSync(join(path, `broker-${broker}`), { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && !['__cluster_metadata-0', 'corrupt'].includes(entry.name))
    .map(({ name }) => name.split('.')[0]);
}

test('a deleted topic is gone for all clients, with its files, and its name can be used again', () =>
  withDirectory((dataDir) => {
    const config = { 'auto.create.topics.enable': false } as const;
    return withCluster({ durability: 'os', dataDir, partitions: 2, config }, async (cluster) => {
      const client = await connect(cluster.handle);
      const producers = [cluster.producer(), client.producer()];
      for (const producer of producers) await producer.sendBatch('t', numbered(100));
      const poll = cluster.read('t', { partition: 0, offset: partitionOf(cluster).hwm, waitMs: 60_000 });
      const polled = poll.catch((error) => error.code);
      // The broker serves the requests of a client in order.
      await cluster.read('t', { partition: 0, offset: 0 });
      await cluster.admin.deleteTopic('t');
      assert.equal(await client.admin.listTopics(), []);
      assert.is(await polled, 'UNKNOWN_TOPIC_OR_PARTITION');
      for (const producer of producers)
        await assertRejected(producer.send('t', { value: 'v' }), 'UNKNOWN_TOPIC_OR_PARTITION');
      await assertRejected(cluster.admin.deleteTopic('t'), 'UNKNOWN_TOPIC_OR_PARTITION');
      await assertRejected(client.read('t', { partition: 0, offset: 0 }), 'UNKNOWN_TOPIC_OR_PARTITION');
      await until('the files are gone', () =>
        [1, 2, 3].every((id) => directoriesOf(dataDir, id).length === 0),
      );
      await cluster.admin.createTopic('t', { partitions: 1, replicationFactor: 3 });
      for (const [n, producer] of producers.entries())
        assert.equal(await producer.send('t', { value: `${n}` }), { partition: 0, offset: n });
      await assertReplicated(cluster, 2);
      assert.equal(directoriesOf(dataDir, 2), ['t-0']);
      await client.close();
    });
  }));

testWithPosix('symbolic links')(
  'deleting a topic removes its symbolic links, and nothing that they point to',
  () =>
    withDirectory(async (root) => {
      const [dataDir, outside] = [join(root, 'data'), join(root, 'outside')];
      const [moved, own] = [join(outside, 'moved'), join(outside, 'own')];
      const options = { durability: 'os', dataDir, brokers: 1, partitions: 2 } as const;
      await withCluster(
        options,
        async (cluster) => void (await cluster.producer().sendBatch('t', numbered(100))),
      );
      const logDir = join(dataDir, 'broker-1');
      mkdirSync(own, { recursive: true });
      writeFileSync(join(own, 'file'), 'x');
      symlinkSync(own, join(logPath(logDir, 't-1'), 'link'));
      symlinkSync(own, join(logDir, 'AAAAAAAAAAAAAAAAAAAAAA-delete'));
      const linked = logPath(logDir);
      renameSync(linked, moved);
      symlinkSync(moved, linked);
      const cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
      try {
        const before = readdirSync(outside, { recursive: true }).sort();
        await cluster.admin.deleteTopic('t');
        await until(
          'the trash is empty',
          () => !readdirSync(logDir).some((name) => name.endsWith('-delete')),
        );
        assert.equal(readdirSync(outside, { recursive: true }).sort(), before);
      } finally {
        await cluster.close();
      }
    }),
);

test('files of a deleted topic that a crash left behind are deleted after the next start', () =>
  withDirectory(async (dataDir) => {
    await withCluster({ durability: 'os', dataDir }, async (cluster) => {
      await cluster.producer().send('t', { value: 'v' });
    });
    const left = join(dataDir, 'broker-2', 'AAAAAAAAAAAAAAAAAAAAAA-delete');
    mkdirSync(left);
    writeFileSync(join(left, '00000000000000000000.log'), 'x');
    const cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
    try {
      assert.is(cluster.status().brokers.length, 3);
      await until(
        'the directory is gone',
        () => !directoriesOf(dataDir, 2).some((name) => name.endsWith('-delete')),
      );
      await cluster.producer().send('t', { value: 'v' });
    } finally {
      await cluster.close();
    }
  }));

test('a topic whose only replica is corrupt can be deleted and created again', () =>
  withDirectory(async (dataDir) => {
    await withCluster({ brokers: 1, durability: 'os', dataDir }, async (cluster) => {
      for (let n = 0; n < 20; n++) await cluster.producer().send('t', { value: 'x'.repeat(1_000) });
    });
    const logDir = join(dataDir, 'broker-1');
    const file = join(logPath(logDir), '00000000000000000000.log');
    const bytes = readFileSync(file);
    bytes[5_000] ^= 1;
    writeFileSync(file, bytes);
    rmSync(join(logDir, 'closed-logs-checkpoint'));
    const cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
    try {
      assert.equal(
        cluster.recovery.map(({ action }) => action),
        ['lost'],
      );
      await cluster.admin.deleteTopic('t');
      await until('the files are gone', () => directoriesOf(dataDir, 1).length === 0);
      await cluster.admin.createTopic('t');
      await cluster.producer().send('t', { value: 'v' });
    } finally {
      await cluster.close();
    }
    assert.equal(directoriesOf(dataDir, 1), ['t-0']);
    assert.ok(existsSync(join(logDir, 'closed-logs-checkpoint')));
  }));

test('an idle producer over TCP looks a stale topic up again, and keeps the order of its sends', () =>
  withCluster({ brokers: 1, partitions: 4, listen: { port: 0 } }, async (cluster) => {
    await using client = await connect({ brokers: cluster.addresses });
    const producer = client.producer();
    await producer.send('t', { value: 'old' });
    client.session.metadata.isStale = () => true;
    const send = () => Promise.all([...'abcd'].map((key) => producer.send('t', { key, value: 'new' })));
    const places = [0, 1, 2, 3].map((offset) => ({ partition: 0, offset }));
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t', { partitions: 1 });
    assert.equal(await send(), places);
    await cluster.admin.deleteTopic('t');
    assert.equal(await send(), places);
    await cluster.admin.createPartitions('t', 2);
    assert.equal(await producer.send('t', { partition: 1, value: 'v' }), { partition: 1, offset: 0 });
  }));

for (const kind of ['producer', 'transaction'])
  test(`a ${kind} over TCP loses no record when it learns late that its topic was recreated`, () =>
    withCluster({ brokers: 1, partitions: 2, listen: { port: 0 } }, async (cluster) => {
      const client = await connect({ brokers: cluster.addresses });
      const sendTwice = async (sender: Pick<Producer, 'send'>): Promise<void> => {
        await sender.send('t', { partition: 0, value: 'v' });
        await client.session.metadata.refresh?.();
        await sender.send('t', { partition: 0, value: 'v' });
      };
      try {
        const producer = client.producer();
        await producer.send('t', { partition: 1, value: 'old' });
        await cluster.admin.deleteTopic('t');
        await cluster.admin.createTopic('t', { partitions: 1 });
        await (kind === 'producer' ? sendTwice(producer) : producer.transaction(sendTwice));
        await until('the records are committed', async () => (await valuesOf(cluster, 0, 't')).length > 0);
        assert.equal(await valuesOf(cluster, 0, 't'), ['v', 'v']);
      } finally {
        await client.close();
      }
    }));

test('exactlyOnce over TCP goes on with the new topic if its input is recreated during a backlog', () =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    const producer = cluster.producer();
    for (let n = 0; n < 10; n++) await producer.send('t', { value: 'old' });
    const client = await connect({ brokers: cluster.addresses });
    const consumer = client
      .consumer({ group: 'g', topics: 't', maxBytes: 100 })
      .on('warning', () => undefined);
    const running = consumer.run(
      async ({ value, offset }, output) => {
        if (`${value}` === 'new') {
          output.send('out', { value });
          void consumer.close();
        } else if (offset === 0) {
          // The consumer prefetches meanwhile, and its round ends with this record.
          await sleep(100);
          await cluster.admin.deleteTopic('t');
          await producer.send('t', { value: 'new' });
          await client.session.metadata.refresh?.();
        }
      },
      { exactlyOnce: true },
    );
    await running.finally(() => client.close());
    await until('the output is committed', async () => (await valuesOf(cluster, 0, 'out')).length > 0);
    assert.equal(await valuesOf(cluster, 0, 'out'), ['new']);
  }));

test.run();
