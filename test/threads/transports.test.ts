// What differs for a client over TCP: it learns of changes late, and its connections break or go silent.
// The checks of ../everywhere/ cover the rest of its API.
// time limit: 180 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { OFFSETS_TOPIC } from '../../src/engine/core/coordinator-partition.ts';
import { type Client, type Cluster, type Consumer, connect } from '../../src/index.ts';
import { numbered, partitionOf, text, valuesOf } from '../cluster/helpers.ts';
import { eventually } from '../cluster/processes/process-fixtures.ts';
import { assertRejected, outcomeOf, rejection } from '../engine/client/error-assertions.ts';
import { runExample } from '../tools/examples.ts';
import { GROUP, take, texts } from './consumer-fixtures.ts';
import { allInSync, type FixtureOptions, sleep, until, withCluster } from './fixtures.ts';

function testOverTcp(
  name: string,
  options: FixtureOptions,
  run: (client: Client, cluster: Cluster) => Promise<void>,
): void {
  test(name, () =>
    withCluster({ ...options, listen: { port: 0 } }, async (cluster) => {
      const client = await connect({ brokers: cluster.addresses });
      await run(client, cluster).finally(() => client.close());
    }),
  );
}

/** Fences a broker as the end of its session would. A short session would let a busy machine fence others too. */
function fence({ coordinator }: Cluster, id: number): Promise<void> {
  coordinator.brokers.get(id).handle.fence('It hangs.');
  return coordinator.lifecycle.fence(id);
}

/** Everything that the consumer gets, as it comes. */
function collect(consumer: Consumer): (string | null)[] {
  const values: (string | null)[] = [];
  void consumer.run(({ value }) => void values.push(text(value)));
  return values;
}

testOverTcp(
  'a send waits for the replicas that a new topic is still to get',
  { controllers: 1, config: { 'min.insync.replicas': 2 } },
  async (client, cluster) => {
    for (const id of [2, 3]) await cluster.stopBroker(id);
    await cluster.admin.createTopic('u');
    const sent = client.producer().send('u', { value: 'v' });
    const retried = until('the send is retried', () => cluster.metrics()[0].counters.batchesRejected > 1);
    await Promise.all([sent, retried.then(() => cluster.startBroker(2))]);
  },
);

testOverTcp(
  'a partition that another client has just added can be read',
  { brokers: 1 },
  async (client, cluster) => {
    await client.read('t', { partition: 0, offset: 0 });
    await cluster.admin.createPartitions('t', 2);
    await cluster.producer().send('t', { partition: 1, value: 'v' });
    assert.is((await client.read('t', { partition: 1, offset: 0 })).records.length, 1);
  },
);

testOverTcp(
  'no record is lost or doubled when leaders die while it is sent',
  { partitions: 3 },
  async (client, cluster) => {
    const producer = client.producer();
    const sent: Promise<unknown>[] = [];
    let next = 0;
    const timer = setInterval(() => {
      for (let n = 0; n < 20; n++) sent.push(producer.send('t', { partition: next % 3, value: `${next++}` }));
    }, 2);
    for (const partition of [0, 1]) {
      const { leader } = partitionOf(cluster, partition);
      await until('more was sent', () => next > 1_000 * (partition + 1));
      await cluster.faults.kill(leader);
      await until('another one leads', () => partitionOf(cluster, partition).leader !== leader);
      await until('even more was sent', () => next > 1_000 * (partition + 2));
      await cluster.faults.restart(leader);
    }
    clearInterval(timer);
    await Promise.all(sent);
    for (const partition of [0, 1, 2]) {
      const expected = Array.from(
        { length: Math.ceil((next - partition) / 3) },
        (_, n) => `${3 * n + partition}`,
      );
      assert.equal(await valuesOf(cluster, partition), expected);
    }
  },
);

testOverTcp(
  'producers and groups leave a broker that hangs, once it is fenced',
  { config: { 'offsets.topic.num.partitions': 1 } },
  async (client, cluster) => {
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
      const sent = producer.send('t', { value: `${n + 1}` });
      await fence(cluster, leader);
      await sent;
      await until('the next record was processed', () => seen.length === n + 2);
      await consumer.commit();
      await cluster.faults.restart(leader);
    }
    assert.equal([seen, lost], [texts(3), []]);
    await consumer.close();
    await running;
  },
);

testOverTcp('a closed client rejects every call, and what was under way', { brokers: 1 }, async (client) => {
  const producer = client.producer();
  await producer.send('t', { value: 'v' });
  const waiting = outcomeOf(client.read('t', { partition: 0, offset: 1, waitMs: 60_000 }));
  await client.close();
  const message = /client (is|was) closed/;
  assert.ok(rejection('CLOSED', message)(await waiting), `${await waiting}`);
  await assertRejected(client.read('t', { partition: 0, offset: 0 }), 'CLOSED', message);
  await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED', message);
  await assertRejected(client.admin.listTopics(), 'CLOSED', message);
  await assertRejected(client.admin.listGroups(), 'CLOSED', message);
  assert.throws(() => client.producer(), rejection('CLOSED', message));
});

for (const [when, end] of [
  ['after it has closed its client', 'await client.close();'],
  ['when its client has nothing to do', ''],
]) {
  test(`a program ends by itself ${when}`, () =>
    withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
      const program = `
        import { connect } from 'tidemark';
        const client = await connect({ brokers: ${JSON.stringify(cluster.addresses)} });
        const { offset } = await client.producer().send('t', { value: 'v' });
        const { records } = await client.read('t', { partition: 0, offset });
        ${end}
        console.log(records.length);`;
      assert.is(await runExample(program), '1\n');
    }));
}

testOverTcp(
  'an administrator changes properties, replicas and leaders',
  { partitions: 2, replicationFactor: 2 },
  async ({ admin }, cluster) => {
    await admin.alterTopicConfig('t', { set: { 'retention.ms': 5 }, remove: ['segment.bytes'] });
    assert.equal((await admin.describeTopicConfig('t'))['retention.ms'], { value: 5, source: 'topic' });
    await assertRejected(
      admin.alterTopicConfig('u', { set: { 'retention.ms': 5 } }),
      'UNKNOWN_TOPIC_OR_PARTITION',
    );
    const [first, second] = partitionOf(cluster).replicas;
    const third = 6 - first - second;
    await admin.reassign([{ topic: 't', partition: 0, replicas: [third, first] }]);
    await until(
      'the partition has moved',
      () => partitionOf(cluster).replicas.join() === `${third},${first}`,
    );
    await admin.reassign('t', { replicationFactor: 3 });
    await until('there are more replicas', () => partitionOf(cluster, 1).isr.length === 3);
    await until('all moves have ended', async () => (await admin.listReassignments()).length === 0);
    await admin.cancelReassignments();
    await admin.electLeaders({ topics: ['t'] });
    assert.is(partitionOf(cluster).leader, third);
    assert.equal(await admin.electLeaders(), []);
  },
);

testOverTcp(
  'nothing of a topic that was created again is skipped, whenever that happens',
  { brokers: 1 },
  async (client, cluster) => {
    const replace = async (n: number): Promise<void> => {
      const topic = `replaced-${n}`;
      const producer = cluster.producer();
      await cluster.admin.createTopic(topic);
      await producer.sendBatch(topic, numbered(10));
      const consumer = client.consumer({ group: `g${n}`, topics: topic, commitEveryMs: 10 });
      const values = collect(consumer);
      await until('the first are read', () => values.length === 10);
      // Each consumer is at another point of its fetches and commits.
      await sleep(n * 5);
      await cluster.admin.deleteTopic(topic);
      await cluster.admin.createTopic(topic);
      await producer.sendBatch(topic, numbered(30, 0, 10));
      await until('the last one is read', () => values.includes('39'));
      assert.is(values.length, 40);
      await consumer.close();
    };
    await Promise.all(Array.from({ length: 8 }, (_, n) => replace(n)));
  },
);

testOverTcp(
  'a new consumer reads partitions that its client has not heard of',
  { brokers: 1 },
  async (client, cluster) => {
    await client.producer().send('t', { value: 'old' });
    // The client asks for changes now, and then not for half a minute.
    const old = collect(client.consumer({ topics: 't' }));
    await until('the first consumer is idle', () => old.length === 1);
    await cluster.admin.createPartitions('t', 2);
    await cluster.producer().send('t', { value: 'new', partition: 1 });
    for (const options of [{ topics: 't' }, GROUP]) {
      const values = collect(client.consumer(options));
      await until('the new consumer has read both partitions', () => values.length === 2);
    }
  },
);

testOverTcp(
  'a commit succeeds although its topic was just deleted',
  { brokers: 1 },
  async (client, cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const consumer = client.consumer(GROUP).on('warning', () => undefined);
    await take(consumer, 3);
    await cluster.admin.deleteTopic('t');
    await consumer.commit();
    await consumer.close();
  },
);

testOverTcp('a transaction outlives the leader of its partition', {}, async (client, cluster) => {
  await client.producer({ transactionTimeoutMs: 60_000 }).transaction(async (tx) => {
    await tx.send('t', { value: 'a' });
    await cluster.faults.kill(partitionOf(cluster).leader);
    await tx.send('t', { value: 'b' });
  });
  assert.equal(await valuesOf(cluster), ['a', 'b']);
});

testOverTcp(
  'a producer that is fenced within a transaction cannot write on',
  { brokers: 1 },
  async (client, cluster) => {
    const options = { transactionalId: 'same', transactionTimeoutMs: 60_000 };
    const fenced = client.producer(options).transaction(async (tx) => {
      await tx.send('t', { value: 'lost' });
      await client.producer(options).transaction((other) => void other.send('t', { value: 'kept' }));
      await tx.send('t', { value: 'late' });
    });
    await assertRejected(fenced, 'PRODUCER_FENCED');
    assert.equal(await valuesOf(cluster), ['kept']);
  },
);

testOverTcp(
  'a transaction can be retried at once after its topic was created again with fewer partitions',
  { brokers: 1 },
  async (client, cluster) => {
    await cluster.admin.createTopic('orders', { partitions: 8 });
    const producer = client.producer();
    const run = () => producer.transaction((tx) => tx.send('orders', { key: 'order-1', value: 'a' }));
    assert.is.not((await run()).partition, 0);
    await cluster.admin.deleteTopic('orders');
    await cluster.admin.createTopic('orders');
    assert.is((await run().catch(run)).partition, 0);
  },
);

test('a partition without a leader is not mistaken for a cluster that does not respond', () =>
  withCluster({ controllers: 1, listen: { port: 0 } }, async (cluster) => {
    await cluster.admin.createTopic('lost', { assignments: [[3]] });
    await cluster.admin.resetOffsets('g', { topics: 'lost', to: 'earliest' });
    await cluster.stopBroker(3);
    // Waits for the coordinator of the group, which may have moved.
    await cluster.admin.listGroups();
    const client = await connect({ brokers: cluster.addresses, deliveryTimeoutMs: 3_000 });
    const reset = () => client.admin.resetOffsets('g', { to: 'latest' });
    // On a busy machine, the cluster may really not respond in time.
    await eventually(() => assertRejected(reset(), 'LEADER_NOT_AVAILABLE')).finally(() => client.close());
  }));

test.run();
