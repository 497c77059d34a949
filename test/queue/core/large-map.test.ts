import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LargeMap } from '../../../src/queue/core/large-map.ts';

test('a map that grows into shards keeps, replaces and deletes entries as a Map does', () => {
  const [map, model] = [new LargeMap<number>(), new Map<string, number>()];
  for (let n = 0; n < 30_000; n++)
    for (const each of [map, model]) {
      each.set(`job ${n}`, n);
      if (n % 7 === 0) each.set(`job ${n >> 1}`, -n);
      if (n % 10 === 0) each.delete(`job ${n - 9_000}`);
    }
  assert.ok([...model].every(([key, value]) => map.get(key) === value));
  assert.is([...map].length, model.size);
});

test.run();
