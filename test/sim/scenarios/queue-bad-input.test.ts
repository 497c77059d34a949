// Each kind of bad input has a defined result and a clear error, and affects no other job.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue } from '../../../src/index.ts';
import { assertRejected, rejection } from '../../engine/client/error-assertions.ts';
import { countsOf, HeldJobs } from '../../queue/api-fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

test('unknown options, and values outside their range, are rejected', () =>
  withQueues({}, async ({ open }) => {
    const queue = open();
    const sendOptions = [
      ...[{ priorty: 1 }, { priority: 0.5 }, { delayMs: -1 }, { delayMs: Number.NaN }, { attempts: 0 }],
      ...[{ id: 7 }, { id: '' }, { key: 'k'.repeat(257) }, { name: '\ud800' }, { ifExists: 'replace' }],
      ...[{ backoff: 5 }, { backoff: { baseMs: 9, maxMs: 1 } }, { timeoutMs: 0 }, null, 5],
    ];
    for (const options of sendOptions)
      await assertRejected(queue.send('a', options as never), 'INVALID_ARGUMENT');
    const queueOptions = [
      ...[{ limits: {} }, { limit: { running: 0 } }, { limit: { rate: { jobs: 1 } } }, { limit: 5 }],
      ...[
        { keep: { done: {} } },
        { keep: { completed: 5 } },
        { orderBy: 'id' },
        { schema: {} },
        { leaseMs: 1 },
      ],
    ];
    for (const options of queueOptions) {
      assert.throws(() => open(options as never), rejection('INVALID_ARGUMENT'));
      await assertRejected(queue.configure(options as never), 'INVALID_ARGUMENT');
    }
    for (const options of [{ concurrency: 0 }, { concurrency: Number.NaN }, { size: 5 }, { name: '' }])
      assert.throws(() => queue.process(() => undefined, options), rejection('INVALID_ARGUMENT'));
    assert.throws(() => queue.process('./handler.js' as never), rejection('INVALID_ARGUMENT'));
    assert.throws(() => open({}, 'no spaces'), rejection('INVALID_ARGUMENT'));
    const calls = [
      () => queue.get(7 as never),
      () => queue.cancel(undefined as never),
      () => queue.remove(['a'] as never),
      () => queue.remove({ status: 'failed' } as never),
      () => queue.list({ state: 'active' as never }),
      () => queue.list({ limit: 0 }),
      () => queue.list({ after: { cursor: 'not a cursor' } }),
      () => queue.reschedule('a', {}),
      () => queue.result('a', { signal: 5_000 as never }),
      () => queue.sendBatch(['a'] as never),
    ];
    for (const call of calls) await assertRejected(call(), 'INVALID_ARGUMENT');
    assert.equal(await countsOf(queue), {});
  }));

test('an option of BullMQ is rejected with the name of its replacement', () =>
  withQueues({}, async ({ open }) => {
    const queue = open();
    const options = { jobId: /Use id/, delay: /Use delayMs/ };
    for (const [option, hint] of Object.entries(options))
      await assertRejected(queue.send('a', { [option]: 1 }), 'INVALID_ARGUMENT', hint);
    const limiter = { limiter: { max: 1 } } as never;
    assert.throws(
      () => queue.process(() => undefined, limiter),
      rejection('INVALID_ARGUMENT', /option limit/),
    );
    await assertRejected(openQueue('q', { connection: {} } as never), 'INVALID_ARGUMENT', /dataDir/);
  }));

test("a queue and a job have none of BullMQ's members, so code can tell them from BullMQ's", () =>
  withQueues({}, async ({ open }) => {
    const queue = open();
    const held = new HeldJobs();
    queue.process(held.handler);
    await queue.send('a');
    await held.started(1);
    held.release();
    const members = ['add', 'addBulk', 'getJob', 'data', 'opts', 'updateProgress'];
    assert.equal(
      members.filter((name) => name in queue || name in held.jobs[0]),
      [],
    );
  }));

test("send rejects the three arguments of BullMQ's add", () =>
  withQueues({}, async ({ open }) => {
    const queue = open();
    const sent = Reflect.apply(queue.send, queue, ['welcome', { name: 'Ada' }, { attempts: 3 }]);
    await assertRejected(sent, 'INVALID_ARGUMENT', /two arguments/);
    assert.equal(await queue.list(), []);
  }));

test("a worker rejects a listener with BullMQ's two parameters", () =>
  withQueues({}, async ({ open }) => {
    const worker: NodeJS.EventEmitter = open().process(() => undefined);
    const listener = (job: unknown, outcome: unknown) => [job, outcome];
    assert.throws(() => worker.on('failed', listener), rejection('INVALID_ARGUMENT', /job, error/));
    assert.throws(() => worker.once('completed', listener), rejection('INVALID_ARGUMENT', /job, result/));
  }));

test("a listener for an event that does not exist is rejected with a hint, but 'error' is allowed", () =>
  withQueues({}, async ({ open }) => {
    const queue = open();
    const worker: NodeJS.EventEmitter = queue.process(() => undefined);
    const listener = (): void => undefined;
    const hints = { complete: /mean 'completed'/, drained: /idle/, active: /handler/ };
    for (const emitter of [queue as NodeJS.EventEmitter, worker]) {
      for (const [event, hint] of Object.entries(hints))
        assert.throws(() => emitter.on(event, listener), rejection('INVALID_ARGUMENT', hint));
      assert.is(emitter.on('error', listener).listenerCount('error'), 1);
    }
    assert.throws(() => worker.once('progress', listener), rejection('INVALID_ARGUMENT', /on the queue/));
  }));

test("a transaction takes neither ifExists: 'reject' nor a signal", () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open();
    for (const options of [{ id: 'a', ifExists: 'reject' }, { signal: new AbortController().signal }])
      await assertRejected(
        cluster.producer().transaction((tx) => tx.sendJob(queue, 'a', options as never)),
        'INVALID_ARGUMENT',
      );
    assert.equal(await queue.list(), []);
  }));

test.run();
