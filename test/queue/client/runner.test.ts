import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Runner } from '../../../src/queue/client/runner.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';

type Handler = (task: string) => unknown;

/** A runner whose clock the test moves, and what it has reported. */
function setUp(handler: Handler, { concurrency = 1, timeoutMs = 1_000 } = {}) {
  const clock = new FakeClock();
  const reports: string[] = [];
  const host = {
    timeoutMs: () => timeoutMs,
    handle: handler,
    done: (task: string, result: unknown) => reports.push(`${task} done ${result}`),
    failed: (task: string, error: unknown) => reports.push(`${task} failed ${error}`),
    expired: (task: string) => reports.push(`${task} expired`),
    onCapacity: () => undefined,
  };
  return {
    runner: new Runner<string>(concurrency, host, clock),
    clock,
    reports,
  };
}

/** A handler whose promises the test resolves. */
function held() {
  const resolve = new Map<string, (value?: unknown) => void>();
  const handler = (task: string): Promise<unknown> =>
    new Promise((settle) => {
      resolve.set(task, settle);
    });
  return { handler, resolve, begun: () => [...resolve.keys()] };
}

const nextIteration = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test('tasks of handlers that return at once are done within the call', () => {
  const { runner, reports } = setUp((task) => {
    if (task === 'b') throw 'an error';
    return task.toUpperCase();
  });
  runner.add(['a', 'b', 'c']);
  assert.equal(reports, ['a done A', 'b failed an error', 'c done C']);
  assert.is(runner.running + runner.waiting, 0);
});

test('no more than `concurrency` tasks run at the same time', async () => {
  const { handler, resolve, begun } = held();
  const { runner, reports } = setUp(handler, { concurrency: 2 });
  runner.add(['a', 'b', 'c', 'd']);
  assert.equal(begun(), ['a', 'b']);
  assert.is(runner.waiting, 2);
  resolve.get('b')?.('!');
  await nextIteration();
  assert.equal(begun(), ['a', 'b', 'c']);
  assert.equal(reports, ['b done !']);
});

test('a task that takes too long expires, frees its slot, and is not heard of again', async () => {
  const { handler, resolve, begun } = held();
  const { runner, clock, reports } = setUp(handler);
  runner.add(['a', 'b']);
  clock.advance(990);
  assert.equal(begun(), ['a']);
  clock.advance(20);
  assert.equal(begun(), ['a', 'b']);
  resolve.get('a')?.();
  resolve.get('b')?.();
  await nextIteration();
  assert.equal(reports, ['a expired', 'b done undefined']);
});

test('a task that began later expires later', async () => {
  const { handler } = held();
  const { runner, clock, reports } = setUp(handler, { concurrency: 2 });
  runner.add(['a']);
  clock.advance(500);
  runner.add(['b']);
  clock.advance(600);
  assert.equal(reports, ['a expired']);
  clock.advance(500);
  assert.equal(reports, ['a expired', 'b expired']);
});

test('a paused runner gives back what it has not begun', async () => {
  const { handler, resolve, begun } = held();
  const { runner } = setUp(handler);
  runner.add(['a', 'b', 'c']);
  assert.equal(runner.pause(), ['b', 'c']);
  assert.is(runner.capacity, 0);
  resolve.get('a')?.();
  await nextIteration();
  runner.add(['d']);
  assert.equal(begun(), ['a']);
  runner.resume();
  assert.equal(begun(), ['a', 'd']);
});

test('idle() waits for the handlers that are running', async () => {
  const { handler, resolve } = held();
  const { runner, reports } = setUp(handler, { concurrency: 2 });
  runner.add(['a', 'b', 'c']);
  assert.equal(runner.close(), ['c']);
  let isIdle = false;
  const idle = runner.idle().then(() => {
    isIdle = true;
  });
  resolve.get('a')?.();
  await nextIteration();
  assert.is(isIdle, false);
  resolve.get('b')?.();
  await idle;
  assert.is(reports.length, 2);
});

test('slow handlers get no job ahead, fast ones more and more', async () => {
  const slow = held();
  const one = setUp(slow.handler, { concurrency: 4 });
  assert.is(one.runner.capacity, 4);
  one.runner.add(['a', 'b', 'c', 'd']);
  one.clock.advance(900);
  for (const resolve of slow.resolve.values()) resolve();
  await nextIteration();
  assert.is(one.runner.capacity, 4);

  const other = setUp(() => other.clock.advance(0.01), { concurrency: 4, timeoutMs: 1_000 });
  const rooms: number[] = [];
  for (let n = 0; n < 5; n++) {
    rooms.push(other.runner.capacity);
    other.runner.add(Array.from({ length: other.runner.capacity }, String));
  }
  assert.equal(rooms, [4, 8, 16, 32, 64]);
});

test.run();
