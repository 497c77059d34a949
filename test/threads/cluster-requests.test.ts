// What Kafka clients ask of the cluster as a whole, through a socket.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorCode } from '../../src/engine/common/errors.ts';
import { describeAcls } from '../../src/kafka/protocol/access.ts';
import { apiVersions, describeCluster, describeQuorum } from '../../src/kafka/protocol/cluster.ts';
import {
  describeConfigs,
  describeTopicPartitions,
  incrementalAlterConfigs,
  metadata,
} from '../../src/kafka/protocol/topics.ts';
import { CONFIG_OPERATION, RESOURCE } from '../../src/rpc/protocol/numbers.ts';
import type { MessageOf } from '../../src/rpc/protocol/schema/message.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { withCluster } from './fixtures.ts';
import { ask } from './wire-client.ts';

type Page = MessageOf<typeof describeTopicPartitions.response>;

test('the cluster is described with the addresses of its brokers', () =>
  withCluster({ listen: { port: 0 }, racks: ['a', 'b', 'a'] }, async (cluster) => {
    const response = await ask(cluster, describeCluster, {}, 1);
    assert.equal(
      response.brokers.map(({ brokerId, host, port, rack }) => [brokerId, `${host}:${port}`, rack]),
      cluster.addresses.map((address, n) => [n + 1, address, ['a', 'b', 'a'][n]]),
    );
    assert.is(response.clusterId, cluster.handle.clusterId);
    assert.is(response.controllerId, 1);
    const withOperations = await ask(
      cluster,
      describeCluster,
      { includeClusterAuthorizedOperations: true },
      1,
    );
    // Create, alter, describe, act for the cluster, describe and alter properties, write idempotently.
    const operations = [5, 7, 8, 9, 10, 11, 12].reduce((bits, operation) => bits + 2 ** operation, 0);
    assert.is(withOperations.clusterAuthorizedOperations, operations);
    assert.is(response.clusterAuthorizedOperations, -(2 ** 31));
    const controllers = await ask(cluster, describeCluster, { endpointType: 2 }, 1);
    assert.is(errorCode(controllers.errorCode), 'UNSUPPORTED');
  }));

test('clients are told what they may do with topics, if they ask', () =>
  withCluster({ listen: { port: 0 }, brokers: 1 }, async (cluster) => {
    const describe = async (includeTopicAuthorizedOperations: boolean) =>
      (await ask(cluster, metadata, { topics: [{ name: 't' }], includeTopicAuthorizedOperations })).topics[0];
    assert.is((await describe(true)).topicAuthorizedOperations, 0b1101_1111_1000);
    assert.is((await describe(false)).topicAuthorizedOperations, -(2 ** 31));
  }));

test('topics are described in pages, each of which begins where the last one ended', () =>
  withCluster({ listen: { port: 0 }, partitions: 3 }, async (cluster) => {
    await cluster.admin.createTopic('a', { partitions: 2 });
    await cluster.admin.createTopic('z', { partitions: 1 });
    const describe = async (names: string[], responsePartitionLimit: number) => {
      const pages: string[] = [];
      let cursor: { topicName: string; partitionIndex: number } | null = null;
      do {
        const request = { topics: names.map((name) => ({ name })), responsePartitionLimit, cursor };
        const response: Page = await ask(cluster, describeTopicPartitions, request);
        const page = response.topics.map(({ name, partitions, errorCode: error }) => {
          const indexes = partitions.map(({ partitionIndex }) => partitionIndex);
          return error === 0 ? `${name} ${indexes}` : `${name} ${errorCode(error)}`;
        });
        pages.push(page.join('; '));
        cursor = response.nextCursor;
      } while (cursor !== null);
      return pages;
    };
    assert.equal(await describe([], 2), ['a 0,1', 't 0,1', 't 2; z 0']);
    assert.equal(await describe([], 100), ['a 0,1; t 0,1,2; z 0']);
    assert.equal(await describe(['z', 'u', 'a', 'a'], 2), ['a 0,1', 'u UNKNOWN_TOPIC_OR_PARTITION; z 0']);
    const { topics } = await ask(cluster, describeTopicPartitions, { topics: [{ name: 'a' }] });
    const [partition] = topics[0].partitions;
    const { leader, isr, replicas } = partitionOf(cluster, 0, 'a');
    assert.equal([partition.leaderId, partition.isrNodes, partition.replicaNodes], [leader, isr, replicas]);
    // Java's client fails on null.
    assert.equal([partition.eligibleLeaderReplicas, partition.lastKnownElr], [[], []]);
  }));

test('the metadata quorum is described with the log of each broker', () =>
  withCluster({ listen: { port: 0 }, brokers: 4, controllers: 3 }, async (cluster) => {
    const topics = ['__cluster_metadata', 't'].map((topicName) => ({
      topicName,
      partitions: [{ partitionIndex: 0 }],
    }));
    const response = await ask(cluster, describeQuorum, { topics });
    const [[quorum], [other]] = response.topics.map(({ partitions }) => partitions);
    const { leaderId, term, offset, voters } = cluster.status().quorum;
    assert.equal([quorum.leaderId, quorum.leaderEpoch, quorum.highWatermark], [leaderId, term, offset + 1]);
    assert.equal(
      quorum.currentVoters.map(({ replicaId }) => replicaId),
      voters,
    );
    assert.equal(
      quorum.observers.map(({ replicaId }) => replicaId),
      [4],
    );
    for (const { logEndOffset } of quorum.currentVoters) assert.is(logEndOffset, offset + 1);
    assert.is(errorCode(other.errorCode), 'UNKNOWN_TOPIC_OR_PARTITION');
    const ports = response.nodes.map(({ listeners }) => `${listeners[0].host}:${listeners[0].port}`);
    assert.equal(ports, cluster.addresses.slice(0, 3));
  }));

test('tools learn that everything is allowed, and which version of Kafka they talk to', () =>
  withCluster({ listen: { port: 0 }, brokers: 1 }, async (cluster) => {
    const everything = { resourceTypeFilter: 1, patternTypeFilter: 1, operation: 1, permissionType: 1 };
    const rules = await ask(cluster, describeAcls, everything);
    assert.equal([errorCode(rules.errorCode), rules.resources], ['NONE', []]);
    const { finalizedFeatures } = await ask(cluster, apiVersions, {}, 4);
    assert.equal(
      finalizedFeatures.map(({ name, maxVersionLevel }) => [name, maxVersionLevel]),
      [
        ['group.version', 1],
        ['metadata.version', 21],
        ['transaction.version', 2],
      ],
    );
  }));

test('share groups are not offered, and groups have no properties', () =>
  withCluster({ listen: { port: 0 }, brokers: 1 }, async (cluster) => {
    const { apiKeys, supportedFeatures } = await ask(cluster, apiVersions, {}, 4);
    const shareKeys = [76, 77, 78, 79, 83, 84, 85, 86, 87, 90, 91, 92, 10_010, 10_011, 10_012];
    assert.equal(
      apiKeys.filter(({ apiKey }) => shareKeys.includes(apiKey)),
      [],
    );
    assert.not.ok(supportedFeatures.some(({ name }) => name === 'share.version'));

    const group = { resourceType: RESOURCE.group, resourceName: 'g' };
    const [described] = (await ask(cluster, describeConfigs, { resources: [group] })).results;
    assert.equal([errorCode(described.errorCode), described.configs], ['NONE', []]);
    const alter = async (configOperation: number) => {
      const configs = [{ name: 'share.auto.offset.reset', configOperation, value: 'earliest' }];
      const { responses } = await ask(cluster, incrementalAlterConfigs, {
        resources: [{ ...group, configs }],
      });
      return errorCode(responses[0].errorCode);
    };
    assert.is(await alter(CONFIG_OPERATION.set), 'INVALID_CONFIG');
    assert.is(await alter(CONFIG_OPERATION.delete), 'NONE');
  }));

test.run();
