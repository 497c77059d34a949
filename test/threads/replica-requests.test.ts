// What Kafka clients ask of properties, replicas and leaders, through a socket.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, errorCode } from '../../src/engine/common/errors.ts';
import { describeLogDirs } from '../../src/kafka/protocol/cluster.ts';
import { describeProducers, produce } from '../../src/kafka/protocol/records.ts';
import {
  alterConfigs,
  alterPartitionReassignments,
  electLeaders,
  incrementalAlterConfigs,
  listPartitionReassignments,
} from '../../src/kafka/protocol/topics.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { encodeBatch } from '../engine/log/batch/record-batch-fixtures.ts';
import { allInSync, assertReplicated, until, withCluster } from './fixtures.ts';
import { ask, WireClient } from './wire-client.ts';

const timeoutMs = 30_000;
const TOPIC = 2;
const BROKER = 4;
const SET = 0;
const DELETE = 1;
const APPEND = 2;
const SUBTRACT = 3;

function codesOf(results: readonly { readonly errorCode: number }[]): ErrorCode[] {
  return results.map((each) => errorCode(each.errorCode));
}

test('single properties are set and reset', () =>
  withCluster(
    { brokers: 1, listen: { port: 0 }, topicConfig: { 'cleanup.policy': 'compact', 'segment.ms': 7 } },
    async (cluster) => {
      const change = async (changes: [string, number, string | null][], more: object = {}) => {
        const configs = changes.map(([name, configOperation, value]) => ({ name, configOperation, value }));
        const resources = [{ resourceType: TOPIC, resourceName: 't', configs, ...more }];
        const { responses } = await ask(cluster, incrementalAlterConfigs, { resources, ...more });
        return errorCode(responses[0].errorCode);
      };
      const current = async (name: 'retention.ms' | 'segment.ms' | 'cleanup.policy') =>
        (await cluster.admin.describeTopicConfig('t'))[name];

      assert.is(await change([['retention.ms', SET, '5']], { validateOnly: true }), 'NONE');
      assert.is((await current('retention.ms')).source, 'default');
      // Kafka's tools reset properties that were never set.
      const resets: [string, number, null][] = ['segment.ms', 'leader.replication.throttled.replicas'].map(
        (name) => [name, DELETE, null],
      );
      assert.is(await change([['retention.ms', SET, '5'], ...resets]), 'NONE');
      assert.equal(await current('retention.ms'), { value: 5, source: 'topic' });
      assert.is((await current('segment.ms')).source, 'default');

      assert.is(await change([['cleanup.policy', APPEND, 'delete']]), 'NONE');
      assert.is((await current('cleanup.policy')).value, 'compact,delete');
      assert.is(await change([['cleanup.policy', APPEND, 'compact']]), 'NONE');
      assert.is((await current('cleanup.policy')).value, 'compact,delete');
      assert.is(await change([['cleanup.policy', SUBTRACT, 'delete']]), 'NONE');
      assert.is((await current('cleanup.policy')).value, 'compact');

      assert.is(await change([['retention.ms', APPEND, '5']]), 'INVALID_CONFIG');
      assert.is(await change([['retention.ms', SET, null]]), 'INVALID_CONFIG');
      assert.is(await change([['retention', SET, '5']]), 'INVALID_CONFIG');
      assert.is(await change([['retention.ms', 9, '5']]), 'INVALID_ARGUMENT');
      assert.is(
        await change([
          ['retention.ms', SET, '5'],
          ['retention.ms', DELETE, null],
        ]),
        'INVALID_ARGUMENT',
      );
      assert.is(await change([], { resourceName: 'missing' }), 'UNKNOWN_TOPIC_OR_PARTITION');
      assert.is(
        await change([['retention.ms', DELETE, null]], { resourceType: BROKER, resourceName: '1' }),
        'NONE',
      );
      assert.is(
        await change([['group.max.size', SET, '3']], { resourceType: BROKER, resourceName: '1' }),
        'INVALID_ARGUMENT',
      );
    },
  ));

test('all properties of a topic are replaced', () =>
  withCluster(
    { brokers: 1, listen: { port: 0 }, topicConfig: { 'retention.ms': 5, 'segment.ms': 7 } },
    async (cluster) => {
      const configs = [{ name: 'segment.ms', value: '8' }];
      const resources = [
        { resourceType: TOPIC, resourceName: 't', configs },
        { resourceType: 8, resourceName: '1', configs },
      ];
      const { responses } = await ask(cluster, alterConfigs, { resources });
      assert.equal(codesOf(responses), ['NONE', 'INVALID_ARGUMENT']);
      const config = await cluster.admin.describeTopicConfig('t');
      const given = Object.entries(config).filter(([, { source }]) => source === 'topic');
      assert.equal(given, [['segment.ms', { value: 8, source: 'topic' }]]);
    },
  ));

test('leaders are elected where that is needed', () =>
  withCluster({ listen: { port: 0 }, partitions: 3 }, async (cluster) => {
    const [preferred] = partitionOf(cluster, 0).replicas;
    const elect = async (partitions: number[] | null) => {
      const topicPartitions = partitions && [{ topic: 't', partitions }];
      const { replicaElectionResults } = await ask(cluster, electLeaders, { topicPartitions, timeoutMs });
      return replicaElectionResults.flatMap(({ partitionResult }) =>
        partitionResult.map(({ partitionId, errorCode: error }) => [partitionId, errorCode(error)]),
      );
    };
    await cluster.stopBroker(preferred);
    await cluster.startBroker(preferred);
    await allInSync(cluster);
    assert.is.not(partitionOf(cluster, 0).leader, preferred);
    assert.equal(await elect([0, 3]), [
      [0, 'NONE'],
      [3, 'UNKNOWN_TOPIC_OR_PARTITION'],
    ]);
    assert.is(partitionOf(cluster, 0).leader, preferred);
    assert.equal(await elect([0]), [[0, 'ELECTION_NOT_NEEDED']]);
    assert.equal(await elect(null), []);
  }));

test('partitions move to other brokers, and moves are listed and cancelled', () =>
  withCluster({ listen: { port: 0 }, brokers: 4, replicationFactor: 2 }, async (cluster) => {
    const producer = cluster.producer();
    // A throttle holds back the next batch, not the first one.
    for (let n = 0; n < 10; n++) await producer.sendBatch('t', numbered(100, 1_000));
    const move = async (partitionIndex: number, replicas: number[] | null) => {
      const topics = [{ name: 't', partitions: [{ partitionIndex, replicas }] }];
      const { responses } = await ask(cluster, alterPartitionReassignments, { topics, timeoutMs }, 0);
      return codesOf(responses[0].partitions)[0];
    };
    const list = async (topics: { name: string; partitionIndexes: number[] }[] | null) =>
      (await ask(cluster, listPartitionReassignments, { topics })).topics.flatMap(
        ({ partitions }) => partitions,
      );
    const { replicas } = partitionOf(cluster, 0);
    const others = [1, 2, 3, 4].filter((id) => !replicas.includes(id));

    assert.is(await move(0, [9]), 'INVALID_REPLICA_ASSIGNMENT');
    assert.is(await move(7, [1]), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.is(await move(0, null), 'NO_REASSIGNMENT_IN_PROGRESS');
    const targets = [{ topic: 't', partition: 0, replicas: others }];
    await cluster.admin.reassign(targets, { throttleBytesPerSecond: 1_000 });
    const [moving] = await list([{ name: 't', partitionIndexes: [0] }]);
    assert.equal([moving.addingReplicas, moving.removingReplicas], [others, replicas]);
    assert.equal(await list([{ name: 't', partitionIndexes: [1] }]), []);
    assert.is(await move(0, null), 'NONE');
    assert.equal(await list(null), []);
    assert.equal(partitionOf(cluster, 0).replicas, replicas);

    assert.is(await move(0, others), 'NONE');
    await until('the partition has moved', async () => (await list(null)).length === 0);
    await until('clients know of it', () => partitionOf(cluster, 0).replicas.length === others.length);
    assert.equal(partitionOf(cluster, 0).replicas, others);
    await assertReplicated(cluster, 1_000);
  }));

test('a reassignment is as slow as a tool has asked before', () =>
  withCluster({ listen: { port: 0 }, brokers: 2, replicationFactor: 1 }, async (cluster) => {
    const producer = cluster.producer();
    // A throttle holds back the next batch, not the first one.
    for (let n = 0; n < 10; n++) await producer.sendBatch('t', numbered(100, 1_000));
    const [leader] = partitionOf(cluster).replicas;
    const configure = async (value: string | null) => {
      const operation = value === null ? DELETE : SET;
      const config = (name: string, text = value) => ({ name, configOperation: operation, value: text });
      const sides = ['leader', 'follower'];
      const brokers = ['1', '2'].map((resourceName) => ({
        resourceType: BROKER,
        resourceName,
        configs: sides.map((side) => config(`${side}.replication.throttled.rate`)),
      }));
      const configs = sides.map((side) => config(`${side}.replication.throttled.replicas`, value && '0:1'));
      const resources = [...brokers, { resourceType: TOPIC, resourceName: 't', configs }];
      return codesOf((await ask(cluster, incrementalAlterConfigs, { resources })).responses);
    };
    const move = async (replicas: number[]) => {
      const topics = [{ name: 't', partitions: [{ partitionIndex: 0, replicas }] }];
      await ask(cluster, alterPartitionReassignments, { topics, timeoutMs }, 0);
      return (await cluster.admin.listReassignments()).map((each) => each.throttleBytesPerSecond);
    };
    assert.equal(await configure('-1'), ['INVALID_ARGUMENT', 'INVALID_ARGUMENT', 'NONE']);
    assert.equal(await configure('1000'), ['NONE', 'NONE', 'NONE']);
    assert.equal(await move([3 - leader]), [1_000]);
    assert.equal(await configure('2000'), ['NONE', 'NONE', 'NONE']);
    assert.equal(await move([3 - leader]), [2_000], 'a tool changes the speed by asking again');
    assert.equal(await configure(null), ['NONE', 'NONE', 'NONE']);
    await move([3 - leader]);
    await until(
      'the partition has moved',
      async () => (await cluster.admin.listReassignments()).length === 0,
    );
    await until('clients know of it', () => partitionOf(cluster).replicas.length === 1);
    assert.equal(partitionOf(cluster).replicas, [3 - leader]);
  }));

test('a broker tells the sizes of the logs that it holds', () =>
  withCluster(
    { listen: { port: 0 }, durability: 'os', partitions: 2, replicationFactor: 1 },
    async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(100, 100));
      const held = [0, 1].filter((partition) => partitionOf(cluster, partition).leader === 1);
      const { results } = await ask(cluster, describeLogDirs, { topics: null }, 3);
      const [{ logDir, topics }] = results;
      assert.match(logDir, /broker-1$/);
      assert.equal(
        topics.map(({ name }) => name),
        ['t'],
      );
      for (const { partitionIndex, partitionSize } of topics[0].partitions) {
        const { bytes } = await cluster.inspect('t', { broker: 1, partition: partitionIndex });
        assert.is(partitionSize, bytes.length);
      }
      assert.equal(
        topics[0].partitions.map((each) => each.partitionIndex),
        held,
      );
      const other = await ask(cluster, describeLogDirs, { topics: [{ topic: 'u', partitions: [0] }] }, 1);
      assert.equal(other.results[0].topics, []);
    },
  ));

test('each replica tells what idempotent producers have written last', () =>
  withCluster({ brokers: 2, listen: { port: 0 } }, async (cluster) => {
    const [one, other] = await Promise.all(cluster.addresses.map((address) => WireClient.connect(address)));
    const batches = [
      encodeBatch([{ timestamp: 5 }, { timestamp: 7 }, { timestamp: 6 }], { producer: [800, 3, 0] }),
      encodeBatch([{ timestamp: 9 }], { producer: [800, 3, 3] }),
      encodeBatch([{ timestamp: 8 }], { producer: [801, 0, 0] }),
      encodeBatch([{ timestamp: 8 }]),
    ];
    for (const records of batches) {
      const topicData = [{ name: 't', partitionData: [{ index: 0, records }] }];
      const leader = partitionOf(cluster).leader === 1 ? one : other;
      const { responses } = await leader.ask(produce, 9, { acks: -1, timeoutMs, topicData });
      assert.equal(codesOf(responses[0].partitionResponses), ['NONE']);
    }
    const topics = [{ name: 't', partitionIndexes: [0, 1] }];
    for (const broker of [one, other]) {
      const { partitions } = (await broker.ask(describeProducers, 0, { topics })).topics[0];
      assert.equal(codesOf(partitions), ['NONE', 'UNKNOWN_TOPIC_OR_PARTITION']);
      const none = { coordinatorEpoch: -1, currentTxnStartOffset: -1 };
      assert.equal(partitions[0].activeProducers, [
        { producerId: 800, producerEpoch: 3, lastSequence: 3, lastTimestamp: 9, ...none },
        { producerId: 801, producerEpoch: 0, lastSequence: 0, lastTimestamp: 8, ...none },
      ]);
      await broker.close();
    }
  }));

test.run();
