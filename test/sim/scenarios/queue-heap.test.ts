// Queues at the limit of their broker's heap.
// only in test:all: each test runs hundreds of jobs, to fill even the smallest heap
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster, Queue, SendOptions } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { ignore, NO_BACKOFF } from '../../queue/api-fixtures.ts';
import { sleep, until } from './fixtures.ts';
import { type Queues, withQueues } from './queue-fixtures.ts';

/** The limit of a heap of 17 MiB, rounded up. */
const LIMIT = 683;
const QUARTER = Math.floor(LIMIT / 4);
const MONTH = 30 * 86_400_000;
const KEEP_NOTHING = { completed: { count: 0 } };

async function restartWith(heapMib: number, { cluster, simulation: { host } }: Queues): Promise<void> {
  host.heapBytes = heapMib << 20;
  host.expectedWarning = /--max-old-space-size/;
  await cluster.faults.restart(1);
}

const fill = (queue: Queue<string>, length: number, options: SendOptions = {}) =>
  queue.sendBatch(Array.from({ length }, () => ({ value: '', ...options })));

/** Runs all jobs of a queue, each with this many steps. */
async function drain(queue: Queue<string>, steps = 0): Promise<void> {
  const worker = queue.process(
    async (job) => {
      await Promise.all(Array.from({ length: steps }, (_, step) => job.step(`${step}`, ignore)));
    },
    { concurrency: 100 },
  );
  await queue.idle();
  await worker.close();
}

async function complete(queue: Queue<string>, length: number, options?: SendOptions): Promise<string[]> {
  const ids = await fill(queue, length, options);
  await drain(queue);
  return ids;
}

async function assertFull(queue: Queue<string>, cause: RegExp): Promise<void> {
  assert.match((await assertRejected(queue.send(''), 'QUEUE_FULL')).message, cause);
}

const withHeap = (heapMib: number, scenario: (queues: Queues) => Promise<void>) =>
  withQueues({}, async (queues) => {
    await restartWith(heapMib, queues);
    await scenario(queues);
  });

/** Returns the severity of each problem of the heap, and the queue that it names. */
async function problemsOf(cluster: Cluster): Promise<string[]> {
  const found = (await cluster.problems()).filter(({ message }) => message.includes('--max-old-space-size'));
  return found.map(({ severity, message }) => `${severity} ${/'(\w+)'/.exec(message)?.[1]}`);
}

test('half of the limit is a problem, and at the limit a queue above its share rejects only sends', () =>
  withQueues({}, async (queues) => {
    const { cluster, open } = queues;
    await restartWith(17, queues);
    const large = open({ keep: { completed: { count: 0 } } }, 'large');
    const small = open({ deadLetter: 'large', attempts: 1 }, 'small');
    await fill(large, (LIMIT - 1) / 2);
    assert.equal(await problemsOf(cluster), []);
    await small.send('fails');
    assert.equal(await problemsOf(cluster), ['major large']);
    await fill(large, (LIMIT - 1) / 2);
    await assertRejected(large.send(''), 'QUEUE_FULL');
    await small.send('calls');
    small.process((job) =>
      job.value === 'calls' ? job.call('child', large, '') : Promise.reject(new Error()),
    );
    await cluster.producer().send('large', { value: '""' });
    await large.schedule('tick', { everyMs: 10_000 }, '');
    await sleep(10_000);
    assert.is((await large.stats()).waiting, LIMIT - 1 + 4);
    large.process(ignore, { concurrency: 100 });
    await until('the jobs have run', async () => (await large.stats()).waiting === 0);
    await large.send('');
    assert.equal(await problemsOf(cluster), []);
  }));

test('keys, steps and errors count, also after a restart, until their job is removed', () =>
  withQueues({}, async (queues) => {
    await restartWith(17, queues);
    const queue = queues.open({ attempts: 1 });
    const worker = queue.process((job) => job.step('a', ignore).then(() => Promise.reject(new Error())));
    const id = await queue.send('', { key: 'k' });
    await assertRejected(queue.result(id), 'JOB_FAILED');
    await worker.close();
    await fill(queue, LIMIT - 3);
    await assertRejected(queue.send(''), 'QUEUE_FULL');
    await restartWith(17, queues);
    await assertRejected(queue.send(''), 'QUEUE_FULL');
    await queue.remove(id);
    for (const value of 'abc') await queue.send(value);
    await assertRejected(queue.send(''), 'QUEUE_FULL');
  }));

test("in a full queue, a job's new error replaces its oldest, so that the queue can be loaded again", () =>
  withHeap(17, async (queues) => {
    const attempts = 20;
    const failAll = async (queue: Queue<string>, length: number): Promise<string[]> => {
      const ids = await fill(queue, length, { attempts, ...NO_BACKOFF });
      const worker = queue.on('failed', ignore).process(() => Promise.reject('down'), { concurrency: 100 });
      await queue.idle();
      await worker.close();
      return ids;
    };
    const [full, small] = ['full', 'small'].map((name) => queues.open({}, name));
    const ids = await failAll(full, Math.floor(0.39 * LIMIT));
    const [inSmall] = await failAll(small, 1);
    await restartWith(17, queues);
    assert.is((await full.stats()).failed, ids.length);
    assert.equal(
      (await full.get(ids[0]))?.errors.map(({ attempt }) => attempt),
      [17, 18, 19, 20],
    );
    assert.is((await small.get(inSmall))?.errors.length, attempts);
  }));

test('a queue that does not fit into a smaller heap says so, and is loaded once it fits', () =>
  withQueues({}, async (queues) => {
    const { cluster, open } = queues;
    const [huge, large, small] = ['huge', 'large', 'small'].map((name) => open({}, name));
    await Promise.all([fill(huge, 5 * LIMIT), fill(large, 4 * LIMIT - 50), fill(small, 100)]);
    await restartWith(17, queues);
    await small.send('');
    await sleep(1_000);
    assert.match(
      (await assertRejected(large.stats(), 'QUEUE_FULL')).message,
      /'large'.*--max-old-space-size/,
    );
    assert.equal((await problemsOf(cluster)).sort(), ['critical huge', 'critical large']);
    await small.remove({ state: 'waiting' });
    await cluster.admin.deleteTopic('huge');
    await sleep(1_000);
    assert.is((await large.stats()).waiting, 4 * LIMIT - 50);
    assert.equal(await problemsOf(cluster), ['major large']);
  }));

test('at the limit, every queue that holds its equal share rejects sends', () =>
  withHeap(17, async ({ open }) => {
    const [largest, second, small] = ['largest', 'second', 'small'].map((name) => open({}, name));
    await fill(small, 1);
    await fill(largest, 500);
    await fill(second, Math.floor(LIMIT / 3));
    await second.send('');
    await assertFull(second, /'second'.*unfinished/);
    await assertFull(largest, /'largest'.*unfinished/);
    await small.send('');
  }));

test('at twice the limit, even an empty queue rejects sends, but it takes the records of producers', () =>
  withHeap(17, async ({ cluster, open }) => {
    const [first, second, empty] = ['first', 'second', 'empty'].map((name) => open({}, name));
    await fill(first, 900);
    await fill(second, 2 * LIMIT - 901);
    await empty.remove(await empty.send(''));
    await cluster.producer().send('second', { value: '""' });
    await sleep(100);
    await assertFull(empty, /^(?!.*'first').*unfinished/);
    await cluster.producer().send('empty', { value: '""' });
    assert.is((await empty.stats()).waiting, 1);
    await first.close();
    await cluster.admin.deleteTopic('first');
    await sleep(2_000);
    await empty.send('');
  }));

test('completed jobs with steps take a quarter of the limit, whatever their ageMs, also after a restart', () =>
  withHeap(18, async (queues) => {
    const queue = queues.open({ keep: { completed: { ageMs: null } } });
    for (let round = 0; round < 2; round++) {
      await fill(queue, 230);
      await drain(queue, 4);
      assert.is((await queue.stats()).completed, Math.floor((2 * QUARTER) / 3));
      assert.equal(await problemsOf(queues.cluster), []);
      await restartWith(18, queues);
    }
    await queue.send('');
  }));

test('the queues that keep the most lose their oldest jobs, even while they are idle', () =>
  withHeap(20, async ({ open }) => {
    const all = ['idle', 'small', 'busy'].map((name) => open({}, name));
    const [idle, small, busy] = all;
    const ids = await complete(idle, 500);
    await complete(small, 150);
    assert.is((await idle.stats()).completed, 500);
    await complete(busy, 400);
    await sleep(2_000);
    const kept = await Promise.all(all.map(async (queue) => (await queue.stats()).completed));
    assert.equal(kept, [266, 150, 266]);
    assert.equal([await idle.get(ids[0]), (await idle.get(ids[499]))?.state], [undefined, 'completed']);
  }));

test('older cancelled jobs are evicted before newer completed ones, down to 100', () =>
  withHeap(18, async ({ open }) => {
    const queue = open();
    await fill(queue, 300);
    await queue.cancel({ state: 'waiting' });
    for (const expected of [
      [200, 141],
      [241, 100],
    ]) {
      await complete(queue, 200);
      const { completed, cancelled } = await queue.stats();
      assert.equal([completed, cancelled], expected);
    }
  }));

test("the newest 100 completed jobs stay, and count for the broker's total but not for their queue's share", () =>
  withHeap(17, async ({ cluster, open }) => {
    const [done, backlog] = ['done', 'backlog'].map((name) => open({}, name));
    await fill(done, 110);
    await drain(done, 6);
    assert.is((await done.stats()).completed, 100);
    assert.equal(await problemsOf(cluster), ['major done']);
    await fill(backlog, 350);
    await assertFull(backlog, /unfinished/);
    assert.equal(await problemsOf(cluster), ['major backlog']);
    await done.send('');
  }));

for (const keep of [{ completed: { count: 10_001 } }, { cancelled: { count: null } }])
  test(`with a keep of ${JSON.stringify(keep)}, completed jobs stay and fill the queue`, () =>
    withHeap(17, async ({ open }) => {
      const queue = open({ keep });
      await complete(queue, LIMIT);
      await assertFull(queue, /high keep/);
      await queue.configure({ keep: { completed: { count: 10_000 }, cancelled: { count: 10_000 } } });
      await queue.send('');
      assert.is((await queue.stats()).completed, QUARTER);
    }));

test('failed jobs are not evicted early, and fill the queue', () =>
  withHeap(17, async ({ open }) => {
    const queue = open({ attempts: 1 });
    const error = new Error();
    await fill(queue, 460);
    queue.process(() => Promise.reject(error), { concurrency: 100 });
    await queue.idle();
    await assertFull(queue, /keep\.failed/);
  }));

test('the id of a job that is evicted early stays reserved, and such ids fill the queue', () =>
  withHeap(17, async ({ open }) => {
    const queue = open();
    const jobs = Array.from({ length: LIMIT + QUARTER }, (_, n) => ({
      value: '',
      id: `${n}`,
      uniqueForMs: MONTH,
    }));
    await queue.sendBatch(jobs);
    await drain(queue);
    await assertFull(queue, /reserves/);
    await queue.remove('1');
    await queue.send('', { id: '0' });
    assert.is(await queue.get('0'), undefined);
  }));

test('a parent gets the results of children that were evicted early', () =>
  withHeap(17, async (queues) => {
    const [parents, children] = ['parents', 'children'].map((name) => queues.open({}, name));
    const values = Array.from({ length: 150 }, (_, n) => `${n}`);
    const startWorker = () =>
      parents.process((job) => Promise.all(values.map((value) => job.call(value, children, value))));
    const worker = startWorker();
    const id = await parents.send('');
    await until('the children wait', async () => (await children.stats()).waiting === values.length);
    await worker.close();
    children.process((job) => job.value, { concurrency: 100 });
    await children.idle();
    await restartWith(17, queues);
    assert.ok((await children.stats()).completed < values.length);
    startWorker();
    assert.equal(await parents.result(id), values);
  }));

const QUOTA = { rate: { jobs: 10_000, perMs: MONTH } };
for (const [name, limit] of Object.entries({ 'limit.rate': QUOTA, 'limit.perKey.rate': { perKey: QUOTA } }))
  test(`the starts of ${name} fill an empty queue, also after a restart, until the rate is removed`, () =>
    withHeap(17, async (queues) => {
      const queue = queues.open({ limit, keep: KEEP_NOTHING });
      await complete(queue, LIMIT - 1, { key: 'k' });
      await complete(queue, 1, { key: 'k' });
      await assertFull(queue, new RegExp(name));
      await restartWith(17, queues);
      await assertFull(queue, new RegExp(name));
      await queue.configure({ limit: null });
      await queue.send('');
      await restartWith(17, queues);
      await queue.send('');
    }));

test('the expired starts of an idle queue do not make another queue reject sends', () =>
  withHeap(17, async ({ open }) => {
    const idle = open({ limit: { rate: { jobs: 1_000, perMs: 5_000 } }, keep: KEEP_NOTHING }, 'idle');
    const other = open({}, 'other');
    await complete(idle, 350);
    await fill(other, 350);
    await assertFull(other, /unfinished/);
    await sleep(6_500);
    await other.send('');
  }));

test('while a queue is loaded, its starts count unless they have expired', () =>
  withQueues({}, async (queues) => {
    const rate = { jobs: 10_000, perMs: 20_000 };
    const queue = queues.open({ limit: { rate, perKey: { rate } }, keep: KEEP_NOTHING });
    await complete(queue, 2 * LIMIT, { key: 'k' });
    await restartWith(17, queues);
    await assertRejected(queue.stats(), 'QUEUE_FULL');
    await sleep(rate.perMs);
    await restartWith(17, queues);
    await queue.send('');
  }));

test.run();
