// The TCP client in a cluster that changes while the client is idle.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { coordinatorPartition } from '../../../src/engine/core/coordinator-partition.ts';
import type { Acl, Client, Cluster } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { assertReplicated, type Simulation, simulate, sleep, takes, until, withCluster } from './fixtures.ts';

/** Runs a scenario with a client that has only the first broker as its bootstrap address, and has used the topic 't'. */
function withClient(
  options: Parameters<typeof withCluster>[0],
  scenario: (client: Client, cluster: Cluster, simulation: Simulation) => Promise<void>,
): Promise<void> {
  return withCluster({ listen: true, ...options }, async (cluster, simulation) => {
    const client = await simulation.connectOverTcp(cluster.addresses.slice(0, 1));
    await client.producer().send('t', { value: 'old' });
    await sleep(2_000);
    await scenario(client, cluster, simulation);
  });
}

async function valuesIn(
  client: Client,
  options: { readonly waitMs?: number; readonly broker?: number } = {},
): Promise<string[]> {
  const { records } = await client.read('t', { partition: 0, offset: 0, ...options });
  return records.map(({ value }) => `${value}`);
}

test('a client reads what it has sent', () =>
  withClient({}, async (client) => assert.equal(await valuesIn(client), ['old'])));

function partitionsOf(cluster: Cluster) {
  return cluster.status().topics.find(({ name }) => name === 't')?.partitions ?? [];
}

async function addPartition(cluster: Cluster): Promise<void> {
  await cluster.admin.createPartitions('t', 2);
  // In the simulator, a request over TCP can overtake the message that tells a broker of the change.
  await sleep(1);
}

test('a change of the replication factor covers a partition and a broker that were added since', () =>
  withClient({ brokers: 1 }, async ({ admin }, cluster) => {
    await cluster.addBroker();
    await addPartition(cluster);
    await admin.reassign('t', { replicationFactor: 2 });
    assert.equal(
      partitionsOf(cluster).map(({ replicas }) => replicas.length),
      [2, 2],
    );
  }));

const CALLS_ON_PARTITIONS: Record<string, (admin: Client['admin']) => Promise<number[]>> = {
  resetOffsets: async (admin) =>
    (await admin.resetOffsets('g', { topics: ['t'], to: 'latest' })).map(({ partition }) => partition),
  describeGroup: async (admin) =>
    (await admin.describeGroup('g')).partitions.map(({ partition }) => partition),
  deleteRecords: async (admin) => Object.keys(await admin.deleteRecords('t', { 0: -1, 1: -1 })).map(Number),
};

for (const [name, call] of Object.entries(CALLS_ON_PARTITIONS))
  test(`${name} covers a partition that was added since`, () =>
    withClient({}, async ({ admin }, cluster) => {
      await cluster.admin.resetOffsets('g', { topics: ['t'], to: 'earliest' });
      await addPartition(cluster);
      assert.equal(await call(admin), [0, 1]);
    }));

test('electLeaders covers a partition that was added since', () =>
  withClient({}, async ({ admin }, cluster) => {
    await addPartition(cluster);
    const { replicas } = partitionsOf(cluster)[1];
    await cluster.admin.reassign([{ topic: 't', partition: 1, replicas: replicas.toReversed() }]);
    assert.equal(await admin.electLeaders({ topics: ['t'] }), [
      { topic: 't', partition: 1, leader: replicas[2] },
    ]);
  }));

test('deleteRecords deletes nothing if one of its partitions does not exist', () =>
  withClient({}, async (client) => {
    await assertRejected(client.admin.deleteRecords('t', { 0: -1, 1: -1 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    await sleep(1_000);
    assert.equal(await valuesIn(client), ['old']);
  }));

test('deleteRecords reports a wrong offset although another partition stays offline', () =>
  withClient({ brokers: 2 }, async ({ admin }, cluster) => {
    await cluster.admin.createTopic('u', { partitions: 2, replicationFactor: 1 });
    await cluster.admin.reassign([
      { topic: 'u', partition: 0, replicas: [2] },
      { topic: 'u', partition: 1, replicas: [1] },
    ]);
    await cluster.stopBroker(2);
    await assertRejected(
      admin.deleteRecords('u', { 0: 0, 1: 9 }, { timeoutMs: 2_000 }),
      'OFFSET_OUT_OF_RANGE',
    );
  }));

/** Gives the cluster the group 'g', and a new broker 2 as the only coordinator. */
async function addCoordinator(cluster: Cluster): Promise<void> {
  await cluster.admin.resetOffsets('g', { topics: ['t'], to: 'earliest' });
  await cluster.addBroker();
  await cluster.admin.reassign([{ topic: '__consumer_offsets', partition: 0, replicas: [2] }]);
  await until('the offsets have moved', async () => (await cluster.admin.listReassignments()).length === 0);
}

const ONE_COORDINATOR = { brokers: 1, config: { 'offsets.topic.num.partitions': 1 } } as const;

test('listGroups asks a broker that was added since', () =>
  withClient(ONE_COORDINATOR, async ({ admin }, cluster) => {
    await addCoordinator(cluster);
    await sleep(100);
    assert.equal(await admin.listGroups(), [{ group: 'g', state: 'empty' }]);
  }));

test('listGroups rejects while a coordinator is down', () =>
  withClient(ONE_COORDINATOR, async ({ admin }, cluster) => {
    await addCoordinator(cluster);
    await cluster.stopBroker(2);
    await takes(0, 31_000, assertRejected(admin.listGroups(), 'LEADER_NOT_AVAILABLE'));
  }));

test('a call that cannot learn the state of the cluster rejects within its timeout', () =>
  withClient({}, async ({ admin }, cluster) => {
    await cluster.close();
    const options = { timeoutMs: 2_000 };
    const calls = [
      admin.reassign('t', { replicationFactor: 2, ...options }),
      admin.deleteRecords('t', { 0: 0 }, options),
    ];
    for (const call of calls.map((each) => assertRejected(each, 'BROKER_FAILED')))
      await takes(0, 2_100, call);
  }));

test('a client reaches a broker that was down, when all the others are gone', () =>
  withClient({ brokers: 2 }, async ({ admin }, cluster) => {
    await cluster.stopBroker(2);
    await sleep(100);
    await admin.listTopics();
    await sleep(2_000);
    await cluster.startBroker(2);
    await cluster.stopBroker(1);
    assert.equal(await admin.listTopics(), ['t']);
  }));

for (const isListed of [true, false])
  test(`a client does not follow the address of a broker that ${isListed ? 'ran' : 'was down'} into another cluster`, () =>
    simulate(async (simulation) => {
      const start = async (port: number, brokers: number): Promise<Cluster> => {
        simulation.host.storage.clusterId += '-next';
        const cluster = await simulation.start({ brokers, durability: 'memory', listen: { port } });
        await cluster.admin.createTopic('t');
        return cluster;
      };
      const first = await start(9092, 2);
      const client = await simulation.connectOverTcp([first.addresses[0]]);
      await first.admin.reassign([{ topic: 't', partition: 0, replicas: [2] }]);
      const producer = client.producer({ idempotent: false, deliveryTimeoutMs: 2_000 });
      await producer.send('t', { value: 'first' });
      if (!isListed) await first.stopBroker(2);
      await sleep(100);
      await client.admin.listTopics();
      await first.close();

      const other = await start(9093, 1);
      await assertRejected(client.admin.listTopics(), 'BROKER_FAILED');
      await producer.send('t', { value: 'astray' }).catch(() => undefined);
      assert.is(partitionsOf(other)[0].hwm, 0);
      await other.close();

      // The bootstrap address is the user's choice, so it may lead to a new cluster.
      await start(9092, 2);
      assert.equal(await client.admin.listTopics(), ['t']);
      await producer.send('t', { value: 'new' }).catch(() => producer.send('t', { value: 'new' }));
      assert.equal(await valuesIn(client), ['new']);
    }));

type Change = (admin: Client['admin']) => Promise<unknown>;

const ACL: Acl = {
  resourceType: 'topic',
  resourceName: 't',
  patternType: 'literal',
  principal: 'User:a',
  host: '*',
  operation: 'read',
  permission: 'allow',
};
const retain =
  (ms: number): Change =>
  (admin) =>
    admin.alterTopicConfig('t', { set: { 'retention.ms': ms } });
const deleteTopic =
  (name: string): Change =>
  (admin) =>
    admin.deleteTopic(name);
/** Each has a change, another that undoes it, and how long the first may take. */
const RIVAL_CHANGES: Record<string, [Change, Change, number]> = {
  deleteTopic: [deleteTopic('t'), (admin) => admin.createTopic('t'), 1_000],
  createTopic: [(admin) => admin.createTopic('new'), deleteTopic('new'), 4_000],
  createPartitions: [(admin) => admin.createPartitions('t', 2), deleteTopic('t'), 4_000],
  alterTopicConfig: [retain(1e6), retain(2e6), 4_000],
  'alterTopicConfig of a topic that is then deleted': [retain(1e6), deleteTopic('t'), 1_000],
  createAcls: [(admin) => admin.createAcls([ACL]), (admin) => admin.deleteAcls(ACL), 4_000],
};

for (const [name, [change, undo, limitMs]] of Object.entries(RIVAL_CHANGES))
  test(`${name} succeeds although another administrator undoes it`, () =>
    withCluster(
      { listen: true, config: { 'super.users': 'User:ANONYMOUS' } },
      async (cluster, simulation) => {
        const strand = simulation.host.newClientThread('administrator');
        const { admin } = await simulation.connectOverTcp(cluster.addresses, strand);
        const { image } = cluster.coordinator;
        const done = takes(0, limitMs, change(admin));
        const unwatch = simulation.host.onPoll(() => {
          if (cluster.coordinator.image === image) return;
          unwatch();
          strand.stall(500);
        });
        await sleep(200);
        await undo(cluster.admin);
        await done;
      },
    ));

test('a client that has learned that a partition has no leader asks again soon', () =>
  withCluster({ listen: true, durability: 'os' }, async (cluster, simulation) => {
    await cluster.admin.createTopic('alone', { assignments: [[3]] });
    await cluster.stopBroker(3);
    const client = await simulation.connectOverTcp(cluster.addresses);
    // The first refresh would come at once otherwise.
    await cluster.stopBroker(2);
    await client.admin.listTopics();
    await sleep(1_000);
    const read = client.read('alone', { partition: 0, offset: 0 });
    await sleep(2_000);
    await cluster.startBroker(3);
    await takes(0, 3_000, read);
  }));

async function recreate(cluster: Cluster): Promise<void> {
  await cluster.admin.deleteTopic('t');
  await cluster.admin.createTopic('t');
  await cluster.producer().send('t', { value: 'new' });
  await assertReplicated(cluster, 1);
  await sleep(10);
}

for (const options of [{}, { waitMs: 5_000 }, { broker: 2 }])
  test(`the first read of a recreated topic works, with ${JSON.stringify(options)}`, () =>
    withClient({}, async (client, cluster) => {
      await recreate(cluster);
      assert.equal(await valuesIn(client, options), ['new']);
    }));

test('a read that waits at the end of a topic rejects when the topic is recreated', () =>
  withClient({}, async (client, cluster) => {
    const read = client.read('t', { partition: 0, offset: 1, waitMs: 10_000 });
    const rejected = assertRejected(read, 'UNKNOWN_TOPIC_OR_PARTITION');
    await sleep(100);
    await recreate(cluster);
    await rejected;
  }));

test('a queue that is deleted while a client opens it does not stall that client', async () => {
  for (let delayMs = 0; delayMs < 1; delayMs += 0.2)
    await withClient({}, async (client, cluster) => {
      await cluster.queue('q').send('first');
      const deleted = cluster.admin.deleteTopic('q');
      await sleep(delayMs);
      await takes(0, 5_000, client.queue('q').send('second'));
      await deleted;
    });
});

test('an admin call needs no response from a blocked main thread to learn of a cached topic', () =>
  withClient({ topicConfig: { 'max.message.bytes': 2_000_000 } }, async (client, cluster, simulation) => {
    await cluster.admin.resetOffsets('g', { topics: ['t'], to: 'earliest' });
    simulation.host.main?.stall(20_000);
    await takes(0, 100, client.admin.describeGroup('g'));
    // This lookup asks for the topic's configuration in vain.
    await client.session.metadata.find('t');
    await client.producer().send('t', { value: Buffer.alloc(1_500_000) });
  }));

const LATE_CHANGES: Record<string, (admin: Client['admin']) => Promise<unknown>> = {
  resetOffsets: (admin) => admin.resetOffsets('g', { topics: ['t'], to: 'latest' }),
  deleteOffsets: (admin) => admin.deleteOffsets('g', 't'),
  deleteGroup: (admin) => admin.deleteGroup('g'),
  deleteTopic: (admin) => admin.deleteTopic('t', { timeoutMs: 500 }),
  deleteRecords: (admin) => admin.deleteRecords('t', { 0: 1 }, { timeoutMs: 500 }),
};

for (const [name, change] of Object.entries(LATE_CHANGES))
  test(`${name}() does not begin its change after it has timed out`, () =>
    withClient({ brokers: 1 }, async (_, cluster, simulation) => {
      await cluster.admin.resetOffsets('g', { topics: ['t'], to: 'earliest' });
      const { admin } = await simulation.connectOverTcp(cluster.addresses, undefined, 1_000);
      simulation.threadOf(1).strand.stall(4_000);
      await assertRejected(change(admin), 'REQUEST_TIMED_OUT');
      await sleep(5_000);
      assert.equal((await cluster.admin.describeGroup('g')).partitions, [
        { topic: 't', partition: 0, offset: 0, lag: 1 },
      ]);
    }));

test('a coordinator that is down does not hold up the calls for other groups', () =>
  withClient({ brokers: 2, config: { 'offsets.topic.num.partitions': 2 } }, async ({ admin }, cluster) => {
    await cluster.admin.resetOffsets('g', { topics: ['t'], to: 'earliest' });
    const own = coordinatorPartition('g', 2);
    const topic = '__consumer_offsets';
    await cluster.admin.reassign([
      { topic, partition: own, replicas: [1] },
      { topic, partition: 1 - own, replicas: [2] },
    ]);
    await cluster.admin.deleteGroup('g');
    await cluster.stopBroker(2);
    await sleep(100);
    for (const each of [admin, cluster.admin]) {
      await takes(0, 100, assertRejected(each.describeGroup('g'), 'GROUP_ID_NOT_FOUND'));
      assert.equal(await each.listAvailableGroups(), []);
    }
  }));

test('the only broker that a client knows is removed through one that was added since', () =>
  withCluster({ listen: true, brokers: 1 }, async (cluster, simulation) => {
    const { admin } = await simulation.connectOverTcp(cluster.addresses);
    await cluster.addBroker();
    await cluster.admin.deleteTopic('t');
    assert.ok((await admin.alterBroker({ action: 'remove', id: 1 })).isDone);
  }));

test('a read by time works at a follower, also one that lags', () =>
  withClient({}, async (client, cluster) => {
    const producer = cluster.producer({ acks: 1, idempotent: false });
    const timestamp = (await client.read('t', { partition: 0, offset: 0 })).records[0].timestamp + 1;
    await cluster.producer().send('t', { value: 'new', timestamp });
    await sleep(500);
    const { leader, replicas } = partitionsOf(cluster)[0];
    const broker = replicas.find((id) => id !== leader) as number;
    const assertSameRead = async (from: number, values: readonly string[]): Promise<void> => {
      const options = { partition: 0, timestamp: from, broker };
      const result = await client.read('t', options);
      assert.equal(
        result.records.map(({ value }) => `${value}`),
        values,
      );
      assert.equal(result.nextOffset, (await cluster.read('t', options)).nextOffset);
    };
    await assertSameRead(timestamp, ['new']);
    await assertSameRead(timestamp + 1, []);

    await cluster.faults.isolate([broker]);
    await until('the follower has left the ISR', () => !partitionsOf(cluster)[0].isr.includes(broker));
    for (const later of [1, 2]) await producer.send('t', { value: 'missed', timestamp: timestamp + later });
    await assertSameRead(timestamp + 2, []);
  }));

test('a deleteRecords that is retried does not delete the records of a recreated topic', () =>
  withCluster({ durability: 'os', brokers: 4, listen: true }, async (cluster, simulation) => {
    const strand = simulation.host.newClientThread('administrator');
    const client = await simulation.connectOverTcp(cluster.addresses, strand);
    await cluster.admin.createTopic('u', { assignments: [[4]] });
    await cluster.stopBroker(4);
    const rejected = assertRejected(client.admin.deleteRecords('u', { 0: -1 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    await sleep(1_000);
    // No retry sees the moment in which the topic is missing.
    strand.stall(500);
    await cluster.admin.deleteTopic('u');
    await cluster.admin.createTopic('u');
    await cluster.producer().send('u', { value: 'new' });
    await rejected;
    assert.is((await cluster.read('u', { partition: 0, offset: 0 })).records.length, 1);
  }));

test('a read by time from a broker that is down fails at once, also without a leader', () =>
  withClient({ durability: 'os' }, async (client, cluster) => {
    await cluster.admin.createTopic('u', { assignments: [[3]] });
    await cluster.stopBroker(3);
    await sleep(1_000);
    const read = client.read('u', { partition: 0, timestamp: 0, broker: 3 });
    await takes(0, 100, assertRejected(read, 'BROKER_FAILED'));
  }));

test.run();
