// Which job starts next, and when: priorities, delays, backoff, keys and limits.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { JobInput, Queue } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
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
  untilState,
} from './api-fixtures.ts';

const { open } = await shareCluster();

/** Parses jobs such as 'a1' or 'b2+5': the letter is the key, unless it is '_', and the priority follows. */
function parse(jobs: string): JobInput<string>[] {
  return jobs.split(' ').map((job) => ({
    value: job.slice(0, 2),
    priority: Number(job.slice(2)),
    ...(job[0] !== '_' && { key: job[0] }),
  }));
}

async function orderOf(queue: Queue<string>, jobs: string, concurrency = 1): Promise<string> {
  const order: string[] = [];
  await queue.sendBatch(parse(jobs));
  const worker = queue.process(({ value }) => void order.push(value), { concurrency });
  await queue.idle();
  await worker.close();
  return order.join(' ');
}

test('a higher priority runs first, and equal ones in the order of sending', async () => {
  const jobs = '_1-1000000 _2 _3+1000000 _4-0 _5+1 _6+1000000 _7-1';
  assert.is(await orderOf(open(), jobs), '_3 _6 _5 _2 _4 _7 _1');
});

const TURNS = [
  ['keys take turns in the order of their arrival', 'b1 a1 a2 a3 a4 b2 c1 c2', 'b1 a1 c1 b2 a2 c2 a3 a4'],
  ['priority goes before turns', 'a1 a2 b1+1 b2+1', 'b1 b2 a1 a2'],
  ['jobs without a key share one turn', '_1 _2 a1 a2', '_1 a1 _2 a2'],
  ['an urgent job overtakes those of its key', 'a1 a2 a3+1', 'a3 a1 a2'],
];

for (const [name, jobs, expected] of TURNS)
  test(`with perKey, ${name}, also within one fetch`, async () => {
    for (const concurrency of [1, 3])
      assert.is(await orderOf(open({ limit: { perKey: {} } }), jobs, concurrency), expected);
  });

test('a key at its limit hides no other key from a batch, and jobs without a key have no such limit', async () => {
  const queue = open({ limit: { perKey: { running: 1 } } });
  await queue.sendBatch(parse('a1 a2 a3 b1 _1 _2'));
  const batches: string[] = [];
  queue.processBatch((jobs) => void batches.push(`${jobs.map(({ value }) => value).sort()}`), { size: 5 });
  await queue.idle();
  assert.equal(batches, ['_1,_2,a1,b1', 'a2', 'a3']);
});

test("with orderBy: 'key', a key waits for its job's backoff, and goes on after its final failure", async () => {
  const queue = open({ orderBy: 'key', attempts: 2, backoff: { baseMs: HOUR } });
  const [first] = await queue.sendBatch(parse('a1 a2+9 b1'));
  const order: string[] = [];
  const handler = ({ value }: { value: string }): void => {
    order.push(value);
    if (value === 'a1') throw new Error('on purpose');
  };
  queue.process(handler, { concurrency: 5 });
  await untilState(queue, first, 'delayed');
  await quiesce(queue);
  assert.equal(order, ['a1', 'b1']);
  await queue.promote(first);
  await queue.idle();
  assert.equal(order, ['a1', 'b1', 'a1', 'a2']);
});

test('a near delay ends on time after a far one, and never early', async () => {
  const queue = open();
  queue.process(() => performance.now());
  await queue.send('far', { delayMs: 2 ** 32 });
  const sentMs = performance.now();
  const startedMs = (await queue.result(await queue.send('near', { delayMs: 50 }))) as number;
  assert.ok(startedMs - sentMs >= 50, `it started after ${startedMs - sentMs} ms`);
  assert.equal(await countsOf(queue), { delayed: 1, completed: 1 });
});

test("the backoff doubles up to maxMs, and an error's retryAfterMs replaces it", async () => {
  const queue = open({ attempts: 9, backoff: { baseMs: HOUR, maxMs: 3 * HOUR } });
  queue.process(({ attempt }) => {
    throw Object.assign(new Error('on purpose'), attempt === 4 && { retryAfterMs: 10 * HOUR });
  });
  const id = await queue.send('a');
  for (const [min, max] of [
    [1, 1.25],
    [2, 2.5],
    [3, 3],
    [10, 10],
  ]) {
    await untilState(queue, id, 'delayed');
    const { times, errors = [] } = (await queue.get(id)) ?? {};
    const hours = ((times?.due ?? 0) - (errors.at(-1)?.time ?? 0)) / HOUR;
    assert.ok(hours > min - 0.001 && hours < max + 0.001, `${hours} hours after attempt ${errors.length}`);
    await queue.promote(id);
  }
});

test('a job that does not start within expiresInMs is cancelled, but one that has started is not', async () => {
  const queue = open({ expiresInMs: 500, ...NO_BACKOFF });
  const held = new HeldJobs();
  await queue.sendBatch([{ id: 'started', value: 'started', delayMs: HOUR }]);
  queue.process(held.handler);
  await until('the worker has joined', async () => (await queue.stats()).workers === 1);
  await queue.promote('started');
  await held.started(1);
  await queue.pause();
  held.settle('started', new Error('once more'));
  await untilState(queue, 'started', 'waiting');
  await assertRejected(queue.result(await queue.send('expires', { id: 'expires' })), 'JOB_CANCELLED');
  assert.equal(await fieldsOf(queue, 'expires', 'errors'), [['JOB_EXPIRED']]);
  assert.equal(await countsOf(queue), { waiting: 1, cancelled: 1 });
});

test('the pause holds for every way in which a job comes to wait', async () => {
  const queue = open(NO_BACKOFF);
  const held = new HeldJobs();
  queue.process(held.handler, { concurrency: 10 });
  await queue.sendBatch(named('thrown', 'postponed'));
  await held.started(2);
  await queue.pause();
  held.settle('thrown', new Error('once more'));
  held.settle('postponed', held.jobs[1].postpone(0));
  await queue.send('due', { delayMs: 1 });
  await queue.promote(await queue.send('promoted', { delayMs: HOUR }));
  await queue.reschedule(await queue.send('rescheduled', { delayMs: HOUR }), { delayMs: 0 });
  await queue.cancel(await queue.send('retried'));
  await queue.retry({ state: 'cancelled' });
  await until('all wait', async () => (await queue.stats()).waiting === 6);
  await quiesce(queue);
  assert.is(held.jobs.length, 2);
  await queue.resume();
  await held.started(8);
  held.release();
});

test('workers share a rate limit, which a hung job does not block, and whose removal acts at once', async () => {
  const queue = open<number>({ limit: { rate: { jobs: 3, perMs: 60 } } });
  const held = new HeldJobs<number>();
  for (const each of [queue, open<number>({}, queue.name)]) each.process(held.handler, { concurrency: 10 });
  await queue.sendBatch(numbers(9));
  await held.started(9);
  const starts = (await queue.list()).map(({ times }) => times.started ?? 0);
  // Each conversion to the wall clock may be off by a millisecond.
  for (let n = 3; n < 9; n++) assert.ok(starts[n] - starts[n - 3] >= 58, `the starts were ${starts}`);
  await queue.configure({ limit: { rate: { jobs: 1, perMs: HOUR } } });
  await queue.sendBatch(numbers(3));
  await held.started(10);
  await quiesce(queue);
  assert.is(held.jobs.length, 10);
  await queue.configure({ limit: null });
  await held.started(12);
  held.release();
});

test.run();
