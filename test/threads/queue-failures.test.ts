// What becomes of a job, and of its worker, when a handler or a listener fails on purpose or by mistake.
// also in npm test: it covers queues
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Job, UnrecoverableError } from '../../src/index.ts';
import { until, withCluster } from './fixtures.ts';

test('a handler can give its job up, or put it off', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { attempts: 3 });
    const events: unknown[] = [];
    const worker = queue.process(async (job) => {
      if (job.value === 'a' && job.attempt === 2) await job.reject('nobody lives there');
      else await job.retry({ delayMs: 10 });
    });
    worker.on('failed', ({ error, isLast, retryInMs }) =>
      events.push(isLast ? [retryInMs, (error as Error).message] : retryInMs),
    );
    worker.on('completed', () => events.push('completed'));
    await queue.send('a');
    await until('it is dead', () => events.length === 2);
    assert.equal(events, [10, [0, 'nobody lives there']]);
    await queue.send('b');
    await until('the other is dead', () => events.length === 5);
    const [, letter] = await queue.deadLetters.list();
    assert.is(letter.attempts, 3);
    assert.equal(events.slice(2), [10, 10, [0, letter.reason]]);
  }));

test('an UnrecoverableError makes a dead letter at once, and other values are shown as they are', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<unknown>('q', { attempts: 2, backoff: { baseMs: 1 } });
    const worker = queue.process(({ value }) => {
      throw value === 'a' ? new UnrecoverableError('no such address') : value;
    });
    worker.on('failed', () => undefined);
    await queue.sendBatch(['a', { status: 503 }].map((value) => ({ value })));
    await until('both are dead', async () => (await queue.stats()).dead === 2);
    assert.equal(
      (await queue.deadLetters.list()).map(({ attempts, reason }) => [attempts, reason]),
      [
        [1, 'no such address'],
        [2, '{ status: 503 }'],
      ],
    );
  }));

test('without a listener a worker warns of the first attempt that fails, and of the first dead letter', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<string>('q', { attempts: 3, backoff: { baseMs: 1 } });
    const causes: unknown[] = [];
    const worker = queue.process(async (job) => {
      if (job.value === 'later' && job.attempt === 1) await job.retry();
      else if (job.value !== 'later') throw `${job.value} ${job.attempt}`;
    });
    worker.on('warning', ({ cause }) => causes.push(cause));
    await queue.send('later');
    await queue.idle();
    assert.equal(causes, []);
    await queue.send('a');
    await until('it is dead', async () => (await queue.stats()).dead === 1);
    await queue.send('b');
    await until('the other is dead', async () => (await queue.stats()).dead === 2);
    assert.equal(causes, ['a 1', 'a 3']);
  }));

test('a listener that throws does not stop its worker', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const uncaught: unknown[] = [];
    const note = (error: unknown): void => void uncaught.push(error);
    process.on('uncaughtException', note);
    const fail = (): never => {
      throw 'the fault of a listener';
    };
    const queue = cluster.queue<number>('q', { attempts: 1 });
    const handlers: ((job: Job<number>) => unknown)[] = [
      ({ value }) => value === 2 && fail(),
      async () => undefined,
    ];
    for (const handler of handlers) {
      const worker = queue.process(handler);
      worker.on('completed', fail).on('failed', fail);
      await queue.sendBatch([1, 2, 3, 4].map((value) => ({ value })));
      await until('all are done', async () => (await queue.stats()).waiting === 0 && worker.running === 0);
      await worker.close();
    }
    process.off('uncaughtException', note);
    assert.equal(uncaught, new Array(8).fill('the fault of a listener'));
  }));

test.run();
