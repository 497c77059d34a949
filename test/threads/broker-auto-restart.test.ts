// time limit: 180 s
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { partitionOf, stateOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { removeWhileInUse, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, assertReplicated, sleep, until, withCluster } from './fixtures.ts';
import { Load } from './load.ts';

/** Undoes the setting of the fixture. */
const DEFAULTS = { restartBrokers: undefined };

for (const [durability, crashed] of [
  ['os', 2],
  ['os', 3],
  ['memory', 2],
] as const)
  test(`${durability}: writes resume after ${crashed} of 3 brokers have crashed, and nothing is lost`, () =>
    withCluster({ durability, partitions: 3, ...DEFAULTS }, async (cluster, { threads }) => {
      const load = new Load(cluster);
      await load.more();
      await Promise.all(threads.slice(0, crashed).map((thread) => thread.terminate()));
      await until('all brokers run', () => [1, 2, 3].every((id) => stateOf(cluster, id) === 'running'));
      await allInSync(cluster);
      await load.more();
      await load.end();
      await assertReplicated(cluster, await load.assertKept());
      await cluster.admin.createTopic('later');
    }));

test('memory: brokers that have all crashed come back, but do not pass off empty logs as the topic', () =>
  withCluster(DEFAULTS, async (cluster, { threads }) => {
    await cluster.producer().send('t', { value: 'lost' });
    await Promise.all(threads.map((thread) => thread.terminate()));
    await until('all brokers run', () => [1, 2, 3].every((id) => stateOf(cluster, id) === 'running'));
    await cluster.admin.createTopic('later');
    await cluster.producer().send('later', { value: 'v' });
    assert.is(partitionOf(cluster).leader, -1);
    const sent = cluster.producer({ deliveryTimeoutMs: 300 }).send('t', { value: 'v' });
    await assertRejected(sent, 'LEADER_NOT_AVAILABLE', /memory/);
  }));

test('a broker that crashes, or loses its directory, comes back by itself, and nothing is lost', () =>
  withDirectory((dataDir) => {
    const options = { durability: 'os', dataDir, partitions: 3, ...DEFAULTS } as const;
    return withCluster(options, async (cluster, { threads }) => {
      const load = new Load(cluster);
      await load.more();
      await threads[0].terminate();
      await until('the crash is detected', () => stateOf(cluster, 1) !== 'running');
      await until('the broker runs again', () => stateOf(cluster, 1) === 'running');
      await allInSync(cluster);

      const logDir = join(dataDir, 'broker-2');
      removeWhileInUse(logDir);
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
  withCluster(DEFAULTS, async (cluster) => {
    await cluster.faults.kill(2);
    await sleep(2_500);
    assert.is(stateOf(cluster, 2), 'failed');
    await cluster.startBroker(2);
    assert.is(stateOf(cluster, 2), 'running');
  }));

test('a broker that is stopped after it has crashed stays down', () =>
  withCluster(DEFAULTS, async (cluster, { threads }) => {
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
