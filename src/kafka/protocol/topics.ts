import {
  array,
  bool,
  int8,
  int16,
  int32,
  nullableArray,
  nullableString,
  nullableStruct,
  nullableStructArray,
  string,
  structArray,
  uuid,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

const config = { name: string(), value: nullableString() };
const resource = { resourceType: int8(), resourceName: string() };

export const metadata = api({
  key: 3,
  name: 'Metadata',
  versions: [0, 13],
  flexibleFrom: 9,
  request: {
    topics: nullableStructArray(
      {
        topicId: uuid({ from: 10 }),
        name: nullableString({ nullableFrom: 10 }),
      },
      { nullableFrom: 1, default: [] },
    ),
    allowAutoTopicCreation: bool({ from: 4, default: true }),
    includeClusterAuthorizedOperations: bool({ from: 8, to: 10 }),
    includeTopicAuthorizedOperations: bool({ from: 8 }),
  },
  response: {
    throttleTimeMs: int32({ from: 3 }),
    brokers: structArray({
      nodeId: int32(),
      host: string(),
      port: int32(),
      rack: nullableString({ from: 1 }),
    }),
    clusterId: nullableString({ from: 2 }),
    controllerId: int32({ from: 1, default: -1 }),
    topics: structArray({
      errorCode: int16(),
      name: nullableString({ nullableFrom: 12 }),
      topicId: uuid({ from: 10 }),
      isInternal: bool({ from: 1 }),
      partitions: structArray({
        errorCode: int16(),
        partitionIndex: int32(),
        leaderId: int32(),
        leaderEpoch: int32({ from: 7, default: -1 }),
        replicaNodes: array(int32()),
        isrNodes: array(int32()),
        offlineReplicas: array(int32(), { from: 5 }),
      }),
      topicAuthorizedOperations: int32({ from: 8, default: -2147483648 }),
    }),
    clusterAuthorizedOperations: int32({ from: 8, to: 10, default: -2147483648 }),
    errorCode: int16({ from: 13 }),
  },
});

export const createTopics = api({
  key: 19,
  name: 'CreateTopics',
  isDelayed: true,
  versions: [0, 7],
  flexibleFrom: 5,
  request: {
    topics: structArray({
      name: string(),
      numPartitions: int32(),
      replicationFactor: int16(),
      assignments: structArray({
        partitionIndex: int32(),
        brokerIds: array(int32()),
      }),
      configs: structArray(config),
    }),
    timeoutMs: int32({ default: 60000 }),
    validateOnly: bool({ from: 1 }),
  },
  response: {
    throttleTimeMs: int32({ from: 2 }),
    topics: structArray({
      name: string(),
      topicId: uuid({ from: 7 }),
      errorCode: int16(),
      errorMessage: nullableString({ from: 1 }),
      topicConfigErrorCode: int16({ from: 5, tag: 0 }),
      numPartitions: int32({ from: 5, default: -1 }),
      replicationFactor: int16({ from: 5, default: -1 }),
      configs: nullableStructArray(
        {
          name: string(),
          value: nullableString(),
          readOnly: bool(),
          configSource: int8({ default: -1 }),
          isSensitive: bool(),
        },
        { from: 5 },
      ),
    }),
  },
});

export const deleteTopics = api({
  key: 20,
  name: 'DeleteTopics',
  isDelayed: true,
  versions: [0, 6],
  flexibleFrom: 4,
  request: {
    topics: structArray(
      {
        name: nullableString(),
        topicId: uuid(),
      },
      { from: 6 },
    ),
    topicNames: array(string(), { to: 5 }),
    timeoutMs: int32(),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    responses: structArray({
      name: nullableString({ nullableFrom: 6 }),
      topicId: uuid({ from: 6 }),
      errorCode: int16(),
      errorMessage: nullableString({ from: 5 }),
    }),
  },
});

export const createPartitions = api({
  key: 37,
  name: 'CreatePartitions',
  isDelayed: true,
  versions: [0, 3],
  flexibleFrom: 2,
  request: {
    topics: structArray({
      name: string(),
      count: int32(),
      assignments: nullableStructArray({
        brokerIds: array(int32()),
      }),
    }),
    timeoutMs: int32(),
    validateOnly: bool(),
  },
  response: {
    throttleTimeMs: int32(),
    results: structArray({
      name: string(),
      errorCode: int16(),
      errorMessage: nullableString(),
    }),
  },
});

const cursor = nullableStruct({ topicName: string(), partitionIndex: int32() });

export const describeTopicPartitions = api({
  key: 75,
  name: 'DescribeTopicPartitions',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    topics: structArray({
      name: string(),
    }),
    responsePartitionLimit: int32({ default: 2000 }),
    cursor,
  },
  response: {
    throttleTimeMs: int32(),
    topics: structArray({
      errorCode: int16(),
      name: nullableString(),
      topicId: uuid(),
      isInternal: bool(),
      partitions: structArray({
        errorCode: int16(),
        partitionIndex: int32(),
        leaderId: int32(),
        leaderEpoch: int32({ default: -1 }),
        replicaNodes: array(int32()),
        isrNodes: array(int32()),
        eligibleLeaderReplicas: nullableArray(int32()),
        lastKnownElr: nullableArray(int32()),
        offlineReplicas: array(int32()),
      }),
      topicAuthorizedOperations: int32({ default: -2147483648 }),
    }),
    nextCursor: cursor,
  },
});

export const describeConfigs = api({
  key: 32,
  name: 'DescribeConfigs',
  versions: [0, 4],
  flexibleFrom: 4,
  request: {
    resources: structArray({
      ...resource,
      configurationKeys: nullableArray(string()),
    }),
    includeSynonyms: bool({ from: 1 }),
    includeDocumentation: bool({ from: 3 }),
  },
  response: {
    throttleTimeMs: int32(),
    results: structArray({
      errorCode: int16(),
      errorMessage: nullableString(),
      ...resource,
      configs: structArray({
        name: string(),
        value: nullableString(),
        readOnly: bool(),
        isDefault: bool({ to: 0 }),
        configSource: int8({ from: 1, default: -1 }),
        isSensitive: bool(),
        synonyms: structArray(
          {
            name: string(),
            value: nullableString(),
            source: int8(),
          },
          { from: 1 },
        ),
        configType: int8({ from: 3 }),
        documentation: nullableString({ from: 3 }),
      }),
    }),
  },
});

const alterConfigsResponse = {
  throttleTimeMs: int32(),
  responses: structArray({ errorCode: int16(), errorMessage: nullableString(), ...resource }),
};

export const alterConfigs = api({
  key: 33,
  name: 'AlterConfigs',
  versions: [0, 2],
  flexibleFrom: 2,
  request: {
    resources: structArray({
      ...resource,
      configs: structArray(config),
    }),
    validateOnly: bool(),
  },
  response: alterConfigsResponse,
});

export const incrementalAlterConfigs = api({
  key: 44,
  name: 'IncrementalAlterConfigs',
  isDelayed: true,
  versions: [0, 1],
  flexibleFrom: 1,
  request: {
    resources: structArray({
      ...resource,
      configs: structArray({
        name: string(),
        configOperation: int8(),
        value: nullableString(),
      }),
    }),
    validateOnly: bool(),
  },
  response: alterConfigsResponse,
});

export const electLeaders = api({
  key: 43,
  name: 'ElectLeaders',
  isDelayed: true,
  versions: [0, 2],
  flexibleFrom: 2,
  request: {
    electionType: int8({ from: 1 }),
    topicPartitions: nullableStructArray({
      topic: string(),
      partitions: array(int32()),
    }),
    timeoutMs: int32({ default: 60000 }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16({ from: 1 }),
    replicaElectionResults: structArray({
      topic: string(),
      partitionResult: structArray({
        partitionId: int32(),
        errorCode: int16(),
        errorMessage: nullableString(),
      }),
    }),
  },
});

export const alterPartitionReassignments = api({
  key: 45,
  name: 'AlterPartitionReassignments',
  isDelayed: true,
  versions: [0, 1],
  flexibleFrom: 0,
  request: {
    timeoutMs: int32({ default: 60000 }),
    allowReplicationFactorChange: bool({ from: 1, default: true }),
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        replicas: nullableArray(int32()),
      }),
    }),
  },
  response: {
    throttleTimeMs: int32(),
    allowReplicationFactorChange: bool({ from: 1, default: true }),
    errorCode: int16(),
    errorMessage: nullableString(),
    responses: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        errorCode: int16(),
        errorMessage: nullableString(),
      }),
    }),
  },
});

export const listPartitionReassignments = api({
  key: 46,
  name: 'ListPartitionReassignments',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    timeoutMs: int32({ default: 60000 }),
    topics: nullableStructArray({
      name: string(),
      partitionIndexes: array(int32()),
    }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    errorMessage: nullableString(),
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        replicas: array(int32()),
        addingReplicas: array(int32()),
        removingReplicas: array(int32()),
      }),
    }),
  },
});
