import type { MetadataCache } from '../../engine/broker/api/handler-host.ts';
import { type ErrorCode, errorNumber, TidemarkError } from '../../engine/common/errors.ts';
import { newUuid } from '../../engine/platform/random.ts';
import type { RemoteContext } from '../../rpc/broker/context.ts';
import { asyncHandler, handler, type RequestContext, type RequestHandler } from '../../rpc/broker/context.ts';
import { operationsOn } from '../../rpc/broker/rights.ts';
import type { Decoded } from '../../rpc/protocol/schema/message.ts';
import type { ConsumerGroup, ConsumerGroupState, HeartbeatRequest } from '../core/consumer/consumer-group.ts';
import type { Group, GroupState } from '../core/group.ts';
import type { GroupShard } from '../core/group-shard.ts';
import { type GroupError, type JoinAnswer, lengthOf, metadataOf } from '../core/membership.ts';
import { CONSUMER_PROTOCOL } from '../protocol/consumer-protocol.ts';
import {
  consumerGroupDescribe,
  consumerGroupHeartbeat,
  deleteGroups,
  describeGroups,
  heartbeat,
  joinGroup,
  leaveGroup,
  listGroups,
  syncGroup,
} from '../protocol/groups.ts';
import type { GroupCoordinator } from './group-coordinator.ts';

/** Returns the handlers for the members and the state of groups. ConsumerGroupHeartbeat is served only over TCP. */
export function groupHandlers(coordinator: GroupCoordinator): RequestHandler[] {
  return [
    joinGroupHandler,
    heartbeatHandler,
    leaveGroupHandler,
    syncGroupHandler,
    describeGroupsHandler,
    listGroupsHandler,
    deleteGroupsHandler,
    consumerGroupDescribeHandler,
  ].map((create) => create(coordinator));
}

/** Kafka's group.min.session.timeout.ms is 6 s. With a lower limit, tests can notice dead members sooner. */
const SESSION_MIN_MS = 100;
const SESSION_MAX_MS = 1_800_000;

/** Answers once all members have joined, or the rebalance timeout is over. */
const joinGroupHandler = (coordinator: GroupCoordinator) =>
  handler(joinGroup, (context, request, answer) => {
    const { version, clientId } = context;
    const { clientHost } = context.client;
    const { groupId, memberId, protocolType, protocols, sessionTimeoutMs } = request;
    const shard = shardOfMembers(coordinator, context, groupId);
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
    if (!coordinator.hasRoomFor(clientHost, lengthOf(own.map(({ metadata }) => metadata)))) {
      refuse('GROUP_MAX_SIZE_REACHED');
      return;
    }
    const identity = { memberId, instanceId: request.groupInstanceId, clientId, clientHost };
    const timeouts = { sessionTimeoutMs, rebalanceTimeoutMs };
    const join = { ...identity, ...timeouts, protocolType, protocols: own, needsKnownId: version >= 4 };
    shard.join(groupId, join, context.nowMs(), (joined) => answer(responseOf(joined, version)));
  });

/** Returns the shard for a member's request. A group without a name can have offsets, but no members. */
function shardOfMembers(
  coordinator: GroupCoordinator,
  context: RequestContext,
  group: string,
): GroupShard | GroupError | 'INVALID_GROUP_ID' {
  return group === '' ? 'INVALID_GROUP_ID' : coordinator.shardOf(context, group);
}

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

const heartbeatHandler = (coordinator: GroupCoordinator) =>
  handler(heartbeat, (context, request, answer) => {
    const { groupId, generationId, memberId, groupInstanceId: instanceId } = request;
    const shard = shardOfMembers(coordinator, context, groupId);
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
const leaveGroupHandler = (coordinator: GroupCoordinator) =>
  handler(leaveGroup, (context, request, answer) => {
    const { groupId } = request;
    const shard = shardOfMembers(coordinator, context, groupId);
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
const syncGroupHandler = (coordinator: GroupCoordinator) =>
  handler(syncGroup, (context, request, answer) => {
    const { groupId, generationId: generation, memberId, groupInstanceId: instanceId, assignments } = request;
    const { protocolType, protocolName: protocol } = request;
    // Since version 5, members have to name their protocol.
    const isComplete = context.version < 5 || (protocolType !== null && protocol !== null);
    const shard = isComplete ? shardOfMembers(coordinator, context, groupId) : 'INCONSISTENT_GROUP_PROTOCOL';
    if (typeof shard === 'string') {
      // Clients do not expect COORDINATOR_LOAD_IN_PROGRESS here. The rebalance was lost with the old
      // coordinator, so the member has to join again.
      answer({
        errorCode: errorNumber(shard === 'COORDINATOR_LOAD_IN_PROGRESS' ? 'REBALANCE_IN_PROGRESS' : shard),
      });
      return;
    }
    const assigned = lengthOf(assignments.map(({ assignment }) => assignment));
    if (assigned > 0 && !coordinator.hasRoomFor(context.client.clientHost, assigned)) {
      answer({ errorCode: errorNumber('GROUP_MAX_SIZE_REACHED') });
      return;
    }
    const sync = { memberId, instanceId, generation, protocolType, protocol, assignments };
    shard.sync(
      groupId,
      sync,
      context.nowMs(),
      ({ error, protocolType, protocol: protocolName, assignment }) =>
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
const describeGroupsHandler = (coordinator: GroupCoordinator) =>
  handler(describeGroups, (context, request, answer) => {
    const groups = request.groups.map((groupId) => {
      const shard = coordinator.shardOf(context, groupId);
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
const listGroupsHandler = (coordinator: GroupCoordinator) =>
  handler(listGroups, (_context, { statesFilter, typesFilter }, answer) => {
    const shards = coordinator.allShards();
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
const deleteGroupsHandler = (coordinator: GroupCoordinator) =>
  handler(deleteGroups, (context, { groupsNames }, answer) => {
    const results: { groupId: string; errorCode: number }[] = [];
    const add = (groupId: string, errorCode: number): void => {
      results.push({ groupId, errorCode });
      if (results.length === groupsNames.length) answer({ results });
    };
    if (groupsNames.length === 0) answer({ results });
    for (const groupId of groupsNames) {
      const shard = coordinator.shardOf(context, groupId);
      if (typeof shard === 'string') add(groupId, errorNumber(shard));
      else shard.delete(groupId, (error) => add(groupId, errorNumber(error)));
    }
  });

type Request = Decoded<typeof consumerGroupHeartbeat.request>;

/**
 * Handles the heartbeats of the new protocol, with which members also join, leave and get their partitions
 * (KIP-848).
 */
export const consumerGroupHeartbeatHandler = (coordinator: GroupCoordinator) =>
  handler(consumerGroupHeartbeat, (context: RemoteContext, request, answer) => {
    const refuse = (error: ErrorCode, errorMessage: string | null = null): void =>
      answer({ errorCode: errorNumber(error), errorMessage });
    const fault = faultOf(request, context.version);
    if (fault !== undefined) return refuse('INVALID_ARGUMENT', fault);
    const { groupId } = request;
    const shard = shardOfMembers(coordinator, context, groupId);
    if (typeof shard === 'string') return refuse(shard);
    const heartbeat = heartbeatOf(context, request);
    if (
      heartbeat.topics !== undefined &&
      !coordinator.hasRoomFor(heartbeat.clientHost, lengthOf(heartbeat.topics ?? []))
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
  });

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
const consumerGroupDescribeHandler = (coordinator: GroupCoordinator) =>
  asyncHandler(
    consumerGroupDescribe,
    async (context: RequestContext, { groupIds, includeAuthorizedOperations }) => {
      const cluster = await clusterOf(context);
      const groups = groupIds.map((groupId) => {
        const shard =
          cluster === undefined ? 'COORDINATOR_NOT_AVAILABLE' : coordinator.shardOf(context, groupId);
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

/** Returns what the broker knows of the cluster, or undefined if the main thread does not answer. */
async function clusterOf(context: RequestContext): Promise<MetadataCache | undefined> {
  if (context.cluster !== undefined) return context.cluster;
  try {
    return await context.host.metadata();
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    return undefined;
  }
}
