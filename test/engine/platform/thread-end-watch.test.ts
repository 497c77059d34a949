// real threads
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { watchThreads } from '../../../src/engine/platform/thread-end.ts';

test('all watchers share one listener on each worker, and all are called when it has ended', async () => {
  const ended: string[] = [];
  const before = process.listenerCount('worker');
  const stops = Array.from({ length: 12 }, (_, n) => watchThreads((id) => ended.push(`${n}: ${id}`)));
  assert.is(process.listenerCount('worker'), before + 1);
  // It ends when it is told to, and not before this test listens.
  const worker = new Worker("require('node:worker_threads').parentPort.once('message', () => {})", {
    eval: true,
  });
  const { threadId } = worker;
  await once(worker, 'online');
  assert.ok(worker.listenerCount('exit') < 5, `${worker.listenerCount('exit')} listeners`);
  stops[0]();
  worker.postMessage('end');
  await once(worker, 'exit');
  assert.equal(
    ended,
    Array.from({ length: 11 }, (_, n) => `${n + 1}: ${threadId}`),
  );
  for (const stop of stops) stop();
  assert.is(process.listenerCount('worker'), before);
});

test.run();
