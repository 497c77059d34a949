// Which job starts next: order, turns, limits, and jobs that have stalled.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { stallDelayMs } from '../../../src/queue/core/job-options.ts';
import { FAILED, TestQueue } from './test-queue.ts';

/** The longest delay after a stall. */
const MAX_DELAY_MS = 600_000;
/** Settings with which only one job of a key runs at a time. */
const ONE_AT_A_TIME = [
  { orderBy: 'key' },
  { limit: { running: 1 } },
  { limit: { perKey: { running: 1 } } },
] as const;

test('jobs start by priority, and then in the order in which they became due', () => {
  const queue = new TestQueue();
  queue.send('late', { delayMs: 10 });
  queue.send('low', { priority: -1 });
  queue.send('a b');
  queue.send('high', { priority: 1 });
  queue.pass(11);
  queue.send('c');
  assert.is(queue.take(), 'high a b late c low');
});

test('a released job keeps its place, and a postponed one goes to the back', () => {
  const queue = new TestQueue();
  queue.send('a b c');
  queue.take(2);
  queue.settle('a', { type: 'postponed', delayMs: 0 });
  queue.settle('b', { type: 'released' });
  assert.is(queue.take(), 'b c a');
});

test('with key order, a job waits for the retries of the one before it, whatever its priority', () => {
  const queue = new TestQueue({ orderBy: 'key' });
  queue.send('a1', { key: 'a' });
  queue.send('a2', { key: 'a', priority: 9 });
  queue.send('b1', { key: 'b' });
  queue.send('x y');
  assert.is(queue.take(), 'a1 b1 x y');
  queue.settle('a1', { ...FAILED, delayMs: 100 });
  assert.is(queue.take(), '');
  queue.pass(101);
  assert.is(queue.take(), 'a1');
  queue.settle('a1');
  assert.is(queue.take(), 'a2');
});

test('key order and limits apply to the jobs that already run when they are set', () => {
  for (const settings of ONE_AT_A_TIME) {
    const queue = new TestQueue();
    queue.send('a b c', { key: 'k' });
    queue.take(2);
    queue.configure(settings);
    queue.settle('a');
    assert.is(queue.take(), '');
    queue.settle('b');
    assert.is(queue.take(), 'c');
  }
});

test('keys take turns within a priority, and jobs without a key share one turn', () => {
  const queue = new TestQueue({ limit: { perKey: {} } });
  queue.send('x1 x2 x3');
  queue.send('a1 a2 a3', { key: 'a' });
  queue.send('b1', { key: 'b' });
  queue.send('c1 c2', { key: 'c', priority: 1 });
  assert.is(queue.take(), 'c1 c2 x1 a1 b1 x2 a2 x3 a3');
});

test('a slot and a key stay held after a timeout or a cancellation, until the handler has settled', () => {
  const ends = [
    (queue: TestQueue) => queue.settle('a', FAILED, true),
    (queue: TestQueue) => queue.jobs.change('cancel', 'a'),
  ];
  for (const settings of ONE_AT_A_TIME)
    for (const end of ends) {
      const queue = new TestQueue(settings);
      queue.send('a b', { key: 'k', attempts: 1 });
      assert.is(queue.take(), 'a');
      end(queue);
      const state = queue.state('a');
      assert.is(queue.take(), '');
      assert.is(queue.settle('a'), false);
      assert.equal([queue.take(), queue.state('a')], ['b', state]);
      assert.ok(state === 'failed' || state === 'cancelled');
    }
});

test('a rate limit holds for every period, and the queue is due when the next job may start', () => {
  const queue = new TestQueue({ limit: { rate: { jobs: 2, perMs: 100 } } });
  queue.send('a b c d e');
  assert.is(queue.take(1), 'a');
  queue.pass(60);
  assert.equal([queue.take(), queue.jobs.dueMs], ['b', 101]);
  queue.pass(40);
  assert.is(queue.take(), '');
  queue.pass(1);
  assert.equal([queue.take(), queue.jobs.dueMs], ['c', 161]);
});

test('the rate limit of a key outlasts its jobs and a change of other settings, and spares other keys', () => {
  const queue = new TestQueue({ limit: { perKey: { rate: { jobs: 1, perMs: 100 } } } });
  queue.send('a1', { key: 'a' });
  queue.settle(queue.take());
  queue.configure({ limit: { running: 10 } });
  queue.send('a2', { key: 'a' });
  queue.send('b1', { key: 'b' });
  assert.is(queue.take(), 'b1');
  queue.pass(101);
  assert.is(queue.take(), 'a2');
});

/** Returns a queue whose jobs have stalled together. Their delays end before each stall. */
function stalled(stalls: number, ids: string, settings = {}, options = {}): TestQueue {
  const queue = new TestQueue(settings);
  queue.send(ids, options);
  for (let left = stalls; left > 0; left--) {
    queue.pass(MAX_DELAY_MS + 1);
    queue.take();
    queue.stall();
  }
  return queue;
}

test('from their second stall on, jobs that died together are spread over up to ten minutes', () => {
  const ids = Array.from({ length: 100 }, (_, index) => index).join(' ');
  assert.is(stalled(1, ids).take(), ids);
  const queue = stalled(2, ids);
  assert.is(queue.jobs.count('delayed'), 100);
  for (let tenth = 0; tenth < 10; tenth++) {
    const before = queue.jobs.count('waiting');
    queue.pass(MAX_DELAY_MS / 10 + 1);
    const due = queue.jobs.count('waiting') - before;
    assert.ok(due > 0 && due < 25, `${due} jobs are due in one minute`);
  }
  assert.is(queue.jobs.count('delayed'), 0);
});

test('the range of the delay starts at leaseMs, and doubles with each stall', () => {
  const longest = (stalls: number): number =>
    Math.max(...Array.from({ length: 100 }, (_, seed) => stallDelayMs(stalls, 1_000, [seed])));
  assert.equal(
    [1, 2, 3, 4].map((stalls) => Math.ceil(longest(stalls) / 1_000)),
    [0, 1, 2, 4],
  );
});

test('a job that a stall has delayed keeps its place in its key', () => {
  const queue = stalled(2, 'first second', { orderBy: 'key' }, { key: 'k' });
  assert.equal([queue.state('first'), queue.take()], ['delayed', '']);
  queue.pass(MAX_DELAY_MS + 1);
  assert.is(queue.take(), 'first');
});

test('a worker that comes back takes up its job, during the delay of a stall and after it', () => {
  for (const silentMs of [0, MAX_DELAY_MS + 1]) {
    const queue = stalled(2, 'a');
    queue.pass(silentMs);
    assert.equal([queue.join('w', ['a']), queue.state('a')], [{}, 'running']);
  }
});

for (const maxStalls of [undefined, 0, 7])
  test(`with maxStalls ${maxStalls}, a job that keeps stalling fails with that reason, and uses no attempt`, () => {
    const queue = new TestQueue();
    queue.send('crash', { attempts: 1, maxStalls });
    for (let stalls = 0; stalls <= (maxStalls ?? 4); stalls++) {
      assert.is(queue.take(), 'crash');
      queue.stall();
      queue.pass(MAX_DELAY_MS + 1);
    }
    assert.equal(
      [queue.state('crash'), queue.errors('crash').map(({ code }) => code)],
      ['failed', ['JOB_STALLED']],
    );
    assert.is(queue.jobs.get('crash')?.history?.failures, 0);
  });

test.run();
