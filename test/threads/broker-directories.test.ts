// The real directory of a broker is lost, wiped or full, or stays behind.

import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readMetadata } from '../../src/engine/data-directory/metadata-reader.ts';
import { Cluster } from '../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../cluster/helpers.ts';
import { Load } from '../cluster/load.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { logPath, removeWhileInUse, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, assertReplicated, LONG_SESSION, sleep, until, withCluster } from './fixtures.ts';

/** Deletes the directories of brokers. */
function lose(dataDir: string, ...brokers: number[]): void {
  for (const broker of brokers) rmSync(join(dataDir, `broker-${broker}`), { recursive: true });
}

test('a lost broker directory is replaced by a new one, which becomes a voter again', () =>
  withDirectory(async (dataDir) => {
    let cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
    try {
      await cluster.admin.createTopic('t', { partitions: 3, replicationFactor: 3 });
      await cluster.producer().sendBatch('t', numbered(30));
      const total = [0, 1, 2].reduce((sum, each) => sum + partitionOf(cluster, each).hwm, 0);
      const { clusterId } = cluster.status();
      assert.match(clusterId, /^[\w-]{22}$/);
      await cluster.close();
      lose(dataDir, 2);
      cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
      await until('there are three voters', () => cluster.status().quorum.voters.length === 3);
      assert.equal(
        cluster.status().topics.map(({ name }) => name),
        ['t'],
      );
      assert.is(cluster.status().clusterId, clusterId);
      await allInSync(cluster);
      await assertReplicated(cluster, total);
      // With another voter dead, every change needs the vote of the new directory.
      await cluster.faults.kill(1);
      await cluster.admin.createTopic('u', { replicationFactor: 2 });
      await cluster.close();
      cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
      assert.equal(cluster.status().quorum.voters, [1, 2, 3]);
      assert.equal(
        cluster
          .status()
          .topics.map(({ name }) => name)
          .sort(),
        ['t', 'u'],
      );
    } finally {
      await cluster.close();
    }
  }));

test('a cluster that has lost two of three broker directories does not start, and changes no file', () =>
  withDirectory(async (dataDir) => {
    const cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
    try {
      await cluster.admin.createTopic('t', { replicationFactor: 3 });
      await cluster.producer().sendBatch('t', numbered(10));
    } finally {
      await cluster.close();
    }
    lose(dataDir, 1, 3);
    const before = readdirSync(dataDir, { recursive: true }).sort();
    const rejected = Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
    await assertRejected(rejected, 'DATA_DIRECTORY_INVALID', /brokers 1, 3/);
    assert.equal(readdirSync(dataDir, { recursive: true }).sort(), before);
    // The second start must not create a new cluster either.
    await assertRejected(
      Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION }),
      'DATA_DIRECTORY_INVALID',
    );
  }));

test('a running broker that loses its directory comes back by itself, and nothing is lost', () =>
  withDirectory((dataDir) =>
    withCluster({ durability: 'os', dataDir, partitions: 3, restartBrokers: true }, async (cluster) => {
      const load = new Load(cluster, () => sleep(5));
      await load.more();
      const logDir = join(dataDir, 'broker-2');
      let hasFailed = false;
      cluster.on('broker', () => {
        hasFailed ||= stateOf(cluster, 2) !== 'running';
      });
      removeWhileInUse(logDir);
      await until('the broker runs again', () => hasFailed && stateOf(cluster, 2) === 'running');
      await allInSync(cluster);
      assert.ok(existsSync(logPath(logDir)));
      await load.more();
      await load.end();
      await assertReplicated(cluster, await load.assertKept());
    }),
  ));

test('a broker can be removed when it holds no replica, and its directory stays', () =>
  withDirectory(async (dataDir) => {
    let cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
    try {
      await cluster.admin.createTopic('t', { replicationFactor: 3 });
      await assertRejected(cluster.removeBroker(2), 'INVALID_ARGUMENT');
      await cluster.producer().send('t', { value: 'v' });
      await cluster.admin.deleteTopic('t');
      const path = await cluster.removeBroker(2);
      assert.is(path, join(dataDir, 'broker-2'));
      assert.ok(existsSync(path as string));
      await assertRejected(cluster.removeBroker(2), 'INVALID_ARGUMENT', /2/);
      assert.equal(
        cluster.status().brokers.map(({ id }) => id),
        [1, 3],
      );
      await cluster.admin.createTopic('u', { partitions: 2, replicationFactor: 2 });
      await cluster.producer().sendBatch('u', numbered(10));
      await cluster.close();
      const image = await readMetadata(dataDir, assert.unreachable);
      assert.equal(
        image?.brokers().map(({ id }) => id),
        [1, 3],
      );
      // Without the option `brokers` all brokers of the directory start.
      cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
      await assertReplicated(cluster, 10, 'u');
      assert.is(await cluster.addBroker(), 4);
      await cluster.close();
      await assertRejected(
        Cluster.start({ brokers: 2, dataDir, config: LONG_SESSION }),
        'DATA_DIRECTORY_INVALID',
        /brokers: 3/,
      );
      cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
      await cluster.removeBroker(4);
      await cluster.admin.deleteTopic('u');
      await cluster.removeBroker(1);
      await assertRejected(cluster.removeBroker(3), 'INVALID_ARGUMENT');
    } finally {
      await cluster.close();
    }
  }));

test('a broker whose disk was wiped gets all records again, and its errors name its files', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(10));
    await cluster.faults.disk(2, 'wiped');
    // A slow disk stays slow in the next thread, and loses nothing.
    await cluster.faults.disk(2, 'slow');
    await cluster.faults.restart(2);
    await allInSync(cluster);
    await assertReplicated(cluster, 10);
    await cluster.stopBroker(2);
    for (const broker of [1, 3]) await cluster.faults.disk(broker, 'full');
    const sent = producer.send('t', { value: 'v' });
    await assertRejected(sent, 'KAFKA_STORAGE_ERROR', /broker-\d.t-0\S+\.log: ENOSPC/);
  }));

test.run();
