import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  placeReplicas,
  spreadReplicas,
  withFreeSpace,
} from '../../../../src/engine/core/metadata/placement.ts';
import * as fc from '../../../tools/fast-check.ts';

const rack = fc.option(fc.constantFrom('a', 'b', 'c', 'd'), { nil: null });
const cluster = fc.array(rack, { minLength: 1, maxLength: 9 }).chain((racks) =>
  fc.record({
    brokers: fc.constant(racks.map((each, n) => ({ id: n + 1, rack: each, held: 0 }))),
    partitions: fc.integer({ min: 1, max: 40 }),
    factor: fc.integer({ min: 1, max: racks.length }),
    first: fc.integer({ min: 0, max: 1_000 }),
  }),
);

test('replicas are spread over as many racks as possible, as evenly as possible', () => {
  fc.assert(
    fc.property(cluster, ({ brokers, partitions, factor, first }) => {
      // A broker without a rack has its own.
      const rackOf = (id: number) => brokers[id - 1].rack ?? `${id}`;
      const sizes = new Map<string, number>();
      for (const { id } of brokers) sizes.set(rackOf(id), (sizes.get(rackOf(id)) ?? 0) + 1);
      const placed = spreadReplicas(brokers, partitions, factor, first);
      assert.is(placed.length, partitions);
      for (const replicas of placed) {
        assert.is(replicas.length, factor);
        assert.is(new Set(replicas).size, factor);
        const used = new Map<string, number>();
        for (const id of replicas) used.set(rackOf(id), (used.get(rackOf(id)) ?? 0) + 1);
        assert.is(used.size, Math.min(factor, sizes.size));
        // A rack has two replicas more than another one only if that has no more brokers.
        for (const [name, size] of sizes) {
          const here = used.get(name) ?? 0;
          if (here < size) assert.ok(Math.max(...used.values()) - here <= 1, replicas.join());
        }
      }
    }),
  );
});

test('leaders are assigned round robin over all brokers, whatever their racks', () => {
  fc.assert(
    fc.property(cluster, ({ brokers, partitions, factor, first }) => {
      const leaders = spreadReplicas(brokers, partitions, factor, first).map(([leader]) => leader);
      const ids = brokers.map(({ id }) => id);
      assert.equal(
        leaders,
        placeReplicas(ids, partitions, 1, first).map(([leader]) => leader),
      );
    }),
  );
});

test('without racks, or with one rack per broker, placement is the same', () => {
  const expected = placeReplicas([1, 2, 3, 4], 20, 3, 7);
  for (const racks of [
    [null, null, null, null],
    ['a', 'b', 'c', 'd'],
    ['a', null, null, 'b'],
  ]) {
    const brokers = racks.map((each, n) => ({ id: n + 1, rack: each, held: 0 }));
    assert.equal(spreadReplicas(brokers, 20, 3, 7), expected);
  }
});

test('brokers that share a rack hold about as many replicas, also of topics that are created one by one', () => {
  const held = new Map<number, number>();
  for (let topic = 0; topic < 60; topic++) {
    const brokers = ['a', 'a', 'b', 'b', 'c', 'c'].map((each, n) => ({
      id: n + 1,
      rack: each,
      held: held.get(n + 1) ?? 0,
    }));
    const [replicas] = spreadReplicas(brokers, 1, 3, topic);
    for (const id of replicas) held.set(id, (held.get(id) ?? 0) + 1);
  }
  for (const count of held.values()) assert.ok(count >= 29 && count <= 31, `${count}`);
});

const places = (freeBytes: readonly number[], racks: readonly (string | null)[] = []) =>
  freeBytes.map((each, n) => ({ id: n + 1, rack: racks[n] ?? null, freeBytes: each }));
const idsOf = (some: readonly { readonly id: number }[]): number[] => some.map(({ id }) => id);

test('a disk with much less free space than others gets no new replicas, while the others suffice', () => {
  assert.equal(idsOf(withFreeSpace(places([100, 49, 51]), 2)), [1, 3]);
  assert.equal(idsOf(withFreeSpace(places([100, 49, 51]), 3)), [1, 2, 3]);
  assert.equal(idsOf(withFreeSpace(places([0, 0]), 1)), [1, 2]);
  // Different racks count for more.
  assert.equal(idsOf(withFreeSpace(places([100, 90, 10], ['a', 'a', 'b']), 2)), [1, 2, 3]);
});

test.run();
