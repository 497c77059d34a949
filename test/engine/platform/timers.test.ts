import { getEventListeners } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { abortable } from '../../../src/engine/platform/timers.ts';

test('the calls that share a signal share one listener, and leave none behind', async () => {
  const controller = new AbortController();
  const listeners = (): number => getEventListeners(controller.signal, 'abort').length;
  const finishes: ((value: string) => void)[] = [];
  const calls = Array.from({ length: 3 }, () =>
    abortable(new Promise<string>((finish) => finishes.push(finish)), controller.signal).catch(String),
  );
  assert.is(listeners(), 1);
  finishes[1]('done');
  await yieldToEventLoop();
  controller.abort('aborted');
  assert.equal(await Promise.all(calls), ['aborted', 'done', 'aborted']);
  assert.is(await abortable(Promise.resolve('late'), controller.signal).catch(String), 'aborted');
  for (const finish of finishes) finish('too late');
  await yieldToEventLoop();
  assert.is(listeners(), 0);
});

test.run();
