// What a queue promises. The tests that need other processes are in promises-crashes.test.ts, and those of damaged
// files in promises-damage.test.ts.
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { makeTemporaryDirectory } from '../../src/engine/data-directory/data-directory.ts';
import { UnrecoverableError } from '../../src/index.ts';
import { JOB_STATES } from '../../src/queue/core/job.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { sleep, until } from '../threads/fixtures.ts';
import {
  countsOf,
  eventsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  NO_BACKOFF,
  named,
  numbers,
  quiesce,
  shareCluster,
  untilState,
} from './api-fixtures.ts';

const root = makeTemporaryDirectory();
const dataDir = join(root, 'data');
process.once('exit', () => rmSync(root, { recursive: true, force: true }));
const { cluster, open } = await shareCluster({ dataDir, durability: 'os' });

/** Kills the broker and starts it again, so that it knows only what is in its files. */
const crashBroker = (): Promise<void> => cluster.faults.restart(1);

test('delivery is at least once: a job whose outcome was never stored runs again', async () => {
  const queue = open();
  const held = new HeldJobs();
  const worker = queue.process(held.handler);
  const id = await queue.send('a');
  await held.started(1);
  await worker.close({ timeoutMs: 0 });
  held.settle('a', 'too late');
  queue.process((job) => `again as ${job.id}`);
  assert.is(await queue.result(id), `again as ${id}`);
});

test('a job is in exactly one state, on which get, list, stats and events agree', async () => {
  const queue = open({ attempts: 1 });
  const events = await eventsOf(open({}, queue.name));
  const held = new HeldJobs();
  queue.process(held.handler);
  await queue.sendBatch(named('completed', 'failed', 'running', 'waiting', 'cancelled'));
  await queue.send('delayed', { id: 'delayed', delayMs: HOUR });
  await queue.cancel('cancelled');
  await held.started(1);
  held.settle('completed');
  await held.started(2);
  held.settle('failed', new Error('on purpose'));
  await held.started(3);
  const stats = await queue.stats();
  for (const state of JOB_STATES) {
    const expected = state === 'suspended' ? [] : [state];
    assert.equal(
      (await queue.list({ state })).map(({ id }) => id),
      expected,
    );
    assert.is(stats[state], expected.length, state);
    assert.is((await queue.get(state))?.state, expected[0]);
  }
  assert.is((await queue.list()).length, 6);
  await until('the events have arrived', () => events.length >= 3);
  assert.equal(events, ['cancelled cancelled', 'completed completed', 'failed failed']);
  held.release();
});

test('a job ends once, although its handler returns or throws after a cancellation', async () => {
  const queue = open();
  const events = await eventsOf(queue);
  const held = new HeldJobs();
  const worker = queue.process(held.handler, { concurrency: 2 });
  worker.on('completed', ({ job }) => events.push(`the worker has completed ${job.id}`));
  await queue.sendBatch(named('returns', 'throws'));
  await held.started(2);
  assert.is(await queue.cancel({ state: 'running' }), 2);
  held.settle('returns', 'ignored');
  held.settle('throws', new Error('ignored'));
  await worker.close();
  for (const id of ['returns', 'throws'])
    assert.equal(await fieldsOf(queue, id, 'state', 'result', 'errors'), ['cancelled', undefined, []]);
  await queue.close();
  assert.equal(events, ['cancelled returns', 'cancelled throws']);
});

test('running means that the handler was called: a worker holds no more jobs than it has slots', async () => {
  const queue = open<number>();
  await queue.sendBatch(numbers(100));
  const held = new HeldJobs<number>();
  queue.process(held.handler, { concurrency: 3 });
  const batches: number[][] = [];
  await held.started(3);
  queue.processBatch(
    (jobs) => {
      batches.push(jobs.map(({ value }) => value));
      return held.handler(jobs[0]);
    },
    { size: 2, concurrency: 2 },
  );
  await held.started(5);
  await quiesce(queue);
  assert.equal(batches, [
    [3, 4],
    [5, 6],
  ]);
  assert.equal(
    (await queue.list({ state: 'running' })).map(({ value }) => value),
    [0, 1, 2, 3, 4, 5, 6],
  );
  held.settle(1);
  await held.started(6);
  await quiesce(queue);
  assert.equal(await countsOf(queue), { waiting: 92, running: 7, completed: 1 });
  held.release();
});

test('only a throw or a timeout costs an attempt: postponing, a shutdown and a new leader are free', async () => {
  const queue = open({ attempts: 3, ...NO_BACKOFF });
  const held = new HeldJobs();
  const id = await queue.send('a');
  const first = queue.process(held.handler);
  await held.started(1);
  held.settle('a', held.jobs[0].postpone(1));
  await held.started(2);
  held.jobs[1].signal.onabort = () => held.settle('a', new Error('aborted by the shutdown'));
  await first.close({ timeoutMs: 0 });
  assert.equal(await fieldsOf(queue, id, 'state', 'attempts', 'stalls', 'errors'), ['waiting', 0, 0, []]);

  const second = queue.process(held.handler);
  await held.started(3);
  await crashBroker();
  assert.equal(await fieldsOf(queue, id, 'state', 'attempts', 'stalls'), ['running', 1, 0]);
  second.pause();
  held.settle('a', new Error('thrown'));
  await untilState(queue, id, 'waiting');

  queue.process(
    (job) => {
      held.jobs.push(job);
      return job.attempt === 2
        ? new Promise((resolve) => job.signal.addEventListener('abort', resolve))
        : 'done';
    },
    { timeoutMs: 20 },
  );
  assert.is(await queue.result(id), 'done');
  assert.equal(
    held.jobs.map(({ attempt }) => attempt),
    [1, 1, 1, 2, 3],
  );
  assert.equal(await fieldsOf(queue, id, 'attempts', 'errors'), [3, ['thrown', 'JOB_TIMED_OUT']]);
});

for (const ending of ['a timeout', 'a cancellation'])
  test(`after ${ending}, the slot, the key and the limit are held until the handler has settled`, async () => {
    const queue = open({ orderBy: 'key', limit: { running: 2 }, attempts: 1 });
    const [one, other] = [new HeldJobs(), new HeldJobs()];
    queue.process(one.handler);
    await queue.send('slow', { id: 'slow', key: 'k', timeoutMs: ending === 'a timeout' ? 10 : HOUR });
    await one.started(1);
    if (ending === 'a cancellation') await queue.cancel('slow');
    await untilState(queue, 'slow', ending === 'a timeout' ? 'failed' : 'cancelled');
    await queue.sendBatch([{ value: 'same key', key: 'k' }, { value: 'free' }, { value: 'over the limit' }]);
    await quiesce(queue);
    assert.equal(one.values, ['slow']);
    open({}, queue.name).process(other.handler, { concurrency: 5 });
    await other.started(1);
    await quiesce(queue);
    assert.equal(other.values, ['free']);
    one.settle('slow');
    await until('the key is free', () => [...one.values, ...other.values].includes('same key'));
    one.release();
    other.release();
  });

test('an id is taken while its job is unfinished, and for uniqueForMs longer even if the job is not kept', async () => {
  const queue = open({ keep: { completed: { count: 0 } } });
  const held = new HeldJobs();
  await queue.sendBatch([
    { id: 'a', value: 'first' },
    { id: 'a', value: 'while waiting' },
  ]);
  queue.process(held.handler);
  await held.started(1);
  await queue.send('while running', { id: 'a' });
  held.release();
  await queue.idle();
  await queue.send('for an hour', { id: 'a', uniqueForMs: HOUR });
  await queue.send('for a moment', { id: 'b', uniqueForMs: 20 });
  await queue.idle();
  await sleep(30);
  await queue.sendBatch([
    { id: 'a', value: 'too early' },
    { id: 'b', value: 'free again' },
  ]);
  await queue.idle();
  assert.equal(held.values, ['first', 'for an hour', 'for a moment', 'free again']);
  assert.is(await queue.get('a'), undefined);
});

test("ifExists: 'replace' replaces a job that has not started, and runs once more after one that has", async () => {
  const queue = open(NO_BACKOFF);
  const held = new HeldJobs();
  queue.process(held.handler, { concurrency: 5 });
  const replace = (value: string, delayMs = 0) =>
    queue.send(value, { id: 'a', ifExists: 'replace', delayMs });
  await replace('debounced', HOUR);
  await replace('later', 2 * HOUR);
  const { value, times } = (await queue.get('a')) ?? {};
  assert.is(value, 'later');
  assert.ok((times?.due ?? 0) > Date.now() + 1.5 * HOUR);
  await replace('runs');
  await held.started(1);
  await replace('superseded');
  await replace('follows');
  const result = queue.result('a');
  held.settle('runs', new Error('once more'));
  await held.started(2);
  await quiesce(queue);
  assert.equal(held.values, ['runs', 'runs']);
  held.settle('runs', 'first result');
  await held.started(3);
  held.settle('follows', 'last result');
  assert.is(await result, 'last result');
  assert.equal(await countsOf(queue), { completed: 1 });
  assert.is(held.jobs.length, 3);
});

test('settings, the pause and schedules are stored with the queue, and what is omitted stays', async () => {
  const limit = { running: 1, rate: { jobs: 100, perMs: 1_000 }, perKey: { running: 2, rate: null } };
  const first = open({ orderBy: 'key', limit, keep: { failed: { count: 7 } } });
  await first.pause();
  await first.schedule('nightly', { cron: '0 3 * * *', timeZone: 'Asia/Tokyo' }, 'report');
  await first.sendBatch(named('a', 'b'));
  await first.close();
  await open({ keep: { completed: { count: 5 } } }, first.name).ready();
  await crashBroker();

  const queue = open({}, first.name);
  const { orderBy, limit: storedLimit, keep } = await queue.settings();
  assert.equal([orderBy, storedLimit, keep.failed.count, keep.completed.count], ['key', limit, 7, 5]);
  const [{ nextAt = 0, ...schedule }] = await queue.schedules();
  assert.equal(schedule, { name: 'nightly', cron: '0 3 * * *', timeZone: 'Asia/Tokyo', value: 'report' });
  assert.is(new Date(nextAt).getUTCHours(), 18);
  const held = new HeldJobs();
  queue.process(held.handler, { concurrency: 2 });
  await quiesce(queue);
  assert.equal([held.values, (await queue.stats()).isPaused], [[], true]);
  await queue.resume();
  await held.started(1);
  await quiesce(queue);
  assert.equal(held.values, ['a']);
  await queue.configure({ limit: { running: null } });
  await held.started(2);
  held.release();
});

test('keys take turns: a key with 50,000 waiting jobs does not delay the one job of another', async () => {
  const queue = open<number>({ limit: { perKey: { running: 2 } } });
  await queue.sendBatch(numbers(50_000, { key: 'large' }));
  await queue.send(0, { key: 'small' });
  const held = new HeldJobs<number>();
  const worker = queue.process(held.handler, { concurrency: 5 });
  await held.started(3);
  await quiesce(queue);
  assert.equal(
    held.jobs.map(({ key }) => key),
    ['large', 'small', 'large'],
  );
  worker.pause();
  held.release();
  await queue.close();
  await cluster.admin.deleteTopic(queue.name);
});

test('results, the last progress, and each error with stack, cause and time survive a crash', async () => {
  const queue = open(NO_BACKOFF);
  const sentAt = Date.now();
  const worker = queue.process(async function sendMail(job) {
    await job.progress({ attempt: job.attempt });
    if (job.attempt === 1) throw new RangeError('outer', { cause: new TypeError('inner') });
    if (job.value === 'fails') throw new UnrecoverableError('hopeless');
    return { receipt: 7 };
  });
  await queue.sendBatch(named('completes', 'fails'));
  await assertRejected(queue.result('fails'), 'JOB_FAILED');
  await worker.close();
  const before = await queue.list();
  await crashBroker();
  const [completed, failed] = await queue.list();
  assert.equal([completed.result, completed.progress], [{ receipt: 7 }, { attempt: 2 }]);
  assert.equal(await queue.result('completes'), { receipt: 7 });
  assert.equal([completed.errors, failed.errors], [before[0].errors, before[1].errors]);
  assert.equal(
    failed.errors.map(({ attempt, name, message, cause }) => [attempt, name, message, cause?.message]),
    [
      [1, 'RangeError', 'outer', 'inner'],
      [2, 'UnrecoverableError', 'hopeless', undefined],
    ],
  );
  for (const { stack = '', time } of failed.errors) {
    assert.match(stack, 'sendMail');
    assert.ok(Math.abs(time - sentAt) < 30_000, `the error has the time ${time}`);
  }
});

test('what is kept is bounded by count and by age, and failed jobs stay by default', async () => {
  const queue = open<number>({ attempts: 1, keep: { completed: { count: 2 }, cancelled: { ageMs: 20 } } });
  const cancelled = await queue.send(-1);
  await queue.cancel(cancelled);
  await queue.sendBatch(numbers(8));
  queue.process(({ value }) => (value % 2 === 0 ? value : Promise.reject(new Error('odd'))));
  await queue.idle();
  await untilState(queue, cancelled, undefined);
  assert.equal(
    (await queue.list()).map(({ value }) => value),
    [1, 3, 4, 5, 6, 7],
  );
});

test('what is removed leaves the disk within max.compaction.lag.ms, and the rest stays', async () => {
  const queue = open({ keep: { completed: { count: 0 } } });
  await queue.send('kept value', { id: 'kept', delayMs: HOUR });
  await queue.send('removed secret', { id: 'removed', delayMs: HOUR });
  await queue.send('completed secret');
  queue.process(() => 'returned secret');
  await queue.idle();
  await cluster.admin.alterTopicConfig(queue.name, { set: { 'max.compaction.lag.ms': 100 } });
  const directory = join(dataDir, 'broker-1', `${queue.name}-0`);
  const isOnDisk = (): boolean => {
    try {
      return readdirSync(directory).some((name) => readFileSync(join(directory, name)).includes('secret'));
    } catch {
      // A file was deleted meanwhile.
      return true;
    }
  };
  assert.ok(isOnDisk());
  await queue.remove('removed');
  await until('no file contains a secret', () => !isOnDisk());
  assert.equal(await fieldsOf(queue, 'kept', 'state', 'value'), ['delayed', 'kept value']);
});

test.run();
