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
 * Version 5 of ApiVersions is not served. In that version, a client names the broker that it wants to reach, and any
 * other broker has to respond with an error.
 */
const MAX_API_VERSIONS_VERSION = 4;

/**
 * The feature levels that ApiVersions reports.
 *
 * group.version 1 lets consumers use the new group protocol (KIP-848).
 *
 * metadata.version 21 stands for Kafka 3.9. Tools use it only to derive the broker's version of Kafka.
 *
 * transaction.version 2 gives a producer a new epoch for each transaction, and lets partition leaders add their
 * partitions to the transaction (KIP-890).
 */
const FEATURES = [
  { name: 'group.version', from: 0, to: 1 },
  { name: 'metadata.version', from: 21, to: 21 },
  { name: 'transaction.version', from: 0, to: 2 },
];

/**
 * Returns the handler that lists the APIs in `handlers`. A client whose version of ApiVersions is too new gets the list
 * with an error, and retries in a supported version.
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
 * Finds the coordinators of groups or transactional ids. A request has one key before version 4, and a list of keys
 * from then on. Creates the internal topic that stores the keys, if it does not exist yet.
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

/**
 * Version 2 of DescribeCluster is not served. It can ask for brokers that are down, and a broker knows the addresses of
 * running brokers only.
 */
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

/**
 * Later versions of DescribeLogDirs are not served. They also report the size of the disk, and whether a directory is
 * closed to new replicas.
 */
const MAX_DESCRIBE_LOG_DIRS_VERSION = 3;
/** The name that an in-memory broker reports as its log directory. */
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
