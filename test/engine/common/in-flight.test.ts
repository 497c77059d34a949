// own process: it measures the heap
import { getHeapSpaceStatistics, getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { InFlight } from '../../../src/engine/common/in-flight.ts';
import * as fc from '../../tools/fast-check.ts';

setFlagsFromString('--expose-gc');
const gc: (options?: { type: 'minor' }) => void = runInNewContext('gc');

test('it has the entries of a Map after the same calls, in the same order', () => {
  const calls = fc.array(fc.tuple(fc.boolean(), fc.nat(12)), { maxLength: 400, size: 'max' });
  fc.assert(
    fc.property(calls, (calls) => {
      const [table, map] = [new InFlight<number>(), new Map<number, number>()];
      for (const [index, [isSet, key]] of calls.entries()) {
        if (isSet) for (const each of [table, map]) each.set(key, index);
        else assert.is(table.delete(key), map.delete(key));
        assert.equal([table.size, table.has(key), table.get(key)], [map.size, map.has(key), map.get(key)]);
      }
      assert.equal([...table.entries()], [...map]);
    }),
  );
});

test('an iteration leaves out deleted entries, although the deletions replace the Map', () => {
  const table = new InFlight<number>();
  for (let key = 0; key < 300; key++) table.add(key);
  const visited: number[] = [];
  for (const key of table) {
    visited.push(key);
    for (const each of [key, key + 1, key + 2]) table.delete(each);
  }
  assert.equal(
    visited,
    Array.from({ length: 100 }, (_, index) => 3 * index),
  );
});

for (const inFlight of [1, 64]) {
  test(`entries that pass through a table with ${inFlight} in flight stay out of the old generation`, () => {
    const oldBytes = (): number =>
      getHeapSpaceStatistics().find(({ space_name }) => space_name === 'old_space')?.space_used_size ?? 0;
    const table = new InFlight<number, number[]>();
    let id = 0;
    const pass = (entries: number): void => {
      for (const end = id + entries; id < end; id++) {
        table.set(id, new Array(50).fill(id));
        table.delete(id - inFlight + 1);
      }
    };
    pass(20_000);
    gc();
    gc();
    const before = oldBytes();
    pass(20_000);
    gc({ type: 'minor' });
    gc({ type: 'minor' });
    // A Map takes over 140 bytes for each entry.
    assert.ok(oldBytes() - before < 20_000 * 30, `${oldBytes() - before} bytes`);
  });
}

test('after a burst of a million entries it gives its memory back, even if one of them stays', () => {
  const liveBytes = (): number => {
    gc();
    return getHeapStatistics().used_heap_size;
  };
  const table = new InFlight<number>();
  const before = liveBytes();
  for (let id = 0; id < 1_000_000; id++) table.add(id);
  assert.ok(liveBytes() - before > 10_000_000);
  for (let id = 1; id < 1_000_000; id++) table.delete(id);
  assert.ok(liveBytes() - before < 1_000_000);
  assert.equal([...table], [0]);
});

test.run();
