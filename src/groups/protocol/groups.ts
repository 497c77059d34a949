import {
  array,
  bool,
  bytes,
  int8,
  int16,
  int32,
  int64,
  nullableArray,
  nullableString,
  nullableStruct,
  nullableStructArray,
  string,
  struct,
  structArray,
  uuid,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

const partitionResult = { partitionIndex: int32(), errorCode: int16() };

export const offsetCommit = api({
  key: 8,
  name: 'OffsetCommit',
  versions: [0, 10],
  flexibleFrom: 8,
  request: {
    groupId: string(),
    generationIdOrMemberEpoch: int32({ from: 1, default: -1 }),
    memberId: string({ from: 1 }),
    groupInstanceId: nullableString({ from: 7 }),
    retentionTimeMs: int64({ from: 2, to: 4, default: -1 }),
    topics: structArray({
      name: string({ to: 9 }),
      topicId: uuid({ from: 10 }),
      partitions: structArray({
        partitionIndex: int32(),
        committedOffset: int64(),
        committedLeaderEpoch: int32({ from: 6, default: -1 }),
        commitTimestamp: int64({ from: 1, to: 1, default: -1 }),
        committedMetadata: nullableString(),
      }),
    }),
  },
  response: {
    throttleTimeMs: int32({ from: 3 }),
    topics: structArray({
      name: string({ to: 9 }),
      topicId: uuid({ from: 10 }),
      partitions: structArray(partitionResult),
    }),
  },
});

const fetchedOffsets = structArray({
  partitionIndex: int32(),
  committedOffset: int64(),
  committedLeaderEpoch: int32({ from: 5, default: -1 }),
  metadata: nullableString(),
  errorCode: int16(),
});

export const offsetFetch = api({
  key: 9,
  name: 'OffsetFetch',
  versions: [0, 10],
  flexibleFrom: 6,
  request: {
    groupId: string({ to: 7 }),
    topics: nullableStructArray(
      { name: string(), partitionIndexes: array(int32()) },
      { to: 7, nullableFrom: 2, default: [] },
    ),
    groups: structArray(
      {
        groupId: string(),
        memberId: nullableString({ from: 9 }),
        memberEpoch: int32({ from: 9, default: -1 }),
        topics: nullableStructArray({
          name: string({ to: 9 }),
          topicId: uuid({ from: 10 }),
          partitionIndexes: array(int32()),
        }),
      },
      { from: 8 },
    ),
    requireStable: bool({ from: 7 }),
  },
  response: {
    throttleTimeMs: int32({ from: 3 }),
    topics: structArray({ name: string(), partitions: fetchedOffsets }, { to: 7 }),
    errorCode: int16({ from: 2, to: 7 }),
    groups: structArray(
      {
        groupId: string(),
        topics: structArray({
          name: string({ to: 9 }),
          topicId: uuid({ from: 10 }),
          partitions: fetchedOffsets,
        }),
        errorCode: int16(),
      },
      { from: 8 },
    ),
  },
});

export const findCoordinator = api({
  key: 10,
  name: 'FindCoordinator',
  versions: [0, 6],
  flexibleFrom: 3,
  request: {
    key: string({ to: 3 }),
    keyType: int8({ from: 1 }),
    coordinatorKeys: array(string(), { from: 4 }),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    errorCode: int16({ to: 3 }),
    errorMessage: nullableString({ from: 1, to: 3 }),
    nodeId: int32({ to: 3 }),
    host: string({ to: 3 }),
    port: int32({ to: 3 }),
    coordinators: structArray(
      {
        key: string(),
        nodeId: int32(),
        host: string(),
        port: int32(),
        errorCode: int16(),
        errorMessage: nullableString(),
      },
      { from: 4 },
    ),
  },
});

export const joinGroup = api({
  key: 11,
  name: 'JoinGroup',
  isDelayed: true,
  versions: [0, 9],
  flexibleFrom: 6,
  request: {
    groupId: string(),
    sessionTimeoutMs: int32(),
    rebalanceTimeoutMs: int32({ from: 1, default: -1 }),
    memberId: string(),
    groupInstanceId: nullableString({ from: 5 }),
    protocolType: string(),
    protocols: structArray({
      name: string(),
      metadata: bytes(),
    }),
    reason: nullableString({ from: 8 }),
  },
  response: {
    throttleTimeMs: int32({ from: 2 }),
    errorCode: int16(),
    generationId: int32({ default: -1 }),
    protocolType: nullableString({ from: 7 }),
    protocolName: nullableString({ nullableFrom: 7 }),
    leader: string(),
    skipAssignment: bool({ from: 9 }),
    memberId: string(),
    members: structArray({
      memberId: string(),
      groupInstanceId: nullableString({ from: 5 }),
      metadata: bytes(),
    }),
  },
});

export const heartbeat = api({
  key: 12,
  name: 'Heartbeat',
  versions: [0, 4],
  flexibleFrom: 4,
  request: {
    groupId: string(),
    generationId: int32(),
    memberId: string(),
    groupInstanceId: nullableString({ from: 3 }),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    errorCode: int16(),
  },
});

export const leaveGroup = api({
  key: 13,
  name: 'LeaveGroup',
  versions: [0, 5],
  flexibleFrom: 4,
  request: {
    groupId: string(),
    memberId: string({ to: 2 }),
    members: structArray(
      {
        memberId: string(),
        groupInstanceId: nullableString(),
        reason: nullableString({ from: 5 }),
      },
      { from: 3 },
    ),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    errorCode: int16(),
    members: structArray(
      {
        memberId: string(),
        groupInstanceId: nullableString(),
        errorCode: int16(),
      },
      { from: 3 },
    ),
  },
});

export const syncGroup = api({
  key: 14,
  name: 'SyncGroup',
  isDelayed: true,
  versions: [0, 5],
  flexibleFrom: 4,
  request: {
    groupId: string(),
    generationId: int32(),
    memberId: string(),
    groupInstanceId: nullableString({ from: 3 }),
    protocolType: nullableString({ from: 5 }),
    protocolName: nullableString({ from: 5 }),
    assignments: structArray({
      memberId: string(),
      assignment: bytes(),
    }),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    errorCode: int16(),
    protocolType: nullableString({ from: 5 }),
    protocolName: nullableString({ from: 5 }),
    assignment: bytes(),
  },
});

export const describeGroups = api({
  key: 15,
  name: 'DescribeGroups',
  versions: [0, 6],
  flexibleFrom: 5,
  request: {
    groups: array(string()),
    includeAuthorizedOperations: bool({ from: 3 }),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    groups: structArray({
      errorCode: int16(),
      errorMessage: nullableString({ from: 6 }),
      groupId: string(),
      groupState: string(),
      protocolType: string(),
      protocolData: string(),
      members: structArray({
        memberId: string(),
        groupInstanceId: nullableString({ from: 4 }),
        clientId: string(),
        clientHost: string(),
        memberMetadata: bytes(),
        memberAssignment: bytes(),
      }),
      authorizedOperations: int32({ from: 3, default: -2147483648 }),
    }),
  },
});

export const listGroups = api({
  key: 16,
  name: 'ListGroups',
  versions: [0, 5],
  flexibleFrom: 3,
  request: {
    statesFilter: array(string(), { from: 4 }),
    typesFilter: array(string(), { from: 5 }),
  },
  response: {
    throttleTimeMs: int32({ from: 1 }),
    errorCode: int16(),
    groups: structArray({
      groupId: string(),
      protocolType: string(),
      groupState: string({ from: 4 }),
      groupType: string({ from: 5 }),
    }),
  },
});

export const deleteGroups = api({
  key: 42,
  name: 'DeleteGroups',
  versions: [0, 3],
  flexibleFrom: 2,
  request: {
    groupsNames: array(string()),
  },
  response: {
    throttleTimeMs: int32(),
    results: structArray({
      groupId: string(),
      errorCode: int16(),
      errorMessage: nullableString({ from: 3 }),
    }),
  },
});

export const offsetForLeaderEpoch = api({
  key: 23,
  name: 'OffsetForLeaderEpoch',
  versions: [0, 4],
  flexibleFrom: 4,
  request: {
    replicaId: int32({ from: 3, default: -2 }),
    topics: structArray({
      topic: string(),
      partitions: structArray({
        partition: int32(),
        currentLeaderEpoch: int32({ from: 2, default: -1 }),
        leaderEpoch: int32(),
      }),
    }),
  },
  response: {
    throttleTimeMs: int32({ from: 2 }),
    topics: structArray({
      topic: string(),
      partitions: structArray({
        errorCode: int16(),
        partition: int32(),
        leaderEpoch: int32({ from: 1, default: -1 }),
        endOffset: int64({ default: -1 }),
      }),
    }),
  },
});

export const offsetDelete = api({
  key: 47,
  name: 'OffsetDelete',
  versions: [0, 0],
  request: {
    groupId: string(),
    topics: structArray({
      name: string(),
      partitions: structArray({
        partitionIndex: int32(),
      }),
    }),
  },
  response: {
    errorCode: int16(),
    throttleTimeMs: int32(),
    topics: structArray({
      name: string(),
      partitions: structArray(partitionResult),
    }),
  },
});

const topicPartitions = struct({ topicId: uuid(), partitions: array(int32()) });

export const consumerGroupHeartbeat = api({
  key: 68,
  name: 'ConsumerGroupHeartbeat',
  versions: [0, 1],
  flexibleFrom: 0,
  request: {
    groupId: string(),
    memberId: string(),
    /** 0 to join, -1 to leave, -2 for a static member that leaves temporarily. */
    memberEpoch: int32(),
    instanceId: nullableString(),
    rackId: nullableString(),
    rebalanceTimeoutMs: int32({ default: -1 }),
    subscribedTopicNames: nullableArray(string()),
    subscribedTopicRegex: nullableString({ from: 1, nullableFrom: 1 }),
    serverAssignor: nullableString(),
    topicPartitions: nullableArray(topicPartitions),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    errorMessage: nullableString(),
    memberId: nullableString(),
    memberEpoch: int32(),
    heartbeatIntervalMs: int32(),
    assignment: nullableStruct({ topicPartitions: array(topicPartitions) }),
  },
});

const assignment = struct({
  topicPartitions: structArray({ topicId: uuid(), topicName: string(), partitions: array(int32()) }),
});

export const consumerGroupDescribe = api({
  key: 69,
  name: 'ConsumerGroupDescribe',
  versions: [0, 1],
  flexibleFrom: 0,
  request: {
    groupIds: array(string()),
    includeAuthorizedOperations: bool(),
  },
  response: {
    throttleTimeMs: int32(),
    groups: structArray({
      errorCode: int16(),
      errorMessage: nullableString(),
      groupId: string(),
      groupState: string(),
      groupEpoch: int32(),
      assignmentEpoch: int32(),
      assignorName: string(),
      members: structArray({
        memberId: string(),
        instanceId: nullableString(),
        rackId: nullableString(),
        memberEpoch: int32(),
        clientId: string(),
        clientHost: string(),
        subscribedTopicNames: array(string()),
        subscribedTopicRegex: nullableString(),
        assignment,
        targetAssignment: assignment,
        /** 0: classic protocol, 1: consumer protocol. */
        memberType: int8({ from: 1, default: -1 }),
      }),
      authorizedOperations: int32({ default: -2147483648 }),
    }),
  },
});
