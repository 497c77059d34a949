import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { apply } from '../../../../src/engine/core/metadata/apply.ts';
import { emptyImage, recordsOf } from '../../../../src/engine/core/metadata/image.ts';
import type { MetadataRecord, PartitionRecord } from '../../../../src/engine/core/metadata/records.ts';
import { directoryOf, TestCluster, uuidOf } from './fixtures.ts';

const topicId = uuidOf('t');

function clusterWithTopic(): TestCluster {
  const cluster = new TestCluster(3);
  cluster.commit([{ type: 'topic', name: 't', topicId, config: {} }, partitionRecord()]);
  return cluster;
}

function partitionRecord(part: Partial<PartitionRecord> = {}): PartitionRecord {
  const partitionState = { replicas: [1, 2], isr: [1, 2], leader: 1, leaderEpoch: 0, partitionEpoch: 0 };
  return { type: 'partition', id: 0, topicId, partition: 0, ...partitionState, ...part };
}

function change(part: object): MetadataRecord {
  return { type: 'partition-change', id: 0, partitionEpoch: 1, ...part };
}

/** The record does not fit, which is a bug. The image must not change. */
function assertInvalid(record: MetadataRecord, message: RegExp): void {
  const { image } = clusterWithTopic();
  const before = JSON.stringify(recordsOf(image));
  assert.throws(() => apply(image, [record], image.offset + 1, 1), message, JSON.stringify(record));
  assert.is(JSON.stringify(recordsOf(image)), before);
}

test('an image knows the offset and term of the last applied entry', () => {
  const { image } = new TestCluster(1);
  const next = apply(image, [], 17, 4);
  assert.equal([next.offset, next.term], [17, 4]);
  assert.equal([emptyImage.offset, emptyImage.term], [0, 0]);
  assert.throws(() => apply(next, [], 16, 4), /offset 16 comes after offset 17/);
  assert.throws(() => apply(next, [], 18, 3), /term 3 comes after term 4/);
});

test('a partition change sets the given fields and the epochs', () => {
  const cluster = clusterWithTopic();
  cluster.commit([change({ isr: [1] })]);
  assert.equal(
    [cluster.partition().isr, cluster.partition().epoch, cluster.partition().partitionEpoch],
    [[1], 0, 1],
  );
  cluster.commit([change({ partitionEpoch: 2, leader: 1 })]);
  assert.is(cluster.partition().epoch, 1, 'the same leader in another epoch');
  cluster.commit([change({ partitionEpoch: 3, replicas: [1, 3], adding: [3], removing: [1] })]);
  const { replicas, adding, removing } = cluster.partition();
  assert.equal([replicas, adding, removing], [[1, 3], [3], [1]]);
  assert.equal(cluster.image.partitionsOn(2), []);
  assert.equal(cluster.image.partitionsOn(3), [cluster.partition()]);
});

test('a partition that does not fit the image is rejected', () => {
  assertInvalid(partitionRecord({ id: 0, partition: 1 }), /partition id 0 is a new one/);
  assertInvalid(partitionRecord({ id: 1, partition: 0 }), /0 is the next partition of 't'/);
  assertInvalid(partitionRecord({ id: 1, partition: 2 }), /2 is the next partition/);
  const next = { id: 1, partition: 1 };
  assertInvalid(partitionRecord({ ...next, topicId: uuidOf('u') }), /there is a topic u/);
  assertInvalid(partitionRecord({ ...next, isr: [] }), /has a replica in sync/);
  assertInvalid(partitionRecord({ ...next, isr: [1, 3] }), /ISR of partition 1 consists/);
  assertInvalid(partitionRecord({ ...next, leader: 2, isr: [1] }), /leader of partition 1 is in its ISR/);
  assertInvalid(partitionRecord({ ...next, replicas: [1, 2, 9] }), /broker 9.* is registered/);
  assertInvalid(partitionRecord({ ...next, lostDirectory: directoryOf(1) }), /with a leader is not lost/);
});

test('a partition change that does not fit the image is rejected', () => {
  assertInvalid(change({ id: 1 }), /there is a partition 1/);
  assertInvalid(change({ partitionEpoch: 0 }), /goes from epoch 0 to 0/);
  assertInvalid(change({ partitionEpoch: 2 }), /goes from epoch 0 to 2/);
  assertInvalid(change({ isr: [] }), /has a replica in sync/);
  assertInvalid(change({ isr: [2] }), /leader of partition 0 is in its ISR/);
  assertInvalid(change({ leader: 3 }), /leader of partition 0 is in its ISR/);
  assertInvalid(change({ replicas: [1] }), /ISR of partition 0 consists/);
  assertInvalid(change({ replicas: [1, 2, 9] }), /broker 9.* is registered/);
  assertInvalid(change({ removing: [3] }), /broker 3 is a replica of partition 0/);
  assertInvalid(change({ eligible: [2] }), /in sync with partition 0 is eligible/);
  assertInvalid(change({ lostDirectory: directoryOf(1) }), /with a leader is not lost/);
});

test('topics, brokers and counters that do not fit the image are rejected', () => {
  const broker = { id: 1, directoryId: directoryOf(1), rack: null, state: 'active' } as const;
  assertInvalid({ type: 'cluster', clusterId: 'other', version: 1 }, /cluster other is the first/);
  assertInvalid({ type: 'topic', name: 't', topicId: uuidOf('u'), config: {} }, /topic 't' is new/);
  assertInvalid({ type: 'topic', name: 'u', topicId, config: {} }, /topic id t_+ is new/);
  assertInvalid({ type: 'topic-config', topicId: uuidOf('u'), config: {} }, /there is a topic u/);
  assertInvalid({ type: 'topic-removed', topicId: uuidOf('u') }, /there is a topic u/);
  assertInvalid({ type: 'broker', ...broker, epoch: 2 }, /epoch 2 of broker 1 is a new one/);
  assertInvalid(
    { type: 'broker-state', id: 1, epoch: 7, state: 'fenced' },
    /broker 1 is registered with epoch 7/,
  );
  assertInvalid({ type: 'broker-state', id: 9, epoch: 0, state: 'fenced' }, /broker 9 is registered/);
  assertInvalid({ type: 'broker-removed', id: 1, epoch: 0 }, /broker 1 has no replicas/);
  assertInvalid({ type: 'broker-removed', id: 3, epoch: 0 }, /broker 3 is registered with epoch 0/);
  assertInvalid({ type: 'broker-config', id: 9, config: {} }, /broker 9 is registered/);
  assertInvalid(
    { type: 'producer-ids', broker: 1, brokerEpoch: 0, first: -1, count: 1 },
    /no producer id from -1 is taken/,
  );
  const ids = { type: 'ids', nextPartition: 1, nextBrokerEpoch: 3, nextProducerId: 0 } as const;
  assertInvalid({ ...ids, nextPartition: 0 }, /no partition id from 0 is taken/);
  assertInvalid({ ...ids, nextBrokerEpoch: 2 }, /no broker epoch from 2 is taken/);
  assertInvalid({ ...ids, nextProducerId: -1 }, /no producer id from -1 is taken/);
});

test('the cluster record must come first', () => {
  const topic = { type: 'topic', name: 't', topicId, config: {} } as const;
  assert.throws(() => apply(emptyImage, [topic], 0, 1), /topic comes after the cluster/);
});

test('an entry that fails half-way changes nothing', () => {
  const { image } = clusterWithTopic();
  const before = JSON.stringify(recordsOf(image));
  const records = [change({ leader: 2 }), { type: 'topic-removed', topicId }, change({ leader: 1 })] as const;
  assert.throws(() => apply(image, records, image.offset + 1, 1), /there is a partition 0/);
  assert.is(JSON.stringify(recordsOf(image)), before);
  assert.equal(
    image.partitionsLedBy(1).map(({ id }) => id),
    [0],
  );
});

test.run();
