import {
  array,
  bool,
  int8,
  int16,
  int32,
  int64,
  nullableString,
  nullableStructArray,
  string,
  struct,
  structArray,
  uint16,
  uuid,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

export const apiVersions = api({
  key: 18,
  name: 'ApiVersions',
  versions: [0, 5],
  flexibleFrom: 3,
  request: {
    clientSoftwareName: string({ from: 3 }),
    clientSoftwareVersion: string({ from: 3 }),
    clusterId: nullableString({ from: 5 }),
    nodeId: int32({ from: 5, default: -1 }),
  },
  response: {
    errorCode: int16(),
    apiKeys: structArray({
      apiKey: int16(),
      minVersion: int16(),
      maxVersion: int16(),
    }),
    throttleTimeMs: int32({ from: 1 }),
    supportedFeatures: structArray(
      {
        name: string(),
        minVersion: int16(),
        maxVersion: int16(),
      },
      { from: 3, tag: 0 },
    ),
    finalizedFeaturesEpoch: int64({ from: 3, default: -1, tag: 1 }),
    finalizedFeatures: structArray(
      {
        name: string(),
        maxVersionLevel: int16(),
        minVersionLevel: int16(),
      },
      { from: 3, tag: 2 },
    ),
    zkMigrationReady: bool({ from: 3, tag: 3 }),
  },
});

export const describeLogDirs = api({
  key: 35,
  name: 'DescribeLogDirs',
  versions: [0, 5],
  flexibleFrom: 2,
  request: {
    topics: nullableStructArray({
      topic: string(),
      partitions: array(int32()),
    }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16({ from: 3 }),
    results: structArray({
      errorCode: int16(),
      logDir: string(),
      topics: structArray({
        name: string(),
        partitions: structArray({
          partitionIndex: int32(),
          partitionSize: int64(),
          offsetLag: int64(),
          isFutureKey: bool(),
        }),
      }),
      totalBytes: int64({ from: 4, default: -1 }),
      usableBytes: int64({ from: 4, default: -1 }),
      isCordoned: bool({ from: 5 }),
    }),
  },
});

const replicaState = struct({
  replicaId: int32(),
  replicaDirectoryId: uuid({ from: 2 }),
  logEndOffset: int64(),
  lastFetchTimestamp: int64({ from: 1, default: -1 }),
  lastCaughtUpTimestamp: int64({ from: 1, default: -1 }),
});

export const describeQuorum = api({
  key: 55,
  name: 'DescribeQuorum',
  versions: [0, 2],
  flexibleFrom: 0,
  request: {
    topics: structArray({
      topicName: string(),
      partitions: structArray({
        partitionIndex: int32(),
      }),
    }),
  },
  response: {
    errorCode: int16(),
    errorMessage: nullableString({ from: 2 }),
    topics: structArray({
      topicName: string(),
      partitions: structArray({
        partitionIndex: int32(),
        errorCode: int16(),
        errorMessage: nullableString({ from: 2 }),
        leaderId: int32(),
        leaderEpoch: int32(),
        highWatermark: int64(),
        currentVoters: array(replicaState),
        observers: array(replicaState),
      }),
    }),
    nodes: structArray(
      {
        nodeId: int32(),
        listeners: structArray({
          name: string(),
          host: string(),
          port: uint16(),
        }),
      },
      { from: 2 },
    ),
  },
});

export const describeCluster = api({
  key: 60,
  name: 'DescribeCluster',
  versions: [0, 2],
  flexibleFrom: 0,
  request: {
    includeClusterAuthorizedOperations: bool(),
    endpointType: int8({ from: 1, default: 1 }),
    includeFencedBrokers: bool({ from: 2 }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    errorMessage: nullableString(),
    endpointType: int8({ from: 1, default: 1 }),
    clusterId: string(),
    controllerId: int32({ default: -1 }),
    brokers: structArray({
      brokerId: int32(),
      host: string(),
      port: int32(),
      rack: nullableString(),
      isFenced: bool({ from: 2 }),
    }),
    clusterAuthorizedOperations: int32({ default: -2147483648 }),
  },
});
