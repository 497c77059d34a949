// Brokers that have crashed start again by themselves.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { partitionOf, stateOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  allInSync,
  assertReplicated,
  type Simulation,
  sleep,
  takes,
  until,
  withCluster,
} from './fixtures.ts';
import { startLoad } from './replica-fixtures.ts';

/** Undoes the setting of the fixture. */
const DEFAULTS = { restartBrokers: undefined };

function crash(simulation: Simulation, brokers: number): Promise<unknown> {
  return Promise.all([1, 2, 3].slice(0, brokers).map((id) => simulation.threadOf(id).terminate()));
}

/** The first restart begins a second after the crash. */
function untilRestarted(cluster: Cluster): Promise<void> {
  const running = until('all brokers run', () => [1, 2, 3].every((id) => stateOf(cluster, id) === 'running'));
  return takes(1_000, 1_150, running);
}

for (const [durability, crashed] of [
  ['os', 2],
  ['os', 3],
  ['memory', 2],
] as const)
  test(`${durability}: writes resume after ${crashed} of 3 brokers have crashed, and nothing is lost`, () =>
    withCluster({ durability, partitions: 3, ...DEFAULTS }, async (cluster, simulation) => {
      const load = startLoad(cluster);
      await load.more();
      await crash(simulation, crashed);
      await untilRestarted(cluster);
      await allInSync(cluster);
      await load.more();
      await load.end();
      await assertReplicated(cluster, await load.assertKept());
      await cluster.admin.createTopic('later');
    }));

test('memory: brokers that have all crashed come back, but do not pass off empty logs as the topic', () =>
  withCluster(DEFAULTS, async (cluster, simulation) => {
    await cluster.producer().send('t', { value: 'lost' });
    await crash(simulation, 3);
    await untilRestarted(cluster);
    await cluster.admin.createTopic('later');
    await cluster.producer().send('later', { value: 'v' });
    assert.is(partitionOf(cluster).leader, -1);
    const sent = cluster.producer({ deliveryTimeoutMs: 300 }).send('t', { value: 'v' });
    await assertRejected(sent, 'LEADER_NOT_AVAILABLE', /memory/);
  }));

test('a broker that was killed on purpose stays down', () =>
  withCluster(DEFAULTS, async (cluster) => {
    await cluster.faults.kill(2);
    await sleep(10_000);
    assert.is(stateOf(cluster, 2), 'failed');
    await cluster.startBroker(2);
    assert.is(stateOf(cluster, 2), 'running');
  }));

test('a broker that is stopped after it has crashed stays down', () =>
  withCluster(DEFAULTS, async (cluster, simulation) => {
    await simulation.threadOf(2).terminate();
    await until('the crash is detected', () => stateOf(cluster, 2) === 'failed');
    await cluster.stopBroker(2);
    await sleep(10_000);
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
