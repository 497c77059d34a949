// Injected disk faults: full, failing and wiped disks.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf, text } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { allInSync, assertReplicated, sleep, takes, until, withCluster } from './fixtures.ts';
import { followersOf, startLoad } from './replica-fixtures.ts';

function brokerOf(cluster: Cluster, broker: number): { readonly state?: string; readonly error?: string } {
  return cluster.status().brokers.find(({ id }) => id === broker) ?? {};
}

for (const durability of ['os', 'fsync', 'memory'] as const) {
  for (const [fault, code] of [
    ['full', 'ENOSPC'],
    ['failing', 'EIO'],
  ] as const) {
    test(`${durability}: a broker whose disk is ${fault} goes offline, and catches up after the repair`, () =>
      withCluster({ durability, partitions: 3 }, async (cluster) => {
        await cluster.faults.disk(2, fault);
        const producer = cluster.producer();
        await until('the broker is offline', async () => {
          await producer.sendBatch('t', numbered(10)).catch(() => undefined);
          return brokerOf(cluster, 2).state === 'offline';
        });
        assert.match(brokerOf(cluster, 2).error ?? '', code);
        await until('the others lead', () => [0, 1, 2].every((n) => partitionOf(cluster, n).leader !== 2));
        const read = cluster.read('t', { partition: 0, offset: 0, broker: 2 });
        await assertRejected(read, 'KAFKA_STORAGE_ERROR', /startBroker\(2\)/);
        await cluster.producer().sendBatch('t', numbered(100));
        // A restart does not repair the disk.
        await cluster.faults.restart(2).catch(() => undefined);
        await until('it is offline again', async () => {
          await producer.sendBatch('t', numbered(10)).catch(() => undefined);
          return brokerOf(cluster, 2).state === 'offline';
        });
        await cluster.producer().sendBatch('t', numbered(100));
        for (const partition of [0, 1, 2]) assert.is.not(partitionOf(cluster, partition).leader, 2);
        await cluster.faults.disk(2, 'healthy');
        await cluster.faults.restart(2);
        await allInSync(cluster);
        await cluster.producer().sendBatch('t', numbered(100));
        const hwms = [0, 1, 2].map((n) => partitionOf(cluster, n).hwm);
        await assertReplicated(
          cluster,
          hwms.reduce((sum, hwm) => sum + hwm, 0),
        );
      }));
  }

  test(`${durability}: a broker whose disk was wiped gets all records from the leaders`, () =>
    withCluster({ durability, partitions: 3 }, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(300));
      await cluster.faults.disk(2, 'wiped');
      await cluster.producer().sendBatch('t', numbered(300));
      await allInSync(cluster);
      await assertReplicated(cluster, 600);
      await until('there are three voters', () => cluster.status().quorum.voters.length === 3);
      await cluster.faults.kill(2);
      await cluster.faults.disk(2, 'wiped');
      await allInSync(cluster);
      await assertReplicated(cluster, 600);
    }));
}

for (const brokers of [1, 3]) {
  test(`with ${brokers} brokers: once no disk has free space, sends fail at once and say so, until a broker starts again`, () =>
    withCluster({ brokers, durability: 'os' }, async (cluster) => {
      const ids = cluster.status().brokers.map(({ id }) => id);
      const producer = cluster.producer();
      await producer.send('t', { value: 'before' });
      for (const id of ids) await cluster.faults.disk(id, 'full');
      for (let n = 0; n < 3; n++)
        await takes(
          0,
          10,
          assertRejected(
            producer.send('t', { value: 'lost' }),
            'KAFKA_STORAGE_ERROR',
            /t-0\S+\.log: ENOSPC.*16 MiB/,
          ),
        );
      for (const id of ids) await cluster.faults.disk(id, 'healthy');
      for (const id of ids) if (brokerOf(cluster, id).state === 'offline') await cluster.startBroker(id);
      const { offset } = await producer.send('t', { value: 'after' });
      const { records } = await cluster.read('t', { partition: 0, offset });
      assert.is(text(records[0].value), 'after');
    }));
}

test('a slow disk delays the acknowledgements of its leader, until it is sound again', () =>
  withCluster({ brokers: 1, durability: 'fsync' }, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'first' });
    await cluster.faults.disk(1, 'slow');
    await takes(20, 45, producer.send('t', { value: 'slow' }));
    await cluster.faults.disk(1, 'healthy');
    await takes(0, 5, producer.send('t', { value: 'fast' }));
  }));

test('unknown brokers, unknown faults, and wiping the only voter are rejected', async () => {
  await withCluster({}, async (cluster) => {
    await assertRejected(cluster.faults.disk(9, 'full'), 'INVALID_ARGUMENT', /9/);
    await assertRejected(cluster.faults.disk(9, 'wiped'), 'INVALID_ARGUMENT', /9/);
    await assertRejected(cluster.faults.disk(1, 'broken' as never), 'INVALID_ARGUMENT', /broken/);
  });
  await withCluster({ brokers: 1 }, async (cluster) => {
    await assertRejected(cluster.faults.disk(1, 'wiped'), 'INVALID_ARGUMENT');
    await cluster.producer().sendBatch('t', numbered(10));
  });
});

/** Writes until the broker has left the ISR: a failing disk shows only when it is written to. */
async function outOfSync(cluster: Cluster, broker: number): Promise<void> {
  const producer = cluster.producer({ acks: 1 });
  await until(`broker ${broker} is out of the ISR`, async () => {
    await producer.send('t', { value: 'v' }).catch(() => undefined);
    return !partitionOf(cluster).isr.includes(broker);
  });
}

test('the last in-sync replica is lost with its disk: an eligible one leads, with all acknowledged records', () =>
  withCluster(
    { durability: 'os', deliveryTimeoutMs: 3_000, topicConfig: { 'min.insync.replicas': 2 } },
    async (cluster) => {
      const load = startLoad(cluster);
      await load.more();
      await load.end();
      const { leader } = partitionOf(cluster);
      const followers = followersOf(cluster);
      for (const id of followers) {
        await cluster.faults.disk(id, 'failing');
        await outOfSync(cluster, id);
      }
      assert.equal(partitionOf(cluster).isr, [leader]);
      // Alone it accepts records with acks=1, but does not commit them.
      const { hwm } = partitionOf(cluster);
      await assertRejected(cluster.producer().send('t', { value: 'v' }), 'NOT_ENOUGH_REPLICAS');
      await cluster.producer({ acks: 1 }).send('t', { value: 'lost' });
      assert.is(partitionOf(cluster).hwm, hwm);
      await cluster.faults.disk(leader, 'wiped');
      for (const id of followers) {
        await cluster.faults.disk(id, 'healthy');
        await cluster.faults.restart(id);
      }
      await until('one of the others leads', () => followers.includes(partitionOf(cluster).leader));
      await allInSync(cluster);
      await load.assertKept();
      const after = cluster.producer();
      await after.sendBatch('t', numbered(10));
      await assertReplicated(cluster, partitionOf(cluster).hwm);
    },
  ));

for (const brokers of [1, 3])
  for (const isOverTcp of [false, true])
    for (const hasNoticed of [true, false])
      test(`with ${brokers} brokers that have${hasNoticed ? '' : ' not'} noticed a full disk, a send${isOverTcp ? ' over TCP' : ''} to a new topic or queue fails at once`, () =>
        withCluster({ brokers, durability: 'os', listen: true }, async (cluster, simulation) => {
          const client = isOverTcp ? await simulation.connectOverTcp(cluster.addresses) : cluster;
          const ids = cluster.status().brokers.map(({ id }) => id);
          const producer = client.producer();
          await producer.send('t', { value: 'before' });
          for (const id of ids) await cluster.faults.disk(id, 'full');
          if (hasNoticed)
            await assertRejected(cluster.producer().send('t', { value: 'lost' }), 'KAFKA_STORAGE_ERROR');
          const queue = client.queue('jobs');
          await takes(0, 500, assertRejected(producer.send('new', { value: 'lost' }), 'KAFKA_STORAGE_ERROR'));
          await takes(0, 500, assertRejected(queue.send('lost'), 'STORAGE_FAILED'));
          await takes(0, 500, assertRejected(producer.send('jobs', { value: '1' }), 'KAFKA_STORAGE_ERROR'));

          // Workers and group members wait for the disk instead.
          const handled: unknown[] = [];
          queue.on('warning', () => undefined).process(({ value }) => void handled.push(value));
          const consumer = client.consumer({ group: 'g', topics: ['t'], from: 'earliest' });
          void consumer.on('warning', () => undefined).run(({ value }) => void handled.push(`${value}`));
          await sleep(10_000);
          for (const id of ids) await cluster.faults.disk(id, 'healthy');
          for (const id of ids) if (brokerOf(cluster, id).state === 'offline') await cluster.startBroker(id);
          await producer.send('new', { value: 'after' });
          await queue.send('after');
          await until(
            'both have been handled',
            () => handled.includes('after') && handled.includes('before'),
          );
        }));

for (const brokers of [1, 3])
  test(`with ${brokers} brokers, sends to new topics and queues fail at once if the disks fill while the metadata changes`, () =>
    withCluster({ brokers, durability: 'os' }, async (cluster, { host }) => {
      const ids = cluster.status().brokers.map(({ id }) => id);
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      // Unlike faults.disk(), this also fills the disks for the voters.
      for (const id of ids) host.storage.fail(id, { kind: 'write', nth: 1, code: 'ENOSPC', always: true });
      const producer = cluster.producer();
      const sends = [
        ...['a', 'b'].map((topic) =>
          assertRejected(producer.send(topic, { value: 'v' }), 'KAFKA_STORAGE_ERROR'),
        ),
        assertRejected(cluster.queue('jobs').send('lost'), 'STORAGE_FAILED'),
      ];
      await takes(0, 500, Promise.all(sends));
      for (const id of ids) host.storage.heal(id);
      await sleep(2_000);
      await producer.send('a', { value: 'after' });
    }));

test.run();
