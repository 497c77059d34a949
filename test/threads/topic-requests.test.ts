// What Kafka clients ask of topics, through a socket.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, errorCode } from '../../src/engine/common/errors.ts';
import { deleteRecords } from '../../src/kafka/protocol/records.ts';
import {
  createPartitions,
  createTopics,
  deleteTopics,
  describeConfigs,
} from '../../src/kafka/protocol/topics.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { type FixtureOptions, withCluster } from './fixtures.ts';
import { ask } from './wire-client.ts';

const options: FixtureOptions = {
  listen: { port: 0 },
  config: { 'num.partitions': 4, 'default.replication.factor': 2 },
};
const timeoutMs = 30_000;
/** Stands for the cluster's default. */
const numbers = { numPartitions: -1, replicationFactor: -1 };

interface Result {
  readonly name: string | null;
  readonly errorCode: number;
}

function codesOf(results: readonly Result[]): Record<string, ErrorCode> {
  return Object.fromEntries(results.map((each) => [each.name ?? '', errorCode(each.errorCode)]));
}

test('topics are created with what the request says, and the defaults of the cluster', () =>
  withCluster(options, async (cluster) => {
    const assignments = [
      { partitionIndex: 1, brokerIds: [3] },
      { partitionIndex: 0, brokerIds: [2] },
    ];
    const topics = [
      { name: 'plain', ...numbers },
      {
        name: 'own',
        numPartitions: 2,
        replicationFactor: 3,
        configs: [{ name: 'retention.ms', value: '5' }],
      },
      { name: 'placed', ...numbers, assignments },
    ];
    const { topics: results } = await ask(cluster, createTopics, { topics, timeoutMs });
    assert.equal(codesOf(results), { plain: 'NONE', own: 'NONE', placed: 'NONE' });
    const [plain, own, placed] = results;
    assert.equal([plain.numPartitions, plain.replicationFactor], [4, 2]);
    assert.equal([own.numPartitions, own.replicationFactor], [2, 3]);
    assert.equal([placed.numPartitions, placed.replicationFactor], [2, 1]);
    const retention = own.configs?.find(({ name }) => name === 'retention.ms');
    assert.equal([retention?.value, retention?.configSource], ['5', 1]);
    assert.is((await cluster.admin.describeTopicConfig('own'))['retention.ms'].value, 5);
    assert.equal(partitionOf(cluster, 0, 'placed').replicas, [2]);
    assert.equal(partitionOf(cluster, 1, 'placed').replicas, [3]);
  }));

test('each topic that cannot be created has its own error', () =>
  withCluster(options, async (cluster) => {
    const gap = [{ partitionIndex: 1, brokerIds: [1] }];
    // The error quotes it, and the protocol limits the length of messages.
    const longAssignment = [{ partitionIndex: 0, brokerIds: new Array(20_000).fill(1) }];
    const unknownBroker = [{ partitionIndex: 0, brokerIds: [77] }];
    const topics = [
      { name: 'good', ...numbers },
      { name: 't', ...numbers },
      { name: 'twice', ...numbers },
      { name: 'twice', ...numbers },
      { name: 'a/b', ...numbers },
      { name: 'none', ...numbers, numPartitions: 0 },
      { name: 'many', ...numbers, replicationFactor: 4 },
      { name: 'no-replica', ...numbers, replicationFactor: 0 },
      { name: 'gap', ...numbers, assignments: gap },
      { name: 'unknown', ...numbers, assignments: unknownBroker },
      { name: 'long', ...numbers, assignments: longAssignment },
      { name: 'both', numPartitions: 1, replicationFactor: -1, assignments: unknownBroker },
      { name: 'misspelt', ...numbers, configs: [{ name: 'retention', value: '5' }] },
      { name: 'null', ...numbers, configs: [{ name: 'retention.ms', value: null }] },
    ];
    const { topics: results } = await ask(cluster, createTopics, { topics, timeoutMs });
    assert.equal(codesOf(results), {
      good: 'NONE',
      t: 'TOPIC_ALREADY_EXISTS',
      twice: 'INVALID_ARGUMENT',
      'a/b': 'INVALID_TOPIC_EXCEPTION',
      none: 'INVALID_PARTITIONS',
      many: 'INVALID_REPLICATION_FACTOR',
      'no-replica': 'INVALID_REPLICATION_FACTOR',
      gap: 'INVALID_REPLICA_ASSIGNMENT',
      unknown: 'INVALID_REPLICA_ASSIGNMENT',
      long: 'INVALID_REPLICA_ASSIGNMENT',
      both: 'INVALID_ARGUMENT',
      misspelt: 'INVALID_CONFIG',
      null: 'INVALID_CONFIG',
    });
    assert.is(results.find(({ name }) => name === 'misspelt')?.errorMessage?.includes('retention'), true);
    assert.equal(await cluster.admin.listTopics(), ['good', 't']);
  }));

test('a request that only validates says what would happen, and changes nothing', () =>
  withCluster(options, async (cluster) => {
    const topics = [
      { name: 'new', ...numbers },
      { name: 't', ...numbers },
    ];
    const { topics: results } = await ask(cluster, createTopics, { topics, timeoutMs, validateOnly: true });
    assert.equal(codesOf(results), { new: 'NONE', t: 'TOPIC_ALREADY_EXISTS' });
    assert.is(results[0].numPartitions, 4);
    assert.equal(await cluster.admin.listTopics(), ['t']);
  }));

test('topics are deleted by name or by id', () =>
  withCluster(options, async (cluster) => {
    const names = ['by-name', 'by-id', 'old'];
    const created = await ask(cluster, createTopics, {
      topics: names.map((name) => ({ name, ...numbers })),
      timeoutMs,
    });
    const [byName, { topicId }] = created.topics;
    const topics = [
      { name: 'by-name' },
      { name: null, topicId },
      { name: 'missing' },
      { name: 't', topicId },
    ];
    const { responses } = await ask(cluster, deleteTopics, { topics, timeoutMs });
    assert.equal(codesOf(responses), {
      'by-name': 'NONE',
      'by-id': 'NONE',
      missing: 'UNKNOWN_TOPIC_OR_PARTITION',
      t: 'INVALID_ARGUMENT',
    });
    assert.equal(
      responses.slice(0, 2).map((each) => each.topicId),
      [byName.topicId, topicId],
    );
    const again = await ask(cluster, deleteTopics, { topics: [{ name: null, topicId }], timeoutMs });
    assert.equal(codesOf(again.responses), { '': 'UNKNOWN_TOPIC_ID' });
    const old = await ask(cluster, deleteTopics, { topicNames: ['old'], timeoutMs }, 1);
    assert.equal(codesOf(old.responses), { old: 'NONE' });
    assert.equal(await cluster.admin.listTopics(), ['t']);
  }));

test('partitions are added where the request says, and their number never shrinks', () =>
  withCluster({ ...options, replicationFactor: 1 }, async (cluster) => {
    const grow = async (name: string, count: number, more: object = {}) => {
      const topics = [{ name, count, assignments: null, ...more }];
      const { results } = await ask(cluster, createPartitions, { topics, timeoutMs, ...more });
      return errorCode(results[0].errorCode);
    };
    assert.is(await grow('t', 5, { validateOnly: true }), 'NONE');
    assert.is(await grow('t', 1), 'INVALID_PARTITIONS');
    assert.is(await grow('missing', 3), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.is(await grow('t', 2, { assignments: [{ brokerIds: [1, 2] }] }), 'INVALID_REPLICA_ASSIGNMENT');
    assert.is(await grow('t', 3, { assignments: [{ brokerIds: [3] }, { brokerIds: [2] }] }), 'NONE');
    assert.equal(
      [1, 2].map((partition) => partitionOf(cluster, partition).replicas),
      [[3], [2]],
    );
    assert.is(await grow('t', 4), 'NONE');
    assert.is(cluster.status().topics[0].partitions.length, 4);
  }));

test('records are deleted up to an offset or to the high watermark', () =>
  withCluster({ ...options, partitions: 2 }, async (cluster) => {
    const records = [0, 1].flatMap((partition) => numbered(10).map((each) => ({ ...each, partition })));
    await cluster.producer().sendBatch('t', records);
    const remove = async (offsets: readonly number[]) => {
      const partitions = offsets.map((offset, partitionIndex) => ({ partitionIndex, offset }));
      const response = await ask(cluster, deleteRecords, { topics: [{ name: 't', partitions }], timeoutMs });
      return response.topics[0].partitions.map((each) => [errorCode(each.errorCode), each.lowWatermark]);
    };
    assert.equal(await remove([4, -1, 0]), [
      ['NONE', 4],
      ['NONE', 10],
      ['UNKNOWN_TOPIC_OR_PARTITION', -1],
    ]);
    assert.equal(await remove([11, -2]), [
      ['OFFSET_OUT_OF_RANGE', -1],
      ['OFFSET_OUT_OF_RANGE', -1],
    ]);
    assert.is(partitionOf(cluster).logStart, 4);
  }));

test('properties are described with their sources, types and defaults', () => {
  const topicConfig = { 'retention.ms': 5 };
  const config = { 'retention.ms': 7, 'segment.ms': 9, 'num.partitions': 4 };
  return withCluster({ ...options, config, topicConfig }, async (cluster) => {
    const describe = async (resourceType: number, resourceName: string, names: string[] | null = null) => {
      const resources = [{ resourceType, resourceName, configurationKeys: names }];
      const flags = { includeSynonyms: true, includeDocumentation: true };
      return (await ask(cluster, describeConfigs, { resources, ...flags })).results[0];
    };
    const TOPIC = 2;
    const BROKER = 4;
    const ofTopic = await describe(TOPIC, 't');
    const all = new Map(ofTopic.configs.map((each) => [each.name, each]));
    assert.equal([...all.keys()].sort(), Object.keys(await cluster.admin.describeTopicConfig('t')).sort());
    const synonyms = [
      { name: 'retention.ms', value: '5', source: 1 },
      { name: 'log.retention.ms', value: '7', source: 4 },
    ];
    const retention = all.get('retention.ms');
    assert.equal([retention?.configSource, retention?.configType, retention?.synonyms], [1, 5, synonyms]);
    assert.type(retention?.documentation, 'string');
    assert.equal([all.get('segment.ms')?.value, all.get('segment.ms')?.configSource], ['9', 4]);
    assert.equal([all.get('cleanup.policy')?.configType, all.get('cleanup.policy')?.configSource], [7, 5]);
    assert.is(all.get('max.compaction.lag.ms')?.value, `${2n ** 63n - 1n}`);

    const names = ['log.retention.ms', 'num.partitions', 'auto.create.topics.enable'];
    const ofBroker = await describe(BROKER, '2', names);
    assert.equal(
      ofBroker.configs.map((each) => [each.name, each.value, each.configSource, each.readOnly]).sort(),
      [
        ['auto.create.topics.enable', 'true', 5, true],
        ['log.retention.ms', '7', 4, false],
        ['num.partitions', '4', 4, true],
      ],
    );
    assert.is(errorCode((await describe(TOPIC, 'missing')).errorCode), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.is(errorCode((await describe(BROKER, '9')).errorCode), 'INVALID_ARGUMENT');
    assert.is(errorCode((await describe(8, '1')).errorCode), 'INVALID_ARGUMENT');
  });
});

test.run();
