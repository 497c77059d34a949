import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_BROKERS } from '../../../../src/engine/common/limits.ts';
import type { Command } from '../../../../src/engine/core/metadata/commands.ts';
import { directoryOf, TestCluster, uuidOf } from './fixtures.ts';

const registration = { type: 'register-broker', broker: 4, directoryId: directoryOf(4), rack: null } as const;

function ofBroker(cluster: TestCluster, type: 'fence-broker' | 'unfence-broker', broker: number): Command {
  return { type, broker, epoch: cluster.epochOf(broker) };
}

function shutDown(cluster: TestCluster, broker: number) {
  return cluster.run({ type: 'shut-down-broker', broker, epoch: cluster.epochOf(broker) });
}

test('a new cluster has active brokers, each with its own epoch', () => {
  const { image } = new TestCluster(['a', null]);
  assert.equal(image.brokers(), [
    { id: 1, epoch: 0, directoryId: directoryOf(1), rack: 'a', state: 'active' },
    { id: 2, epoch: 1, directoryId: directoryOf(2), rack: null, state: 'active' },
  ]);
});

test('a registered broker is fenced until its first heartbeat', () => {
  const cluster = new TestCluster(3);
  assert.equal(cluster.run(registration), { epoch: 3 });
  assert.is(cluster.image.broker(4)?.state, 'fenced');
  cluster.unfence(4);
  assert.is(cluster.image.broker(4)?.state, 'active');
});

test('a broker cannot register again while it runs, but can once it is dead or fenced', () => {
  const cluster = new TestCluster(3);
  const again = { ...registration, broker: 3, directoryId: directoryOf(3) };
  cluster.rejects(again, 'DUPLICATE_BROKER_REGISTRATION');
  cluster.world.dead.add(3);
  assert.equal(cluster.run(again), { epoch: 3 });
  cluster.world.dead.delete(3);
  assert.equal(cluster.run(again), { epoch: 4 });
});

test('two brokers cannot have the same directory', () => {
  const cluster = new TestCluster(3);
  const directoryId = directoryOf(1);
  cluster.rejects({ ...registration, directoryId }, 'DUPLICATE_BROKER_REGISTRATION', /belongs to broker 1/);
  const twins = [1, 2].map((broker) => ({ broker, directoryId, rack: null }));
  const start: Command = { type: 'start-cluster', brokers: twins, found: new Map() };
  cluster.rejects(start, 'DUPLICATE_BROKER_REGISTRATION', /^Broker 2 has directory/);
  const other = [{ broker: 4, directoryId, rack: null }];
  cluster.rejects({ ...start, brokers: other }, 'DUPLICATE_BROKER_REGISTRATION', /broker 1/);
  const swapped = [1, 2].map((broker) => ({ broker, directoryId: directoryOf(3 - broker), rack: null }));
  assert.ok(cluster.recordsOf({ ...start, brokers: swapped }).length > 0);
});

test('an invalid registration is rejected', () => {
  const cluster = new TestCluster(3);
  const wrong = [{ broker: 0 }, { broker: 1.5 }, { directoryId: 'short' }, { rack: '' }, { rack: 'a\n' }];
  for (const part of wrong) cluster.rejects({ ...registration, ...part } as Command, 'INVALID_ARGUMENT');
  const start = { type: 'start-cluster', brokers: [], found: new Map() } as const;
  cluster.rejects(start, 'INVALID_ARGUMENT', /at least one broker/);
  const { broker, directoryId, rack } = registration;
  const twice = [directoryId, directoryOf(5)].map((each) => ({ broker, directoryId: each, rack }));
  cluster.rejects({ ...start, brokers: twice }, 'DUPLICATE_BROKER_REGISTRATION');
});

test('the number of brokers is limited', () => {
  const cluster = new TestCluster(MAX_BROKERS);
  const more = { ...registration, broker: MAX_BROKERS + 1, directoryId: directoryOf(MAX_BROKERS + 1) };
  cluster.rejects(more, 'INVALID_ARGUMENT', /at most 128 brokers/);
  cluster.rejects({ ...more, type: 'start-cluster', brokers: [more], found: new Map() }, 'INVALID_ARGUMENT');
  cluster.world.dead.add(1);
  assert.ok(cluster.recordsOf({ ...registration, broker: 1, directoryId: directoryOf(1) }).length > 0);
});

test('commands with an old epoch or an unknown broker are rejected', () => {
  const cluster = new TestCluster(2);
  const types = ['fence-broker', 'unfence-broker', 'shut-down-broker', 'allocate-producer-ids'] as const;
  for (const type of types) {
    cluster.rejects({ type, broker: 2, epoch: 0 }, 'STALE_BROKER_EPOCH');
    cluster.rejects({ type, broker: 7, epoch: 0 }, 'BROKER_ID_NOT_REGISTERED');
  }
});

test('a fenced broker leaves the ISRs, and other members lead in its place', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [
    [1, 2, 3],
    [2, 1, 3],
  ]);
  cluster.fence(1);
  assert.is(cluster.image.broker(1)?.state, 'fenced');
  assert.equal(cluster.partitionState('t', 0), [2, [2, 3]]);
  assert.is(cluster.partition('t', 0).epoch, 1);
  assert.is(cluster.partition('t', 0).partitionEpoch, 1);
  assert.equal(cluster.partitionState('t', 1), [2, [2, 3]]);
  assert.is(cluster.partition('t', 1).epoch, 0);
  assert.is(cluster.partition('t', 1).partitionEpoch, 1);
});

test('the last member of an ISR stays in it while it is down, and leads when it returns', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [[1, 2]]);
  cluster.fence(2);
  cluster.fence(1);
  assert.equal(cluster.partitionState(), [-1, [1]]);
  cluster.unfence(2);
  assert.equal(cluster.partitionState(), [-1, [1]], 'a replica out of sync does not lead');
  cluster.unfence(1);
  assert.equal(cluster.partitionState(), [1, [1]]);
  assert.is(cluster.partition().epoch, 2);
});

test('if two members die at once, both stay in the ISR, and the first to return leads alone', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [[1, 2]]);
  for (const broker of [1, 2]) cluster.world.dead.add(broker);
  cluster.fence(1);
  cluster.fence(2);
  assert.equal(cluster.partitionState(), [-1, [1, 2]]);
  cluster.unfence(2);
  assert.equal(cluster.partitionState(), [2, [2]]);
});

test('a member of the ISR that is dead or has no log cannot be elected', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic();
  cluster.world.dead.add(2);
  cluster.world.closedLogs.add(`3 ${cluster.partition().id}`);
  cluster.fence(1);
  assert.equal(cluster.partitionState(), [-1, [1, 2, 3]]);
  cluster.world.closedLogs.clear();
  cluster.run(ofBroker(cluster, 'unfence-broker', 3));
  assert.equal(cluster.partitionState(), [3, [3]]);
});

test('fencing a fenced broker, or unfencing an active one, writes no records', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic();
  assert.equal(cluster.recordsOf(ofBroker(cluster, 'unfence-broker', 1)), []);
  cluster.fence(1);
  assert.equal(cluster.recordsOf(ofBroker(cluster, 'fence-broker', 1)), []);
});

test('a broker that shuts down transfers its leaderships, except where no other replica can lead', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('shared', [[1, 2, 3]]);
  cluster.createTopic('alone', [[1]]);
  assert.equal(shutDown(cluster, 1), { isDone: true, waitsFor: [] });
  assert.is(cluster.image.broker(1)?.state, 'shutting-down');
  assert.equal(cluster.partitionState('shared'), [2, [2, 3]]);
  assert.equal(cluster.partitionState('alone'), [1, [1]]);
  const again: Command = { type: 'shut-down-broker', broker: 1, epoch: cluster.epochOf(1) };
  assert.equal(cluster.recordsOf(again), []);
  assert.equal(cluster.run(ofBroker(cluster, 'unfence-broker', 1)), { state: 'shutting-down' });
  cluster.fence(1);
  assert.equal(cluster.partitionState('alone'), [-1, [1]]);
  assert.equal(shutDown(cluster, 1), { isDone: true, waitsFor: [] });
  assert.is(cluster.image.broker(1)?.state, 'fenced');
});

test('a broker that shuts down waits for replicas that may still join the ISR', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [[1, 2]]);
  cluster.fence(2);
  cluster.unfence(2);
  assert.equal(shutDown(cluster, 1), { isDone: false, waitsFor: [cluster.partition().id] });
  assert.equal(cluster.partitionState(), [1, [1]]);
  cluster.run(cluster.proposal([1, 2]));
  assert.equal(shutDown(cluster, 1), { isDone: true, waitsFor: [] });
  assert.equal(cluster.partitionState(), [2, [2]]);
});

test('a broker can be removed once it has no replicas, and its configuration goes with it', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [[3]]);
  cluster.run({ type: 'alter-broker-config', broker: 3, set: { 'retention.ms': 1 } });
  cluster.rejects({ type: 'remove-broker', broker: 3 }, 'INVALID_ARGUMENT', /replicas of 1 partitions/);
  cluster.run({ type: 'delete-topic', name: 't' });
  cluster.run({ type: 'remove-broker', broker: 3 });
  assert.is(cluster.image.broker(3), undefined);
  assert.equal(cluster.image.brokerConfig(3), {});
  cluster.rejects({ type: 'remove-broker', broker: 3 }, 'BROKER_ID_NOT_REGISTERED');
  cluster.register(3);
  assert.is(cluster.epochOf(3), 3, 'its epoch is not used again');
});

test('a restarted broker is out of the ISRs until it has caught up', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic();
  cluster.register(1);
  assert.equal(cluster.partitionState(), [2, [2, 3]]);
  cluster.unfence(1);
  cluster.run(cluster.proposal([1, 2, 3]));
  assert.equal(cluster.partitionState(), [2, [1, 2, 3]]);
});

test('a broker that has lost its directory does not lead until the directory is back', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [[1]]);
  for (const directory of [uuidOf('new'), uuidOf('newer')]) {
    cluster.register(1, directory);
    cluster.unfence(1);
    assert.equal(cluster.partitionState(), [-1, [1]]);
    assert.is(cluster.partition().lostDirectory, directoryOf(1));
  }
  cluster.register(1);
  assert.equal(cluster.partitionState(), [-1, [1]]);
  cluster.unfence(1);
  assert.equal(cluster.partitionState(), [1, [1]]);
  assert.is(cluster.partition().lostDirectory, null);
});

test('a broker that has lost its directory leaves the ISR to the others, even without a leader', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [[1, 2]]);
  for (const broker of [1, 2]) cluster.world.dead.add(broker);
  cluster.fence(1);
  cluster.fence(2);
  cluster.register(1, uuidOf('new'));
  cluster.unfence(1);
  assert.equal(cluster.partitionState(), [-1, [2]]);
  cluster.unfence(2);
  assert.equal(cluster.partitionState(), [2, [2]]);
});

test('producer ids are allocated in blocks, each id once', () => {
  const cluster = new TestCluster(2);
  const first = cluster.run({ type: 'allocate-producer-ids', broker: 1, epoch: 0 });
  const second = cluster.run({ type: 'allocate-producer-ids', broker: 2, epoch: 1 });
  assert.equal(second, { first: first.first + 1_000, count: 1_000 });
});

test('each cluster begins with other producer ids, far above those of Apache Kafka', () => {
  const command = { type: 'allocate-producer-ids', broker: 1, epoch: 0 } as const;
  const [one, other] = ['one', 'other'].map((id) => new TestCluster(1, id).run(command).first);
  assert.ok(one !== other && Math.min(one, other) >= 2 ** 41 && Math.max(one, other) < 2 ** 53);
});

test.run();
