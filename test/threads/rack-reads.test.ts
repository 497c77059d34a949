import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Client, type Cluster, connect } from '../../src/index.ts';
import { partitionOf, text } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { sleep, until, withCluster } from './fixtures.ts';

const RACKS = ['a', 'b', 'c'];

/** Reads while all brokers on other racks are paused, and so cannot have responded. */
async function readFromRackAlone(
  cluster: Cluster,
  client: Cluster | Client,
  rack: string,
): Promise<string[]> {
  const others = [1, 2, 3].filter((id) => RACKS[id - 1] !== rack);
  for (const broker of others) await cluster.faults.pause(broker);
  const { records } = await client.read('t', { partition: 0, offset: 0, rack });
  for (const broker of others) await cluster.faults.resume(broker);
  return records.map(({ value }) => text(value) as string);
}

test('a read with a rack is served by the replica on that rack alone', () =>
  withCluster({ racks: RACKS, sessionMs: 60_000 }, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    const client = await connect(cluster.handle);
    for (const rack of RACKS) {
      assert.equal(await readFromRackAlone(cluster, cluster, rack), ['v'], rack);
      assert.equal(await readFromRackAlone(cluster, client, rack), ['v'], rack);
    }
    await client.close();
  }));

test('a waiting read at a replica on the rack completes once the record is committed', () =>
  withCluster({ racks: RACKS }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const rack = RACKS[leader % 3];
    const producer = cluster.producer();
    const startedMs = performance.now();
    for (let n = 0; n < 30; n++) {
      const poll = cluster.read('t', { partition: 0, offset: n, rack, waitMs: 20_000 });
      await producer.send('t', { value: `${n}` });
      assert.equal(
        (await poll).records.map(({ offset, value }) => [offset, text(value)]),
        [[n, `${n}`]],
      );
    }
    assert.ok(performance.now() - startedMs < 15_000);
  }));

test('if the rack has no in-sync replica the leader serves reads, also those that already wait', () =>
  withCluster({ racks: RACKS, brokers: 3 }, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: '0' });
    const { leader } = partitionOf(cluster);
    const near = (leader % 3) + 1;
    const rack = RACKS[near - 1];
    const poll = cluster.read('t', { partition: 0, offset: 1, rack, waitMs: 20_000 });
    await sleep(20);
    await cluster.faults.kill(near);
    await until('the replica is out of the ISR', () => !partitionOf(cluster).isr.includes(near));
    await producer.send('t', { value: '1' });
    assert.equal((await poll).nextOffset, 2);
    assert.equal((await cluster.read('t', { partition: 0, offset: 0, rack })).nextOffset, 2);
    assert.equal((await cluster.read('t', { partition: 0, offset: 0, rack: 'none' })).nextOffset, 2);
    await cluster.faults.restart(near);
    assert.equal((await cluster.read('t', { partition: 0, offset: 0, rack })).nextOffset, 2);
  }));

test('offsets that the replica on the rack does not have are read from the leader', () =>
  withCluster({ racks: RACKS }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const rack = RACKS[leader % 3];
    await cluster.producer().send('t', { value: 'v' });
    assert.equal((await cluster.read('t', { partition: 0, offset: 1, rack })).nextOffset, 1);
    await assertRejected(cluster.read('t', { partition: 0, offset: 5, rack }), 'OFFSET_OUT_OF_RANGE');
    const { records } = await cluster.read('t', { partition: 0, timestamp: 0, rack });
    assert.is(records.length, 1);
  }));

test('a client with a rack reads there by default', () =>
  withCluster({ racks: RACKS, sessionMs: 60_000 }, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    const { leader } = partitionOf(cluster);
    const near = (leader % 3) + 1;
    await using client = await connect(cluster.handle, { rack: RACKS[near - 1] });
    const isRead = async (options: object): Promise<boolean> => {
      const { records } = await client.read('t', { partition: 0, offset: 0, ...options });
      return records.length === 1;
    };
    await until('the follower has the record', () => isRead({}));
    // Paused brokers keep their session for a minute.
    await cluster.faults.pause(leader);
    try {
      assert.ok(await isRead({}));
    } finally {
      await cluster.faults.resume(leader);
    }
    await cluster.faults.pause(near);
    try {
      assert.ok(await isRead({ broker: leader }));
      assert.ok(await isRead({ rack: RACKS[leader - 1] }));
    } finally {
      await cluster.faults.resume(near);
    }
    for (const rack of ['', 1] as unknown as string[])
      await assertRejected(connect(cluster.handle, { rack }), 'INVALID_ARGUMENT', /rack/);
    await assertRejected(connect(cluster.handle, { racks: 'a' } as never), 'INVALID_ARGUMENT', /racks/);
  }));

test('an invalid rack is rejected', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    for (const rack of ['', 1, null] as unknown as string[])
      await assertRejected(cluster.read('t', { partition: 0, offset: 0, rack }), 'INVALID_ARGUMENT', /rack/);
    await assertRejected(
      cluster.read('t', { partition: 0, offset: 0, rack: 'a', broker: 1 }),
      'INVALID_ARGUMENT',
    );
  }));

test.run();
