import * as assert from 'uvu/assert';
import { numbered } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { take, texts } from '../../threads/consumer-fixtures.ts';
import { until } from '../../threads/fixtures.ts';
import type { Checks } from '../trial.ts';

export const consuming: Checks = {
  async 'a loop goes on where its group has stopped'({ client, name, topic }) {
    const [source, group] = [await topic(), name()];
    await client.producer().sendBatch(source, numbered(10));
    const first = client.consumer({ group, topics: source });
    assert.equal(await take(first, 4), texts(4));
    await first.close();
    const second = client.consumer({ group, topics: source });
    // The loop did not ask for the next record, so the last one was not done.
    assert.equal(await take(second, 7), texts(7, 3));
    await second.close();
  },

  async 'the members of a group share its partitions, and take over'({ client, name, topic }) {
    const [source, group] = [await topic(4), name()];
    const send = (from: number): Promise<unknown> =>
      client.producer().sendBatch(
        source,
        numbered(40, 0, from).map((record, n) => ({ ...record, partition: n % 4 })),
      );
    await send(0);
    const seen = new Set<string>();
    const consumers = [1, 2].map(() => client.consumer({ group, topics: source }));
    const runs = consumers.map((consumer) => consumer.run(({ value }) => seen.add(String(value))));
    await until('both have partitions', () => consumers.every(({ assignment }) => assignment.length === 2));
    await until('all records were processed', () => seen.size === 40);
    assert.is((await client.admin.describeGroup(group)).members.length, 2);
    await consumers[0].close();
    await send(40);
    await until('the other one has processed the rest', () => seen.size === 80);
    await consumers[1].close();
    await Promise.all(runs);
    const { state, partitions } = await client.admin.describeGroup(group);
    assert.is(state, 'empty');
    assert.equal(
      partitions.map(({ offset, lag }) => [offset, lag]),
      [1, 2, 3, 4].map(() => [20, 0]),
    );
    assert.ok((await client.admin.listGroups()).some((each) => each.group === group));
  },

  async 'a handler that fails is called again, and then there is a dead letter'({ client, name, topic }) {
    const [source, letters] = [await topic(), await topic()];
    await client.producer().sendBatch(source, numbered(3));
    const consumer = client.consumer({ group: name(), topics: source });
    const attempts: string[] = [];
    const running = consumer.run(
      ({ value }) => {
        attempts.push(String(value));
        if (String(value) === '1') throw new Error('no good');
        if (String(value) === '2') void consumer.close();
      },
      { attempts: 2, onFailure: { deadLetterTopic: letters }, orderBy: 'partition' },
    );
    await running;
    assert.equal(attempts, ['0', '1', '1', '2']);
    assert.equal(await take(client.consumer({ topics: letters }), 1), ['1']);
  },

  async 'a consumer waits for topics of a pattern, and seeks'({ client, name }) {
    const prefix = name();
    const consumer = client.consumer({ topics: new RegExp(`^${prefix}\\.`) });
    const taking = take(consumer, 3);
    const topic = `${prefix}.new`;
    await client.producer().sendBatch(topic, numbered(5));
    assert.equal(await taking, texts(3));
    await consumer.seek(topic, 0, 1);
    assert.equal(await take(consumer, 1), ['1']);
    await consumer.close();
  },

  async 'a static member is replaced by the next one with its name'({ client, name, topic }) {
    const options = { group: name(), topics: await topic(), instanceId: 'one' };
    const first = client.consumer(options);
    const ended = first.run(() => undefined);
    await until('it has the partition', () => first.assignment.length === 1);
    const second = client.consumer(options);
    const running = second.run(() => undefined);
    await assertRejected(ended, 'FENCED_INSTANCE_ID');
    await until('the other one has it', () => second.assignment.length === 1);
    await Promise.all([first.close(), second.close()]);
    await running;
  },

  async 'a plain restart of a static member causes no rebalance'({ client, name, topic }) {
    const options = { group: name(), topics: await topic(2), sessionTimeoutMs: 30_000 };
    // With the assignor 'range', every rebalance revokes all partitions.
    const start = (instanceId: string) => client.consumer({ ...options, instanceId, assignors: ['range'] });
    const members = ['0', '1'].map(start);
    const isShared = () => members.every(({ assignment }) => assignment.length === 1);
    await until('both have a partition', isShared);
    // One of the two is the group's leader.
    for (const n of [0, 1]) {
      let revocations = 0;
      await members[n].close();
      members[n] = start(`${n}`);
      for (const member of members) member.on('revoked', () => revocations++);
      await until('it has its partition again', isShared);
      await client.producer().send(options.topics, { partition: n, value: 'v' });
      await take(members[n], 1);
      assert.equal([(await client.admin.describeGroup(options.group)).state, revocations], ['stable', 0]);
    }
    await Promise.all(members.map((member) => member.close()));
  },

  async 'a static member reads a topic that it has added in a restart'({ client, name, topic }) {
    const [old, added] = [await topic(), await topic()];
    const options = { group: name(), instanceId: 'one', sessionTimeoutMs: 30_000 };
    for (const topics of [[old], [old, added]]) {
      const consumer = client.consumer({ ...options, topics });
      await until('it has all partitions', () => consumer.assignment.length === topics.length);
      await consumer.close();
    }
  },

  async 'a late commit for a deleted topic does not count for its successor'({ client, name, topic }) {
    const [source, group] = [await topic(), name()];
    await client.producer().sendBatch(source, numbered(5));
    const first = client.consumer({ group, topics: source, commitEveryMs: 60_000 });
    first.on('warning', () => undefined);
    await take(first, 4);
    first.pause();
    await client.admin.deleteTopic(source);
    await client.admin.createTopic(source);
    await client.producer().sendBatch(source, numbered(10, 0, 5));
    await first.close();
    const second = client.consumer({ group, topics: source });
    assert.equal(await take(second, 1), ['5']);
    await second.close();
  },

  async 'a group has no offsets to delete for a deleted topic'({ client, name, topic }) {
    const [deleted, live, group] = [await topic(), await topic(), name()];
    const { admin } = client;
    await admin.resetOffsets(group, { topics: [deleted, live], to: 'latest' });
    await admin.deleteTopic(deleted);
    for (const topics of [[deleted], [deleted, live]])
      await assertRejected(admin.deleteOffsets(group, topics), 'UNKNOWN_TOPIC_OR_PARTITION');
    await admin.createTopic(deleted);
    await assertRejected(admin.deleteOffsets(group, [live, deleted]), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.equal(
      (await admin.describeGroup(group)).partitions.map((each) => each.topic),
      [live],
    );
  },

  async 'the offsets of a group are reset, and it is deleted'({ client, name, topic }) {
    const [source, group] = [await topic(), name()];
    const { admin } = client;
    await client.producer().sendBatch(source, numbered(5));
    const consumer = client.consumer({ group, topics: source });
    await take(consumer, 4);
    await assertRejected(admin.resetOffsets(group, { to: 'earliest' }), 'NON_EMPTY_GROUP');
    await assertRejected(admin.deleteGroup(group), 'NON_EMPTY_GROUP');
    await consumer.close();
    const change = { topic: source, partition: 0, previous: 3, offset: 1 };
    assert.equal(await admin.resetOffsets(group, { to: { shiftBy: -2 } }), [change]);
    const second = await topic();
    await admin.resetOffsets(group, { topics: second, to: 'latest' });
    await admin.deleteOffsets(group, source);
    await assertRejected(admin.deleteOffsets(group, source), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.equal(
      (await admin.describeGroup(group)).partitions.map((each) => each.topic),
      [second],
    );
    await admin.deleteGroup(group);
    await assertRejected(admin.describeGroup(group), 'GROUP_ID_NOT_FOUND');
    await assertRejected(admin.deleteGroup(group), 'GROUP_ID_NOT_FOUND');
  },
};
