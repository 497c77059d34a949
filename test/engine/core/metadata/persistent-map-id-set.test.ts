import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { IdSet } from '../../../../src/engine/core/metadata/persistent-map.ts';
import * as fc from '../../../tools/fast-check.ts';

const id = fc.oneof(fc.integer({ min: 0, max: 100 }), fc.integer({ min: 0, max: 2 ** 20 }));

test('it behaves like a sorted Set, and earlier versions do not change', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.boolean(), id), { maxLength: 80 }), (changes) => {
      let ids = IdSet.empty;
      const model = new Set<number>();
      for (const [isAdded, each] of changes) {
        const before = ids;
        const held = [...before];
        ids = isAdded ? ids.add(each) : ids.delete(each);
        if (isAdded) model.add(each);
        else model.delete(each);
        assert.is(ids.has(each), isAdded);
        assert.is(ids.size, model.size);
        assert.equal([...before], held);
      }
      assert.equal(
        [...ids],
        [...model].sort((one, other) => one - other),
      );
    }),
  );
});

test('the highest bit of a word can be added and removed', () => {
  const ids = IdSet.empty.add(31).add(63).add(0);
  assert.equal([...ids], [0, 31, 63]);
  assert.equal([...ids.delete(31)], [0, 63]);
  assert.is(ids.delete(32), ids);
  assert.is(ids.add(63), ids);
});

test.run();
