// A batch that is sent again, because its response did not come, is in the log once.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf, valuesOf } from '../../cluster/helpers.ts';
import { assertReplicated, simulate, until, withCluster } from './fixtures.ts';
import { countersOf, followersOf, moveTo } from './replica-fixtures.ts';

const topicConfig = { 'min.insync.replicas': 2, 'segment.bytes': 16_384 };
/** Where a batch has its producer id. */
const PRODUCER_ID_POSITION = 43;

for (const durability of ['os', 'memory'] as const)
  for (const idempotent of [true, false])
    test(`${durability}: a new leader ${idempotent ? 'recognizes' : 'duplicates'} the batches that ${idempotent ? 'an idempotent' : 'any other'} producer repeats`, () =>
      withCluster({ durability, topicConfig }, async (cluster) => {
        const producer = cluster.producer({ idempotent });
        await producer.send('t', { value: '0' });
        const { leader } = partitionOf(cluster);
        const [successor, slow] = followersOf(cluster);
        // The successor gets the batches, but the leader cannot acknowledge them.
        await cluster.faults.pause(slow);
        const sent = Promise.all(numbered(3, 0, 1).map((record) => producer.send('t', record)));
        await until('the successor has the records', () => partitionOf(cluster).leo[successor] === 4);
        await Promise.all([cluster.faults.kill(leader), cluster.faults.resume(slow)]);
        assert.equal(
          (await sent).map(({ offset }) => offset),
          idempotent ? [1, 2, 3] : [4, 5, 6],
        );
        assert.is(countersOf(cluster, successor).duplicateBatches, idempotent ? 1 : 0);
        await producer.send('t', { value: '4' });
        assert.is((await valuesOf(cluster)).join(''), idempotent ? '01234' : '01231234');
        assert.is(countersOf(cluster, successor).sequencesRejected, 0);
      }));

for (const [event, end] of Object.entries<(cluster: Cluster) => Promise<void>>({
  'a stop': (cluster) => cluster.stopBroker(2),
  'a crash': (cluster) => cluster.faults.kill(2),
}))
  test(`after ${event} a leader restores its producers from its log`, () =>
    withCluster({ durability: 'os', controllers: 1, replicationFactor: 2, topicConfig }, async (cluster) => {
      await moveTo(cluster, [2, 3]);
      const [idle, busy] = [cluster.producer(), cluster.producer()];
      // The idle producer's batch ends up in an old segment.
      await idle.send('t', { value: 'first' });
      for (const record of numbered(10, 5_000)) await busy.send('t', record);
      await cluster.faults.pause(3);
      const sent = busy.send('t', { value: 'repeated' });
      await until('the leader has the record', () => partitionOf(cluster).leo[2] === 12);
      await cluster.faults.kill(3);
      await end(cluster);
      for (const broker of [2, 3]) await cluster.startBroker(broker);
      assert.equal(await sent, { partition: 0, offset: 11 });
      assert.equal(await idle.send('t', { value: 'last' }), { partition: 0, offset: 12 });
      const { duplicateBatches, sequencesRejected } = countersOf(cluster, 2);
      assert.equal([duplicateBatches > 0, sequencesRejected], [true, 0]);
      await assertReplicated(cluster, 13);
    }));

test('a cluster that starts again does not reuse producer ids', () =>
  simulate(async (simulation) => {
    const ids = new Set<bigint>();
    for (let start = 0; start < 3; start++) {
      const cluster = await simulation.start({ brokers: 3, durability: 'os' });
      for (const producer of [cluster.producer(), cluster.producer()]) {
        const { offset } = await producer.send('t', { value: 'v' });
        const { leader: broker } = partitionOf(cluster);
        const { bytes } = await cluster.inspect('t', { broker, partition: 0, offset });
        ids.add(Buffer.from(bytes).readBigInt64BE(PRODUCER_ID_POSITION));
      }
      await cluster.close();
    }
    assert.is(ids.size, 6);
  }));

test.run();
