import type { MetadataCache } from '../../../engine/broker/api/log-services.ts';
import { errorNumber, TidemarkError } from '../../../engine/common/errors.ts';
import type { PartitionInfo } from '../../../engine/common/types.ts';
import {
  coordinatorPartition,
  OFFSETS_TOPIC,
  TRANSACTIONS_TOPIC,
} from '../../../engine/core/coordinator-partition.ts';
import { METADATA_TOPIC } from '../../../engine/core/metadata/topic-name.ts';
import type { BrokerChangeRequest, QuorumDescription } from '../../../engine/shared/admin-requests.ts';
import { findCoordinator } from '../../../groups/protocol/groups.ts';
import type { RemoteContext } from '../../../rpc/broker/context.ts';
import {
  asyncHandler,
  handler,
  type RequestHandler,
  type RequestHandlers,
} from '../../../rpc/broker/context.ts';
import { operationsOn } from '../../../rpc/broker/permissions.ts';
import { byTopic } from '../../../rpc/protocol/by-topic.ts';
import { alterBroker, describeBrokers } from '../../protocol/brokers.ts';
import { apiVersions, describeCluster, describeLogDirs, describeQuorum } from '../../protocol/cluster.ts';
import { adminTimeout, failure, resultOf } from './admin-results.ts';
import { controllerOf } from './metadata.ts';

/**
 * Version 5 is not served: its clients name the broker that they mean to reach, and expect an error from any
 * other.
 */
const MAX_API_VERSIONS_VERSION = 4;

/**
 * Tools derive the version of Kafka from metadata.version. Level 21 stands for Kafka 3.9, whose requests are
 * served. Clients use it for nothing else. With transaction.version 2, producers get a new epoch for each
 * transaction, and partition leaders add their partitions to it (KIP-890). With group.version 1, consumers
 * can use the new group protocol (KIP-848).
 */
const FEATURES = [
  { name: 'group.version', from: 0, to: 1 },
  { name: 'metadata.version', from: 21, to: 21 },
  { name: 'transaction.version', from: 0, to: 2 },
];

/**
 * Lists the APIs in `handlers`. A client whose version of ApiVersions is too new gets the list with an error,
 * and retries in a supported version.
 */
export function apiVersionsHandler(handlers: RequestHandlers): RequestHandler {
  const base = handler(
    apiVersions,
    (_context, _request, respond) => respond(versionsOf(handlers)),
    MAX_API_VERSIONS_VERSION,
  );
  const unsupported = () => ({ ...versionsOf(handlers), errorCode: errorNumber('UNSUPPORTED') });
  return { ...base, unsupported };
}

function versionsOf(handlers: RequestHandlers) {
  const apiKeys = [...handlers]
    .map(([apiKey, { minVersion, maxVersion }]) => ({ apiKey, minVersion, maxVersion }))
    .sort((one, other) => one.apiKey - other.apiKey);
  return {
    apiKeys,
    supportedFeatures: FEATURES.map(({ name, from, to }) => ({ name, minVersion: from, maxVersion: to })),
    finalizedFeaturesEpoch: 0,
    finalizedFeatures: FEATURES.map(({ name, to }) => ({ name, minVersionLevel: to, maxVersionLevel: to })),
  };
}

/** The topics that store groups and transactional ids, indexed by the key type of a request. */
const TOPICS: readonly (string | undefined)[] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC];

/**
 * Finds the coordinators of several keys since version 4, and of one key before. The first request creates
 * the topic that stores the groups or transactional ids.
 */
const findCoordinatorHandler = asyncHandler(
  findCoordinator,
  async ({ cluster, version }: RemoteContext, { key, keyType, coordinatorKeys }) => {
    const topic = TOPICS[keyType];
    const partitions = topic === undefined ? [] : await partitionsOf(cluster, topic);
    const find = (each: string) => coordinatorOf(cluster, partitions, each, keyType);
    return version < 4 ? find(key) : { coordinators: coordinatorKeys.map(find) };
  },
);

async function partitionsOf(cluster: MetadataCache, topic: string): Promise<readonly PartitionInfo[]> {
  try {
    return (await cluster.findOrCreate(topic))?.partitions ?? [];
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    return [];
  }
}

function coordinatorOf(
  cluster: MetadataCache,
  partitions: readonly PartitionInfo[],
  key: string,
  keyType: number,
) {
  const noBroker = { key, nodeId: -1, host: '', port: -1 };
  if (TOPICS[keyType] === undefined) {
    const errorMessage = 'This broker coordinates consumer groups and transactions only.';
    return { ...noBroker, errorCode: errorNumber('UNSUPPORTED'), errorMessage };
  }
  const leader = partitions[coordinatorPartition(key, partitions.length)]?.leader ?? -1;
  const broker = cluster.brokers.get(leader);
  if (broker !== undefined) return { key, nodeId: broker.id, host: broker.host, port: broker.port };
  const errorMessage = 'No broker leads the partition that stores this group or transactional id. Try again.';
  return { ...noBroker, errorCode: errorNumber('COORDINATOR_NOT_AVAILABLE'), errorMessage };
}

/** Version 2 is not served: it can ask for brokers that are down, whose addresses the others do not know. */
const MAX_DESCRIBE_CLUSTER_VERSION = 1;
/** The only supported endpoint type. In Kafka, clients can also connect to controllers. */
const BROKERS = 1;

const describeClusterHandler = handler(
  describeCluster,
  (
    { cluster, permissions }: RemoteContext,
    { endpointType, includeClusterAuthorizedOperations },
    respond,
  ) => {
    if (endpointType !== BROKERS) {
      respond({ endpointType, ...failure('UNSUPPORTED', 'Clients can connect to brokers only.') });
      return;
    }
    const brokers = Array.from(cluster.brokers.values(), ({ id, ...endpoint }) => ({
      brokerId: id,
      ...endpoint,
    }));
    respond({
      clusterId: cluster.clusterId,
      controllerId: controllerOf(cluster),
      brokers,
      clusterAuthorizedOperations: includeClusterAuthorizedOperations
        ? operationsOn(permissions, 'cluster')
        : undefined,
    });
  },
  MAX_DESCRIBE_CLUSTER_VERSION,
);

const describeQuorumHandler = asyncHandler(describeQuorum, async ({ cluster }: RemoteContext, { topics }) => {
  const quorum = await resultOf(() => cluster.administer({ type: 'describe-quorum' }));
  if ('errorCode' in quorum) return quorum;
  return {
    topics: topics.map(({ topicName, partitions }) => ({
      topicName,
      partitions: partitions.map(({ partitionIndex }) => ({
        partitionIndex,
        ...(topicName === METADATA_TOPIC && partitionIndex === 0
          ? describe(quorum)
          : { errorCode: errorNumber('UNKNOWN_TOPIC_OR_PARTITION') }),
      })),
    })),
    nodes: quorum.voters.map((id) => nodeOf(cluster, id)),
  };
});

function describe({ leaderId, term, offset, voters, logEnds }: QuorumDescription) {
  const states = Array.from(logEnds, ([replicaId, last]) => ({ replicaId, logEndOffset: last + 1 }));
  return {
    leaderId: leaderId ?? -1,
    leaderEpoch: term,
    highWatermark: offset + 1,
    currentVoters: states.filter(({ replicaId }) => voters.includes(replicaId)),
    observers: states.filter(({ replicaId }) => !voters.includes(replicaId)),
  };
}

function nodeOf({ brokers }: MetadataCache, nodeId: number) {
  const broker = brokers.get(nodeId);
  const listeners = broker === undefined ? [] : [{ name: 'PLAINTEXT', host: broker.host, port: broker.port }];
  return { nodeId, listeners };
}

/** Later versions are not served: they add the size of the disk, and the directories that get no new replicas. */
const MAX_DESCRIBE_LOG_DIRS_VERSION = 3;
/** The log directory that a broker without files reports. */
const MEMORY = 'memory';

/** Describes this broker's replicas only. Clients query every broker. */
const describeLogDirsHandler = handler(
  describeLogDirs,
  ({ broker }: RemoteContext, { topics }, respond) => {
    const requested = topics && new Map(topics.map(({ topic, partitions }) => [topic, new Set(partitions)]));
    const hosted = [...broker.heldReplicas].flatMap((replica) => {
      const { topic, partition } = replica.info;
      return requested === null || requested.get(topic)?.has(partition) === true
        ? { topic, partition, replica }
        : [];
    });
    // All replicas of a broker are on the same disk, so they fail together.
    const hasFailed = hosted.some(({ replica }) => replica.state === 'offline');
    const described = Array.from(byTopic(hasFailed ? [] : hosted), ([name, partitions]) => ({
      name,
      partitions: partitions.map(({ partition: partitionIndex, replica }) => ({
        partitionIndex,
        partitionSize: replica.log.bytes,
      })),
    }));
    const errorCode = errorNumber(hasFailed ? 'KAFKA_STORAGE_ERROR' : 'NONE');
    respond({ results: [{ errorCode, logDir: broker.logDir ?? MEMORY, topics: described }] });
  },
  MAX_DESCRIBE_LOG_DIRS_VERSION,
);

const describeBrokersHandler = asyncHandler(describeBrokers, ({ cluster }: RemoteContext) =>
  resultOf(async () => ({
    brokers: await cluster.administer({ type: 'describe-brokers' }),
  })),
);

const alterBrokerHandler = asyncHandler(
  alterBroker,
  ({ cluster }: RemoteContext, { action, id, rack, advertise, throttle, force, timeoutMs }) =>
    resultOf(() =>
      cluster.administer({
        type: 'alter-broker',
        action: action as BrokerChangeRequest['action'],
        id: id === -1 ? undefined : id,
        rack: rack ?? undefined,
        advertise: advertise ?? undefined,
        throttle: throttle > 0 ? throttle : undefined,
        force,
        timeoutMs: adminTimeout(timeoutMs),
      }),
    ),
);

export const clusterHandlers = [
  describeBrokersHandler,
  alterBrokerHandler,
  findCoordinatorHandler,
  describeClusterHandler,
  describeQuorumHandler,
  describeLogDirsHandler,
];
