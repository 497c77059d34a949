// The permissions that each API requires, as Kafka's documentation lists them. An API that is missing here
// requires the permission to alter the cluster.

import type { MetadataCache } from '../../../engine/broker/api/log-services.ts';
import { errorNumber } from '../../../engine/common/errors.ts';
import type { ResourceType } from '../../../engine/core/access/acl.ts';
import type { Permissions } from '../../../rpc/broker/permissions.ts';
import { RESOURCE } from '../../../rpc/protocol/numbers.ts';
import {
  AuthorizedRequest,
  type Check,
  each,
  filterResponse,
  listIn,
  type MessageBody,
  nameOfPart,
  type RequiredPermission,
  whole,
} from './authorization.ts';

const READ_TOPIC: readonly RequiredPermission[] = [['read', 'topic']];
const WRITE_TOPIC: readonly RequiredPermission[] = [['write', 'topic']];
const DESCRIBE_TOPIC: readonly RequiredPermission[] = [['describe', 'topic']];
const DELETE_TOPIC: readonly RequiredPermission[] = [['delete', 'topic']];
const READ_GROUP: readonly RequiredPermission[] = [['read', 'group']];
const DESCRIBE_GROUP: readonly RequiredPermission[] = [['describe', 'group']];
const WRITE_ID: readonly RequiredPermission[] = [['write', 'transactionalId']];
const DESCRIBE_ID: readonly RequiredPermission[] = [['describe', 'transactionalId']];
const DESCRIBE_CLUSTER: readonly RequiredPermission[] = [['describe', 'cluster']];
const ALTER_CLUSTER: readonly RequiredPermission[] = [['alter', 'cluster']];
const CLUSTER_ACTION: readonly RequiredPermission[] = [['clusterAction', 'cluster']];
const CREATE_TOPIC: readonly RequiredPermission[] = [
  ['create', 'cluster'],
  ['create', 'topic'],
];

const topicOf = ({ topic }: MessageBody): string => topic as string;
/** Returns the group id of a request. Some APIs allow a null id, which is checked as '' and rejected by the handler. */
const groupOf = ({ groupId }: MessageBody): string => (groupId as string | null) ?? '';
/** Returns the transactional id of a request, or undefined if the producer does not use transactions. */
const idOf = ({ transactionalId }: MessageBody): string | undefined =>
  (transactionalId as string) ?? undefined;

/**
 * Disables fetch sessions, so that every request names all its partitions. A session would keep serving a partition
 * after the client has lost the permission to read it.
 */
const withoutSession: Check = {
  required: [],
  check(auth) {
    const { request } = auth;
    if ((request.sessionEpoch as number) > 0) return { errorCode: errorNumber('FETCH_SESSION_ID_NOT_FOUND') };
    auth.request = { ...request, sessionId: 0, sessionEpoch: -1 };
    return undefined;
  },
};

/**
 * Hides the topics that the client may not describe. If a request names such a topic, the rejection is the
 * same whether the topic exists or not.
 */
const metadata: Check = {
  required: [...DESCRIBE_TOPIC, ...CREATE_TOPIC],
  check(auth) {
    const { request, cluster, version } = auth;
    const requested = request.topics as readonly MessageBody[] | null;
    const isAllTopics = requested === null || (version === 0 && requested.length === 0);
    const topics = isAllTopics
      ? Array.from(cluster.topics.keys(), (name): MessageBody => ({ name }))
      : requested;
    const creates =
      !isAllTopics &&
      request.allowAutoTopicCreation === true &&
      cluster.config['auto.create.topics.enable']?.value === 'true';
    const isAllowed = (topic: MessageBody): boolean => {
      const name = nameOfPart(topic, auth);
      if (name === undefined) return true;
      const isCreated = creates && !cluster.topics.has(name);
      return auth.allows(DESCRIBE_TOPIC, name) && (!isCreated || auth.allows(CREATE_TOPIC, name));
    };
    const allowed = topics.filter(isAllowed);
    const known = new Set(allowed);
    const rejected = isAllTopics ? [] : topics.filter((topic) => !known.has(topic));
    auth.request = { ...request, topics: allowed };
    auth.amend((response) => ({
      ...response,
      // If no topic is allowed, ignore the handler's topics: in version 0, it takes an empty list to mean all topics.
      topics: [
        ...(allowed.length === 0 ? [] : listIn(response, 'topics')),
        ...rejected.map((topic) => auth.rejection(DESCRIBE_TOPIC, topic)),
      ],
    }));
    return undefined;
  },
};

/**
 * Hides the topics that the client may not describe from DescribeTopicPartitions. An empty list in the
 * request means all topics.
 */
const topicPartitions: Check = {
  required: DESCRIBE_TOPIC,
  check(auth) {
    const { request, cluster } = auth;
    if (listIn(request, 'topics').length > 0) return each(DESCRIBE_TOPIC, 'topics').check(auth);
    const topics = Array.from(cluster.topics.keys(), (name) => ({ name }));
    const known = topics.filter(({ name }) => auth.allows(DESCRIBE_TOPIC, name));
    auth.request = { ...request, topics: known };
    return known.length === 0 ? { topics: [] } : undefined;
  },
};

/**
 * Hides the cluster's authorized operations from a client that may not describe the cluster. Any client
 * may list the brokers.
 */
const clusterOperations: Check = {
  required: DESCRIBE_CLUSTER,
  check(auth) {
    if (
      auth.request.includeClusterAuthorizedOperations === true &&
      !auth.permissions.allows('describe', 'cluster')
    )
      auth.amend((response) => ({ ...response, clusterAuthorizedOperations: 0 }));
    return undefined;
  },
};

/**
 * Hides the committed offsets of topics that the client may not describe. Such a topic gets an error if the request
 * names it, and is omitted if the request asks for all topics.
 */
const committedOffsets: Check = {
  required: DESCRIBE_TOPIC,
  check(auth) {
    const { request } = auth;
    const visible = (result: MessageBody, requested: MessageBody | undefined): MessageBody => ({
      ...result,
      topics: listIn(result, 'topics').flatMap((topic) => {
        const name = nameOfPart(topic, auth);
        if (name === undefined || auth.allows(DESCRIBE_TOPIC, name)) return topic;
        return requested?.topics === null ? [] : auth.rejection(DESCRIBE_TOPIC, topic);
      }),
    });
    const groups = listIn(request, 'groups');
    auth.amend((response) => ({
      ...visible(response, request),
      groups: listIn(response, 'groups').map((group) =>
        visible(
          group,
          groups.find(({ groupId }) => groupId === group.groupId),
        ),
      ),
    }));
    return undefined;
  },
};

/** Lets members of a group subscribe only to topics that they may describe. */
const subscription: Check = {
  required: DESCRIBE_TOPIC,
  check(auth) {
    const names = (auth.request.subscribedTopicNames as readonly string[] | null) ?? [];
    return names.every((name) => auth.allows(DESCRIBE_TOPIC, name))
      ? undefined
      : auth.rejection(DESCRIBE_TOPIC);
  },
};

/** Describes a group only to clients that may describe all of its topics. */
const topicsOfMembers: Check = {
  required: [],
  check(auth) {
    const assigned = (assignment: unknown): unknown[] =>
      listIn((assignment ?? {}) as MessageBody, 'topicPartitions').map(({ topicName }) => topicName);
    const isVisible = (group: MessageBody): boolean =>
      listIn(group, 'members')
        .flatMap(({ subscribedTopicNames, assignment, targetAssignment }) => [
          ...((subscribedTopicNames as string[] | undefined) ?? []),
          ...assigned(assignment),
          ...assigned(targetAssignment),
        ])
        .every((name) => auth.allows(DESCRIBE_TOPIC, name as string));
    auth.amend((response) => ({
      ...response,
      groups: listIn(response, 'groups').map((group) =>
        isVisible(group) ? group : auth.rejection(DESCRIBE_TOPIC, { groupId: group.groupId }),
      ),
    }));
    return undefined;
  },
};

const TRANSACTIONAL_IDS = 1;

/**
 * Requires the permission to describe each group or transactional id in FindCoordinator. Before version 4, a request
 * has a single key instead of a list.
 */
const coordinators: Check = {
  required: [...DESCRIBE_GROUP, ...DESCRIBE_ID],
  check(auth) {
    const { request, version } = auth;
    const needs = request.keyType === TRANSACTIONAL_IDS ? DESCRIBE_ID : DESCRIBE_GROUP;
    if (version >= 4) return each(needs, 'coordinatorKeys', 'coordinators').check(auth);
    const key = request.key as string;
    return auth.allows(needs, key) ? undefined : auth.rejection(needs, key);
  },
};

/**
 * Checks whether a producer without transactions may get a producer id. As in Kafka since 2.8, the permission to write
 * to at least one topic is enough.
 */
const idempotence: Check = {
  required: [['idempotentWrite', 'cluster']],
  check({ request, permissions }) {
    if (request.transactionalId !== null) return undefined;
    if (permissions.allows('idempotentWrite', 'cluster') || permissions.allowsAny('write', 'topic'))
      return undefined;
    return { errorCode: errorNumber('CLUSTER_AUTHORIZATION_FAILED'), producerId: -1 };
  },
};

/** Returns the checks for requests about topic, group and broker configs. */
function configChecks(
  operation: 'describeConfigs' | 'alterConfigs',
  responseField: string,
): readonly Check[] {
  const typeOf = ({ resourceType }: MessageBody): ResourceType =>
    resourceType === RESOURCE.topic ? 'topic' : resourceType === RESOURCE.group ? 'group' : 'cluster';
  return (['topic', 'group', 'cluster'] as const).map((type) =>
    each([[operation, type]], 'resources', responseField, (part) =>
      typeOf(part as MessageBody) === type ? ((part as MessageBody).resourceName as string) : undefined,
    ),
  );
}

/** Shows only those topics of a transaction that the client may describe. */
const topicsOfTransactions: Check = {
  required: [],
  check(auth) {
    auth.amend((response) => ({
      ...response,
      transactionStates: listIn(response, 'transactionStates').map((state) => ({
        ...state,
        topics: listIn(state, 'topics').filter(({ topic }) => auth.allows(DESCRIBE_TOPIC, topic as string)),
      })),
    }));
    return undefined;
  },
};

const ADD_PARTITIONS = ['v3AndBelowTopics', 'resultsByTopicV3AndBelow'] as const;

/** The checks of each API. All of them must pass. */
export const requiredPermissions: { readonly [api: string]: readonly Check[] } = {
  Produce: [whole(WRITE_ID, idOf, ['topicData'], 'responses'), each(WRITE_TOPIC, 'topicData', 'responses')],
  Fetch: [withoutSession, each(READ_TOPIC, 'topics', 'responses')],
  ListOffsets: [each(DESCRIBE_TOPIC, 'topics')],
  Metadata: [metadata, { ...clusterOperations, required: [] }],
  OffsetCommit: [whole(READ_GROUP, groupOf, ['topics']), each(READ_TOPIC, 'topics')],
  OffsetFetch: [
    whole(DESCRIBE_GROUP, (request, { version }) => (version < 8 ? groupOf(request) : undefined), ['topics']),
    each(DESCRIBE_GROUP, 'groups', 'groups', (group) => groupOf(group as MessageBody)),
    committedOffsets,
  ],
  FindCoordinator: [coordinators],
  JoinGroup: [whole(READ_GROUP, groupOf)],
  Heartbeat: [whole(READ_GROUP, groupOf)],
  LeaveGroup: [whole(READ_GROUP, groupOf)],
  SyncGroup: [whole(READ_GROUP, groupOf)],
  DescribeGroups: [each(DESCRIBE_GROUP, 'groups')],
  ListGroups: [filterResponse([...DESCRIBE_CLUSTER, ...DESCRIBE_GROUP], 'groups', groupOf)],
  SaslHandshake: [],
  ApiVersions: [],
  CreateTopics: [each(CREATE_TOPIC, 'topics')],
  DeleteTopics: [each(DELETE_TOPIC, 'topics', 'responses'), each(DELETE_TOPIC, 'topicNames', 'responses')],
  DeleteRecords: [each(DELETE_TOPIC, 'topics')],
  InitProducerId: [whole(WRITE_ID, idOf), idempotence],
  OffsetForLeaderEpoch: [each([['clusterAction', 'cluster'], ...DESCRIBE_TOPIC], 'topics')],
  AddPartitionsToTxn: [
    // From version 4 on, only brokers send this request.
    whole(
      CLUSTER_ACTION,
      (_, { version }) => (version < 4 ? undefined : ''),
      ['transactions'],
      'resultsByTransaction',
    ),
    whole(
      WRITE_ID,
      (request, { version }) => (version < 4 ? (request.v3AndBelowTransactionalId as string) : undefined),
      [ADD_PARTITIONS[0]],
      ADD_PARTITIONS[1],
    ),
    each(WRITE_TOPIC, ...ADD_PARTITIONS, nameOfPart, true),
  ],
  AddOffsetsToTxn: [whole(WRITE_ID, idOf), whole(READ_GROUP, groupOf)],
  EndTxn: [whole(WRITE_ID, idOf)],
  WriteTxnMarkers: [whole([...ALTER_CLUSTER, ['clusterAction', 'cluster']], undefined, ['markers'])],
  TxnOffsetCommit: [
    whole(WRITE_ID, idOf, ['topics']),
    whole(READ_GROUP, groupOf, ['topics']),
    each(READ_TOPIC, 'topics'),
  ],
  DescribeAcls: [whole(DESCRIBE_CLUSTER)],
  CreateAcls: [whole(ALTER_CLUSTER, undefined, ['creations'], 'results')],
  DeleteAcls: [whole(ALTER_CLUSTER, undefined, ['filters'], 'filterResults')],
  DescribeConfigs: configChecks('describeConfigs', 'results'),
  AlterConfigs: configChecks('alterConfigs', 'responses'),
  DescribeLogDirs: [whole(DESCRIBE_CLUSTER)],
  SaslAuthenticate: [],
  CreatePartitions: [each([['alter', 'topic']], 'topics', 'results')],
  DeleteGroups: [each([['delete', 'group']], 'groupsNames', 'results')],
  ElectLeaders: [whole(ALTER_CLUSTER, undefined, ['topicPartitions'], 'replicaElectionResults')],
  IncrementalAlterConfigs: configChecks('alterConfigs', 'responses'),
  AlterPartitionReassignments: [whole(ALTER_CLUSTER)],
  ListPartitionReassignments: [whole(DESCRIBE_CLUSTER)],
  OffsetDelete: [whole([['delete', 'group']], groupOf), each(READ_TOPIC, 'topics')],
  DescribeUserScramCredentials: [whole(DESCRIBE_CLUSTER)],
  AlterUserScramCredentials: [whole(ALTER_CLUSTER, undefined, ['deletions', 'upsertions'], 'results')],
  DescribeQuorum: [whole(DESCRIBE_CLUSTER)],
  DescribeCluster: [clusterOperations],
  ConsumerGroupHeartbeat: [whole(READ_GROUP, groupOf), subscription],
  ConsumerGroupDescribe: [each(DESCRIBE_GROUP, 'groupIds', 'groups'), topicsOfMembers],
  DescribeProducers: [each(READ_TOPIC, 'topics')],
  DescribeTransactions: [each(DESCRIBE_ID, 'transactionalIds', 'transactionStates'), topicsOfTransactions],
  ListTransactions: [
    filterResponse(DESCRIBE_ID, 'transactionStates', (state) => state.transactionalId as string),
  ],
  DescribeTopicPartitions: [topicPartitions],
  // These APIs exist only in Tidemark.
  SendJobs: [whole(WRITE_TOPIC, topicOf)],
  AlterQueue: [whole(WRITE_TOPIC, topicOf), whole(READ_TOPIC, topicOf)],
  ReadQueue: [whole(READ_TOPIC, topicOf)],
  SettleJobs: [whole(READ_TOPIC, topicOf)],
  PollJobs: [whole(READ_TOPIC, topicOf)],
  WatchJobs: [whole(READ_TOPIC, topicOf)],
  RebalanceCluster: [whole(ALTER_CLUSTER)],
  DescribeBrokers: [whole(DESCRIBE_CLUSTER)],
  AlterBroker: [whole(ALTER_CLUSTER)],
};

/** The result of authorizing a request. If the handler has to be called, `request` is what it gets. */
export interface AuthorizationResult {
  readonly request: MessageBody;
  /** The response to send instead of calling the handler. Undefined if the handler has to be called. */
  readonly response: MessageBody | undefined;
  /** Whether a check rejected the request, or registered a change to its response, such as an error for one topic. */
  readonly isRestricted: boolean;
  amend(response: MessageBody): MessageBody;
}

export function authorize(
  api: string,
  version: number,
  request: MessageBody,
  { permissions, cluster }: { readonly permissions: Permissions; readonly cluster: MetadataCache },
): AuthorizationResult {
  const auth = new AuthorizedRequest(permissions, cluster, version, request);
  const checks = Object.hasOwn(requiredPermissions, api) ? requiredPermissions[api] : [whole(ALTER_CLUSTER)];
  let response: MessageBody | undefined;
  for (const { check } of checks) {
    response = check(auth);
    if (response !== undefined) break;
  }
  return {
    request: auth.request,
    response: response && auth.amended(response),
    isRestricted: response !== undefined || auth.isAmended,
    amend: (result) => auth.amended(result),
  };
}
