// Leaders die, hang or are stopped: another broker leads, and no acknowledged record is lost.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  BROKER_SESSION_MS,
  CHECKPOINT_INTERVAL_MS,
  TICK_INTERVAL_MS,
} from '../../../src/engine/common/limits.ts';
import type { Cluster, RecordMetadata, TidemarkError } from '../../../src/index.ts';
import { numbered, partitionOf, stateOf, text, valuesOf } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { allInSync, assertReplicated, connect, sleep, takes, until, withCluster } from './fixtures.ts';
import { followersOf, startLoad, timesOut, untilFenced } from './replica-fixtures.ts';

/** A failover waits for no timeout, at most for the voters to elect their own leader. */
const FAILOVER_MS = 100;

for (const durability of ['os', 'memory', 'fsync'] as const) {
  test(`${durability}: when a leader dies another in-sync replica leads, and the old leader returns as a follower`, () =>
    withCluster({ durability }, async (cluster) => {
      const producer = cluster.producer();
      await producer.sendBatch('t', numbered(100));
      const before = partitionOf(cluster);
      await takes(0, FAILOVER_MS, cluster.faults.kill(before.leader));
      const after = partitionOf(cluster);
      assert.ok(after.leader !== before.leader);
      assert.is(after.epoch, before.epoch + 1);
      assert.equal(
        after.isr,
        before.replicas.filter((id) => id !== before.leader),
      );
      assert.is(after.hwm, 100);
      await producer.sendBatch('t', numbered(100, 0, 100));
      await cluster.faults.restart(before.leader);
      await allInSync(cluster);
      assert.is(partitionOf(cluster).leader, after.leader);
      await producer.sendBatch('t', numbered(100, 0, 200));
      await assertReplicated(cluster, 300);
      const { records } = await cluster.read('t', { partition: 0, offset: 0 });
      assert.equal(
        records.map(({ value }) => text(value)),
        numbered(300).map(({ value }) => value),
      );
    }));
}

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
    await timesOut(100, assertRejected(impatient.send('t', { value: 'v' }), 'LEADER_NOT_AVAILABLE'));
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
    await takes(0, FAILOVER_MS, cluster.stopBroker(1));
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
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(100));
    const { leader, replicas } = partitionOf(cluster);
    await cluster.faults.pause(leader);
    // These wait in the channel of the hanging broker, which still takes itself for the leader when it wakes.
    const sent = producer.sendBatch('t', numbered(3, 0, 100));
    await untilFenced(cluster, leader);
    await takes(
      0,
      FAILOVER_MS,
      until('another one leads', () => partitionOf(cluster).leader !== leader),
    );
    assert.equal(
      (await takes(0, 20, sent)).map(({ offset }) => offset),
      [100, 101, 102],
    );
    assert.equal(
      partitionOf(cluster).isr,
      replicas.filter((id) => id !== leader),
    );
    await producer.sendBatch('t', numbered(97, 0, 103));
    await cluster.faults.resume(leader);
    await takes(
      0,
      TICK_INTERVAL_MS + 5,
      until('it is back', () => stateOf(cluster, leader) === 'running'),
    );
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
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const { leader, replicas } = partitionOf(cluster);
    const follower = replicas.find((id) => id !== leader) as number;
    await producer.send('t', { value: '0' });
    await cluster.faults.pause(follower);
    const sent = producer.sendBatch('t', numbered(10, 0, 1));
    await Promise.all([
      untilFenced(cluster, follower),
      takes(BROKER_SESSION_MS - TICK_INTERVAL_MS, BROKER_SESSION_MS + FAILOVER_MS, sent),
    ]);
    await until('it is out of the ISR', () => !partitionOf(cluster).isr.includes(follower));
    assert.is(stateOf(cluster, follower), 'fenced');
    await cluster.faults.resume(follower);
    await allInSync(cluster);
    await assertReplicated(cluster, 11);
  }));

test('a follower that hangs while its leader is removed returns by itself when it wakes', () =>
  withCluster({ brokers: 5, durability: 'os' }, async (cluster) => {
    await cluster.admin.createTopic('u', { assignments: [[2, 4, 3]] });
    await cluster.producer().send('u', { value: 'v' });
    await cluster.faults.pause(4);
    await until('it is out of the ISR', () => !partitionOf(cluster, 0, 'u').isr.includes(4));
    await cluster.removeBroker(2, { reassign: true });
    // The follower's housekeeping is due when it wakes, and runs before it has learned of the new leader.
    await sleep(CHECKPOINT_INTERVAL_MS);
    await cluster.faults.resume(4);
    await allInSync(cluster, 'u');
    assert.is(stateOf(cluster, 4), 'running');
  }));

test('a dead broker is not elected, even as the preferred leader, and every leader has a new epoch', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const producer = cluster.producer();
    const epochs = [partitionOf(cluster).epoch];
    const [first, second] = partitionOf(cluster).replicas;
    await producer.sendBatch('t', numbered(10));
    await cluster.faults.kill(first);
    assert.is(partitionOf(cluster).leader, second);
    epochs.push(partitionOf(cluster).epoch);
    await cluster.producer().sendBatch('t', numbered(10, 0, 10));
    // The first one returns, and dies again together with the second.
    await cluster.faults.restart(first);
    await allInSync(cluster);
    const third = followersOf(cluster).find((id) => id !== first) as number;
    await Promise.all([cluster.faults.kill(first), cluster.stopBroker(second)]);
    assert.is(partitionOf(cluster).leader, third);
    epochs.push(partitionOf(cluster).epoch);
    assert.ok(
      epochs.every((epoch, n) => n === 0 || epoch > epochs[n - 1]),
      epochs.join(),
    );
    await cluster.faults.restart(first);
    await cluster.startBroker(second);
    await allInSync(cluster);
    await cluster.producer().sendBatch('t', numbered(10, 0, 20));
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test('a follower that leads right after a restart has all acknowledged records, though its HWM was old', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const load = startLoad(cluster);
    for (let n = 0; n < 2; n++) {
      await load.more();
      const { leader } = partitionOf(cluster);
      const [follower, other] = followersOf(cluster);
      // It returns with the HWM of its last checkpoint, far below the end of its log.
      await cluster.faults.restart(follower);
      await allInSync(cluster);
      await load.more();
      await Promise.all([cluster.faults.kill(leader), cluster.faults.kill(other)]);
      // One of three voters is left: the election needs a second one.
      await cluster.faults.restart(other);
      await until('another broker leads', () => ![-1, leader].includes(partitionOf(cluster).leader));
      await load.more();
      await cluster.faults.restart(leader);
      await allInSync(cluster);
    }
    await load.end();
    await load.assertKept();
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test('after two failovers in quick succession all logs are equal, also for unacknowledged records', () =>
  withCluster({ durability: 'os', brokers: 5, replicationFactor: 5 }, async (cluster) => {
    const load = startLoad(cluster);
    // With acks=1 some records are in the leader's log alone when it dies.
    const unreplicated = startLoad(cluster, { acks: 1 });
    for (let n = 0; n < 2; n++) {
      await load.more();
      const { leader, isr } = partitionOf(cluster);
      const next = isr.find((id) => id !== leader) as number;
      await Promise.all([cluster.faults.kill(leader), cluster.faults.kill(next)]);
      await load.more();
      await Promise.all([cluster.faults.restart(leader), cluster.faults.restart(next)]);
      await allInSync(cluster);
    }
    await Promise.all([load.end(), unreplicated.end()]);
    await load.assertKept();
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test('followers do not fetch in a loop after several leaders that wrote nothing', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const before = partitionOf(cluster).epoch;
    for (let n = 0; n < 4; n++) {
      const { leader } = partitionOf(cluster);
      await cluster.faults.kill(leader);
      await cluster.faults.restart(leader);
      await allInSync(cluster);
    }
    assert.ok(partitionOf(cluster).epoch >= before + 4);
    const catchUps = cluster.metrics().map(({ counters }) => counters.catchUps);
    await sleep(5_000);
    assert.equal(
      cluster.metrics().map(({ counters }) => counters.catchUps),
      catchUps,
    );
    await cluster.producer().sendBatch('t', numbered(10, 0, 10));
    await assertReplicated(cluster, 20);
  }));

/** The partition of the topic that a broker leads. */
function ledBy(cluster: Cluster, broker: number): number {
  return [0, 1, 2].find((partition) => partitionOf(cluster, partition).leader === broker) as number;
}

test('the death of a broker scans no topics, and its return scans them once', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    await cluster.admin.createTopic('u', { replicationFactor: 1 });
    const broker = (partitionOf(cluster, 0, 'u').leader % 3) + 1;
    // Only a scan lists the partitions of a topic that the broker has no replica of.
    const topic = cluster.coordinator.image.topic('u');
    const partitions = topic?.partitions;
    let scans = 0;
    const get = (): unknown => {
      scans += 1;
      return partitions;
    };
    Object.defineProperty(topic, 'partitions', { get });
    await cluster.faults.kill(broker);
    assert.is(scans, 0);
    await cluster.faults.restart(broker);
    await allInSync(cluster);
    assert.is(scans, 1);
  }));

test('a dead follower leaves the ISR, and does not hold up acks=all', () =>
  withCluster({}, async (cluster, simulation) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    const { replicas } = partitionOf(cluster);
    const [follower] = followersOf(cluster);
    const big = numbered(20, 100_000);
    const early = producer.sendBatch('t', big);
    simulation.threadOf(follower).die('a crash');
    await takes(0, FAILOVER_MS, early);
    await until('the follower is out of the ISR', () => !partitionOf(cluster).isr.includes(follower));
    // More than a leader may be ahead of an in-sync follower.
    for (let n = 0; n < 5; n++) await takes(0, 10, producer.sendBatch('t', big));
    assert.is(partitionOf(cluster).hwm, 121);
    assert.equal(partitionOf(cluster).replicas, replicas);
  }));

test('with too few replicas left acks=all fails, also for records that were already appended', () =>
  withCluster({ brokers: 2, config: { 'min.insync.replicas': 2 } }, async (cluster, simulation) => {
    const producer = cluster.producer({ deliveryTimeoutMs: 3_000 });
    await producer.send('t', { value: 'v' });
    const { leader } = partitionOf(cluster);
    await cluster.faults.pause(3 - leader);
    const sent = producer.send('t', { value: 'x' });
    await until('the leader has appended the record', () => partitionOf(cluster).leo[leader] === 2);
    simulation.threadOf(3 - leader).die('a crash');
    const { code } = (await takes(1_800, 3_510, outcomeOf(sent))) as TidemarkError;
    assert.ok(code === 'REQUEST_TIMED_OUT' || code === 'NOT_ENOUGH_REPLICAS_AFTER_APPEND', code);
    const { leo } = partitionOf(cluster);
    await assertRejected(producer.send('t', { value: 'y' }), 'NOT_ENOUGH_REPLICAS');
    assert.is(partitionOf(cluster).leo[leader], leo[leader]);
    await cluster.producer({ acks: 1 }).send('t', { value: 'z' });
  }));

test('a send whose record becomes visible later does not reject with NOT_ENOUGH_REPLICAS', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const { leader, replicas } = partitionOf(cluster);
    const [stopped, full] = replicas.filter((id) => id !== leader);
    await cluster.stopBroker(stopped);
    await cluster.faults.disk(full, 'full');
    const sent = cluster
      .producer({ deliveryTimeoutMs: 3_000, requestTimeoutMs: 500 })
      .send('t', { value: 'v' });
    const { cause } = await assertRejected(sent, 'REQUEST_TIMED_OUT');
    assert.is((cause as TidemarkError).code, 'NOT_ENOUGH_REPLICAS');
    await cluster.startBroker(stopped);
    await until('the record is committed', () => partitionOf(cluster).hwm === 1);
  }));

test('partitions of the other brokers are not affected by a dead one', () =>
  withCluster({ brokers: 3, partitions: 3, replicationFactor: 1 }, async (cluster, simulation) => {
    const producer = cluster.producer({ deliveryTimeoutMs: 3_000 });
    const records = Array.from({ length: 60 }, (_, n) => ({ key: `${n}`, value: `${n}` }));
    const places = await producer.sendBatch('t', records);
    await simulation.threadOf(2).terminate();
    const dead = places.find(({ partition }) => partitionOf(cluster, partition).replicas[0] === 2)?.partition;
    await until('its partition has no leader', () => partitionOf(cluster, dead).leader === -1);
    let served = 0;
    const check = async ({ partition }: RecordMetadata, n: number): Promise<void> => {
      const sent = producer.send('t', records[n]);
      if (partition === dead) await assertRejected(sent, 'LEADER_NOT_AVAILABLE', /broker 2/);
      else if ((await sent).offset > 0) served++;
    };
    await Promise.all(places.map(check));
    assert.ok(served > 20);
    const alive = ledBy(cluster, 3);
    const { records: read } = await cluster.read('t', { partition: alive, offset: 0 });
    assert.ok(read.every(({ value }) => text(value) !== null));
    await cluster.admin.createTopic('later', { partitions: 4, replicationFactor: 2 });
    for (const { replicas } of cluster.status().topics[1].partitions) assert.not(replicas.includes(2));
    await producer.sendBatch('later', records);
    // A new client gets links to the running brokers.
    const client = await connect(cluster.handle);
    await client.producer().sendBatch('later', records);
    await client.close();
  }));

test('attached clients learn that a broker has died', () =>
  withCluster({ brokers: 1, deliveryTimeoutMs: 3_000 }, async (cluster, simulation) => {
    const client = await connect(cluster.handle);
    const producer = client.producer();
    await producer.send('t', { value: 'v' });
    // The broker must not end the short read itself.
    await cluster.faults.pause(1);
    const poll = outcomeOf(client.read('t', { partition: 0, offset: 1, waitMs: 100 }));
    const patient = outcomeOf(client.read('t', { partition: 0, offset: 1, waitMs: 60_000 }));
    await simulation.threadOf(1).terminate();
    await assertRejected(producer.send('t', { value: 'v' }), 'LEADER_NOT_AVAILABLE');
    await assertRejected(Promise.reject(await poll), 'LEADER_NOT_AVAILABLE', /broker 1/);
    const closed = client.close();
    await assertRejected(Promise.reject(await patient), 'CLOSED');
    await closed;
  }));

test('a cluster whose brokers have all died closes at once', () =>
  withCluster({}, async (cluster, simulation) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    await Promise.all([1, 2, 3].map((id) => simulation.threadOf(id).terminate()));
    await takes(0, 10, cluster.close());
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['failed', 'failed', 'failed'],
    );
  }));

test('a leader that hangs is replaced although the main thread is blocked for one second of every two', () =>
  withCluster({}, async (cluster, simulation) => {
    const { leader } = partitionOf(cluster);
    await cluster.faults.pause(leader);
    for (let round = 0; round < 2; round++) {
      simulation.host.main?.stall(1_000);
      await sleep(2_000);
    }
    assert.is.not(partitionOf(cluster).leader, leader);
    for (const id of [1, 2, 3]) assert.is(stateOf(cluster, id), id === leader ? 'fenced' : 'running');
    await cluster.faults.resume(leader);
  }));

test('clients are not told to start a fenced broker, whose thread still runs', () =>
  withCluster({ replicationFactor: 1 }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    await cluster.faults.pause(leader);
    await until('the partition has no leader', () => partitionOf(cluster).leader === -1);
    await sleep(100);
    const { message } = await cluster.read('t', { partition: 0, offset: 0 }).catch((error) => error);
    assert.match(message, 'stopped responding');
    assert.not.match(message, 'startBroker');
    await cluster.faults.resume(leader);
  }));

test.run();
