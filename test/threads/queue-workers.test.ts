// time limit: 120 s
// Queues as an application uses them, with real brokers.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect, type FailedJob, type Job } from '../../src/index.ts';
import { assertRejected, rejection } from '../engine/client/error-assertions.ts';
import { partitionOf, sleep, until, withCluster } from './fixtures.ts';

const QUICK = { backoff: { baseMs: 1, maxMs: 5 } };

test('each job is processed once, by one of the workers', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('numbers');
    const done: number[] = [];
    const workers = [1, 2, 3].map(() =>
      queue.process(({ value }) => void done.push(value), { concurrency: 8 }),
    );
    const ids = await queue.sendBatch(Array.from({ length: 2_000 }, (_, value) => ({ value })));
    assert.is(new Set(ids).size, 2_000);
    assert.is(typeof (await queue.send(2_000)), 'string');
    await until('all are done', () => done.length >= 2_001);
    await Promise.all(workers.map((worker) => worker.close()));
    assert.equal(
      done.sort((one, other) => one - other),
      Array.from({ length: 2_001 }, (_, n) => n),
    );
    const idle = { waiting: 0, delayed: 0, running: 0, dead: 0, oldestWaitingMs: 0, isPaused: false };
    assert.equal(await queue.stats(), { ...idle, donePerMinute: 2_001, failedPerMinute: 0 });
  }));

test('no more jobs run at the same time than asked for', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<number>('numbers');
    let running = 0;
    let most = 0;
    let done = 0;
    queue.process(
      async () => {
        most = Math.max(most, ++running);
        await new Promise((resolve) => setTimeout(resolve, 2));
        running--;
        done++;
      },
      { concurrency: 5 },
    );
    await queue.sendBatch(Array.from({ length: 50 }, (_, value) => ({ value })));
    await until('all are done', () => done === 50);
    assert.is(most, 5);
  }));

test('a job that fails is tried again, and becomes a dead letter after the last attempt', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('mails', { ...QUICK, attempts: 3 });
    const attempts: number[] = [];
    const failures: FailedJob<string>[] = [];
    const worker = queue.process(({ attempt }) => {
      attempts.push(attempt);
      throw new Error('no such address');
    });
    worker.on('failed', (failure) => failures.push(failure));
    const id = await queue.send('ada', { key: 'a' });
    await until('it is dead', async () => (await queue.stats()).dead === 1);
    assert.equal(attempts, [1, 2, 3]);
    assert.equal(
      failures.map(({ attempt, isLast }) => [attempt, isLast]),
      [
        [1, false],
        [2, false],
        [3, true],
      ],
    );
    const [letter] = await queue.deadLetters.list();
    const { timestamp, ...rest } = letter;
    assert.equal(rest, {
      id,
      value: 'ada',
      key: 'a',
      attempts: 3,
      reason: 'Error: no such address',
      priority: 0,
    });
    assert.ok(Math.abs(timestamp - Date.now()) < 60_000);
  }));

test('dead letters are sent again or dropped, all or some', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('mails', { attempts: 1 });
    const ids = await queue.sendBatch([{ value: 'a' }, { value: 'b' }, { value: 'c' }, { value: 'd' }]);
    const failing = queue.process(({ value }) => Promise.reject(value));
    failing.on('failed', () => undefined);
    await until('all are dead', async () => (await queue.stats()).dead === 4);
    await failing.close();
    assert.is(await queue.deadLetters.drop([ids[1]]), 1);
    assert.is(await queue.deadLetters.drop([ids[1]]), 0);
    assert.is(await queue.deadLetters.resend([ids[2], ids[1]]), 1);
    const [job] = await queue.receive({ waitMs: 5_000 });
    assert.equal([job.id, job.value, job.attempt], [ids[2], 'c', 1]);
    await job.ack();
    assert.is(await queue.deadLetters.resend(), 2);
    const rest = await queue.receive({ max: 10, waitMs: 5_000 });
    assert.equal(
      rest.map(({ value }) => value),
      ['a', 'd'],
    );
  }));

test('waiting and delayed jobs are removed by their ids, and those that run are not', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    const running = await queue.send('running');
    const [job] = await queue.receive({ waitMs: 5_000 });
    const sentMs = Date.now();
    const ids = await queue.sendBatch([
      { value: 'waiting', priority: 3 },
      { value: 'delayed', delayMs: 100_000 },
      { value: 'kept', delayMs: 100_000 },
    ]);
    const [{ priority, dueMs }] = await queue.peek();
    assert.equal([priority, dueMs], [3, undefined]);
    const [delayed] = await queue.peek({ state: 'delayed' });
    assert.ok(Math.abs((delayed.dueMs ?? 0) - sentMs - 100_000) < 20_000, `it is due at ${delayed.dueMs}`);
    assert.is(await queue.remove([running, ids[0], ids[1], '0-99']), 2);
    const { waiting, delayed: kept, running: held } = await queue.stats();
    assert.equal([waiting, kept, held], [0, 1, 1]);
    await job.ack();
    for (const wrong of [undefined, ids[2]])
      await assertRejected(queue.remove(wrong as never), 'INVALID_ARGUMENT');
  }));

test('a delayed job comes when it is due, an urgent one first', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<string>('q');
    const sentMs = performance.now();
    await queue.send('later', { delayMs: 300 });
    await queue.sendBatch([{ value: 'a' }, { value: 'b' }, { value: 'urgent', priority: 9 }]);
    const values: string[] = [];
    let laterMs = 0;
    queue.process(({ value }) => {
      values.push(value);
      if (value === 'later') laterMs = performance.now() - sentMs;
    });
    await until('all are done', () => values.length === 4);
    assert.equal(values, ['urgent', 'a', 'b', 'later']);
    assert.ok(laterMs >= 299 && laterMs < 10_000, `it came after ${laterMs} ms`);
  }));

test('a job that was sent before is dropped, also after a failover and when the first one is done', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('q');
    const once = { dedupeId: 'invoice 7' };
    const id = await queue.send(1, once);
    const ids = await queue.sendBatch([
      { value: 2, ...once },
      { value: 3, dedupeId: 'invoice 8', dedupeMs: 1 },
    ]);
    assert.equal([ids[0] === id, ids[1] === id], [true, false]);
    assert.is((await queue.find(ids[0])).state, 'waiting');
    const jobs = await queue.receive({ max: 10, waitMs: 5_000 });
    assert.equal(
      jobs.map(({ value }) => value),
      [1, 3],
    );
    await Promise.all(jobs.map((job) => job.ack()));
    await cluster.faults.kill(
      cluster.status().topics.find(({ name }) => name === 'q')?.partitions[0].leader ?? 1,
    );
    assert.is(await queue.send(4, once), id);
    await queue.send(5, { dedupeId: 'invoice 8' });
    const later = await queue.receive({ max: 10, waitMs: 5_000 });
    assert.equal(
      later.map(({ value }) => value),
      [5],
    );
  }));

test('received jobs are acknowledged, retried, rejected or extended, once', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    assert.equal(await queue.receive(), []);
    await queue.sendBatch(['a', 'b', 'c'].map((value) => ({ value })));
    const [a, b, c] = await queue.receive({ max: 3, waitMs: 5_000 });
    await a.ack();
    await assertRejected(a.ack(), 'INVALID_RECORD_STATE');
    await b.extend(60_000);
    await b.retry({ delayMs: 10 });
    await c.reject('no good');
    const [again] = await queue.receive({ waitMs: 5_000 });
    assert.equal([again.value, again.attempt], ['b', 2]);
    const [letter] = await queue.deadLetters.list();
    assert.equal([letter.value, letter.reason], ['c', 'no good']);
  }));

test('the jobs of a key are processed one after the other, also when one of them fails', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('q', { ...QUICK, orderBy: 'key' });
    const done = new Map<string | null, number[]>();
    const running = new Set<string | null>();
    const handler = async ({ key, value, attempt }: Job<number>): Promise<void> => {
      assert.not.ok(running.has(key), `two jobs of ${key} at the same time`);
      running.add(key);
      await new Promise((resolve) => setTimeout(resolve, 1));
      running.delete(key);
      if (value % 7 === 3 && attempt === 1) throw new Error('try again');
      done.set(key, [...(done.get(key) ?? []), value]);
    };
    for (const _ of [1, 2]) queue.process(handler, { concurrency: 10 }).on('failed', () => undefined);
    await queue.sendBatch(Array.from({ length: 60 }, (_, value) => ({ value, key: `key ${value % 4}` })));
    await until('all are done', () => [...done.values()].flat().length === 60);
    for (const values of done.values())
      assert.equal(
        values,
        values.slice().sort((a, b) => a - b),
      );
  }));

test('a request resolves to the result of its handler, or rejects with its last error', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const client = await connect({ brokers: cluster.addresses });
    const options = { ...QUICK, attempts: 2 };
    client.queue<number>('q', options).process(async ({ value, attempt }) => {
      if (value === 3 || (value === 2 && attempt === 1)) throw new Error('three is too much');
      return value === 0 ? undefined : { twice: 2 * value };
    });
    const queue = cluster.queue<number>('q', options);
    assert.is(await queue.request(0), undefined);
    const results = await Promise.all([1, 2].map((value) => queue.request<{ twice: number }>(value)));
    assert.equal(
      results.map(({ twice }) => twice),
      [2, 4],
    );
    await assertRejected(queue.request(3), 'HANDLER_FAILED', /three is too much/);
    await client.close();
    await assertRejected(queue.request(1, { timeoutMs: 50 }), 'REQUEST_TIMED_OUT');
    const pending = assertRejected(queue.request(1), 'CLOSED');
    await until('it is sent', async () => (await queue.stats()).waiting === 2);
    await queue.close();
    await pending;
  }));

test('the result of a handler keeps its type', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<number>('q');
    const worker = queue.process(async ({ value }) => ({ twice: 2 * value }));
    const twice = new Promise<number>((resolve) => {
      worker.on('completed', ({ result }) => resolve(result.twice));
    });
    await queue.send(2);
    assert.is(await twice, 4);
  }));

test('close() waits for the handlers, and gives the rest back', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('q');
    let begun = 0;
    let ended = 0;
    const worker = queue.process(
      async () => {
        begun++;
        await new Promise((resolve) => setTimeout(resolve, 50));
        ended++;
      },
      { concurrency: 2 },
    );
    await queue.sendBatch(Array.from({ length: 10 }, (_, value) => ({ value })));
    await until('some have begun', () => begun === 2);
    await worker.close();
    assert.equal([begun, ended], [2, 2]);
    const { waiting, running } = await queue.stats();
    assert.equal([waiting, running], [8, 0]);
    const rest = await queue.receive({ max: 10 });
    assert.equal(new Set(rest.map(({ attempt }) => attempt)), new Set([1]));
  }));

test('close() ends calls of receive(), so that they take no job from others', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const [closed, other] = [cluster.queue<string>('q'), cluster.queue<string>('q')];
    const received = closed.receive({ waitMs: 20_000 });
    await sleep(200);
    await closed.close();
    assert.equal(await received, []);
    await other.send('a');
    assert.is((await other.receive({ waitMs: 1_000 })).length, 1);
  }));

test('close() in a handler warns, and ends after its time; the job comes again', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('q');
    const warnings: string[] = [];
    const aborted: boolean[] = [];
    const worker = queue.process(async ({ signal }) => {
      await worker.close({ timeoutMs: 2_500 });
      aborted.push(signal.aborted);
    });
    worker.on('warning', ({ message }) => warnings.push(message));
    await queue.send(1);
    await until('it is closed', () => aborted.length === 1);
    assert.equal(aborted, [true]);
    assert.match(warnings[0], /handler/);
    assert.is(warnings.length, 2);
    const [job] = await queue.receive({ waitMs: 5_000 });
    assert.is(job.attempt, 2);
  }));

test('a queue that was deleted is created again as a queue', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    const done: string[] = [];
    queue.process(({ value }) => void done.push(value));
    await queue.send('a');
    await until('it is done', () => done.length === 1);
    await cluster.admin.deleteTopic('q');
    await queue.send('b');
    await until('the other is done', () => done.length === 2);
    const config = await cluster.admin.describeTopicConfig('q');
    assert.equal(config['cleanup.policy'], { value: 'queue', source: 'topic' });
  }));

test('a dedupeId that leaders would not remember is rejected', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('q');
    await assertRejected(queue.send(1, { dedupeId: 'ä'.repeat(501) }), 'INVALID_ARGUMENT');
    await queue.send(1, { dedupeId: 'ä'.repeat(500) });
    await queue.send(2, { dedupeId: 'ä'.repeat(500) });
    assert.is((await queue.stats()).waiting, 1);
  }));

test('what cannot be stored as a job is rejected', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<unknown>('q');
    for (const value of [undefined, new Map([['a', 1]]), new Set([1]), () => 1]) {
      await assertRejected(queue.send(value), 'INVALID_RECORD');
      await assertRejected(queue.sendBatch([{ value: 1 }, { value }]), 'INVALID_RECORD');
    }
    const large = 'x'.repeat(2_000_000);
    await assertRejected(queue.send(large), 'MESSAGE_TOO_LARGE', /path/);
    await assertRejected(queue.sendBatch([{ value: large }]), 'MESSAGE_TOO_LARGE', /path/);
    await queue.send(null);
    assert.is((await queue.stats()).waiting, 1);
  }));

test('options of BullMQ are rejected with what to use instead', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const open = (options: object) => () => cluster.queue('q', options);
    assert.throws(open({ defaultJobOptions: {} }), rejection('INVALID_ARGUMENT', /attempts/));
    assert.throws(open({ lockDuration: 1 }), rejection('INVALID_ARGUMENT', /leaseMs/));
    assert.throws(open({ prefix: 'a' }), rejection('INVALID_ARGUMENT', /name/));
    assert.throws(open({ backoff: { type: 'fixed' } }), rejection('INVALID_ARGUMENT', /baseMs/));
  }));

test('no queue can have a name that no topic can have', () =>
  withCluster({}, async (cluster) => {
    for (const name of ['a b', '', '__cluster_metadata'])
      assert.throws(() => cluster.queue(name), rejection('INVALID_TOPIC_EXCEPTION'));
    assert.throws(() => cluster.queue(undefined as never), rejection('INVALID_ARGUMENT'));
  }));

test('a paused worker begins nothing until it is resumed', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('q');
    const done: number[] = [];
    const worker = queue.process(({ value }) => void done.push(value));
    await queue.send(1);
    await until('one is done', () => done.length === 1);
    worker.pause();
    await queue.send(2);
    await new Promise((resolve) => setTimeout(resolve, 100));
    assert.equal(done, [1]);
    worker.resume();
    await until('the other is done', () => done.length === 2);
  }));

test('a paused queue gives no worker jobs, also after a failover, until it is resumed', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    const done: string[] = [];
    queue.process(({ value }) => void done.push(value));
    await queue.send('a');
    await queue.idle();
    assert.equal(done, ['a']);
    await queue.pause();
    await queue.send('b');
    await cluster.faults.kill(partitionOf(cluster, 0, 'q').leader);
    await until('another broker leads', async () => (await queue.stats()).waiting === 1);
    const other = cluster.queue<string>('q');
    assert.equal(await other.receive({ waitMs: 300 }), []);
    const { isPaused, oldestWaitingMs } = await queue.stats();
    assert.ok(isPaused && oldestWaitingMs >= 300, `${isPaused} ${oldestWaitingMs}`);
    await other.resume();
    await queue.idle();
    assert.equal(done, ['a', 'b']);
  }));

test('a value that cannot be decoded becomes a dead letter at once', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<object>('q');
    await queue.ready();
    await cluster.producer().send('q', { value: '{"a":' });
    let calls = 0;
    const worker = queue.process(() => calls++);
    const failures: FailedJob<object>[] = [];
    worker.on('failed', (failure) => failures.push(failure));
    await until('it is dead', async () => (await queue.stats()).dead === 1);
    assert.equal([calls, failures.length, failures[0].isLast], [0, 1, true]);
    const [{ value }] = await queue.deadLetters.list();
    assert.is(value, '{"a":');
  }));

test('work goes on when the leader dies', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<number>('q');
    const done = new Set<number>();
    queue.process(
      async ({ value }) => {
        await new Promise((resolve) => setTimeout(resolve, 1));
        done.add(value);
      },
      { concurrency: 10 },
    );
    for (let n = 0; n < 500; n++) {
      if (n === 200)
        await cluster.faults.kill(
          cluster.status().topics.find(({ name }) => name === 'q')?.partitions[0].leader ?? 1,
        );
      await queue.send(n);
    }
    await until('all are done', () => done.size === 500);
    await until('all are settled', async () => {
      const { waiting, running, delayed } = await queue.stats();
      return waiting + running + delayed === 0;
    });
  }));

test.run();
