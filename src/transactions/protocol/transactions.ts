import {
  array,
  bool,
  int8,
  int16,
  int32,
  int64,
  nullableString,
  string,
  struct,
  structArray,
  timestamp,
  uuid,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

export const initProducerId = api({
  key: 22,
  name: 'InitProducerId',
  versions: [0, 6],
  flexibleFrom: 2,
  waitsForSync: true,
  request: {
    transactionalId: nullableString(),
    transactionTimeoutMs: int32(),
    producerId: int64({ from: 3, default: -1 }),
    producerEpoch: int16({ from: 3, default: -1 }),
    enable2Pc: bool({ from: 6 }),
    keepPreparedTxn: bool({ from: 6 }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    producerId: int64({ default: -1 }),
    producerEpoch: int16(),
    ongoingTxnProducerId: int64({ from: 6, default: -1 }),
    ongoingTxnProducerEpoch: int16({ from: 6, default: -1 }),
  },
});

const producer = { transactionalId: string(), producerId: int64(), producerEpoch: int16() };

const topics = struct({
  name: string(),
  partitions: array(int32()),
});

const topicResults = struct({
  name: string(),
  resultsByPartition: structArray({ partitionIndex: int32(), partitionErrorCode: int16() }),
});

/** Clients use the versions up to 3. Brokers use the newer ones, which can contain several transactions. */
export const addPartitionsToTxn = api({
  key: 24,
  name: 'AddPartitionsToTxn',
  versions: [0, 5],
  flexibleFrom: 3,
  waitsForSync: true,
  request: {
    transactions: structArray(
      {
        ...producer,
        verifyOnly: bool(),
        topics: array(topics),
      },
      { from: 4 },
    ),
    v3AndBelowTransactionalId: string({ to: 3 }),
    v3AndBelowProducerId: int64({ to: 3 }),
    v3AndBelowProducerEpoch: int16({ to: 3 }),
    v3AndBelowTopics: array(topics, { to: 3 }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16({ from: 4 }),
    resultsByTransaction: structArray(
      { transactionalId: string(), topicResults: array(topicResults) },
      { from: 4 },
    ),
    resultsByTopicV3AndBelow: array(topicResults, { to: 3 }),
  },
});

export const addOffsetsToTxn = api({
  key: 25,
  name: 'AddOffsetsToTxn',
  versions: [0, 4],
  flexibleFrom: 3,
  waitsForSync: true,
  request: {
    ...producer,
    groupId: string(),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
  },
});

export const endTxn = api({
  key: 26,
  name: 'EndTxn',
  versions: [0, 5],
  flexibleFrom: 3,
  waitsForSync: true,
  request: {
    ...producer,
    committed: bool(),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    producerId: int64({ from: 5, default: -1 }),
    producerEpoch: int16({ from: 5, default: -1 }),
  },
});

export const writeTxnMarkers = api({
  key: 27,
  name: 'WriteTxnMarkers',
  versions: [0, 2],
  flexibleFrom: 1,
  request: {
    markers: structArray({
      producerId: int64(),
      producerEpoch: int16(),
      transactionResult: bool(),
      topics: structArray({ name: string(), partitionIndexes: array(int32()) }),
      coordinatorEpoch: int32(),
      transactionVersion: int8({ from: 2 }),
    }),
  },
  response: {
    markers: structArray({
      producerId: int64(),
      topics: structArray({
        name: string(),
        partitions: structArray({ partitionIndex: int32(), errorCode: int16() }),
      }),
    }),
  },
});

export const txnOffsetCommit = api({
  key: 28,
  name: 'TxnOffsetCommit',
  versions: [0, 6],
  flexibleFrom: 3,
  request: {
    transactionalId: string(),
    groupId: string(),
    producerId: int64(),
    producerEpoch: int16(),
    generationIdOrMemberEpoch: int32({ from: 3, default: -1 }),
    memberId: string({ from: 3 }),
    groupInstanceId: nullableString({ from: 3 }),
    topics: structArray({
      name: string({ to: 5 }),
      topicId: uuid({ from: 6 }),
      partitions: structArray({
        partitionIndex: int32(),
        committedOffset: int64(),
        committedLeaderEpoch: int32({ from: 2, default: -1 }),
        committedMetadata: nullableString(),
      }),
    }),
  },
  response: {
    throttleTimeMs: int32(),
    topics: structArray({
      name: string({ to: 5 }),
      topicId: uuid({ from: 6 }),
      partitions: structArray({ partitionIndex: int32(), errorCode: int16() }),
    }),
  },
});

export const describeTransactions = api({
  key: 65,
  name: 'DescribeTransactions',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    transactionalIds: array(string()),
  },
  response: {
    throttleTimeMs: int32(),
    transactionStates: structArray({
      errorCode: int16(),
      transactionalId: string(),
      transactionState: string(),
      transactionTimeoutMs: int32(),
      transactionStartTimeMs: timestamp(),
      producerId: int64(),
      producerEpoch: int16(),
      topics: structArray({ topic: string(), partitions: array(int32()) }),
    }),
  },
});

export const listTransactions = api({
  key: 66,
  name: 'ListTransactions',
  versions: [0, 2],
  flexibleFrom: 0,
  request: {
    stateFilters: array(string()),
    producerIdFilters: array(int64()),
    durationFilter: int64({ from: 1, default: -1 }),
    transactionalIdPattern: nullableString({ from: 2 }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    unknownStateFilters: array(string()),
    transactionStates: structArray({
      transactionalId: string(),
      producerId: int64(),
      transactionState: string(),
    }),
  },
});
