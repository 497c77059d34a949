// A queue is a topic: transactions and producers write to it, and it can be deleted.
// time limit: 120 s
// only in test:all: it needs three brokers, and a Kafka client
import { Kafka, logLevel, Partitioners } from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect, json } from '../../src/index.ts';
import { partitionOf, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { allInSync, until } from '../threads/fixtures.ts';
import { countsOf, eventsOf, fieldsOf, HeldJobs, HOUR, shareCluster } from './api-fixtures.ts';

const { cluster, open } = await shareCluster({ brokers: 3, listen: { port: 0 } });

test('the jobs of a transaction exist as soon as its commit resolves, and never after an abort', async () => {
  const queue = open<number>();
  const producer = cluster.producer({ value: json });
  queue.process(({ value }) => value);
  for (let value = 0; value < 20; value++) {
    const id = `job ${value}`;
    const isAborted = value % 4 === 3;
    const ended = producer.transaction(async (tx) => {
      await Promise.all([tx.send('orders', { value }), tx.sendJob(queue, value, { id })]);
      assert.is(await queue.get(id), undefined);
      if (isAborted) throw 'on purpose';
    });
    assert.is(await ended.catch((error) => error), isAborted ? 'on purpose' : undefined);
    const [job, result] = await Promise.all([queue.get(id), queue.result(id).catch(({ code }) => code)]);
    assert.equal([job?.value, result], isAborted ? [undefined, 'JOB_NOT_FOUND'] : [value, value]);
  }
  assert.equal(await countsOf(queue), { completed: 15 });
  assert.is((await valuesOf(cluster, 0, 'orders')).length, 15);
});

test('a job that cannot be sent aborts its transaction', async () => {
  const queue = open<unknown>();
  for (const [value, options, code] of [
    [undefined, {}, 'INVALID_RECORD'],
    [1, { delay: 5 }, 'INVALID_ARGUMENT'],
  ] as const) {
    const ended = cluster.producer().transaction((tx) => {
      void tx.sendJob(queue, 'good');
      tx.sendJob(queue, value, options as never).catch(() => undefined);
    });
    await assertRejected(ended, code);
  }
  assert.equal(await countsOf(queue), {});
});

test('a transaction that spans a failover adds its jobs once, and a later leader does not add them again', async () => {
  const queue = open({ keep: { completed: { count: 0 } } });
  const failOver = async (): Promise<void> => {
    await cluster.faults.restart(partitionOf(cluster, 0, queue.name).leader);
    await allInSync(cluster, queue.name);
  };
  const done: string[] = [];
  queue.process(({ value }) => void done.push(value));
  await cluster.producer().transaction(async (tx) => {
    await tx.sendJob(queue, 'before');
    await queue.send('outside');
    await failOver();
    await tx.sendJob(queue, 'after');
  });
  await queue.idle();
  await failOver();
  await queue.idle();
  assert.equal(done, ['outside', 'before', 'after']);
});

test("a Kafka producer's records are jobs, with options in a header, and an invalid one fails alone", async () => {
  const queue = open();
  await queue.ready();
  const kafka = new Kafka({ brokers: [...cluster.addresses], logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  const options = (text: string) => ({ 'tidemark-options': text });
  const messages = [
    { key: 'k', value: '"plain"' },
    { value: '"invalid"', headers: options('{"priority":"high"}') },
    { value: '"later"', headers: options(`{"id":"own","delayMs":${HOUR},"attempts":2}`) },
    { value: '"repeated"', headers: options('{"id":"own"}') },
  ];
  await producer.connect();
  await producer.send({ topic: queue.name, messages, compression: 1 }).finally(() => producer.disconnect());
  const [plain, invalid, later, ...others] = await queue.list();
  assert.equal([plain.state, plain.key, plain.value], ['waiting', 'k', 'plain']);
  assert.equal(await fieldsOf(queue, invalid.id, 'state', 'errors'), ['failed', ['INVALID_RECORD']]);
  assert.equal(
    [later.id, later.state, later.value, later.maxAttempts, others],
    ['own', 'delayed', 'later', 2, []],
  );
});

test('what a producer sends to a queue that was never used is a job', async () => {
  const queue = open();
  await cluster.producer({ value: json }).send(queue.name, { value: 'a' });
  assert.equal(await countsOf(queue), { waiting: 1 });
});

test('the records of an ordinary topic are no jobs until it is made a queue, and then its worker gets them', async () => {
  await cluster.admin.createTopic('mails', { partitions: 1 });
  await cluster.producer({ value: json }).send('mails', { value: 'a' });
  const queue = open({}, 'mails');
  const held = new HeldJobs();
  held.release();
  queue.process(held.handler);
  await assertRejected(queue.send('b'), 'INVALID_ARGUMENT', /alterTopicConfig/);
  await until('the worker has warned', () => queue.warnings.length > 0);
  assert.equal([held.values, queue.warnings], [[], ['INVALID_ARGUMENT']]);
  await cluster.admin.alterTopicConfig('mails', { set: { 'cleanup.policy': 'queue' } });
  await queue.send('b');
  await held.started(2);
  assert.equal(held.values, ['a', 'b']);
});

test("a call does not inherit the refusal of a worker's earlier try", async () => {
  // The change of the topic wakes the worker, whose try then races with the call.
  for (let round = 0; round < 20; round++) {
    const name = `converted-${round}`;
    await cluster.admin.createTopic(name, { partitions: 1 });
    const queue = open({}, name);
    queue.process(() => undefined);
    await assertRejected(queue.send('a'), 'INVALID_ARGUMENT');
    await cluster.admin.alterTopicConfig(name, { set: { 'cleanup.policy': 'queue' } });
    await queue.send('b');
    await queue.close();
    await cluster.admin.deleteTopic(name);
  }
});

for (const place of ['in the process', 'over TCP'])
  test(`${place}: after its topic is deleted, a queue starts empty, and its workers, listeners and settings go on`, async () => {
    const client = place === 'over TCP' ? await connect({ brokers: cluster.addresses }) : undefined;
    const name = `deleted-${place.length}`;
    const queue = (client ?? cluster).queue<string>(name, { limit: { running: 7 } });
    try {
      queue.on('warning', () => undefined);
      const events = await eventsOf(queue);
      const held = new HeldJobs();
      queue.process(held.handler, { concurrency: 2 });
      await queue.send('old', { id: 'a' });
      await held.started(1);
      const lost = queue.result(await queue.send('lost', { delayMs: HOUR })).catch(({ code }) => code);
      await queue.stats();
      await (client ?? cluster).admin.deleteTopic(name);
      await queue.send('new', { id: 'b' });
      await held.started(2);
      held.settle('old', 'of the old queue');
      held.settle('new', 'of the new queue');
      assert.equal([await queue.result('b'), await lost], ['of the new queue', 'JOB_NOT_FOUND']);
      await until('the event has arrived', () => events.length > 0);
      assert.equal([events, await countsOf(queue)], [['completed b'], { completed: 1 }]);
      assert.is((await queue.settings()).limit.running, 7);
    } finally {
      await queue.close({ timeoutMs: 0 });
      await client?.close();
    }
  });

test.run();
