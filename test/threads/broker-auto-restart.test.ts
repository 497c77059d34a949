import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, assertReplicated, partitionOf, sleep, stateOf, until, withCluster } from './fixtures.ts';
import { Load } from './load.ts';

test('a broker that crashes, or loses its directory, comes back by itself, and nothing is lost', () =>
  withDirectory((dataDir) => {
    const options = { durability: 'os', dataDir, partitions: 3, restartBrokers: true } as const;
    return withCluster(options, async (cluster, { threads }) => {
      const load = new Load(cluster);
      await load.more();
      await threads[0].terminate();
      await until('the crash is detected', () => stateOf(cluster, 1) !== 'running');
      await until('the broker runs again', () => stateOf(cluster, 1) === 'running');
      await allInSync(cluster);

      const logDir = join(dataDir, 'broker-2');
      rmSync(logDir, { recursive: true });
      await until('the loss is detected', () => stateOf(cluster, 2) !== 'running');
      await until('the broker runs again', () => stateOf(cluster, 2) === 'running');
      await allInSync(cluster);
      assert.ok(existsSync(join(logDir, 't-0')));

      await load.more();
      await load.end();
      await assertReplicated(cluster, await load.assertKept());
    });
  }));

test('a broker that was killed on purpose stays down', () =>
  withCluster({ restartBrokers: true }, async (cluster) => {
    await cluster.faults.kill(2);
    await sleep(2_500);
    assert.is(stateOf(cluster, 2), 'failed');
    await cluster.startBroker(2);
    assert.is(stateOf(cluster, 2), 'running');
  }));

test('a broker that is stopped after it has crashed stays down', () =>
  withCluster({ restartBrokers: true }, async (cluster, { threads }) => {
    await threads[1].terminate();
    await until('the crash is detected', () => stateOf(cluster, 2) === 'failed');
    await cluster.stopBroker(2);
    await sleep(2_500);
    assert.is(stateOf(cluster, 2), 'closed');
    await cluster.startBroker(2);
    assert.is(stateOf(cluster, 2), 'running');
  }));

test('a broker that is starting can be stopped and removed', () =>
  withCluster({ replicationFactor: 1 }, async (cluster) => {
    const spare = [1, 2, 3].find((id) => id !== partitionOf(cluster).leader) as number;
    await cluster.faults.kill(spare);
    await Promise.all([cluster.startBroker(spare), cluster.stopBroker(spare)]);
    assert.is(stateOf(cluster, spare), 'closed');
    await Promise.all([cluster.startBroker(spare), cluster.removeBroker(spare)]);
    assert.is(stateOf(cluster, spare), undefined);
  }));

test.run();
