// kafkajs, a client that knows nothing of Tidemark, with its default settings.
// also in npm test: it covers sockets and a real Kafka client
import type { Consumer, Kafka, KafkaMessage, Producer } from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Cluster, connect } from '../../src/index.ts';
import { valuesOf } from '../cluster/helpers.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { assertReplicated, until, withCluster } from './fixtures.ts';

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1';

function withKafka(run: (kafka: Kafka, cluster: Cluster) => Promise<void>): Promise<void> {
  return withCluster({ brokers: 1, listen: { port: 0 } }, (cluster) =>
    run(newKafka(cluster.addresses), cluster),
  );
}

async function connected<T extends Producer | Consumer>(client: T): Promise<T> {
  await client.connect();
  return client;
}

/** Reads in a group until there are so many messages. Their offsets are committed then. */
async function consume(kafka: Kafka, groupId: string, count: number): Promise<KafkaMessage[]> {
  const found: KafkaMessage[] = [];
  const consumer = await connected(kafka.consumer({ groupId, maxWaitTimeInMs: 100 }));
  await consumer.subscribe({ topic: 't', fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => void found.push(message) });
  await until(`${count} messages have arrived`, () => found.length >= count);
  await consumer.disconnect();
  return found;
}

test('what it sends is read in this process, and the other way round', () =>
  withKafka(async (kafka, cluster) => {
    const producer = await connected(kafka.producer());
    const [sent] = await producer.send({
      topic: 't',
      messages: [{ key: 'k', value: 'a', headers: { h: '1' } }],
    });
    assert.is(sent.baseOffset, '0');
    await cluster.producer().send('t', { key: 'k', value: 'b', headers: { h: '2' } });
    assert.equal(await valuesOf(cluster), ['a', 'b']);
    const found = await consume(kafka, 'g', 2);
    assert.equal(
      found.map(({ key, value, headers }) => [String(key), String(value), String(headers?.h)]),
      [
        ['k', 'a', '1'],
        ['k', 'b', '2'],
      ],
    );
    await producer.disconnect();
  }));

test('its consumers and those in this process take turns in one group', () =>
  withKafka(async (kafka, cluster) => {
    const send = (value: string) => cluster.producer().send('t', { value });
    await send('a');
    assert.equal(
      (await consume(kafka, 'shared', 1)).map(({ value }) => String(value)),
      ['a'],
    );
    await send('b');
    const consumer = cluster.consumer({ group: 'shared', topics: 't' });
    const found: string[] = [];
    const running = consumer.run(({ value }) => void found.push(String(value)));
    await until('it has arrived', () => found.length > 0);
    await consumer.close();
    await running;
    assert.equal(found, ['b']);
    await send('c');
    assert.equal(
      (await consume(kafka, 'shared', 1)).map(({ value }) => String(value)),
      ['c'],
    );
  }));

test('the metadata of committed offsets is given back', () =>
  withKafka(async (kafka, cluster) => {
    await cluster.producer().send('t', { value: 'a' });
    const consumer = await connected(kafka.consumer({ groupId: 'g', maxWaitTimeInMs: 100 }));
    const offsets = [{ topic: 't', partition: 0, offset: '1', metadata: 'mine, and no partition 7' }];
    await consumer.subscribe({ topic: 't' });
    await consumer.run({ autoCommit: false, eachMessage: async () => undefined });
    await until('it is in the group', () =>
      consumer.commitOffsets(offsets).then(
        () => true,
        () => false,
      ),
    );
    await consumer.disconnect();
    const admin = kafka.admin();
    await admin.connect();
    const [{ partitions }] = await admin.fetchOffsets({ groupId: 'g', topics: ['t'] });
    assert.is(partitions[0].offset, '1');
    assert.is(partitions[0].metadata, offsets[0].metadata);
    await admin.disconnect();
  }));

test('the offsets of a deleted topic do not count for a new one of its name', () =>
  withKafka(async (kafka, cluster) => {
    await cluster.producer().sendBatch('t', [{ value: 'a' }, { value: 'b' }]);
    assert.is((await consume(kafka, 'g', 2)).length, 2);
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t', { partitions: 1 });
    await cluster.producer().sendBatch('t', [{ value: 'c' }, { value: 'd' }, { value: 'e' }]);
    const values = (await consume(kafka, 'g', 3)).map(({ value }) => String(value));
    assert.equal(values, ['c', 'd', 'e']);
  }));

test('offsets that a client has committed over TCP do not count in this process for a new topic of their name', () =>
  withKafka(async (_, cluster) => {
    const firstOf = async (client: Pick<Cluster, 'consumer'>): Promise<unknown> => {
      await using consumer = client.consumer({ group: 'g', topics: 't' });
      for await (const { value } of consumer) if (String(value) !== 'old') return String(value);
      return undefined;
    };
    await cluster.producer().sendBatch('t', [{ value: 'old' }, { value: 'last' }]);
    await using remote = await connect({ brokers: cluster.addresses });
    await firstOf(remote);
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t', { partitions: 1 });
    await cluster.producer().sendBatch('t', [{ value: 'a' }, { value: 'b' }, { value: 'c' }]);
    assert.is(await firstOf(cluster), 'a');
  }));

test('a record without a timestamp is found by its time on every replica, even beside an old record', () =>
  withCluster({ brokers: 3, listen: { port: 0 } }, async (cluster) => {
    const producer = await connected(newKafka(cluster.addresses).producer());
    // KafkaJS puts only the explicit timestamp into the batch's header, which retention and searches rely on.
    await producer.send({ topic: 't', messages: [{ value: 'old', timestamp: '1000' }, { value: 'fresh' }] });
    await producer.disconnect();
    await assertReplicated(cluster, 2);
    for (const broker of [1, 2, 3]) {
      const { records } = await cluster.read('t', { partition: 0, timestamp: 2_000, broker });
      assert.equal(
        records.map(({ value }) => String(value)),
        ['fresh'],
      );
    }
  }));

test.run();
