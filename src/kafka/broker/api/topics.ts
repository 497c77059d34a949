import type { MetadataCache } from '../../../engine/broker/api/log-services.ts';
import { propertyNames, type TopicConfigInput } from '../../../engine/common/config.ts';
import { type ErrorCode, errorNumber, TidemarkError } from '../../../engine/common/errors.ts';
import { kafkaSetting } from '../../../engine/common/kafka-settings.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS } from '../../../engine/common/limits.ts';
import type { TopicPartition } from '../../../engine/common/types.ts';
import { asyncHandler, type RemoteContext } from '../../../rpc/broker/context.ts';
import { operationsOn } from '../../../rpc/broker/permissions.ts';
import { byTopic } from '../../../rpc/protocol/by-topic.ts';
import { CONFIG_OPERATION, RESOURCE } from '../../../rpc/protocol/numbers.ts';
import { ZERO_UUID } from '../../../rpc/protocol/schema/fields.ts';
import type { MessageOf } from '../../../rpc/protocol/schema/message.ts';
import type { Partially } from '../../../rpc/protocol/schema/types.ts';
import { rebalanceCluster } from '../../protocol/rebalance.ts';
import {
  alterConfigs,
  alterPartitionReassignments,
  createPartitions,
  createTopics,
  deleteTopics,
  describeConfigs,
  describeTopicPartitions,
  electLeaders,
  incrementalAlterConfigs,
  listPartitionReassignments,
} from '../../protocol/topics.ts';
import { adminTimeout, mapInBatches, mapPartitionsInBatches, resultOf, resultsOf } from './admin-results.ts';
import { allBrokersEntries, brokerEntries, documentationOf, topicEntries } from './config-entries.ts';
import { findTopic } from './metadata.ts';

/** Requests use this value for the cluster's default number of partitions or replicas. */
const DEFAULT = -1;

type ReplicaAssignment = MessageOf<typeof createTopics.request>['topics'][number]['assignments'][number];

const createTopicsHandler = asyncHandler(
  createTopics,
  async ({ cluster }: RemoteContext, { topics, timeoutMs, validateOnly }) => ({
    topics: await resultsOf(
      topics,
      ({ name }) => ({ name }),
      async ({ name, numPartitions, replicationFactor, assignments, configs }) => {
        const created = await cluster.administer({
          type: 'create-topic',
          name,
          partitions: numPartitions === DEFAULT ? undefined : numPartitions,
          replicationFactor: replicationFactor === DEFAULT ? undefined : replicationFactor,
          assignments: assignments.length === 0 ? undefined : inOrder(assignments),
          config: configInput(configs),
          validateOnly,
          timeoutMs: adminTimeout(timeoutMs),
        });
        return {
          topicId: created.topicId,
          numPartitions: created.partitions,
          replicationFactor: created.replicationFactor,
          configs: topicEntries(created.config, cluster.config),
        };
      },
    ),
  }),
);

/**
 * Returns the broker ids of each partition, ordered by partition. Throws unless the partitions are 0, 1, 2 and so on.
 */
function inOrder(assignments: readonly ReplicaAssignment[]): (readonly number[])[] {
  const sorted = [...assignments].sort((one, other) => one.partitionIndex - other.partitionIndex);
  if (sorted.some(({ partitionIndex }, n) => partitionIndex !== n)) {
    const indexes = sorted.map(({ partitionIndex }) => partitionIndex).join(', ');
    throw new TidemarkError(
      'INVALID_REPLICA_ASSIGNMENT',
      `The assignments must have the partitions 0, 1 and so on, each once; got ${indexes}.`,
    );
  }
  return sorted.map(({ brokerIds }) => brokerIds);
}

function configInput(
  configs: readonly { readonly name: string; readonly value: string | null }[],
): TopicConfigInput {
  // The main thread validates the config when it creates the topic.
  return Object.fromEntries(configs.map(({ name, value }) => [name, value])) as TopicConfigInput;
}

/** Deletes topics by name, and since version 6 also by id. */
const deleteTopicsHandler = asyncHandler(
  deleteTopics,
  async ({ cluster, version }: RemoteContext, { topics, topicNames, timeoutMs }) => {
    const chosen = version < 6 ? topicNames.map((name) => ({ name, topicId: ZERO_UUID })) : topics;
    const responses = await resultsOf(
      chosen,
      ({ name, topicId }) => ({ name, topicId }),
      async ({ name: givenName, topicId: givenId }) => {
        const name = givenName ?? nameOf(cluster, givenId);
        if (givenName !== null && givenId !== ZERO_UUID)
          throw new TidemarkError('INVALID_ARGUMENT', 'A topic is named by its name or its id, not by both.');
        const id = givenName === null ? givenId : undefined;
        const request = { type: 'delete-topic', name, id, timeoutMs: adminTimeout(timeoutMs) } as const;
        const topicId = await cluster.administer(request);
        return { name, topicId };
      },
    );
    return { responses };
  },
);

function nameOf(cluster: MetadataCache, id: string): string {
  const topic = cluster.topicById(id);
  if (topic !== undefined) return topic.name;
  throw new TidemarkError('UNKNOWN_TOPIC_ID', `There is no topic with the id ${id}.`);
}

const createPartitionsHandler = asyncHandler(
  createPartitions,
  async ({ cluster }: RemoteContext, { topics, timeoutMs, validateOnly }) => ({
    results: await resultsOf(
      topics,
      ({ name }) => ({ name }),
      async ({ name, count, assignments }) => {
        await cluster.administer({
          type: 'create-partitions',
          name,
          total: count,
          assignments: assignments?.map(({ brokerIds }) => brokerIds),
          validateOnly,
          timeoutMs: adminTimeout(timeoutMs),
        });
        return {};
      },
    ),
  }),
);

type TopicInPage = Partially<MessageOf<typeof describeTopicPartitions.response>['topics'][number]>;

/** Kafka's default for max.request.partition.size.limit. */
const MAX_PARTITIONS_PER_PAGE = 2_000;

/** Describes topics in pages, sorted by name. The cursor is the first partition of the next page. */
const describeTopicPartitionsHandler = asyncHandler(
  describeTopicPartitions,
  async ({ cluster, permissions }: RemoteContext, { topics, responsePartitionLimit, cursor }) => {
    const requested = topics.length === 0 ? cluster.topics.keys() : topics.map(({ name }) => name);
    const names = [...new Set(requested)].filter((name) => name >= (cursor?.topicName ?? '')).sort();
    const page: TopicInPage[] = [];
    let remaining = Math.max(1, Math.min(responsePartitionLimit, MAX_PARTITIONS_PER_PAGE));
    // Even a topic that does not exist counts toward the page size.
    const described = await mapInBatches(names.slice(0, remaining), (name) => findTopic(cluster, name));
    for (const [n, topicName] of names.entries()) {
      const from = cursor?.topicName === topicName ? Math.max(0, cursor.partitionIndex) : 0;
      if (remaining === 0) return { topics: page, nextCursor: { topicName, partitionIndex: from } };
      const topic: TopicInPage = described[n];
      const { partitions = [] } = topic;
      const included = partitions.slice(from, from + remaining);
      page.push({
        ...topic,
        partitions: included,
        topicAuthorizedOperations: operationsOn(permissions, 'topic', topicName),
      });
      remaining -= Math.max(1, included.length);
      const partitionIndex = from + included.length;
      if (partitionIndex < partitions.length)
        return { topics: page, nextCursor: { topicName, partitionIndex } };
    }
    return { topics: page };
  },
);

/** Returns the requested properties of each named topic or broker. If no properties are named, returns all of them. */
const describeConfigsHandler = asyncHandler(
  describeConfigs,
  async (context: RemoteContext, { resources, includeSynonyms, includeDocumentation }) => {
    const results = await mapInBatches(
      resources,
      async ({ resourceType, resourceName, configurationKeys }) => {
        const requested = new Set(configurationKeys);
        const result = await resultOf(async () => {
          const entries = await entriesOf(context.cluster, { resourceType, resourceName });
          const configs = entries
            .filter(({ name }) => requested.size === 0 || requested.has(name))
            .map(({ synonyms, ...entry }) => ({
              ...entry,
              synonyms: includeSynonyms ? synonyms : [],
              documentation: includeDocumentation ? documentationOf(entry.name) : null,
            }));
          return { configs };
        });
        return { resourceType, resourceName, ...result };
      },
    );
    return { results };
  },
);

async function entriesOf(cluster: MetadataCache, resource: Resource) {
  const overridesOf = (of: { topic?: string; broker?: number | undefined }) =>
    cluster.administer({ type: 'describe-overrides', ...of });
  // Groups have no configs, but Kafka's tools request them.
  if (resource.resourceType === RESOURCE.group) return [];
  if (resource.resourceType === RESOURCE.topic)
    return topicEntries(await overridesOf({ topic: resource.resourceName }), cluster.config);
  const broker = brokerOf(cluster, resource);
  const overrides = await overridesOf({ broker });
  return broker === undefined ? allBrokersEntries(overrides) : brokerEntries(overrides, cluster.config);
}

/** Returns the id of the broker, or undefined for the empty name, which means all brokers. */
function brokerOf(
  cluster: MetadataCache,
  { resourceType: type, resourceName: name }: Resource,
): number | undefined {
  if (type !== RESOURCE.broker)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `Only topics and brokers have properties; got the type ${type}.`,
    );
  if (name === '') return undefined;
  // Accept only one spelling of an id. With '1', '01', '001' and so on, a small request could bypass the removal of
  // duplicates, and ask for a broker's hundreds of entries many times.
  if (/^[1-9]\d*$/.test(name) && cluster.brokers.has(Number(name))) return Number(name);
  throw new TidemarkError('INVALID_ARGUMENT', `No broker with the id '${name}' is running.`);
}

interface ConfigEdit {
  readonly set: ReadonlyMap<string, string | null>;
  /** The properties to remove. 'others' stands for all properties that are not in `set`. */
  readonly remove: readonly string[] | 'others';
}

interface Resource {
  readonly resourceType: number;
  readonly resourceName: string;
}

/** Replaces a whole config. Newer clients change single properties with IncrementalAlterConfigs. */
const alterConfigsHandler = asyncHandler(
  alterConfigs,
  async (context: RemoteContext, { resources, validateOnly }) => ({
    responses: await resultsOf(resources, nameOfResource, async (resource) => {
      const set = new Map(resource.configs.map(({ name, value }) => [name, value]));
      return changeConfig(context, resource, { set, remove: 'others' }, validateOnly);
    }),
  }),
);

function nameOfResource({ resourceType, resourceName }: Resource): Resource {
  return { resourceType, resourceName };
}

async function changeConfig(
  { cluster }: RemoteContext,
  { resourceType, resourceName }: Resource,
  { set: given, remove }: ConfigEdit,
  validateOnly: boolean,
): Promise<object> {
  if (resourceType === RESOURCE.group) {
    if (given.size === 0) return {};
    throw new TidemarkError(
      'INVALID_CONFIG',
      `Groups have no properties; got ${[...given.keys()].join(', ')}.`,
    );
  }
  const change = { set: Object.fromEntries(given), validateOnly, timeoutMs: DEFAULT_ADMIN_TIMEOUT_MS };
  if (resourceType === RESOURCE.topic) {
    // As in Kafka, removing a property that does not exist changes nothing.
    const removed = propertyNames().filter((name) =>
      remove === 'others' ? !given.has(name) : remove.includes(name),
    );
    await cluster.administer({ type: 'alter-config', name: resourceName, remove: removed, ...change });
  } else {
    const broker = brokerOf(cluster, { resourceType, resourceName });
    await cluster.administer({ type: 'alter-broker-config', broker, remove, ...change });
  }
  return {};
}

type ConfigOperation = MessageOf<
  typeof incrementalAlterConfigs.request
>['resources'][number]['configs'][number];

const incrementalAlterConfigsHandler = asyncHandler(
  incrementalAlterConfigs,
  async (context: RemoteContext, { resources, validateOnly }) => ({
    responses: await resultsOf(resources, nameOfResource, async (resource) => {
      const change = await changeOf(context.cluster, resource, resource.configs);
      return changeConfig(context, resource, change, validateOnly);
    }),
  }),
);

async function changeOf(
  cluster: MetadataCache,
  resource: Resource,
  operations: readonly ConfigOperation[],
): Promise<ConfigEdit> {
  const set = new Map<string, string | null>();
  const remove: string[] = [];
  for (const { name, configOperation, value } of operations) {
    if (set.has(name) || remove.includes(name))
      throw new TidemarkError('INVALID_ARGUMENT', `The request changes '${name}' twice.`);
    if (configOperation === CONFIG_OPERATION.delete) remove.push(name);
    else if (configOperation === CONFIG_OPERATION.set) set.set(name, value);
    else set.set(name, await editedList(cluster, resource, { name, configOperation, value }));
  }
  return { set, remove };
}

async function editedList(
  cluster: MetadataCache,
  resource: Resource,
  operation: ConfigOperation,
): Promise<string> {
  const { name, configOperation, value } = operation;
  const isSubtraction = configOperation === CONFIG_OPERATION.subtract;
  if (!isSubtraction && configOperation !== CONFIG_OPERATION.append)
    throw new TidemarkError('INVALID_ARGUMENT', `There is no operation ${configOperation}.`);
  const setting = kafkaSetting(name);
  if (setting?.type !== 'list')
    throw new TidemarkError('INVALID_CONFIG', `The value of '${name}' is not a list. Set it as a whole.`);
  const entry = (await entriesOf(cluster, resource)).find((each) => each.name === name);
  const before = (entry?.value ?? setting.default ?? '').split(',').filter((part) => part !== '');
  const given = (value ?? '').split(',').map((part) => part.trim());
  if (isSubtraction) return before.filter((part) => !given.includes(part)).join(',');
  return [...new Set([...before, ...given])].join(',');
}

/** The `electionType` of an unclean election, which may lose records. Version 0 has only preferred elections. */
const UNCLEAN = 1;

/** Elects leaders for the named partitions. If the list is null, does so for all partitions that need an election. */
const electLeadersHandler = asyncHandler(
  electLeaders,
  async ({ cluster }: RemoteContext, { electionType, topicPartitions, timeoutMs }) => {
    const requested = topicPartitions?.flatMap(({ topic, partitions }) =>
      partitions.map((partition) => ({ topic, partition })),
    );
    const outcome = await resultOf(() =>
      cluster.administer({
        type: 'elect-leaders',
        partitions: requested,
        election: electionType === UNCLEAN ? 'unclean' : 'preferred',
        timeoutMs: adminTimeout(timeoutMs),
      }),
    );
    if ('errorCode' in outcome) return { errorCode: outcome.errorCode };

    const results = new Map(outcome.map((result) => [keyOf(result), result]));
    return {
      replicaElectionResults: Array.from(byTopic(requested ?? outcome), ([topic, partitions]) => ({
        topic,
        partitionResult: partitions.map((each) => {
          const isKnown = cluster.topics.get(topic)?.partitions[each.partition] !== undefined;
          const withoutElection: ErrorCode = isKnown ? 'ELECTION_NOT_NEEDED' : 'UNKNOWN_TOPIC_OR_PARTITION';
          const result = results.get(keyOf(each)) ?? { code: withoutElection, error: null };
          return {
            partitionId: each.partition,
            errorCode: errorNumber(result.code ?? 'NONE'),
            errorMessage: result.error ?? null,
          };
        }),
      })),
    };
  },
);

function keyOf({ topic, partition }: TopicPartition): string {
  return `${topic} ${partition}`;
}

/** Version 1 is not served, because its option to forbid a change of the replication factor is not implemented. */
const MAX_ALTER_REASSIGNMENTS_VERSION = 0;

/** Starts reassignments. If a partition's `replicas` is null, cancels its reassignment instead. */
const alterPartitionReassignmentsHandler = asyncHandler(
  alterPartitionReassignments,
  async ({ cluster }: RemoteContext, { topics, timeoutMs: givenTimeoutMs }) => {
    const timeoutMs = adminTimeout(givenTimeoutMs);
    const move = async (topic: string, partition: number, replicas: readonly number[] | null) => {
      const named = { topic, partition };
      await cluster.administer(
        replicas === null
          ? { type: 'cancel-reassignments', partitions: [named], timeoutMs }
          : { type: 'reassign', targets: [{ ...named, replicas }], throttle: undefined, timeoutMs },
      );
      return {};
    };
    return {
      responses: await mapPartitionsInBatches(topics, async (name, { partitionIndex, replicas }) => ({
        partitionIndex,
        ...(await resultOf(() => move(name, partitionIndex, replicas))),
      })),
    };
  },
  MAX_ALTER_REASSIGNMENTS_VERSION,
);

const listPartitionReassignmentsHandler = asyncHandler(
  listPartitionReassignments,
  async ({ cluster }: RemoteContext, { topics }) => {
    const moving = await resultOf(() => cluster.administer({ type: 'list-reassignments' }));
    if ('errorCode' in moving) return moving;
    const requested = topics && new Map(topics.map(({ name, partitionIndexes }) => [name, partitionIndexes]));
    const listed = moving.filter(
      ({ topic, partition }) => requested?.get(topic)?.includes(partition) ?? requested === null,
    );
    return {
      topics: Array.from(byTopic(listed), ([name, partitions]) => ({
        name,
        partitions: partitions.map(({ partition, replicas, adding, removing }) => ({
          partitionIndex: partition,
          replicas: [...replicas],
          addingReplicas: [...adding],
          removingReplicas: [...removing],
        })),
      })),
    };
  },
);

/** Plans an even distribution of the partitions, and starts moving them unless `dryRun` is set. */
const rebalanceHandler = asyncHandler(
  rebalanceCluster,
  ({ cluster }: RemoteContext, { brokers, throttle, dryRun, timeoutMs }) =>
    resultOf(() =>
      cluster.administer({
        type: 'rebalance',
        brokers: brokers ?? undefined,
        throttle: throttle > 0 ? throttle : undefined,
        dryRun,
        timeoutMs: adminTimeout(timeoutMs),
      }),
    ),
);

export const topicHandlers = [
  createTopicsHandler,
  deleteTopicsHandler,
  createPartitionsHandler,
  describeTopicPartitionsHandler,
  describeConfigsHandler,
  alterConfigsHandler,
  incrementalAlterConfigsHandler,
  electLeadersHandler,
  alterPartitionReassignmentsHandler,
  listPartitionReassignmentsHandler,
  rebalanceHandler,
];
