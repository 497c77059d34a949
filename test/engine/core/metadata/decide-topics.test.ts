import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_PARTITIONS } from '../../../../src/engine/common/limits.ts';
import type { Command, CreateTopic } from '../../../../src/engine/core/metadata/commands.ts';
import { TestCluster } from './fixtures.ts';

function creation(part: object = {}): CreateTopic {
  return { type: 'create-topic', name: 't', ...part };
}

test('a topic has one partition and three replicas by default', () => {
  const cluster = new TestCluster(5);
  const result = cluster.run(creation());
  assert.equal(result.assignments, [[1, 2, 3]]);
  const { partitions, ...topic } = cluster.image.topic('t') ?? {};
  assert.equal(topic, { name: 't', topicId: result.topicId, config: {} });
  assert.equal(partitions, [0]);
  assert.equal(cluster.partition(), {
    id: 0,
    topic: 't',
    topicId: result.topicId,
    partition: 0,
    replicas: [1, 2, 3],
    isr: [1, 2, 3],
    leader: 1,
    epoch: 0,
    partitionEpoch: 0,
    adding: [],
    removing: [],
    eligible: [],
    throttle: null,
    missing: 0,
    lostDirectory: null,
    isNew: true,
  });
  assert.is(cluster.image.fields.namesById.get(result.topicId), 't');
});

test('a topic on a single broker has one replica by default', () => {
  const cluster = new TestCluster(1);
  cluster.run(creation());
  assert.equal(cluster.partition().replicas, [1]);
});

test('a topic has the replicas that brokers can take now, and notes the others', () => {
  const cluster = new TestCluster(4);
  cluster.fence(2);
  cluster.fence(3);
  cluster.run(creation());
  assert.equal([cluster.partition().replicas, cluster.partition().missing], [[1, 4], 1]);
  cluster.run({ type: 'create-partitions', topic: 't', count: 2 });
  assert.is(cluster.partition('t', 1).missing, 1);
  cluster.run(creation({ name: 'few', maxReplicas: 2 }));
  assert.is(cluster.partition('few').missing, 0);
  cluster.run(creation({ name: 'many', replicationFactor: 4 }));
  assert.equal([cluster.partition('many').replicas.length, cluster.partition('many').missing], [2, 2]);
  cluster.rejects(creation({ name: 'u', minReplicas: 3 }), 'INVALID_REPLICATION_FACTOR', /2 are running/);
  cluster.fence(1);
  cluster.run({ type: 'create-partitions', topic: 't', count: 3 });
  assert.equal([cluster.partition('t', 2).replicas, cluster.partition('t', 2).missing], [[4], 2]);
  cluster.run({ type: 'reassign', targets: [{ topic: 't', partition: 0, replicas: [1] }] });
  assert.is(cluster.partition().missing, 0, 'who chooses the replicas gets no others');
});

test('leaders are assigned round robin, from one topic to the next', () => {
  const cluster = new TestCluster(3);
  for (const name of ['a', 'b', 'c']) cluster.run(creation({ name, partitions: 2, replicationFactor: 1 }));
  const leaders = cluster.image.partitions().map(({ leader }) => leader);
  assert.equal(leaders, [1, 2, 3, 1, 2, 3]);
});

test('replicas go to different racks', () => {
  const cluster = new TestCluster(['a', 'a', 'b', 'b']);
  cluster.run(creation({ partitions: 8, replicationFactor: 2 }));
  const rack = (id: number) => cluster.image.broker(id)?.rack;
  for (const { replicas } of cluster.image.partitions()) {
    assert.equal(new Set(replicas.map(rack)), new Set(['a', 'b']), replicas.join());
  }
});

test('brokers that are fenced, shutting down or dead get no replicas', () => {
  const cluster = new TestCluster(5);
  cluster.fence(1);
  cluster.run({ type: 'shut-down-broker', broker: 2, epoch: cluster.epochOf(2) });
  cluster.world.dead.add(3);
  cluster.run(creation({ partitions: 4, replicationFactor: 2 }));
  const used = new Set(cluster.image.partitions().flatMap(({ replicas }) => replicas));
  assert.equal(used, new Set([4, 5]));
});

test('a broker that is being drained keeps its replicas and gets no new ones', () => {
  const cluster = new TestCluster(3);
  cluster.run(creation({ replicationFactor: 2 }));
  const { replicas } = cluster.partition();
  cluster.world.emptied.add(replicas[1]);
  cluster.run({ type: 'create-partitions', topic: 't', count: 4 });
  const added = cluster.image.partitions().filter(({ partition }) => partition > 0);
  for (const partition of added) assert.not.ok(partition.replicas.includes(replicas[1]));
  cluster.fence(replicas[0]);
  assert.equal(cluster.partitionState(), [replicas[1], [replicas[1]]]);
  cluster.unfence(replicas[0]);
  cluster.rejects(creation({ name: 'u', replicationFactor: 3 }), 'INVALID_REPLICATION_FACTOR');
});

test('a replication factor above the number of brokers is rejected', () => {
  const cluster = new TestCluster(3);
  const code = 'INVALID_REPLICATION_FACTOR';
  cluster.rejects(creation({ replicationFactor: 4 }), code, /needs as many brokers; the cluster has 3/);
  for (const replicationFactor of [0, -1, 1.5, Number.NaN, '2']) {
    cluster.rejects(creation({ replicationFactor }), code, /whole number of at least 1/);
  }
});

test('an invalid number of partitions is rejected', () => {
  const cluster = new TestCluster(1);
  for (const partitions of [0, -1, 1.5, Number.NaN, 10_001, '2', 1e12]) {
    cluster.rejects(creation({ partitions }), 'INVALID_PARTITIONS', /1 to 10000 partitions/);
  }
});

test('the name of the metadata log is reserved', () => {
  const cluster = new TestCluster(1);
  for (const name of ['__cluster_metadata', '__Cluster_Metadata'])
    cluster.rejects(creation({ name }), 'INVALID_TOPIC_EXCEPTION', /reserved/);
  for (const name of ['__cluster_metadata-0', '__cluster_metadata_']) cluster.run(creation({ name }));
});

test('a name that differs only in case is refused for as long as the other topic exists', () => {
  const cluster = new TestCluster(1);
  cluster.run(creation({ name: 'Orders' }));
  for (const name of ['orders', 'ORDERS', '__Consumer_Offsets', '__TRANSACTION_STATE'])
    cluster.rejects(creation({ name }), 'INVALID_TOPIC_EXCEPTION', /only in case/);
  cluster.run({ type: 'delete-topic', name: 'Orders' });
  cluster.run(creation({ name: 'orders' }));
  cluster.rejects(creation({ name: 'Orders' }), 'INVALID_TOPIC_EXCEPTION', /'orders'/);
});

test('an existing or invalid topic name is rejected', () => {
  const cluster = new TestCluster(1);
  cluster.run(creation());
  cluster.rejects(creation(), 'TOPIC_ALREADY_EXISTS', /^Topic 't' exists already\./);
  for (const name of ['', '.', '..', 'a b', 'ä', 'a/b', 'x'.repeat(250), undefined, 7, 't\n']) {
    cluster.rejects(creation({ name }), 'INVALID_TOPIC_EXCEPTION', /name must have 1 to 249/);
  }
  cluster.run(creation({ name: 'x'.repeat(249) }));
});

test('the validated configuration is stored, with only the given properties', () => {
  const cluster = new TestCluster(1);
  const config = { 'segment.bytes': '1048576', 'cleanup.policy': ['delete', 'compact'] };
  cluster.run(creation({ config: { ...config, 'retention.ms': undefined } }));
  assert.equal(cluster.image.topic('t')?.config, {
    'cleanup.policy': 'delete,compact',
    'segment.bytes': 1_048_576,
  });
});

test('an invalid configuration is rejected', () => {
  const cluster = new TestCluster(1);
  const wrong = [{ 'retention.mss': 1 }, { 'segment.bytes': 1 }, 'text', null, { 'retention.ms': null }];
  for (const config of wrong) cluster.rejects(creation({ config }), 'INVALID_CONFIG');
  const lag = { 'min.compaction.lag.ms': 5 };
  cluster.run({ type: 'alter-broker-config', broker: -1, set: { 'max.compaction.lag.ms': 3 } });
  cluster.rejects(creation({ config: lag }), 'INVALID_CONFIG', /must not be above/);
});

test('replicas can be assigned explicitly, and the running ones are in sync', () => {
  const cluster = new TestCluster(3);
  cluster.fence(3);
  cluster.run(
    creation({
      assignments: [
        [3, 1],
        [2, 1],
      ],
    }),
  );
  assert.equal(cluster.partitionState('t', 0), [1, [1]]);
  assert.equal(cluster.partitionState('t', 1), [2, [2, 1]]);
  assert.equal(cluster.partition('t', 0).replicas, [3, 1]);
});

test('invalid assignments are rejected', () => {
  const cluster = new TestCluster(3);
  cluster.fence(3);
  const wrong: [unknown, RegExp][] = [
    [[[]], /is empty/],
    [[[1, 1]], /names a broker twice/],
    [[[1, 9]], /names broker 9, which is not registered/],
    [[['1']], /names broker '1'/],
    [[[1, 2], [1]], /all need the same number/],
    [[[3]], /None of the brokers of partition 0 is running/],
    [[1], /must be a list of brokers/],
    [5, /must be a list of brokers/],
  ];
  for (const [assignments, message] of wrong) {
    cluster.rejects(creation({ assignments }), 'INVALID_REPLICA_ASSIGNMENT', message);
  }
  cluster.rejects(creation({ assignments: [] }), 'INVALID_PARTITIONS');
  cluster.rejects(
    creation({ assignments: [[1]], partitions: 1 }),
    'INVALID_ARGUMENT',
    /leave out partitions/,
  );
  cluster.rejects(creation({ assignments: [[1]], replicationFactor: 1 }), 'INVALID_ARGUMENT');
});

test('validateOnly changes nothing, and rejects what would be rejected', () => {
  const cluster = new TestCluster(2);
  assert.equal(cluster.recordsOf(creation({ validateOnly: true })), []);
  assert.equal(cluster.run(creation({ validateOnly: true, partitions: 2 })).assignments.length, 2);
  cluster.rejects(creation({ validateOnly: true, replicationFactor: 3 }), 'INVALID_REPLICATION_FACTOR');
  cluster.run(creation());
  const more: Command = { type: 'create-partitions', topic: 't', count: 3, validateOnly: true };
  assert.equal(cluster.recordsOf(more), []);
});

test('deleting a topic deletes its partitions, and their ids are not reused', () => {
  const cluster = new TestCluster(2);
  const { topicId } = cluster.run(creation({ partitions: 3 }));
  const result = cluster.run({ type: 'delete-topic', name: 't' });
  assert.equal(result, { topicId, partitions: [0, 1, 2] });
  const { image } = cluster;
  assert.is(image.topic('t'), undefined);
  assert.is(image.fields.namesById.get(topicId), undefined);
  assert.is(image.partition(0), undefined);
  assert.equal(image.partitionsOn(1), []);
  cluster.rejects({ type: 'delete-topic', name: 't' }, 'UNKNOWN_TOPIC_OR_PARTITION', /no topic 't'/);
  const again = cluster.run(creation());
  assert.is.not(again.topicId, topicId);
  assert.is(cluster.partition().id, 3);
});

test('added partitions get the same number of replicas as the existing ones', () => {
  const cluster = new TestCluster(3);
  cluster.run(creation({ partitions: 2, replicationFactor: 2 }));
  cluster.run(creation({ name: 'other' }));
  const { assignments } = cluster.run({ type: 'create-partitions', topic: 't', count: 4 });
  assert.equal(
    assignments.map(({ length }) => length),
    [2, 2],
  );
  assert.equal(cluster.image.topic('t')?.partitions, [0, 1, 3, 4]);
  assert.is(cluster.partition('t', 3).partition, 3);
  cluster.run({ type: 'create-partitions', topic: 't', count: 5, assignments: [[3, 1]] });
  assert.equal(cluster.partitionState('t', 4), [3, [3, 1]]);
});

test('partitions that could not be created are removed again, and others get their numbers', () => {
  const cluster = new TestCluster(3);
  cluster.run(creation({ partitions: 2, replicationFactor: 2 }));
  cluster.run({ type: 'create-partitions', topic: 't', count: 4 });
  cluster.run({ type: 'remove-partitions', topic: 't', count: 2 });
  assert.equal(cluster.recordsOf({ type: 'remove-partitions', topic: 't', count: 2 }), []);
  assert.equal(cluster.image.topic('t')?.partitions, [0, 1]);
  assert.is(cluster.image.partition(3), undefined);
  cluster.run({ type: 'create-partitions', topic: 't', count: 3 });
  assert.equal(cluster.image.topic('t')?.partitions, [0, 1, 4]);
});

test('invalid additions of partitions are rejected', () => {
  const cluster = new TestCluster(3);
  cluster.run(creation({ partitions: 2, replicationFactor: 2 }));
  const adding = (part: object): Command => ({ type: 'create-partitions', topic: 't', count: 3, ...part });
  cluster.rejects(adding({ topic: 'u' }), 'UNKNOWN_TOPIC_OR_PARTITION');
  for (const count of [2, 1]) cluster.rejects(adding({ count }), 'INVALID_PARTITIONS', /only grow/);
  for (const count of [0, 2.5, 10_001]) cluster.rejects(adding({ count }), 'INVALID_PARTITIONS');
  for (const assignments of [
    [[1]],
    [[1, 2, 3]],
    [],
    [
      [1, 2],
      [1, 2],
    ],
    [[1, 7]],
  ]) {
    cluster.rejects(adding({ assignments }), 'INVALID_REPLICA_ASSIGNMENT');
  }
});

test('when all partition ids are used, no more partitions can be created', () => {
  const cluster = new TestCluster(1);
  cluster.run(creation({ partitions: 2 }));
  const { nextBrokerEpoch, nextProducerId } = cluster.image.fields;
  const nextPartition = MAX_PARTITIONS - 1;
  cluster.commit([{ type: 'ids', nextPartition, nextBrokerEpoch, nextProducerId }]);
  cluster.rejects(creation({ name: 'u', partitions: 2 }), 'INVALID_PARTITIONS', /and 1 are left/);
  const more: Command = { type: 'create-partitions', topic: 't', count: 4 };
  cluster.rejects(more, 'INVALID_PARTITIONS', /and 1 are left/);
  cluster.run(creation({ name: 'u' }));
  cluster.rejects(creation({ name: 'v' }), 'INVALID_PARTITIONS', /and 0 are left/);
});

test('a partition that loses its leader during its creation stays new until its log exists', () => {
  const cluster = new TestCluster(3);
  cluster.createTopic('t', [[1]]);
  const partitions = [cluster.partition().id];
  cluster.world.hidden.add(partitions[0]);
  cluster.fence(1);
  cluster.unfence(1);
  assert.is(cluster.partition().isNew, true);
  cluster.rejects({ type: 'complete-creation', partitions, creators: [] }, 'BROKER_FAILED');
  cluster.run({ type: 'complete-creation', partitions, creators: [1] });
  assert.equal([cluster.partition().leader, cluster.partition().isNew], [1, undefined]);
});

test.run();
