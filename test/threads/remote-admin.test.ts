// Clients of other threads and processes administer the cluster.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect, type Rebalance } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { until, withCluster } from './fixtures.ts';

/** Traffic is a moving average, so it differs from call to call. */
function withoutTraffic(plan: Rebalance): unknown {
  return JSON.parse(JSON.stringify(plan, (key, value) => (key === 'bytesPerSecond' ? value > 0 : value)));
}

test('other threads and other processes get the same plan', () =>
  withCluster({ durability: 'os', brokers: 1, partitions: 6, listen: { port: 0 } }, async (cluster) => {
    await cluster.producer().sendBatch(
      't',
      numbered(600, 3_000).map((record, n) => ({ ...record, partition: n % 6 })),
    );
    await cluster.addBroker({ rack: 'b' });
    const expected = await cluster.admin.rebalance({ dryRun: true });
    assert.ok(expected.moves.length > 0);
    for (const client of [
      await connect({ brokers: [...cluster.addresses] }),
      await connect(cluster.handle),
    ]) {
      assert.equal(withoutTraffic(await client.admin.rebalance({ dryRun: true })), withoutTraffic(expected));
      await assertRejected(client.admin.rebalance({ brokers: [9] }), 'INVALID_ARGUMENT');
      await client.close();
    }
    const client = await connect({ brokers: [...cluster.addresses] });
    await client.admin.rebalance({ throttleBytesPerSecond: 50_000_000 });
    await until(
      'each broker leads three partitions',
      () => cluster.status().topics[0].partitions.filter(({ leader }) => leader === 2).length === 3,
    );
    await client.close();
  }));

test('a client in another process deletes records although their leader has just stopped', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const client = await connect({ brokers: cluster.addresses });
    await client.read('t', { partition: 0, offset: 0 });
    await cluster.stopBroker(partitionOf(cluster).leader);
    assert.equal(await client.admin.deleteRecords('t', { 0: 5 }), { 0: 5 });
    await client.close();
  }));

test('connect() takes a rack, and rejects an invalid one', () =>
  withCluster({ brokers: 2, racks: ['a', 'b'] }, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    const { leader } = partitionOf(cluster);
    await using client = await connect(cluster.handle, { rack: leader === 1 ? 'b' : 'a' });
    const isRead = async () => (await client.read('t', { partition: 0, offset: 0 })).records.length === 1;
    await until('the follower has the record', isRead);
    await cluster.faults.pause(leader);
    assert.ok(await isRead());
    await cluster.faults.resume(leader);
    for (const rack of ['', 1] as unknown as string[])
      await assertRejected(connect(cluster.handle, { rack }), 'INVALID_ARGUMENT', /rack/);
    await assertRejected(connect(cluster.handle, { racks: 'a' } as never), 'INVALID_ARGUMENT', /racks/);
  }));

test.run();
