// What clients do is the same through shared memory and over TCP.
// time limit: 180 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { OFFSETS_TOPIC } from '../../src/engine/core/coordinator-partition.ts';
import type { Client, Cluster } from '../../src/index.ts';
import { connect, json } from '../../src/index.ts';
import { numbered, partitionOf, text, valuesOf } from '../cluster/helpers.ts';
import { assertRejected, outcomeOf, rejection } from '../engine/client/error-assertions.ts';
import { runExample } from '../tools/examples.ts';
import { GROUP, take, texts } from './consumer-fixtures.ts';
import { allInSync, type FixtureOptions, until, withCluster } from './fixtures.ts';

const transports: Readonly<Record<string, (cluster: Cluster) => Promise<Client>>> = {
  'through shared memory': (cluster) => connect(cluster.handle),
  'over TCP': (cluster) => connect({ brokers: cluster.addresses }),
};

/** Makes one test for each transport. */
function testBoth(
  what: string,
  options: FixtureOptions,
  run: (client: Client, cluster: Cluster) => Promise<void>,
): void {
  for (const [where, connectTo] of Object.entries(transports)) {
    test(`${where}, ${what}`, () =>
      withCluster({ ...options, listen: { port: 0 } }, async (cluster) => {
        const client = await connectTo(cluster);
        await run(client, cluster);
        await client.close();
      }));
  }
}

testBoth(
  'records are written to their partitions, and read with all of their fields',
  { partitions: 3 },
  async (client) => {
    const producer = client.producer<{ n: number }>({ value: json, compression: 'lz4' });
    const record = { key: 'k', value: { n: 1 }, headers: { h: 'x' }, timestamp: 5, partition: 2 };
    assert.equal(await producer.send('t', record), { partition: 2, offset: 0 });
    const others = Array.from({ length: 1_000 }, (_, n) => ({ value: { n }, partition: n % 3 }));
    const places = await producer.sendBatch('t', others);
    assert.equal(places.at(-1), { partition: 0, offset: 333 });
    const { records, hwm } = await client.read('t', { partition: 2, offset: 0 });
    assert.is(hwm, 334);
    const [{ key, value, headers, timestamp }] = records;
    assert.equal([text(key), text(value), timestamp], ['k', '{"n":1}', 5]);
    assert.equal(
      headers.map(([name, each]) => [name, text(each)]),
      [['h', 'x']],
    );
  },
);

testBoth('a read begins at a time, and waits for records that do not exist yet', {}, async (client) => {
  const producer = client.producer();
  const records = [10, 20, 30].map((timestamp) => ({ value: `${timestamp}`, timestamp }));
  // Each in a batch of its own.
  for (const record of records) await producer.send('t', record);
  const found = await client.read('t', { partition: 0, timestamp: 15 });
  assert.equal(
    found.records.map(({ offset }) => offset),
    [1, 2],
  );
  const atEnd = await client.read('t', { partition: 0, timestamp: 31 });
  assert.equal([atEnd.records.length, atEnd.nextOffset], [0, 3]);
  const waiting = client.read('t', { partition: 0, offset: 3, waitMs: 20_000 });
  await producer.send('t', { value: 'late' });
  assert.equal(
    (await waiting).records.map(({ value }) => text(value)),
    ['late'],
  );
});

testBoth('a partition that another client has just added can be read', {}, async (client, cluster) => {
  await client.read('t', { partition: 0, offset: 0 });
  await cluster.admin.createPartitions('t', 2);
  await cluster.producer().send('t', { partition: 1, value: 'v' });
  assert.is((await client.read('t', { partition: 1, offset: 0 })).records.length, 1);
});

testBoth('a read outside of the log names the range', {}, async (client) => {
  await client.producer().sendBatch('t', numbered(5));
  await assertRejected(
    client.read('t', { partition: 0, offset: 9 }),
    'OFFSET_OUT_OF_RANGE',
    /from 0 up to 5/,
  );
  await assertRejected(client.read('t', { partition: 1, offset: 0 }), 'UNKNOWN_TOPIC_OR_PARTITION');
  await assertRejected(client.read('u', { partition: 0, offset: 0 }), 'UNKNOWN_TOPIC_OR_PARTITION');
});

testBoth('the first record creates its topic, and a consumer waits for it', {}, async (client) => {
  const consumer = client.consumer({ topics: /^new/ });
  const taking = take(consumer, 2);
  await client.producer().sendBatch('new', numbered(2));
  assert.equal(await taking, texts(2));
  await consumer.close();
});

testBoth(
  'the members of a group share its partitions, and go on where others have stopped',
  { partitions: 4 },
  async (client) => {
    const producer = client.producer();
    const send = (from: number): Promise<unknown> =>
      producer.sendBatch(
        't',
        numbered(100, 0, from).map((record, n) => ({ ...record, partition: n % 4 })),
      );
    await send(0);
    const seen = new Set<string | null>();
    const consumers = [client.consumer(GROUP), client.consumer(GROUP)];
    const runs = consumers.map((consumer) => consumer.run(({ value }) => seen.add(text(value))));
    await until('both have partitions', () => consumers.every(({ assignment }) => assignment.length === 2));
    await until('all records were processed', () => seen.size === 100);
    await consumers[0].close();
    await send(100);
    await until('the other one has processed the rest', () => seen.size === 200);
    await consumers[1].close();
    await Promise.all(runs);
    const { state, partitions } = await client.admin.describeGroup('g');
    assert.is(state, 'empty');
    assert.equal(
      partitions.map(({ offset, lag }) => [offset, lag]),
      [
        [50, 0],
        [50, 0],
        [50, 0],
        [50, 0],
      ],
    );
    assert.equal(await client.admin.listGroups(), [{ group: 'g', state: 'empty' }]);
  },
);

testBoth(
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

testBoth(
  'a broker that hangs holds up neither producers nor groups for long',
  { sessionMs: 1_000, config: { 'offsets.topic.num.partitions': 1 } },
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
      await producer.send('t', { value: `${n + 1}` });
      await until('the next record was processed', () => seen.length === n + 2);
      await consumer.commit();
      await cluster.faults.resume(leader);
    }
    assert.equal([seen, lost], [texts(3), []]);
    await consumer.close();
    await running;
  },
);

testBoth('a closed client rejects every call, and what was under way', {}, async (client) => {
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
  test(`over TCP, a program ends by itself ${when}`, () =>
    withCluster({ listen: { port: 0 } }, async (cluster) => {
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

testBoth('an administrator creates, changes and deletes topics', {}, async ({ admin }, cluster) => {
  await admin.createTopic('u', { partitions: 2, config: { 'retention.ms': 60_000 } });
  await assertRejected(admin.createTopic('u'), 'TOPIC_ALREADY_EXISTS');
  await assertRejected(admin.createTopic('v', { replicationFactor: 9 }), 'INVALID_REPLICATION_FACTOR');
  assert.equal(await admin.listTopics(), ['t', 'u']);
  assert.equal((await admin.describeTopicConfig('u'))['retention.ms'], { value: 60_000, source: 'topic' });
  await admin.createPartitions('u', 5);
  await cluster.producer().sendBatch(
    'u',
    numbered(10).map((record) => ({ ...record, partition: 4 })),
  );
  assert.equal(await admin.deleteRecords('u', { 4: 7 }), { 4: 7 });
  await assertRejected(admin.deleteRecords('u', { 4: 11 }), 'OFFSET_OUT_OF_RANGE');
  await admin.deleteTopic('u');
  assert.equal(await admin.listTopics(), ['t']);
});

testBoth(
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

test.run();
