import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TICK_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { Cluster } from '../../../src/index.ts';
import { ClusterReader } from '../../../src/monitor/cluster-reader.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { rejection } from '../../engine/client/error-assertions.ts';
import { Scrape } from '../../monitor/samples.ts';
import { allInSync, sleep, takes, until, withCluster } from './fixtures.ts';

const WELL = { ok: true, problems: [] };
/** As Kafka's consumers commit. */
const RARELY = { commitEveryMs: 5_000 };

async function groupProblems(cluster: Cluster): Promise<unknown[]> {
  const problems = await cluster.problems({ idleMs: 3_000 });
  return problems.filter(({ subject }) => subject === 'groups').map(({ severity, name }) => [severity, name]);
}

/** Also asks once the group has joined, so that the test need not wait until the cluster reads the group by itself. */
async function laterGroupProblems(cluster: Cluster, afterMs: number): Promise<unknown[]> {
  await sleep(1_000);
  await cluster.problems();
  await sleep(afterMs);
  return groupProblems(cluster);
}

test('a cluster with one broker down is ready, unless more brokers are asked for', () =>
  withCluster({}, async (cluster) => {
    const { processes } = cluster.status();
    assert.equal(cluster.health({ minBrokers: 3 }), { live: WELL, ready: WELL, durable: WELL, processes });
    await cluster.faults.kill(3);
    assert.equal(cluster.health(), { live: WELL, ready: WELL, durable: WELL, processes });
    const { live, ready } = cluster.health({ minBrokers: 3 });
    assert.is(live.ok, true);
    assert.is(ready.ok, false);
  }));

test('problems name a broker that is away, what lacks replicas, a full disk, and a group without progress', () =>
  withCluster({}, async (cluster) => {
    assert.equal(await cluster.problems(), []);
    await cluster.faults.kill(3);
    await cluster.admin.createTopic('u');
    const [away, behind, lacking, ...others] = await cluster.problems();
    assert.equal(others, []);
    assert.match(away.message, /startBroker\(3\)/);
    assert.match(behind.message, /not in sync, among them t-0/);
    assert.match(lacking.message, /fewer replicas than planned, among them u-0/);
    await cluster.startBroker(3);
    await until('the new topic has all replicas', async () => (await cluster.problems()).length === 0);
    assert.is(partitionOf(cluster, 0, 'u').isr.length, 3);
    await cluster.faults.disk(2, 'full');
    const [full] = await cluster.problems();
    assert.match(full.message, /disk of broker 2 has 0 MiB left/);
    await cluster.faults.disk(2, 'healthy');
    let end = (): void => undefined;
    const hanging = new Promise<void>((resolve) => {
      end = resolve;
    });
    const consumer = cluster.consumer({ group: 'stuck', topics: 't', from: 'earliest' });
    const running = consumer.run(() => hanging);
    await cluster.producer().send('t', { value: 'v' });
    await until('the group makes no progress', async () => {
      const [stuck] = await cluster.problems({ idleMs: 100 });
      return /Group 'stuck' .* t-0 .* 1 records wait/.test(stuck?.message ?? '');
    });
    assert.equal(await cluster.problems(), []);
    end();
    await consumer.close();
    await running;
  }));

test('a record after a quiet time is no problem, and neither is a topic that the group no longer reads', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const producer = cluster.producer();
    await cluster.admin.createTopic('former');
    await cluster.admin.resetOffsets('g', { topics: 'former', to: 'earliest' });
    await producer.send('former', { value: 'unread' });
    void cluster.consumer({ group: 'g', topics: 't', ...RARELY }).run(() => undefined);
    assert.equal(await laterGroupProblems(cluster, 10_000), []);
    // The time of a record is the producer's choice, and says nothing about its wait.
    await producer.send('t', { value: 'new', timestamp: 1 });
    assert.equal(await groupProblems(cluster), []);
  }));

test('a hung group is a major problem at the first look, although records keep arriving and its coordinator fails', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const consumer = cluster.consumer({ group: 'g', topics: 't', ...RARELY });
    void consumer.on('warning', () => undefined).run(() => new Promise(() => undefined));
    for (let n = 0; n < 7; n++) {
      await producer.send('t', { value: 'v' });
      await sleep(5_000);
    }
    assert.equal(await groupProblems(cluster), [['major', 'g']]);
    for (const id of [1, 2, 3]) {
      await cluster.faults.restart(id);
      await groupProblems(cluster);
      await allInSync(cluster, '__consumer_offsets');
      await allInSync(cluster);
    }
    await takes(
      0,
      1_000,
      until('it is a problem again', async () => (await groupProblems(cluster)).length > 0),
    );
    await consumer.close({ timeoutMs: 0 });
  }));

test('a member that has started at the end, and commits nothing, is late only for the records since', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'skipped' });
    const options = { group: 'g', topics: 't', from: 'latest', commitEveryMs: 3_600_000 } as const;
    void cluster.consumer(options).run(() => undefined);
    assert.equal(await laterGroupProblems(cluster, 4_000), []);
    await producer.send('t', { value: 'new' });
    assert.equal(await laterGroupProblems(cluster, 4_000), [['major', 'g']]);
  }));

test('markers, aborted records and open transactions do not wait for a group, but a committed record does', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const producer = cluster.producer();
    // Like KafkaJS, this member leaves its offset before the markers.
    const options = { group: 'g', topics: 't', commitEveryMs: 3_600_000 };
    await producer.transaction((transaction) => transaction.send('t', { value: 'handled' }));
    await cluster.admin.resetOffsets('g', { topics: 't', to: 1 });
    void cluster.consumer(options).run(() => undefined);
    assert.equal(await laterGroupProblems(cluster, 4_000), [], 'a marker');
    const failure = new Error('abort');
    const aborted = producer.transaction(async (transaction) => {
      await transaction.send('t', { value: 'aborted' });
      throw failure;
    });
    assert.is(await aborted.catch((error) => error), failure);
    assert.equal(await laterGroupProblems(cluster, 4_000), [], 'an aborted record');
    await producer.transaction(async (transaction) => {
      await transaction.send('t', { value: 'open' });
      assert.equal(await laterGroupProblems(cluster, 4_000), [], 'an open transaction');
    });
    assert.equal(await laterGroupProblems(cluster, 1_000), [], 'the wait begins with the commit');
    assert.equal(await laterGroupProblems(cluster, 4_000), [['major', 'g']]);
  }));

test('a broker reads only a few large batches per search, and the monitor asks until it knows all partitions', () =>
  withCluster({ brokers: 1, partitions: 8 }, async (cluster) => {
    await cluster.admin.resetOffsets('g', { topics: 't', to: 'earliest' });
    const { coordinator } = cluster;
    const partitions = coordinator.topics.get('t')?.partitions ?? [];
    const value = Buffer.alloc(900_000);
    await cluster.producer().sendBatch(
      't',
      partitions.map(({ partition }) => ({ partition, value })),
    );
    const positions = partitions.map(({ id }) => ({ partition: id, offset: 0 }));
    const results = await coordinator.brokers.get(1).handle.request({ type: 'find-records', positions });
    assert.equal(results, Array(5).fill({ offset: 0, isFound: true }));
    const consumer = cluster.consumer({ group: 'g', topics: 't' });
    consumer.pause();
    await sleep(4_000);
    const reader = new ClusterReader(
      coordinator,
      () => cluster.status(),
      () => undefined,
    );
    await reader.read();
    await sleep(1_000);
    const [group] = (await reader.read()).groups;
    reader.close();
    assert.equal(
      group.partitions.map(({ idleMs }) => idleMs >= 1_000),
      Array(8).fill(true),
    );
  }));

test('a record keeps waiting while its consumer restarts again and again, but not while the group is stopped', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.admin.resetOffsets('g', { topics: 't', to: 'earliest' });
    await cluster.producer().send('t', { value: 'poison' });
    await cluster.problems();
    await sleep(4_000);
    const found = [];
    for (let n = 0; n < 4; n++) {
      const consumer = cluster.consumer({ group: 'g', topics: 't' }).on('warning', () => undefined);
      void consumer.run(() => new Promise(() => undefined));
      found.push(await laterGroupProblems(cluster, 500));
      await consumer.close({ timeoutMs: 0 });
      assert.equal(await groupProblems(cluster), []);
    }
    assert.equal([found[0], found[3]], [[], [['major', 'g']]]);
  }));

test('jobs behind a hung handler are a minor problem after a minute, and a major one after five', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue('hung').on('warning', () => undefined);
    const found = async () =>
      (await cluster.problems()).map(({ severity, name, state }) => [severity, name, state]);
    await queue.sendBatch([{ value: 1 }, { value: 2 }]);
    queue.process(() => new Promise(() => undefined));
    await sleep(59_000);
    assert.equal(await found(), []);
    await sleep(2_000);
    assert.equal(await found(), [['minor', 'hung', 'waiting']]);
    await sleep(240_000);
    assert.equal(await found(), [['major', 'hung', 'waiting']]);
    await queue.close({ timeoutMs: 0 });
  }));

test('a pause, or a deployment without workers, is a major problem only after five minutes', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const [paused, unserved] = [cluster.queue('paused'), cluster.queue('unserved')];
    const found = async () => (await cluster.problems()).map(({ severity }) => severity);
    await paused.pause();
    await Promise.all([paused.send(1), unserved.send(1)]);
    assert.equal(await found(), ['minor', 'minor']);
    await sleep(301_000);
    assert.equal(await found(), ['major', 'major']);
  }));

test('it is not ready while a partition has no leader, or rejects writes with acks all', () =>
  withCluster({ replicationFactor: 1, durability: 'os' }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const isReady = (): boolean => cluster.health().ready.ok;
    await cluster.faults.kill(leader);
    assert.is(isReady(), false);
    await cluster.faults.restart(leader);
    assert.is(isReady(), true);
    await cluster.admin.createTopic('strict', { config: { 'min.insync.replicas': 3 } });
    await cluster.faults.kill(leader === 1 ? 2 : 1);
    assert.is(isReady(), false);
    await cluster.faults.restart(leader === 1 ? 2 : 1);
    await allInSync(cluster, 'strict');
    assert.is(isReady(), true);
  }));

test('without a majority it is not ready, and without any broker it is not live', () =>
  withCluster({}, async (cluster) => {
    await cluster.faults.kill(1);
    await cluster.faults.kill(2);
    assert.equal([cluster.health().live.ok, cluster.health().ready.ok], [true, false]);
    await cluster.faults.kill(3);
    assert.is(cluster.health().live.ok, false);
  }));

test('it is not live once the disk of the only broker has failed', () =>
  withCluster({ brokers: 1, durability: 'os' }, async (cluster) => {
    await cluster.faults.disk(1, 'failing');
    await cluster
      .producer()
      .send('t', { value: 'v' })
      .catch(() => undefined);
    assert.is(cluster.status().brokers[0].state, 'offline');
    assert.equal([cluster.health().live.ok, cluster.health().ready.ok], [false, false]);
  }));

test('a closed cluster is neither', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.close();
    const { live, ready } = cluster.health();
    assert.equal([live.ok, ready.ok], [false, false]);
  }));

test('thresholds out of range are rejected', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    for (const minBrokers of [0, 101, 1.5, '2', Number.NaN])
      assert.throws(
        () => cluster.health({ minBrokers: minBrokers as number }),
        rejection('INVALID_ARGUMENT'),
      );
    assert.throws(() => cluster.health({ brokers: 3 } as never), rejection('INVALID_ARGUMENT'));
  }));

test('a write that has waited two seconds for its sync shows in health() and the metrics, but the cluster stays ready', () =>
  withCluster({ brokers: 1, durability: 'os' }, async (cluster, { host }) => {
    const unsynced = async () => (await Scrape.of(cluster)).sum('tidemark_unsynced_seconds');
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    await until('it is synced', async () => (await unsynced()) === 0);
    host.storage.slowDown(1, 20_000);
    await producer.send('t', { value: 'v' });
    // The broker notes the write at its next tick, and the test looks again at the next event.
    await takes(
      2_000,
      2_000 + 2 * TICK_INTERVAL_MS,
      until('it is not durable', () => !cluster.health().durable.ok),
    );
    assert.is(cluster.health().ready.ok, true);
    assert.is(Math.floor(await unsynced()), 2);
    host.storage.slowDown(1, 1);
    await until('it is durable', () => cluster.health().durable.ok);
    assert.is(await unsynced(), 0);
  }));

test.run();
