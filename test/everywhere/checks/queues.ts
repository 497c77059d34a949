// @ts-nocheck
import * as assert from 'uvu/assert';
import { json, type TidemarkError, UnrecoverableError } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { sleep, until } from '../../threads/fixtures.ts';
import { attempt, type Checks } from '../trial.ts';

const QUICK = { backoff: { baseMs: 1, maxMs: 5 } };
const LEASE_MS = 3_000;

/** These checks do not run against Apache Kafka, which has no queues. */
export const queues: Checks = {
  async 'each job is processed once, some at a time'({ client, name }) {
    const queue = client.queue<number>(name());
    const ids = await queue.sendBatch(Array.from({ length: 200 }, (_, value) => ({ value })));
    assert.is(new Set(ids).size, 200);
    const done: number[] = [];
    let running = 0;
    let most = 0;
    const handler = async ({ value }: { value: number }): Promise<void> => {
      most = Math.max(most, ++running);
      await sleep(1);
      running--;
      done.push(value);
    };
    const workers = [1, 2].map(() => queue.process(handler, { concurrency: 5 }));
    let completed = 0;
    for (const worker of workers) worker.on('completed', () => completed++);
    await queue.send(200);
    await until('all are done', () => done.length >= 201);
    await queue.close();
    assert.equal(
      done.sort((one, other) => one - other),
      Array.from({ length: 201 }, (_, n) => n),
    );
    assert.ok(most > 1 && most <= 10, `${most} jobs ran at the same time`);
    assert.is(completed, 201);
  },

  async 'a job that fails is tried again, and becomes a dead letter after the last attempt'({
    client,
    name,
  }) {
    const queue = client.queue<string>(name(), { ...QUICK, attempts: 3 });
    const failures: [number, boolean][] = [];
    const worker = queue.process(({ value }) => {
      throw value === 'never' ? new UnrecoverableError('no good') : new Error('no such address');
    });
    worker.on('failed', ({ attempt: n, isLast }) => failures.push([n, isLast]));
    const id = await queue.send('ada', { key: 'a' });
    await until('it is dead', async () => (await queue.deadLetters.list()).length === 1);
    assert.equal(failures, [
      [1, false],
      [2, false],
      [3, true],
    ]);
    const [{ timestamp, ...letter }] = await queue.deadLetters.list();
    assert.equal(letter, {
      id,
      value: 'ada',
      key: 'a',
      attempts: 3,
      reason: 'Error: no such address',
      priority: 0,
    });
    assert.ok(Math.abs(timestamp - Date.now()) < 60_000);
    await queue.send('never');
    await until('that is dead too', async () => (await queue.deadLetters.list()).length === 2);
    assert.equal((await queue.deadLetters.list())[1].reason, 'no good');
    await queue.close();
  },

  async 'dead letters are sent again or dropped'({ client, name }) {
    const queue = client.queue<string | null>(name(), { attempts: 1 });
    const ids = await queue.sendBatch([{ value: 'a' }, { value: null }, { value: 'c', key: 'k' }]);
    const failing = queue.process(({ value }) => Promise.reject(value));
    failing.on('failed', () => undefined);
    await until('all are dead', async () => (await queue.deadLetters.list()).length === 3);
    await failing.close();
    assert.is(await queue.deadLetters.drop([ids[0]]), 1);
    assert.is(await queue.deadLetters.drop([ids[0]]), 0);
    assert.is(await queue.deadLetters.resend(), 2);
    assert.equal(await queue.deadLetters.list(), []);
    const jobs = await queue.receive({ max: 2, waitMs: 10_000 });
    if (jobs.length < 2) jobs.push(...(await queue.receive({ waitMs: 10_000 })));
    assert.equal(
      jobs.map(({ value, key, attempt: n }) => [value, key, n]),
      [
        [null, null, 1],
        ['c', 'k', 1],
      ],
    );
    await Promise.all(jobs.map((job) => job.ack()));
    await queue.close();
  },

  async 'a worker keeps a job for as long as it takes'({ client, name }) {
    const queue = client.queue<string>(name(), { leaseMs: LEASE_MS });
    let begun = 0;
    let rejection: TidemarkError | undefined;
    const workers = [1, 2].map(() =>
      queue.process(async () => {
        begun++;
        await sleep(1.7 * LEASE_MS);
      }),
    );
    let isDone = false;
    for (const worker of workers) {
      worker.on('completed', () => {
        isDone = true;
      });
      worker.on('warning', (warning) => {
        rejection = warning;
      });
    }
    await queue.send('long');
    const endMs = performance.now() + 10_000 + 3 * LEASE_MS;
    while (!isDone && rejection === undefined && performance.now() < endMs) await sleep(20);
    await queue.close();
    assert.equal([isDone, begun, rejection], [true, 1, undefined]);
  },

  async 'received jobs are acknowledged, tried again, rejected or extended'({ client, name }) {
    const queue = client.queue<string>(name());
    await queue.sendBatch(['a', 'b', 'c'].map((value) => ({ value })));
    const jobs = await queue.receive({ max: 3, waitMs: 10_000 });
    while (jobs.length < 3) jobs.push(...(await queue.receive({ max: 3 - jobs.length, waitMs: 10_000 })));
    const [a, b, c] = jobs;
    await a.ack();
    await assertRejected(a.ack(), 'INVALID_RECORD_STATE');
    await b.extend(60_000);
    await b.retry({ delayMs: 10 });
    await c.reject('no good');
    const [again] = await queue.receive({ waitMs: 10_000 });
    assert.equal([again.value, again.attempt], ['b', 2]);
    await again.ack();
    const [letter] = await queue.deadLetters.list();
    assert.equal([letter.value, letter.reason], ['c', 'no good']);
    assert.equal(await queue.receive(), []);
    await queue.close();
  },

  async 'a request resolves to the result of its handler'({ client, name }) {
    const queue = client.queue<number>(name(), { ...QUICK, attempts: 1 });
    queue
      .process(({ value }) => {
        if (value === 3) throw new Error('three is too much');
        return 2 * value;
      })
      .on('failed', () => undefined);
    assert.equal(await Promise.all([1, 2].map((value) => queue.request(value))), [2, 4]);
    await assertRejected(queue.request(3), 'HANDLER_FAILED', /three is too much/);
    await queue.close();
  },

  async 'a job belongs to a transaction'({ client, name }) {
    const topic = name();
    const queue = client.queue<string>(topic);
    await queue.ready();
    const producer = client.producer({ value: json });
    for (const value of ['aborted', 'committed'])
      await producer
        .transaction(async (tx) => {
          await tx.send(topic, { value });
          await tx.sendJob(queue, `${value} too`);
          if (value === 'aborted') throw new Error('on purpose');
        })
        .catch(() => undefined);
    const done: string[] = [];
    queue.process(({ value }) => void done.push(value));
    await queue.send('last');
    await until('all are done', () => done.includes('last'));
    assert.equal(done, ['committed', 'committed too', 'last']);
    await queue.close();
  },

  async 'close() waits for the handlers, and others get the rest'({ client, name }) {
    const topic = name();
    const queue = client.queue<number>(topic);
    let begun = 0;
    let ended = 0;
    const worker = queue.process(
      async () => {
        begun++;
        await sleep(50);
        ended++;
      },
      { concurrency: 2 },
    );
    await queue.sendBatch(Array.from({ length: 10 }, (_, value) => ({ value })));
    await until('some have begun', () => begun >= 2);
    await worker.close();
    assert.is(begun, ended);
    const rest: number[] = [];
    queue.process(({ attempt: n }) => void rest.push(n));
    await until('the rest is done', () => rest.length === 10 - begun);
    assert.equal(new Set(rest), new Set([1]));
    await queue.close();
  },

  async 'idle() waits until all jobs are done'({ client, name }) {
    const queue = client.queue<number>(name());
    await queue.idle();
    await queue.sendBatch([1, 2, 3].map((value) => ({ value })));
    let done = 0;
    queue.process(async () => {
      await sleep(20);
      done++;
    });
    await queue.idle();
    assert.is(done, 3);
    await queue.close();
  },

  async 'a topic that others need is not a queue'({ client, topic }) {
    const queue = client.queue(await topic());
    await assertRejected(queue.send(1), 'INVALID_ARGUMENT');
    await queue.close();
  },

  'jobs wait: delayMs': ({ client, name }) => attempt(() => client.queue(name()).send(1, { delayMs: 10 })),
  'jobs pass others: priority': ({ client, name }) =>
    attempt(() => client.queue(name()).send(1, { priority: 9 })),
  'jobs have attempts, backoff and timeoutMs of their own': ({ client, name }) =>
    attempt(() => client.queue(name()).send(1, { attempts: 1 })),
  'repeated jobs are dropped: dedupeId': ({ client, name }) =>
    attempt(() => client.queue(name()).send(1, { dedupeId: 'a' })),
  'jobs of a transaction have options too: tx.sendJob()': ({ client, name }) =>
    attempt(async () => {
      const queue = client.queue<string>(name());
      const send = client
        .producer()
        .transaction((tx) => tx.sendJob(queue, 'a', { delayMs: 3_600_000, priority: 9 }));
      assert.is((await queue.find(await send)).state, 'delayed');
    }),
  "jobs of a key keep their order: orderBy: 'key'": ({ client, name }) =>
    attempt(() => client.queue(name(), { orderBy: 'key' })),
  'workers share a limit: rateLimit': ({ client, name }) =>
    attempt(() =>
      client
        .queue(name())
        .process(() => undefined, { rateLimit: { jobs: 1 } })
        .close(),
    ),
  'schedule() and unschedule()': ({ client, name }) =>
    attempt(async () => {
      const queue = client.queue(name());
      await queue.schedule('daily', { cron: '0 3 * * *' }, 1);
      await queue.unschedule('daily');
    }),
  'stats()': ({ client, name }) => attempt(() => client.queue(name()).stats()),
  'pause() and resume() of a queue': ({ client, name }) =>
    attempt(async () => {
      const queue = client.queue(name());
      await queue.pause();
      await queue.resume();
    }),
  'a job is found by its id: find()': ({ client, name }) =>
    attempt(async () => {
      const queue = client.queue<string>(name());
      const id = await queue.send('a');
      const { state, value, attempts } = await queue.find(id);
      assert.equal([state, value, attempts], ['waiting', 'a', 0]);
      const [job] = await queue.receive({ waitMs: 10_000 });
      assert.is((await queue.find(id)).state, 'running');
      await job.ack();
      assert.is((await queue.find(id)).state, 'done');
    }),
  'delayed jobs begin at once: promote()': ({ client, name }) =>
    attempt(async () => {
      const queue = client.queue<string>(name());
      assert.is(await queue.promote(), 0);
      const id = await queue.send('a', { delayMs: 3_600_000 });
      assert.is(await queue.promote([id]), 1);
      assert.is((await queue.receive({ waitMs: 10_000 })).length, 1);
    }),
  'jobs begin at another time, or with another priority: reschedule()': ({ client, name }) =>
    attempt(async () => {
      const queue = client.queue<string>(name());
      const id = await queue.send('a');
      assert.is(await queue.reschedule(id, { delayMs: 3_600_000, priority: 9 }), true);
      const { state, priority } = await queue.find(id);
      assert.equal([state, priority], ['delayed', 9]);
    }),
  'peek(), remove() and purge()': ({ client, name }) =>
    attempt(async () => {
      const queue = client.queue(name());
      assert.equal(await queue.peek(), []);
      await queue.remove(['0-1']);
      await queue.purge();
    }),
};
