// Requests that name tens of thousands of topics, groups or partitions which do not exist.
// time limit: 180 s
// real threads
import { BroadcastChannel } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BROKER_SESSION_MS } from '../../../src/engine/common/limits.ts';
import {
  deleteGroups,
  describeGroups,
  findCoordinator,
  offsetCommit,
  offsetFetch,
  offsetForLeaderEpoch,
} from '../../../src/groups/protocol/groups.ts';
import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { deleteRecords, describeProducers, fetch, listOffsets } from '../../../src/kafka/protocol/records.ts';
import {
  alterConfigs,
  alterPartitionReassignments,
  createPartitions,
  createTopics,
  deleteTopics,
  describeConfigs,
  describeTopicPartitions,
  electLeaders,
  incrementalAlterConfigs,
  listPartitionReassignments,
  metadata,
} from '../../../src/kafka/protocol/topics.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { until, withCluster } from '../../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../../threads/wire-client.ts';
import { cpuMs } from '../../tools/cpu-time.ts';

const NAMES = 3_000;
/** Topics that a request for metadata may create. */
const MAX_CREATED = 100;

const names = Array.from({ length: NAMES }, (_, n) => `missing-${n}`);
const each = <T>(make: (name: string) => T): T[] => names.map(make);
const partitions = [{ partition: 0, partitionIndex: 0, fetchOffset: 0, partitionMaxBytes: 1, replicas: [1] }];

const requests: readonly (readonly [Api, number, object])[] = [
  [fetch, 12, { maxWaitMs: 0, topics: each((topic) => ({ topic, partitions })) }],
  [listOffsets, 7, { topics: each((name) => ({ name, partitions })) }],
  [metadata, 12, { topics: each((name) => ({ name })), allowAutoTopicCreation: false }],
  [metadata, 12, { topics: each((name) => ({ name })), allowAutoTopicCreation: true }],
  [offsetCommit, 8, { groupId: 'g', topics: each((name) => ({ name, partitions })) }],
  [offsetFetch, 8, { groups: each((groupId) => ({ groupId, topics: null })) }],
  [findCoordinator, 4, { coordinatorKeys: names }],
  [describeGroups, 5, { groups: names }],
  [
    createTopics,
    7,
    { topics: each((name) => ({ name, numPartitions: 0, replicationFactor: 1 })), timeoutMs: 1000 },
  ],
  [deleteTopics, 6, { topics: each((name) => ({ name })), timeoutMs: 1000 }],
  [deleteRecords, 2, { topics: each((name) => ({ name, partitions })), timeoutMs: 1000 }],
  [offsetForLeaderEpoch, 4, { topics: each((topic) => ({ topic, partitions })) }],
  [describeConfigs, 4, { resources: each((resourceName) => ({ resourceType: 2, resourceName })) }],
  [alterConfigs, 2, { resources: each((resourceName) => ({ resourceType: 2, resourceName })) }],
  [incrementalAlterConfigs, 1, { resources: each((resourceName) => ({ resourceType: 2, resourceName })) }],
  [createPartitions, 3, { topics: each((name) => ({ name, count: 2 })), timeoutMs: 1000 }],
  [deleteGroups, 2, { groupsNames: names }],
  [electLeaders, 2, { topicPartitions: each((topic) => ({ topic, partitions: [0] })), timeoutMs: 1000 }],
  [alterPartitionReassignments, 0, { topics: each((name) => ({ name, partitions })), timeoutMs: 1000 }],
  [listPartitionReassignments, 0, { topics: each((name) => ({ name, partitionIndexes: [0] })) }],
  [describeProducers, 0, { topics: each((name) => ({ name, partitionIndexes: [0] })) }],
  [describeTopicPartitions, 0, { topics: each((name) => ({ name })), responsePartitionLimit: 2000 }],
];

/** The main thread takes changes one after the other, so its responses come singly. */
const changes = new Set<Api>([
  createTopics,
  deleteTopics,
  deleteRecords,
  alterConfigs,
  incrementalAlterConfigs,
  createPartitions,
  alterPartitionReassignments,
]);

test('no thread gets a message for each name, and no broker is blocked for as long as its session', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const client = await WireClient.connect(cluster.addresses[0]);
    const other = await WireClient.connect(cluster.addresses[0]);
    // All threads of the cluster hear what each of them asks the main thread.
    const channel = new BroadcastChannel(`tidemark ${cluster.handle.clusterId}`);
    channel.unref();
    let messages = 0;
    channel.onmessage = () => {
      messages += 1;
    };
    let created = 0;
    for (const [n, [api, version, request]] of requests.entries()) {
      messages = 0;
      client.socket.write(encodeRequest(api, version, request, n));
      await until(`${api.name} gets a response`, async () => {
        const beganMs = cpuMs();
        await other.ask(apiVersions, 0, {});
        const blockedMs = cpuMs() - beganMs;
        assert.ok(blockedMs < BROKER_SESSION_MS, `${api.name} blocked for ${blockedMs} ms of CPU time`);
        return client.responded.includes(n);
      });
      const { brokers, topics } = cluster.status();
      created = Math.max(created, topics.filter(({ name }) => names.includes(name)).length);
      assert.equal(new Set(brokers.map(({ state }) => state)), new Set(['running']));
      const allowed = changes.has(api) ? NAMES * 1.2 : NAMES / 5;
      assert.ok(messages < allowed, `${messages} messages for ${api.name}`);
    }
    assert.is(created, MAX_CREATED);
    channel.close();
    await Promise.all([client.close(), other.close()]);
  }));

test.run();
