// A queue is a topic: transactions and producers write to it, its log is cleaned, and it can be deleted.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { json } from '../../../src/index.ts';
import { partitionOf, valuesOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { countsOf, HeldJobs, HOUR, named, untilState } from '../../queue/api-fixtures.ts';
import { assertOutlivesTopic } from '../../queue/deleted-topic.ts';
import { sleep, until } from './fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

test('the jobs of a transaction exist as soon as its commit resolves, and never after an abort', () =>
  withQueues({ brokers: 3 }, async ({ cluster, open }) => {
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
  }));

test('a job that cannot be sent aborts its transaction', () =>
  withQueues({}, async ({ cluster, open }) => {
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
  }));

test('what a producer sends to a queue that was never used is a job', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open();
    await cluster.producer({ value: json }).send(queue.name, { value: 'a' });
    assert.equal(await countsOf(queue), { waiting: 1 });
  }));

test('the records of an ordinary topic are no jobs until it is made a queue, and then its worker gets them', () =>
  withQueues({}, async ({ cluster, open }) => {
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
  }));

test("a call does not inherit the refusal of a worker's earlier try", () =>
  withQueues({}, async ({ cluster, open }) => {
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
  }));

test('after its topic is deleted, a queue starts empty, and its workers, listeners and settings go on', () =>
  withQueues({ brokers: 3 }, ({ cluster }) => assertOutlivesTopic(cluster)));

test('a new listener on a deleted queue does not hold up the next send', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open();
    queue.on('progress', () => undefined);
    await queue.send('old');
    await cluster.admin.deleteTopic(queue.name);
    queue.on('completed', () => undefined);
    await queue.send('new');
    // The subscription would warn when it gives up, after ten seconds.
    assert.equal([queue.warnings, await countsOf(queue)], [[], { waiting: 1 }]);
  }));

test('get is right while old jobs are copied to the end of the log', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open({ attempts: 1, keep: { completed: { count: 0 } } });
    await queue.send('delayed', { id: 'delayed', delayMs: HOUR });
    await cluster.admin.alterTopicConfig(queue.name, { set: { 'segment.bytes': 65_536 } });
    await queue.sendBatch(named('failed', 'running'));
    const held = new HeldJobs();
    queue.process(
      async (job) => {
        if (job.id === 'failed') throw new Error('on purpose');
        if (job.id === 'running') await job.progress(50).then(() => held.handler(job));
      },
      { concurrency: 10 },
    );
    await held.started(1);
    await untilState(queue, 'failed', 'failed');
    const read = () => Promise.all(['delayed', 'failed', 'running'].map((id) => queue.get(id)));
    const before = await read();
    const starts = new Set<number>();
    await until('the start of the log has moved several times', async () => {
      await queue.sendBatch(new Array(5).fill({ value: '.'.repeat(10_000) }));
      assert.equal(await read(), before);
      return starts.add(partitionOf(cluster, 0, queue.name).logStart).size > 3;
    });
    held.release();
  }));

test('a schedule that replaces another ends its ticks', () =>
  withQueues({}, async ({ open }) => {
    const queue = open();
    await queue.schedule('tick', { everyMs: 1_000 }, 'old');
    await until('it has fired', async () => (await queue.stats()).waiting === 1);
    await open({}, queue.name).schedule('tick', { everyMs: HOUR }, 'new');
    await sleep(10_000);
    assert.equal(await countsOf(queue), { waiting: 1 });
  }));

test('a pending result() rejects when its queue is deleted', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open();
    const rejected = assertRejected(queue.result(await queue.send('a')), 'QUEUE_NOT_FOUND');
    await sleep(100);
    await cluster.admin.deleteTopic(queue.name);
    await rejected;
  }));

test.run();
