import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { type KnownTopic, TopicRegistry } from '../../../src/engine/coordinator/topic-registry.ts';
import type { TopicInfo } from '../../../src/engine/shared/client-messages.ts';
import { TestCluster } from '../core/metadata/fixtures.ts';

/** A visible topic with three partitions on two brokers. */
function visibleTopic(): { metadata: TestCluster; topics: TopicRegistry; before: TopicInfo } {
  const metadata = new TestCluster(2);
  metadata.run({ type: 'create-topic', name: 't', partitions: 3, replicationFactor: 1 });
  const topics = new TopicRegistry(metadata, topicConfig({}), false);
  return { metadata, topics, before: topics.publish('t') };
}

const idOf = (metadata: TestCluster, partition: number): number => metadata.partition('t', partition).id;

test('a changed partition becomes visible without any other change to its topic', () => {
  const { metadata, topics, before } = visibleTopic();
  const led = before.partitions.map(({ leader }) => leader);
  metadata.fence(led[1]);
  const [shown, ...others] = topics.publishChanged([idOf(metadata, 1)]);
  assert.equal(others, []);
  assert.is(topics.visible.get('t'), shown);
  assert.is(shown.config, before.config);
  assert.is(shown.partitions[0], before.partitions[0]);
  assert.is(shown.partitions[1].leader, -1);
  assert.ok(shown.version > before.version);
  // The earlier object stays as it was for those who hold it.
  assert.is(before.partitions[1].leader, led[1]);
});

test('new partitions do not become visible with changes of others', () => {
  const { metadata, topics } = visibleTopic();
  metadata.run({ type: 'create-partitions', topic: 't', count: 5 });
  const [shown] = topics.publishChanged([idOf(metadata, 0), idOf(metadata, 4)]);
  assert.is(shown.partitions.length, 3);
  assert.equal(topics.publishChanged([idOf(metadata, 3)]), []);
  assert.is(topics.publish('t').partitions.length, 5);
});

test('the reason for a missing leader becomes visible with the next change, and is forgotten once there is a leader', () => {
  const { metadata, topics, before } = visibleTopic();
  const { leader } = before.partitions[0];
  metadata.fence(leader);
  topics.setLeaderlessReason(idOf(metadata, 0), 'Its log is damaged.');
  const [shown] = topics.publishChanged([]);
  assert.is(shown.partitions[0].unavailable, 'Its log is damaged.');
  assert.equal(topics.publishChanged([]), []);
  metadata.unfence(leader);
  const [repaired] = topics.publishChanged([idOf(metadata, 0)]);
  assert.is(repaired.partitions[0].unavailable, undefined);
  metadata.fence(leader);
  const [lost] = topics.publishChanged([idOf(metadata, 0)]);
  assert.match(lost.partitions[0].unavailable ?? '', /is not running/);
});

test('calls fail at once if no replica that was in sync can open its log', () => {
  const { metadata } = visibleTopic();
  const { id, leader } = metadata.partition('t', 0);
  metadata.fence(leader);
  const failureWith = (corrupted: readonly number[]): string | undefined => {
    const hasLog = (broker: number): boolean => !corrupted.includes(broker);
    const topics = new TopicRegistry(metadata, topicConfig({}), false, () => undefined, hasLog);
    topics.publish('t');
    return topics.infosOf([id])[0].failure;
  };
  assert.equal([failureWith([]), failureWith([leader])], [undefined, 'DATA_DIRECTORY_INVALID']);
});

test('a deleted topic shows no changes', () => {
  const { metadata, topics } = visibleTopic();
  const id = idOf(metadata, 0);
  topics.setLeaderlessReason(id, 'Its log is damaged.');
  metadata.run({ type: 'delete-topic', name: 't' });
  topics.hide('t');
  assert.equal(topics.publishChanged([id]), []);
});

test('a broker that was down gets the directories of deleted topics and of replicas that have moved away', () => {
  const metadata = new TestCluster(2);
  metadata.run({ type: 'create-topic', name: 'deleted', partitions: 1, replicationFactor: 2 });
  metadata.createTopic('moved', [[1]]);
  const topics = new TopicRegistry(metadata, topicConfig({}), false);
  const deleted = topics.known('deleted') as KnownTopic;
  metadata.run({ type: 'delete-topic', name: 'deleted' });
  const moved = topics.known('moved') as KnownTopic;
  assert.equal(topics.obsoleteOn(2), {
    directories: new Set([`moved-0.${moved.topicId}`]),
    topicIds: new Set([deleted.topicId]),
  });
});

test.run();
