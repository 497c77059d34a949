// The rights that each API needs, as Kafka's documentation lists them. An API that is missing here needs the
// right to alter the cluster.

import type { MetadataCache } from '../../../engine/broker/api/handler-host.ts';
import { errorNumber } from '../../../engine/common/errors.ts';
import type { ResourceType } from '../../../engine/core/access/acl.ts';
import type { Rights } from '../../../rpc/broker/rights.ts';
import { RESOURCE } from '../../../rpc/protocol/numbers.ts';
import {
  type Body,
  type Check,
  each,
  listIn,
  type Need,
  nameOfPart,
  Passage,
  shown,
  whole,
} from './authorization.ts';

const READ_TOPIC: readonly Need[] = [['read', 'topic']];
const WRITE_TOPIC: readonly Need[] = [['write', 'topic']];
const DESCRIBE_TOPIC: readonly Need[] = [['describe', 'topic']];
const DELETE_TOPIC: readonly Need[] = [['delete', 'topic']];
const READ_GROUP: readonly Need[] = [['read', 'group']];
const DESCRIBE_GROUP: readonly Need[] = [['describe', 'group']];
const WRITE_ID: readonly Need[] = [['write', 'transactionalId']];
const DESCRIBE_ID: readonly Need[] = [['describe', 'transactionalId']];
const DESCRIBE_CLUSTER: readonly Need[] = [['describe', 'cluster']];
const ALTER_CLUSTER: readonly Need[] = [['alter', 'cluster']];
const CLUSTER_ACTION: readonly Need[] = [['clusterAction', 'cluster']];
const CREATE_TOPIC: readonly Need[] = [
  ['create', 'cluster'],
  ['create', 'topic'],
];

const topicOf = ({ topic }: Body): string => topic as string;
/** Some requests allow null, which their handlers refuse. */
const groupOf = ({ groupId }: Body): string => (groupId as string | null) ?? '';
/** Producers without transactions have no transactional id. */
const idOf = ({ transactionalId }: Body): string | undefined => (transactionalId as string) ?? undefined;

/**
 * Makes clients name all of their partitions in each request. A fetch session would remember partitions that
 * the client may no longer read.
 */
const withoutSession: Check = {
  needs: [],
  check(passage) {
    const { request } = passage;
    if ((request.sessionEpoch as number) > 0) return { errorCode: errorNumber('FETCH_SESSION_ID_NOT_FOUND') };
    passage.request = { ...request, sessionId: 0, sessionEpoch: -1 };
    return undefined;
  },
};

/**
 * Hides the topics that the client may not describe. If a request names such a topic, the refusal is the same
 * whether the topic exists or not.
 */
const metadata: Check = {
  needs: [...DESCRIBE_TOPIC, ...CREATE_TOPIC],
  check(passage) {
    const { request, cluster, version } = passage;
    const asked = request.topics as readonly Body[] | null;
    const isForAll = asked === null || (version === 0 && asked.length === 0);
    const topics = isForAll ? Array.from(cluster.topics.keys(), (name): Body => ({ name })) : asked;
    const creates =
      !isForAll &&
      request.allowAutoTopicCreation === true &&
      cluster.config['auto.create.topics.enable']?.value === 'true';
    const isAllowed = (topic: Body): boolean => {
      const name = nameOfPart(topic, passage);
      if (name === undefined) return true;
      const isCreated = creates && !cluster.topics.has(name);
      return passage.may(DESCRIBE_TOPIC, name) && (!isCreated || passage.may(CREATE_TOPIC, name));
    };
    const allowed = topics.filter(isAllowed);
    const known = new Set(allowed);
    const refusals = isForAll ? [] : topics.filter((topic) => !known.has(topic));
    passage.request = { ...request, topics: allowed };
    passage.amend((response) => ({
      ...response,
      // The handler takes an empty list in version 0 for all topics, so its answer must not be used.
      topics: [
        ...(allowed.length === 0 ? [] : listIn(response, 'topics')),
        ...refusals.map((topic) => passage.refusal(DESCRIBE_TOPIC, topic)),
      ],
    }));
    return undefined;
  },
};

/** Hides the same topics from clients that read them page by page. An empty list means all topics. */
const topicPartitions: Check = {
  needs: DESCRIBE_TOPIC,
  check(passage) {
    const { request, cluster } = passage;
    if (listIn(request, 'topics').length > 0) return each(DESCRIBE_TOPIC, 'topics').check(passage);
    const topics = Array.from(cluster.topics.keys(), (name) => ({ name }));
    const known = topics.filter(({ name }) => passage.may(DESCRIBE_TOPIC, name));
    passage.request = { ...request, topics: known };
    return known.length === 0 ? { topics: [] } : undefined;
  },
};

/**
 * Lets everyone ask for the brokers, but shows the authorized operations only to clients that may describe
 * the cluster.
 */
const clusterOperations: Check = {
  needs: DESCRIBE_CLUSTER,
  check(passage) {
    if (
      passage.request.includeClusterAuthorizedOperations === true &&
      !passage.rights.may('describe', 'cluster')
    )
      passage.amend((response) => ({ ...response, clusterAuthorizedOperations: 0 }));
    return undefined;
  },
};

/**
 * Refuses the committed offsets of topics that the client may not describe. If it has asked for all topics,
 * leaves them out instead.
 */
const committedOffsets: Check = {
  needs: DESCRIBE_TOPIC,
  check(passage) {
    const { request } = passage;
    const visible = (answered: Body, asked: Body | undefined): Body => ({
      ...answered,
      topics: listIn(answered, 'topics').flatMap((topic) => {
        const name = nameOfPart(topic, passage);
        if (name === undefined || passage.may(DESCRIBE_TOPIC, name)) return topic;
        return asked?.topics === null ? [] : passage.refusal(DESCRIBE_TOPIC, topic);
      }),
    });
    const groups = listIn(request, 'groups');
    passage.amend((response) => ({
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
  needs: DESCRIBE_TOPIC,
  check(passage) {
    const names = (passage.request.subscribedTopicNames as readonly string[] | null) ?? [];
    return names.every((name) => passage.may(DESCRIBE_TOPIC, name))
      ? undefined
      : passage.refusal(DESCRIBE_TOPIC);
  },
};

/** Describes a group only to clients that may describe all of its topics. */
const topicsOfMembers: Check = {
  needs: [],
  check(passage) {
    const assigned = (assignment: unknown): unknown[] =>
      listIn((assignment ?? {}) as Body, 'topicPartitions').map(({ topicName }) => topicName);
    const isVisible = (group: Body): boolean =>
      listIn(group, 'members')
        .flatMap(({ subscribedTopicNames, assignment, targetAssignment }) => [
          ...((subscribedTopicNames as string[] | undefined) ?? []),
          ...assigned(assignment),
          ...assigned(targetAssignment),
        ])
        .every((name) => passage.may(DESCRIBE_TOPIC, name as string));
    passage.amend((response) => ({
      ...response,
      groups: listIn(response, 'groups').map((group) =>
        isVisible(group) ? group : passage.refusal(DESCRIBE_TOPIC, { groupId: group.groupId }),
      ),
    }));
    return undefined;
  },
};

const TRANSACTIONAL_IDS = 1;

/** Before version 4, a request has only one key, and its response has no list. */
const coordinators: Check = {
  needs: [...DESCRIBE_GROUP, ...DESCRIBE_ID],
  check(passage) {
    const { request, version } = passage;
    const needs = request.keyType === TRANSACTIONAL_IDS ? DESCRIBE_ID : DESCRIBE_GROUP;
    if (version >= 4) return each(needs, 'coordinatorKeys', 'coordinators').check(passage);
    const key = request.key as string;
    return passage.may(needs, key) ? undefined : passage.refusal(needs, key);
  },
};

/** For producers without transactions. Since Kafka 2.8, the right to write to any topic is enough. */
const idempotence: Check = {
  needs: [['idempotentWrite', 'cluster']],
  check({ request, rights }) {
    if (request.transactionalId !== null) return undefined;
    if (rights.may('idempotentWrite', 'cluster') || rights.mayAny('write', 'topic')) return undefined;
    return { errorCode: errorNumber('CLUSTER_AUTHORIZATION_FAILED'), producerId: -1 };
  },
};

/** Returns the checks for requests about the properties of topics, groups and brokers. */
function properties(operation: 'describeConfigs' | 'alterConfigs', answers: string): readonly Check[] {
  const typeOf = ({ resourceType }: Body): ResourceType =>
    resourceType === RESOURCE.topic ? 'topic' : resourceType === RESOURCE.group ? 'group' : 'cluster';
  return (['topic', 'group', 'cluster'] as const).map((type) =>
    each([[operation, type]], 'resources', answers, (part) =>
      typeOf(part as Body) === type ? ((part as Body).resourceName as string) : undefined,
    ),
  );
}

/** Shows only those topics of a transaction that the client may describe. */
const topicsOfTransactions: Check = {
  needs: [],
  check(passage) {
    passage.amend((response) => ({
      ...response,
      transactionStates: listIn(response, 'transactionStates').map((state) => ({
        ...state,
        topics: listIn(state, 'topics').filter(({ topic }) => passage.may(DESCRIBE_TOPIC, topic as string)),
      })),
    }));
    return undefined;
  },
};

const ADD_PARTITIONS = ['v3AndBelowTopics', 'resultsByTopicV3AndBelow'] as const;

/** The checks of each API. All of them must pass. */
export const requiredRights: { readonly [api: string]: readonly Check[] } = {
  Produce: [whole(WRITE_ID, idOf, ['topicData'], 'responses'), each(WRITE_TOPIC, 'topicData', 'responses')],
  Fetch: [withoutSession, each(READ_TOPIC, 'topics', 'responses')],
  ListOffsets: [each(DESCRIBE_TOPIC, 'topics')],
  Metadata: [metadata, { ...clusterOperations, needs: [] }],
  OffsetCommit: [whole(READ_GROUP, groupOf, ['topics']), each(READ_TOPIC, 'topics')],
  OffsetFetch: [
    whole(DESCRIBE_GROUP, (request, { version }) => (version < 8 ? groupOf(request) : undefined), ['topics']),
    each(DESCRIBE_GROUP, 'groups'),
    committedOffsets,
  ],
  FindCoordinator: [coordinators],
  JoinGroup: [whole(READ_GROUP, groupOf)],
  Heartbeat: [whole(READ_GROUP, groupOf)],
  LeaveGroup: [whole(READ_GROUP, groupOf)],
  SyncGroup: [whole(READ_GROUP, groupOf)],
  DescribeGroups: [each(DESCRIBE_GROUP, 'groups')],
  ListGroups: [shown([...DESCRIBE_CLUSTER, ...DESCRIBE_GROUP], 'groups', groupOf)],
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
  DescribeConfigs: properties('describeConfigs', 'results'),
  AlterConfigs: properties('alterConfigs', 'responses'),
  DescribeLogDirs: [whole(DESCRIBE_CLUSTER)],
  SaslAuthenticate: [],
  CreatePartitions: [each([['alter', 'topic']], 'topics', 'results')],
  DeleteGroups: [each([['delete', 'group']], 'groupsNames', 'results')],
  ElectLeaders: [whole(ALTER_CLUSTER, undefined, ['topicPartitions'], 'replicaElectionResults')],
  IncrementalAlterConfigs: properties('alterConfigs', 'responses'),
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
  ListTransactions: [shown(DESCRIBE_ID, 'transactionStates', (state) => state.transactionalId as string)],
  DescribeTopicPartitions: [topicPartitions],
  // These APIs exist only in Tidemark.
  ReceiveJobs: [whole(READ_TOPIC, topicOf, ['partitions'])],
  SettleJobs: [whole(READ_TOPIC, topicOf, ['partitions'])],
  ListJobs: [whole(READ_TOPIC, topicOf, ['partitions'])],
  RebalanceCluster: [whole(ALTER_CLUSTER)],
};

/** The parts of a request that the client has the rights for, or the response if it has no right to any. */
interface Authorized {
  readonly request: Body;
  /** Undefined if the handler has to answer. */
  readonly response: Body | undefined;
  /** Whether any part of the request was refused. */
  readonly isRestricted: boolean;
  amend(response: Body): Body;
}

export function authorize(
  api: string,
  version: number,
  request: Body,
  { rights, cluster }: { readonly rights: Rights; readonly cluster: MetadataCache },
): Authorized {
  const passage = new Passage(rights, cluster, version, request);
  const checks = Object.hasOwn(requiredRights, api) ? requiredRights[api] : [whole(ALTER_CLUSTER)];
  let response: Body | undefined;
  for (const { check } of checks) {
    response = check(passage);
    if (response !== undefined) break;
  }
  return {
    request: passage.request,
    response: response && passage.amended(response),
    isRestricted: response !== undefined || passage.isAmended,
    amend: (answered) => passage.amended(answered),
  };
}
