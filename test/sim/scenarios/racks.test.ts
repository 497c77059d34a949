// Replicas are spread over racks, and clients read from the replica on theirs.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Client, Cluster } from '../../../src/index.ts';
import { partitionOf, text } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { connect, simulate, sleep, takes, until, withCluster } from './fixtures.ts';

const RACKS = ['a', 'b', 'c'];

/** Reads while all brokers on other racks are paused, and so cannot have responded. */
async function readFromRackAlone(
  cluster: Cluster,
  client: Cluster | Client,
  rack: string,
): Promise<string[]> {
  const others = [1, 2, 3].filter((id) => RACKS[id - 1] !== rack);
  for (const broker of others) await cluster.faults.pause(broker);
  const { records } = await takes(0, 1, client.read('t', { partition: 0, offset: 0, rack }));
  for (const broker of others) await cluster.faults.resume(broker);
  return records.map(({ value }) => text(value) as string);
}

test('a read with a rack is served by the replica on that rack alone', () =>
  withCluster({ racks: RACKS }, async (cluster) => {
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
    for (let n = 0; n < 30; n++) {
      const poll = cluster.read('t', { partition: 0, offset: n, rack, waitMs: 20_000 });
      await producer.send('t', { value: `${n}` });
      assert.equal(
        (await takes(0, 1, poll)).records.map(({ offset, value }) => [offset, text(value)]),
        [[n, `${n}`]],
      );
    }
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
  withCluster({ racks: RACKS }, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    const { leader } = partitionOf(cluster);
    const near = (leader % 3) + 1;
    await using client = await connect(cluster.handle, { rack: RACKS[near - 1] });
    const isRead = async (options: object): Promise<boolean> => {
      const { records } = await takes(0, 1, client.read('t', { partition: 0, offset: 0, ...options }));
      return records.length === 1;
    };
    await until('the follower has the record', () => isRead({}));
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

function racksOf(cluster: Cluster): (string | null)[] {
  return cluster.status().brokers.map(({ rack }) => rack);
}

/** Every partition must have its replicas on that many racks. */
function assertSpread(cluster: Cluster, topic: string, racks: number): void {
  const rackOf = new Map(cluster.status().brokers.map(({ id, rack }) => [id, rack]));
  const found = cluster.status().topics.find(({ name }) => name === topic);
  for (const { replicas } of found?.partitions ?? [])
    assert.is(new Set(replicas.map((id) => rackOf.get(id))).size, racks, `${topic} on ${replicas}`);
}

test('replicas are spread over racks, which survive restarts and can be given to new brokers', () =>
  simulate(async (simulation) => {
    let cluster = await simulation.start({ brokers: 4, durability: 'os', racks: ['a', 'a', 'b', 'b'] });
    await cluster.admin.createTopic('t', { partitions: 8, replicationFactor: 2 });
    assertSpread(cluster, 't', 2);
    assert.is(await cluster.addBroker({ rack: 'c' }), 5);
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'c']);
    await cluster.admin.createTopic('u', { partitions: 8, replicationFactor: 3 });
    assertSpread(cluster, 'u', 3);
    await cluster.faults.restart(3);
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'c']);
    await cluster.close();
    cluster = await simulation.start({ durability: 'os' });
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'c']);
    await cluster.close();
    cluster = await simulation.start({ durability: 'os', racks: { 5: 'a' } });
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'a']);
    await cluster.admin.reassign('t', { replicationFactor: 1 });
    await cluster.admin.reassign('t', { replicationFactor: 2 });
    assertSpread(cluster, 't', 2);
  }));

test('the options of the first start still work after brokers were added and removed', () =>
  simulate(async (simulation) => {
    const options = { brokers: 3, durability: 'os', racks: RACKS } as const;
    let cluster = await simulation.start(options);
    await cluster.addBroker({ rack: 'd' });
    await cluster.removeBroker(2, { reassign: true });
    await cluster.close();
    const warnings: string[] = [];
    const ignore = (): void => undefined;
    const logger = { info: ignore, error: ignore, warn: (_: object, text: string) => warnings.push(text) };
    cluster = await simulation.start({ ...options, logger });
    assert.equal(racksOf(cluster), ['a', 'c', 'd']);
    assert.is(warnings.filter((text) => /'b'.*broker 2/.test(text)).length, 1);
  }));

test('invalid racks are rejected', () =>
  simulate(async (simulation) => {
    const start = (racks: unknown) =>
      simulation.start({ brokers: 2, durability: 'memory', racks: racks as string[] });
    await assertRejected(start('a'), 'INVALID_ARGUMENT', /racks/);
    await assertRejected(start(['a', '']), 'INVALID_ARGUMENT', /broker 2/);
    const sparse: string[] = [];
    sparse[1] = 'b';
    await assertRejected(start(sparse), 'INVALID_ARGUMENT', /broker 1/);
    await assertRejected(start({ a: 'a' }), 'INVALID_ARGUMENT', /racks/);
    await assertRejected(start({ 3: 'c' }), 'INVALID_ARGUMENT', /broker 3/);
    const cluster = await simulation.start({ durability: 'memory' });
    await assertRejected(cluster.addBroker({ rack: 7 as never }), 'INVALID_ARGUMENT', /rack/);
    assert.equal(racksOf(cluster), [null]);
  }));

test.run();
