// A cluster that starts again from a real data directory.
// time limit: 120 s
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readMetadata } from '../../src/engine/data-directory/metadata-reader.ts';
import { Cluster, type ClusterOptions } from '../../src/index.ts';
import { numbered, partitionOf, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, assertReplicated, isBrokerThread, LONG_SESSION, until } from './fixtures.ts';

async function withKept(
  dataDir: string,
  run: (cluster: Cluster) => Promise<void>,
  options: ClusterOptions = {},
): Promise<void> {
  const config = { ...LONG_SESSION, ...options.config };
  const cluster = await Cluster.start({ brokers: 3, dataDir, restartBrokers: false, ...options, config });
  try {
    await run(cluster);
  } finally {
    await cluster.close();
  }
}

test('a cluster restarts with its topics and records', () =>
  withDirectory(async (dataDir) => {
    let clusterId = '';
    const values = Array.from({ length: 1_000 }, (_, n) => `${n}`);
    await withKept(dataDir, async (cluster) => {
      clusterId = cluster.status().clusterId;
      await cluster.admin.createTopic('t', { config: { 'min.insync.replicas': 2 } });
      await cluster.admin.createTopic('other', { partitions: 4, replicationFactor: 2 });
      await cluster.producer().sendBatch('t', numbered(1_000));
    });
    for (let broker = 1; broker <= 3; broker++)
      assert.ok(existsSync(join(dataDir, `broker-${broker}`, 'closed-logs-checkpoint')));
    assert.not.ok(existsSync(join(dataDir, '.lock')));
    for (let round = 1; round <= 2; round++) {
      await withKept(dataDir, async (cluster) => {
        assert.is(cluster.status().clusterId, clusterId);
        assert.equal(cluster.recovery, []);
        assert.not.ok(existsSync(join(dataDir, 'broker-1', 'closed-logs-checkpoint')));
        const { hwm, epoch, isr } = partitionOf(cluster);
        assert.equal([hwm, epoch, isr.length], [values.length, round, 3]);
        assert.is(cluster.status().topics.find(({ name }) => name === 'other')?.partitions.length, 4);
        assert.equal(await valuesOf(cluster), values);
        const place = await cluster.producer().send('t', { value: `round ${round}` });
        assert.is(place.offset, values.length);
        values.push(`round ${round}`);
        await assertReplicated(cluster, values.length);
        await cluster.admin.createTopic(`created in ${round}`.replaceAll(' ', '-'));
      });
    }
  }));

test('a cluster can restart with another durability', () =>
  withDirectory(async (dataDir) => {
    await withKept(dataDir, async (cluster) => {
      await cluster.admin.createTopic('t');
      await cluster.producer().sendBatch('t', numbered(100));
    });
    await withKept(
      dataDir,
      async (cluster) => {
        await cluster.producer({ acks: 1 }).sendBatch('t', numbered(100, 0, 100));
        await assertReplicated(cluster, 200);
      },
      { durability: 'fsync' },
    );
    await withKept(dataDir, async (cluster) => {
      assert.is((await valuesOf(cluster)).length, 200);
    });
  }));

test('a directory in use cannot be opened again, and its cluster goes on', () =>
  withDirectory(async (dataDir) => {
    await using cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
    await assertRejected(Cluster.start({ dataDir }), 'DATA_DIRECTORY_LOCKED');
    await cluster.producer().send('t', { value: 'v' });
  }));

test('a broker that died before a restart joins the ISR when it has caught up', () =>
  withDirectory(async (dataDir) => {
    const threads: Worker[] = [];
    const collect = (thread: Worker): unknown => isBrokerThread(thread) && threads.push(thread);
    process.on('worker', collect);
    await withKept(dataDir, async (cluster) => {
      process.off('worker', collect);
      await cluster.admin.createTopic('t', { config: { 'min.insync.replicas': 2 } });
      const producer = cluster.producer();
      await producer.sendBatch('t', numbered(100));
      const follower = partitionOf(cluster).replicas[1];
      await threads[follower - 1].terminate();
      await until('the broker has left the ISR', () => partitionOf(cluster).isr.length === 2);
      await producer.sendBatch('t', numbered(100, 0, 100));
      const image = await readMetadata(dataDir, assert.unreachable);
      assert.equal(image?.partitionOf('t', 0)?.isr, partitionOf(cluster).isr);
    });
    await withKept(dataDir, async (cluster) => {
      await allInSync(cluster);
      await assertReplicated(cluster, 200);
      await cluster.producer().sendBatch('t', numbered(100, 0, 200));
      await assertReplicated(cluster, 300);
    });
  }));

test.run();
