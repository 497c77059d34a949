// Apache Kafka's settings, as its clients set and see them.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkedOptions } from '../../src/cluster/cluster-options.ts';
import { errorCode } from '../../src/engine/common/errors.ts';
import { MAX_LARGE_MESSAGE_BYTES } from '../../src/engine/common/limits.ts';
import { findCoordinator, offsetCommit } from '../../src/groups/protocol/groups.ts';
import { Cluster } from '../../src/index.ts';
import { alterConfigs, describeConfigs, incrementalAlterConfigs } from '../../src/kafka/protocol/topics.ts';
import { CONFIG_OPERATION, CONFIG_SOURCE, RESOURCE } from '../../src/rpc/protocol/numbers.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { collecting } from '../cluster/processes/process-fixtures.ts';
import { assertRejected, rejection } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { withCluster } from './fixtures.ts';
import { ask } from './wire-client.ts';

const listen = { port: 0 };
const TOPIC = { resourceType: RESOURCE.topic, resourceName: 't' };
const BROKER = { resourceType: RESOURCE.broker, resourceName: '1' };
const ALL_BROKERS = { resourceType: RESOURCE.broker, resourceName: '' };
type Resource = typeof TOPIC | typeof BROKER;

/** Null removes a setting. */
async function alter(
  cluster: Cluster,
  resource: Resource,
  values: Record<string, string | null>,
  validateOnly = false,
) {
  const configs = Object.entries(values).map(([name, value]) => ({
    name,
    value,
    configOperation: value === null ? CONFIG_OPERATION.delete : CONFIG_OPERATION.set,
  }));
  const { responses } = await ask(cluster, incrementalAlterConfigs, {
    resources: [{ ...resource, configs }],
    validateOnly,
  });
  return errorCode(responses[0].errorCode);
}

async function shown(cluster: Cluster, resource: Resource, name: string) {
  const { results } = await ask(cluster, describeConfigs, {
    resources: [{ ...resource, configurationKeys: [name] }],
  });
  return results[0].configs.flatMap(({ value, configSource }) => [value, configSource]);
}

test('ignored settings are stored and shown, apart from passwords', () =>
  withDirectory(async (dataDir) => {
    const jaas = 'listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config';
    const config: Record<string, string> = {
      'log.flush.interval.ms': '7',
      'log.roll.hours': '1',
      'ssl.key.password': 'secret',
    };
    const logger = collecting([]);
    {
      await using cluster = await Cluster.start({ dataDir, listen, config, logger });
      await cluster.admin.createTopic('t');
      assert.is(await alter(cluster, TOPIC, { preallocate: 'TRUE' }), 'NONE');
      assert.is(await alter(cluster, BROKER, { 'num.io.threads': '9', [jaas]: 'secret' }), 'NONE');
      assert.is(await alter(cluster, ALL_BROKERS, { 'compression.type': 'lz4' }), 'NONE');
    }
    assert.not.match(readFileSync(join(dataDir, 'cluster.json'), 'utf8'), 'secret');
    await using cluster = await Cluster.start({ dataDir, listen, logger });
    for (const [resource, name, value, source] of [
      [TOPIC, 'preallocate', 'true', 'topic'],
      [TOPIC, 'compression.type', 'lz4', 'allBrokers'],
      [TOPIC, 'flush.ms', '7', 'cluster'],
      [TOPIC, 'segment.ms', '3600000', 'cluster'],
      [TOPIC, 'segment.jitter.ms', '0', 'default'],
      [ALL_BROKERS, 'compression.type', 'lz4', 'allBrokers'],
      [BROKER, 'num.io.threads', '9', 'broker'],
      [BROKER, jaas, null, 'broker'],
      [BROKER, 'ssl.key.password', null, 'cluster'],
      [BROKER, 'log.roll.hours', '1', 'cluster'],
      [BROKER, 'num.network.threads', '3', 'default'],
    ] as const)
      assert.equal(await shown(cluster, resource, name), [value, CONFIG_SOURCE[source]], name);
  }));

test("cleanup.policy keeps its order after a restart, as a topic's own and as the default", () =>
  withDirectory(async (dataDir) => {
    const policy = 'delete,compact';
    {
      await using cluster = await Cluster.start({ dataDir, config: { 'log.cleanup.policy': policy } });
      await cluster.admin.createTopic('t', { config: { 'cleanup.policy': policy } });
      await cluster.admin.createTopic('inheriting');
    }
    await using cluster = await Cluster.start({ dataDir, listen });
    for (const [resource, name, source] of [
      [TOPIC, 'cleanup.policy', 'topic'],
      [{ ...TOPIC, resourceName: 'inheriting' }, 'cleanup.policy', 'cluster'],
      [BROKER, 'log.cleanup.policy', 'cluster'],
    ] as const)
      assert.equal(await shown(cluster, resource, name), [policy, CONFIG_SOURCE[source]]);
    for (const topic of ['t', 'inheriting'])
      assert.is((await cluster.admin.describeTopicConfig(topic))['cleanup.policy'].value, policy);
  }));

test("a broker shows the cluster's options as settings that were given at the start", () =>
  withDirectory(async (dataDir) => {
    const config: Record<string, string> = { 'node.id': '7' };
    const advertise = { 2: 'b.example:19093' };
    const options = { dataDir, brokers: 2, racks: { 2: 'west' }, config, logger: collecting([]) };
    await using cluster = await Cluster.start({ ...options, listen: { ...listen, advertise } });
    const second = { ...BROKER, resourceName: '2' };
    for (const [resource, name, value, source] of [
      [BROKER, 'listeners', `PLAINTEXT://${cluster.addresses[0]}`, 'cluster'],
      [BROKER, 'broker.rack', null, 'default'],
      [second, 'advertised.listeners', 'PLAINTEXT://b.example:19093', 'cluster'],
      [second, 'node.id', '2', 'cluster'],
      [second, 'broker.id', '2', 'cluster'],
      [second, 'broker.rack', 'west', 'cluster'],
      [second, 'log.dirs', join(dataDir, 'broker-2'), 'cluster'],
    ] as const)
      assert.equal(await shown(cluster, resource, name), [value, CONFIG_SOURCE[source]], name);
  }));

test('one warning names the settings without their effect, each only once', async () => {
  const warnings: string[] = [];
  const config: Record<string, string> = {
    'num.io.threads': '4',
    'ssl.client.auth': 'requested',
    'log.retention.hours': '1',
  };
  const topicConfig: Record<string, string> = { 'flush.messages': '1', 'max.message.bytes': '100000000' };
  await withCluster(
    { brokers: 1, listen, config, topicConfig, logger: collecting(warnings) },
    async (cluster) => {
      await cluster.admin.createTopic('u', { config: topicConfig });
      await alter(cluster, TOPIC, { 'flush.ms': '1' }, true);
      await alter(cluster, BROKER, { 'log.retention.ms': '5' });
      assert.equal(await shown(cluster, TOPIC, 'max.message.bytes'), ['100000000', CONFIG_SOURCE.topic]);
      assert.equal(await shown(cluster, TOPIC, 'retention.ms'), ['3600000', CONFIG_SOURCE.cluster]);
    },
  );
  const [atStart, ofTopic, ofBroker, ...others] = warnings.filter((each) => each.includes('Apache Kafka'));
  assert.match(atStart, /num\.io\.threads.*ssl\.client\.auth.*--tls/);
  assert.not.match(atStart, 'log.retention');
  assert.match(
    ofTopic,
    new RegExp(`flush\\.messages.*'fsync'.*max\\.message\\.bytes.*${MAX_LARGE_MESSAGE_BYTES}`),
  );
  assert.match(ofBroker, 'log.retention.ms');
  assert.equal(others, []);
});

test('a default that is set for all brokers applies to existing topics, until it is removed', () =>
  withCluster({ brokers: 1, listen }, async (cluster) => {
    const send = (topic = 't') =>
      cluster.producer({ deliveryTimeoutMs: 60_000 }).send(topic, { value: 'v'.repeat(5_000) });
    await cluster.admin.createTopic('own', { config: { 'max.message.bytes': 10_000 } });
    const small = { 'message.max.bytes': '1000' };
    assert.is(await alter(cluster, ALL_BROKERS, small, true), 'NONE');
    await send();
    assert.is(await alter(cluster, ALL_BROKERS, small), 'NONE');
    await assertRejected(send(), 'MESSAGE_TOO_LARGE');
    await send('own');
    // A change of the topic must not bring back the default of the start.
    await cluster.admin.alterTopicConfig('t', { set: { 'segment.ms': 60_000 } });
    await assertRejected(send(), 'MESSAGE_TOO_LARGE');
    assert.is(await alter(cluster, ALL_BROKERS, { 'message.max.bytes': null }), 'NONE');
    await send();

    // Only the leader stamps records, so this shows that the brokers have the change too.
    const configs = [{ name: 'log.message.timestamp.type', value: 'LogAppendTime' }];
    await alter(cluster, ALL_BROKERS, small);
    await ask(cluster, alterConfigs, { resources: [{ ...ALL_BROKERS, configs }] });
    assert.equal(await shown(cluster, ALL_BROKERS, 'message.max.bytes'), []);
    const { offset } = await cluster.producer().send('t', { value: 'v', timestamp: 1 });
    const { records } = await cluster.read('t', { partition: 0, offset });
    assert.ok(records[0].timestamp > 1);
  }));

test('a start cannot switch existing topics between deletion and compaction', () =>
  withDirectory(async (dataDir) => {
    const startWith = (policy: 'delete' | 'compact') =>
      Cluster.start({ dataDir, config: { 'cleanup.policy': policy } });
    const first = await startWith('delete');
    await first.admin
      .createTopic('own', { config: { 'cleanup.policy': 'delete' } })
      .finally(() => first.close());
    const second = await startWith('compact');
    await second.admin.createTopic('inherits').finally(() => second.close());
    await assertRejected(startWith('delete'), 'INVALID_CONFIG', /'inherits'/);
    await (await Cluster.start({ dataDir })).close();
  }));

test('a queue opens although the default minimum compaction lag is above its maximum', () =>
  withCluster({ brokers: 1, config: { 'min.compaction.lag.ms': 7_200_000 } }, async (cluster) => {
    const queue = await cluster.queue('q');
    assert.is((await queue.get(await queue.send('v')))?.state, 'waiting');
  }));

test('what cannot change is rejected', () =>
  withCluster({ brokers: 1, listen, config: { 'delete.topic.enable': false } }, async (cluster) => {
    for (const [resource, name, value, code] of [
      [ALL_BROKERS, 'log.cleanup.policy', 'compact', 'INVALID_CONFIG'],
      [ALL_BROKERS, 'log.retention.mss', '1', 'INVALID_ARGUMENT'],
      [ALL_BROKERS, 'log.retention.hours', '1', 'INVALID_ARGUMENT'],
      [ALL_BROKERS, 'listeners', 'PLAINTEXT://:1', 'INVALID_ARGUMENT'],
      [{ ...BROKER, resourceName: '01' }, 'num.io.threads', '9', 'INVALID_ARGUMENT'],
      [TOPIC, 'num.io.threads', '9', 'INVALID_CONFIG'],
      [BROKER, 'listener.name.a.ssl.provider', 'p'.repeat(30_000), 'NONE'],
      [BROKER, 'listener.name.b.ssl.provider', 'p'.repeat(30_000), 'NONE'],
      [BROKER, 'listener.name.c.ssl.provider', 'p'.repeat(30_000), 'INVALID_CONFIG'],
    ] as const)
      assert.is(await alter(cluster, resource, { [name]: value }), code, name);
    await assertRejected(cluster.admin.deleteTopic('t'), 'TOPIC_DELETION_DISABLED');
  }));

test('a cluster does not listen with less security than its settings ask for', () => {
  const [tls, users] = [{ tls: true }, { users: { alice: 'secret' } }];
  const clientCa = { tls: { cert: 'c', key: 'k', clientCa: 'a' } };
  const map = { 'listener.security.protocol.map': 'IN:PLAINTEXT, out:SASL_SSL,SSL:SSL' };
  const check = (config: Record<string, string>, listen: object | false) =>
    checkedOptions({ config, listen });
  for (const [config, lacking, flag, enough] of [
    [{ listeners: 'PLAINTEXT://:1,ssl://:2' }, users, /--tls/, tls],
    [{ 'advertised.listeners': 'SASL_PLAINTEXT://a:1' }, tls, /--users/, users],
    [{ ...map, listeners: 'IN://:1,OUT://:2' }, tls, /--users/, { ...tls, ...users }],
    [{ 'security.inter.broker.protocol': 'SASL_SSL' }, users, /--tls/, { ...tls, ...users }],
    [{ 'listener.name.out.sasl.enabled.mechanisms': 'PLAIN' }, {}, /--users/, users],
    [{ 'ssl.client.auth': 'required' }, tls, /--client-ca/, clientCa],
    [{ 'authorizer.class.name': 'a.B' }, users, /allow\.everyone/, false],
  ] as const) {
    assert.throws(() => check(config, lacking), rejection('INVALID_CONFIG', flag));
    check(config, enough);
  }
  check({ ...map, listeners: 'IN://:1,CONTROLLER://:2', 'authorizer.class.name': '' }, {});
  check({ 'authorizer.class.name': 'a.B', 'allow.everyone.if.no.acl.found': 'false' }, {});
});

test('the throttle of a broker that is down, which cannot be removed, does not apply', () =>
  withCluster({ listen, replicationFactor: 1 }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const [target, stopped] = [1, 2, 3].filter((id) => id !== leader);
    for (let n = 0; n < 3; n++) await cluster.producer().sendBatch('t', numbered(100, 1_000));
    for (const [resourceName, rate] of [
      ['', '2'],
      [`${stopped}`, '1'],
    ])
      await alter(cluster, { ...BROKER, resourceName }, { 'follower.replication.throttled.rate': rate });
    await cluster.stopBroker(stopped);
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [target] }]);
    assert.is((await cluster.admin.listReassignments())[0].throttleBytesPerSecond, 2);
  }));

test('the limits of groups take effect', () => {
  const config = {
    'group.min.session.timeout.ms': 20_000,
    'group.max.session.timeout.ms': 30_000,
    'offset.metadata.max.bytes': 10_000,
  };
  return withCluster({ brokers: 1, listen, config }, async (cluster) => {
    for (const sessionTimeoutMs of [19_999, 30_001]) {
      const consumer = cluster.consumer({ group: 'g', topics: 't', sessionTimeoutMs });
      await assertRejected(
        consumer.run(() => undefined),
        'INVALID_SESSION_TIMEOUT',
      );
    }
    const partitions = [10_000, 10_001].map((length) => ({ committedMetadata: '€'.repeat(length) }));
    const codes = [];
    for (const partition of partitions) {
      const { topics } = await ask(
        cluster,
        offsetCommit,
        { groupId: 'g', topics: [{ name: 't', partitions: [partition] }] },
        9,
      );
      codes.push(errorCode(topics[0].partitions[0].errorCode));
    }
    assert.equal(codes, ['NONE', 'OFFSET_METADATA_TOO_LARGE']);
  });
});

test('internal topics get their replication settings, and never need more replicas than they have', () => {
  const config = {
    'min.insync.replicas': 2,
    'offsets.topic.replication.factor': 1,
    'transaction.state.log.replication.factor': 5,
    'transaction.state.log.min.isr': 4,
  };
  return withCluster({ listen, config }, async (cluster) => {
    for (const [keyType, topic, expected] of [
      [0, '__consumer_offsets', 1],
      [1, '__transaction_state', 3],
    ] as const) {
      await ask(cluster, findCoordinator, { key: 'k', keyType }, 3);
      const { value } = (await cluster.admin.describeTopicConfig(topic))['min.insync.replicas'];
      assert.equal([partitionOf(cluster, 0, topic).replicas.length, value], [expected, expected], topic);
    }
  });
});

test('the default of min.insync.replicas is shown as a number, for a broker as that of a new topic', () =>
  withCluster({ listen, replicationFactor: 2 }, async (cluster) => {
    const name = 'min.insync.replicas';
    assert.equal(await shown(cluster, TOPIC, name), ['1', CONFIG_SOURCE.default]);
    assert.equal(await shown(cluster, BROKER, name), ['2', CONFIG_SOURCE.default]);
    await alter(cluster, ALL_BROKERS, { [name]: '2' });
    assert.equal(await shown(cluster, TOPIC, name), ['2', CONFIG_SOURCE.allBrokers]);
  }));

test.run();
