import {
  deleteGroups,
  describeGroups,
  findCoordinator,
  offsetCommit,
  offsetFetch,
  offsetForLeaderEpoch,
} from '../../../src/groups/protocol/groups.ts';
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

/** A request of each kind that names all of these as topics or groups, with its API and version. */
export function requestsFor(names: readonly string[]): (readonly [Api, number, object])[] {
  const timeoutMs = 30_000;
  const each = <T>(make: (name: string) => T): T[] => names.map(make);
  const partitions = [
    { partition: 0, partitionIndex: 0, fetchOffset: 0, partitionMaxBytes: 1, replicas: [1] },
  ];
  return [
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
      { topics: each((name) => ({ name, numPartitions: 0, replicationFactor: 1 })), timeoutMs },
    ],
    [deleteTopics, 6, { topics: each((name) => ({ name })), timeoutMs }],
    [deleteRecords, 2, { topics: each((name) => ({ name, partitions })), timeoutMs }],
    [offsetForLeaderEpoch, 4, { topics: each((topic) => ({ topic, partitions })) }],
    [describeConfigs, 4, { resources: each((resourceName) => ({ resourceType: 2, resourceName })) }],
    [alterConfigs, 2, { resources: each((resourceName) => ({ resourceType: 2, resourceName })) }],
    [incrementalAlterConfigs, 1, { resources: each((resourceName) => ({ resourceType: 2, resourceName })) }],
    [createPartitions, 3, { topics: each((name) => ({ name, count: 2 })), timeoutMs }],
    [deleteGroups, 2, { groupsNames: names }],
    [electLeaders, 2, { topicPartitions: each((topic) => ({ topic, partitions: [0] })), timeoutMs }],
    [alterPartitionReassignments, 0, { topics: each((name) => ({ name, partitions })), timeoutMs }],
    [listPartitionReassignments, 0, { topics: each((name) => ({ name, partitionIndexes: [0] })) }],
    [describeProducers, 0, { topics: each((name) => ({ name, partitionIndexes: [0] })) }],
    [describeTopicPartitions, 0, { topics: each((name) => ({ name })), responsePartitionLimit: 2000 }],
  ];
}

/** The main thread takes changes one after the other, so its responses come singly. */
export const changes = new Set<Api>([
  createTopics,
  deleteTopics,
  deleteRecords,
  alterConfigs,
  incrementalAlterConfigs,
  createPartitions,
  alterPartitionReassignments,
]);
