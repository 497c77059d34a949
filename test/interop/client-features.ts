// Which client can do what with a cluster: found out by trying, and written as a table for the documentation.
import { readFileSync, writeFileSync } from 'node:fs';
import * as zlib from 'node:zlib';
import {
  Admin,
  Consumer,
  ProduceAcks,
  Producer,
  stringDeserializers,
  stringSerializers,
} from '@platformatic/kafka';
import { CompressionTypes, Kafka, logLevel } from 'kafkajs';
import * as assert from 'uvu/assert';
import { type Cluster, connect } from '../../src/index.ts';
import { numbered, partitionOf, valuesOf } from '../cluster/helpers.ts';
import { until, withCluster } from '../threads/fixtures.ts';
import { tableOf } from '../tools/examples.ts';
import type { Checks } from './checks.ts';
import { findClient, otherClients } from './other-clients.ts';
import { CODECS, type Codec, type Connect, type TestedClient } from './tested-client.ts';
import { workWith } from './work.ts';

/** The place of a batch's attributes, whose lowest bits are the codec. */
const ATTRIBUTES_AT = 22;
const CODEC_BITS = 7;

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1';

export const clients: Readonly<Record<string, Connect>> = {
  kafkajs: async (addresses) => {
    const kafka = new Kafka({ brokers: [...addresses], logLevel: logLevel.NOTHING });
    const admin = kafka.admin();
    await admin.connect();
    return {
      // It needs another package for each of the others.
      codecs: ['none', 'gzip'],
      async write(topic, values, { codec = 'none', idempotent = false }) {
        const producer = kafka.producer({ idempotent });
        await producer.connect();
        const compression = codec === 'gzip' ? CompressionTypes.GZIP : CompressionTypes.None;
        await producer.send({ topic, compression, messages: values.map((value) => ({ value })) });
        await producer.disconnect();
      },
      async transact(topic, aborted, committed) {
        const settings = { transactionalId: 'test', maxInFlightRequests: 1, idempotent: true };
        const producer = kafka.producer(settings);
        await producer.connect();
        for (const value of [aborted, committed]) {
          const transaction = await producer.transaction();
          await transaction.send({ topic, messages: [{ value }] });
          await (value === aborted ? transaction.abort() : transaction.commit());
        }
        await producer.disconnect();
      },
      async read(topic, groupId, count) {
        const found: string[] = [];
        const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 });
        await consumer.connect();
        await consumer.subscribe({ topic, fromBeginning: true });
        await consumer.run({ eachMessage: async ({ message }) => void found.push(String(message.value)) });
        await until('all have arrived', () => found.length >= count);
        await consumer.disconnect();
        return found;
      },
      async work(topic, groupId) {
        const read = new Set<string>();
        const producer = kafka.producer();
        const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 });
        await Promise.all([producer.connect(), consumer.connect()]);
        await consumer.subscribe({ topic, fromBeginning: true });
        await consumer.run({ eachMessage: async ({ message }) => void read.add(String(message.value)) });
        return workWith({
          read,
          write: (value) => producer.send({ topic, messages: [{ value }] }),
          close: () => Promise.all([producer.disconnect(), consumer.disconnect()]),
        });
      },
      createTopic: (topic) => admin.createTopics({ topics: [{ topic }] }),
      deleteTopic: (topic) => admin.deleteTopics({ topics: [topic] }),
      groups: async () => (await admin.listGroups()).groups.map(({ groupId }) => groupId),
      setProperty: (topic, name, value) =>
        admin.alterConfigs({
          validateOnly: false,
          resources: [{ type: 2, name: topic, configEntries: [{ name, value }] }],
        }),
      close: () => admin.disconnect(),
    };
  },

  '@platformatic/kafka': async (addresses) => {
    const options = { clientId: 'test', bootstrapBrokers: [...addresses] };
    const admin = new Admin(options);
    return {
      async write(topic, values, { codec = 'none', idempotent = false }) {
        const producer = new Producer({ ...options, idempotent, serializers: stringSerializers });
        await producer.send({ compression: codec, messages: values.map((value) => ({ topic, value })) });
        await producer.close();
      },
      async read(topic, groupId, count) {
        const found: string[] = [];
        const consumer = new Consumer({ ...options, groupId, deserializers: stringDeserializers });
        const stream = await consumer.consume({
          topics: [topic],
          mode: 'committed',
          fallbackMode: 'earliest',
          autocommit: false,
        });
        for await (const message of stream) {
          found.push(message.value);
          await message.commit();
          if (found.length >= count) break;
        }
        await consumer.close(true);
        return found;
      },
      // Its consumers never ask again who coordinates their group.
      canOnlyWrite: true,
      async work(topic) {
        const producer = new Producer({ ...options, serializers: stringSerializers });
        const write = async (value: string, attempts = 5): Promise<void> => {
          try {
            // The producer waits only for the leader by default, so the last record could still be uncommitted.
            await producer.send({ acks: ProduceAcks.ALL, messages: [{ topic, value }] });
          } catch (error) {
            // It asks the dead broker again for three seconds, and looks for the next leader in a later send().
            if (attempts === 1) throw error;
            await write(value, attempts - 1);
          }
        };
        return workWith({
          write,
          close: () => producer.close(),
        });
      },
      createTopic: (topic) => admin.createTopics({ topics: [topic], partitions: 1, replicas: 1 }),
      deleteTopic: (topic) => admin.deleteTopics({ topics: [topic] }),
      groups: async () => [...(await admin.listGroups()).keys()],
      close: () => admin.close(),
    };
  },

  'Tidemark `connect`': async (addresses) => {
    const client = await connect({ brokers: addresses });
    return {
      async write(topic, values, { codec: compression = 'none', idempotent = false }) {
        const producer = client.producer({ compression, idempotent });
        await producer.sendBatch(
          topic,
          values.map((value) => ({ value })),
        );
        await producer.close();
      },
      async transact(topic, aborted, committed) {
        const producer = client.producer();
        const failure = new Error('aborted on purpose');
        const transaction = producer.transaction(async (tx) => {
          await tx.send(topic, { value: aborted });
          throw failure;
        });
        await transaction.catch((error) => assert.is(error, failure));
        await producer.transaction((tx) => tx.send(topic, { value: committed }));
        await producer.close();
      },
      async read(topics, group, count) {
        const found: string[] = [];
        const consumer = client.consumer({ group, topics });
        const running = consumer.run(({ value }) => void found.push(String(value)));
        await until('all have arrived', () => found.length >= count);
        await consumer.close();
        await running;
        return found;
      },
      async work(topic, group) {
        const read = new Set<string>();
        const producer = client.producer();
        const consumer = client.consumer({ group, topics: topic });
        const running = consumer.run(({ value }) => void read.add(String(value)));
        return workWith({
          read,
          write: (value) => producer.send(topic, { value }),
          close: () => Promise.all([producer.close(), consumer.close(), running]),
        });
      },
      createTopic: (topic) => client.admin.createTopic(topic),
      deleteTopic: (topic) => client.admin.deleteTopic(topic),
      groups: async () => (await client.admin.listGroups()).map(({ group }) => group),
      setProperty: (topic, name, value) => client.admin.alterTopicConfig(topic, { set: { [name]: value } }),
      close: () => client.close(),
    };
  },
};

const YES = 'yes';
const LACKS = '-';
const UNTRIED = '?';
const NEWER_NODE = 'Node.js 22.15';

type Try = (client: TestedClient, cluster: Cluster) => Promise<string>;

/** Rejects if the client should be able to do it, and cannot. */
const features: Readonly<Record<string, Try>> = {
  ...Object.fromEntries(
    CODECS.map((codec) => [`compression: ${codec}`, (client, cluster) => writes(client, cluster, codec)]),
  ),
  async 'idempotent producer'(client, cluster) {
    await cluster.admin.createTopic('idempotent');
    await client.write('idempotent', ['a', 'b'], { idempotent: true });
    assert.equal(await valuesOf(cluster, 0, 'idempotent'), ['a', 'b']);
    return YES;
  },
  async transactions(client, cluster) {
    if (client.transact === undefined) return LACKS;
    await cluster.admin.createTopic('transactions');
    await client.transact('transactions', 'a', 'b');
    assert.equal(await client.read('transactions', 'committed', 1), ['b']);
    return YES;
  },
  async 'consumer groups'(client, cluster) {
    await cluster.admin.createTopic('shared');
    const values = numbered(20).map(({ value }) => String(value));
    for (const part of [values.slice(0, 10), values.slice(10)]) {
      await client.write('shared', part, {});
      assert.equal(await client.read('shared', 'group', 10), part);
    }
    assert.ok((await client.groups()).includes('group'));
    return YES;
  },
  async 'create and delete topics'(client, cluster) {
    await client.createTopic('short-lived');
    assert.ok((await cluster.admin.listTopics()).includes('short-lived'));
    await client.deleteTopic('short-lived');
    assert.not((await cluster.admin.listTopics()).includes('short-lived'));
    return YES;
  },
  async 'change properties of topics'({ setProperty }, cluster) {
    if (setProperty === undefined) return LACKS;
    await setProperty('t', 'segment.ms', '60000');
    assert.is((await cluster.admin.describeTopicConfig('t'))['segment.ms'].value, 60_000);
    return YES;
  },
  async 'survive a broker crash'(client, cluster) {
    await cluster.admin.createTopic('busy');
    const work = await client.work('busy', 'workers');
    const until100More = async (): Promise<void> => {
      const before = await work.progress();
      await until('100 more are written and read', async () => {
        const { written, read, problems } = await work.progress();
        assert.is(problems, '');
        return written >= before.written + 100 && read >= before.read + 100;
      });
    };
    await until100More();
    const { leader } = partitionOf(cluster, 0, 'busy');
    await cluster.faults.kill(leader);
    await until100More();
    await cluster.startBroker(leader);
    await until100More();
    const { written } = await work.end();
    // Without an idempotent producer, some may be there twice.
    const found = new Set(await valuesOf(cluster, 0, 'busy'));
    assert.equal(found, new Set(numbered(written).map(({ value }) => value)));
    return client.canOnlyWrite === true ? 'if the application resends' : YES;
  },
};

/** The client writes compressed batches, and reads them again. */
async function writes(client: TestedClient, cluster: Cluster, codec: Codec): Promise<string> {
  if (client.codecs?.includes(codec) === false) return LACKS;
  if (codec === 'zstd' && client.hasOwnCodecs !== true && !('zstdCompressSync' in zlib)) return NEWER_NODE;
  const topic = `codec-${codec}`;
  await cluster.admin.createTopic(topic);
  const values = numbered(50, 100).map(({ value }) => String(value));
  await client.write(topic, values, { codec });
  const { leader } = partitionOf(cluster, 0, topic);
  const { bytes } = await cluster.inspect(topic, { broker: leader, partition: 0 });
  assert.is(CODECS[bytes[ATTRIBUTES_AT] & CODEC_BITS], codec);
  assert.equal(await client.read(topic, `${codec}-readers`, values.length), values);
  return YES;
}

/** What one client can do: a cell for each feature. */
export async function tryClient(connect: Connect): Promise<Readonly<Record<string, string>>> {
  const cells: Record<string, string> = {};
  await withCluster({ listen: { port: 0 } }, async (cluster) => {
    const client = await connect(cluster.addresses);
    try {
      for (const [feature, attempt] of Object.entries(features))
        cells[feature] = await attempt(client, cluster);
    } finally {
      await client.close();
    }
  });
  return cells;
}

const PAGE = new URL('../../../src/docs/kafka/compatibility.md', import.meta.url);
const FIRST_HEADER = 'feature';
const NAMES = [...Object.keys(clients), ...otherClients];

/** What the documentation says of each client. */
export function documentedFeatures(): Readonly<Record<string, Readonly<Record<string, string>>>> {
  const page = readFileSync(PAGE, 'utf8');
  const rows = tableOf(page, FIRST_HEADER);
  const columns = NAMES.map((name, n) => [name, Object.fromEntries(rows.map((row) => [row[0], row[n + 1]]))]);
  return Object.fromEntries(columns);
}

/** Tries all clients, and writes the table into the documentation. Clients that were not tried keep their results. */
export async function documentFeatures(checks: Checks, print: (line: string) => void): Promise<void> {
  const columns = { ...documentedFeatures() };
  for (const name of NAMES) {
    const check = `${name} uses a cluster as src/docs/kafka/compatibility.md says`;
    const connect = clients[name] ?? (await findClient(name, print));
    if (typeof connect === 'string') checks.skip(check, connect);
    else
      await checks.check(check, async () => {
        columns[name] = await tryClient(connect);
      });
  }
  const rows = Object.keys(features).map((feature) => [
    feature,
    ...NAMES.map((name) => columns[name][feature] ?? UNTRIED),
  ]);
  const lines = [[FIRST_HEADER, ...NAMES], ['', ...NAMES].map(() => '---'), ...rows];
  const table = lines.map((row) => `| ${row.join(' | ')} |\n`).join('');
  const page = readFileSync(PAGE, 'utf8');
  writeFileSync(
    PAGE,
    page.replace(/^\| feature \|.*\n(\|.*\n)*/m, () => table),
  );
}
