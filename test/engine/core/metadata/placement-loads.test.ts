import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TestCluster } from './fixtures.ts';

const MIB = 2 ** 20;

/** Broker 1 has this load, and the others none. */
function withLoad(brokers: number | string[], bytes: number, bytesPerSecond: number): TestCluster {
  const cluster = new TestCluster(brokers);
  cluster.world.loads.set(1, { bytes, bytesPerSecond });
  return cluster;
}

function create(cluster: TestCluster, name: string, partitions: number, replicationFactor: number) {
  return cluster.run({ type: 'create-topic', name, partitions, replicationFactor }).assignments;
}

const countsOf = (ids: readonly number[], brokers: number): number[] =>
  Array.from({ length: brokers }, (_, n) => ids.filter((id) => id === n + 1).length);

test('a new partition avoids a broker with many bytes or much traffic, but not one with little', () => {
  assert.equal(create(withLoad(3, 100 * MIB, 0), 't', 1, 2), [[2, 3]]);
  assert.equal(create(withLoad(3, 0, MIB), 't', 1, 2), [[2, 3]]);
  assert.equal(create(withLoad(3, MIB, 1_000), 't', 1, 2), [[1, 2]]);
});

test('the leaders and replicas of one topic are spread evenly, whatever the load', () => {
  const assignments = create(withLoad(4, 100 * MIB, MIB), 't', 8, 2);
  assert.equal(countsOf(assignments.flat(), 4), [4, 4, 4, 4]);
  const cluster = withLoad(4, 100 * MIB, MIB);
  const leaders = create(cluster, 't', 1, 2).map(([leader]) => leader);
  for (let count = 2; count <= 7; count++)
    leaders.push(cluster.run({ type: 'create-partitions', topic: 't', count }).assignments[0][0]);
  assert.equal(countsOf(leaders, 4), [1, 2, 2, 2]);
});

test('racks matter more than load, which decides within a rack', () => {
  assert.equal(create(withLoad(['a', 'b', 'b'], 100 * MIB, 0), 't', 1, 2), [[2, 1]]);
  assert.equal(create(withLoad(['a', 'a', 'b', 'b'], 100 * MIB, 0), 't', 1, 2), [[2, 3]]);
});

test('many new topics do not all go to the broker with the fewest bytes', () => {
  const cluster = withLoad(3, 100 * MIB, 0);
  cluster.world.loads.set(2, { bytes: 90 * MIB, bytesPerSecond: 0 });
  cluster.world.loads.set(3, { bytes: 70 * MIB, bytesPerSecond: 0 });
  const counts = countsOf(Array.from({ length: 60 }, (_, n) => create(cluster, `t${n}`, 1, 1)).flat(2), 3);
  assert.ok(counts[0] >= 10 && counts[0] < counts[1] && counts[1] < counts[2], `${counts}`);
});

test.run();
