// time limit: 120 s
// real threads

import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import type { Kafka } from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { startKafka, type TestKafka } from '../../src/test-kit/index.ts';
import { LONG_SESSION, until } from '../threads/fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';

const root = fileURLToPath(new URL('../../../', import.meta.url));

async function withKafka(
  options: Parameters<typeof startKafka>[0],
  use: (kafka: TestKafka) => Promise<void>,
): Promise<void> {
  const kafka = await startKafka({ ...options, config: LONG_SESSION });
  try {
    await use(kafka);
  } finally {
    await kafka.close();
  }
}

function clientOf({ brokers }: TestKafka): Kafka {
  return newKafka(brokers, { retry: { initialRetryTime: 20 } });
}

/** Reads until so many records of `topic` have come, and commits them. */
async function consume(kafka: TestKafka, groupId: string, topic: string, count: number): Promise<string[]> {
  const consumer = clientOf(kafka).consumer({ groupId, maxWaitTimeInMs: 50 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  const found: string[] = [];
  await new Promise<void>((resolve, reject) => {
    const eachMessage = async ({ message }: { message: { value: Buffer | null } }): Promise<void> => {
      found.push(String(message.value));
      if (found.length === count) resolve();
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  return found;
}

test('clients write and read in the topics of the start and in new ones, and a test sees all records', () =>
  withKafka({ topics: { orders: 3, invoices: { partitions: 2 } } }, async (kafka) => {
    assert.is(kafka.brokers.length, 3);
    assert.is(kafka.bootstrap, kafka.brokers.join(','));
    assert.is((await kafka.cluster.admin.describeTopicConfig('orders'))['min.insync.replicas'].value, 1);
    assert.is((await kafka.cluster.admin.describeTopicConfig('orders'))['retention.ms'].value, -1);
    const { topics } = kafka.cluster.status();
    assert.equal(
      topics.map(({ name, partitions }) => [name, partitions.length, partitions[0].replicas.length]).sort(),
      [
        ['invoices', 2, 3],
        ['orders', 3, 3],
      ],
    );
    const producer = clientOf(kafka).producer();
    await producer.connect();
    const messages = Array.from({ length: 300 }, (_, n) => ({ value: `${n}`, partition: n % 3 }));
    await producer.send({ topic: 'orders', messages });
    await producer.send({ topic: 'new', messages: [{ value: 'v' }] });
    await producer.disconnect();

    const records = await kafka.records('orders');
    assert.equal(
      records.map(({ partition, offset, value }) => [partition, offset, String(value)]),
      Array.from({ length: 300 }, (_, n) => {
        const [partition, offset] = [Math.floor(n / 100), n % 100];
        return [partition, offset, `${offset * 3 + partition}`];
      }),
    );
    assert.equal(await consume(kafka, 'g', 'new', 1), ['v']);
    assert.equal(await kafka.records('unused'), []);
  }));

test('records are complete when they exceed the default retention of a cluster in memory', () =>
  withKafka({ topics: { large: 1 }, brokers: 1, durability: 'memory' }, async (kafka) => {
    const value = Buffer.alloc(500_000);
    await kafka.cluster.producer().sendBatch('large', Array(200).fill({ value }));
    assert.is((await kafka.records('large')).length, 200);
  }));

for (const ids of [[1], [1, 2, 3]])
  test(`records and committed offsets survive an outage of all of ${ids.length} brokers`, () =>
    withKafka({ topics: { orders: 1 }, brokers: ids.length }, async (kafka) => {
      const producer = kafka.cluster.producer();
      await producer.send('orders', { value: 'before' });
      assert.equal(await consume(kafka, 'g', 'orders', 1), ['before']);
      for (const id of ids) await kafka.faults.kill(id);
      for (const id of ids) await kafka.faults.restart(id);
      await producer.send('orders', { value: 'after' });
      assert.equal(await consume(kafka, 'g', 'orders', 1), ['after']);
      assert.is((await kafka.records('orders')).length, 2);
    }));

test('after reset() the cluster is as after the start, though brokers had failed and clients stay', () =>
  withKafka({ topics: { orders: 2 } }, async (kafka) => {
    const { cluster, faults } = kafka;
    const producer = clientOf(kafka).producer();
    await producer.connect();
    await producer.send({ topic: 'orders', messages: [{ value: 'old' }] });
    await producer.send({ topic: 'other', messages: [{ value: 'old' }] });
    assert.equal(await consume(kafka, 'g', 'orders', 1), ['old']);
    await faults.disk(3, 'full');
    await faults.kill(kafka.leaderOf('orders', 1));

    await kafka.reset();
    const { brokers, topics } = cluster.status();
    assert.equal(
      brokers.map(({ state }) => state),
      ['running', 'running', 'running'],
    );
    assert.equal(
      topics
        .filter(({ name }) => !name.startsWith('__'))
        .map(({ name, partitions }) => [name, ...partitions.map(({ isr }) => isr.length)]),
      [['orders', 3, 3]],
    );
    assert.equal(await kafka.records('orders'), []);
    assert.equal(await cluster.admin.listGroups(), []);

    await producer.send({ topic: 'orders', messages: [{ value: 'new' }] });
    await producer.disconnect();
    assert.equal(
      (await kafka.records('orders')).map(({ offset, value }) => [offset, String(value)]),
      [[0, 'new']],
    );
    // The group has forgotten its offsets.
    assert.equal(await consume(kafka, 'g', 'orders', 1), ['new']);
  }));

test('the consumers of a group get what follows a reset() from the same leaders, without joining again, and nothing twice', () =>
  withKafka({ topics: { orders: 3 } }, async (kafka) => {
    const found: string[] = [];
    let joins = 0;
    const consumers = await Promise.all(
      [1, 2].map(async () => {
        const consumer = clientOf(kafka).consumer({ groupId: 'g' });
        consumer.on('consumer.group_join', () => joins++);
        await consumer.connect();
        await consumer.subscribe({ topic: 'orders', fromBeginning: true });
        await consumer.run({ eachMessage: async ({ message }) => void found.push(String(message.value)) });
        return consumer;
      }),
    );
    const producer = kafka.cluster.producer();
    const leaders = () => [0, 1, 2].map((partition) => kafka.leaderOf('orders', partition));
    const before = leaders();
    const values = Array.from({ length: 12 }, (_, n) => `${n}`);
    for (let round = 0; round < 4; round++) {
      // More than before, so that the old offsets are within the new topic.
      const sent = values.slice(0, 3 * (round + 1));
      await producer.sendBatch(
        'orders',
        sent.map((value, n) => ({ value, partition: n % 3 })),
      );
      await until('all have come', () => found.length >= sent.length);
      // Either would cost kafkajs 5 seconds. test/sim/scenarios/test-kit.test.ts measures the time.
      if (round === 0) joins = 0;
      assert.equal([joins, leaders()], [0, before]);
      assert.equal(found.splice(0).sort(), [...sent].sort());
      await kafka.reset();
    }
    await Promise.all(consumers.map((consumer) => consumer.disconnect()));
  }));

test('a client of another process sends what follows a reset() to the new topic', () =>
  withKafka({ topics: { orders: 3 } }, async (kafka) => {
    const client = await connect({ brokers: kafka.brokers });
    const consumer = client.consumer({ group: 'g', topics: 'orders' });
    const values: string[] = [];
    const running = consumer.run(({ value }) => values.push(String(value)));
    const producer = client.producer();
    for (const value of ['first', 'second', 'third']) {
      await producer.send('orders', { value });
      // The consumer detects the new topics too, while the next record is on its way.
      await until('it has come', () => values.at(-1) === value);
      await kafka.reset();
    }
    assert.equal(values, ['first', 'second', 'third']);
    await client.close();
    await running;
  }));

test('a consumer disconnects at once, however long it wants to wait for records', () =>
  // For a broker that leads none of its partitions a consumer of kafkajs waits by itself.
  withKafka({ topics: { orders: 1 }, brokers: 1 }, async (kafka) => {
    const consumer = clientOf(kafka).consumer({ groupId: 'g', maxWaitTimeInMs: 600_000 });
    const fetching = new Promise((resolve) => consumer.on('consumer.fetch_start', resolve));
    await consumer.connect();
    await consumer.subscribe({ topic: 'orders' });
    await consumer.run({ eachMessage: async () => {} });
    await fetching;
    let isDisconnected = false;
    const ending = consumer.disconnect().then(() => {
      isDisconnected = true;
    });
    await until('it has disconnected', () => isDisconnected);
    await ending;
  }));

test('wrong options are rejected, and no broker stays', async () => {
  for (const [options, code] of [
    [{ topic: {} }, 'INVALID_ARGUMENT'],
    [{ topics: ['orders'] }, 'INVALID_ARGUMENT'],
    [{ topics: { orders: 0 } }, 'INVALID_ARGUMENT'],
    [{ topics: { 'a b': 1 } }, 'INVALID_TOPIC_EXCEPTION'],
  ] as const) {
    const error = await startKafka(options as object).then(
      () => undefined,
      (reason) => reason,
    );
    assert.is(error?.code, code);
  }
});

test('a CommonJS program gets it with require(), and ends by itself when it forgets to close it', async () => {
  const program = `
    const { startKafka } = require('tidemark/test');
    startKafka({ topics: { orders: 1 } }).then(({ brokers }) => console.log(brokers.length));`;
  const options = { cwd: root, timeout: 30_000 };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, ['-e', program], options);
  assert.is(stdout, '3\n');
  assert.is(stderr, '');
});

test('the process does not exit in the middle of a close() that has given up on a commit', async () => {
  const program = `
    import { startKafka } from 'tidemark/test';
    const kafka = await startKafka({ brokers: 1, config: ${JSON.stringify(LONG_SESSION)} });
    await kafka.cluster.producer().send('t', { value: 'v' });
    const consumer = kafka.cluster.consumer({ group: 'g', topics: 't', commitEveryMs: 600_000 });
    consumer.on('warning', () => {});
    await new Promise((resolve) => consumer.run(resolve).catch(() => {}));
    await kafka.faults.kill(1);
    await kafka.close();
    console.log('closed');`;
  const options = { cwd: root, timeout: 60_000 };
  const output = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], options);
  assert.equal([output.stdout, output.stderr], ['closed\n', '']);
});

test.run();
