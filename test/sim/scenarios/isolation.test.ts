// Network partitions: brokers are isolated from the others and from the coordinator, and return.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BROKER_SESSION_MS, TICK_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import { numbered, partitionOf, stateOf, valuesOf } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { allInSync, assertReplicated, sleep, takes, until, withCluster } from './fixtures.ts';
import { untilFenced } from './replica-fixtures.ts';

function valuesTo(count: number): string[] {
  return Array.from({ length: count }, (_, n) => `${n}`);
}

for (const durability of ['memory', 'fsync'] as const) {
  test(`${durability}: a follower that is isolated leaves the ISR, and catches up when it returns`, () =>
    withCluster({ durability }, async (cluster) => {
      const producer = cluster.producer();
      await producer.sendBatch('t', numbered(100));
      const { leader, epoch, replicas } = partitionOf(cluster);
      const follower = replicas.find((id) => id !== leader) as number;
      await cluster.faults.isolate([follower]);
      // Committed only when the coordinator has removed the follower from the ISR.
      await Promise.all([untilFenced(cluster, follower), producer.sendBatch('t', numbered(100, 0, 100))]);
      await until('it is out of the ISR', () => !partitionOf(cluster).isr.includes(follower));
      assert.is(stateOf(cluster, follower), 'fenced');
      assert.ok(cluster.status().brokers.find(({ id }) => id === follower)?.error);
      assert.is(partitionOf(cluster).leo[follower], 100);
      await cluster.faults.reconnect();
      await allInSync(cluster);
      await producer.sendBatch('t', numbered(100, 0, 200));
      assert.is(partitionOf(cluster).epoch, epoch);
      assert.equal(await valuesOf(cluster), valuesTo(300));
      await assertReplicated(cluster, 300);
    }));

  test(`${durability}: a leader that is isolated cannot commit, and truncates its log when it returns`, () =>
    withCluster({ durability }, async (cluster) => {
      const producer = cluster.producer();
      await producer.sendBatch('t', numbered(100));
      const { leader } = partitionOf(cluster);
      const { leo: before } = partitionOf(cluster);
      await cluster.faults.isolate([leader]);
      const sent = [0, 1, 2].map((n) => outcomeOf(producer.send('t', { value: `uncommitted ${n}` })));
      await until(
        'the old leader has appended them',
        () => partitionOf(cluster).leo[leader] > before[leader],
      );
      assert.is(partitionOf(cluster).hwm, 100);
      await until('another broker leads', () => ![leader, -1].includes(partitionOf(cluster).leader));
      await Promise.all(sent);
      const ends = partitionOf(cluster);
      await cluster.producer().sendBatch('t', numbered(100, 0, 100));
      assert.is(partitionOf(cluster).leo[leader], ends.leo[leader]);
      await cluster.faults.reconnect();
      await allInSync(cluster);
      await assertReplicated(cluster, partitionOf(cluster).hwm);
      assert.is(new Set(await valuesOf(cluster)).size, partitionOf(cluster).hwm);
    }));
}

test('records that an isolated leader acknowledges with acks=1 are lost', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const { leader } = partitionOf(cluster);
    await cluster.faults.isolate([leader]);
    const { offset } = await cluster.producer({ acks: 1 }).send('t', { value: 'lost' });
    assert.is(offset, 10);
    await untilFenced(cluster, leader);
    await until('another broker leads', () => ![leader, -1].includes(partitionOf(cluster).leader));
    await cluster.producer().send('t', { value: '10' });
    await cluster.faults.reconnect();
    await allInSync(cluster);
    assert.equal(await valuesOf(cluster), valuesTo(11));
    await assertReplicated(cluster, 11);
  }));

test('brokers that are isolated together go on committing without the coordinator', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    // The first send gets a producer id, which needs the metadata.
    await producer.send('t', { value: '0' });
    await cluster.faults.isolate([1, 2, 3]);
    await producer.sendBatch('t', numbered(99, 0, 1));
    // Brokers that fall silent together get a second session.
    const fenced = until('all are fenced', () => [1, 2, 3].every((id) => stateOf(cluster, id) === 'fenced'));
    await takes(2 * BROKER_SESSION_MS - TICK_INTERVAL_MS, 2 * BROKER_SESSION_MS + TICK_INTERVAL_MS, fenced);
    assert.is(partitionOf(cluster).hwm, 100);
    assert.is(partitionOf(cluster).isr.length, 3);
    await cluster.faults.reconnect();
    await until('all run again', () => [1, 2, 3].every((id) => stateOf(cluster, id) === 'running'));
    await allInSync(cluster);
    await cluster.producer().sendBatch('t', numbered(100, 0, 100));
    await assertReplicated(cluster, 200);
  }));

test('a rejected restart leaves the broker running', () =>
  withCluster({}, async (cluster) => {
    await cluster.faults.isolate([2]);
    await assertRejected(cluster.faults.restart(2), 'INVALID_ARGUMENT');
    assert.is.not(stateOf(cluster, 2), 'failed');
    await cluster.faults.reconnect();
    await until('it runs again', () => stateOf(cluster, 2) === 'running');
  }));

test('without a majority of voters the ISR stays and nothing is committed, until they return', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(10));
    const { leader, replicas, epoch } = partitionOf(cluster);
    const others = replicas.filter((id) => id !== leader);
    await cluster.faults.isolate(others);
    const sent = outcomeOf(producer.send('t', { value: '10' }));
    await until('they are fenced', () => others.every((id) => stateOf(cluster, id) === 'fenced'));
    await takes(
      400,
      501,
      assertRejected(cluster.admin.createTopic('u', { timeoutMs: 500 }), 'NOT_CONTROLLER'),
    );
    assert.is(partitionOf(cluster).isr.length, 3);
    assert.is(partitionOf(cluster).hwm, 10);
    assert.equal(await valuesOf(cluster), valuesTo(10));
    await cluster.faults.reconnect();
    await allInSync(cluster);
    await until('it is committed', () => partitionOf(cluster).hwm === 11);
    assert.equal(await sent, { partition: 0, offset: 10 });
    assert.is(partitionOf(cluster).epoch >= epoch, true);
    await cluster.admin.createTopic('u');
    await assertReplicated(cluster, 11);
  }));

test('when the leading voter is isolated another one leads, and still leads when it returns', () =>
  withCluster({}, async (cluster) => {
    const { leaderId } = cluster.status().quorum;
    await cluster.faults.isolate([leaderId as number]);
    await cluster.admin.createTopic('u', { replicationFactor: 2 });
    const { quorum } = cluster.status();
    assert.is.not(quorum.leaderId, leaderId);
    // Its voter has time to campaign.
    await sleep(10_000);
    await cluster.faults.reconnect();
    await until('it runs again', () => stateOf(cluster, leaderId as number) === 'running');
    assert.is(cluster.status().quorum.term, quorum.term);
    assert.is(cluster.status().quorum.leaderId, quorum.leaderId);
    await allInSync(cluster);
  }));

test('each call of isolate() makes a separate partition of the network', () =>
  withCluster({ config: { 'broker.session.timeout.ms': 60_000 } }, async (cluster) => {
    const { leader, replicas } = partitionOf(cluster);
    const [one, other] = replicas.filter((id) => id !== leader);
    await cluster.faults.isolate([leader, one]);
    await cluster.faults.isolate([other]);
    const { offset } = await cluster.producer({ acks: 1 }).send('t', { value: '0' });
    await until('the broker on its side has it', () => partitionOf(cluster).leo[one] === offset + 1);
    assert.is(partitionOf(cluster).leo[other], 0);
    await cluster.faults.isolate([one]);
    await cluster.producer({ acks: 1 }).send('t', { value: '1' });
    await sleep(1_000);
    assert.is(partitionOf(cluster).leo[one], 1);
    await cluster.faults.reconnect();
    await until('both records are committed', () => partitionOf(cluster).hwm === 2);
    await assertReplicated(cluster, 2);
  }));

test('a broker that is isolated can be killed, and restarted after reconnect()', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    await cluster.producer().sendBatch('t', numbered(10));
    await cluster.faults.isolate([leader]);
    await cluster.faults.kill(leader);
    await assertRejected(cluster.faults.restart(leader), 'INVALID_ARGUMENT');
    await cluster.producer().sendBatch('t', numbered(10, 0, 10));
    await cluster.faults.reconnect();
    await cluster.faults.restart(leader);
    await allInSync(cluster);
    await assertReplicated(cluster, 20);
  }));

test('a broker that was isolated learns of all changes, also of restarts of another broker', () =>
  withCluster({ brokers: 5, durability: 'os' }, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(10));
    const { leader, replicas } = partitionOf(cluster);
    const [isolated, killed] = replicas.filter((id) => id !== leader);
    await cluster.faults.isolate([isolated]);
    for (let n = 1; n <= 3; n++) {
      await cluster.faults.kill(killed);
      await cluster.faults.restart(killed);
    }
    await producer.sendBatch('t', numbered(10, 0, 10));
    await cluster.faults.reconnect();
    await allInSync(cluster);
    // Either may lead now, and must reach the other.
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [killed, isolated] }]);
    await cluster.producer().sendBatch('t', numbered(10, 0, 20));
    await allInSync(cluster);
    await assertReplicated(cluster, 30);
  }));

test('isolate() rejects unknown brokers and an empty list', () =>
  withCluster({}, async (cluster) => {
    await assertRejected(cluster.faults.isolate([9]), 'INVALID_ARGUMENT', /9/);
    await assertRejected(cluster.faults.isolate([]), 'INVALID_ARGUMENT');
    await assertRejected(cluster.faults.isolate(2 as never), 'INVALID_ARGUMENT');
    await assertRejected(cluster.faults.isolate(['2'] as never), 'INVALID_ARGUMENT');
    await cluster.producer().sendBatch('t', numbered(10));
    await cluster.faults.reconnect();
    await assertReplicated(cluster, 10);
  }));

test('a cluster can close while some of its brokers are isolated', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    await cluster.faults.isolate([2, 3]);
  }));

test('records are committed while the metadata cannot change', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ acks: 'all' });
    await producer.send('t', { value: '0' });
    await cluster.faults.isolate([1, 2, 3]);
    const proposed = outcomeOf(cluster.admin.createTopic('u', { timeoutMs: 1_000 }));
    await producer.sendBatch('t', numbered(1_000, 0, 1));
    assert.is(partitionOf(cluster).hwm, 1_001);
    assert.is(((await proposed) as { code?: string }).code, 'NOT_CONTROLLER');
    await cluster.faults.reconnect();
    await assertReplicated(cluster, 1_001);
  }));

test.run();
