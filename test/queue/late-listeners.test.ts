import { EventEmitter, errorMonitor } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LateListeners } from '../../src/queue/client/late-listeners.ts';

/** Lets a listener return each promise, begins to close, and returns the indexes of the promises that got a handler. */
function watchedOf(promises: readonly Promise<unknown>[]): number[] {
  const watched: number[] = [];
  const emitter = new EventEmitter().on('completed', (index) =>
    Object.assign(promises[index], { catch: () => watched.push(index) }),
  );
  const listeners = new LateListeners(emitter, () => assert.unreachable());
  for (const index of promises.keys()) emitter.emit('completed', index);
  listeners.onClosing();
  return watched;
}

const pending = () => new Promise(() => undefined);

test('closing leaves a settled promise alone, because a handler would hide its rejection from Node.js', () => {
  const rejected = Promise.reject(new Error('<pending>'));
  rejected.catch(() => undefined);
  assert.equal(watchedOf([rejected, pending(), Promise.resolve(1)]), [1]);
});

test('only the newest promises are remembered, however many events there are', () => {
  const watched = watchedOf(Array.from({ length: 10_003 }, pending));
  assert.equal([watched.length, Math.min(...watched)], [10_000, 3]);
});

test('a promise that many events share is inspected only once', () => {
  const readsWith = (events: number): number => {
    let reads = 0;
    const result = Object.defineProperty({}, Symbol.toStringTag, { get: () => void reads++ });
    watchedOf(Array(events).fill(Promise.resolve(result)));
    return reads;
  };
  assert.is(readsWith(100), readsWith(1));
});

test("an 'error' event reaches both errorMonitor and its listener", () => {
  let calls = 0;
  const emitter = new EventEmitter().on(errorMonitor, () => calls++).on('error', () => calls++);
  new LateListeners(emitter, () => assert.unreachable());
  emitter.emit('error', new Error('bug'));
  assert.is(calls, 2);
});

test('a result that cannot be inspected does not make closing fail', () => {
  const result = Object.defineProperty({}, Symbol.toStringTag, { get: () => assert.unreachable() });
  assert.equal(watchedOf([Promise.resolve(result), pending()]), [1]);
});

test.run();
