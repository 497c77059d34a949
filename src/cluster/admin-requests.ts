import {
  deletedTopic,
  requireLeader,
  unknownPartition,
  unknownTopic,
} from '../engine/client/common-errors.ts';
import {
  isQueue,
  type PropertyName,
  type TopicConfig,
  type TopicConfigInput,
  topicConfig,
} from '../engine/common/config.ts';
import { type ErrorCode, TidemarkError } from '../engine/common/errors.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { matchesFilter } from '../engine/core/access/acl.ts';
import { TRANSACTIONS_TOPIC } from '../engine/core/coordinator-partition.ts';
import type {
  AdminRequest,
  BrokerRequest,
  ConfigChange,
  CreateTopicRequest,
  DeleteRecordsRequest,
  QuorumDescription,
  TopicConfigDescription,
  TopicCreated,
} from '../engine/shared/admin-requests.ts';
import type { DeletedRecords } from '../engine/shared/control-messages.ts';
import type { Users } from '../kafka/main/users.ts';

/** Added to the leader's own timeout, because its response is more informative than a local timeout. */
const RESPONSE_GRACE_MS = 1_000;

/** Handles the requests of Admin, which may come from any thread. */
export class AdminRequests {
  readonly #coordinator: Coordinator;
  #users: Promise<Users> | undefined;
  /** The default throttle for reassignments. */
  #throttle: number | undefined;

  constructor(coordinator: Coordinator) {
    this.#coordinator = coordinator;
  }

  /** The SCRAM users. Loaded lazily, so that it does not delay startup. */
  users(): Promise<Users> {
    this.#users ??= import('../kafka/main/users.ts').then(({ Users }) => new Users(this.#coordinator));
    return this.#users;
  }

  async handle(request: Exclude<AdminRequest, BrokerRequest>): Promise<unknown> {
    protectTransactionsTopic(request);
    const { topicChanges, reassignments, rebalancer } = this.#coordinator;
    switch (request.type) {
      case 'create-topic':
        return this.#createTopic(request);
      case 'delete-topic':
        return topicChanges.delete(request.name, request.timeoutMs, request.id);
      case 'create-partitions': {
        const { name, total, assignments, validateOnly, timeoutMs } = request;
        return topicChanges.createPartitions(name, total, { assignments, validateOnly, timeoutMs });
      }
      case 'alter-config':
        return this.#alterConfig(request);
      case 'reassign':
        return reassignments.reassign(request.targets, request.throttle ?? this.#throttle, request.timeoutMs);
      case 'limit-reassignments':
        this.#throttle = request.bytesPerSecond;
        return undefined;
      case 'resize':
        return reassignments.resize(
          request.topic,
          request.replicationFactor,
          request.throttle ?? this.#throttle,
          request.timeoutMs,
        );
      case 'rebalance':
        return rebalancer.rebalance({ ...request, throttle: request.throttle ?? this.#throttle });
      case 'list-reassignments':
        return reassignments.list();
      case 'cancel-reassignments':
        return reassignments.cancel(request.partitions, request.timeoutMs);
      case 'elect-leaders':
        return reassignments.elect(request);
      case 'create-acls': {
        const { timeoutMs, ...command } = request;
        return this.#coordinator.changeAccess(command, timeoutMs);
      }
      case 'delete-acls': {
        const { timeoutMs, ...command } = request;
        return this.#coordinator.changeAccess(command, timeoutMs).then(({ deleted }) => deleted);
      }
      case 'list-acls':
        return this.#coordinator.image.acls().filter((acl) => matchesFilter(acl, request.filter));
      case 'describe-config':
        return this.#describeConfig(request.name);
      case 'describe-quorum': {
        const { quorum, metadataLogEnds: logEnds } = this.#coordinator;
        return { ...quorum, logEnds } satisfies QuorumDescription;
      }
      case 'alter-user':
        return this.users().then((users) => users.alter(request));
      case 'describe-users':
        return this.users().then((users) => users.describe(request.names));
      case 'list-topics':
        return this.#coordinator.topicNames;
      case 'delete-records':
        return this.#deleteRecords(request);
    }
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
    return {
      topicId: created.topicId,
      partitions: created.assignments.length,
      replicationFactor: created.assignments[0].length,
      config: describeConfig(
        topicConfig(created.config as TopicConfigInput, this.#coordinator.topicDefaults),
        created.config,
      ),
    };
  }

  async #alterConfig({ name, set, remove, validateOnly, timeoutMs }: ConfigChange): Promise<void> {
    const known = Object.keys(this.#coordinator.topicDefaults);
    const unknown = remove.find((property) => !known.includes(property));
    // This throws the error for an unknown property.
    if (unknown !== undefined) topicConfig({ [unknown]: '' });
    const options = { validateOnly, timeoutMs };
    await this.#coordinator.topicChanges.configure(name, set, remove as readonly PropertyName[], options);
  }

  async #describeConfig(name: string): Promise<TopicConfigDescription> {
    const topic = this.#coordinator.topics.has(name) ? this.#coordinator.knownTopic(name) : undefined;
    if (topic === undefined) throw unknownTopic(name);
    return describeConfig(topic.config, topic.given);
  }

  async #deleteRecords({ topic, offsets, timeoutMs }: DeleteRecordsRequest): Promise<Map<number, number>> {
    const found = this.#coordinator.topics.get(topic);
    if (found === undefined) throw unknownTopic(topic);
    if (isQueue(found.config))
      throw new TidemarkError(
        'INVALID_TOPIC_EXCEPTION',
        `The topic '${topic}' is a queue, and deleting its records would destroy jobs, settings and schedules. Remove jobs with queue.remove(), or delete the topic.`,
      );
    const { partitions, topicId } = found;
    const infos = offsets.map(([partition, offset]) => {
      const info = partitions[partition];
      if (info !== undefined) return { info, offset };
      throw unknownPartition(topic, partition, partitions.length);
    });
    const starts = infos.map(async ({ info, offset }): Promise<[number, number]> => {
      requireLeader(info);
      const request = { type: 'delete-records', partition: info.id, offset, timeoutMs } as const;
      const response = this.#coordinator.request(info.leader, request, timeoutMs + RESPONSE_GRACE_MS);
      const { error, logStart, hwm } = (await response.catch((cause: TidemarkError) => {
        this.#requireTopicExists(topic, topicId);
        throw new TidemarkError(cause.code, `${partialDeletionMessage(info)} ${cause.message}`, { cause });
      })) as DeletedRecords;
      if (error === 'NONE') return [info.partition, logStart];
      this.#requireTopicExists(topic, topicId);
      throw new TidemarkError(error, deletionErrorMessage(error, info, offset, hwm));
    });
    return new Map(await Promise.all(starts));
  }

  /** Throws if the topic was deleted in the meantime, for which brokers report misleading errors. */
  #requireTopicExists(topic: string, topicId: string): void {
    if (this.#coordinator.knownTopic(topic)?.topicId !== topicId) throw deletedTopic(topic);
  }
}

/**
 * Rejects changes that would hide open transactions from their coordinators. Consumers would wait forever for
 * those transactions to end.
 */
function protectTransactionsTopic(request: AdminRequest): void {
  const { type } = request;
  let topic: string | undefined;
  if (type === 'delete-records') ({ topic } = request);
  else if (type === 'delete-topic' || type === 'create-partitions') topic = request.name;
  if (topic !== TRANSACTIONS_TOPIC) return;
  const message = `The topic '${TRANSACTIONS_TOPIC}' cannot be deleted, emptied or given more partitions: it records the open transactions, and consumers would wait forever for them to end.`;
  throw new TidemarkError('INVALID_TOPIC_EXCEPTION', message);
}

function describeConfig(config: TopicConfig, given: object): TopicConfigDescription {
  const rows = Object.entries(config).map(([property, value]) => {
    const source = Object.hasOwn(given, property) ? 'topic' : 'default';
    return [property, { value, source }];
  });
  return Object.fromEntries(rows) as TopicConfigDescription;
}

function partialDeletionMessage({ partition, topic }: PartitionInfo): string {
  return `Not all replicas have deleted the records of partition ${partition} of '${topic}', so they may reappear. Call deleteRecords again.`;
}

function deletionErrorMessage(error: ErrorCode, info: PartitionInfo, offset: number, hwm: number): string {
  const none = `No records of partition ${info.partition} of '${info.topic}' were deleted:`;
  switch (error) {
    case 'OFFSET_OUT_OF_RANGE':
      return `${none} offset ${offset} is above the high watermark of ${hwm}, and only committed records can be deleted.`;
    case 'NOT_ENOUGH_REPLICAS':
      return `${none} fewer replicas are in sync than min.insync.replicas requires. Start the brokers that are down.`;
    default:
      return `${partialDeletionMessage(info)} Its leader, broker ${info.leader}, responded with ${error}.`;
  }
}
