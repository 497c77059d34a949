// also in npm test: it covers the death of a broker
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BROKER_STOP_TIMEOUT_MS } from '../../src/engine/common/limits.ts';
import { TopicRegistry } from '../../src/engine/coordinator/topic-registry.ts';
import type { Cluster, RecordPlace } from '../../src/index.ts';
import { connect } from '../../src/index.ts';
import { partitionOf, stateOf, text } from '../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../engine/client/error-assertions.ts';
import { allInSync, sleep, until, withCluster } from './fixtures.ts';

/** The partition of the topic that a broker leads. */
function ledBy(cluster: Cluster, broker: number): number {
  return [0, 1, 2].find((partition) => partitionOf(cluster, partition).leader === broker) as number;
}

test('sends and reads that wait for a dying leader are served by the next one', () =>
  withCluster({ brokers: 2 }, async (cluster, { threads }) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    const { leader } = partitionOf(cluster);
    const beyond = cluster.read('t', { partition: 0, offset: 60, waitMs: 60_000 }).catch((error) => error);
    const poll = cluster.read('t', { partition: 0, offset: 1, waitMs: 60_000 });
    await sleep(20);
    const gone = threads[leader - 1].terminate();
    const sent = producer.send('t', { value: 'z' });
    await gone;
    assert.is((await beyond).code, 'OFFSET_OUT_OF_RANGE');
    assert.equal(await sent, { partition: 0, offset: 1 });
    assert.equal(
      (await poll).records.map(({ value }) => text(value)),
      ['z'],
    );
    assert.is(partitionOf(cluster).leader, 3 - leader);
    const { records } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.equal(
      records.map(({ value }) => text(value)),
      ['v', 'z'],
    );
    assert.equal(partitionOf(cluster).isr, [3 - leader]);
    await assertRejected(cluster.inspect('t', { broker: leader, partition: 0 }), 'BROKER_FAILED');
    await assertRejected(cluster.read('t', { partition: 0, offset: 0, broker: leader }), 'BROKER_FAILED');
    assert.is(stateOf(cluster, leader), 'failed');
    await producer.close();
  }));

test('stack traces in the errors and warnings of a broker point to the lines of its sources', () =>
  withCluster({ brokers: 2 }, async (_, { threads: [thread, other] }) => {
    const crashed = once(thread, 'error');
    thread.postMessage(null);
    const [{ stack }] = await crashed;
    assert.not.match(stack, 'broker-thread.js');
    const [, path, line] = /tidemark\/(src\/\S+\.ts):(\d+):\d+/.exec(stack) ?? [];
    const source = readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');
    assert.match(source.split('\n')[Number(line) - 1], "'task' in message");

    const bundle = new URL('../../package/broker-thread.js', import.meta.url);
    const warned = once(process, 'warning');
    other.emit('message', { type: 'warning', message: `at serve (${bundle}:100:1)` });
    assert.match((await warned)[0].message, /at serve \(tidemark\/\S+\.ts:\d+:\d+\)/);
  }));

test('the death of a broker scans no topics, and its return scans them once', () =>
  withCluster({ brokers: 3, partitions: 3 }, async (cluster) => {
    const committed = Object.getOwnPropertyDescriptor(
      TopicRegistry.prototype,
      'committed',
    ) as PropertyDescriptor;
    let scans = 0;
    const counted = function (this: TopicRegistry): unknown {
      scans += 1;
      return committed.get?.call(this);
    };
    Object.defineProperty(TopicRegistry.prototype, 'committed', { ...committed, get: counted });
    try {
      await cluster.faults.kill(2);
      assert.is(scans, 0);
      await cluster.faults.restart(2);
      await allInSync(cluster);
      assert.is(scans, 1);
    } finally {
      Object.defineProperty(TopicRegistry.prototype, 'committed', committed);
    }
  }));

test('a dead follower leaves the ISR, and does not hold up acks=all', () =>
  withCluster({ brokers: 3 }, async (cluster, { threads }) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    const { leader, replicas } = partitionOf(cluster);
    const follower = replicas.find((id) => id !== leader) as number;
    const big = Array.from({ length: 2_000 }, () => ({ value: 'x'.repeat(1_000) }));
    const early = producer.sendBatch('t', big);
    await threads[follower - 1].terminate();
    await early;
    await until('the follower is out of the ISR', () => !partitionOf(cluster).isr.includes(follower));
    // More than a leader may be ahead of an in-sync follower.
    for (let n = 0; n < 5; n++) await producer.sendBatch('t', big);
    assert.is(partitionOf(cluster).hwm, 12_001);
    assert.equal(partitionOf(cluster).replicas, replicas);
  }));

test('with too few replicas left acks=all fails, also for records that were already appended', () =>
  withCluster({ brokers: 2, config: { 'min.insync.replicas': 2 } }, async (cluster, { threads }) => {
    const producer = cluster.producer({ deliveryTimeoutMs: 3_000 });
    await producer.send('t', { value: 'v' });
    const { leader } = partitionOf(cluster);
    const sent = Promise.allSettled(
      Array.from({ length: 500 }, async () => {
        for (let n = 0; n < 200; n++) await producer.send('t', { value: 'x'.repeat(500) });
      }),
    );
    await threads[2 - leader].terminate();
    const codes = new Set<string>();
    for (const outcome of await sent) {
      if (outcome.status === 'rejected') codes.add(outcome.reason.code);
    }
    assert.ok(codes.size > 0);
    codes.delete('NOT_ENOUGH_REPLICAS');
    codes.delete('NOT_ENOUGH_REPLICAS_AFTER_APPEND');
    assert.is(codes.size, 0);
    const { leo } = partitionOf(cluster);
    await assertRejected(producer.send('t', { value: 'y' }), 'NOT_ENOUGH_REPLICAS');
    assert.is(partitionOf(cluster).leo[leader], leo[leader]);
    await cluster.producer({ acks: 1 }).send('t', { value: 'z' });
  }));

test('partitions of the other brokers are not affected by a dead one', () =>
  withCluster({ brokers: 3, partitions: 3, replicationFactor: 1 }, async (cluster, { threads }) => {
    const producer = cluster.producer({ deliveryTimeoutMs: 3_000 });
    const records = Array.from({ length: 60 }, (_, n) => ({ key: `${n}`, value: `${n}` }));
    const places = await producer.sendBatch('t', records);
    await threads[1].terminate();
    const dead = places.find(({ partition }) => partitionOf(cluster, partition).replicas[0] === 2)?.partition;
    await until('its partition has no leader', () => partitionOf(cluster, dead).leader === -1);
    let served = 0;
    const check = async ({ partition }: RecordPlace, n: number): Promise<void> => {
      const sent = producer.send('t', records[n]);
      if (partition === dead) await assertRejected(sent, 'LEADER_NOT_AVAILABLE', /broker 2/);
      else if ((await sent).offset > 0) served++;
    };
    await Promise.all(places.map(check));
    assert.ok(served > 20);
    const alive = ledBy(cluster, 3);
    const { records: read } = await cluster.read('t', { partition: alive, offset: 0 });
    assert.ok(read.every(({ value }) => text(value) !== null));
    await cluster.admin.createTopic('later', { partitions: 4, replicationFactor: 2 });
    for (const { replicas } of cluster.status().topics[1].partitions) assert.not(replicas.includes(2));
    await producer.sendBatch('later', records);
    // A new client gets links to the running brokers.
    const client = await connect(cluster.handle);
    await client.producer().sendBatch('later', records);
    await client.close();
  }));

test('attached clients learn that a broker has died', () =>
  withCluster({ brokers: 1, deliveryTimeoutMs: 3_000 }, async (cluster, { threads }) => {
    const client = await connect(cluster.handle);
    const producer = client.producer();
    await producer.send('t', { value: 'v' });
    // The broker must not end the short read itself.
    await cluster.faults.pause(1);
    const poll = outcomeOf(client.read('t', { partition: 0, offset: 1, waitMs: 100 }));
    const patient = outcomeOf(client.read('t', { partition: 0, offset: 1, waitMs: 60_000 }));
    await threads[0].terminate();
    await assertRejected(producer.send('t', { value: 'v' }), 'LEADER_NOT_AVAILABLE');
    await assertRejected(Promise.reject(await poll), 'LEADER_NOT_AVAILABLE', /broker 1/);
    const closed = client.close();
    await assertRejected(Promise.reject(await patient), 'CLOSED');
    await closed;
  }));

test('a cluster whose brokers have all died closes at once', () =>
  withCluster({}, async (cluster, { threads }) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    await Promise.all(threads.map((thread) => thread.terminate()));
    const startedMs = performance.now();
    await cluster.close();
    assert.ok(performance.now() - startedMs < BROKER_STOP_TIMEOUT_MS);
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['failed', 'failed', 'failed'],
    );
  }));

test.run();
