// The voters of the metadata quorum: they die, return, and are too few.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { defaultRaftOptions } from '../../../src/engine/core/raft/options.ts';
import { type Cluster, TidemarkError } from '../../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import {
  allInSync,
  assertReplicated,
  connect,
  type Simulation,
  simulate,
  sleep,
  takes,
  until,
  withCluster,
} from './fixtures.ts';

function topicNames(cluster: Cluster): string[] {
  return cluster.status().topics.map(({ name }) => name);
}

function leaderOf(cluster: Cluster): number {
  const { leaderId } = cluster.status().quorum;
  if (leaderId === undefined) throw new Error('no voter leads');
  return leaderId;
}

function quorumOf(cluster: Cluster): unknown {
  const { leaderId, term, voters } = cluster.status().quorum;
  return { leaderId, term, voters };
}

for (const durability of ['os', 'memory', 'fsync'] as const) {
  test(`${durability}: when the quorum's leader dies another voter leads, and the metadata can change`, () =>
    withCluster({ durability }, async (cluster) => {
      const { leaderId, term } = cluster.status().quorum;
      const killed = cluster.faults.kill(leaderId as number);
      const elected = until('another voter leads', () => {
        const { quorum } = cluster.status();
        return quorum.leaderId !== undefined && quorum.leaderId !== leaderId;
      });
      // The voters are told of the death, and do not wait for their election timeout.
      await takes(0, 100, elected);
      await killed;
      await cluster.admin.createTopic('u', { replicationFactor: 2 });
      assert.ok(cluster.status().quorum.term > term);
      await cluster.producer().send('u', { value: 'v' });
      // It is a voter again after its restart.
      await cluster.faults.restart(leaderId as number);
      assert.equal(cluster.status().quorum.voters, [1, 2, 3]);
      await cluster.admin.createTopic('w', { replicationFactor: 3 });
    }));
}

test('when the leading voter is isolated, another one leads after the election timeout', () =>
  withCluster({}, async (cluster) => {
    const { electionTimeoutMs, heartbeatMs } = defaultRaftOptions;
    const first = leaderOf(cluster);
    await cluster.faults.isolate([first]);
    const elected = until('another voter leads', () => (cluster.status().quorum.leaderId ?? first) !== first);
    await takes(electionTimeoutMs - heartbeatMs, 2 * electionTimeoutMs, elected);
  }));

test('changes succeed while another voter takes over from the one of a dead broker', () =>
  withCluster({ durability: 'fsync' }, async (cluster) => {
    const dead = leaderOf(cluster);
    let retentionMs = 1_000_000;
    // Its voter leads for a moment longer than the broker lives.
    const change = async (): Promise<void> => {
      while ((cluster.status().quorum.leaderId ?? dead) === dead)
        await cluster.admin.alterTopicConfig('t', { set: { 'retention.ms': retentionMs++ } });
    };
    // Changes run one at a time. With two callers, the next one is always waiting.
    await Promise.all([cluster.faults.kill(dead), change(), change()]);
  }));

test('with two of three voters dead changes time out but records flow, until one voter returns', () =>
  withCluster({ durability: 'os', partitions: 3 }, async (cluster) => {
    const first = leaderOf(cluster);
    const [second, last] = [1, 2, 3].filter((id) => id !== first);
    await cluster.faults.kill(first);
    await cluster.faults.kill(second);
    const partition = [0, 1, 2].find((each) => partitionOf(cluster, each).leader === last) as number;
    const { admin } = cluster;
    const timeoutMs = 700;
    const outcomes = await Promise.all(
      [
        admin.createTopic('u', { replicationFactor: 1, timeoutMs }),
        admin.createTopic('v', { replicationFactor: 1, timeoutMs }),
        admin.deleteTopic('t', { timeoutMs }),
        admin.createPartitions('t', 4, { timeoutMs }),
        admin.alterTopicConfig('t', { set: { 'retention.ms': 1_000_000 }, timeoutMs }),
      ].map((change) => takes(timeoutMs - 100, timeoutMs + 1, outcomeOf(change))),
    );
    for (const outcome of outcomes) {
      assert.ok(outcome instanceof TidemarkError && outcome.retriable, `${outcome}`);
      assert.ok(['NOT_CONTROLLER', 'REQUEST_TIMED_OUT'].includes((outcome as TidemarkError).code));
    }
    assert.equal(topicNames(cluster), ['t']);
    assert.is(cluster.status().topics[0].partitions.length, 3);
    // The other partitions have no leader, and none can be elected.
    const impatient = cluster.producer({ acks: 1, deliveryTimeoutMs: 3_000 });
    const sent = numbered(30).map(({ value }) => impatient.send('t', { key: value as string, value }));
    const places = await Promise.all(sent.map((each) => each.catch(() => undefined)));
    const here = places.filter((place) => place?.partition === partition);
    assert.ok(here.length > 0, 'the remaining leader accepted no record');
    await cluster.faults.restart(second);
    await admin.createTopic('x', { replicationFactor: 2 });
    await cluster.producer().send('x', { value: 'v' });
    // A change that timed out took place completely or not at all.
    const others = topicNames(cluster).filter((name) => !['t', 'x'].includes(name));
    for (const name of ['u', 'v']) {
      if (others.includes(name)) await cluster.producer().send(name, { value: 'v' });
      else await admin.createTopic(name, { replicationFactor: 1 });
    }
    await until('the records are committed', () => partitionOf(cluster, partition).hwm >= here.length);
    const { records } = await cluster.read('t', { partition, offset: 0 });
    assert.is(records.length, here.length);
  }));

test('a change that is under way when the quorum is lost is completed when a voter returns', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const first = leaderOf(cluster);
    const others = [1, 2, 3].filter((id) => id !== first);
    // The leader accepts the change before it learns of the deaths, and no voter is left to confirm it.
    const killed = others.map((id) => cluster.faults.kill(id));
    const outcome = await outcomeOf(cluster.admin.createTopic('u', { replicationFactor: 1, timeoutMs: 500 }));
    await Promise.all(killed);
    await cluster.faults.restart(others[0]);
    if (outcome instanceof Error) {
      const again = await outcomeOf(cluster.admin.createTopic('u', { replicationFactor: 1 }));
      if (again instanceof Error) assert.is((again as TidemarkError).code, 'TOPIC_ALREADY_EXISTS');
    }
    assert.ok(topicNames(cluster).includes('u'));
    await cluster.producer().send('u', { value: 'v' });
  }));

async function killAll(cluster: Cluster): Promise<void> {
  for (const id of [1, 2, 3]) await cluster.faults.kill(id);
}

for (const durability of ['os', 'fsync'] as const)
  test(`${durability}: after the death of all voters the brokers restart one by one with all records`, () =>
    withCluster({ durability, partitions: 3 }, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(30));
      const total = [0, 1, 2].reduce((sum, each) => sum + partitionOf(cluster, each).hwm, 0);
      await killAll(cluster);
      for (const id of [2, 3, 1]) await cluster.faults.restart(id);
      await allInSync(cluster);
      await assertReplicated(cluster, total);
      await cluster.admin.createTopic('u', { replicationFactor: 3 });
      await cluster.producer().send('u', { value: 'v' });
    }));

test('a broker that waits for a quorum can be killed, stopped and restarted', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    await killAll(cluster);
    await cluster.startBroker(1);
    assert.is(stateOf(cluster, 1), 'starting');
    await cluster.faults.restart(1);
    assert.is(stateOf(cluster, 1), 'starting');
    await cluster.faults.kill(1);
    assert.is(stateOf(cluster, 1), 'failed');
    await cluster.startBroker(1);
    await cluster.stopBroker(1);
    assert.is(stateOf(cluster, 1), 'closed');
    await assertRejected(cluster.addBroker(), 'NOT_CONTROLLER');
    for (const id of [1, 2, 3]) await cluster.startBroker(id);
    await allInSync(cluster);
    await cluster.producer().send('t', { value: 'v' });
    await assertReplicated(cluster, 2);
  }));

test('a cluster can close while a broker waits for a quorum, and loses no record', () =>
  withCluster({ durability: 'os' }, async (cluster, simulation) => {
    await cluster.producer().sendBatch('t', numbered(10));
    await killAll(cluster);
    await cluster.startBroker(1);
    await cluster.close();
    await assertReplicated(await simulation.start({ brokers: 3, durability: 'os' }), 10);
  }));

test('a main thread that is blocked for longer than a session stops no records, and causes no election', () =>
  withCluster({ partitions: 3 }, async (cluster, { host }) => {
    const client = await connect(cluster.handle);
    const producer = client.producer();
    await producer.send('t', { value: 'v' });
    const quorum = quorumOf(cluster);
    host.main?.stall(5_000);
    for (let n = 0; n < 12; n++) {
      const place = await takes(0, 1, producer.send('t', { partition: n % 3, value: 'v' }));
      assert.is((await takes(0, 1, client.read('t', place))).records.length, 1);
      await sleep(400);
    }
    await sleep(5_000);
    for (const broker of [1, 2, 3]) assert.is(stateOf(cluster, broker), 'running');
    for (const { epoch, isr } of cluster.status().topics[0].partitions)
      assert.equal([epoch, isr.length], [0, 3]);
    await cluster.admin.createTopic('u', { replicationFactor: 3 });
    assert.equal(quorumOf(cluster), quorum);
  }));

test('with one controller the other brokers have no vote, and the metadata can change without them', () =>
  withCluster({ controllers: 1, durability: 'os' }, async (cluster) => {
    const { voters, leaderId } = cluster.status().quorum;
    assert.equal(voters, [leaderId]);
    for (const id of [1, 2, 3].filter((each) => each !== leaderId)) await cluster.faults.kill(id);
    await cluster.admin.createTopic('u', { replicationFactor: 1 });
    await cluster.producer().send('u', { value: 'v' });
    assert.equal(cluster.status().quorum.voters, [leaderId]);
  }));

test('without a quorum the ISR cannot shrink, so a leader alone does not acknowledge acks=all', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const { leader, replicas } = partitionOf(cluster);
    const others = replicas.filter((id) => id !== leader);
    // Two of three voters die, so no metadata entry can remove them from the ISR.
    await Promise.all(others.map((id) => cluster.faults.kill(id)));
    let isAcknowledged = false;
    const sent = cluster
      .producer()
      .send('t', { value: '10' })
      .then(
        () => {
          isAcknowledged = true;
        },
        () => {},
      );
    await sleep(20_000);
    assert.is(isAcknowledged, false);
    assert.is(partitionOf(cluster).hwm, 10);
    for (const id of others) await cluster.faults.restart(id);
    await allInSync(cluster);
    await sent;
    await until('the record is committed', () => partitionOf(cluster).hwm >= 11);
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test('the voter of a dead broker gives up its leadership after a second, although another broker is blocked', () =>
  withCluster({}, async (cluster, simulation) => {
    const leader = leaderOf(cluster);
    simulation.threadOf((leader % 3) + 1).strand.stall(1_500);
    await simulation.threadOf(leader).terminate();
    const replaced = until(
      'another voter leads',
      () => (cluster.status().quorum.leaderId ?? leader) !== leader,
    );
    await takes(1_000, 1_100, replaced);
  }));

test('a creation that timed out completes once it is committed, but one that waited behind it never begins', () =>
  withCluster({}, async (cluster) => {
    await cluster.faults.isolate([1, 2, 3].filter((id) => id !== leaderOf(cluster)));
    const create = (name: string, timeoutMs: number) =>
      cluster.admin.createTopic(name, { replicationFactor: 1, timeoutMs });
    await Promise.all([
      assertRejected(create('u', 100), 'REQUEST_TIMED_OUT'),
      assertRejected(create('v', 50), 'NOT_CONTROLLER'),
    ]);
    await cluster.faults.reconnect();
    await create('w', 30_000);
    assert.equal(topicNames(cluster), ['t', 'u', 'w']);
  }));

test('another thread learns that the quorum is missing, however long it waits', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const { admin } = await connect(cluster.handle);
    await cluster.faults.kill(2);
    await cluster.faults.kill(3);
    await sleep(5_000);
    for (const timeoutMs of [30_000, 45_000])
      await assertRejected(
        admin.alterTopicConfig('t', { set: { 'retention.ms': 1 }, timeoutMs }),
        'NOT_CONTROLLER',
      );
  }));

test('voters that a disk fault has stopped return by themselves, while their brokers keep running', () =>
  simulate(async (simulation) => {
    const cluster = await simulation.start({ brokers: 3, durability: 'os' });
    const { storage } = simulation.host;
    for (const id of [1, 2, 3]) storage.fail(id, { kind: 'any', nth: 1, code: 'ENOSPC', always: true });
    const creating = outcomeOf(cluster.admin.createTopic('during'));
    await until('the quorum has no leader', () => cluster.status().quorum.leaderId === undefined);
    await sleep(2_500);
    for (const id of [1, 2, 3]) storage.heal(id);
    await creating;
    await until('the quorum has a leader', () => cluster.status().quorum.leaderId !== undefined);
    await cluster.admin.createTopic('t');
    await cluster.producer().sendBatch('t', numbered(10));
    await assertReplicated(cluster, 10);
  }));

test('the voters elect a leader soon after their slow disks have recovered', async () => {
  const scenario = async (simulation: Simulation): Promise<void> => {
    const { host } = simulation;
    const cluster = await simulation.start({ brokers: 3, logger: SILENT, restartBrokers: false });
    await sleep(1_000);
    host.storage.slowDownVoters(10_000);
    const created = outcomeOf(cluster.admin.createTopic('u'));
    await sleep(6_000);
    const killed = cluster.faults.kill(cluster.status().quorum.leaderId ?? 1);
    await sleep(6_000);
    host.storage.slowDownVoters(1);
    await sleep(host.storage.busyUntilMs - host.nowMs);
    await until('a voter leads', () => cluster.status().quorum.leaderId !== undefined, 3_500);
    await Promise.all([created, killed]);
  };
  // In about half of the seeds, the first election fails while the disks are slow.
  for (const seed of [1, 2, 3, 4, 5]) await simulate(scenario, { seed });
});

test.run();
