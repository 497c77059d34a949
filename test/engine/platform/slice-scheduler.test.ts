import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { SliceScheduler, UNITS_PER_SLICE } from '../../../src/engine/platform/slice-scheduler.ts';

test('concurrent calls of forEach() take turns, and together fill one slice per iteration', async () => {
  const iterations = [''];
  const scheduler = new SliceScheduler({
    yieldToEventLoop: () => yieldToEventLoop().then(() => void iterations.push('')),
  });
  const handle = (item: string): number => {
    iterations[iterations.length - 1] += item;
    return UNITS_PER_SLICE / 2;
  };
  await Promise.all(['abcde', 'ABCD'].map((items) => scheduler.forEach(items, handle)));
  assert.equal(iterations, ['ab', 'cd', 'AB', 'e', 'CD']);
});

test.run();
