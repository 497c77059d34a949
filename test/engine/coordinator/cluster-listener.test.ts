// Notifications about changed topics, and how attached threads apply them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { KnownTopics } from '../../../src/cluster/client/thread-client.ts';
import { topicDefaults } from '../../../src/engine/common/config.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import { clusterNotifications } from '../../../src/engine/coordinator/cluster-listener.ts';
import type { TopicInfo, TopicNotification } from '../../../src/engine/shared/client-messages.ts';

const config = topicDefaults('os');

function partition(index: number, leader = 1): PartitionInfo {
  return {
    id: index,
    topic: 't',
    partition: index,
    replicas: [1, 2],
    isr: [1, 2],
    leader,
    epoch: 0,
  } as PartitionInfo;
}

test('a notification carries only the partitions that have changed, and attached threads keep the others', async () => {
  const notifications: TopicNotification[] = [];
  const cluster = { topicsVersion: 1, quorum: { offset: 5 } };
  const events = clusterNotifications(
    cluster as Parameters<typeof clusterNotifications>[0],
    (_, notification) => notifications.push(structuredClone(notification as TopicNotification)),
  );
  const known = new KnownTopics();
  const heard = (): TopicNotification => {
    const notification = notifications.shift() as TopicNotification;
    known.applyUpdate(notification);
    return notification;
  };
  let topic: TopicInfo = {
    name: 't',
    topicId: 'id',
    config,
    version: 1,
    partitions: [0, 1, 2].map((n) => partition(n)),
  };
  await known.find('t', async () => ({ version: 1, topic: structuredClone(topic) }));
  const change = (...changed: PartitionInfo[]): number[] => {
    const partitions = topic.partitions.slice();
    for (const info of changed) partitions[info.partition] = info;
    topic = { ...topic, version: topic.version + 1, partitions };
    cluster.topicsVersion = topic.version;
    events.topicsChanged([topic], []);
    const told = heard().changed.flatMap((each) => each.changed.map((info) => info.partition));
    assert.equal(known.get('t'), topic);
    return told;
  };
  // This is the first notification.
  assert.equal(change(partition(1, 2)), [0, 1, 2]);
  assert.equal(change(partition(2, 2)), [2]);
  assert.equal(change(), []);
  assert.equal(change(partition(0, 2), partition(2, 1)), [0, 2]);
  // A partition is added.
  assert.equal(change(partition(3)), [3]);
  events.topicsChanged([], ['t']);
  heard();
  assert.is(known.get('t'), undefined);
  // The name belongs to another topic now, which this thread has not looked up.
  events.topicsChanged([topic], []);
  assert.is(heard().changed[0].changed.length, 4);
  assert.is(known.get('t'), undefined);
});

test.run();
