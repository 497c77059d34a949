// Workers and `result`: pausing, replacing, closing, batches, and listeners that fail.
import { AsyncLocalStorage } from 'node:async_hooks';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { TidemarkError } from '../../src/index.ts';
import { Results } from '../../src/queue/client/results.ts';
import { assertRejected, outcomeOf, rejection } from '../engine/client/error-assertions.ts';
import { until } from '../threads/fixtures.ts';
import {
  countsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  NO_BACKOFF,
  named,
  numbers,
  quiesce,
  shareCluster,
} from './api-fixtures.ts';

const { cluster, open } = await shareCluster();

test('a paused worker starts nothing, not even a job that is already on its way', async () => {
  const queue = open();
  const held = new HeldJobs();
  const worker = queue.process(held.handler);
  await until('the worker has joined', async () => (await queue.stats()).workers === 1);
  const sent = queue.send('a');
  // The request leaves in one of the next microtasks.
  for (let n = 0; n < 10; n++) await null;
  worker.pause();
  await sent;
  await until('the job waits', async () => (await queue.stats()).waiting === 1);
  assert.equal([held.values, await fieldsOf(queue, await sent, 'attempts', 'stalls')], [[], [0, 0]]);
  worker.resume();
  await held.started(1);
  held.release();
});

test('a worker with a name closes the earlier one with that name, which finishes its job', async () => {
  const queue = open();
  const old = new HeldJobs();
  queue.process(old.handler, { name: 'mailer', concurrency: 5 });
  await queue.send('a', { id: 'a' });
  await old.started(1);
  open({}, queue.name).process(() => 'new', { name: 'mailer' });
  open().process(() => 'of another queue', { name: 'mailer' });
  const ids = await queue.sendBatch(named('b', 'c'));
  old.settle('a', 'old');
  assert.equal(await Promise.all(['a', ...ids].map((id) => queue.result(id))), ['old', 'new', 'new']);
  await until('the old worker has gone', async () => (await queue.stats()).workers === 1);
});

test('close() stores the outcomes of running handlers, which may still send, and starts no other job', async () => {
  const queue = open({ attempts: 1 });
  const held = new HeldJobs();
  await queue.sendBatch(named('returns', 'throws', 'waits'));
  queue.process(held.handler, { concurrency: 2 });
  await held.started(2);
  const closed = queue.close();
  assert.is(queue.close(), closed);
  assert.throws(() => queue.process(held.handler), rejection('CLOSED'));
  await queue.send('sent meanwhile');
  held.settle('returns');
  held.settle('throws', new Error('on purpose'));
  await closed;
  await assertRejected(queue.send('too late'), 'CLOSED');
  assert.equal(await countsOf(open({}, queue.name)), { waiting: 2, completed: 1, failed: 1 });
});

test('close() does not wait for a pause or a rate limit, and may overlap the start', async () => {
  const queue = open({ limit: { rate: { jobs: 1, perMs: HOUR } } });
  await queue.process(() => undefined).close();
  const worker = queue.process(() => undefined);
  await queue.result((await queue.sendBatch(named('a', 'b')))[0]);
  await queue.pause();
  assert.is(await outcomeOf(worker.close()), undefined);
  const { workers, waiting } = await queue.stats();
  assert.equal([workers, waiting, queue.warnings], [0, 1, []]);
});

test('each job of a batch has its own result, error, postponement and count of attempts', async () => {
  const queue = open({ attempts: 3, ...NO_BACKOFF });
  await queue.sendBatch([...named('good', 'bad', 'later'), { id: 'brief', value: 'brief', attempts: 1 }]);
  let calls = 0;
  queue.processBatch((jobs) => {
    if (++calls === 1) throw new Error('all');
    return jobs.map((job) => {
      if (job.id === 'later' && calls === 2) return job.postpone(0);
      return job.id === 'bad' ? new Error('own') : job.id;
    });
  });
  await queue.idle();
  const outcomes = ['good', 'bad', 'later', 'brief'].map((id) =>
    fieldsOf(queue, id, 'state', 'result', 'errors'),
  );
  assert.equal(await Promise.all(outcomes), [
    ['completed', 'good', ['all']],
    ['failed', undefined, ['all', 'own', 'own']],
    ['completed', 'later', ['all']],
    ['failed', undefined, ['all']],
  ]);
});

test('result() serves those who wait even if nothing is kept', async () => {
  const none = { count: 0 };
  const queue = open({ attempts: 1, keep: { completed: none, failed: none, cancelled: none } });
  const ids = await queue.sendBatch(named('completed', 'failed', 'cancelled', 'removed'));
  const outcomes = ids.map((id) => outcomeOf(queue.result(id)));
  await queue.cancel('cancelled');
  await queue.remove('removed');
  queue.process(({ id }) => (id === 'failed' ? Promise.reject(new Error('on purpose')) : 'result'));
  assert.equal(
    (await Promise.all(outcomes)).map((outcome) => (outcome as TidemarkError).code ?? outcome),
    ['result', 'JOB_FAILED', 'JOB_CANCELLED', 'JOB_NOT_FOUND'],
  );
  assert.equal(await countsOf(queue), {});
});

test('result() rejects when its signal aborts or its queue closes, and leaves the job alone', async () => {
  const queue = open();
  const id = await queue.send('a');
  const controller = new AbortController();
  const [aborted, closed] = [{ signal: controller.signal }, {}].map((each) =>
    outcomeOf(queue.result(id, each)),
  );
  await quiesce(queue);
  controller.abort('enough');
  assert.is(await aborted, 'enough');
  await queue.close();
  assert.ok(rejection('CLOSED')(await closed));
  assert.equal(await countsOf(open({}, queue.name)), { waiting: 1 });
});

test('a worker warns of its first failed attempt, unless someone listens for failures', async () => {
  for (const hasListener of [false, true]) {
    const queue = open<number>({ attempts: 1 });
    if (hasListener) queue.on('failed', () => undefined);
    await queue.sendBatch(numbers(3));
    queue.process(() => Promise.reject(new Error('on purpose')));
    await queue.idle();
    assert.equal(queue.warnings, hasListener ? [] : ['HANDLER_FAILED']);
  }
});

test('listeners that throw stop neither the worker nor the events', async () => {
  const uncaught: unknown[] = [];
  const onUncaught = (error: unknown): void => void uncaught.push(error);
  const fail = (): never => {
    throw 'a listener';
  };
  process.on('uncaughtException', onUncaught);
  try {
    const queue = open<number>({ attempts: 1 });
    queue.on('completed', fail).on('failed', fail);
    await queue.sendBatch(numbers(4));
    const worker = queue.process(({ value }) => value === 2 && fail(), { concurrency: 4 });
    worker.on('completed', fail).on('failed', fail);
    await until('each listener has thrown for each job', () => uncaught.length >= 8);
    assert.equal(await countsOf(queue), { completed: 3, failed: 1 });
    assert.equal(uncaught, new Array(8).fill('a listener'));
  } finally {
    process.off('uncaughtException', onUncaught);
  }
});

test('a new listener on a deleted queue does not hold up the next send', async () => {
  const queue = open();
  queue.on('progress', () => undefined);
  await queue.send('old');
  await cluster.admin.deleteTopic(queue.name);
  queue.on('completed', () => undefined);
  await queue.send('new');
  // The subscription would warn when it gives up, after ten seconds.
  assert.equal([queue.warnings, await countsOf(queue)], [[], { waiting: 1 }]);
});

test("a handler does not inherit the asynchronous context of another job's handler", async () => {
  const queue = open();
  const tenant = new AsyncLocalStorage<string>();
  const inherited: unknown[] = [];
  await queue.sendBatch(named('a', 'b', 'c'));
  queue.process((job) => {
    inherited.push(tenant.getStore());
    tenant.run(job.value, () => void job.progress(1));
  });
  await queue.idle();
  assert.equal(inherited, [undefined, undefined, undefined]);
});

test('result() of a job that is not kept is not that of an earlier job with its id', async () => {
  const results: Results = new Results(
    {
      get: async () => {
        results.onEvent('completed', 'a', 'earlier');
        return undefined;
      },
      flush: async () => undefined,
    },
    { subscribe: async () => undefined, catchUp: async () => results.onEvent('completed', 'a', 'latest') },
  );
  assert.is(await results.wait('a', undefined), 'latest');
});

test('idle() and result() include a job whose send has not resolved yet', async () => {
  const queue = open();
  queue.process(({ value }) => value);
  await queue.ready();
  // Each of these changes takes a round trip, and the send waits for them.
  const delay = () => Promise.all(Array.from({ length: 20 }, () => queue.resume()));
  const [, , result] = await Promise.all([delay(), queue.send('a', { id: 'a' }), queue.result('a')]);
  const [, , counts] = await Promise.all([
    delay(),
    queue.send('b'),
    queue.idle().then(() => countsOf(queue)),
  ]);
  assert.equal([result, counts], ['a', { completed: 2 }]);
});

test.run();
