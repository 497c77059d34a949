import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type BalancedBroker,
  type BalancedPartition,
  isBalanced,
  loadsOf,
  MAX_IMBALANCE,
} from '../../../../src/engine/core/balance/broker-loads.ts';
import { planRebalance } from '../../../../src/engine/core/balance/plan.ts';
import { placeReplicas, spreadReplicas } from '../../../../src/engine/core/metadata/placement.ts';
import * as fc from '../../../tools/fast-check.ts';
import { isQuick } from '../../../tools/quick.ts';
import { rejection } from '../../client/error-assertions.ts';

const ENDLESS = Number.POSITIVE_INFINITY;

function broker(id: number, rest: Partial<BalancedBroker> = {}): BalancedBroker {
  return { id, rack: null, role: 'active', disk: 'one', freeBytes: ENDLESS, ...rest };
}

function brokers(count: number, racks: readonly string[] = []): BalancedBroker[] {
  return Array.from({ length: count }, (_, n) => broker(n + 1, { rack: racks[n] ?? null }));
}

/** Partitions with these replicas and sizes, led by their first replica. */
function partitionsOf(replicas: readonly (readonly number[])[], bytes: readonly number[]) {
  return replicas.map(
    (ids, partition): BalancedPartition => ({
      topic: 't',
      partition,
      replicas: ids,
      leader: ids[0],
      bytes: bytes[partition],
    }),
  );
}

/** The partitions after the plan. */
function carriedOut(all: readonly BalancedBroker[], partitions: readonly BalancedPartition[]) {
  const moves = planRebalance(all, partitions);
  const after = new Map(moves.map((move) => [move.partition, move.after]));
  return partitions.map((each): BalancedPartition => {
    const replicas = after.get(each.partition) ?? each.replicas;
    return { ...each, replicas, leader: each.leader === -1 ? -1 : replicas[0] };
  });
}

function assertEven(all: readonly BalancedBroker[], partitions: readonly BalancedPartition[]): void {
  const loads = loadsOf(all, partitions);
  const leaders = loads.map((load) => load.leaders);
  const bytes = loads.map((load) => load.bytes);
  assert.ok(isBalanced(leaders, MAX_IMBALANCE, 1), `leaders: ${leaders}`);
  assert.ok(isBalanced(bytes, MAX_IMBALANCE, 0), `bytes: ${bytes}`);
}

const racksOf = (all: readonly BalancedBroker[], replicas: readonly number[]): number =>
  new Set(replicas.map((id) => all.find((each) => each.id === id)?.rack ?? id)).size;

/** Any cluster: brokers of all kinds, and partitions that lie anywhere. */
const anyCluster = fc.integer({ min: 1, max: 7 }).chain((count) => {
  const ids = Array.from({ length: count }, (_, n) => n + 1);
  const anyBroker = fc.record({
    rack: fc.constantFrom(null, 'a', 'b', 'c'),
    role: fc.constantFrom('active', 'active', 'active', 'draining', 'down'),
  });
  const anyPartition = fc.record({
    replicas: fc.shuffledSubarray(ids, { minLength: 1 }),
    bytes: fc.integer({ min: 0, max: 1_000 }),
    traffic: fc.record({ written: fc.nat(1_000_000), read: fc.nat(1_000_000) }),
    isLed: fc.integer({ min: 0, max: 9 }).map((n) => n > 0),
  });
  return fc
    .tuple(fc.tuple(...ids.map(() => anyBroker)), fc.array(anyPartition, { maxLength: 40 }))
    .map(([kinds, partitions]) => ({
      all: kinds.map((kind, n) => broker(n + 1, kind as Partial<BalancedBroker>)),
      partitions: partitions.map(
        ({ replicas, bytes, traffic, isLed }, partition): BalancedPartition => ({
          topic: 't',
          partition,
          replicas,
          leader: isLed ? replicas[0] : -1,
          traffic,
          bytes,
        }),
      ),
    }));
});

test('whatever the cluster is like, a plan keeps each partition whole and its racks apart', () => {
  fc.assert(
    fc.property(anyCluster, ({ all, partitions }) => {
      const roleOf = (id: number): string | undefined => all.find((each) => each.id === id)?.role;
      const capacity = all.filter(({ role }) => role === 'active').length;
      for (const { before, after, bytes, partition } of planRebalance(all, partitions)) {
        const source = partitions[partition];
        assert.is.not(source.leader, -1);
        assert.is(after.length, before.length);
        assert.is(new Set(after).size, after.length);
        const added = after.filter((id) => !before.includes(id));
        for (const id of added) assert.is(roleOf(id), 'active');
        assert.is(bytes, added.length * source.bytes);
        // Brokers that are down keep what they have.
        for (const id of before) if (roleOf(id) === 'down') assert.ok(after.includes(id));
        if (capacity >= before.length) assert.not.ok(after.some((id) => roleOf(id) === 'draining'));
        if (before.every((id) => roleOf(id) === 'active'))
          assert.ok(racksOf(all, after) >= racksOf(all, before));
      }
    }),
    { numRuns: isQuick ? 30 : 300 },
  );
});

/** Many partitions of similar size, that lie as they were created, on brokers of which some have just joined. */
const grownCluster = fc
  .record({
    old: fc.integer({ min: 1, max: 5 }),
    joined: fc.integer({ min: 1, max: 3 }),
    factor: fc.integer({ min: 1, max: 3 }),
    sizes: fc.array(fc.integer({ min: 500, max: 1_500 }), { minLength: 64, maxLength: 120 }),
  })
  .map(({ old, joined, factor, sizes }) => {
    const ids = Array.from({ length: old }, (_, n) => n + 1);
    return {
      old,
      all: brokers(old + joined),
      partitions: partitionsOf(placeReplicas(ids, sizes.length, Math.min(factor, old), 0), sizes),
    };
  });

test('leaders and bytes are within 20 % of each other after brokers have joined', () => {
  fc.assert(
    fc.property(grownCluster, ({ all, partitions }) => assertEven(all, carriedOut(all, partitions))),
    { numRuns: isQuick ? 20 : 200 },
  );
});

test('after brokers have joined, only they get replicas, and no more than they need', () => {
  fc.assert(
    fc.property(grownCluster, ({ old, all, partitions }) => {
      const alike = partitions.map((each) => ({ ...each, bytes: 100 }));
      const moves = planRebalance(all, alike);
      for (const { before, after } of moves)
        for (const id of after) assert.ok(id > old || before.includes(id), `${before} -> ${after}`);
      const copied = moves.reduce((sum, { bytes }) => sum + bytes, 0);
      const stored = alike.reduce((sum, { replicas }) => sum + replicas.length * 100, 0);
      const needed = (stored * (all.length - old)) / all.length;
      // Replicas are not divisible.
      assert.ok(copied <= needed + 100 * (all.length - old), `${copied} of ${needed}`);
    }),
    { numRuns: isQuick ? 20 : 200 },
  );
});

test('what a plan has spread is left alone by the next one', () => {
  fc.assert(
    fc.property(grownCluster, ({ all, partitions }) =>
      assert.equal(planRebalance(all, carriedOut(all, partitions)), []),
    ),
    { numRuns: isQuick ? 10 : 100 },
  );
});

test('a broker whose disk has failed gives its replicas away, and the others stay even', () => {
  const all = brokers(5);
  const partitions = partitionsOf(placeReplicas([1, 2, 3, 4, 5], 60, 3, 0), Array(60).fill(100));
  all[1] = broker(2, { role: 'draining' });
  const after = carriedOut(all, partitions);
  assert.not.ok(after.some(({ replicas }) => replicas.includes(2)));
  assertEven(
    all.filter(({ id }) => id !== 2),
    after,
  );
});

test('leaders are spread without copying anything, also over brokers in between', () => {
  const replicas = [...Array(8).fill([1, 2]), ...Array(4).fill([2, 3])];
  const partitions = partitionsOf(replicas, Array(12).fill(0));
  // Brokers 1 and 3 share no partition: leaders go from 1 to 2, and from 2 to 3.
  const all = [broker(1), broker(2), broker(3)];
  const moves = planRebalance(all, partitions);
  assert.is(
    moves.reduce((sum, { bytes }) => sum + bytes, 0),
    0,
  );
  assertEven(all, carriedOut(all, partitions));
});

test('partitions that share a rack are separated once there is another rack', () => {
  const all = brokers(4, ['a', 'a', 'b', 'b']);
  const partitions = partitionsOf([...Array(6).fill([1, 2]), ...Array(6).fill([2, 1])], Array(12).fill(10));
  const after = carriedOut(all, partitions);
  for (const { replicas } of after) assert.is(racksOf(all, replicas), 2);
  assertEven(all, after);
});

test('an even cluster with racks needs no plan', () => {
  const all = brokers(6, ['a', 'a', 'b', 'b', 'c', 'c']);
  const partitions = partitionsOf(
    spreadReplicas(
      all.map((each) => ({ ...each, held: 0 })),
      60,
      3,
      0,
    ),
    Array(60).fill(10),
  );
  assert.equal(planRebalance(all, partitions), []);
});

test('where racks keep a cluster uneven, nothing moves between brokers that are nearly even', () => {
  const all = brokers(4, ['a', 'b', 'c', 'b']);
  const replicas = Array.from(
    { length: 40 },
    (_, n) =>
      [
        [1, 2, 3],
        [2, 3, 1],
        [3, 1, 4],
        [4, 1, 3],
      ][n % 4],
  );
  const plan = (onSecond: number) =>
    planRebalance(
      all,
      partitionsOf(
        replicas,
        replicas.map((ids) => (ids.includes(2) ? onSecond : 100)),
      ),
    );
  assert.equal(plan(115), []);
  assert.ok(plan(130).some(({ bytes }) => bytes > 0));
});

test('large and small partitions change places where single moves would go too far', () => {
  const partitions = partitionsOf([[1], [1], [1], [2], [2], [2]], [90, 80, 70, 30, 20, 10]);
  const all = brokers(2);
  assertEven(all, carriedOut(all, partitions));
  // This takes several swaps.
  const sizes = [...Array(20).fill(100), ...Array(20).fill(60)];
  const placed = sizes.map((size) => [size === 100 ? 1 : 2]);
  assertEven(all, carriedOut(all, partitionsOf(placed, sizes)));
});

test('of two large partitions among hundreds of empty ones, only one moves', () => {
  const partitions = partitionsOf(placeReplicas([1, 2], 400, 1, 0), [100, 0, 100, ...Array(397).fill(0)]);
  const copied = planRebalance(brokers(2), partitions).map(({ bytes }) => bytes);
  assert.equal(copied.filter(Boolean), [100]);
});

const MIB = 2 ** 20;

const trafficOf = (all: readonly BalancedBroker[], partitions: readonly BalancedPartition[]): number[] =>
  loadsOf(all, partitions).map(({ bytesPerSecond }) => bytesPerSecond);

/** Partitions of equal size. Only those that broker 1 leads have traffic. */
function busyOnFirst(count: number, partitions: number, factor: number, written: number, read: number) {
  const ids = brokers(count).map(({ id }) => id);
  return partitionsOf(placeReplicas(ids, partitions, factor, 0), Array(partitions).fill(100)).map((each) =>
    each.leader === 1 ? { ...each, traffic: { written, read } } : each,
  );
}

test('busy partitions are moved apart, and leaders and bytes stay even', () => {
  const all = brokers(3);
  const partitions = busyOnFirst(3, 18, 1, MIB, 0);
  assert.equal(trafficOf(all, partitions), [6 * MIB, 0, 0]);
  const after = carriedOut(all, partitions);
  assert.equal(trafficOf(all, after), [2 * MIB, 2 * MIB, 2 * MIB]);
  assertEven(all, after);
  assert.equal(planRebalance(all, after), []);
});

test('where all brokers hold everything, busy partitions get other leaders, and nothing is copied', () => {
  const all = brokers(3);
  const idle = busyOnFirst(3, 9, 3, 0, 0).map((each) => ({
    ...each,
    topic: 'idle',
    partition: 9 + each.partition,
  }));
  const partitions = [...idle, ...busyOnFirst(3, 9, 3, MIB, 2 * MIB)];
  assert.equal(trafficOf(all, partitions), [15 * MIB, 3 * MIB, 3 * MIB]);
  for (const { topic, bytes } of planRebalance(all, partitions)) assert.equal([topic, bytes], ['t', 0]);
  const after = carriedOut(all, partitions);
  assert.equal(trafficOf(all, after), [7 * MIB, 7 * MIB, 7 * MIB]);
  assertEven(all, after);
});

test('nothing moves for little traffic, or for that of a single partition', () => {
  assert.equal(planRebalance(brokers(3), busyOnFirst(3, 18, 1, 1_000, 1_000)), []);
  assert.equal(planRebalance(brokers(3), busyOnFirst(3, 3, 2, MIB, MIB)), []);
});

test('a plan stays within the free capacity, and is rejected if that is too little', () => {
  const partitions = partitionsOf(placeReplicas([1, 2], 40, 2, 0), Array(40).fill(100));
  const joined = (freeBytes: number): BalancedBroker[] => [
    ...brokers(2),
    broker(3, { disk: 'three', freeBytes }),
  ];
  assert.throws(() => planRebalance(joined(1_000), partitions), rejection('KAFKA_STORAGE_ERROR'));
  const moves = planRebalance(joined(3_000), partitions);
  const copied = moves.reduce((sum, { bytes }) => sum + bytes, 0);
  assert.ok(copied > 0 && copied <= 3_000, `${copied}`);
  // A broker that has to be emptied needs capacity elsewhere too.
  const full = [broker(1, { role: 'draining' }), broker(2), broker(3, { disk: 'three', freeBytes: 10 })];
  assert.throws(() => planRebalance(full, partitions), rejection('KAFKA_STORAGE_ERROR'));
});

test('the work for a plan grows with the number of partitions, not with its square', () => {
  const [few, many] = [1_000, 2_000].map((count) => {
    let reads = 0;
    const partitions = partitionsOf(placeReplicas([1, 2, 3], count, 3, 0), []).map((each, n) => ({
      ...each,
      get bytes() {
        reads++;
        return (n % 97) * 1_000;
      },
    }));
    assertEven(brokers(4), carriedOut(brokers(4), partitions));
    return reads;
  });
  assert.ok(many < 2.5 * few, `${few} and ${many} reads of a partition's size`);
});

test.run();
