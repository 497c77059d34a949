import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { placeReplicas, requireBrokers } from '../../../../src/engine/core/metadata/placement.ts';
import * as fc from '../../../tools/fast-check.ts';
import { rejection } from '../../client/error-assertions.ts';

const cluster = fc.integer({ min: 1, max: 12 }).chain((count) =>
  fc.record({
    // Ids may have gaps and any order, because brokers are added and removed.
    brokers: fc.uniqueArray(fc.integer({ min: 1, max: 100 }), { minLength: count, maxLength: count }),
    partitions: fc.integer({ min: 1, max: 200 }),
    factor: fc.integer({ min: 1, max: count }),
    first: fc.integer({ min: 0, max: 10_000 }),
  }),
);

function counts(brokers: readonly number[], ids: readonly number[]): number[] {
  return brokers.map((broker) => ids.filter((id) => id === broker).length);
}

const spread = (numbers: readonly number[]): number => Math.max(...numbers) - Math.min(...numbers);

test('a topic needs as many running brokers as replicas, and at least one', () => {
  const candidates = (running: number, offline: number) =>
    Array.from({ length: running + offline }, (_, n) => ({
      id: n + 1,
      state: n < running ? 'running' : 'offline',
      error: n < running ? undefined : 'The disk is full.',
    }));
  requireBrokers(3, candidates(5, 0));
  requireBrokers(2, candidates(2, 1));
  assert.throws(
    () => requireBrokers(3, candidates(2, 1)),
    rejection('INVALID_REPLICATION_FACTOR', /2 are running\. The disk is full\./),
  );
  assert.throws(
    () => requireBrokers(1, candidates(0, 1)),
    rejection('KAFKA_STORAGE_ERROR', /^No broker is running\. The disk is full\./),
  );
});

test('every partition has the requested number of replicas, on different brokers', () => {
  fc.assert(
    fc.property(cluster, ({ brokers, partitions, factor, first }) => {
      const placed = placeReplicas(brokers, partitions, factor, first);
      assert.is(placed.length, partitions);
      for (const replicas of placed) {
        assert.is(replicas.length, factor);
        assert.is(new Set(replicas).size, factor);
        assert.ok(replicas.every((id) => brokers.includes(id)));
      }
    }),
  );
});

test('the numbers of leaders per broker differ by at most one', () => {
  fc.assert(
    fc.property(cluster, ({ brokers, partitions, factor, first }) => {
      const leaders = placeReplicas(brokers, partitions, factor, first).map(([leader]) => leader);
      assert.ok(spread(counts(brokers, leaders)) <= 1);
    }),
  );
});

test('several small topics are spread as evenly as one large topic', () => {
  const brokers = [1, 2, 3];
  const single = Array.from({ length: 30 }, (_, first) => placeReplicas(brokers, 1, 2, first)[0]);
  assert.equal(single, placeReplicas(brokers, 30, 2, 0));
  assert.equal(counts(brokers, single.flat()), [20, 20, 20]);
});

test('replicas are spread evenly over the brokers', () => {
  fc.assert(
    fc.property(cluster, fc.integer({ min: 1, max: 10 }), ({ brokers, factor, first }, rounds) => {
      const round = first - (first % brokers.length);
      const placed = placeReplicas(brokers, rounds * brokers.length, factor, round);
      assert.is(spread(counts(brokers, placed.flat())), 0);
    }),
  );
});

test('the partitions of a dead leader fall to all other brokers evenly', () => {
  const brokers = [1, 2, 3, 4, 5];
  const placed = placeReplicas(brokers, 100, 3, 0);
  for (const dead of brokers) {
    const newLeaders = placed.filter(([leader]) => leader === dead).map(([, newLeader]) => newLeader);
    const others = brokers.filter((id) => id !== dead);
    assert.equal(counts(others, newLeaders), [5, 5, 5, 5], `new leaders of ${dead}`);
  }
});

test('a single broker holds everything', () => {
  assert.equal(placeReplicas([7], 3, 1, 5), [[7], [7], [7]]);
});

test.run();
