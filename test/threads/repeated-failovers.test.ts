// Several failures in a row. After each one the new leader has every acknowledged record.
// time limit: 180 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/index.ts';
import { numbered, partitionOf, text, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { allInSync, assertReplicated, sleep, until, withCluster } from './fixtures.ts';
import { Load } from './load.ts';

function followersOf(cluster: Cluster): number[] {
  const { leader, replicas } = partitionOf(cluster);
  return replicas.filter((id) => id !== leader);
}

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
    const load = new Load(cluster);
    for (let n = 0; n < 2; n++) {
      await load.more();
      const { leader } = partitionOf(cluster);
      const [follower, other] = followersOf(cluster);
      // It returns with the HWM of its last checkpoint, far below the end of its log.
      await cluster.faults.restart(follower);
      await allInSync(cluster);
      await load.more(20);
      await Promise.all([cluster.faults.kill(leader), cluster.faults.kill(other)]);
      // One of three voters is left: the election needs a second one.
      await cluster.faults.restart(other);
      await until('another broker leads', () => ![-1, leader].includes(partitionOf(cluster).leader));
      await load.more(20);
      await cluster.faults.restart(leader);
      await allInSync(cluster);
    }
    await load.end();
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
    await sleep(300);
    assert.equal(
      cluster.metrics().map(({ counters }) => counters.catchUps),
      catchUps,
    );
    await cluster.producer().sendBatch('t', numbered(10, 0, 10));
    await assertReplicated(cluster, 20);
  }));

test('after two failovers in quick succession all logs are equal, also for unacknowledged records', () =>
  withCluster({ durability: 'os', brokers: 5, replicationFactor: 5 }, async (cluster) => {
    const load = new Load(cluster, { senders: 2 });
    // With acks=1 some records are in the leader's log alone when it dies.
    const unreplicated = new Load(cluster, { senders: 2, acks: 1 });
    for (let n = 0; n < 2; n++) {
      await load.more();
      const { leader, isr } = partitionOf(cluster);
      const next = isr.find((id) => id !== leader) as number;
      await Promise.all([cluster.faults.kill(leader), cluster.faults.kill(next)]);
      await load.more(20);
      await Promise.all([cluster.faults.restart(leader), cluster.faults.restart(next)]);
      await allInSync(cluster);
    }
    await Promise.all([load.end(), unreplicated.end()]);
    await load.assertKept();
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test('a replica with a wiped disk is in sync only when it has all records again', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(1_000, 200));
    for (let n = 0; n < 2; n++) {
      const [emptied] = followersOf(cluster);
      await cluster.faults.disk(emptied, 'wiped');
      const { isr, leo, hwm } = partitionOf(cluster);
      assert.ok(!isr.includes(emptied) || leo[emptied] >= hwm);
      await allInSync(cluster);
      // Its vote went with its disk, and it gets a new one.
      await until('there are three voters', () => cluster.status().quorum.voters.length === 3);
      // It becomes the only replica left, and has all records.
      const { leader } = partitionOf(cluster);
      const other = followersOf(cluster).find((id) => id !== emptied) as number;
      await cluster.faults.kill(other);
      await cluster.faults.restart(other);
      await allInSync(cluster);
      await cluster.faults.kill(leader);
      assert.is((await valuesOf(cluster)).length, 1_000);
      await cluster.faults.restart(leader);
      await allInSync(cluster);
    }
    await assertReplicated(cluster, 1_000);
  }));

test('the last in-sync replica is lost with its disk: an eligible one leads, with all acknowledged records', () =>
  withCluster(
    { durability: 'os', deliveryTimeoutMs: 3_000, topicConfig: { 'min.insync.replicas': 2 } },
    async (cluster) => {
      const load = new Load(cluster);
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
        await cluster.faults.disk(id, 'sound');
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

/** Writes until the broker has left the ISR: a failing disk shows only when it is written to. */
async function outOfSync(cluster: Cluster, broker: number): Promise<void> {
  const producer = cluster.producer({ acks: 1 });
  await until(`broker ${broker} is out of the ISR`, async () => {
    await producer.send('t', { value: 'v' }).catch(() => undefined);
    return !partitionOf(cluster).isr.includes(broker);
  });
}

test('readers never see the HWM go back, nor records above it, while leaders die and return', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const load = new Load(cluster);
    await load.more();
    const seen: (string | null)[] = [];
    let isOver = false;
    let hwmSeen = 0;
    const reader = (async () => {
      while (!isOver || seen.length < partitionOf(cluster).hwm) {
        try {
          const { records, nextOffset, hwm } = await cluster.read('t', { partition: 0, offset: seen.length });
          for (const { offset, value } of records) seen[offset] = text(value);
          assert.ok(nextOffset <= hwm, `read up to ${nextOffset}, above the HWM of ${hwm}`);
          hwmSeen = Math.max(hwmSeen, hwm);
        } catch (error) {
          assert.is((error as { retriable: boolean }).retriable, true, (error as Error).message);
        }
        await sleep(1);
      }
    })();
    for (let n = 0; n < 3; n++) {
      const { leader } = partitionOf(cluster);
      await cluster.faults.kill(leader);
      await load.more();
      await cluster.faults.restart(leader);
      await allInSync(cluster);
      await load.more();
    }
    await load.end();
    isOver = true;
    await reader;
    assert.ok(partitionOf(cluster).hwm >= hwmSeen);
    // No record that was read has changed or gone.
    assert.equal(seen, await valuesOf(cluster));
    await load.assertKept();
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test.run();
