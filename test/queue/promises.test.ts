// What a queue promises. The tests that need other processes are in promises-crashes.test.ts, and those of damaged
// files in promises-damage.test.ts.
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { makeTemporaryDirectory } from '../../src/engine/data-directory/data-directory.ts';
import { UnrecoverableError } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { until } from '../threads/fixtures.ts';
import {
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
