// Leaders die, hang or are stopped: another broker leads, and no acknowledged record is lost.
// time limit: 180 s
// also in npm test: it covers failover
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { numbered, partitionOf, stateOf, text, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { oneIfQuick } from '../tools/quick.ts';
import { allInSync, assertReplicated, sleep, until, withCluster } from './fixtures.ts';
import { Load } from './load.ts';

const SESSION_MS = 600;

for (const durability of oneIfQuick(['os', 'memory', 'fsync'] as const)) {
  test(`${durability}: when a leader dies another in-sync replica leads, and the old leader returns as a follower`, () =>
    withCluster({ durability }, async (cluster) => {
      const producer = cluster.producer();
      await producer.sendBatch('t', numbered(1_000));
      const before = partitionOf(cluster);
      await cluster.faults.kill(before.leader);
      const after = partitionOf(cluster);
      assert.ok(after.leader !== before.leader);
      assert.is(after.epoch, before.epoch + 1);
      assert.equal(
        after.isr,
        before.replicas.filter((id) => id !== before.leader),
      );
      assert.is(after.hwm, 1_000);
      await producer.sendBatch('t', numbered(1_000, 0, 1_000));
      await cluster.faults.restart(before.leader);
      await allInSync(cluster);
      assert.is(partitionOf(cluster).leader, after.leader);
      await producer.sendBatch('t', numbered(1_000, 0, 2_000));
      await assertReplicated(cluster, 3_000);
      const { records } = await cluster.read('t', { partition: 0, offset: 0 });
      assert.equal(
        records.map(({ value }) => text(value)),
        numbered(3_000).map(({ value }) => value),
      );
    }));
}

test('each broker dies twice under load, and no acknowledged record is lost or moved', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    const load = new Load(cluster);
    for (const broker of [1, 2, 3, 1, 2, 3]) {
      await sleep(50);
      await cluster.faults.kill(broker);
      await sleep(50);
      await cluster.faults.restart(broker);
      await allInSync(cluster);
    }
    await load.end();
    await assertReplicated(cluster, await load.assertKept());
  }));

test('the only broker with all records leads again when it returns, with a new epoch', () =>
  withCluster({ durability: 'os', brokers: 2 }, async (cluster) => {
    const producer = cluster.producer();
    const { leader } = partitionOf(cluster);
    await producer.sendBatch('t', numbered(10));
    await cluster.faults.kill(3 - leader);
    await producer.sendBatch('t', numbered(10, 0, 10));
    await cluster.faults.kill(leader);
    assert.is(partitionOf(cluster).leader, -1);
    const impatient = cluster.producer({ deliveryTimeoutMs: 100 });
    await assertRejected(impatient.send('t', { value: 'v' }), 'LEADER_NOT_AVAILABLE');
    // The other broker lacks ten records.
    await cluster.faults.restart(3 - leader);
    assert.is(partitionOf(cluster).leader, -1);
    await cluster.faults.restart(leader);
    assert.is(partitionOf(cluster).leader, leader);
    await allInSync(cluster);
    await producer.sendBatch('t', numbered(10, 0, 20));
    await assertReplicated(cluster, 30);
  }));

test('with too few replicas in sync, a leader that starts again serves all committed records', () => {
  const topicConfig = { 'min.insync.replicas': 2 };
  return withCluster({ durability: 'os', replicationFactor: 2, topicConfig }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const { replicas } = partitionOf(cluster);
    await Promise.all(replicas.map((broker) => cluster.faults.kill(broker)));
    const [, follower] = replicas;
    for (let round = 0; round < 2; round++) {
      await cluster.faults.restart(follower);
      assert.equal((await valuesOf(cluster)).length, 10);
    }
  });
});

test('durability memory: a broker that restarts does not lead a partition that it alone had', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    await cluster.faults.restart(1);
    assert.is(partitionOf(cluster).leader, -1);
    await assertRejected(
      cluster.producer({ deliveryTimeoutMs: 100 }).send('t', { value: 'v' }),
      'LEADER_NOT_AVAILABLE',
    );
    await cluster.admin.createTopic('u');
    await cluster.producer().send('u', { value: 'v' });
  }));

test('a broker that is stopped transfers leadership of its partitions first', () =>
  withCluster({ durability: 'os', partitions: 3 }, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(300));
    await cluster.stopBroker(1);
    assert.is(stateOf(cluster, 1), 'closed');
    for (const partition of [0, 1, 2]) assert.ok(partitionOf(cluster, partition).leader !== 1);
    await producer.sendBatch('t', numbered(300));
    await cluster.startBroker(1);
    await allInSync(cluster);
    await producer.sendBatch('t', numbered(300));
    await assertReplicated(cluster, 900);
    let changes = 0;
    cluster.on('broker', () => changes++);
    await cluster.startBroker(1);
    assert.is(changes, 0);
    await assertRejected(cluster.stopBroker(9), 'INVALID_ARGUMENT', /no broker 9/);
  }));

test('a leader that hangs is fenced, and cannot commit records when it wakes', () =>
  withCluster({ sessionMs: SESSION_MS }, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(100));
    const { leader, replicas } = partitionOf(cluster);
    await cluster.faults.pause(leader);
    // These wait in the channel of the hanging broker, which still takes itself for the leader when it wakes.
    const sent = producer.sendBatch('t', numbered(3, 0, 100));
    await until('it is fenced', () => stateOf(cluster, leader) === 'fenced');
    await until('another one leads', () => partitionOf(cluster).leader !== leader);
    assert.equal(
      (await sent).map(({ offset }) => offset),
      [100, 101, 102],
    );
    assert.equal(
      partitionOf(cluster).isr,
      replicas.filter((id) => id !== leader),
    );
    await producer.sendBatch('t', numbered(97, 0, 103));
    await cluster.faults.resume(leader);
    await until('it is back', () => stateOf(cluster, leader) === 'running');
    await allInSync(cluster);
    await producer.sendBatch('t', numbered(100, 0, 200));
    await assertReplicated(cluster, 300);
    const { records } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.equal(
      records.map(({ value }) => text(value)),
      numbered(300).map(({ value }) => value),
    );
  }));

test('a follower that hangs leaves the ISR, and returns by itself when it wakes', () =>
  withCluster({ sessionMs: SESSION_MS }, async (cluster) => {
    const producer = cluster.producer();
    const { leader, replicas } = partitionOf(cluster);
    const follower = replicas.find((id) => id !== leader) as number;
    await producer.send('t', { value: '0' });
    await cluster.faults.pause(follower);
    const sent = producer.sendBatch('t', numbered(10, 0, 1));
    await sent;
    await until('it is out of the ISR', () => !partitionOf(cluster).isr.includes(follower));
    assert.is(stateOf(cluster, follower), 'fenced');
    await cluster.faults.resume(follower);
    await allInSync(cluster);
    await assertReplicated(cluster, 11);
  }));

test('attached threads find the new leader after each failover', () =>
  withCluster({}, async (cluster) => {
    const client = await connect(cluster.handle);
    const producer = client.producer();
    await producer.send('t', { value: '0' });
    for (let n = 1; n <= 6; n++) {
      const { leader } = partitionOf(cluster);
      await cluster.faults.kill(leader);
      await until('the record is acknowledged', async () => {
        try {
          await producer.send('t', { value: `${n}` });
          return true;
        } catch {
          return false;
        }
      });
      await cluster.faults.restart(leader);
      await allInSync(cluster);
    }
    const { records } = await client.read('t', { partition: 0, offset: 0 });
    assert.equal(
      records.map(({ value }) => text(value)),
      ['0', '1', '2', '3', '4', '5', '6'],
    );
    await assertReplicated(cluster, 7);
    await client.close();
  }));

test.run();
