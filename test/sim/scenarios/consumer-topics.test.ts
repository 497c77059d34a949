// What a consumer reads: which topics, from where, and what happens when they change under it.
import { once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { sinceEpochMs } from '../../../src/engine/common/wall-time.ts';
import type { Cluster, Consumer, ConsumerOptions } from '../../../src/index.ts';
import { numbered, text } from '../../cluster/helpers.ts';
import { assertRejected, rejection } from '../../engine/client/error-assertions.ts';
import { connect, sleep, takes, until, withCluster } from './fixtures.ts';

/** Everything that the consumer gets, as it comes. It goes on until the consumer closes. */
function collect(consumer: Consumer): string[] {
  const values: string[] = [];
  void consumer.run(({ value }) => void values.push(`${text(value)}`)).catch(() => undefined);
  return values;
}

async function withConsumer(
  cluster: Cluster,
  options: ConsumerOptions,
  use: (values: string[], consumer: Consumer) => Promise<void>,
): Promise<void> {
  const consumer = cluster.consumer(options);
  try {
    await use(collect(consumer), consumer);
  } finally {
    await consumer.close();
  }
}

test('without a group everything is read, from where the option from says', () =>
  withCluster({ partitions: 2 }, async (cluster, { strand }) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(10));
    const between = new Date(sinceEpochMs(strand.clock.wallClock()) + 1);
    await sleep(5);
    await withConsumer(cluster, { topics: 't', from: 'latest' }, async (latest, consumer) => {
      await until('the ends are known', () => consumer.lag.filter(({ offset }) => offset >= 0).length === 2);
      await producer.sendBatch('t', numbered(5, 0, 10));
      await until('the new ones are read', () => latest.length === 5);
      assert.ok(latest.every((value) => Number(value) >= 10));
    });
    await withConsumer(cluster, { topics: 't', from: between }, async (since) => {
      await until('the new ones are read', () => since.length === 5);
    });
    await withConsumer(cluster, { topics: ['t'] }, async (all, consumer) => {
      await until('all are read', () => all.length === 15);
      await assertRejected(consumer.commit(), 'INVALID_ARGUMENT');
    });
  }));

test('topics are read once they exist, by their name or by a pattern', () =>
  withCluster({}, async (cluster) => {
    await withConsumer(cluster, { group: 'g', topics: ['orders', /^logs-/] }, async (values) => {
      await sleep(100);
      for (const topic of ['orders', 'logs-a', 'other', 'logs-b'])
        await cluster.producer().send(topic, { value: topic });
      await until('three are read', () => values.length === 3);
      assert.equal(values.sort(), ['logs-a', 'logs-b', 'orders']);
    });
  }));

test('seek, pause and resume say what comes next; lag says how much is left', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(20));
    const consumer = cluster.consumer({ group: 'g', topics: 't' });
    const values: string[] = [];
    for await (const { value, offset } of consumer) {
      values.push(`${text(value)}`);
      if (values.length === 3) consumer.seek('t', 0, 10);
      if (offset === 12) {
        assert.equal(consumer.lag, [{ topic: 't', partition: 0, offset: 12, lag: 8 }]);
        consumer.pause();
        void sleep(1_000).then(() => {
          values.push('resumed');
          consumer.resume();
        });
      }
      if (offset === 13) consumer.seek('t', 0, 'earliest');
      if (values.length === 9) break;
    }
    assert.equal(values, ['0', '1', '2', '10', '11', '12', 'resumed', '13', '0']);
    assert.throws(() => consumer.seek('t', 1, 0), rejection('INVALID_ARGUMENT'));
    await consumer.close();
  }));

test('where retention has removed the next record, an event tells, and from decides', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const consumer = cluster.consumer({ group: 'g', topics: 't', maxBytes: 1 });
    for await (const { offset } of consumer) if (offset === 2) break;
    await consumer.close();
    await cluster.admin.deleteRecords('t', { 0: 6 });
    const next = cluster.consumer({ group: 'g', topics: 't' });
    const warned = once(next, 'warning');
    const told = once(next, 'reset');
    for await (const { offset } of next) {
      assert.is(offset, 6);
      break;
    }
    assert.equal(await told, [{ topic: 't', partition: 0, offset: 2 }]);
    assert.is((await warned)[0].code, 'OFFSET_OUT_OF_RANGE');
    await next.close();
  }));

for (const group of ['g', undefined])
  test(`a topic that is deleted and created again is read from its beginning, ${group === undefined ? 'without' : 'in'} a group`, () =>
    withCluster({}, async (cluster) => {
      const producer = cluster.producer();
      await producer.sendBatch('t', numbered(10));
      const options = { topics: 't', commitEveryMs: 10, ...(group === undefined ? {} : { group }) };
      await withConsumer(cluster, options, async (values) => {
        await until('the first are read', () => values.length === 10);
        await cluster.admin.deleteTopic('t');
        await cluster.admin.createTopic('t');
        await producer.sendBatch('t', numbered(30, 0, 10));
        await until('the new ones are read', () => values.length >= 40);
        assert.equal(
          values,
          Array.from({ length: 40 }, (_, n) => `${n}`),
        );
      });
      if (group === undefined) return;
      await cluster.admin.deleteTopic('t');
      await cluster.admin.createTopic('t');
      await producer.sendBatch('t', numbered(50));
      await withConsumer(cluster, options, async (values) => {
        await until('the newest are read', () => values.length === 50);
      });
    }));

for (const isDeleted of [true, false])
  test(`a partition that is assigned while its topic is unknown ${isDeleted ? 'starts anew if that was recreated' : 'keeps its offset'}`, () =>
    withCluster({}, async (cluster) => {
      const options = { topics: 't', group: 'g' };
      await cluster.producer().sendBatch('t', numbered(3));
      await withConsumer(cluster, options, (values) => until('all are read', () => values.length === 3));
      if (isDeleted) {
        await cluster.admin.deleteTopic('t');
        await cluster.admin.createTopic('t');
      }
      await cluster.producer().sendBatch('t', numbered(5, 0, 3));
      const client = await connect(cluster.handle);
      const { metadata } = client.session;
      const { known } = metadata;
      metadata.known = (name) => (name === 't' ? undefined : known(name));
      const consumer = client.consumer(options).on('assigned', () => Object.assign(metadata, { known }));
      const values = collect(consumer);
      await until('the last is read', () => values.includes('7'));
      assert.equal(values, ['3', '4', '5', '6', '7']);
    }));

test('what was done in a deleted topic does not count in a new one of its name', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(10));
    await withConsumer(
      cluster,
      { group: 'g', topics: 't', commitEveryMs: 60_000 },
      async (values, consumer) => {
        await until('the first are read', () => values.length === 10);
        await cluster.admin.deleteTopic('t');
        await until('the topic is given up', () => consumer.assignment.length === 0);
        await cluster.admin.createTopic('t');
        await producer.sendBatch('t', numbered(20, 0, 10));
        await until('the last one is read', () => values.includes('29'));
        assert.is(values.length, 30);
      },
    );
  }));

test('an AbortSignal closes the consumer', () =>
  withCluster({}, async (cluster) => {
    const aborting = new AbortController();
    const consumer = cluster.consumer({ group: 'g', topics: 't', signal: aborting.signal });
    const run = consumer.run(() => undefined);
    await until('it is a member', () => consumer.assignment.length === 1);
    aborting.abort();
    await takes(0, 100, run);
  }));

/** Starts and closes a static member, and returns the partitions that it had. */
async function runStaticMember(cluster: Cluster, topics: string[]): Promise<string[]> {
  const consumer = cluster.consumer({ group: 'g', topics, instanceId: 'one' });
  await sleep(1_000);
  const partitions = consumer.assignment.map(({ topic, partition }) => `${topic}-${partition}`);
  await consumer.close();
  return partitions.sort();
}

test('a static member that restarts with other topics reads only those', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.admin.createTopic('u');
    assert.equal(await runStaticMember(cluster, ['t', 'u']), ['t-0', 'u-0']);
    assert.equal(await runStaticMember(cluster, ['u']), ['u-0']);
    assert.equal(await runStaticMember(cluster, ['t']), ['t-0']);
  }));

test('a static member reads the topics and partitions that were created during its restart', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    assert.equal(await runStaticMember(cluster, ['t', 'u']), ['t-0']);
    await cluster.admin.createPartitions('t', 2);
    assert.equal(await runStaticMember(cluster, ['t', 'u']), ['t-0', 't-1']);
    await cluster.admin.createTopic('u');
    assert.equal(await runStaticMember(cluster, ['t', 'u']), ['t-0', 't-1', 'u-0']);
  }));

test("a static member that does not lead its group starts that rebalance too, also with KafkaJS's assignor", () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.admin.createTopic('u');
    const start = async (topic: string) => {
      const consumer = cluster.consumer({
        group: 'g',
        topics: topic,
        instanceId: topic,
        assignors: ['RoundRobinAssigner'],
      });
      await once(consumer, 'assigned');
      return consumer;
    };
    for (const consumer of [await start('t'), await start('u')]) await consumer.close();
    await cluster.admin.createPartitions('u', 2);
    await start('t');
    const follower = await start('u');
    await until('it has both partitions', () => follower.assignment.length === 2);
  }));

test('of two members with one instanceId the newer one stays', () =>
  withCluster({}, async (cluster) => {
    const options = { group: 'g', topics: 't', instanceId: 'one' };
    const older = cluster.consumer(options);
    const run = older.run(() => undefined);
    await until('it is a member', () => older.assignment.length === 1);
    const newer = cluster.consumer(options);
    await assertRejected(run, 'FENCED_INSTANCE_ID');
    await until('the newer one has its partition', () => newer.assignment.length === 1);
    assert.equal(older.assignment, []);
    await Promise.all([older.close(), newer.close()]);
  }));

test('misspelt options are rejected at once, with the right name', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const reject = (options: unknown, message: RegExp): void => {
      const create = (): unknown => cluster.consumer(options as ConsumerOptions);
      assert.throws(create, rejection('INVALID_ARGUMENT', message));
    };
    reject({ topic: 't' }, /topics/);
    reject({ topics: 't', groupId: 'g' }, /group/);
    reject({ topics: [] }, /topics/);
    reject({ topics: 't', from: 'beginning' }, /earliest/);
    reject({ topics: 't', instanceId: 'one' }, /group/);
    reject({ topics: 't', group: 'g', assignors: ['rang'] }, /range/);
    reject({ topics: 't', group: 'g', assignors: [] }, /assignors/);
    reject({ topics: 't', group: 'g', commitEveryMs: 2 ** 31 }, /commitEveryMs/);
    reject({ topics: 't', group: 'g', rebalanceTimeoutMs: 2 ** 31 }, /rebalanceTimeoutMs/);
    reject({ topics: 't', from: 5 }, /earliest/);
    reject({ topics: 't', value: 'json' }, /value/);
    reject({ topics: 't', signal: new AbortController() }, /signal/);
    const consumer = cluster.consumer({ topics: 't' });
    const misspelt = { retry: 3 } as object;
    await assertRejected(
      consumer.run(() => undefined, misspelt),
      'INVALID_ARGUMENT',
      /Use attempts/,
    );
    await consumer.close();
  }));

test("from: 'latest' begins at the first record of what is created after the consumer", () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('old', { value: 'before' });
    for (const [n, options] of [{}, { group: 'g' }].entries()) {
      const created = `new-${n}`;
      await withConsumer(
        cluster,
        { ...options, topics: ['old', created], from: 'latest' },
        async (values, consumer) => {
          await until('it reads the old topic', () => consumer.lag.some(({ offset }) => offset >= 0));
          await producer.send(created, { value: 'in a new topic' });
          await cluster.admin.createPartitions('old', 2 + n);
          await producer.send('old', { value: 'in a new partition', partition: 1 + n });
          await until('it has both', () => values.length === 2);
          assert.equal(values.sort(), ['in a new partition', 'in a new topic']);
        },
      );
    }
  }));

test('a paused consumer also holds back the partitions that it gets meanwhile', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(1));
    await withConsumer(cluster, { topics: ['t', 'later'] }, async (values, consumer) => {
      consumer.pause();
      await cluster.producer().sendBatch('later', numbered(1));
      await until('it has both', () => consumer.assignment.length === 2);
      await sleep(5_000);
      assert.equal(values, []);
      consumer.resume();
      await until('it reads on', () => values.length === 2);
    });
  }));

test('arguments that cannot work are rejected', () =>
  withCluster({}, async (cluster) => {
    assert.throws(() => cluster.consumer({ topics: 'a b/c' }), rejection('INVALID_TOPIC_EXCEPTION'));
    const group = 'g'.repeat(1_001);
    assert.throws(() => cluster.consumer({ topics: 't', group }), rejection('INVALID_ARGUMENT'));
    await cluster.producer().sendBatch('t', numbered(1));
    await withConsumer(cluster, { topics: 't' }, async (_, consumer) => {
      await until('it reads the topic', () => consumer.assignment.length === 1);
      assert.throws(() => consumer.pause('t' as never), rejection('INVALID_ARGUMENT'));
      for (const to of [-1, 0.5])
        assert.throws(() => consumer.seek('t', 0, to), rejection('INVALID_ARGUMENT'));
    });
  }));

test.run();
