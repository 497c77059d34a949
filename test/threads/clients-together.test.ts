// Clients of different makers in one cluster, with their default settings.
// time limit: 120 s
import { Consumer, Producer, stringDeserializers, stringSerializers } from '@platformatic/kafka';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readMaxTimestamp } from '../../src/engine/log/batch/record-batch.ts';
import { type Cluster, connect } from '../../src/index.ts';
import { fetch } from '../../src/kafka/protocol/records.ts';
import { numbered, partitionOf, valuesOf } from '../cluster/helpers.ts';
import { ENDLESS_MS } from '../kafka/broker/long-polls.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { texts } from './consumer-fixtures.ts';
import { allInSync, until, withCluster } from './fixtures.ts';
import { ask } from './wire-client.ts';

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1';

interface AnyClient {
  write(values: readonly string[]): Promise<unknown>;
  /** Everything that the topic 't' has, once there are so many records. A group reads it. */
  read(count: number): Promise<string[]>;
  close(): Promise<unknown>;
}

const clients: Readonly<Record<string, (cluster: Cluster, idempotent?: true) => Promise<AnyClient>>> = {
  async kafkajs({ addresses }, idempotent) {
    const kafka = newKafka(addresses);
    const producer = kafka.producer(idempotent && { idempotent, maxInFlightRequests: 1 });
    await producer.connect();
    return {
      write: (values) => producer.send({ topic: 't', messages: values.map((value) => ({ value })) }),
      async read(count) {
        const found: string[] = [];
        const consumer = kafka.consumer({ groupId: 'kafkajs', maxWaitTimeInMs: 100 });
        await consumer.connect();
        await consumer.subscribe({ topic: 't', fromBeginning: true });
        await consumer.run({ eachMessage: async ({ message }) => void found.push(String(message.value)) });
        await until('all have arrived', () => found.length >= count);
        await consumer.disconnect();
        return found;
      },
      close: () => producer.disconnect(),
    };
  },
  async '@platformatic/kafka'({ addresses }, idempotent) {
    const options = { clientId: 'test', bootstrapBrokers: [...addresses] };
    const producer = new Producer({
      ...options,
      ...(idempotent && { idempotent }),
      serializers: stringSerializers,
    });
    return {
      write: (values) => producer.send({ messages: values.map((value) => ({ topic: 't', value })) }),
      async read(count) {
        const found: string[] = [];
        const consumer = new Consumer({
          ...options,
          groupId: 'platformatic',
          deserializers: stringDeserializers,
        });
        const stream = await consumer.consume({ topics: ['t'], mode: 'committed', fallbackMode: 'earliest' });
        stream.on('data', ({ value }) => found.push(value));
        await until('all have arrived', () => found.length >= count);
        await consumer.close(true);
        return found;
      },
      close: () => producer.close(),
    };
  },
  async tidemark({ addresses }) {
    const client = await connect({ brokers: addresses });
    const producer = client.producer();
    return {
      write: (values) =>
        producer.sendBatch(
          't',
          values.map((value) => ({ value })),
        ),
      async read(count) {
        const found: string[] = [];
        const consumer = client.consumer({ group: 'tidemark', topics: 't' });
        const running = consumer.run(({ value }) => void found.push(String(value)));
        await until('all have arrived', () => found.length >= count);
        await consumer.close();
        await running;
        return found;
      },
      close: () => client.close(),
    };
  },
};

test('each client reads what all of them have written, in the same order', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const all = await Promise.all(Object.values(clients).map((connectTo) => connectTo(cluster)));
    const expected: string[] = [];
    for (const writer of [...all, ...all]) {
      const values = numbered(50, 0, expected.length).map(({ value }) => String(value));
      await writer.write(values);
      expected.push(...values);
    }
    assert.equal(await valuesOf(cluster), expected);
    for (const reader of all) assert.equal(await reader.read(expected.length), expected);
    await Promise.all(all.map((client) => client.close()));
  }));

for (const [name, ends] of [
  ['kafkajs', ['kill', 'stop', 'kill']],
  ['@platformatic/kafka', ['kill', 'kill']],
] as const)
  test(`leaders that end during idempotent sends of ${name} cost neither loss nor duplicates`, () =>
    withCluster({ listen: { port: 0 }, config: { 'min.insync.replicas': 2 } }, async (cluster) => {
      const client = await clients[name](cluster, true);
      let sent = 0;
      let isOver = false;
      const sending = (async () => {
        while (!isOver) await client.write(Array.from({ length: 10 }, () => String(sent++)));
      })();
      for (const end of ends) {
        const before = sent;
        await Promise.race([sending, until('more is sent', () => sent >= before + 100)]);
        const { leader } = partitionOf(cluster);
        await (end === 'kill' ? cluster.faults.kill(leader) : cluster.stopBroker(leader));
        await until('another broker leads', () => ![leader, -1].includes(partitionOf(cluster).leader));
        await cluster.startBroker(leader);
        await allInSync(cluster);
      }
      isOver = true;
      await sending;
      assert.equal(await valuesOf(cluster), texts(sent));
      assert.equal(await client.read(sent), texts(sent));
      await client.close();
    }));

test('a fresh record that @platformatic/kafka encodes as an old one keeps the time in its header', () =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    const producer = new Producer({
      clientId: 'p',
      bootstrapBrokers: [...cluster.addresses],
      connectTimeout: 30_000,
    });
    const nowMs = Date.now();
    const times = [nowMs - 30 * 86_400_000, nowMs];
    const messages = times.map((time) => ({ topic: 't', value: Buffer.from('v'), timestamp: BigInt(time) }));
    await producer.send({ messages }).finally(() => producer.close());
    const topics = [{ topic: 't', partitions: [{ partitionMaxBytes: 1_000 }] }];
    const { responses } = await ask(cluster, fetch, { topics }, 12);
    assert.is(readMaxTimestamp(responses[0].partitions[0].records as Uint8Array, 0), nowMs);
  }));

test('kafkajs reads a backlog without waiting for a minBytes that no response can reach', () =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    const producer = cluster.producer();
    const send = (bytes: number) => producer.send('t', { value: Buffer.alloc(bytes) });
    // Only the last record fills a response.
    for (const bytes of [6_000, 6_000, 6_000, 10_000]) await send(bytes);
    const limits = { minBytes: 10_000, maxBytesPerPartition: 10_000, maxWaitTimeInMs: ENDLESS_MS };
    const consumer = newKafka(cluster.addresses).consumer({ groupId: 'g', ...limits });
    let received = 0;
    await consumer.subscribe({ topic: 't', fromBeginning: true });
    try {
      await consumer.run({ eachMessage: async () => void received++ });
      await until('the backlog has arrived', () => received === 4);
    } finally {
      // disconnect() waits for the pending fetch, which another record ends.
      await Promise.all([consumer.disconnect(), send(10_000)]);
    }
  }));

test.run();
