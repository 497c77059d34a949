// Preferred and unclean elections, on request and automatic.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf, valuesOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { assertReplicated, connect, nowMs, sleep, takes, until, withCluster } from './fixtures.ts';
import { moveTo } from './replica-fixtures.ts';

async function inSync(cluster: Cluster, count: number, partition = 0): Promise<void> {
  await until(`${count} replicas are in sync`, () => partitionOf(cluster, partition).isr.length === count);
}

test('electLeaders() lets the preferred leader lead again, if it is in sync', () =>
  withCluster({ durability: 'os', partitions: 3 }, async (cluster) => {
    const preferred = [0, 1, 2].map((partition) => partitionOf(cluster, partition).replicas[0]);
    const victim = preferred[0];
    await cluster.faults.kill(victim);
    const [rejected] = await cluster.admin.electLeaders();
    assert.equal([rejected.partition, rejected.code], [0, 'PREFERRED_LEADER_NOT_AVAILABLE']);
    assert.is(rejected.leader, partitionOf(cluster).leader);
    await cluster.faults.restart(victim);
    for (const partition of [0, 1, 2]) await inSync(cluster, 3, partition);
    const client = await connect(cluster.handle);
    assert.equal(await takes(0, 10, client.admin.electLeaders({ topics: ['t'], type: 'preferred' })), [
      { topic: 't', partition: 0, leader: victim },
    ]);
    assert.equal(
      [0, 1, 2].map((partition) => partitionOf(cluster, partition).leader),
      preferred,
    );
    assert.equal(await cluster.admin.electLeaders(), []);
    await client.close();
  }));

/** The follower dies, ten more records are written, the leader dies too, and the follower returns. */
async function leaveBehind(cluster: Cluster): Promise<{ leader: number; behind: number }> {
  const producer = cluster.producer();
  const { leader, replicas } = partitionOf(cluster);
  const [behind] = replicas.filter((id) => id !== leader);
  await producer.sendBatch('t', numbered(10));
  await cluster.faults.kill(behind);
  await producer.sendBatch('t', numbered(10, 0, 10));
  await cluster.faults.kill(leader);
  await cluster.faults.restart(behind);
  return { leader, behind };
}

const TWO = { durability: 'os', brokers: 3, controllers: 1, replicationFactor: 2 } as const;

/** Two replicas, on brokers without a vote: their deaths do not touch the metadata. */
async function withTwo(topicConfig: object, run: (cluster: Cluster) => Promise<void>): Promise<void> {
  await withCluster({ ...TWO, topicConfig }, async (cluster) => {
    await moveTo(cluster, [2, 3]);
    await run(cluster);
  });
}

test('a replica that lacks acknowledged records leads only after an unclean election', () =>
  withTwo({}, async (cluster) => {
    const { leader, behind } = await leaveBehind(cluster);
    assert.is(partitionOf(cluster).leader, -1);
    assert.equal(await cluster.admin.electLeaders(), [
      {
        topic: 't',
        partition: 0,
        leader: -1,
        ...(await preferredError(cluster)),
      },
    ]);
    assert.is(partitionOf(cluster).leader, -1);
    assert.equal(await cluster.admin.electLeaders({ type: 'unclean' }), [
      { topic: 't', partition: 0, leader: behind },
    ]);
    await cluster.producer().send('t', { value: 'anew' });
    await cluster.faults.restart(leader);
    await inSync(cluster, 2);
    assert.equal(await valuesOf(cluster), [...numbered(10).map(({ value }) => value), 'anew']);
    await assertReplicated(cluster, 11);
    assert.equal(await cluster.admin.electLeaders({ type: 'unclean' }), []);
  }));

test('an unclean election chooses the running replica with the longest log', () =>
  withCluster({ durability: 'os', brokers: 4, controllers: 1 }, async (cluster) => {
    await moveTo(cluster, [2, 3, 4]);
    await cluster.admin.alterTopicConfig('t', { set: { 'min.insync.replicas': 1 } });
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(10));
    await cluster.stopBroker(3);
    await producer.sendBatch('t', numbered(100, 0, 10));
    await cluster.stopBroker(4);
    await producer.sendBatch('t', numbered(1, 0, 110));
    await cluster.faults.kill(2);
    for (const id of [3, 4]) await cluster.startBroker(id);
    const { leader, leo } = partitionOf(cluster);
    assert.equal([leader, leo[3], leo[4]], [-1, 10, 110]);
    assert.equal(await cluster.admin.electLeaders({ type: 'unclean' }), [
      { topic: 't', partition: 0, leader: 4 },
    ]);
    await cluster.faults.restart(2);
    await inSync(cluster, 3);
    await assertReplicated(cluster, 110);
  }));

const UNCLEAN = { type: 'unclean' } as const;
const TO_BROKER_3 = [{ topic: 't', partition: 0, replicas: [3] }];

test('an unclean election does not choose a new replica before its broker has heard of it', () =>
  withCluster(
    { durability: 'os', brokers: 4, replicationFactor: 1, controllers: 1 },
    async (cluster, { host }) => {
      const { admin } = cluster;
      await moveTo(cluster, [2]);
      await cluster.stopBroker(2);
      // Both calls queue behind the slow fencing of another broker, and are then committed together.
      host.storage.slowDownVoters(500);
      const killed = cluster.faults.kill(4);
      await sleep(10);
      const reassigned = admin.reassign(TO_BROKER_3);
      await sleep(10);
      assert.is((await admin.electLeaders(UNCLEAN))[0].code, 'ELIGIBLE_LEADERS_NOT_AVAILABLE');
      await Promise.all([killed, reassigned]);
      assert.equal(await admin.electLeaders(UNCLEAN), [{ topic: 't', partition: 0, leader: 3 }]);
      assert.is((await cluster.producer().send('t', { value: 'v' })).offset, 0);
    },
  ));

test('an unclean election right after a reassignment chooses the new replica, even on a slow disk', () =>
  withCluster({ durability: 'os', replicationFactor: 1, controllers: 1 }, async (cluster, { host }) => {
    await moveTo(cluster, [2]);
    await cluster.stopBroker(2);
    host.storage.slowDown(3, 10_000);
    await cluster.admin.reassign(TO_BROKER_3);
    assert.equal(await cluster.admin.electLeaders(UNCLEAN), [{ topic: 't', partition: 0, leader: 3 }]);
    host.storage.slowDown(3, 1);
    assert.is((await cluster.producer().send('t', { value: 'v' })).offset, 0);
  }));

async function preferredError(cluster: Cluster): Promise<object> {
  const [{ code, error }] = await cluster.admin.electLeaders();
  assert.is(code, 'PREFERRED_LEADER_NOT_AVAILABLE');
  return { code, error };
}

test('an unclean election is automatic once the topic allows it', async () => {
  const property = 'unclean.leader.election.enable';
  await withTwo({ [property]: true }, async (cluster) => {
    const { behind } = await leaveBehind(cluster);
    assert.is(partitionOf(cluster).leader, behind);
    assert.is((await valuesOf(cluster)).length, 10);
  });
  await withTwo({}, async (cluster) => {
    const { behind } = await leaveBehind(cluster);
    assert.is(partitionOf(cluster).leader, -1);
    await cluster.admin.alterTopicConfig('t', { set: { [property]: 'true' } });
    await takes(
      0,
      10,
      until('the broker leads', () => partitionOf(cluster).leader === behind),
    );
    await cluster.producer().send('t', { value: 'v' });
  });
});

test('when the last in-sync replica dies, an eligible replica leads, with all committed records', () =>
  withCluster(
    { durability: 'os', brokers: 5, controllers: 1, topicConfig: { 'min.insync.replicas': 2 } },
    async (cluster) => {
      await moveTo(cluster, [2, 3, 4]);
      const producer = cluster.producer({ acks: 'all' });
      await producer.sendBatch('t', numbered(100));
      await cluster.faults.kill(4);
      await producer.sendBatch('t', numbered(100, 0, 100));
      await cluster.faults.kill(3);
      assert.equal(partitionOf(cluster).isr, [2]);
      // The leader accepts records with acks=1, but cannot commit them.
      await cluster.producer({ acks: 1 }).sendBatch('t', numbered(10, 0, 900));
      assert.is(partitionOf(cluster).hwm, 200);
      await cluster.faults.kill(2);
      assert.is(partitionOf(cluster).leader, -1);
      // Broker 4 left while two others were in sync, and lacks records that they acknowledged.
      await cluster.faults.restart(4);
      assert.is(partitionOf(cluster).leader, -1);
      await cluster.faults.restart(3);
      assert.is(partitionOf(cluster).leader, 3);
      await inSync(cluster, 2);
      await producer.sendBatch('t', numbered(100, 0, 200));
      await cluster.faults.restart(2);
      await inSync(cluster, 3);
      assert.equal(
        await valuesOf(cluster),
        numbered(300).map(({ value }) => value),
      );
      await assertReplicated(cluster, 300);
    },
  ));

/** The default of `leader.imbalance.check.interval.seconds`. */
const IMBALANCE_CHECK_MS = 300_000;

for (const [outcome, config, checkMs] of [
  ['leads again at the next check', {}, IMBALANCE_CHECK_MS],
  ['leads again after the configured interval', { 'leader.imbalance.check.interval.seconds': 5 }, 5_000],
  [
    'stays a follower if rebalancing is off',
    { 'auto.leader.rebalance.enable': 'false', 'leader.imbalance.check.interval.seconds': 5 },
    5_000,
  ],
] as const)
  test(`a preferred leader that returns ${outcome}`, () =>
    withCluster({ brokers: 2, controllers: 1, config }, async (cluster) => {
      // The interval has begun during the start of the cluster.
      const dueMs = nowMs() + checkMs;
      await moveTo(cluster, [2, 1]);
      await cluster.faults.restart(2);
      await inSync(cluster, 2);
      await sleep(dueMs - 50 - nowMs());
      assert.is(partitionOf(cluster).leader, 1);
      await sleep(60);
      assert.is(partitionOf(cluster).leader, 'auto.leader.rebalance.enable' in config ? 1 : 2);
    }));

test('an election for an unknown topic is rejected', () =>
  withCluster({ brokers: 2 }, async (cluster) => {
    await assertRejected(
      cluster.admin.electLeaders({ topics: ['t', 'u'] }),
      'UNKNOWN_TOPIC_OR_PARTITION',
      /'u'/,
    );
    assert.equal(await cluster.admin.electLeaders({ topics: [] }), []);
  }));

test('an election reports the partitions whose replicas are all dead, and skips those with a leader', () =>
  withTwo({}, async (cluster) => {
    await cluster.admin.createTopic('u', { replicationFactor: 1 });
    const [holder] = partitionOf(cluster, 0, 'u').replicas;
    await cluster.admin.reassign([{ topic: 'u', partition: 0, replicas: [1] }]);
    if (holder !== 1)
      await until('the partition has moved', () => partitionOf(cluster, 0, 'u').replicas.join() === '1');
    await cluster.faults.kill(2);
    await cluster.faults.kill(3);
    const dead = { topic: 't', partition: 0, leader: -1 };
    const elect = async (type: 'preferred' | 'unclean'): Promise<unknown[]> => {
      const results = await cluster.admin.electLeaders({ type });
      for (const { error } of results) assert.match(`${error}`, /partition 0 of '[tu]'/);
      return results.map(({ error: _, ...rest }) => rest);
    };
    // Topic 'u' has a leader, and is skipped.
    assert.equal(await elect('unclean'), [{ ...dead, code: 'ELIGIBLE_LEADERS_NOT_AVAILABLE' }]);
    assert.equal(await elect('preferred'), [{ ...dead, code: 'PREFERRED_LEADER_NOT_AVAILABLE' }]);
    await cluster.faults.kill(1);
    // An election does not wait for a quorum that cannot come back.
    assert.equal(await takes(0, 1, elect('unclean')), [
      { ...dead, code: 'ELIGIBLE_LEADERS_NOT_AVAILABLE' },
      { ...dead, topic: 'u', code: 'ELIGIBLE_LEADERS_NOT_AVAILABLE' },
    ]);
    assert.is((await takes(0, 1, elect('preferred'))).length, 2);
  }));

test('after the loss of all voters an election reports every partition as leaderless', () =>
  withCluster({ durability: 'os', partitions: 3 }, async (cluster) => {
    await Promise.all([1, 2, 3].map((id) => cluster.faults.kill(id)));
    const results = await cluster.admin.electLeaders({ type: 'unclean' });
    assert.equal(
      results.map(({ partition, leader, code }) => [partition, leader, code]),
      [0, 1, 2].map((partition) => [partition, -1, 'ELIGIBLE_LEADERS_NOT_AVAILABLE']),
    );
  }));

test('of two simultaneous elections for a partition, the second has nothing to report', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    await cluster.faults.kill(leader);
    await cluster.faults.restart(leader);
    await inSync(cluster, 3);
    const results = await Promise.all([cluster.admin.electLeaders(), cluster.admin.electLeaders()]);
    assert.equal(results, [[{ topic: 't', partition: 0, leader }], []]);
  }));

test.run();
