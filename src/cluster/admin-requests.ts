import { unknownTopic } from '../engine/client/common-errors.ts';
import { type ClusterConfigDescription, parseDynamicProperties } from '../engine/common/cluster-config.ts';
import {
  checkPropertyName,
  HALF_OF_REPLICAS,
  type PropertyName,
  type PropertyValues,
  parseProperties,
  propertyNames,
  topicProperties,
} from '../engine/common/config.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import { SettingWarnings } from '../engine/common/ignored-settings.ts';
import { brokerNameOf, kafkaSetting, topicNameOf } from '../engine/common/kafka-settings.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import type { KnownTopic } from '../engine/coordinator/topic-registry.ts';
import { matchesFilter } from '../engine/core/access/acl.ts';
import { TRANSACTIONS_TOPIC } from '../engine/core/coordinator-partition.ts';
import { ALL_BROKERS } from '../engine/core/metadata/records.ts';
import { minIsrOf, replicationFactorOf } from '../engine/core/replication/min-isr.ts';
import type {
  AdminRequest,
  AdminResult,
  BrokerConfigChange,
  BrokerRequest,
  ConfigChange,
  ConfigOverrides,
  CreateTopicRequest,
  TopicConfigDescription,
  TopicCreated,
} from '../engine/shared/admin-requests.ts';
import { dispatch } from '../engine/shared/calls.ts';
import { Users } from '../kafka/main/users.ts';
import { deleteRecords } from './delete-records.ts';

/** The broker property that throttles reassignments. Kafka's tools set it before they start a reassignment. */
const THROTTLE_RATE = 'follower.replication.throttled.rate';

/** All admin requests except those of `tidemark brokers`, which need the Cluster itself (see broker-requests.ts). */
type HandledRequest = Exclude<AdminRequest, BrokerRequest>;

type Handlers = {
  readonly [Request in HandledRequest as Request['type']]: (
    request: Request,
  ) => AdminResult<Request['type']> | Promise<AdminResult<Request['type']>>;
};

/** Handles the requests of Admin clients, which may be in any thread or process. */
export class AdminRequests {
  readonly warnings = new SettingWarnings((message) => this.#coordinator.warn(message));
  /** The SCRAM users. */
  readonly users: Users;
  readonly #coordinator: Coordinator;
  readonly #config: ClusterConfigDescription;
  readonly #listenerSettingsOf: (broker: number) => PropertyValues | undefined;
  readonly #handlers: Handlers;

  constructor(
    coordinator: Coordinator,
    config: ClusterConfigDescription = {},
    listenerSettingsOf: (broker: number) => PropertyValues | undefined = () => undefined,
  ) {
    this.users = new Users(coordinator);
    this.#coordinator = coordinator;
    this.#config = config;
    this.#listenerSettingsOf = listenerSettingsOf;
    this.#handlers = this.#handlersFor(coordinator);
  }

  /** The default throttle for reassignments: the lowest rate that is set for a running broker. */
  get #throttle(): number | undefined {
    const { image, brokers } = this.#coordinator;
    const ids = [ALL_BROKERS, ...brokers.alive.map(({ handle }) => handle.id)];
    const rates = ids.map((id) => Number(image.brokerConfig(id)[THROTTLE_RATE]));
    const limits = rates.filter(Number.isSafeInteger);
    return limits.length === 0 ? undefined : Math.max(1, Math.min(...limits));
  }

  async handle(request: HandledRequest): Promise<unknown> {
    protectTransactionsTopic(request);
    return dispatch(this.#handlers, request.type, request);
  }

  #handlersFor(coordinator: Coordinator): Handlers {
    const { topicChanges, reassignments, rebalancer } = coordinator;
    return {
      'create-topic': (request) => this.#createTopic(request),
      'delete-topic': ({ name, timeoutMs, id }) => {
        if (this.#config['delete.topic.enable']?.value === 'false')
          throw new TidemarkError(
            'TOPIC_DELETION_DISABLED',
            `Topic '${name}' was not deleted. To allow that, start the cluster with delete.topic.enable=true.`,
          );
        return topicChanges.delete(name, timeoutMs, id);
      },
      'create-partitions': ({ name, total, assignments, validateOnly, timeoutMs }) =>
        topicChanges.createPartitions(name, total, { assignments, validateOnly, timeoutMs }),
      'delete-records': (request) => deleteRecords(coordinator, request),
      'list-topics': () => coordinator.topicNames,

      'alter-config': (request) => this.#alterConfig(request),
      'alter-broker-config': (request) => this.#alterBrokerConfig(request),
      'describe-config': ({ name }) => this.#describeConfig(name),
      'describe-overrides': ({ topic, broker }) =>
        topic === undefined
          ? this.#brokerOverrides(broker ?? ALL_BROKERS)
          : this.#topicOverrides(this.#visibleTopic(topic)),

      reassign: ({ targets, throttle, timeoutMs }) =>
        reassignments.reassign(targets, throttle ?? this.#throttle, timeoutMs),
      resize: ({ topic, replicationFactor, throttle, timeoutMs }) =>
        reassignments.resize(topic, replicationFactor, throttle ?? this.#throttle, timeoutMs),
      rebalance: (request) =>
        rebalancer.rebalance({ ...request, throttle: request.throttle ?? this.#throttle }),
      'list-reassignments': () => reassignments.list(),
      'cancel-reassignments': ({ partitions, timeoutMs }) => reassignments.cancel(partitions, timeoutMs),
      'elect-leaders': (request) => reassignments.elect(request),
      'describe-quorum': () => ({ ...coordinator.quorum, logEnds: coordinator.metadataLogEnds }),

      'create-acls': ({ timeoutMs, ...command }) => coordinator.changeAccess(command, timeoutMs),
      'delete-acls': async ({ timeoutMs, ...command }) =>
        (await coordinator.changeAccess(command, timeoutMs)).deleted,
      'list-acls': ({ filter }) => coordinator.image.acls().filter((acl) => matchesFilter(acl, filter)),
      'alter-user': (request) => this.users.alter(request),
      'describe-users': ({ names }) => this.users.describe(names),
    };
  }

  async #createTopic(request: CreateTopicRequest): Promise<TopicCreated> {
    const { topicChanges, provisioner } = this.#coordinator;
    const { name, assignments, config, validateOnly, timeoutMs } = request;
    const defaults = assignments === undefined ? provisioner.defaults() : {};
    const topic = {
      // A queue has one partition, whatever num.partitions says.
      partitions:
        request.partitions ?? (config?.['cleanup.policy'] === 'queue' ? undefined : defaults.partitions),
      replicationFactor: request.replicationFactor,
      maxReplicas: defaults.maxReplicas,
      assignments,
      config,
    };
    const created = await (validateOnly === true
      ? topicChanges.validateCreate(name, topic, timeoutMs)
      : topicChanges.create(name, topic, timeoutMs));
    if (validateOnly !== true) this.warnings.report(created.config);
    const replicationFactor = created.assignments[0].length;
    return {
      topicId: created.topicId,
      partitions: created.assignments.length,
      replicationFactor,
      config: this.#overrides(created.config, replicationFactor + created.missing),
    };
  }

  #visibleTopic(name: string): KnownTopic {
    const topic = this.#coordinator.topics.has(name) ? this.#coordinator.knownTopic(name) : undefined;
    if (topic === undefined) throw unknownTopic(name);
    return topic;
  }

  #topicOverrides(topic: KnownTopic): ConfigOverrides {
    return this.#overrides(topic.given as PropertyValues, lowestReplicationFactor(topic));
  }

  /** Describes a broker: the defaults for new topics, and the cluster's options under their Kafka names. */
  #brokerOverrides(id: number): ConfigOverrides {
    const coordinator = this.#coordinator;
    const { image, brokers } = coordinator;
    const wanted = Number(this.#config['default.replication.factor']?.value);
    const overrides = this.#overrides(image.brokerConfig(id), Math.min(wanted, brokers.ids.length));
    if (id === ALL_BROKERS) return overrides;
    const options = {
      'node.id': id,
      'broker.id': id,
      'broker.rack': coordinator.rackOf(id),
      'log.dirs': coordinator.logDirOf(id) || null,
      ...this.#listenerSettingsOf(id),
    };
    const given = Object.entries(options).flatMap(([name, value]) =>
      value === null ? [] : [[name, { value, isGiven: true }] as const],
    );
    return { ...overrides, start: { ...overrides.start, ...Object.fromEntries(given) } };
  }

  #overrides(own: PropertyValues, replicationFactor: number): ConfigOverrides {
    const given = this.#config['min.insync.replicas'];
    const minIsr = given?.isGiven
      ? given
      : { value: minIsrOf(HALF_OF_REPLICAS, replicationFactor), isGiven: false };
    const shared = this.#coordinator.image.brokerConfig(ALL_BROKERS);
    return { own, shared, start: { 'min.insync.replicas': minIsr } };
  }

  async #alterConfig({ name, set, remove, validateOnly, timeoutMs }: ConfigChange): Promise<void> {
    for (const property of remove) checkPropertyName(property);
    const options = { validateOnly, timeoutMs };
    await this.#coordinator.topicChanges.configure(name, set, remove as readonly PropertyName[], options);
    if (validateOnly !== true) this.warnings.report(parseProperties(set));
  }

  async #alterBrokerConfig({ broker, set: given, remove, ...options }: BrokerConfigChange): Promise<void> {
    let set: PropertyValues;
    try {
      set = parseDynamicProperties(given, broker === undefined);
    } catch (cause) {
      // Change the error code to match Kafka. For an invalid broker property, Kafka responds with INVALID_REQUEST (our
      // INVALID_ARGUMENT). It uses INVALID_CONFIG only for topic properties.
      throw cause instanceof TidemarkError ? new TidemarkError('INVALID_ARGUMENT', cause.message) : cause;
    }
    // Kafka has several names for some topic defaults, such as log.retention.ms and log.retention.hours. Only the name
    // with the highest precedence can be changed at runtime, so ignore requests to remove the other names.
    const removed =
      remove === 'others'
        ? remove
        : remove.filter((name) => brokerNameOf(topicNameOf(name)) === name).map(topicNameOf);
    await this.#coordinator.topicChanges.configureBrokers(broker ?? ALL_BROKERS, set, removed, options);
    if (options.validateOnly) return;
    const { [THROTTLE_RATE]: _, ...others } = given as PropertyValues;
    this.warnings.report(others, (name) => {
      if (!Object.hasOwn(topicProperties, topicNameOf(name))) return 'Set that when the cluster starts.';
      return broker === undefined ? undefined : 'Set that for all brokers, or for a topic.';
    });
  }

  #describeConfig(name: string): TopicConfigDescription {
    const topic = this.#visibleTopic(name);
    const { own, shared } = this.#topicOverrides(topic);
    const minIsr = minIsrOf(topic.config['min.insync.replicas'], lowestReplicationFactor(topic));
    const inherited: PropertyValues = { ...shared, ...topic.config, 'min.insync.replicas': minIsr };
    const rows = propertyNames().map((property) => [
      property,
      {
        value:
          own[property] ??
          inherited[property] ??
          this.#config[property]?.value ??
          kafkaSetting(property)?.default,
        source: property in own ? 'topic' : 'default',
      },
    ]);
    return Object.fromEntries(rows);
  }
}

/** Returns the lowest replication factor among a topic's partitions, which determines what the topic can guarantee. */
function lowestReplicationFactor({ partitions }: KnownTopic): number {
  return Math.min(...partitions.map(replicationFactorOf));
}

/**
 * Rejects a request to delete the transactions topic or to add partitions to it. The transaction coordinators would
 * lose track of the open transactions, and consumers would wait forever for those transactions to end.
 */
function protectTransactionsTopic(request: AdminRequest): void {
  const { type } = request;
  if ((type !== 'delete-topic' && type !== 'create-partitions') || request.name !== TRANSACTIONS_TOPIC)
    return;
  const message = `The topic '${TRANSACTIONS_TOPIC}' cannot be deleted or given more partitions: it records the open transactions, and consumers would wait forever for them to end.`;
  throw new TidemarkError('INVALID_TOPIC_EXCEPTION', message);
}
