import { type ErrorCode, errorNumber } from '../../engine/common/errors.ts';
import { newUuid } from '../../engine/platform/random.ts';
import type { RemoteClient, RemoteContext, RequestClient } from '../../rpc/broker/context.ts';
import {
  asyncHandler,
  clusterOf,
  handler,
  type RequestContext,
  shardOfMembers,
} from '../../rpc/broker/context.ts';
import { operationsOn } from '../../rpc/broker/rights.ts';
import { ZERO_UUID } from '../../rpc/protocol/schema/fields.ts';
import type { Decoded } from '../../rpc/protocol/schema/message.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import type { ConsumerGroup, ConsumerGroupState, HeartbeatRequest } from '../core/consumer/consumer-group.ts';
import type { Group, GroupState } from '../core/group.ts';
import type { GroupShard, OffsetCommit } from '../core/group-shard.ts';
import { type JoinAnswer, lengthOf, metadataOf } from '../core/membership.ts';
import { topicIdIn, withoutAddedId, withTopicId } from '../core/offset-metadata.ts';
import type { CommittedOffset, OffsetRecord } from '../core/offsets.ts';
import { CONSUMER_PROTOCOL, decodeSubscription } from '../protocol/consumer-protocol.ts';
import {
  consumerGroupDescribe,
  consumerGroupHeartbeat,
  deleteGroups,
  describeGroups,
  heartbeat,
  joinGroup,
  leaveGroup,
  listGroups,
  offsetCommit,
  offsetDelete,
  offsetFetch,
  syncGroup,
} from '../protocol/groups.ts';
import type { GroupCoordinator } from './group-coordinator.ts';

/** Since this version, requests about offsets name topics by their ids. */
const IDS_FROM = 10;
/** Kafka's default for offset.metadata.max.bytes. Kafka, too, counts characters instead of bytes. */
const METADATA_LENGTH_MAX = 4_096;

/** Writes all offsets of a request as one batch, so that either all of them are committed or none. */
export const offsetCommitHandler = handler(offsetCommit, (context, request, answer) => {
  const { groupId, memberId, groupInstanceId, generationIdOrMemberEpoch } = request;
  const topics = namedTopics(context, request.topics, context.version >= IDS_FROM);
  const respond = (error: ErrorCode): void => answer({ topics: outcomesOf(topics, error) });
  const shard = context.shardOf(groupId);
  if (typeof shard === 'string') {
    respond(shard);
    return;
  }
  const profile = shard.consumers.get(groupId)?.members.get(memberId)?.profile;
  // Members in the new protocol (KIP-848) have to send their epoch, which older versions do not carry.
  if (profile?.classic === null && context.version < 9) {
    respond('UNSUPPORTED');
    return;
  }
  const nowMs = context.nowMs();
  const member = { memberId, instanceId: groupInstanceId, generation: generationIdOrMemberEpoch };
  const offsets = committedOffsets(context, topics, nowMs, shard, request);
  slowDown(context, shard, groupId, offsets);
  shard.commit({ group: groupId, ...member, offsets }, nowMs, (error) => {
    // Clients know GROUP_ID_NOT_FOUND only since version 9.
    respond(error === 'GROUP_ID_NOT_FOUND' && context.version < 9 ? 'ILLEGAL_GENERATION' : error);
  });
});

/** What an offset takes in memory, beside its metadata. */
const OFFSET_BYTES = 250;

/** Lets a client pause that fills the memory with offsets of ever new groups or partitions. */
export function slowDown(
  { client, groups }: { readonly client: RequestClient | RemoteClient; readonly groups: GroupCoordinator },
  shard: GroupShard,
  group: string,
  offsets: readonly Omit<OffsetRecord, 'kind' | 'group'>[],
): void {
  if (!('holdUp' in client)) return;
  let bytes = 0;
  for (const { topic, partition, value } of offsets) {
    const before = shard.offsets.committed(group, topic, partition);
    if (before === undefined) bytes += OFFSET_BYTES;
    bytes += Math.max(0, (value?.metadata.length ?? 0) - (before?.metadata.length ?? 0));
  }
  const pauseMs = bytes === 0 ? 0 : groups.pauseAfter(client.clientHost, bytes);
  if (pauseMs > 0) client.holdUp(pauseMs);
}

interface RequestedTopic {
  readonly name: string;
  readonly topicId: string;
}

/** A topic of a request. Its name is undefined if there is no topic with this id. */
export type Named<Topic> = Omit<Topic, 'name'> & { readonly name: string | undefined };

/** Finds the names of topics that a request gives by their ids. */
export function namedTopics<Topic extends RequestedTopic>(
  { cluster }: RequestContext,
  topics: readonly Topic[],
  isById: boolean,
): readonly Named<Topic>[] {
  return isById
    ? topics.map((topic) => ({ ...topic, name: cluster?.topicById(topic.topicId)?.name }))
    : topics;
}

interface CommittedTopic extends RequestedTopic {
  readonly partitions: readonly {
    readonly partitionIndex: number;
    readonly committedOffset: number;
    readonly committedLeaderEpoch: number;
    readonly committedMetadata: string | null;
  }[];
}

/** Returns the topics for the response to a commit. Some partitions may have an error of their own. */
export function outcomesOf(topics: readonly Named<CommittedTopic>[], error: ErrorCode) {
  const errorOf = (name: string | undefined, metadata: string | null): ErrorCode => {
    if (name === undefined) return 'UNKNOWN_TOPIC_ID';
    return error === 'NONE' && isTooLong(metadata) ? 'OFFSET_METADATA_TOO_LARGE' : error;
  };
  return topics.map(({ name, topicId, partitions }) => ({
    name: name ?? '',
    topicId,
    partitions: partitions.map(({ partitionIndex, committedMetadata }) => ({
      partitionIndex,
      errorCode: errorNumber(errorOf(name, committedMetadata)),
    })),
  }));
}

/**
 * Converts the offsets of a request to the form that groups store, and leaves out those that are refused.
 * Each offset is stored with the id of the topic that the member reads. If this broker knows no such topic
 * yet, the offset belongs to no topic: it is better for the group to read records twice than to skip some.
 */
export function committedOffsets(
  { cluster }: RequestContext,
  topics: readonly Named<CommittedTopic>[],
  committedAtMs: number,
  shard: GroupShard,
  { groupId, memberId }: { readonly groupId: string; readonly memberId: string },
): OffsetCommit['offsets'] {
  const topicIdOf = (topic: string, partition: number): string | undefined => {
    if (cluster === undefined) return undefined;
    const read = memberId === '' ? undefined : shard.topicReadBy(groupId, topic, partition);
    return read ?? cluster.topics.get(topic)?.topicId ?? ZERO_UUID;
  };
  return topics.flatMap(({ name: topic, partitions }) => {
    if (topic === undefined) return [];
    return partitions
      .filter(({ committedMetadata }) => !isTooLong(committedMetadata))
      .map(({ partitionIndex, committedOffset, committedLeaderEpoch, committedMetadata }) => ({
        topic,
        partition: partitionIndex,
        value: {
          offset: committedOffset,
          leaderEpoch: committedLeaderEpoch,
          metadata: withTopicId(committedMetadata ?? '', topicIdOf(topic, partitionIndex)),
          committedAtMs,
        },
      }));
  });
}

function isTooLong(metadata: string | null): boolean {
  return metadata !== null && metadata.length > METADATA_LENGTH_MAX;
}

const NO_ID = '';

interface FetchedTopic extends RequestedTopic {
  readonly partitionIndexes: readonly number[];
}

/** Serves several groups since version 8. Returns all offsets of a group if its `topics` are null. */
export const offsetFetchHandler = handler(offsetFetch, (context, request, answer) => {
  const { requireStable } = request;
  if (context.version >= 8) {
    answer({
      groups: request.groups.map(({ groupId, memberId, memberEpoch, topics }) => {
        const shard = context.shardToRead(groupId);
        const group = typeof shard === 'string' ? undefined : shard.consumers.get(groupId);
        const error = group?.fetchError(memberId, memberEpoch) ?? 'NONE';
        if (error !== 'NONE') return { groupId, errorCode: errorNumber(error) };
        const named = topics && namedTopics(context, topics, context.version >= IDS_FROM);
        return committedOf(context, groupId, named, requireStable);
      }),
    });
    return;
  }
  const topics = request.topics?.map((topic) => ({ ...topic, topicId: NO_ID })) ?? null;
  const { errorCode, topics: committed } = committedOf(context, request.groupId, topics, requireStable);
  answer({ errorCode, topics: committed });
});

/** Returns committed offsets. With `isStable`, offsets that a pending transaction may change get an error. */
function committedOf(
  context: RequestContext,
  groupId: string,
  requested: readonly Named<FetchedTopic>[] | null,
  isStable: boolean,
) {
  const shard = context.shardToRead(groupId);
  const isRefused = typeof shard === 'string';
  const errorCode = errorNumber(isRefused ? shard : 'NONE');
  // Versions 0 and 1 have no error for the whole response, so each partition carries it.
  if (isRefused && context.version >= 2) return { groupId, errorCode, topics: [] };
  const committedAt = (name: string | undefined, partitionIndex: number) => {
    const nothing = { partitionIndex, committedOffset: -1, committedLeaderEpoch: -1, metadata: '' };
    if (name === undefined) return { ...nothing, errorCode: errorNumber('UNKNOWN_TOPIC_ID') };
    if (isRefused) return { ...nothing, errorCode };
    if (isStable && shard.offsets.isUnstable(groupId, name, partitionIndex))
      return { ...nothing, errorCode: errorNumber('UNSTABLE_OFFSET_COMMIT') };
    const topic = context.cluster?.topics.get(name);
    // Members name their partitions, while tools ask for all offsets of a group.
    const isMember = requested !== null && topic?.partitions[partitionIndex] !== undefined;
    const isNext = isMember && shard.begins(groupId, name, partitionIndex, topic.topicId);
    const found = shownTo(context, name, shard.offsets.committed(groupId, name, partitionIndex));
    if (isNext && (found?.offset ?? -1) < 0) return { ...nothing, committedOffset: 0, errorCode };
    if (found === undefined) return { ...nothing, errorCode };
    const { offset: committedOffset, leaderEpoch: committedLeaderEpoch, metadata } = found;
    return { partitionIndex, committedOffset, committedLeaderEpoch, metadata, errorCode };
  };
  const topics = (requested ?? (isRefused ? [] : allOf(context, shard, groupId))).map(
    ({ name, topicId, partitionIndexes }) => ({
      name: name ?? '',
      topicId,
      partitions: partitionIndexes.map((partition) => committedAt(name, partition)),
    }),
  );
  return { groupId, errorCode, topics };
}

/** Returns all topics with offsets. Where clients name topics by their ids, deleted topics are left out. */
function allOf({ cluster, version }: RequestContext, shard: GroupShard, groupId: string): FetchedTopic[] {
  const all = Array.from(shard.offsets.allCommitted(groupId), ([name, offsets]) => ({
    name,
    topicId: cluster?.topics.get(name)?.topicId ?? NO_ID,
    partitionIndexes: [...offsets.keys()],
  }));
  return version >= IDS_FROM ? all.filter(({ topicId }) => topicId !== NO_ID) : all;
}

/** Returns the offset without the topic id that the broker added, or undefined if the topic was deleted. */
function shownTo({ cluster }: RequestContext, topic: string, committed?: CommittedOffset) {
  if (committed === undefined || cluster === undefined) return committed;
  const id = topicIdIn(committed.metadata);
  if (id !== undefined && id !== cluster.topics.get(topic)?.topicId) return undefined;
  return { ...committed, metadata: withoutAddedId(committed.metadata) };
}

/** Kafka's group.min.session.timeout.ms is 6 s. With a lower limit, tests can notice dead members sooner. */
const SESSION_MIN_MS = 100;
const SESSION_MAX_MS = 1_800_000;

/** Answers once all members have joined, or the rebalance timeout is over. */
export const joinGroupHandler = handler(joinGroup, (context, request, answer) => {
  const { version, clientId } = context;
  const { clientHost } = context.client;
  const { groupId, memberId, protocolType, protocols, sessionTimeoutMs } = request;
  const shard = shardOfMembers(context, groupId);
  const refuse = (error: ErrorCode): void => answer({ errorCode: errorNumber(error), memberId });
  if (shard === 'INVALID_GROUP_ID') {
    refuse(shard);
    return;
  }
  if (sessionTimeoutMs < SESSION_MIN_MS || sessionTimeoutMs > SESSION_MAX_MS) {
    refuse('INVALID_SESSION_TIMEOUT');
    return;
  }
  if (typeof shard === 'string') {
    refuse(shard);
    return;
  }
  const rebalanceTimeoutMs = version === 0 ? sessionTimeoutMs : request.rebalanceTimeoutMs;
  // A view would keep the whole request in memory, for as long as the member stays.
  const own = protocols.map(({ name, metadata }) => ({ name, metadata: new Uint8Array(metadata) }));
  if (!context.groups.hasRoomFor(clientHost, lengthOf(own.map(({ metadata }) => metadata)))) {
    refuse('GROUP_MAX_SIZE_REACHED');
    return;
  }
  const identity = { memberId, instanceId: request.groupInstanceId, clientId, clientHost };
  const timeouts = { sessionTimeoutMs, rebalanceTimeoutMs };
  const join = { ...identity, ...timeouts, protocolType, protocols: own, needsKnownId: version >= 4 };
  shard.join(groupId, join, context.nowMs(), (joined) => answer(responseOf(joined, version)));
});

function responseOf(joined: JoinAnswer, version: number) {
  const { memberId, generation: generationId, protocolType, protocol: protocolName, skipAssignment } = joined;
  const answered = {
    errorCode: errorNumber(joined.error),
    memberId,
    generationId,
    protocolType,
    protocolName,
  };
  // Before version 9, a leader cannot be told to keep the assignments. The response names no leader instead.
  if (skipAssignment && version < 9) return answered;
  const members = joined.members.map(({ id, instanceId: groupInstanceId, metadata }) => ({
    memberId: id,
    groupInstanceId,
    metadata,
  }));
  return { ...answered, leader: joined.leader, skipAssignment, members };
}

export const heartbeatHandler = handler(heartbeat, (context, request, answer) => {
  const { groupId, generationId, memberId, groupInstanceId: instanceId } = request;
  const shard = shardOfMembers(context, groupId);
  if (typeof shard === 'string') {
    // Clients do not expect COORDINATOR_LOAD_IN_PROGRESS here. Session timeouts start again once the groups
    // are loaded.
    answer({ errorCode: errorNumber(shard === 'COORDINATOR_LOAD_IN_PROGRESS' ? 'NONE' : shard) });
    return;
  }
  const error = shard.heartbeat(groupId, { memberId, instanceId }, generationId, context.nowMs());
  answer({ errorCode: errorNumber(error) });
});

/** Removes several members since version 3, each with its own error. */
export const leaveGroupHandler = handler(leaveGroup, (context, request, answer) => {
  const { groupId } = request;
  const shard = shardOfMembers(context, groupId);
  if (typeof shard === 'string') {
    answer({ errorCode: errorNumber(shard) });
    return;
  }
  const nowMs = context.nowMs();
  if (context.version < 3) {
    const leaving = [{ memberId: request.memberId, instanceId: null }];
    shard.leave(groupId, leaving, nowMs, ([error]) => answer({ errorCode: errorNumber(error) }));
    return;
  }
  const leaving = request.members.map(({ memberId, groupInstanceId: instanceId }) => ({
    memberId,
    instanceId,
  }));
  shard.leave(groupId, leaving, nowMs, (errors) =>
    answer({
      members: leaving.map(({ memberId, instanceId: groupInstanceId }, n) => ({
        memberId,
        groupInstanceId,
        errorCode: errorNumber(errors[n]),
      })),
    }),
  );
});

/** Answers once the leader's assignments are committed. */
export const syncGroupHandler = handler(syncGroup, (context, request, answer) => {
  const { groupId, generationId: generation, memberId, groupInstanceId: instanceId, assignments } = request;
  const { protocolType, protocolName: protocol } = request;
  // Since version 5, members have to name their protocol.
  const isComplete = context.version < 5 || (protocolType !== null && protocol !== null);
  const shard = isComplete ? shardOfMembers(context, groupId) : 'INCONSISTENT_GROUP_PROTOCOL';
  if (typeof shard === 'string') {
    // Clients do not expect COORDINATOR_LOAD_IN_PROGRESS here. The rebalance was lost with the old
    // coordinator, so the member has to join again.
    answer({
      errorCode: errorNumber(shard === 'COORDINATOR_LOAD_IN_PROGRESS' ? 'REBALANCE_IN_PROGRESS' : shard),
    });
    return;
  }
  const assigned = lengthOf(assignments.map(({ assignment }) => assignment));
  if (assigned > 0 && !context.groups.hasRoomFor(context.client.clientHost, assigned)) {
    answer({ errorCode: errorNumber('GROUP_MAX_SIZE_REACHED') });
    return;
  }
  const sync = { memberId, instanceId, generation, protocolType, protocol, assignments };
  shard.sync(groupId, sync, context.nowMs(), ({ error, protocolType, protocol: protocolName, assignment }) =>
    answer({ errorCode: errorNumber(error), protocolType, protocolName, assignment }),
  );
});

/** Kafka's names for the states of a group in the classic protocol. */
const groupStateNames: Readonly<Record<GroupState, string>> = {
  empty: 'Empty',
  joining: 'PreparingRebalance',
  syncing: 'CompletingRebalance',
  stable: 'Stable',
  dead: 'Dead',
};

/** Reports a missing group as an error since version 6, and as a group in the state Dead before. */
export const describeGroupsHandler = handler(describeGroups, (context, request, answer) => {
  const groups = request.groups.map((groupId) => {
    const shard = context.shardOf(groupId);
    if (typeof shard === 'string') return { groupId, errorCode: errorNumber(shard) };
    const group = shard.groups.get(groupId);
    const authorizedOperations = request.includeAuthorizedOperations
      ? operationsOn(context.rights, 'group', groupId)
      : undefined;
    if (group !== undefined) return { groupId, ...describeClassic(group), authorizedOperations };
    const isClassic = !shard.consumers.has(groupId);
    if (shard.has(groupId) && isClassic)
      return { groupId, groupState: groupStateNames.empty, authorizedOperations };
    const missing = { groupId, groupState: groupStateNames.dead };
    if (context.version < 6) return missing;
    // The message omits the group's name, which may be almost as long as a string in the protocol can be.
    const errorMessage = isClassic
      ? 'The group does not exist.'
      : 'The group is not in the classic protocol.';
    return { ...missing, errorCode: errorNumber('GROUP_ID_NOT_FOUND'), errorMessage };
  });
  answer({ groups });
});

/** Shows only the identities of members during a rebalance, because they have no valid assignments then. */
function describeClassic(group: Group) {
  const isStable = group.state === 'stable';
  return {
    groupState: groupStateNames[group.state],
    protocolType: group.protocolType ?? '',
    protocolData: isStable ? (group.protocol ?? '') : '',
    members: Array.from(group.members.values(), (member) => {
      const { id: memberId, instanceId: groupInstanceId, clientId, clientHost } = member;
      const identity = { memberId, groupInstanceId, clientId, clientHost };
      if (!isStable) return identity;
      const memberMetadata = metadataOf(member, group.protocol);
      return { ...identity, memberMetadata, memberAssignment: member.assignment };
    }),
  };
}

/** Lists the groups that this broker coordinates. Clients ask every broker. */
export const listGroupsHandler = handler(listGroups, (context, { statesFilter, typesFilter }, answer) => {
  const shards = context.groups.allShards();
  if (typeof shards === 'string') {
    answer({ errorCode: errorNumber(shards) });
    return;
  }
  const groups = shards.flatMap((shard) =>
    shard.ids().map((groupId) => {
      const group = shard.groups.get(groupId);
      const consumers = shard.consumers.get(groupId);
      if (consumers !== undefined) {
        const groupState = consumerStateNames[consumers.state];
        return { groupId, protocolType: CONSUMER_PROTOCOL, groupState, groupType: 'consumer' };
      }
      return {
        groupId,
        protocolType: group?.protocolType ?? '',
        groupState: groupStateNames[group?.state ?? 'empty'],
        groupType: 'classic',
      };
    }),
  );
  const isWanted = (filter: readonly string[], value: string): boolean =>
    filter.length === 0 || filter.some((name) => name.toLowerCase() === value.toLowerCase());
  answer({
    groups: groups.filter(
      (each) => isWanted(statesFilter, each.groupState) && isWanted(typesFilter, each.groupType),
    ),
  });
});

/** Deletes groups with all their offsets, but only groups without members. */
export const deleteGroupsHandler = handler(deleteGroups, (context, { groupsNames }, answer) => {
  const results: { groupId: string; errorCode: number }[] = [];
  const add = (groupId: string, errorCode: number): void => {
    results.push({ groupId, errorCode });
    if (results.length === groupsNames.length) answer({ results });
  };
  if (groupsNames.length === 0) answer({ results });
  for (const groupId of groupsNames) {
    const shard = context.shardOf(groupId);
    if (typeof shard === 'string') add(groupId, errorNumber(shard));
    else shard.delete(groupId, (error) => add(groupId, errorNumber(error)));
  }
});

/** Deletes a group's offsets for topics that none of its members subscribes to any more. */
export const offsetDeleteHandler = handler(offsetDelete, (context, { groupId, topics }, answer) => {
  const refuse = (error: ErrorCode): void => answer({ errorCode: errorNumber(error) });
  const shard = context.shardOf(groupId);
  if (typeof shard === 'string') return refuse(shard);
  if (!shard.has(groupId)) return refuse('GROUP_ID_NOT_FOUND');
  const group = shard.groups.get(groupId);
  const consumers = shard.consumers.get(groupId);
  const read = topics.map(({ name }) => name).filter((name) => consumers?.subscribesTo(name));
  const subscribed = group === undefined ? new Set(read) : subscriptionOf(group);
  if (subscribed === undefined) return refuse('NON_EMPTY_GROUP');
  const deleted = topics.flatMap(({ name: topic, partitions }) =>
    subscribed.has(topic) ? [] : partitions.map(({ partitionIndex: partition }) => ({ topic, partition })),
  );
  shard.deleteOffsets(groupId, deleted, (error) => {
    if (error !== 'NONE') return refuse(error);
    answer({
      topics: topics.map(({ name, partitions }) => {
        const errorCode = errorNumber(subscribed.has(name) ? 'GROUP_SUBSCRIBED_TO_TOPIC' : 'NONE');
        return { name, partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, errorCode })) };
      }),
    });
  });
});

/** Returns the topics that the members subscribe to, or undefined if a subscription cannot be decoded. */
function subscriptionOf({ members, protocolType }: Group): ReadonlySet<string> | undefined {
  if (members.size > 0 && protocolType !== CONSUMER_PROTOCOL) return undefined;
  try {
    // A member names the same topics for each assignor.
    const topics = Array.from(
      members.values(),
      ({ protocols }) => decodeSubscription(protocols[0].metadata).topics,
    );
    return new Set(topics.flat());
  } catch (error) {
    if (!(error instanceof MalformedMessageError)) throw error;
    return undefined;
  }
}

type Request = Decoded<typeof consumerGroupHeartbeat.request>;

/**
 * Handles the heartbeats of the new protocol, with which members also join, leave and get their partitions
 * (KIP-848).
 */
export const consumerGroupHeartbeatHandler = handler(
  consumerGroupHeartbeat,
  (context: RemoteContext, request, answer) => {
    const refuse = (error: ErrorCode, errorMessage: string | null = null): void =>
      answer({ errorCode: errorNumber(error), errorMessage });
    const fault = faultOf(request, context.version);
    if (fault !== undefined) return refuse('INVALID_ARGUMENT', fault);
    const { groupId } = request;
    const shard = shardOfMembers(context, groupId);
    if (typeof shard === 'string') return refuse(shard);
    const heartbeat = heartbeatOf(context, request);
    if (
      heartbeat.topics !== undefined &&
      !context.groups.hasRoomFor(heartbeat.clientHost, lengthOf(heartbeat.topics ?? []))
    )
      return refuse('GROUP_MAX_SIZE_REACHED');
    shard.consumerHeartbeat(groupId, heartbeat, context.cluster.topics, context.nowMs(), (answered) => {
      const { error, epoch: memberEpoch, assigned } = answered;
      if (error !== 'NONE') return refuse(error);
      const assignment = assigned && {
        topicPartitions: Array.from(assigned, ([topicId, partitions]) => ({
          topicId,
          partitions: [...partitions.keys()],
        })),
      };
      const { memberId } = heartbeat;
      const heartbeatIntervalMs = shard.heartbeatMsOf(groupId, memberId, context.nowMs());
      answer({ memberId, memberEpoch, heartbeatIntervalMs, assignment });
    });
  },
);

function heartbeatOf({ clientId, client, rights }: RemoteContext, request: Request): HeartbeatRequest {
  const { memberEpoch: epoch, instanceId, rackId, rebalanceTimeoutMs, topicPartitions } = request;
  return {
    // Before version 1, the coordinator chooses the id of a new member.
    memberId: request.memberId === '' ? newUuid() : request.memberId,
    epoch,
    instanceId,
    clientId,
    clientHost: client.clientHost,
    rackId: rackId ?? undefined,
    rebalanceTimeoutMs: rebalanceTimeoutMs < 0 ? undefined : rebalanceTimeoutMs,
    topics: request.subscribedTopicNames ?? undefined,
    pattern: request.subscribedTopicRegex ?? undefined,
    maySee: rights && ((topic) => rights.may('describe', 'topic', topic)),
    assignor: request.serverAssignor ?? undefined,
    owned: topicPartitions
      ? new Map(topicPartitions.map((each) => [each.topicId, each.partitions]))
      : undefined,
  };
}

/** Returns what is wrong with a request, whatever the state of its group. */
function faultOf(request: Request, version: number): string | undefined {
  const { memberId, memberEpoch, instanceId, rackId, rebalanceTimeoutMs, topicPartitions } = request;
  if (memberId === '' && (version > 0 || memberEpoch !== 0)) return 'The member id is missing.';
  if (instanceId === '') return 'The instance id is empty.';
  if (rackId === '') return 'The rack id is empty.';
  if (memberEpoch < -2) return `There is no member epoch ${memberEpoch}.`;
  if (memberEpoch === -2 && instanceId === null) return 'Only a static member can leave and return.';
  if (memberEpoch !== 0) return undefined;
  if (rebalanceTimeoutMs < 0) return 'A member that joins has to give a rebalance timeout.';
  if (topicPartitions === null || topicPartitions.length > 0)
    return 'A member that joins has to say that it has no partitions.';
  if (request.subscribedTopicNames === null && request.subscribedTopicRegex === null)
    return 'A member that joins has to say which topics it reads.';
  return undefined;
}

/** Kafka's names for the states of a group in the new protocol. */
const consumerStateNames: Readonly<Record<ConsumerGroupState, string>> = {
  empty: 'Empty',
  assigning: 'Assigning',
  reconciling: 'Reconciling',
  stable: 'Stable',
};

/** Describes groups in the new protocol, with the current and the target assignment of each member. */
export const consumerGroupDescribeHandler = asyncHandler(
  consumerGroupDescribe,
  async (context: RequestContext, { groupIds, includeAuthorizedOperations }) => {
    const cluster = await clusterOf(context);
    const groups = groupIds.map((groupId) => {
      const shard = cluster === undefined ? 'COORDINATOR_NOT_AVAILABLE' : context.shardOf(groupId);
      if (typeof shard === 'string') return { groupId, errorCode: errorNumber(shard) };
      const group = shard.consumers.get(groupId);
      if (group !== undefined)
        return {
          ...describeConsumer(group, (topicId) => cluster?.topicById(topicId)?.name),
          authorizedOperations: includeAuthorizedOperations
            ? operationsOn(context.rights, 'group', groupId)
            : undefined,
        };
      const errorMessage = 'There is no group with this id in the consumer protocol.';
      return { groupId, errorCode: errorNumber('GROUP_ID_NOT_FOUND'), errorMessage };
    });
    return { groups };
  },
);

/** Leaves out deleted topics, because their names are not known any more. */
function describeConsumer(group: ConsumerGroup, nameOf: (topicId: string) => string | undefined) {
  const assignment = (partitions: Iterable<readonly [string, Iterable<number>]>) => ({
    topicPartitions: [...partitions].flatMap(([topicId, numbers]) => {
      const topicName = nameOf(topicId);
      return topicName === undefined ? [] : [{ topicId, topicName, partitions: [...numbers] }];
    }),
  });
  return {
    groupId: group.id,
    groupState: consumerStateNames[group.state],
    groupEpoch: group.epoch,
    assignmentEpoch: group.targetEpoch,
    assignorName: group.assignor,
    members: Array.from(group.members.values(), ({ id, profile, progress }) => ({
      memberId: id,
      instanceId: profile.instanceId,
      rackId: profile.rackId,
      memberEpoch: progress.epoch,
      clientId: profile.clientId,
      clientHost: profile.clientHost,
      subscribedTopicNames: profile.topics,
      subscribedTopicRegex: profile.pattern,
      assignment: assignment(Array.from(progress.assigned, ([id, each]) => [id, each.keys()] as const)),
      targetAssignment: assignment(group.targetOf(id)),
      memberType: profile.classic === null ? 1 : 0,
    })),
  };
}
