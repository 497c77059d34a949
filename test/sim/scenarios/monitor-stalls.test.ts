// Faults that stop a cluster while all of its brokers count as running, and loads that must not look like them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { checkHealth, type HealthResult, newSuccesses, STALL_MS } from '../../chaos/health-check.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { type Simulation, sleep, takes, until, withCluster } from './fixtures.ts';

/** No broker is fenced, and no follower leaves the ISR. */
const LONG_TIMEOUTS = {
  config: { 'broker.session.timeout.ms': 120_000 },
  topicConfig: { 'replica.lag.time.max.ms': 120_000 },
};
/** A sync then takes 15 to 75 seconds. */
const HUNG = 75_000;

async function stateOf(cluster: Cluster): Promise<object> {
  const { live, ready } = cluster.health();
  return { live: live.ok, ready: ready.ok, hasProblems: (await cluster.problems()).length > 0 };
}
const WELL = { live: true, ready: true, hasProblems: false };
const STALLED = { live: true, ready: false, hasProblems: true };

/** Writes and reads for longer than a stall may go unreported, under the health check of the chaos runs. */
async function underLoad(cluster: Cluster, asked: Pick<Cluster, 'problems'>): Promise<HealthResult> {
  const successes = newSuccesses(1);
  const stop = checkHealth(asked, successes, sleep);
  const producer = cluster.producer();
  let isOver = false;
  const repeat = async (call: () => Promise<unknown>, counts: Int32Array): Promise<void> => {
    for (; !isOver; await sleep(100)) await call().then(() => counts[0]++, String);
  };
  void repeat(() => producer.send('t', { value: 'v' }), successes.writes);
  void repeat(() => cluster.read('t', { partition: 0, offset: 0 }), successes.reads);
  await sleep(STALL_MS + 2_000);
  isOver = true;
  return stop();
}

/** Waits for the syncs that hang, after which nothing may be left to report. */
async function heal(cluster: Cluster, { storage }: Simulation['host']): Promise<void> {
  for (const id of [1, 2, 3]) storage.slowDown(id, 1);
  storage.slowDownVoters(1);
  await sleep(HUNG + 5_000);
  assert.equal(await stateOf(cluster), WELL);
}

function testStall(
  name: string,
  options: Parameters<typeof withCluster>[0],
  inject: (cluster: Cluster, simulation: Simulation) => void,
): void {
  test(`${name} is a problem, and the cluster is live but not ready until it ends`, () =>
    withCluster(options, async (cluster, simulation) => {
      await cluster.producer().send('t', { value: 'v' });
      inject(cluster, simulation);
      const { stalls, anomalies } = await underLoad(cluster, cluster);
      assert.ok(stalls > 0);
      assert.equal(anomalies, []);
      assert.equal(await stateOf(cluster), STALLED);
      await heal(cluster, simulation.host);
    }));
}

testStall("a hung sync with 'fsync'", { brokers: 1, durability: 'fsync' }, (_, { host }) =>
  host.storage.slowDown(1, HUNG),
);

testStall('a follower whose syncs hang', { durability: 'fsync', ...LONG_TIMEOUTS }, (cluster, { host }) =>
  host.storage.slowDown(partitionOf(cluster).replicas[1], HUNG),
);

testStall('a blocked leader that is not fenced', LONG_TIMEOUTS, (cluster, simulation) =>
  simulation.threadOf(partitionOf(cluster).leader).strand.stall(20_000),
);

test('the health check of the chaos runs finds a stall that is not reported', () =>
  withCluster({ brokers: 1, durability: 'fsync' }, async (cluster, { host }) => {
    const silent = { problems: async () => [] };
    assert.equal(await underLoad(cluster, silent), { stalls: 0, anomalies: [] });
    host.storage.slowDown(1, HUNG);
    const { anomalies } = await underLoad(cluster, silent);
    assert.equal(
      anomalies.map(({ kind }) => kind),
      ['unreported-stall'],
    );
    await heal(cluster, host);
  }));

test('a broker that commits slowly but steadily has no problem, however long its records wait', () =>
  withCluster({ brokers: 1, durability: 'fsync' }, async (cluster, { host }) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    host.storage.slowDown(1, 2_000);
    const sent = [];
    for (let n = 0; n < 100; n++) {
      sent.push(producer.send('t', { value: 'v' }));
      await sleep(200);
      assert.equal(await stateOf(cluster), WELL);
    }
    host.storage.slowDown(1, 1);
    await Promise.all(sent);
  }));

test('a change of metadata that the quorum cannot write is a problem, even after its caller has given up', () =>
  withCluster({ brokers: 1, durability: 'os' }, async (cluster, { host }) => {
    host.storage.slowDownVoters(HUNG);
    // A simulated disk completes its syncs in order, so a quick one of the broker would complete the voter's.
    host.storage.slowDown(1, HUNG);
    await cluster.admin.createTopic('u', { timeoutMs: 1_000 }).catch(String);
    await sleep(6_000);
    assert.equal(await stateOf(cluster), STALLED);
    await heal(cluster, host);
  }));

test('a lost quorum is not blamed on the disk', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    await cluster.faults.isolate([1, 2]);
    const waiting = Promise.allSettled([producer.send('t', { value: 'v' }), cluster.admin.createTopic('u')]);
    await sleep(STALL_MS);
    assert.equal(await stateOf(cluster), STALLED);
    assert.not.match((await cluster.problems()).map(({ message }) => message).join(), /disk/);
    await cluster.faults.reconnect();
    await waiting;
  }));

test('a failover that the quorum cannot write is a problem of its own', () =>
  withCluster({ durability: 'fsync' }, async (cluster, simulation) => {
    simulation.host.storage.slowDownVoters(HUNG);
    simulation.threadOf(partitionOf(cluster).leader).strand.stall(20_000);
    await takes(
      5_000,
      STALL_MS,
      until('it is not ready', () => !cluster.health().ready.ok),
    );
    await heal(cluster, simulation.host);
  }));

test('a topic whose logs a broker cannot create is a problem, but many partitions may take longer', async () => {
  for (const [partitions, isReady] of [
    [1, false],
    [300, true],
  ] as const)
    await withCluster({ brokers: 1, durability: 'os' }, async (cluster, { host }) => {
      await sleep(10_000);
      host.storage.slowDown(1, HUNG);
      const created = cluster.admin.createTopic('u', { partitions }).catch(String);
      await sleep(500);
      // The voter soon records its end, and a quick sync of that would complete the broker's.
      host.storage.slowDownVoters(HUNG);
      await sleep(6_500);
      assert.is(cluster.health().ready.ok, isReady);
      await heal(cluster, host);
      await created;
    });
});

test('the time for which the main thread was blocked does not count for a change of metadata', () =>
  withCluster({ durability: 'os' }, async (cluster, { host }) => {
    host.storage.slowDownVoters(100);
    const created = cluster.admin.createTopic('u', { timeoutMs: 60_000 });
    await sleep(10);
    host.main?.stall(20_000);
    await sleep(19_999);
    for (let n = 0; n < 100; n++, await sleep(1)) assert.is(cluster.health().ready.ok, true);
    await created;
  }));

test('close() waits for records whose commit has stalled', () =>
  withCluster({ brokers: 1, durability: 'fsync' }, async (cluster, { host }) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    // The voter soon records its end, and a quick sync of that would complete the broker's.
    await sleep(2_000);
    host.storage.slowDown(1, HUNG);
    const sent = takes(STALL_MS, HUNG + 1_000, producer.send('t', { value: 'v' }));
    const recovered = sleep(STALL_MS).then(() => host.storage.slowDown(1, 1));
    const [{ offset }] = await Promise.all([sent, cluster.close({ timeoutMs: 300_000 }), recovered]);
    assert.is(offset, 1);
  }));

test.run();
