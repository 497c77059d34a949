import { deserialize, serialize } from 'node:v8';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkedOptions } from '../../../src/cluster/cluster-options.ts';
import { type Acl, Cluster, connect as publicConnect, text } from '../../../src/index.ts';
import { numbered, partitionOf } from '../../cluster/helpers.ts';
import { assertRejected, rejection } from '../../engine/client/error-assertions.ts';
import { assertReplicated, connect, withCluster } from './fixtures.ts';

/** Lets a test pass what a caller without types might pass. */
// biome-ignore lint/suspicious/noExplicitAny: the tests pass values of wrong types on purpose.
const anything = (value: unknown): any => value;

test('Cluster.start() rejects invalid options', async () => {
  const start = (options: unknown) => Cluster.start(anything(options));
  for (const options of [null, 3, 'memory']) {
    await assertRejected(start(options), 'INVALID_ARGUMENT', /options/);
  }
  await assertRejected(start({ broker: 3 }), 'INVALID_ARGUMENT', /'broker'.*'brokers'/);
  await assertRejected(start({ durability: 'memory', toString: 1 }), 'INVALID_ARGUMENT', /'toString'/);
  await assertRejected(start({ durability: 'memory', dataDir: './data' }), 'INVALID_ARGUMENT', /dataDir/);
  for (const dataDir of ['', 5, null]) {
    await assertRejected(start({ dataDir }), 'INVALID_ARGUMENT', /dataDir/);
  }
  await assertRejected(start({ dataDir: 'a\0b' }), 'INVALID_ARGUMENT', /dataDir/);
  await assertRejected(start({ onRecovery: 'yes' }), 'INVALID_ARGUMENT', /onRecovery/);
  await withCluster({ brokers: 1, listen: false }, async ({ addresses }) => assert.equal(addresses, []));
  await assertRejected(start({ durability: 'disk' }), 'INVALID_ARGUMENT', /'memory', 'os', 'fsync'/);
  for (const brokers of [0, -1, 1.5, 101, '3', NaN, {}]) {
    await assertRejected(start({ durability: 'memory', brokers }), 'INVALID_ARGUMENT', /^brokers/);
  }
  for (const deliveryTimeoutMs of [0, -1, 0.5, '9']) {
    const options = { durability: 'memory', deliveryTimeoutMs };
    await assertRejected(start(options), 'INVALID_ARGUMENT', /^deliveryTimeoutMs/);
  }
  await assertRejected(start({ durability: 'memory', config: [] }), 'INVALID_CONFIG');
  await assertRejected(
    start({ durability: 'memory', config: { 'cleanup.policy': 'queue' } }),
    'INVALID_CONFIG',
  );
  const config = { 'min.insync.replica': 1 };
  await assertRejected(start({ durability: 'memory', config }), 'INVALID_CONFIG', /'min\.insync\.replicas'/);
});

test('new Cluster() is rejected, and names Cluster.start()', () => {
  assert.throws(() => new (anything(Cluster))(), rejection('INVALID_ARGUMENT', /Cluster\.start/));
});

test("the cluster's configuration is the default of its topics", () =>
  withCluster({ brokers: 1, config: { 'max.message.bytes': 200 } }, async (cluster) => {
    await cluster.admin.createTopic('small');
    await cluster.admin.createTopic('large', { config: { 'max.message.bytes': 2_000 } });
    const producer = cluster.producer();
    await assertRejected(producer.send('small', { value: 'x'.repeat(300) }), 'MESSAGE_TOO_LARGE', /\b200\b/);
    assert.equal(await producer.send('large', { value: 'x'.repeat(300) }), { partition: 0, offset: 0 });
  }));

test('createTopic() rejects invalid arguments, and leaves no topic behind', () =>
  withCluster({ brokers: 2 }, async (cluster) => {
    const { admin } = cluster;
    for (const name of ['', '.', '..', 'a/b', 'a b', 'ä', 'x'.repeat(250), 5, null, undefined, {}]) {
      await assertRejected(admin.createTopic(anything(name)), 'INVALID_TOPIC_EXCEPTION');
    }
    for (const partitions of [0, -1, 1.5, 10_001, '3', NaN]) {
      const created = admin.createTopic('u', { partitions: anything(partitions) });
      await assertRejected(created, 'INVALID_ARGUMENT', /^partitions/);
    }
    for (const replicationFactor of [0, -1, 1.5, '3']) {
      const created = admin.createTopic('u', { replicationFactor: anything(replicationFactor) });
      await assertRejected(created, 'INVALID_ARGUMENT', /^replicationFactor/);
    }
    await assertRejected(admin.createTopic('u', { replicationFactor: 3 }), 'INVALID_REPLICATION_FACTOR');
    await assertRejected(
      admin.createTopic('u', { config: anything({ 'segment.bytes': 1 }) }),
      'INVALID_CONFIG',
    );
    for (const wrong of [[], new Map(), new Date()]) {
      const created = admin.createTopic('u', { config: anything(wrong) });
      await assertRejected(created, 'INVALID_CONFIG', /(an empty array|Map|Date)/);
    }
    await assertRejected(admin.createTopic('t'), 'TOPIC_ALREADY_EXISTS');
    const both = await Promise.allSettled([admin.createTopic('twice'), admin.createTopic('twice')]);
    assert.equal(
      both.map(({ status }) => status),
      ['fulfilled', 'rejected'],
    );
    assert.equal(
      cluster.status().topics.map(({ name }) => name),
      ['t', 'twice'],
    );
    await admin.createTopic('u', { partitions: 2 });
    await cluster.producer().send('u', { value: 'v' });
  }));

for (const durability of ['memory', 'os'] as const) {
  test(`${durability}: a topic cannot have the name of the metadata log`, () =>
    withCluster({ brokers: 1, durability }, async (cluster) => {
      const client = await connect(cluster.handle);
      for (const { admin } of [cluster, client]) {
        const created = admin.createTopic('__cluster_metadata');
        await assertRejected(created, 'INVALID_TOPIC_EXCEPTION');
      }
      await client.close();
      await cluster.admin.createTopic('u');
    }));
}

test('names may have up to 249 characters, and many topics can be created at once', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('x'.repeat(249));
    const names = Array.from({ length: 20 }, (_, n) => `topic-${n}`);
    await Promise.all(names.map((name) => cluster.admin.createTopic(name, { partitions: 3 })));
    const producer = cluster.producer();
    await Promise.all(names.map((name) => producer.sendBatch(name, numbered(30))));
    for (const name of names) await assertReplicated(cluster, 30, name);
  }));

test('a topic can have more partitions than one chunk of the partition table holds', () =>
  withCluster({ brokers: 2 }, async (cluster) => {
    await cluster.admin.createTopic('wide', { partitions: 1_500 });
    const producer = cluster.producer();
    const records = Array.from({ length: 3_000 }, (_, n) => ({ key: `${n}`, value: `${n}` }));
    const places = await producer.sendBatch('wide', records);
    assert.ok(new Set(places.map(({ partition }) => partition)).size > 1_000);
    await assertReplicated(cluster, 3_000, 'wide');
  }));

test('an invalid record is rejected, and the producer goes on', () =>
  withCluster({ config: { 'auto.create.topics.enable': false } }, async (cluster) => {
    const producer = cluster.producer();
    const good = producer.send('t', { value: 'good' });
    await assertRejected(producer.send('t', anything({ key: 5, value: 'v' })), 'INVALID_RECORD', /key/);
    await assertRejected(producer.send('t', anything({ value: {} })), 'INVALID_RECORD', /value/);
    await assertRejected(producer.send('t', anything(undefined)), 'INVALID_RECORD');
    await assertRejected(producer.sendBatch('t', [{ value: 'v' }, anything('v')]), 'INVALID_RECORD');
    const misspelt = anything({ value: 'v', kee: 'k' });
    await assertRejected(producer.send('t', misspelt), 'INVALID_RECORD', /'kee'.*'key'/);
    await assertRejected(producer.sendBatch('t', [misspelt]), 'INVALID_RECORD', /'kee'/);
    await assertRejected(
      producer.send('t', { value: new Uint8Array(2_000_000) }),
      'MESSAGE_TOO_LARGE',
      /1048588/,
    );
    await assertRejected(producer.send('nope', { value: 'v' }), 'UNKNOWN_TOPIC_OR_PARTITION', /'nope'/);
    await assertRejected(producer.send(anything(undefined), { value: 'v' }), 'INVALID_ARGUMENT');
    assert.equal(await good, { partition: 0, offset: 0 });
    assert.equal(await producer.send('t', { value: 'good too' }), { partition: 0, offset: 1 });
    assert.is(partitionOf(cluster).hwm, 2);
  }));

test('an invalid topic name is reported as such, and not as an unknown topic', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const { admin } = cluster;
    const client = await connect(cluster.handle);
    const [own, attached] = [cluster.producer(), client.producer()];
    const calls: ((name: string) => Promise<unknown>)[] = [
      (name) => own.send(name, { value: 'v' }),
      (name) => attached.send(name, { value: 'v' }),
      (name) => cluster.read(name, { partition: 0, offset: 0 }),
      (name) => client.read(name, { partition: 0, offset: 0 }),
      (name) => cluster.inspect(name, { broker: 1, partition: 0 }),
      (name) => admin.deleteRecords(name, { 0: 0 }),
    ];
    for (const call of calls)
      for (const name of ['', '../x', 'a/b']) await assertRejected(call(name), 'INVALID_TOPIC_EXCEPTION');
    for (const none of [null, 5]) {
      const got = new RegExp(`; got ${none}\\.$`);
      await assertRejected(admin.deleteRecords(anything(none), { 0: 0 }), 'INVALID_ARGUMENT', got);
      const reassigned = admin.reassign(anything(none), { replicationFactor: 2 });
      await assertRejected(reassigned, 'INVALID_ARGUMENT', /^reassign/);
    }
    await client.close();
  }));

test('a batch of exactly max.message.bytes is accepted, and one more byte is too many', () =>
  withCluster({ topicConfig: { 'max.message.bytes': 1_000 } }, async (cluster) => {
    const producer = cluster.producer();
    const capacity = 1_000 - 61 - 2 - 3 - 1 - 2 - 1;
    assert.equal(await producer.send('t', { value: new Uint8Array(capacity) }), { partition: 0, offset: 0 });
    await assertRejected(
      producer.send('t', { value: new Uint8Array(capacity + 1) }),
      'MESSAGE_TOO_LARGE',
      /1001/,
    );
    await producer.sendBatch('t', numbered(100, 300));
    await assertReplicated(cluster, 101);
  }));

test('read() rejects invalid arguments', () =>
  withCluster({ replicationFactor: 2 }, async (cluster) => {
    const read = (options: unknown, topic = 't') => cluster.read(topic, anything(options));
    const wrong: Record<string, unknown[]> = {
      offset: [-1, 1.5, '0', NaN, 2 ** 53],
      partition: [-1, 0.5, '0', undefined],
      maxBytes: [0, -1, 1.5, '9', null],
      waitMs: [-1, 1.5, '9', 2 ** 31, Infinity, null],
      timeoutMs: [0, '9', null],
      broker: [0, 1.5, '1', NaN, null, [1]],
    };
    for (const [name, values] of Object.entries(wrong)) {
      for (const value of values) {
        const options = { partition: 0, offset: 0, [name]: value };
        await assertRejected(read(options), 'INVALID_ARGUMENT', new RegExp(`^${name}`));
      }
    }
    await assertRejected(read(undefined), 'INVALID_ARGUMENT', /partition: 0/);
    await assertRejected(read({ partition: 0 }), 'INVALID_ARGUMENT', /timestamp/);
    await assertRejected(read({ partition: 1, offset: 0 }), 'UNKNOWN_TOPIC_OR_PARTITION', /partition 1/);
    await assertRejected(read({ partition: 0, offset: 0 }, 'nope'), 'UNKNOWN_TOPIC_OR_PARTITION');
    const { replicas } = partitionOf(cluster);
    for (const broker of [1, 2, 3, 4].filter((id) => !replicas.includes(id))) {
      await assertRejected(
        read({ partition: 0, offset: 0, broker }),
        'INVALID_ARGUMENT',
        new RegExp(`broker ${broker}`, 'i'),
      );
    }
  }));

test('inspect() rejects brokers without a replica', () =>
  withCluster({ replicationFactor: 1 }, async (cluster) => {
    for (const options of [
      { broker: 2, partition: 0 },
      { broker: 9, partition: 0 },
      { broker: 1, partition: 1 },
    ]) {
      await assertRejected(cluster.inspect('t', options), 'UNKNOWN_TOPIC_OR_PARTITION');
    }
    await assertRejected(cluster.inspect('nope', { broker: 1, partition: 0 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    const empty = await cluster.inspect('t', { broker: 1, partition: 0 });
    assert.equal(
      [empty.logStart, empty.leo, empty.hwm, empty.bytes.length, empty.nextOffset],
      [0, 0, 0, 0, 0],
    );
  }));

test('producer() rejects invalid options at once', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    for (const options of [
      { acks: 2 },
      { acks: 'ALL' },
      { batchBytes: 0 },
      { bufferBytes: -1 },
      { maxBlockMs: 'x' },
      { acks: null },
      { idempotent: null },
      { bufferBytes: null },
      { maxBlockMs: null },
      { batchBytes: null },
    ]) {
      const [name] = Object.keys(options);
      const rejected = rejection('INVALID_ARGUMENT', new RegExp(`^${name}`));
      assert.throws(() => cluster.producer(anything(options)), rejected);
    }
  }));

test('an invalid broker id is rejected with its value, and changes nothing', () =>
  withCluster({}, async (cluster) => {
    const calls: ((id: number) => Promise<unknown>)[] = [
      (id) => cluster.stopBroker(id),
      (id) => cluster.startBroker(id),
      (id) => cluster.removeBroker(id),
      (id) => cluster.removeBroker(id, { reassign: true }),
      (id) => cluster.faults.kill(id),
      (id) => cluster.faults.restart(id),
      (id) => cluster.faults.pause(id),
      (id) => cluster.faults.resume(id),
      (id) => cluster.faults.disk(id, 'healthy'),
      (id) => cluster.faults.isolate([2, id]),
    ];
    for (const call of calls) {
      for (const [id, got] of [
        ['1', "'1'"],
        [1.5, '1.5'],
        [NaN, 'NaN'],
        [0, '0'],
        [null, 'null'],
        [undefined, 'undefined'],
        [[1], 'an array of 1'],
      ] as const) {
        const { message } = await assertRejected(call(anything(id)), 'INVALID_ARGUMENT');
        assert.ok(message.endsWith(`got ${got}.`), message);
      }
    }
    for (const ids of [[], 2, '2', null])
      await assertRejected(
        cluster.faults.isolate(anything(ids)),
        'INVALID_ARGUMENT',
        /got (an empty array|2|'2'|null)\./,
      );
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['running', 'running', 'running'],
    );
  }));

test('null does not stand for a default', () =>
  withCluster({}, async (cluster) => {
    const { admin } = cluster;
    const none = anything(null);
    for (const [name, call] of Object.entries({
      partitions: () => admin.createTopic('u', { partitions: none }),
      type: () => admin.electLeaders({ type: none }),
      topics: () => admin.electLeaders({ topics: none }),
      remove: () => admin.alterTopicConfig('t', { remove: none }),
      reassign: () => cluster.removeBroker(2, { reassign: none }),
      timeoutMs: () => cluster.removeBroker(2, { timeoutMs: none }),
      offset: () => cluster.inspect('t', { broker: 1, partition: 0, offset: none }),
      maxBytes: () => cluster.inspect('t', { broker: 1, partition: 0, maxBytes: none }),
      durability: () => Cluster.start({ durability: none }),
      ref: () => Cluster.start({ ref: none }),
      deliveryTimeoutMs: () => Cluster.start({ deliveryTimeoutMs: none }),
    }))
      await assertRejected(call(), 'INVALID_ARGUMENT', new RegExp(`^${name} .*got null`));
    assert.equal(await admin.listTopics(), ['t']);
  }));

test('an error names the invalid element of a list, or the invalid key of an object', () =>
  withCluster({}, async ({ admin }) => {
    const wrong = anything(['t', 5]);
    await assertRejected(admin.electLeaders({ topics: wrong }), 'INVALID_ARGUMENT', /got 5/);
    await assertRejected(admin.alterTopicConfig('t', { remove: wrong }), 'INVALID_ARGUMENT', /got 5/);
    await assertRejected(admin.reassign([]), 'INVALID_ARGUMENT', /got an empty array/);
    for (const racks of [{ one: 'a' }, { '': 'a' }, { '1.0': 'a' }, { 0: 'a' }, { ' 1': 'a' }])
      await assertRejected(
        Cluster.start({ racks: anything(racks) }),
        'INVALID_ARGUMENT',
        new RegExp(`got the key '${Object.keys(racks)[0]}'`),
      );
  }));

test('calls as in kafkajs are rejected with what to use instead', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const address = { brokers: ['127.0.0.1:1'] };
    await assertRejected(publicConnect({ ...address, ssl: true } as never), 'INVALID_ARGUMENT', /Use tls/);
    const { admin } = cluster;
    const create = (...given: unknown[]): Promise<void> => admin.createTopic(...(given as [string]));
    await assertRejected(create({ topic: 'a', numPartitions: 3 }), 'INVALID_ARGUMENT', /createTopic\('/);
    await assertRejected(create('a', { numPartitions: 3 }), 'INVALID_ARGUMENT', /Use partitions/);
  }));

test('connect() rejects anything but a handle', async () => {
  for (const handle of [null, undefined, 5, {}, { clusterId: 'x' }, { kind: 'tidemark-cluster' }]) {
    await assertRejected(publicConnect(anything(handle)), 'INVALID_ARGUMENT');
  }
});

test('a handle that reached another process is rejected at once', () =>
  withCluster({ brokers: 1 }, async ({ handle }) => {
    // Messages between processes are copied in one of these two ways.
    const copies = [JSON.parse(JSON.stringify(handle)), deserialize(serialize(handle))];
    for (const copy of copies) await assertRejected(publicConnect(copy), 'INVALID_ARGUMENT', /process/);
  }));

test('every method rejects misspelt and invalid options', () =>
  withCluster({}, async (cluster) => {
    const calls: [unknown, RegExp][] = [
      [() => cluster.admin.createTopic('u', anything({ partition: 3 })), /'partitions'/],
      [() => cluster.admin.createTopic('u', anything(null)), /options/],
      [async () => cluster.producer(anything({ ack: 1 })), /'acks'/],
      [async () => cluster.producer(anything(null)), /options/],
      [() => cluster.read('t', anything({ partition: 0, ofset: 0 })), /'offset'/],
      [() => cluster.read('t', anything(undefined)), /options/],
      [() => cluster.inspect('t', anything(undefined)), /options/],
      [() => cluster.inspect('t', { broker: 1, partition: 0, offset: -1.5 }), /^offset/],
      [() => cluster.inspect('t', { broker: 1, partition: 0, maxBytes: 0 }), /^maxBytes/],
      [() => cluster.inspect('t', { broker: 1, partition: -1 }), /^partition/],
      [() => cluster.inspect('t', anything({ broker: '1', partition: 0 })), /^broker/],
      [() => cluster.inspect('t', anything({})), /^broker/],
    ];
    for (const [call, message] of calls) {
      await assertRejected((call as () => Promise<unknown>)(), 'INVALID_ARGUMENT', message);
    }
    assert.is(cluster.status().topics.length, 1);
  }));

test("a cluster's delivery timeout may exceed the limit of idempotent producers", () =>
  withCluster({ deliveryTimeoutMs: 7_200_000 }, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    const options = { deliveryTimeoutMs: 7_200_000 };
    await assertRejected((async () => cluster.producer(options))(), 'INVALID_ARGUMENT', /3600000/);
    await cluster.producer({ ...options, idempotent: false }).send('t', { value: 'v' });
  }));

test('headers must be a plain object, and so must records', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    for (const headers of [new Map([['a', 'b']]), new Set(), 'a', 5]) {
      const record = { value: 'v', headers: anything(headers) };
      await assertRejected(producer.send('t', record), 'INVALID_RECORD', /headers/);
    }
    for (const record of [new Uint8Array(3), ['v'], 'v', null]) {
      await assertRejected(producer.send('t', anything(record)), 'INVALID_RECORD');
    }
    assert.is(partitionOf(cluster).hwm, 0);
  }));

test('every way to send rejects a consumed record and a misspelled field, wherever it is in the call', () =>
  withCluster({ brokers: 1, partitions: 3 }, async (cluster) => {
    const good = { partition: 0, value: 'v' };
    await cluster.producer().send('t', good);
    const [consumed] = (await cluster.read('t', { partition: 0, offset: 0 })).records;
    const wrong = [
      { ...consumed, value: 'v', partition: 2 },
      { kye: 'k', value: 'v' },
    ] as never[];
    for (const record of wrong) {
      for (const producer of [cluster.producer(), cluster.producer<string>({ value: text })]) {
        for (const sent of [
          () => producer.send('t', record),
          () => producer.sendBatch('t', [good, record]),
          () => producer.sendBatch('new', [good, record]),
          () => producer.transaction((transaction) => transaction.send('t', record)),
          () => producer.transaction((transaction) => transaction.sendBatch('t', [good, record])),
        ])
          await assertRejected(sent(), 'INVALID_RECORD');
      }
      const consumer = cluster.consumer({ group: 'g', topics: 't', from: 'earliest' });
      const run = consumer.run((_, output) => output.send('out', record), { exactlyOnce: true, attempts: 1 });
      await assertRejected(run, 'INVALID_RECORD');
      await consumer.close();
    }
  }));

test('a transaction rejects a third argument, whose content would be lost', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    for (const [method, sent] of [
      ['send', { value: 'v' }],
      ['sendBatch', [{ value: 'v' }]],
    ] as const) {
      const written = cluster
        .producer()
        .transaction((transaction) =>
          Reflect.apply(transaction[method], transaction, ['t', sent, { key: 'k' }]),
        );
      await assertRejected(written, 'INVALID_ARGUMENT');
    }
  }));

test('a dataDir of undefined is rejected, unless the cluster is in memory', async () => {
  for (const durability of [undefined, 'os', 'fsync'] as const)
    await assertRejected(Cluster.start({ dataDir: undefined, durability }), 'INVALID_ARGUMENT', /dataDir/);
  assert.is(checkedOptions({ dataDir: undefined, durability: 'memory' }).dataDir, undefined);
});

test('a value of undefined is rejected with its whole call, and an omitted value is null', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    for (const [topic, value] of [
      ['raw', undefined],
      ['encoded', text],
    ] as const) {
      const producer = cluster.producer({ value: anything(value) });
      const slip = { key: 'k', value: undefined };
      // In the first round, the producer copies the records while it waits for the topic.
      for (const offset of [0, 1]) {
        await assertRejected(producer.send(topic, slip), 'INVALID_RECORD', /null/);
        await assertRejected(producer.sendBatch(topic, [{ value: 'v' }, slip]), 'INVALID_RECORD');
        assert.is((await producer.send(topic, { key: 'k' })).offset, offset);
      }
      await assertRejected(
        producer.transaction((tx) => tx.send(topic, slip)),
        'INVALID_RECORD',
      );
      const { records } = await cluster.read(topic, { partition: 0, offset: 0 });
      assert.equal(
        records.map((record) => record.value),
        [null, null],
      );
    }
  }));

test('deleteAcls() rejects a field of undefined, and deletes nothing', () =>
  withCluster({ brokers: 1 }, async ({ admin }) => {
    const rule: Acl = {
      resourceType: 'topic',
      resourceName: 't',
      patternType: 'literal',
      principal: 'User:ada',
      host: '*',
      operation: 'read',
      permission: 'allow',
    };
    await admin.createAcls([rule]);
    for (const field of Object.keys(rule))
      await assertRejected(admin.deleteAcls({ [field]: undefined }), 'INVALID_ARGUMENT', new RegExp(field));
    assert.equal(await admin.listAcls({ principal: undefined }), [rule]);
    assert.equal(await admin.deleteAcls({}), [rule]);
  }));

test('resetOffsets() rejects topics or partitions of undefined, unless the other is given', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const { admin } = cluster;
    await cluster.producer().send('t', { value: 'v' });
    await admin.resetOffsets('g', { topics: 't', partitions: undefined, to: 'earliest' });
    for (const slip of [
      { topics: undefined },
      { partitions: undefined },
      { topics: undefined, partitions: undefined },
    ])
      await assertRejected(admin.resetOffsets('g', { ...slip, to: 'latest' }), 'INVALID_ARGUMENT');
    const partitions = [{ topic: 't', partition: 0 }];
    const changes = await admin.resetOffsets('g', { topics: undefined, partitions, to: 'latest' });
    assert.equal(changes, [{ ...partitions[0], previous: 0, offset: 1 }]);
  }));

test.run();
