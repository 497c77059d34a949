// What a queue does when the wall clock is set, or its machine has slept.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeJson, settleJobs } from '../../../src/queue/protocol/requests.ts';
import { JOIN, ServedQueue } from './served-queue.ts';

const HOUR = 3_600_000;
const DAY = 24 * HOUR;

const PENDING = [
  'kept completed',
  'sleep suspended',
  'retry delayed',
  'postponed delayed',
  'delay delayed',
  'expiry waiting',
];
const ENDED = [
  'sleep waiting',
  'retry waiting',
  'postponed waiting',
  'delay waiting',
  'expiry cancelled JOB_EXPIRED',
];

/** Returns a queue with a job for each kind of stored time. All of them end after `delayMs`. */
function withTimes(delayMs: number): ServedQueue {
  const queue = new ServedQueue();
  queue.command({ type: 'configure', settings: { keep: { completed: { ageMs: delayMs } } } });
  for (const id of ['kept', 'sleep', 'retry', 'postponed']) queue.send(id, '', { attempts: 2 });
  queue.work(1);
  queue.run({ type: 'suspended', events: 0, timer: { name: '1', delayMs } });
  queue.run({ type: 'failed', error: { name: 'Error', message: '' }, delayMs });
  queue.run({ type: 'postponed', delayMs });
  queue.send('delay', '', { delayMs });
  queue.send('expiry', '', { expiresInMs: delayMs + 1 });
  return queue;
}

test('the times of jobs end without a request when the clock jumps past them', async () => {
  const queue = withTimes(HOUR);
  await queue.pass(1);
  queue.stepClock(8 * HOUR);
  await queue.pass(1);
  assert.ok(queue.isOnDisk('JOB_EXPIRED'));
  assert.equal(queue.describe(), ENDED);
});

test('the times of jobs keep their dates when the clock is set back, also in a replay', async () => {
  const queue = withTimes(HOUR);
  const list = () => queue.query('list', { filter: {}, after: 0, limit: 10 });
  const before = list();
  queue.stepClock(-DAY);
  // The cleaning copies all entries meanwhile.
  await queue.pass(2 * HOUR);
  queue.restart();
  assert.equal(list(), before);
  await queue.pass(DAY - HOUR - 10);
  assert.equal(queue.describe(), PENDING);
  await queue.pass(20);
  assert.equal(queue.describe(), ENDED);
});

test('a start with the clock far behind does not begin a delay again', async () => {
  const queue = new ServedQueue();
  queue.send('a', '', { delayMs: 30 * DAY });
  await queue.pass(29 * DAY);
  queue.stepClock(-1_000 * DAY);
  queue.restart();
  queue.stepClock(1_000 * DAY);
  assert.equal(queue.work(), []);
  await queue.pass(DAY + 10);
  assert.equal(queue.work(), ['a']);
});

test('only uniqueForMs holds the id of a finished job, and until its date', () => {
  const queue = new ServedQueue();
  const runAfter = (stepMs: number): string[] => {
    queue.stepClock(stepMs);
    queue.send('plain');
    queue.send('unique', '', { uniqueForMs: HOUR });
    return queue.work();
  };
  assert.equal([0, -HOUR, 2 * HOUR].map(runAfter), [['plain', 'unique'], ['plain'], ['plain', 'unique']]);
});

test('leases and rate limits keep their length when the clock is set', async () => {
  for (const stepMs of [-HOUR, HOUR]) {
    const queue = new ServedQueue();
    queue.command({ type: 'configure', settings: { limit: { rate: { jobs: 1, perMs: 1_000 } } } });
    for (const id of ['a', 'b']) queue.send(id);
    queue.ask(settleJobs, { worker: 'w', join: encodeJson({ ...JOIN, leaseMs: 1_000 }), slots: 1 });
    queue.stepClock(stepMs);
    await queue.pass(900);
    assert.equal([queue.work(), queue.describe()], [[], ['a running', 'b waiting']]);
    assert.is(queue.query('stats', {}).oldestWaitingMs, Math.max(0, stepMs + 900));
    await queue.pass(200);
    assert.equal(queue.work(), ['a']);
  }
});

test.run();
