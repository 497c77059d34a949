// Clients that connect to a cluster from another thread.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ChannelWriter, wakeSleeper } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import type { ThreadAttachment } from '../../../src/cluster/calls.ts';
import { attach } from '../../../src/cluster/client/thread-client.ts';
import { BROKER_SESSION_MS } from '../../../src/engine/common/limits.ts';
import { OFFSETS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { Platform } from '../../../src/engine/platform/ports.ts';
import { ArenaView } from '../../../src/engine/shared/arena.ts';
import { channelsOf } from '../../../src/engine/shared/client-frames.ts';
import { numbered, partitionOf, text } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf, rejection } from '../../engine/client/error-assertions.ts';
import { GROUP, texts } from '../../threads/consumer-fixtures.ts';
import { allInSync, connect, nowMs, takes, until, withCluster } from './fixtures.ts';

test('clients connect and close, again and again', () =>
  withCluster({ brokers: 2 }, async (cluster) => {
    for (let n = 0; n < 12; n++) {
      const client = await connect(cluster.handle);
      const producer = client.producer();
      assert.equal(await producer.send('t', { value: `${n}` }), { partition: 0, offset: n });
      const { records } = await client.read('t', { partition: 0, offset: n, waitMs: 1_000 });
      assert.is(text(records[0].value), `${n}`);
      await client.close();
      await client.close();
      await assertRejected(producer.send('t', { value: 'late' }), 'CLOSED');
      await assertRejected(client.read('t', { partition: 0, offset: 0 }), 'CLOSED');
    }
  }));

test("a client gets the same errors as the cluster's own thread", () =>
  withCluster({ brokers: 2, config: { 'auto.create.topics.enable': false } }, async (cluster) => {
    const client = await connect(cluster.handle);
    await assertRejected(client.admin.createTopic('t'), 'TOPIC_ALREADY_EXISTS');
    await assertRejected(client.admin.createTopic('a b'), 'INVALID_TOPIC_EXCEPTION');
    await assertRejected(
      client.admin.createTopic('u', { replicationFactor: 3 }),
      'INVALID_REPLICATION_FACTOR',
    );
    await assertRejected(client.producer().send('nope', { value: 'v' }), 'UNKNOWN_TOPIC_OR_PARTITION');
    await assertRejected(client.read('nope', { partition: 0, offset: 0 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.equal(await client.status(), cluster.status());
    await client.close();
  }));

test('requests that need a hanging broker wait only until its session ends', () =>
  withCluster({ partitions: 3, replicationFactor: 1 }, async (cluster) => {
    const hanging = 2;
    await cluster.faults.pause(hanging);
    const created = outcomeOf(cluster.admin.createTopic('u', { replicationFactor: 2 }));
    const changed = outcomeOf(cluster.admin.alterTopicConfig('t', { set: { 'retention.ms': 1_000_000 } }));
    const client = await takes(0, BROKER_SESSION_MS + 500, connect(cluster.handle));
    // The topic may be created on the two other brokers, if the session ends first.
    const rejected = await created;
    const isRejected = rejection('BROKER_FAILED')(rejected);
    assert.ok(isRejected || rejected === undefined, `${rejected}`);
    assert.is(await changed, undefined);
    // Some records for each partition. The hanging broker has one of the partitions.
    const sent = client.producer().sendBatch(
      't',
      numbered(60).map(({ value }) => ({ key: value as string, value })),
    );
    await cluster.faults.resume(hanging);
    assert.is(new Set((await sent).map(({ partition }) => partition)).size, 3);
    await until('all brokers run', () => cluster.status().brokers.every(({ state }) => state === 'running'));
    await cluster.admin.createTopic('v', { replicationFactor: 3 });
    await client.close();
  }));

test('a connected thread does not receive the shared memory again when others connect', () =>
  withCluster({}, async (cluster, { host }) => {
    const platform = host.platformOf(host.newClientThread('client'));
    let memories = 0;
    const openChannel: Platform['openChannel'] = (name, onMessage) =>
      platform.openChannel(name, (message) => {
        const { responses = [] } = message as { responses?: { value?: Partial<ThreadAttachment> }[] };
        memories += responses.filter(({ value }) => value?.memory !== undefined).length;
        onMessage(message);
      });
    const client = await attach(cluster.handle, undefined, { ...platform, openChannel });
    await Promise.all([connect(cluster.handle), connect(cluster.handle)]);
    await client.close();
    assert.is(memories, 1);
  }));

test('a broker survives garbage from a client, which can still use the other brokers', () =>
  withCluster({}, async (cluster, { host }) => {
    const platform = host.platformOf(host.newClientThread('client'));
    let attached: ThreadAttachment | undefined;
    // The response to the client's first request has the addresses of its links.
    const openChannel: Platform['openChannel'] = (name, onMessage) =>
      platform.openChannel(name, (message) => {
        attached ??= (message as { responses?: { value: ThreadAttachment }[] }).responses?.[0].value;
        onMessage(message);
      });
    const client = await attach(cluster.handle, undefined, { ...platform, openChannel });
    const { memory, attachment } = attached as ThreadAttachment;
    const { leader } = partitionOf(cluster);
    const endpoint = attachment.endpoints.find(({ broker }) => broker === leader);
    const { addresses } = endpoint as NonNullable<typeof endpoint>;
    const { request } = channelsOf(addresses);
    const { int32, buffer } = new ArenaView(memory);
    const pending = client.producer({ deliveryTimeoutMs: 1_500 });
    const requests = new ChannelWriter(buffer, request, addresses.requestCapacity);
    requests.reserve(64, 99);
    requests.commit();
    requests.publish();
    wakeSleeper(int32, addresses.brokerBell / 4);
    const counted = (): number =>
      cluster.metrics().find(({ broker }) => broker === leader)?.counters.corruptRequests ?? 0;
    await until('the garbage is counted', () => counted() === 1);
    await assertRejected(pending.send('t', { value: 'v' }), 'BROKER_FAILED', /partition 0 of 't'/);
    await cluster.producer().send('t', { value: 'v' });
    const other = cluster.status().brokers.find(({ id }) => id !== leader)?.id as number;
    await cluster.admin.createTopic('u', { partitions: 3, replicationFactor: 3 });
    const partition = cluster.status().topics[1].partitions.findIndex((each) => each.leader === other);
    const { hwm } = await client.read('u', { partition, offset: 0 });
    assert.is(hwm, 0);
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['running', 'running', 'running'],
    );
    await client.close();
  }));

test('a partition that another client has just added can be read', () =>
  withCluster({}, async (cluster) => {
    const client = await connect(cluster.handle);
    await client.read('t', { partition: 0, offset: 0 });
    await cluster.admin.createPartitions('t', 2);
    await cluster.producer().send('t', { partition: 1, value: 'v' });
    assert.is((await client.read('t', { partition: 1, offset: 0 })).records.length, 1);
  }));

test('a broker that hangs holds up producers and groups only until its session ends', () =>
  withCluster({ config: { 'offsets.topic.num.partitions': 1 } }, async (cluster) => {
    const client = await connect(cluster.handle);
    const producer = client.producer();
    const consumer = client.consumer(GROUP);
    const seen: (string | null)[] = [];
    const lost: unknown[] = [];
    consumer.on('lost', (partitions) => lost.push(partitions));
    const running = consumer.run(({ value }) => seen.push(text(value)));
    await producer.send('t', { value: '0' });
    await until('the first record was processed', () => seen.length === 1);
    for (const [n, topic] of ['t', OFFSETS_TOPIC].entries()) {
      await allInSync(cluster, topic);
      const { leader } = partitionOf(cluster, 0, topic);
      await cluster.faults.pause(leader);
      const pausedAtMs = nowMs();
      await producer.send('t', { value: `${n + 1}` });
      await until('the next record was processed', () => seen.length === n + 2);
      await consumer.commit();
      assert.ok(nowMs() - pausedAtMs < BROKER_SESSION_MS + 500, `${nowMs() - pausedAtMs} ms`);
      await cluster.faults.resume(leader);
    }
    assert.equal([seen, lost], [texts(3), []]);
    await consumer.close();
    await running;
  }));

test('a connected consumer finds the topics that match its pattern', () =>
  withCluster({}, async (cluster) => {
    for (const topic of ['t', 'logs-a']) await cluster.producer().send(topic, { value: topic });
    const consumer = (await connect(cluster.handle)).consumer({ topics: [/^logs-/] });
    for await (const { value } of consumer) {
      assert.is(text(value), 'logs-a');
      break;
    }
  }));

test.run();
