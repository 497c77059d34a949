// When records are acknowledged, and how a producer waits for its buffer.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { RecordMetadata } from '../../../src/index.ts';
import { numbered, partitionOf, valuesOf } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf, rejection } from '../../engine/client/error-assertions.ts';
import { assertReplicated, sleep, takes, until, withCluster } from './fixtures.ts';
import { timesOut } from './replica-fixtures.ts';

test('with acks=0 the records arrive, and their offsets are reported as -1', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ acks: 0 });
    const places = await producer.sendBatch('t', numbered(1_000, 50));
    assert.ok(places.every(({ partition, offset }) => partition === 0 && offset === -1));
    assert.equal(await producer.send('t', { value: 'last' }), { partition: 0, offset: -1 });
    await until('all records are committed', () => partitionOf(cluster).hwm === 1_001);
    await assertReplicated(cluster, 1_001);
  }));

test('with acks=1 the leader has the records when the promise resolves', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ acks: 1 });
    for (let n = 0; n < 20; n++) {
      assert.equal(await producer.send('t', { value: `${n}` }), { partition: 0, offset: n });
      const { leader, leo } = partitionOf(cluster);
      assert.is(leo[leader], n + 1);
    }
    await assertReplicated(cluster, 20);
  }));

test('with acks=all every replica has the records when the promise resolves', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ acks: 'all' });
    for (let n = 0; n < 20; n++) {
      assert.equal(await producer.send('t', { value: `${n}` }), { partition: 0, offset: n });
      const { hwm, leo } = partitionOf(cluster);
      assert.is(hwm, n + 1);
      assert.equal(leo, { 1: n + 1, 2: n + 1, 3: n + 1 });
    }
  }));

test('a batch is acknowledged with the offset of each of its records', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    for (let n = 0; n < 20; n++) {
      const places = await producer.sendBatch('t', numbered(50));
      assert.equal(
        places.map(({ offset }) => offset),
        Array.from({ length: 50 }, (_, record) => n * 50 + record),
      );
    }
  }));

test('with too few replicas acks=all is rejected before the append', () =>
  withCluster({ brokers: 2, topicConfig: { 'min.insync.replicas': 3 } }, async (cluster) => {
    const rejected = cluster.producer({ acks: 'all' });
    for (let n = 0; n < 3; n++) {
      const error = await assertRejected(rejected.send('t', { value: 'v' }), 'NOT_ENOUGH_REPLICAS');
      assert.is(error.retriable, true);
    }
    await assertRejected(rejected.sendBatch('t', numbered(10)), 'NOT_ENOUGH_REPLICAS');
    assert.equal(partitionOf(cluster).leo, { 1: 0, 2: 0 });

    const leaderOnly = cluster.producer({ acks: 1 });
    assert.equal(await leaderOnly.send('t', { value: 'v' }), { partition: 0, offset: 0 });
    await until('the follower has it', () =>
      Object.values(partitionOf(cluster).leo).every((leo) => leo === 1),
    );
    assert.is(partitionOf(cluster).hwm, 0, 'the HWM advanced with too few in-sync replicas');
    assert.equal((await cluster.read('t', { partition: 0, offset: 0 })).records, []);
    const batches = cluster.metrics().reduce((sum, { counters }) => sum + counters.batchesAppended, 0);
    assert.is(batches, 1);
  }));

test('a standalone broker commits records alone', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    assert.equal(await cluster.producer().send('t', { value: 'v' }), { partition: 0, offset: 0 });
    const { hwm, leo, replicas, isr, leader } = partitionOf(cluster);
    assert.equal(
      { hwm, leo, replicas, isr, leader },
      { hwm: 1, leo: { 1: 1 }, replicas: [1], isr: [1], leader: 1 },
    );
  }));

test('acks=all waits for the followers, not for a timer', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ acks: 'all' });
    // The first send also gets a producer id.
    await takes(0, 10, producer.send('t', { value: 'v' }));
    for (let n = 0; n < 100; n++) {
      await takes(0, 1, producer.send('t', { value: 'v' }));
      // Sends meet busy and sleeping brokers, at any time between two ticks.
      if (n % 2 === 0) await sleep(n);
    }
    const [{ lagHwm }] = cluster.metrics();
    assert.ok(lagHwm.max < 1, `the HWM took ${lagHwm.max} ms`);
  }));

test('metrics count what each broker has done', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    for (let n = 0; n < 10; n++) await producer.sendBatch('t', numbered(5));
    // A follower records its lag after it has reported its progress.
    await until('the followers have recorded their lag', () =>
      cluster.metrics().every(({ broker, lagFollower }) => broker === 1 || lagFollower.count >= 10),
    );
    const metrics = cluster.metrics();
    assert.equal(
      metrics.map(({ broker }) => broker),
      [1, 2, 3],
    );
    for (const { broker, counters, lagHwm, lagFollower } of metrics) {
      const raised = Object.entries(counters).filter(([, count]) => count !== 0);
      assert.equal(raised, broker === 1 ? [['batchesAppended', 10]] : []);
      const [busy, idle] = broker === 1 ? [lagHwm, lagFollower] : [lagFollower, lagHwm];
      assert.equal(idle, { count: 0, p50: 0, p99: 0, max: 0 });
      assert.is(busy.count, 10);
      assert.ok(0 < busy.p50 && busy.p50 <= busy.p99 && busy.p99 <= busy.max);
    }
  }));

test('status shows brokers, leaders, replicas and their offsets', () =>
  withCluster({ partitions: 3, replicationFactor: 2 }, async (cluster) => {
    const { quorum, brokers, topics } = cluster.status();
    assert.equal(quorum.voters, [1, 2, 3]);
    assert.ok(quorum.voters.includes(quorum.leaderId as number));
    const { offset: metadataOffset } = quorum;
    // Brokers learn the metadata offset after the change itself.
    await until('all brokers have the latest metadata', () =>
      cluster.status().brokers.every((broker) => broker.metadataOffset === metadataOffset),
    );
    assert.equal(
      brokers.map((broker) => ({ ...broker, metadataOffset })),
      [1, 2, 3].map((id) => ({ id, state: 'running', endpoint: null, rack: null, metadataOffset })),
    );
    assert.equal(
      topics.map(({ name }) => name),
      ['t'],
    );
    assert.equal(new Set(topics[0].partitions.map(({ leader }) => leader)).size, 3);
    for (const [n, partition] of topics[0].partitions.entries()) {
      assert.is(partition.id, n);
      assert.is(partition.epoch, 0);
      assert.is(partition.hwm, 0);
      assert.is(partition.replicas.length, 2);
      assert.equal(partition.isr, partition.replicas);
      assert.is(partition.leader, partition.replicas[0]);
      assert.equal(Object.keys(partition.leo).map(Number).sort(), [...partition.replicas].sort());
    }
  }));

test('producing does not write to the metadata log', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    const { offset } = cluster.status().quorum;
    for (const acks of [0, 1, 'all'] as const) {
      const producer = cluster.producer({ acks });
      await producer.sendBatch('t', numbered(500, 100));
      await producer.close();
    }
    // One entry may reserve a block of producer ids, which lasts for a thousand producers.
    assert.ok(cluster.status().quorum.offset - offset <= 1);
  }));

test('with many batches in flight every record is acknowledged with its own offset', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ batchBytes: 2_000 });
    const sent = await Promise.all(
      Array.from({ length: 200 }, async (_, n) => {
        const places = await producer.sendBatch('t', numbered(1 + (n % 7), 100, n * 10));
        return places.map(({ offset }, record) => [offset, `${n * 10 + record}`] as const);
      }),
    );
    const values = await valuesOf(cluster);
    for (const [offset, value] of sent.flat()) assert.is(values[offset]?.replace(/\.+$/, ''), value);
    assert.is(values.length, sent.flat().length);
  }));

test('sends beyond a small buffer wait, and all records arrive in order', () =>
  withCluster({}, async (cluster, { host }) => {
    const producer = cluster.producer({ bufferBytes: 20_000, batchBytes: 4_000 });
    const sends: Promise<RecordMetadata>[] = [];
    let most = 0;
    for (const record of numbered(500, 500)) {
      sends.push(producer.send('t', record));
      most = Math.max(most, producer.bufferedBytes);
    }
    const unwatch = host.onPoll(() => {
      most = Math.max(most, producer.bufferedBytes);
    });
    const places = await Promise.all(sends);
    unwatch();
    assert.equal(
      places.map(({ offset }) => offset),
      places.map((_, n) => n),
    );
    assert.ok(most > 15_000 && most < 20_000 + 600, `${most} bytes were buffered`);
    assert.is(producer.bufferedBytes, 0);
    await assertReplicated(cluster, 500);
  }));

test('a send fails when the buffer is full for maxBlockMs, or when no response comes in time', () =>
  withCluster(
    { brokers: 1, deliveryTimeoutMs: 2_000, config: { 'broker.session.timeout.ms': 60_000 } },
    async (cluster) => {
      const producer = cluster.producer({ bufferBytes: 1_000, batchBytes: 500, maxBlockMs: 200 });
      await producer.send('t', { value: 'v' });
      await cluster.faults.pause(1);
      const sends = numbered(20, 200).map((record) => outcomeOf(producer.send('t', record)));
      const [outcomes] = await Promise.all([
        timesOut(2_000, Promise.all(sends)),
        timesOut(200, Promise.race(sends)),
      ]);
      await cluster.faults.resume(1);
      const late = outcomes.filter(rejection('BUFFER_EXHAUSTED'));
      const pending = outcomes.filter(rejection('REQUEST_TIMED_OUT'));
      assert.equal([late.length > 10, pending.length > 0, late.length + pending.length], [true, true, 20]);
      const written = 1 + pending.length;
      assert.is(producer.bufferedBytes, 0);
      // Unacknowledged records were written all the same. Those that did not fit into the buffer were not.
      await until('the broker has caught up', () => partitionOf(cluster).hwm === written);
      assert.equal(await producer.send('t', { value: 'w' }), { partition: 0, offset: written });
    },
  ));

test.run();
