// Groups as an administrator sees them, from the cluster's thread and from a connected client.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { numbered } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { connect, simulate, takes, until, withCluster } from './fixtures.ts';

const OFFSETS_TOPIC = '__consumer_offsets';

/** Reads some records of topic 't' as a group, commits, and leaves. */
async function consume(cluster: Cluster, group: string, records: number): Promise<void> {
  const consumer = cluster.consumer({ group, topics: 't' });
  let left = records;
  // A record is done when the next one is asked for.
  for await (const _record of consumer) if (--left < 0) break;
  await consumer.close();
}

test('a cluster without groups lists none, and looking for them creates no topic', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    assert.equal(await cluster.admin.listGroups(), []);
    await assertRejected(cluster.admin.describeGroup('billing'), 'GROUP_ID_NOT_FOUND');
    await assertRejected(cluster.admin.deleteGroup('billing'), 'GROUP_ID_NOT_FOUND');
    await assertRejected(cluster.admin.deleteOffsets('billing', 't'), 'GROUP_ID_NOT_FOUND');
    await assertRejected(cluster.admin.resetOffsets('billing', { to: 'latest' }), 'GROUP_ID_NOT_FOUND');
    assert.equal(
      cluster.status().topics.map(({ name }) => name),
      ['t'],
    );
  }));

test('groups on all brokers are listed, and one of them is deleted with its offsets', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    // With these names the groups have different coordinators.
    const groups = ['a', 'b', 'c', 'd'];
    for (const group of groups) await consume(cluster, group, 3);
    const [first, ...rest] = groups.map((group) => ({ group, state: 'empty' }));
    assert.equal(await cluster.admin.listGroups(), [first, ...rest]);
    await cluster.admin.deleteGroup('a');
    assert.equal(await cluster.admin.listGroups(), rest);
    await assertRejected(cluster.admin.describeGroup('a'), 'GROUP_ID_NOT_FOUND');
    const internal = cluster.status().topics.find(({ isInternal }) => isInternal);
    assert.is(internal?.name, OFFSETS_TOPIC);
    assert.ok(new Set(internal?.partitions.map(({ leader }) => leader)).size > 1);
    assert.equal(await cluster.admin.listTopics(), ['t']);
  }));

test('a group is described also while one of its partitions has no leader', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('single', { partitions: 3, replicationFactor: 1 });
    const records = [0, 1, 2].map((partition) => ({ value: 'v', partition }));
    await cluster.producer().sendBatch('single', records);
    const consumer = cluster.consumer({ group: 'g', topics: 'single' });
    let left = records.length;
    for await (const _record of consumer) if (--left === 0) break;
    await consumer.commit();
    await consumer.close();
    const lost = cluster.status().topics.find(({ name }) => name === 'single')?.partitions[1].leader;
    await cluster.faults.kill(lost as number);
    const { partitions } = await cluster.admin.describeGroup('g');
    assert.equal(
      partitions.map(({ lag }) => lag === -1),
      [false, true, false],
    );
  }));

test('a group is described with its members, their partitions, and its lag in each', () =>
  withCluster({ partitions: 2 }, async (cluster) => {
    const producer = cluster.producer();
    const client = await connect(cluster.handle);
    const consumer = client.consumer({
      group: 'billing',
      topics: 't',
      instanceId: 'worker-1',
      clientId: 'app',
    });
    await until('the member has its partitions', () => consumer.assignment.length === 2);
    const { partition } = await producer.send('t', { key: 'k', value: '0' });
    await producer.sendBatch(
      't',
      numbered(9).map((record) => ({ ...record, key: 'k' })),
    );
    let left = 4;
    for await (const _record of consumer) if (--left < 0) break;
    await consumer.commit();
    for (const admin of [cluster.admin, client.admin]) {
      const { state, members, partitions } = await admin.describeGroup('billing');
      assert.is(state, 'stable');
      assert.equal(
        members.map(({ instanceId, clientId }) => ({ instanceId, clientId })),
        [{ instanceId: 'worker-1', clientId: 'app' }],
      );
      const numbers = members[0].partitions.map((each) => each.partition);
      assert.equal(numbers.sort(), [0, 1]);
      assert.equal(partitions[partition], { topic: 't', partition, offset: 4, lag: 6 });
      assert.is(partitions[1 - partition].lag, 0);
    }
    await client.close();
  }));

test('offsets are not reset while the group has members, who would overwrite them', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const consumer = cluster.consumer({ group: 'billing', topics: 't' });
    await until('the member has its partition', () => consumer.assignment.length === 1);
    const reset = { topics: 't', to: 'latest' } as const;
    const [change] = await cluster.admin.resetOffsets('billing', { ...reset, dryRun: true });
    assert.is(change.offset, 10);
    await assertRejected(cluster.admin.resetOffsets('billing', reset), 'NON_EMPTY_GROUP', /has members/);
    await assertRejected(cluster.admin.deleteGroup('billing'), 'NON_EMPTY_GROUP', /has members/);
    await consumer.commit();
    await assertRejected(cluster.admin.deleteOffsets('billing', 't'), 'NON_EMPTY_GROUP');
    await consumer.close();
    await cluster.admin.resetOffsets('billing', reset);
    assert.equal((await cluster.admin.describeGroup('billing')).partitions, [
      { topic: 't', partition: 0, offset: 10, lag: 0 },
    ]);
  }));

test('offsets move to the beginning, the end, a time, or by an amount, and consumers read on there', () =>
  withCluster({ partitions: 1 }, async (cluster) => {
    const { admin } = cluster;
    await cluster.producer().sendBatch(
      't',
      numbered(10).map((record, n) => ({ ...record, timestamp: 1_000 * (n + 1) })),
    );
    await admin.deleteRecords('t', { 0: 2 });
    await consume(cluster, 'billing', 3);
    const reset = async (to: Parameters<typeof admin.resetOffsets>[1]['to'], dryRun = false) => {
      const [{ previous, offset }] = await admin.resetOffsets('billing', { to, dryRun });
      return [previous, offset];
    };
    assert.equal(await reset('latest', true), [5, 10]);
    assert.equal(await reset('latest'), [5, 10]);
    assert.equal(await reset({ shiftBy: -3 }), [10, 7]);
    assert.equal(await reset({ shiftBy: 100 }), [7, 10]);
    assert.equal(await reset({ shiftBy: -100 }), [10, 2]);
    assert.equal(await reset('earliest'), [2, 2]);
    assert.equal(await reset(new Date(6_500)), [2, 6]);
    const consumer = cluster.consumer({ group: 'billing', topics: 't' });
    for await (const { offset } of consumer) {
      assert.is(offset, 6);
      break;
    }
    await consumer.close();
  }));

test('a group can be given its first offsets before it has members', () =>
  withCluster({ partitions: 2 }, async (cluster) => {
    const { admin } = cluster;
    const { partition } = await cluster.producer().send('t', { value: 'v' });
    const changes = await admin.resetOffsets('new', { topics: ['t'], to: 'latest' });
    assert.equal(changes[partition], { topic: 't', partition, previous: -1, offset: 1 });
    assert.equal(changes[1 - partition].offset, 0);
    assert.equal(await admin.listGroups(), [{ group: 'new', state: 'empty' }]);
    const missing = admin.resetOffsets('new', { topics: 'nope', to: 'latest' });
    await assertRejected(missing, 'UNKNOWN_TOPIC_OR_PARTITION');
    await admin.createTopic('u', { partitions: 1 });
    const resetOfU = (partition: number, to: number | { shiftBy: number }) =>
      admin.resetOffsets('new', { partitions: [{ topic: 'u', partition }], to });
    await assertRejected(resetOfU(1, 0), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.equal(await resetOfU(0, { shiftBy: 1 }), []);
    await assertRejected(admin.deleteOffsets('new', ['t', 'u']), 'UNKNOWN_TOPIC_OR_PARTITION');
    await resetOfU(0, 0);
    await admin.deleteOffsets('new', 't');
    const { partitions } = await admin.describeGroup('new');
    assert.equal(partitions, [{ topic: 'u', partition: 0, offset: 0, lag: 0 }]);
  }));

test('offsets of a deleted topic do not hinder the description of a group', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(5));
    await consume(cluster, 'billing', 2);
    await cluster.admin.deleteTopic('t');
    const { state, partitions } = await cluster.admin.describeGroup('billing');
    assert.equal({ state, partitions }, { state: 'empty', partitions: [] });
  }));

test('a killed coordinator delays requests for its groups, and loses none of them', () =>
  withCluster({ partitions: 1 }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    for (const group of ['a', 'b', 'c', 'd']) await consume(cluster, group, 3);
    await cluster.faults.kill(2);
    const listed = (await cluster.admin.listGroups()).map(({ group }) => group);
    assert.equal(listed, ['a', 'b', 'c', 'd']);
    for (const group of listed) {
      const { partitions } = await cluster.admin.describeGroup(group);
      assert.equal(partitions, [{ topic: 't', partition: 0, offset: 3, lag: 7 }]);
    }
  }));

test('wrong arguments are rejected', () =>
  withCluster({ brokers: 1 }, async ({ admin }) => {
    const wrong: unknown[] = [undefined, -5, 'now', new Date(Number.NaN), { shiftBy: 1.5 }, { shift: 1 }];
    for (const to of wrong)
      await assertRejected(admin.resetOffsets('g', { to: to as 'latest' }), 'INVALID_ARGUMENT');
    const misspelt = { to: 'latest', dryrun: true } as { to: 'latest' };
    await assertRejected(admin.resetOffsets('g', misspelt), 'INVALID_ARGUMENT');
    for (const group of ['', undefined, 5])
      await assertRejected(admin.describeGroup(group as string), 'INVALID_ARGUMENT');
  }));

test('a list of groups that is larger than a channel arrives whole, and without a delay', () =>
  simulate(
    async (simulation) => {
      const cluster = await simulation.start({ brokers: 1, durability: 'memory' });
      await cluster.admin.createTopic('t');
      const names = [...'abcdefghij'].map((letter) => letter.repeat(20_000));
      for (const name of names) await cluster.admin.resetOffsets(name, { topics: 't', to: 'latest' });
      for (const { admin } of [cluster, await connect(cluster.handle)]) {
        const lists = await takes(0, 50, Promise.all([admin.listGroups(), admin.listGroups()]));
        for (const list of lists) assert.ok(list.map(({ group }) => group).join() === names.join());
      }
    },
    { hardware: { channelBytes: 1 << 16 } },
  ));

test.run();
