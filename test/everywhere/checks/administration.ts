import * as assert from 'uvu/assert';
import type { Acl } from '../../../src/index.ts';
import { numbered } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { until } from '../../threads/fixtures.ts';
import { attempt, type Checks } from '../trial.ts';

export const administration: Checks = {
  async 'topics are created, enlarged and deleted'({ client, name }) {
    const { admin } = client;
    const topic = name();
    await admin.createTopic(topic, { partitions: 2 });
    assert.ok((await admin.listTopics()).includes(topic));
    await assertRejected(admin.createTopic(topic), 'TOPIC_ALREADY_EXISTS');
    await assertRejected(admin.createTopic(name(), { replicationFactor: 9 }), 'INVALID_REPLICATION_FACTOR');
    await assertRejected(admin.createPartitions(topic, 2), 'INVALID_PARTITIONS');
    await admin.createPartitions(topic, 9, { validateOnly: true });
    await admin.createPartitions(topic, 5);
    assert.equal(await client.producer().send(topic, { value: 'v', partition: 4 }), {
      partition: 4,
      offset: 0,
    });
    await admin.deleteTopic(topic);
    assert.not((await admin.listTopics()).includes(topic));
    await assertRejected(admin.deleteTopic(topic), 'UNKNOWN_TOPIC_OR_PARTITION');
  },

  async 'ifNotExists accepts a topic as it is, and every racing caller can send at once'({ client, name }) {
    const { admin } = client;
    const topic = name();
    const config = { 'delete.retention.ms': 60_000 };
    const sends = [0, 1, 2].map(async (partition) => {
      await admin.createTopic(topic, { partitions: 3, config, ifNotExists: true });
      assert.equal(await client.producer().send(topic, { value: 'v', partition }), { partition, offset: 0 });
    });
    await Promise.all(sends);
    await admin.createTopic(topic, {
      partitions: 5,
      replicationFactor: 9,
      config: { 'delete.retention.ms': 5 },
      ifNotExists: true,
    });
    assert.is((await admin.describeTopicConfig(topic))['delete.retention.ms'].value, 60_000);
    // This would be rejected if the topic had grown to five partitions.
    await admin.createPartitions(topic, 4, { validateOnly: true });
    await assertRejected(
      admin.createTopic(name(), { replicationFactor: 9, ifNotExists: true }),
      'INVALID_REPLICATION_FACTOR',
    );
    await assertRejected(admin.createTopic(topic, { ifNotExists: 'no' as never }), 'INVALID_ARGUMENT');
  },

  async 'properties of topics are changed'({ client, name, topic }) {
    const { admin } = client;
    const known = await topic(1, { 'delete.retention.ms': 60_000 });
    const deletion = async (): Promise<unknown> =>
      (await admin.describeTopicConfig(known))['delete.retention.ms'];
    assert.equal(await deletion(), { value: 60_000, source: 'topic' });
    await admin.alterTopicConfig(known, { set: { 'delete.retention.ms': 5 }, validateOnly: true });
    await admin.alterTopicConfig(known, {
      set: { 'segment.bytes': 1 << 20 },
      remove: ['delete.retention.ms'],
    });
    assert.equal(await deletion(), { value: 86_400_000, source: 'default' });
    await assertRejected(
      admin.alterTopicConfig(name(), { set: { 'delete.retention.ms': 5 } }),
      'UNKNOWN_TOPIC_OR_PARTITION',
    );
    await assertRejected(admin.describeTopicConfig(name()), 'UNKNOWN_TOPIC_OR_PARTITION');
  },

  async 'cleanup.policy is read back in the order in which it was written'({ client, topic }) {
    const { admin } = client;
    const known = await topic(1, { 'cleanup.policy': 'delete,compact' });
    const policy = async (): Promise<unknown> =>
      (await admin.describeTopicConfig(known))['cleanup.policy'].value;
    assert.is(await policy(), 'delete,compact');
    await admin.alterTopicConfig(known, { set: { 'cleanup.policy': 'compact,delete' } });
    assert.is(await policy(), 'compact,delete');
    await admin.alterTopicConfig(known, { set: { 'cleanup.policy': ['delete', 'compact'] } });
    assert.is(await policy(), 'delete,compact');
  },

  async 'records are deleted from the beginning'({ client, topic, values }) {
    const known = await topic();
    const { admin } = client;
    await client.producer().sendBatch(known, numbered(10));
    assert.equal(await admin.deleteRecords(known, { 0: 7 }), { 0: 7 });
    await assertRejected(admin.deleteRecords(known, { 0: 11 }), 'OFFSET_OUT_OF_RANGE');
    await assertRejected(admin.deleteRecords(known, { 3: 1 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    await assertRejected(values(known), 'OFFSET_OUT_OF_RANGE');
    const { records } = await client.read(known, { partition: 0, timestamp: 0 });
    assert.equal(
      records.map(({ offset }) => offset),
      [7, 8, 9],
    );
    assert.equal(await admin.deleteRecords(known, { 0: -1 }), { 0: 10 });
  },

  async 'records of a topic that is only compacted cannot be deleted'({ client, name, topic, values }) {
    const { admin } = client;
    const producer = client.producer();
    const filled = async (policy: 'compact' | 'delete,compact' | ''): Promise<string> => {
      const created = await topic(1, { 'cleanup.policy': policy });
      await producer.send(created, { key: 'k', value: 'v' });
      return created;
    };
    const [compacted, ...others] = await Promise.all([
      filled('compact'),
      filled('delete,compact'),
      filled(''),
    ]);
    for (const offset of [0, 1, -1, 2])
      await assertRejected(
        admin.deleteRecords(compacted, { 0: offset }),
        'POLICY_VIOLATION',
        /cleanup\.policy/,
      );
    for (const each of [compacted, name()]) assert.equal(await admin.deleteRecords(each, {}), {});
    await assertRejected(admin.deleteRecords(compacted, { 3: 1 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.equal(await values(compacted), ['v']);
    for (const each of others) assert.equal(await admin.deleteRecords(each, { 0: 1 }), { 0: 1 });
  },

  async 'committed offsets cannot be deleted as records'({ client, name, topic }) {
    await client.admin.resetOffsets(name(), { topics: await topic(), to: 'earliest' });
    const deletion = client.admin.deleteRecords('__consumer_offsets', { 0: -1 });
    await assertRejected(deletion, 'INVALID_TOPIC_EXCEPTION');
  },

  async 'replicas move, and leaders are elected'({ client, name }) {
    const { admin } = client;
    const topic = name();
    await admin.createTopic(topic, { replicationFactor: 1 });
    const hasMoved = (): Promise<void> =>
      until('the move has ended', async () =>
        (await admin.listReassignments()).every((each) => each.topic !== topic),
      );
    await admin.reassign(topic, { replicationFactor: 2 });
    await hasMoved();
    // One after the other: Apache Kafka may never end a move that replaces another one.
    for (const replicas of [
      [1, 2],
      [3, 1],
    ]) {
      await admin.reassign([{ topic, partition: 0, replicas }]);
      await hasMoved();
    }
    await admin.electLeaders({ topics: [topic] });
    assert.equal(await admin.electLeaders({ topics: [topic] }), []);
    await assertRejected(
      admin.reassign([{ topic, partition: 0, replicas: [77] }]),
      'INVALID_REPLICA_ASSIGNMENT',
    );
  },

  'rebalance()': ({ client }) =>
    attempt(async () => {
      // Other checks move partitions too.
      const isDone = (): Promise<boolean> =>
        client.admin.rebalance({ dryRun: true }).then(
          () => true,
          (error) => {
            if (error.code === 'REASSIGNMENT_IN_PROGRESS') return false;
            throw error;
          },
        );
      await until('nothing moves', isDone);
    }),

  async 'a reassignment can be throttled'({ client, name }) {
    const topic = name();
    await client.admin.createTopic(topic, { replicationFactor: 1 });
    return attempt(() =>
      client.admin.reassign(topic, { replicationFactor: 2, throttleBytesPerSecond: 1_000_000 }),
    );
  },

  async 'users are set, listed and deleted'({ client, name }) {
    const { admin } = client;
    const user = name();
    await admin.setUser(user, 'secret');
    assert.ok((await admin.listUsers()).includes(user));
    await admin.deleteUser(user);
    assert.ok(!(await admin.listUsers()).includes(user));
    await assertRejected(admin.deleteUser(user), 'RESOURCE_NOT_FOUND');
  },

  async 'access rules are created, listed and deleted'({ client, name }) {
    const { admin } = client;
    const principal = `User:${name()}`;
    const rule: Acl = {
      ...{ resourceType: 'topic', resourceName: name(), patternType: 'literal' },
      ...{ principal, host: '*', operation: 'read', permission: 'allow' },
    };
    await admin.createAcls([rule]);
    assert.ok((await admin.listAcls({ principal })).length === 1);
    assert.equal(await admin.deleteAcls({ principal }), [rule]);
    assert.ok((await admin.listAcls({ principal })).length === 0);
  },
};
