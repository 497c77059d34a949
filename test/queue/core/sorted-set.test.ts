// Compares SortedSet with a sorted array. Each operation covers a run of numbers, so chunks split and vanish.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { SortedSet } from '../../../src/queue/core/sorted-set.ts';
import * as fc from '../../tools/fast-check.ts';

const ascending = (one: number, other: number): number => one - other;
const run = fc.record({
  isAdded: fc.boolean(),
  from: fc.nat(600),
  count: fc.integer({ min: 1, max: 300 }),
  step: fc.constantFrom(1, -1, 3),
});

test('a sorted set has the items of a sorted array, from any start', () => {
  const property = fc.property(fc.array(run, { maxLength: 15, size: 'max' }), (runs) => {
    const set = new SortedSet(ascending);
    const model = new Set<number>();
    for (const { isAdded, from, count, step } of runs) {
      for (let index = 0, item = from; index < count; index++, item += step)
        if (model.has(item) !== isAdded)
          for (const each of [set, model]) each[isAdded ? 'add' : 'delete'](item);
      const sorted = [...model].sort(ascending);
      assert.equal([set.size, set.first], [sorted.length, sorted[0]]);
      assert.is([...set.values()].join(), sorted.join());
      assert.is([...set.values((item) => item < from)].join(), sorted.filter((item) => item >= from).join());
    }
  });
  fc.assert(property, { numRuns: 50 });
});

test('deleting an item that is not in the set throws, and changes nothing', () => {
  const set = new SortedSet(ascending);
  assert.throws(() => set.delete(1));
  for (const item of [1, 3]) set.add(item);
  for (const item of [0, 2, 4]) assert.throws(() => set.delete(item));
  assert.equal([set.size, ...set.values()], [2, 1, 3]);
});

test.run();
