// No sleep in the tests with threads has a timeout, so a lost wake-up makes the file hang.
// time limit: 90 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  ASLEEP,
  AWAKE,
  closeBell,
  forceWake,
  reopenBell,
  Sleeper,
  wakeSleeper,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { terminateSafely } from '../../../src/engine/platform/thread-end.ts';
import { dyingAtomics } from './dying-atomics.ts';
import { isRangeError, isTypeError } from './errors.ts';
import { endWorkers, startWorker, yieldToEventLoop } from './messages.ts';

const SYNC_ROUNDS = 100_000;
const ASYNC_ROUNDS = 20_000;

const words = (): Int32Array<SharedArrayBuffer> => new Int32Array(new SharedArrayBuffer(256));
const never = (): boolean => false;

test('waking a thread that is awake does nothing', () => {
  const int32 = words();
  assert.is(wakeSleeper(int32, 0), false);
  assert.is(int32[0], AWAKE);
});

test('of several wake-ups of a sleeper only the first notifies', () => {
  const int32 = words();
  int32[0] = ASLEEP;
  assert.is(wakeSleeper(int32, 0), true);
  assert.is(wakeSleeper(int32, 0), false);
});

test('a sleep resolves at once if there is work, and leaves the flag down', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 3);
  await sleeper.sleep(() => true);
  assert.is(int32[3], AWAKE);
  let asked = 0;
  await sleeper.sleep(() => {
    asked += 1;
    return asked === 2;
  });
  assert.is(asked, 2);
  assert.is(int32[3], AWAKE);
});

test('a sleep goes on after a wake-up without work, and ends after one with work', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  const keepAlive = setInterval(() => {}, 1000);
  let work = false;
  let awake = false;
  const slept = sleeper
    .sleep(() => work)
    .then(() => {
      awake = true;
    });
  wakeSleeper(int32, 0);
  for (let iteration = 0; iteration < 20; iteration += 1) await yieldToEventLoop();
  assert.is(awake, false);
  assert.is(int32[0], ASLEEP);
  work = true;
  assert.is(wakeSleeper(int32, 0), true);
  await slept;
  assert.is(int32[0], AWAKE);
  clearInterval(keepAlive);
});

test('a second sleep at the same time is rejected', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  let work = false;
  const slept = sleeper.sleep(() => work);
  assert.throws(() => sleeper.sleep(never));
  assert.throws(() => sleeper.sleepSync(never, 0));
  work = true;
  wakeSleeper(int32, 0);
  await slept;
});

test('a thread can end its own sleep without work', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  setTimeout(() => sleeper.wake(), 5);
  const keepAlive = setInterval(() => {}, 1000);
  await sleeper.sleep(never);
  // Only the present sleep ends, and there is none.
  sleeper.wake();
  assert.is(sleeper.sleepSync(never, 1), false);
  clearInterval(keepAlive);
});

test('after a thread has ended its own sleep, others still wake the next ones', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  const keepAlive = setInterval(() => {}, 1000);
  for (let iteration = 0; iteration < 3; iteration++) {
    const first = sleeper.sleep(never);
    sleeper.wake();
    sleeper.wake();
    await first;
    let work = false;
    const second = sleeper.sleep(() => work);
    await yieldToEventLoop();
    work = true;
    assert.is(wakeSleeper(int32, 0), true);
    await second;
    assert.is(int32[0], AWAKE);
  }
  clearInterval(keepAlive);
});

test('an error in hasWork rejects the sleep, and the sleeper stays usable', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  let asked = 0;
  const slept = sleeper.sleep(() => {
    asked += 1;
    if (asked === 3) throw new Error('broken');
    return false;
  });
  wakeSleeper(int32, 0);
  await slept.then(
    () => assert.unreachable(),
    (error: Error) => assert.is(error.message, 'broken'),
  );
  assert.is(int32[0], AWAKE);
  await sleeper.sleep(() => true);
});

test('a blocking sleep ends after its timeout', () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  const startedMs = performance.now();
  assert.is(sleeper.sleepSync(never, 30), false);
  const tookMs = performance.now() - startedMs;
  assert.ok(tookMs >= 29, `${tookMs} ms`);
  assert.is(int32[0], AWAKE);
  assert.is(sleeper.sleepSync(never, 0), false);
  assert.throws(() => sleeper.sleepSync(never, -1), isRangeError);
});

test('a bell must be in shared memory and within its array', () => {
  assert.throws(() => new Sleeper(new Int32Array(4), 0), isTypeError);
  for (const index of [-1, 0.5, 64, Number.NaN])
    assert.throws(() => new Sleeper(words(), index), isRangeError);
});

test('forceWake wakes a sleeper whose waker died before it notified', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  const keepAlive = setInterval(() => {}, 1000);
  let work = false;
  const slept = sleeper.sleep(() => work);
  work = true;
  assert.is(
    dyingAtomics(1, () => wakeSleeper(int32, 0)),
    true,
  );
  assert.is(wakeSleeper(int32, 0), false);
  forceWake(int32, 0);
  await slept;
  clearInterval(keepAlive);
});

test('a closed bell has no waiter, even if threads wake or sleep on it, until it is reopened', async () => {
  const int32 = words();
  const sleeper = new Sleeper(int32, 0);
  // This leaves a waiter behind.
  const first = sleeper.sleep(never);
  sleeper.wake();
  await first;
  closeBell(int32, 0);
  assert.is(Atomics.notify(int32, 0), 0);
  assert.is(wakeSleeper(int32, 0), false);
  forceWake(int32, 0);
  assert.is(sleeper.sleepSync(never, 0), false);
  let asked = 0;
  const spun = new Sleeper(int32, 0).sleep(() => ++asked === 10);
  assert.is(Atomics.notify(int32, 0), 0);
  await spun;

  reopenBell(int32, 0);
  const next = new Sleeper(int32, 0);
  const slept = next.sleep(never);
  assert.is(Atomics.notify(int32, 0), 1);
  next.wake();
  await slept;
});

test('a sleeper that was terminated does not swallow the wake-up of its successor', async () => {
  const int32 = words();
  for (let incarnation = 0; incarnation < 20; incarnation += 1) {
    const { worker } = startWorker('./bell-worker.js', { buffer: int32.buffer, mode: 'sleep for ever' });
    while (Atomics.load(int32, 32) !== ASLEEP) await yieldToEventLoop();
    const exited = terminateSafely(() => worker.terminate());
    const sleeper = new Sleeper(int32, 32);
    let work = false;
    const slept = sleeper.sleep(() => work);
    work = true;
    wakeSleeper(int32, 32);
    await exited;
    await slept;
  }
});

test('two threads wake each other 200,000 times, blocking, and no wake-up is lost', async () => {
  const int32 = words();
  const exited = startWorker('./bell-worker.js', {
    buffer: int32.buffer,
    mode: 'sync',
    rounds: SYNC_ROUNDS,
  }).exited;
  const sleeper = new Sleeper(int32, 0);
  let round = 1;
  const hasResponded = (): boolean => Atomics.load(int32, 48) === round;
  for (; round <= SYNC_ROUNDS; round += 1) {
    Atomics.store(int32, 16, round);
    wakeSleeper(int32, 32);
    assert.ok(sleeper.sleepSync(hasResponded));
  }
  assert.is(await exited, 0);
});

test('two event loops wake each other many times, and no wake-up is lost', async () => {
  const int32 = words();
  const exited = startWorker('./bell-worker.js', {
    buffer: int32.buffer,
    mode: 'async',
    rounds: ASYNC_ROUNDS,
  }).exited;
  const sleeper = new Sleeper(int32, 0);
  let round = 1;
  const hasResponded = (): boolean => Atomics.load(int32, 48) === round;
  for (; round <= ASYNC_ROUNDS; round += 1) {
    Atomics.store(int32, 16, round);
    wakeSleeper(int32, 32);
    await sleeper.sleep(hasResponded);
  }
  assert.is(await exited, 0);
});

test('a bell with several wakers loses no wake-up', async () => {
  const int32 = words();
  const rounds = 20_000;
  const wakers = [16, 20, 24].map(
    (counter) =>
      startWorker('./bell-worker.js', { buffer: int32.buffer, mode: 'waker', counter, rounds }).exited,
  );
  const sleeper = new Sleeper(int32, 0);
  let seen = 0;
  const total = (): number => Atomics.load(int32, 16) + Atomics.load(int32, 20) + Atomics.load(int32, 24);
  while (seen < 3 * rounds) {
    assert.ok(sleeper.sleepSync(() => total() !== seen));
    seen = total();
    // Each waker waits until its last wake-up was counted.
    for (const counter of [16, 20, 24]) Atomics.store(int32, counter + 1, Atomics.load(int32, counter));
  }
  assert.equal(await Promise.all(wakers), [0, 0, 0]);
});

test.after.each(endWorkers);

test.run();
