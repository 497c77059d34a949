// The life of a job: attempts, leases, ids, expiry and retention.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { TidemarkError } from '../../../src/engine/common/errors.ts';
import { JOB_ACTIONS } from '../../../src/queue/core/actions.ts';
import { MAX_JOB_ERRORS } from '../../../src/queue/limits.ts';
import { FAILED, LEASE_MS, TestQueue } from './test-queue.ts';

const REPLACE = { ifExists: 'replace' } as const;

test('the backoff doubles up to its maximum, and the last attempt fails the job', () => {
  const queue = new TestQueue();
  queue.send('a', { attempts: 4, backoff: { baseMs: 100, maxMs: 300 } });
  for (const [leastMs, mostMs] of [
    [100, 125],
    [200, 250],
    [300, 300],
  ]) {
    queue.settle(queue.take(), FAILED);
    queue.pass(leastMs);
    assert.equal([queue.state('a'), queue.jobs.retrying], ['delayed', 1]);
    queue.pass(mostMs - leastMs + 1);
    assert.equal([queue.state('a'), queue.jobs.retrying], ['waiting', 1]);
  }
  queue.settle(queue.take(), FAILED);
  assert.equal(queue.journal.events, ['retrying a', 'retrying a', 'retrying a', 'failed a']);
});

test('a job that waits again at its old place does not hide how long others have waited', () => {
  const queue = new TestQueue({ orderBy: 'key' });
  queue.send('resumes stalls behind', { key: 'k' });
  queue.settle(queue.take(), { type: 'suspended', events: 0, timer: { name: 'sleep', delayMs: 499 } });
  queue.pass(500);
  assert.equal([queue.state('resumes'), queue.jobs.oldestWaitingMs], ['waiting', 500]);
  queue.settle(queue.take());
  assert.is(queue.take(), 'stalls');
  queue.stall();
  assert.equal([queue.state('stalls'), queue.jobs.oldestWaitingMs], ['waiting', 500]);
});

test('a job keeps only its latest errors', () => {
  const queue = new TestQueue();
  queue.send('a', { attempts: 1_000, backoff: { baseMs: 0 } });
  for (let count = 0; count < MAX_JOB_ERRORS + 2; count++) queue.settle(queue.take(), FAILED);
  const attempts = queue.errors('a').map(({ attempt }) => attempt);
  assert.equal([attempts.length, attempts[0], attempts.at(-1)], [MAX_JOB_ERRORS, 3, MAX_JOB_ERRORS + 2]);
});

test('each action changes a job, finds nothing to do, or is rejected, depending on its state', () => {
  const outcomes = JOB_ACTIONS.map((action) => {
    const queue = new TestQueue();
    queue.send('completed failed running waiting cancelled', { attempts: 1 });
    queue.send('delayed', { delayMs: 10 });
    queue.take(3);
    queue.settle('completed');
    queue.settle('failed', FAILED);
    queue.jobs.change('cancel', 'cancelled');
    const results = ['waiting', 'delayed', 'running', 'completed', 'failed', 'cancelled', 'unknown'].map(
      (id) => {
        try {
          return queue.jobs.change(action, id, { delayMs: 5 }) ? (queue.state(id) ?? 'gone') : 'same';
        } catch (error) {
          assert.is((error as TidemarkError).code, id === 'unknown' ? 'JOB_NOT_FOUND' : 'INVALID_JOB_STATE');
          assert.is(queue.state(id) ?? 'unknown', id);
          return '-';
        }
      },
    );
    return `${action}: ${results.join(' ')}`;
  });
  assert.equal(outcomes, [
    'cancel: cancelled cancelled cancelled - - same -',
    'retry: - - - waiting waiting waiting -',
    'remove: gone gone - gone gone gone same',
    'promote: same waiting - - - - -',
    'reschedule: delayed delayed - - - - -',
  ]);
});

test('a worker that joins again gives back the jobs that it never got, at no cost', () => {
  const queue = new TestQueue();
  queue.send('got lost cancelled');
  queue.take();
  queue.jobs.change('cancel', 'cancelled');
  assert.equal(queue.join('w', ['got', 'cancelled']), { cancelled: 'cancelled' });
  assert.equal([queue.state('got'), queue.state('lost')], ['running', 'waiting']);
  assert.equal(queue.journal.events, ['cancelled cancelled']);
});

test('a worker takes up its lease again after a stall', () => {
  const queue = new TestQueue();
  queue.send('a');
  queue.take();
  queue.pass(LEASE_MS - 1);
  assert.is(queue.state('a'), 'running');
  queue.pass(1);
  assert.equal(queue.join('w', ['a']), {});
  assert.equal([queue.take(1, 'other'), queue.settle('a')], ['', true]);
  assert.equal(queue.journal.events, ['stalled a', 'completed a']);
});

test('a lease is lost after a stall if another worker has started its job since', () => {
  const queue = new TestQueue();
  queue.send('done released running');
  queue.take();
  queue.stall();
  queue.take(3, 'other');
  queue.settle('done');
  queue.settle('released', { type: 'released' });
  const losses = queue.join('w', ['done', 'released', 'running']);
  assert.equal(losses, { done: 'lost', released: 'lost', running: 'lost' });
  assert.equal([queue.settle('running'), queue.state('running')], [false, 'running']);
});

test('a worker that joins again learns which of its outcomes are stored', () => {
  const queue = new TestQueue();
  queue.send('done timeout cancelled');
  queue.take();
  queue.settle('done');
  queue.settle('timeout', { type: 'failed', error: { name: 'Error', message: 'too slow' } }, true);
  queue.jobs.change('cancel', 'cancelled');
  const losses = queue.join('w', ['done', 'timeout', 'cancelled']);
  assert.equal(losses, { done: 'settled', timeout: 'settled', cancelled: 'cancelled' });
});

test('an id is taken while its job is unfinished, and replacing a delayed job starts its delay again', () => {
  const queue = new TestQueue();
  queue.send('a', { delayMs: 100 }, 'first');
  queue.send('a', {}, 'ignored');
  queue.pass(90);
  assert.is(queue.value('a'), 'first');
  queue.send('a', { ...REPLACE, delayMs: 100 }, 'second');
  queue.pass(100);
  assert.is(queue.take(), '');
  queue.pass(1);
  assert.equal([queue.take(), queue.value('a')], ['a', 'second']);
});

test('replacing a job that has started runs the last replacement once, after all attempts', () => {
  const queue = new TestQueue();
  queue.send('a', { backoff: { baseMs: 0 } }, 'first');
  queue.take();
  queue.send('a', REPLACE, 'second');
  queue.settle('a', FAILED);
  queue.send('a', { ...REPLACE, delayMs: 100 }, 'third');
  assert.equal([queue.take(), queue.value('a')], ['a', 'first']);
  queue.pass(60);
  queue.settle('a');
  assert.equal([queue.state('a'), queue.value('a'), queue.errors('a')], ['delayed', 'third', []]);
  queue.pass(41);
  queue.settle(queue.take());
  assert.equal([queue.state('a'), queue.take()], ['completed', '']);
});

test('cancelling a job drops its replacement', () => {
  const queue = new TestQueue();
  queue.send('a');
  queue.take();
  queue.send('a', REPLACE);
  queue.jobs.change('cancel', 'a');
  assert.equal([queue.state('a'), queue.take()], ['cancelled', '']);
});

test('a job expires if it waits too long after it became due, unless it has started', () => {
  const queue = new TestQueue();
  queue.send('started', { expiresInMs: 50 });
  queue.settle(queue.take(), { type: 'released' });
  queue.send('a', { delayMs: 100, expiresInMs: 50 });
  queue.pass(150);
  assert.is(queue.state('a'), 'waiting');
  queue.pass(1);
  assert.equal(
    [queue.state('a'), queue.errors('a')[0].code, queue.take()],
    ['cancelled', 'JOB_EXPIRED', 'started'],
  );
});

test('a job that has run stays started if a later lease ends before its handler is called', () => {
  const queue = new TestQueue();
  queue.send('a', { expiresInMs: 50 }, 'first');
  queue.settle(queue.take(), { type: 'released' });
  queue.send('a', REPLACE, 'second');
  queue.settle(queue.take(), { type: 'released', isUnused: true });
  queue.pass(100);
  assert.equal([queue.take(), queue.value('a')], ['a', 'first']);
});

test('many timers and evictions are spread over several calls, and no expired job starts meanwhile', () => {
  const queue = new TestQueue();
  queue.send(Array.from({ length: 2_500 }, (_, index) => index).join(' '), { expiresInMs: 10 });
  queue.jump(20, 20);
  assert.ok(queue.jobs.count('waiting') > 0);
  assert.is(queue.take(), '');
  queue.pass(0);
  assert.is(queue.jobs.count('cancelled'), 2_500);
  queue.configure({ keep: { cancelled: { count: 0 } } });
  assert.ok(queue.jobs.count('cancelled') > 0);
  queue.pass(0);
  assert.is(queue.jobs.count('cancelled'), 0);
});

test('uniqueForMs holds an id whether or not its job is still kept', () => {
  for (const count of [0, 1]) {
    const queue = new TestQueue({ keep: { completed: { count } } });
    queue.send('a', { uniqueForMs: 100 });
    queue.settle(queue.take());
    queue.pass(99);
    queue.send('a');
    assert.equal(
      [queue.ids().length, queue.state('a'), queue.take()],
      [count, count ? 'completed' : undefined, ''],
    );
    queue.pass(1);
    queue.send('a');
    assert.is(queue.take(), 'a');
  }
});

test('finished jobs are removed by count and by age, the earliest outcome first', () => {
  const queue = new TestQueue({ keep: { completed: { count: 2, ageMs: 100 } } });
  queue.send('a b c failed', { attempts: 1 });
  queue.take();
  queue.settle('failed', FAILED);
  for (const id of ['c', 'a', 'b']) {
    queue.pass(10);
    queue.settle(id);
  }
  assert.equal(queue.ids(), ['failed', 'a', 'b']);
  queue.pass(90);
  assert.equal(queue.ids(), ['failed', 'b']);
  queue.jobs.configure({ keep: { completed: { count: 0 } } });
  queue.pass(0);
  assert.equal(queue.ids(), ['failed']);
});

test.run();
