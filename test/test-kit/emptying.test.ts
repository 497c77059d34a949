// time limit: 180 s
// Consumers stay connected during reset(). test/interop/test-kit.ts does the same for other languages.
// real threads

import { Consumer, stringDeserializers } from '@platformatic/kafka';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { startKafka, type TestKafka } from '../../src/test-kit/index.ts';
import { LONG_SESSION, until } from '../threads/fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';

const PATIENT = { timeoutMs: 30_000 };

let kafka: TestKafka;
test.before(async () => {
  kafka = await startKafka({ topics: { orders: 2 }, config: LONG_SESSION });
});
test.after(() => kafka.close());

/** Starts a consumer of a group with the client's name. Resolves to a function that closes it. */
type Listen = (group: string, topics: string[], found: string[]) => Promise<() => Promise<unknown>>;

const clients: Record<string, Listen> = {
  async kafkajs(groupId, topics, found) {
    const client = newKafka(kafka.brokers);
    const consumer = client.consumer({ groupId, maxWaitTimeInMs: 100 });
    await consumer.connect();
    await consumer.subscribe({ topics, fromBeginning: true });
    await consumer.run({ eachMessage: async ({ message }) => void found.push(String(message.value)) });
    return () => consumer.disconnect();
  },
  async platformatic(groupId, topics, found) {
    const options = { clientId: 'test', bootstrapBrokers: kafka.brokers, timeout: 30_000 };
    const consumer = new Consumer({ ...options, groupId, deserializers: stringDeserializers });
    const stream = await consumer.consume({ topics, mode: 'earliest', autocommit: false });
    stream.on('data', ({ value }) => found.push(value)).on('error', (error) => found.push(error.message));
    return async () => consumer.close(true);
  },
  async tcp(group, topics, found) {
    const client = await connect({ brokers: kafka.brokers });
    const running = client.consumer({ group, topics }).run(({ value }) => found.push(String(value)));
    return () => Promise.all([client.close(), running]);
  },
  async embedded(group, topics, found) {
    const consumer = kafka.cluster.consumer({ group, topics });
    const running = consumer.run(({ value }) => found.push(String(value)));
    return () => Promise.all([consumer.close(), running]);
  },
};

const valuesOf = async (topic: string): Promise<string[]> =>
  (await kafka.records(topic)).map(({ value }) => String(value));

test('the consumers of all clients get what follows a reset(), also in a topic that was created on first use', async () => {
  const producer = kafka.cluster.producer();
  const send = async (round: number): Promise<string[]> => {
    for (const partition of [0, 1])
      await producer.send('orders', { partition, value: `${round} ${partition}` });
    await producer.send('used', { value: `${round} used` });
    return [`${round} 0`, `${round} 1`, `${round} used`];
  };
  let sent = await send(0);
  const consumers = await Promise.all(
    Object.entries(clients).map(async ([name, listen]) => {
      const found: string[] = [];
      return { name, found, close: await listen(name, ['orders', 'used'], found) };
    }),
  );
  try {
    for (let round = 1; round <= 3; round++) {
      assert.equal([...(await valuesOf('orders')), ...(await valuesOf('used'))], sent);
      for (const { name, found } of consumers) {
        await until(`${name} has the records`, () => found.length >= sent.length);
        assert.equal([name, ...found.splice(0).sort()], [name, ...sent]);
      }
      await kafka.reset();
      sent = await send(round);
    }
  } finally {
    await Promise.all(consumers.map(({ close }) => close()));
  }
});

test('a consumer that is behind during reset() skips the old records, and none of the new ones', async () => {
  const producer = kafka.cluster.producer();
  await kafka.cluster.admin.createTopic('paused');
  const client = newKafka(kafka.brokers);
  const consumer = client.consumer({ groupId: 'behind', maxWaitTimeInMs: 100 });
  const found: string[] = [];
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  await kafka.cluster.admin.resetOffsets('behind', { topics: 'paused', to: 'earliest' });
  await consumer.connect();
  try {
    // Without fromBeginning, an offset that is out of range would send it to the end.
    await consumer.subscribe({ topic: 'paused' });
    await consumer.run({
      async eachMessage({ message }) {
        found.push(String(message.value));
        await released;
      },
    });
    await producer.send('paused', { value: 'first' });
    await until('the handler is busy', () => found.length === 1);
    await producer.send('paused', { value: 'old' });
    await kafka.reset();
    await producer.send('paused', { value: 'new' });
    release();
    await kafka.waitForGroup('behind', PATIENT);
    assert.equal(found, ['first', 'new']);
    const { records } = await kafka.cluster.read('paused', { partition: 0, offset: 0 });
    assert.equal(String(records[0].value), 'new', 'readers in this process skip them too');
  } finally {
    release();
    await consumer.disconnect();
  }
});

for (const transport of ['in the process', 'over TCP'])
  test(`${transport}, a reader that is behind during reset() advances to the end of the empty topic, and warns only of other deletions`, async () => {
    const topic = transport.replaceAll(' ', '-');
    const remote = await connect({ brokers: kafka.brokers });
    const client = transport === 'over TCP' ? remote : kafka.cluster;
    const producer = kafka.cluster.producer();
    await producer.send(topic, { value: 'first' });
    const consumer = client.consumer({ group: topic, topics: topic, maxBytes: 1_024 });
    const warnings: string[] = [];
    consumer.on('warning', ({ code }) => warnings.push(code));
    const running = consumer.run(() => undefined);
    try {
      await kafka.waitForGroup(topic, PATIENT);
      consumer.pause();
      for (let n = 0; n < 9; n++) await producer.send(topic, { value: Buffer.alloc(1_000) });
      await kafka.reset();
      let result: unknown;
      const keep = (outcome: unknown): void => {
        result = outcome;
      };
      client.read(topic, { partition: 0, offset: 0 }).then(keep, keep);
      await until('the read has ended', () => result !== undefined);
      assert.equal(result, { records: [], nextOffset: 10, hwm: 10 });
      consumer.resume();
      await until('the consumer is at the end', () => consumer.lag[0].offset === 10);
      assert.equal(warnings, []);
      consumer.pause();
      for (let n = 0; n < 9; n++) await producer.send(topic, { value: Buffer.alloc(1_000) });
      await kafka.cluster.admin.deleteRecords(topic, { 0: 18 });
      consumer.resume();
      await until('the consumer is at the new end', () => consumer.lag[0].offset === 19);
      assert.equal(warnings, ['OFFSET_OUT_OF_RANGE']);
    } finally {
      await Promise.all([consumer.close(), running, remote.close()]);
    }
  });

test('reset() deletes a topic although a connection has read an earlier one of that name', async () => {
  const { admin } = kafka.cluster;
  const client = await connect({ brokers: kafka.brokers });
  try {
    for (const topic of ['earlier', 'read']) {
      await admin.createTopic(topic);
      await client.read(topic, { partition: 0, offset: 0 });
    }
    await admin.deleteTopic('earlier');
    await admin.createTopic('earlier');
    await kafka.reset();
    const topics = await admin.listTopics();
    assert.equal([topics.includes('earlier'), topics.includes('read')], [false, true]);
  } finally {
    await client.close();
  }
});

test.run();
