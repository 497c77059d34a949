// What clients in other processes may do: the permission table against Kafka's, and unauthorized requests.
// RUNS=100 sends more requests of each version.
// time limit: 300 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Acl, Cluster, Operation } from '../../../../src/index.ts';
import type { RequiredPermission } from '../../../../src/kafka/broker/api/authorization.ts';
import { requiredPermissions } from '../../../../src/kafka/broker/api/required-permissions.ts';
import { alterBroker, describeBrokers } from '../../../../src/kafka/protocol/brokers.ts';
import { apiVersions, describeCluster } from '../../../../src/kafka/protocol/cluster.ts';
import { rebalanceCluster } from '../../../../src/kafka/protocol/rebalance.ts';
import { produce } from '../../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../../src/kafka/protocol/topics.ts';
import {
  alterQueue,
  pollJobs,
  readQueue,
  sendJobs,
  settleJobs,
  watchJobs,
} from '../../../../src/queue/protocol/requests.ts';
import { ZERO_UUID } from '../../../../src/rpc/protocol/schema/fields.ts';
import type { Field, Fields } from '../../../../src/rpc/protocol/schema/types.ts';
import { valuesOf } from '../../../cluster/helpers.ts';
import { encodeBatch } from '../../../engine/log/batch/record-batch-fixtures.ts';
import { type Random, seededRandom } from '../../../engine/log/seeded-random.ts';
import { apis } from '../../../rpc/protocol/wire-fixtures.ts';
import { withCluster } from '../../../threads/fixtures.ts';
import { ask, encodeRequest, WireClient } from '../../../threads/wire-client.ts';
import { SEED } from '../../../tools/seed.ts';

const RUNS = Number(process.env.RUNS ?? 6);

/** Maps each API key to the operations and resources that the security chapter of Kafka 4's documentation lists. */
const DOCUMENTED: Readonly<Record<number, string>> = {
  0: 'write transactionalId, idempotentWrite cluster, write topic',
  1: 'clusterAction cluster, read topic',
  2: 'describe topic',
  3: 'describe topic, create cluster, create topic',
  8: 'read group, read topic',
  9: 'describe group, describe topic',
  10: 'describe group, describe transactionalId',
  11: 'read group',
  12: 'read group',
  13: 'read group',
  14: 'read group',
  15: 'describe group',
  16: 'describe cluster, describe group',
  17: '',
  18: '',
  19: 'create cluster, create topic',
  20: 'delete topic',
  21: 'delete topic',
  22: 'write transactionalId, idempotentWrite cluster',
  23: 'clusterAction cluster, describe topic',
  24: 'write transactionalId, write topic',
  25: 'write transactionalId, read group',
  26: 'write transactionalId',
  27: 'alter cluster, clusterAction cluster',
  28: 'write transactionalId, read group, read topic',
  29: 'describe cluster',
  30: 'alter cluster',
  31: 'alter cluster',
  32: 'describeConfigs cluster, describeConfigs topic',
  33: 'alterConfigs cluster, alterConfigs topic',
  35: 'describe cluster',
  36: '',
  37: 'alter topic',
  42: 'delete group',
  43: 'clusterAction cluster',
  44: 'alterConfigs cluster, alterConfigs topic',
  45: 'alter cluster',
  46: 'describe cluster',
  47: 'delete group, read topic',
  50: 'describe cluster',
  51: 'alter cluster',
  55: 'describe cluster',
  60: 'describe cluster',
  61: 'read topic',
  65: 'describe transactionalId',
  66: 'describe transactionalId',
  68: 'read group',
  69: 'read group',
  75: 'describe topic',
  76: 'read group',
  77: 'describe group',
  78: 'read group, read topic',
  79: 'read group, read topic',
  90: 'describe group, describe topic',
  91: 'read group, read topic',
  92: 'delete group, read topic',
};

/** Where Kafka's code does something else than its documentation says, Tidemark follows the code. */
const DIFFERENT: Readonly<Record<number, readonly [permissions: string, reason: string]>> = {
  0: ['write transactionalId, write topic', 'since Kafka 3.0 the right to write includes idempotent writes'],
  1: ['read topic', 'the first right is for followers, which do not use this API here'],
  24: ['clusterAction cluster, write transactionalId, write topic', 'its newer versions are for brokers'],
  32: [
    'describeConfigs cluster, describeConfigs group, describeConfigs topic',
    'groups have properties, too',
  ],
  33: ['alterConfigs cluster, alterConfigs group, alterConfigs topic', 'groups have properties, too'],
  43: ['alter cluster', 'Kafka asks for this one'],
  44: ['alterConfigs cluster, alterConfigs group, alterConfigs topic', 'groups have properties, too'],
  68: ['read group, describe topic', 'a member names the topics that it subscribes to'],
  69: ['describe group', 'Kafka asks for this one'],
};

const own = [
  sendJobs,
  alterQueue,
  readQueue,
  settleJobs,
  pollJobs,
  watchJobs,
  rebalanceCluster,
  describeBrokers,
  alterBroker,
];
const all = [...apis, ...own];

const closed = { listen: { port: 0 }, config: { 'allow.everyone.if.no.acl.found': false } };

async function servedBy(cluster: Cluster) {
  const { apiKeys } = await ask(cluster, apiVersions, {}, 4);
  return apiKeys.map(({ apiKey, minVersion, maxVersion }) => {
    const api = all.find(({ key }) => key === apiKey);
    if (api === undefined) throw new Error(`the test does not know the API ${apiKey}`);
    return { api, minVersion, maxVersion };
  });
}

test('every API that is served asks for the permissions that Kafka documents', () =>
  withCluster({ ...closed, brokers: 1 }, async (cluster) => {
    const textOf = (needs: readonly RequiredPermission[]): string =>
      [...new Set(needs.map(([operation, type]) => `${operation} ${type}`))].sort().join(', ');
    for (const { api } of await servedBy(cluster)) {
      assert.ok(
        Object.hasOwn(requiredPermissions, api.name),
        `${api.name} has a row in required-permissions.ts`,
      );
      const asked = textOf(requiredPermissions[api.name].flatMap(({ required: needs }) => needs));
      if (own.some(({ key }) => key === api.key)) assert.is.not(asked, '', api.name);
      else {
        const expected = DIFFERENT[api.key]?.[0] ?? DOCUMENTED[api.key];
        assert.is(asked, expected.split(', ').sort().join(', '), api.name);
      }
    }
  }));

const RECORDS = Buffer.from(encodeBatch([{ key: Buffer.from('k'), value: Buffer.from('v') }]));
const NUMBERS = [0, 0, 0, 1, 2, 3, 4, -1];

/** A request about topics, groups and transactional ids: 'secret', and 'shared', which the client may see. */
function anyMessage(fields: Fields, version: number, below: Random): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(fields).map(([name, field]) => [name, anyValue(name, field, version, below)]),
  );
}

function anyValue(name: string, field: Field<unknown>, version: number, below: Random): unknown {
  const { type, fields, nullableFrom = Number.POSITIVE_INFINITY } = field;
  if (version >= nullableFrom && below(5) === 0) return null;
  const one = (): unknown => {
    if (fields !== undefined) return anyMessage(fields, version, below);
    const kind = type.replace('[]', '');
    if (kind === 'string') return below(3) === 0 ? 'shared' : 'secret';
    if (kind === 'records') return RECORDS;
    if (kind === 'bytes') return Buffer.from('bytes');
    if (kind === 'uuid') return ZERO_UUID;
    if (kind === 'bool') return below(2) === 0;
    if (name === 'acks') return below(3) - 1;
    return NUMBERS[below(NUMBERS.length)];
  };
  return type.startsWith('[]') ? Array.from({ length: below(3) }, one) : one();
}

const seeing = (resourceType: Acl['resourceType'], operation: Operation): Acl => ({
  resourceType,
  resourceName: 'shared',
  patternType: 'literal',
  principal: 'User:ANONYMOUS',
  host: '127.0.0.1',
  operation,
  permission: 'allow',
});

/** A produce request with acks 0 gets no response. The response to this one, which follows it, shows that. */
const NEXT = encodeRequest(apiVersions, 0, {}, 1);

/** Resolves to the response, to 'silent' if there is none, or to 'ended' if the connection ends instead. */
async function exchange(address: string, request: Buffer): Promise<string> {
  const client = await WireClient.connect(address, true);
  client.socket.write(request.readInt16BE(4) === produce.key ? Buffer.concat([request, NEXT]) : request);
  const int32At = (at: number): number => Buffer.from(client.text.slice(at, at + 4), 'latin1').readInt32BE(0);
  const isWhole = (): boolean => client.text.length >= 4 && client.text.length >= 4 + int32At(0);
  client.socket.on('data', () => isWhole() && client.close());
  await client.ended;
  if (!isWhole()) return 'ended';
  return int32At(4) === 0 ? client.text.slice(0, 4 + int32At(0)) : 'silent';
}

test(`without permissions a client cannot tell what exists from what does not, and changes nothing`, () =>
  withCluster(closed, async (cluster) => {
    const below = seededRandom(SEED);
    const { admin } = cluster;
    await admin.createTopic('secret');
    await cluster.producer().send('secret', { value: 'of the topic' });
    const consumer = cluster.consumer({ group: 'secret', topics: 'secret' });
    for await (const _ of consumer) break;
    await consumer.close();
    const state = async (): Promise<unknown> => [
      await admin.listTopics(),
      await valuesOf(cluster, 0, 'secret'),
      await admin.describeTopicConfig('secret'),
      await admin.describeGroup('secret'),
      await admin.listAcls(),
      await admin.listReassignments(),
    ];
    await admin.createTopic('shared');
    await admin.createAcls([
      seeing('topic', 'read'),
      seeing('topic', 'describeConfigs'),
      seeing('group', 'describe'),
      seeing('transactionalId', 'describe'),
    ]);
    const before = await state();
    let responded = 0;
    for (const { api, minVersion, maxVersion } of await servedBy(cluster)) {
      for (let version = minVersion; version <= maxVersion; version++) {
        for (let run = 0; run < RUNS; run++) {
          const request = encodeRequest(api, version, anyMessage(api.request.fields, version, below));
          const twin = Buffer.from(request.toString('latin1').replaceAll('secret', 'absent'), 'latin1');
          const [known, unknown] = await Promise.all([
            exchange(cluster.addresses[0], request),
            exchange(cluster.addresses[0], twin),
          ]);
          if (known.length > 10) responded++;
          assert.is(unknown.replaceAll('absent', 'secret'), known, `${api.name} version ${version}`);
          assert.not.match(known, 'of the topic');
        }
      }
    }
    assert.ok(responded > 500, `${responded} requests got responses`);
    assert.equal(await state(), before);
  }));

test('only a client that may describe the cluster sees its authorized operations on the cluster', () =>
  withCluster({ ...closed, brokers: 1 }, async (cluster) => {
    const allow = (operation: Operation) =>
      cluster.admin.createAcls([{ ...seeing('cluster', operation), resourceName: 'kafka-cluster' }]);
    const request = { includeClusterAuthorizedOperations: true };
    const reported = async (): Promise<number[]> => [
      (await ask(cluster, describeCluster, request, 0)).clusterAuthorizedOperations,
      (await ask(cluster, metadata, { ...request, topics: [] }, 10)).clusterAuthorizedOperations,
    ];
    await allow('create');
    assert.equal(await reported(), [0, 0]);
    await allow('describe');
    const createAndDescribe = (1 << 5) | (1 << 8);
    assert.equal(await reported(), [createAndDescribe, createAndDescribe]);
  }));

test.run();
