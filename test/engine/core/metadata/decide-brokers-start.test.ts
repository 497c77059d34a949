import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { StartCluster } from '../../../../src/engine/core/metadata/commands.ts';
import type { RecoveredReplica } from '../../../../src/engine/core/metadata/startup-election.ts';
import { directoryOf, TestCluster, uuidOf } from './fixtures.ts';

/** What a broker found of its replica: a log of epoch 0 that ends here, all of it committed. */
function end(broker: number, leo: number, hwm = leo): RecoveredReplica {
  return { broker, leo, lastEpoch: 0, hwm };
}

/** Starts the cluster with what these brokers found of the only partition. */
function start(brokers: readonly number[], found: readonly RecoveredReplica[], changed = {}): StartCluster {
  const registrations = brokers.map((broker) => {
    const directoryId = (changed as Record<number, string>)[broker] ?? directoryOf(broker);
    return { broker, directoryId, rack: null };
  });
  return { type: 'start-cluster', brokers: registrations, found: new Map([[0, found]]) };
}

function clusterOf(...replicas: number[]): TestCluster {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [replicas]);
  return cluster;
}

test('a start registers all brokers anew and begins a new leader epoch, even with the same leader', () => {
  const cluster = clusterOf(1, 2, 3);
  const result = cluster.run(start([1, 2, 3], [end(1, 5), end(2, 5), end(3, 5)]));
  assert.equal(cluster.partitionState(), [1, [1, 2, 3]]);
  assert.is(cluster.partition().epoch, 1);
  assert.is(cluster.partition().partitionEpoch, 1);
  assert.equal(
    [...result.epochs],
    [
      [1, 3],
      [2, 4],
      [3, 5],
    ],
  );
  assert.equal(result.leaderless, []);
});

test('after a power failure no partition begins a leader epoch that its logs may have', () => {
  const cluster = clusterOf(1, 2, 3);
  cluster.run(start([1, 2, 3], [end(1, 5), { ...end(2, 5), lastEpoch: 7 }, end(3, 5)]));
  assert.is(cluster.partition().epoch, 8);
  // The epochs of a replica that was not opened are unknown.
  cluster.run(start([1, 2, 3], [end(1, 5)]));
  const { epoch } = cluster.partition();
  assert.ok(epoch > 100);
  cluster.run(start([1, 2, 3], []));
  assert.is(cluster.partition().leader, -1);
  assert.ok(cluster.partition().epoch > epoch + 100);
});

test('after a start the longest log leads, and replicas that lack committed records are out of sync', () => {
  const cluster = clusterOf(1, 2, 3);
  cluster.run(start([1, 2, 3], [end(1, 5, 3), end(2, 9, 6), end(3, 6, 6)]));
  assert.equal(cluster.partitionState(), [2, [2, 3]]);
});

test('a broker that is missing at the start is fenced and out of sync', () => {
  const cluster = clusterOf(1, 2, 3);
  cluster.run(start([2, 3], [end(2, 5), end(3, 5)]));
  assert.is(cluster.image.broker(1)?.state, 'fenced');
  assert.equal(cluster.partitionState(), [2, [2, 3]]);
});

test('without any usable log there is no leader, and the ISR stays', () => {
  const cluster = clusterOf(1, 2, 3);
  cluster.fence(3);
  cluster.unfence(3);
  const { leaderless } = cluster.run(start([1, 2, 3], [end(3, 9)]));
  assert.equal(leaderless, [0]);
  assert.equal(cluster.partitionState(), [-1, [1, 2]]);
  assert.is(cluster.partition().lostDirectory, null);
  const { partitionEpoch } = cluster.partition();
  cluster.run(start([1, 2, 3], []));
  assert.is(
    cluster.partition().partitionEpoch,
    partitionEpoch,
    'what stays without a leader does not change',
  );
  cluster.run(start([1, 2], [end(2, 5)]));
  assert.equal(cluster.partitionState(), [2, [2]]);
});

test('a member of the ISR with another directory is out of sync, whatever it found there', () => {
  const cluster = clusterOf(1, 2, 3);
  cluster.run(start([1, 2, 3], [end(1, 9), end(2, 5), end(3, 5)], { 1: uuidOf('new') }));
  assert.equal(cluster.partitionState(), [2, [2, 3]]);
});

test('a member with another directory leaves the ISR to members that are missing', () => {
  const cluster = clusterOf(1, 2);
  cluster.run(start([1, 3], [end(1, 9)], { 1: uuidOf('new') }));
  assert.equal(cluster.partitionState(), [-1, [2]]);
});

test('if all directories were lost, the last one of the ISR is waited for', () => {
  const cluster = clusterOf(1, 2);
  const lost = { 1: uuidOf('new-1'), 2: uuidOf('new-2') };
  cluster.run(start([1, 2, 3], [end(1, 0), end(2, 0)], lost));
  assert.equal(cluster.partitionState(), [-1, [2]]);
  assert.is(cluster.partition().lostDirectory, directoryOf(2));
  cluster.run(start([1, 2, 3], [end(1, 0), end(2, 0)], lost));
  assert.equal(cluster.partitionState(), [-1, [2]]);
  cluster.run(start([1, 2, 3], [end(1, 0), end(2, 5)], { 1: uuidOf('new-1') }));
  assert.equal(cluster.partitionState(), [2, [2]]);
  assert.is(cluster.partition().lostDirectory, null);
});

test('logs of deleted partitions or unknown brokers are ignored', () => {
  const cluster = clusterOf(1, 2);
  const command = start([1, 2], [end(1, 5), end(3, 9)]);
  const found = new Map([...command.found, [77, [end(1, 5)]]]);
  cluster.run({ ...command, found });
  assert.equal(cluster.partitionState(), [1, [1]]);
});

test('a new partition that has no leader after a start stays new until it gets one', () => {
  const cluster = clusterOf(3);
  cluster.run(start([1, 2], []));
  cluster.register(3);
  assert.equal([cluster.partition().leader, cluster.partition().isNew], [-1, true]);
  cluster.unfence(3);
  assert.equal([cluster.partition().leader, cluster.partition().isNew], [3, undefined]);
});

test.run();
