import {
  array,
  int8,
  int16,
  int32,
  int64,
  nullableString,
  nullableStructArray,
  records,
  string,
  struct,
  structArray,
  uuid,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

// With these fields, a response names the current leader if the client has contacted the wrong broker (KIP-951).
const leader = { leaderId: int32({ default: -1 }), leaderEpoch: int32({ default: -1 }) };
const endpoint = { nodeId: int32(), host: string(), port: int32(), rack: nullableString() };

export const produce = api({
  key: 0,
  name: 'Produce',
  versions: [0, 13],
  flexibleFrom: 9,
  request: {
    transactionalId: nullableString({ from: 3 }),
    acks: int16(),
    timeoutMs: int32(),
    topicData: structArray({
      name: string({ to: 12 }),
      topicId: uuid({ from: 13 }),
      partitionData: structArray({
        index: int32(),
        records: records(),
      }),
    }),
  },
  response: {
    responses: structArray({
      name: string({ to: 12 }),
      topicId: uuid({ from: 13 }),
      partitionResponses: structArray({
        index: int32(),
        errorCode: int16(),
        baseOffset: int64(),
        logAppendTimeMs: int64({ from: 2, default: -1 }),
        logStartOffset: int64({ from: 5, default: -1 }),
        recordErrors: structArray(
          {
            batchIndex: int32(),
            batchIndexErrorMessage: nullableString(),
          },
          { from: 8 },
        ),
        errorMessage: nullableString({ from: 8 }),
        currentLeader: struct(leader, { from: 10, tag: 0 }),
      }),
    }),
    throttleTimeMs: int32({ from: 1 }),
    nodeEndpoints: structArray(endpoint, { from: 10, tag: 0 }),
  },
});

export const fetch = api({
  key: 1,
  name: 'Fetch',
  isDelayed: true,
  versions: [0, 18],
  flexibleFrom: 12,
  request: {
    clusterId: nullableString({ from: 12, tag: 0 }),
    replicaId: int32({ to: 14, default: -1 }),
    replicaState: struct(
      {
        replicaId: int32({ default: -1 }),
        replicaEpoch: int64({ default: -1 }),
      },
      { from: 15, tag: 1 },
    ),
    maxWaitMs: int32(),
    minBytes: int32(),
    maxBytes: int32({ from: 3, default: 2147483647 }),
    isolationLevel: int8({ from: 4 }),
    sessionId: int32({ from: 7 }),
    sessionEpoch: int32({ from: 7, default: -1 }),
    topics: structArray({
      topic: string({ to: 12 }),
      topicId: uuid({ from: 13 }),
      partitions: structArray({
        partition: int32(),
        currentLeaderEpoch: int32({ from: 9, default: -1 }),
        fetchOffset: int64(),
        lastFetchedEpoch: int32({ from: 12, default: -1 }),
        logStartOffset: int64({ from: 5, default: -1 }),
        partitionMaxBytes: int32(),
        replicaDirectoryId: uuid({ from: 17, tag: 0 }),
        highWatermark: int64({ from: 18, default: 2 ** 63, tag: 1 }),
      }),
    }),
    forgottenTopicsData: structArray(
      {
        topic: string({ to: 12 }),
        topicId: uuid({ from: 13 }),
        partitions: array(int32()),
      },
      { from: 7 },
    ),
    rackId: string({ from: 11 }),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    errorCode: int16({ from: 7 }),
    sessionId: int32({ from: 7 }),
    responses: structArray({
      topic: string({ to: 12 }),
      topicId: uuid({ from: 13 }),
      partitions: structArray({
        partitionIndex: int32(),
        errorCode: int16(),
        highWatermark: int64(),
        lastStableOffset: int64({ from: 4, default: -1 }),
        logStartOffset: int64({ from: 5, default: -1 }),
        divergingEpoch: struct(
          {
            epoch: int32({ default: -1 }),
            endOffset: int64({ default: -1 }),
          },
          { from: 12, tag: 0 },
        ),
        currentLeader: struct(leader, { from: 12, tag: 1 }),
        snapshotId: struct(
          {
            endOffset: int64({ default: -1 }),
            epoch: int32({ default: -1 }),
          },
          { from: 12, tag: 2 },
        ),
        abortedTransactions: nullableStructArray(
          {
            producerId: int64(),
            firstOffset: int64(),
          },
          { from: 4 },
        ),
        preferredReadReplica: int32({ from: 11, default: -1 }),
        records: records(),
      }),
    }),
    nodeEndpoints: structArray(endpoint, { from: 16, tag: 0 }),
  },
});

export const listOffsets = api({
  key: 2,
  name: 'ListOffsets',
  versions: [0, 11],
  flexibleFrom: 6,
  request: {
    replicaId: int32(),
    isolationLevel: int8({ from: 2 }),
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        currentLeaderEpoch: int32({ from: 4, default: -1 }),
        timestamp: int64(),
        maxNumOffsets: int32({ to: 0, default: 1 }),
      }),
    }),
    timeoutMs: int32({ from: 10 }),
  },
  response: {
    throttleTimeMs: int32({ from: 2 }),
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        errorCode: int16(),
        oldStyleOffsets: array(int64(), { to: 0 }),
        timestamp: int64({ from: 1, default: -1 }),
        offset: int64({ from: 1, default: -1 }),
        leaderEpoch: int32({ from: 4, default: -1 }),
      }),
    }),
  },
});

export const deleteRecords = api({
  key: 21,
  name: 'DeleteRecords',
  isDelayed: true,
  versions: [0, 2],
  flexibleFrom: 2,
  request: {
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        offset: int64(),
      }),
    }),
    timeoutMs: int32(),
  },
  response: {
    throttleTimeMs: int32(),
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        lowWatermark: int64(),
        errorCode: int16(),
      }),
    }),
  },
});

export const describeProducers = api({
  key: 61,
  name: 'DescribeProducers',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    topics: structArray({
      name: string(),
      partitionIndexes: array(int32()),
    }),
  },
  response: {
    throttleTimeMs: int32(),
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
        errorCode: int16(),
        errorMessage: nullableString(),
        activeProducers: structArray({
          producerId: int64(),
          producerEpoch: int32(),
          lastSequence: int32({ default: -1 }),
          lastTimestamp: int64({ default: -1 }),
          coordinatorEpoch: int32(),
          currentTxnStartOffset: int64({ default: -1 }),
        }),
      }),
    }),
  },
});
