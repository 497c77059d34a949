import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { apply } from '../../../../src/engine/core/metadata/apply.ts';
import { decide } from '../../../../src/engine/core/metadata/controller.ts';
import { decodeRecords } from '../../../../src/engine/core/metadata/decode-records.ts';
import { emptyImage, recordsOf } from '../../../../src/engine/core/metadata/image.ts';
import { encodeRecords } from '../../../../src/engine/core/metadata/records.ts';
import { TestCluster } from './fixtures.ts';
import { isSameImage } from './same-image.ts';

test('lookups find existing entries only', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('b', [
    [1, 2],
    [2, 3],
  ]);
  cluster.createTopic('a', [[3]]);
  const { image } = cluster;
  const ids = (partitions: readonly { readonly id: number }[]) => partitions.map(({ id }) => id);
  assert.equal(
    image.topics().map(({ name }) => name),
    ['a', 'b'],
  );
  assert.equal([image.fields.topics.size, image.partitionCount], [2, 3]);
  assert.equal(ids(image.partitions()), [0, 1, 2]);
  assert.equal(ids(image.partitionsOn(2)), [0, 1]);
  assert.equal(ids(image.partitionsLedBy(2)), [1]);
  assert.equal(ids(image.partitionsOn(9)), []);
  assert.equal(ids(image.partitionsLedBy(-1)), []);
  assert.is(image.partitionOf('b', 1)?.id, 1);
  for (const nothing of [
    image.partitionOf('b', 2),
    image.partitionOf('c', 0),
    image.partition(3),
    image.topic('c'),
    image.fields.namesById.get('c'),
    image.broker(4),
  ]) {
    assert.is(nothing, undefined);
  }
  cluster.fence(3);
  assert.equal(ids(cluster.image.partitionsLedBy(-1)), [2]);
});

test('an image does not change when records are applied to it', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic();
  const before = cluster.image;
  const records = JSON.stringify(recordsOf(before));
  cluster.fence(1);
  cluster.createTopic('u');
  cluster.run({ type: 'delete-topic', name: 't' });
  assert.is(JSON.stringify(recordsOf(before)), records);
  assert.equal(
    before.partitionsLedBy(1).map(({ id }) => id),
    [0],
  );
});

test('a snapshot contains everything, and survives encoding', () => {
  const cluster = new TestCluster(['a', 'b', null]);
  cluster.createTopic();
  cluster.createTopic('gone');
  cluster.run({ type: 'delete-topic', name: 'gone' });
  cluster.run({ type: 'alter-broker-config', broker: -1, set: { 'segment.ms': 9, 'retention.ms': 5 } });
  cluster.run({ type: 'allocate-producer-ids', broker: 1, epoch: 0 });
  const rule = { resourceType: 'topic', resourceName: 't', patternType: 'literal' } as const;
  const acls = [{ ...rule, principal: 'User:a', host: '*', operation: 'read', permission: 'allow' }] as const;
  cluster.run({ type: 'create-acls', acls });
  cluster.fence(1);
  const { image } = cluster;
  const records = decodeRecords(encodeRecords(recordsOf(image)), 'a snapshot');
  const loaded = apply(emptyImage, records, image.offset, image.term);
  assert.ok(isSameImage(loaded, image));
  assert.equal(loaded.acls(), acls);
  assert.equal(recordsOf(emptyImage), []);
});

test('images with any difference are not equal', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic();
  const { image } = cluster;
  const { nextProducerId, nextBrokerEpoch, nextPartition } = image.fields;
  const ids = { type: 'ids', nextPartition, nextBrokerEpoch, nextProducerId } as const;
  const at = (records: Parameters<typeof apply>[1]) => apply(image, records, image.offset, image.term);
  assert.ok(isSameImage(image, at([ids])));
  for (const other of [
    at([{ ...ids, nextProducerId: 1 }]),
    at([{ ...ids, nextPartition: 9 }]),
    at([{ type: 'partition-change', id: 0, partitionEpoch: 1, isr: [1] }]),
    at([{ type: 'broker-state', id: 3, epoch: 2, state: 'fenced' }]),
    apply(image, [], image.offset + 1, image.term),
    apply(image, [], image.offset, image.term + 1),
  ]) {
    assert.is(isSameImage(image, other), false);
  }
});

test('hundreds of topics are created one by one, loaded and fenced', () => {
  const topics = 500;
  const cluster = new TestCluster(3);
  for (let n = 0; n < topics; n++) {
    cluster.run({ type: 'create-topic', name: `topic-${n}`, partitions: 3 });
  }
  const { image, world } = cluster;
  const bytes = encodeRecords(recordsOf(image));
  const loaded = apply(emptyImage, decodeRecords(bytes, 'a snapshot'), image.offset, image.term);
  assert.ok(isSameImage(loaded, image));
  const fence = { type: 'fence-broker', broker: 1, epoch: cluster.epochOf(1) } as const;
  const { records } = decide(image, fence, world);
  const fenced = apply(image, records, image.offset + 1, 1);
  assert.is(records.length, 3 * topics + 1);
  assert.is(fenced.partitionsLedBy(1).length, 0);
  assert.is(fenced.partitionsLedBy(2).length, 1.5 * topics);
});

test.run();
