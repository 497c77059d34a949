// Our client does with Apache Kafka what src/docs/kafka/migration.md says, and MirrorMaker 2 moves a cluster there as
// src/docs/operations/outgrowing.md says.
// only in interop: it needs Apache Kafka
// time limit: 600 s
import { fileURLToPath } from 'node:url';
import kafkajs from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicIdIn } from '../../src/groups/core/offset-metadata.ts';
import { Cluster, connect, type RecordInput } from '../../src/index.ts';
import { text } from '../cluster/helpers.ts';
import { outcomeOf } from '../engine/client/error-assertions.ts';
import { queues } from '../everywhere/checks/queues.ts';
import { assertDocumented, CHECK_NAMES, type Findings, tryAll } from '../everywhere/suite.ts';
import { type AnyClient, trialOf } from '../everywhere/trial.ts';
import { checkRecreatedTopic, RECREATED_TOPIC_CHECKS } from '../kafka/broker/recreated-topic.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { readPage } from '../tools/examples.ts';
import { assertFencingResponses, assertSuccessorKeepsId } from '../transactions/fencing-checks.ts';
import { runProgram } from './programs.ts';
import { startKafka, startMirrorMaker, testWith } from './servers.ts';

const SIDE_BY_SIDE = 4;
/** A cluster that has just started creates its own topics first, which may take longer than a check waits. */
const WARM_UP = ['a handler writes its output exactly once'];
const MIRROR_LIMIT_MS = 180_000;
const POLL_MS = 250;
const PARTITIONS = [0, 1, 2];
const CLI = fileURLToPath(new URL('../../package/cli.js', import.meta.url));

/** Returns a function that calls `make` only the first time. */
function shared<T>(make: () => Promise<T>): () => Promise<T> {
  let made: Promise<T> | undefined;
  return () => (made ??= make());
}

/** Runs after the tests, also after a failure, the newest first. */
const cleanups: (() => Promise<void>)[] = [];
test.after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

const useKafka = shared(async () => {
  const server = await startKafka();
  const kafka = await connect({ brokers: server.url.split(',') });
  cleanups.push(server.stop, () => kafka.close());
  await tryAll(kafka, WARM_UP, 1);
  return { server, kafka };
});

const testWithKafka = testWith('Kafka');
const names = CHECK_NAMES.filter((name) => !(name in queues));
const findings = shared(async (): Promise<Findings> => tryAll((await useKafka()).kafka, names, SIDE_BY_SIDE));
for (const name of names)
  testWithKafka(name, async () => assertDocumented(await findings(), name, 'Apache Kafka'));

testWithKafka(
  'an offset names its cluster, so that a mirrored copy is not taken for that of a deleted topic',
  async () => {
    const { server, kafka } = await useKafka();
    await kafka.admin.createTopic('named');
    await kafka.admin.resetOffsets('named', { topics: 'named', to: 'earliest' });
    const admin = new kafkajs.Kafka({
      brokers: server.url.split(','),
      logLevel: kafkajs.logLevel.NOTHING,
    }).admin();
    cleanups.push(() => admin.disconnect());
    const { clusterId } = await admin.describeCluster();
    const [{ partitions }] = await admin.fetchOffsets({ groupId: 'named' });
    assert.type(topicIdIn(`${partitions[0].metadata}`, clusterId), 'string');
    assert.is(topicIdIn(`${partitions[0].metadata}`, 'another'), undefined);
  },
);

testWithKafka(
  'a producer whose transaction has timed out, or that has a successor, gets the responses of Tidemark',
  async () => {
    const { server, kafka } = await useKafka();
    await kafka.admin.createTopic('fencing');
    await assertFencingResponses(server.url.split(',')[0], 'fencing', 'fencing');
  },
);

testWithKafka('a fenced producer does not disturb a KafkaJS successor', async () => {
  const { server, kafka } = await useKafka();
  await kafka.admin.createTopic('successor');
  await assertSuccessorKeepsId(kafka, server.url.split(','), 'successor');
});

for (const check of RECREATED_TOPIC_CHECKS)
  testWithKafka(`a recreated topic: ${check}`, async () => {
    const { server, kafka } = await useKafka();
    await checkRecreatedTopic(check, kafka, server.url.split(','));
  });

function orders(from: number, count: number): RecordInput[] {
  return Array.from({ length: count }, (_, n) => ({
    key: `customer-${(from + n) % 50}`,
    value: `${from + n}`,
    headers: { trace: `trace-${from + n}` },
    timestamp: Date.now() - 3_600_000 + n,
  }));
}

/** The committed records of each partition, without their offsets, which differ between the clusters. */
async function contentOf(client: AnyClient, topic: string, partitions: readonly number[]) {
  const { records } = trialOf(client, '');
  const found = await Promise.all(partitions.map((partition) => records(topic, partition)));
  return found.map((each) =>
    each.map(({ key, value, headers, timestamp }) => [text(key), text(value), headers.join(), timestamp]),
  );
}

/** Consumes in a group until every partition has delivered this value, and returns the values of each. */
async function consumeUpTo(client: AnyClient, group: string, last: string): Promise<string[][]> {
  const values = PARTITIONS.map((): string[] => []);
  // A consumer that ignored the group's offsets would skip records.
  const consumer = client.consumer({ group, topics: 'orders', from: 'latest' });
  const running = consumer.run(({ partition, value }) => values[partition].push(`${value}`), {
    orderBy: 'partition',
  });
  await until(`${group} has read '${last}'`, () => values.every((each) => each.at(-1) === last));
  await consumer.close();
  await running;
  return values;
}

async function sendToAll(client: AnyClient, value: string): Promise<void> {
  await client.producer().sendBatch(
    'orders',
    PARTITIONS.map((partition) => ({ value, partition })),
  );
}

async function createTopics({ admin }: Cluster): Promise<void> {
  const rejectedByKafka = {
    'replica.lag.max.messages': 100_000,
    'producer.id.expiration.ms': 3_600_000,
    'segment.bytes': 65_536,
  };
  await admin.createTopic('orders', { partitions: 3, config: { 'retention.ms': 1e9, ...rejectedByKafka } });
  await admin.createTopic('customers', { config: { 'cleanup.policy': 'compact' } });
}

async function writeHistory(cluster: Cluster): Promise<void> {
  const producer = cluster.producer({ compression: 'lz4' });
  await producer.sendBatch('orders', orders(0, 1_500));
  const failure = new Error('on purpose');
  const aborting = producer.transaction(async (tx) => {
    await tx.send('orders', { partition: 0, value: 'aborted' });
    throw failure;
  });
  assert.is(await outcomeOf(aborting), failure);
  await producer.transaction((tx) => tx.sendBatch('orders', orders(1_500, 1_500)));
  await producer.sendBatch('customers', [
    { key: 'ada', value: 'London' },
    { key: 'bob', value: null },
  ]);
}

function documentedProperties(tidemark: string, kafka: string): string {
  const [, properties] = /^```properties\n(.*?)^```/ms.exec(readPage('operations/outgrowing.md')) ?? [];
  return properties.replace('127.0.0.1:9092', tidemark).replace('kafka-1.example.org:9092', kafka);
}

testWithKafka('MirrorMaker 2 moves topics and groups, and no consumer misses a record', async () => {
  const { server, kafka } = await useKafka();
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory', listen: { port: 0 } });
  cleanups.push(() => cluster.close());
  await createTopics(cluster);
  await writeHistory(cluster);
  await cluster.admin.resetOffsets('current', { topics: 'orders', to: 'earliest' });
  await cluster.admin.resetOffsets('behind', { topics: 'orders', to: 700 });

  const mirrorMaker = await startMirrorMaker(documentedProperties(cluster.addresses.join(), server.url));
  const untilMirrored = (what: string, holds: () => Promise<boolean>): Promise<void> =>
    // Topics and groups are unknown on Kafka at first.
    until(
      what,
      () =>
        sleep(POLL_MS)
          .then(holds)
          .catch(() => false),
      MIRROR_LIMIT_MS,
    ).catch((error) => {
      throw new Error(`${error.message}\n${mirrorMaker.output()}`);
    });
  const isCopied = async (topic: string, partitions: readonly number[]): Promise<boolean> => {
    const [here, there] = await Promise.all(
      [cluster, kafka].map((each) => contentOf(each, topic, partitions)),
    );
    return there.flat().length >= here.flat().length;
  };
  const lagsOf = async (group: string): Promise<number[]> =>
    (await kafka.admin.describeGroup(group)).partitions.flatMap(({ offset, lag }) => (offset < 0 ? [] : lag));

  // The service keeps running during the copy.
  await untilMirrored('the history is copied', () => isCopied('orders', PARTITIONS));
  await cluster.producer().sendBatch('orders', orders(3_000, 300));
  await sendToAll(cluster, 'last on Tidemark');
  await consumeUpTo(cluster, 'current', 'last on Tidemark');
  await untilMirrored(
    'all is copied',
    async () => (await isCopied('orders', PARTITIONS)) && isCopied('customers', [0]),
  );
  await untilMirrored('the offsets are translated', async () => {
    const [current, behind] = [await lagsOf('current'), await lagsOf('behind')];
    return current.filter((lag) => lag === 0 || lag === 1).length === 3 && behind.length === 3;
  });
  await mirrorMaker.stop();

  assert.equal(await contentOf(kafka, 'orders', PARTITIONS), await contentOf(cluster, 'orders', PARTITIONS));
  assert.equal(await contentOf(kafka, 'customers', [0]), await contentOf(cluster, 'customers', [0]));
  assert.is((await kafka.admin.describeTopicConfig('orders'))['retention.ms'].value, 1e9);
  assert.is((await kafka.admin.describeTopicConfig('customers'))['cleanup.policy'].value, 'compact');
  assert.equal(await cluster.admin.listTopics(), ['customers', 'orders']);
  const counted = await runProgram(
    process.execPath,
    [CLI, 'consume', 'orders', '--json', '--bootstrap', server.url],
    MIRROR_LIMIT_MS,
  );
  assert.is(counted.output.match(/\n/g)?.length, 3_303);

  const unread = await consumeUpTo(cluster, 'behind', 'last on Tidemark');
  await cluster.close();
  await sendToAll(kafka, 'first on Kafka');
  assert.equal(
    await consumeUpTo(kafka, 'current', 'first on Kafka'),
    PARTITIONS.map(() => ['first on Kafka']),
  );
  // A group that is behind reads some records again.
  const resumed = await consumeUpTo(kafka, 'behind', 'first on Kafka');
  for (const n of PARTITIONS) assert.equal(resumed[n].slice(-unread[n].length - 1, -1), unread[n]);
});

test.run();
