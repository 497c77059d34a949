import {
  checkBrokers,
  checkNames,
  checkPartitionNames,
  checkReassignments,
  checkThrottle,
} from '../../engine/client/argument-checks.ts';
import { requireTopicName } from '../../engine/client/common-errors.ts';
import type { Session } from '../../engine/client/session.ts';
import { type PropertyName, type TopicConfigInput, topicConfig } from '../../engine/common/config.ts';
import {
  argumentError,
  isPlainObject,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import {
  DEFAULT_ADMIN_TIMEOUT_MS,
  MAX_BROKERS,
  MAX_PARTITIONS_PER_TOPIC,
} from '../../engine/common/limits.ts';
import type { ElectionResult, Reassignment, Rebalance } from '../../engine/common/status-types.ts';
import type { TopicPartition } from '../../engine/common/types.ts';
import { type Acl, type AclFilter, checkAcl, checkAclFilter } from '../../engine/core/access/acl.ts';
import { USER_NAME } from '../../engine/core/metadata/records.ts';
import { checkNewTopicName, checkTopicName } from '../../engine/core/metadata/topic-name.ts';
import { newSalt } from '../../engine/platform/random.ts';
import type {
  Administer,
  AdminRequest,
  BrokerChangeRequest,
  BrokerChangeResult,
  BrokerDescription,
  PartitionReplicas,
  TopicConfigDescription,
} from '../../engine/shared/admin-requests.ts';
import { GroupAdmin } from '../../groups/client/group-admin.ts';
import type {
  GroupDescription,
  GroupListing,
  OffsetReset,
  ResetOffsetsOptions,
} from '../../groups/client/types.ts';
import { saltedPasswords } from '../../kafka/security/scram.ts';

export interface ChangeTopicOptions {
  /**
   * How long to wait for this change, including the wait for earlier changes. Default: 30 seconds. After that time, the
   * call rejects. The code NOT_CONTROLLER means that nothing was changed. REQUEST_TIMED_OUT means that the change may
   * have completed or may still be in progress.
   */
  readonly timeoutMs?: number;
}

/** Options for changes that can be validated without being applied. */
export interface ValidateOnlyOptions extends ChangeTopicOptions {
  /** Validates the change without applying it. The call rejects if the change is not possible. */
  readonly validateOnly?: boolean;
}

export interface CreateTopicOptions extends ChangeTopicOptions {
  /** Default: 1. */
  readonly partitions?: number;
  /** Default: the number of brokers, up to `default.replication.factor`, which is 3 unless you set it. */
  readonly replicationFactor?: number;
  /** Topic properties, under their Kafka names. Properties that are not set use the cluster's defaults. */
  readonly config?: TopicConfigInput;
  /**
   * Accepts an existing topic as it is, instead of rejecting with TOPIC_ALREADY_EXISTS. Its partitions and properties
   * are neither compared nor changed.
   */
  readonly ifNotExists?: boolean;
  /**
   * The replicas of each partition, preferred leader first. Overrides `partitions` and `replicationFactor`.
   *
   * @internal
   */
  readonly assignments?: readonly (readonly number[])[];
}

export interface ReassignOptions extends ChangeTopicOptions {
  /**
   * How many bytes per second each broker may fetch for its new replicas. Default: no limit, unless the broker property
   * `follower.replication.throttled.rate` was set at runtime.
   */
  readonly throttleBytesPerSecond?: number;
}

export interface ElectLeadersOptions extends ChangeTopicOptions {
  /** Default: all topics. */
  readonly topics?: readonly string[];
  /**
   * The kind of election. With 'preferred' (the default), the first replica of each partition becomes its leader, if
   * that replica is in sync. With 'unclean', a partition without a leader elects the running replica with the longest
   * log. Acknowledged records that this replica lacks are lost.
   */
  readonly type?: 'preferred' | 'unclean';
}

export interface AlterTopicConfigOptions extends ValidateOnlyOptions {
  /** The properties to set, under their Kafka names. */
  readonly set?: TopicConfigInput;
  /** Names of properties to reset to their defaults. */
  readonly remove?: readonly PropertyName[];
}

export interface RebalanceOptions extends ReassignOptions {
  /** Returns the plan without applying it. */
  readonly dryRun?: boolean;
  /**
   * The brokers to spread the partitions over. All other brokers are drained. Default: all running brokers.
   */
  readonly brokers?: readonly number[];
}

const NO_COUNTS = { partitions: undefined, replicationFactor: undefined } as const;
/** One day. Some limit is needed, because a timer of Node.js cannot run for longer than about 24 days. */
const MAX_ADMIN_TIMEOUT_MS = 24 * 60 * 60 * 1000;

/** Manages topics, partitions, replicas, consumer groups, users and ACLs. */
export class Admin {
  readonly #send: Administer;
  readonly #groups: GroupAdmin;

  /** @internal */
  constructor(send: (request: AdminRequest) => Promise<unknown>, session: Session) {
    this.#send = send as Administer;
    this.#groups = new GroupAdmin(session);
  }

  /** Creates a topic. Resolves when its replicas are ready, except those on brokers that are down. */
  async createTopic(name: string, options: CreateTopicOptions = {}): Promise<void> {
    if (isPlainObject(name) && 'topic' in name)
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        "createTopic takes the name first, and then options: createTopic('orders', { partitions: 3 }).",
      );
    checkNewTopicName(name);
    const names = ['partitions', 'replicationFactor', 'config', 'ifNotExists', 'timeoutMs', 'assignments'];
    requireOptions('createTopic options', options, names, {
      numPartitions: 'Use partitions.',
      configEntries: "Use config, such as { 'retention.ms': 3600000 }.",
    });
    const { assignments, partitions = 1, replicationFactor, config, ifNotExists = false } = options;
    requireInteger('partitions', partitions, 1, MAX_PARTITIONS_PER_TOPIC);
    if (replicationFactor !== undefined) requireInteger('replicationFactor', replicationFactor, 1);
    topicConfig(config);
    requireOneOf('ifNotExists', ifNotExists, [true, false]);
    const timeoutMs = checkTimeout(options);
    const counts = assignments === undefined ? { partitions, replicationFactor } : NO_COUNTS;
    const request = { type: 'create-topic', name, ...counts, assignments, config, timeoutMs } as const;
    await this.#send({ ...request, waitsForExisting: ifNotExists }).catch((error) => {
      if (!ifNotExists || error.code !== 'TOPIC_ALREADY_EXISTS') throw error;
    });
  }

  /** Deletes a topic and its records, on every replica. */
  async deleteTopic(name: string, options: ChangeTopicOptions = {}): Promise<void> {
    checkTopicName(name);
    requireOptions('deleteTopic options', options, ['timeoutMs']);
    await this.#send({ type: 'delete-topic', name, timeoutMs: checkTimeout(options) });
  }

  /** Increases a topic's partition count to `total`. Keys may map to different partitions afterwards. */
  async createPartitions(name: string, total: number, options: ValidateOnlyOptions = {}): Promise<void> {
    checkTopicName(name);
    requireOptions('createPartitions options', options, ['validateOnly', 'timeoutMs']);
    requireInteger('the number of partitions', total, 1, MAX_PARTITIONS_PER_TOPIC);
    const validateOnly = checkValidateOnly(options);
    const timeoutMs = checkTimeout(options);
    await this.#send({ type: 'create-partitions', name, total, validateOnly, timeoutMs });
  }

  /**
   * Changes the properties of a topic, even while it is in use. The active segment keeps its old settings.
   */
  async alterTopicConfig(name: string, options: AlterTopicConfigOptions): Promise<void> {
    checkTopicName(name);
    requireOptions('alterTopicConfig options', options, ['set', 'remove', 'validateOnly', 'timeoutMs']);
    const { set = {}, remove = [] } = options;
    topicConfig(set);
    checkNames('remove', 'properties', remove);
    const validateOnly = checkValidateOnly(options);
    const timeoutMs = checkTimeout(options);
    await this.#send({ type: 'alter-config', name, set, remove, validateOnly, timeoutMs });
  }

  /** Returns the value and the source of every property of a topic. */
  async describeTopicConfig(name: string): Promise<TopicConfigDescription> {
    checkTopicName(name);
    return this.#send({ type: 'describe-config', name });
  }

  /**
   * Moves partitions to other brokers, or changes the replication factor of a topic. The partitions stay available: the
   * old replicas are removed only after the new replicas have copied the log and are in sync. Resolves when all moves
   * have started. If any move is invalid, the call rejects and no move starts. listReassignments() reports the
   * progress.
   */
  reassign(partitions: readonly PartitionReplicas[], options?: ReassignOptions): Promise<void>;
  reassign(topic: string, options: ReassignOptions & { readonly replicationFactor: number }): Promise<void>;
  async reassign(
    what: string | readonly PartitionReplicas[],
    options: ReassignOptions & { readonly replicationFactor?: number } = {},
  ): Promise<void> {
    const isTopic = typeof what === 'string';
    // An invalid first argument is reported before invalid options.
    const targets = isTopic ? [] : checkReassignments(what);
    const names = ['throttleBytesPerSecond', 'timeoutMs'];
    requireOptions('reassign options', options, isTopic ? ['replicationFactor', ...names] : names);
    const throttle = checkThrottle(options.throttleBytesPerSecond);
    const timeoutMs = checkTimeout(options);
    if (!isTopic) {
      await this.#send({ type: 'reassign', targets, throttle, timeoutMs });
      return;
    }
    checkTopicName(what);
    const replicationFactor = requireInteger('replicationFactor', options.replicationFactor, 1);
    await this.#send({ type: 'resize', topic: what, replicationFactor, throttle, timeoutMs });
  }

  /**
   * Spreads leaders, stored bytes and traffic evenly over the brokers, for example after adding a broker or
   * replacing a failed disk. It moves as little data as possible and keeps replicas in different racks.
   * Resolves to the plan once its moves have started. listReassignments() reports the progress, and
   * cancelReassignments() stops them.
   */
  async rebalance(options: RebalanceOptions = {}): Promise<Rebalance> {
    requireOptions('rebalance options', options, [
      'brokers',
      'dryRun',
      'throttleBytesPerSecond',
      'timeoutMs',
    ]);
    const { brokers } = options;
    const dryRun = requireOneOf('dryRun', options.dryRun ?? false, [true, false] as const);
    const throttle = checkThrottle(options.throttleBytesPerSecond);
    const timeoutMs = checkTimeout(options);
    if (brokers !== undefined) checkBrokers(brokers);
    return this.#send({ type: 'rebalance', brokers, throttle, dryRun, timeoutMs });
  }

  /** Lists the ongoing reassignments and their progress. */
  async listReassignments(): Promise<Reassignment[]> {
    return this.#send({ type: 'list-reassignments' });
  }

  /**
   * Cancels the reassignments of the given partitions, or all reassignments if `partitions` is omitted. The partitions
   * keep their original replicas.
   */
  async cancelReassignments(
    partitions?: readonly TopicPartition[],
    options: ChangeTopicOptions = {},
  ): Promise<void> {
    requireOptions('cancelReassignments options', options, ['timeoutMs']);
    const names = partitions === undefined ? undefined : checkPartitionNames('partitions', partitions);
    await this.#send({ type: 'cancel-reassignments', partitions: names, timeoutMs: checkTimeout(options) });
  }

  /** Holds an election in each partition that needs a new leader. Resolves to one result per election. */
  async electLeaders(options: ElectLeadersOptions = {}): Promise<ElectionResult[]> {
    requireOptions('electLeaders options', options, ['topics', 'type', 'timeoutMs']);
    const { type: election = 'preferred' } = options;
    requireOneOf('type', election, ['preferred', 'unclean'] as const);
    const topics = options.topics === undefined ? undefined : checkNames('topics', 'topics', options.topics);
    const timeoutMs = checkTimeout(options);
    return this.#send({ type: 'elect-leaders', topics, election, timeoutMs });
  }

  /** @internal */
  describeBrokers(): Promise<BrokerDescription[]> {
    return this.#send({ type: 'describe-brokers' });
  }

  /** @internal */
  async alterBroker(change: Omit<BrokerChangeRequest, 'type' | 'timeoutMs'>): Promise<BrokerChangeResult> {
    // Check the id before it is encoded. A very large number would overflow its field, and could name another broker.
    if (change.id !== undefined) requireInteger('the id of a broker', change.id, 1, MAX_BROKERS - 1);
    checkThrottle(change.throttle);
    const request = { ...change, type: 'alter-broker', timeoutMs: DEFAULT_ADMIN_TIMEOUT_MS } as const;
    return this.#send(request);
  }

  /** Lists the names of all topics, sorted. The internal topics for consumer offsets and transactions are left out. */
  async listTopics(): Promise<string[]> {
    return [...(await this.#send({ type: 'list-topics' }))];
  }

  /**
   * Deletes the records before the given offset of each partition; -1 deletes up to the high watermark.
   * Resolves to the new log start offset of each partition, once all its in-sync replicas have applied it.
   */
  async deleteRecords(
    topic: string,
    offsets: { readonly [partition: number]: number },
    options: ChangeTopicOptions = {},
  ): Promise<Record<number, number>> {
    requireTopicName(topic);
    requireOptions('deleteRecords options', options, ['timeoutMs']);
    const timeoutMs = checkTimeout(options);
    const request = { type: 'delete-records', topic, offsets: checkOffsets(offsets), timeoutMs } as const;
    return Object.fromEntries(await this.#send(request));
  }

  /** Adds ACLs, which apply only to clients that connect over TCP. ACLs that already exist are left unchanged. */
  async createAcls(acls: readonly Acl[], options: ChangeTopicOptions = {}): Promise<void> {
    requireOptions('createAcls options', options, ['timeoutMs']);
    if (!Array.isArray(acls)) throw argumentError('createAcls takes an array of access rules', acls);
    await this.#send({ type: 'create-acls', acls: acls.map(checkAcl), timeoutMs: checkTimeout(options) });
  }

  /** Lists the ACLs that match the filter. Default: all. */
  async listAcls(filter: AclFilter = {}): Promise<Acl[]> {
    return this.#send({ type: 'list-acls', filter: checkAclFilter(filter) });
  }

  /** Deletes the ACLs that match the filter, and resolves to them. `{}` deletes all. No field may be `undefined`. */
  async deleteAcls(filter: AclFilter, options: ChangeTopicOptions = {}): Promise<Acl[]> {
    requireOptions('deleteAcls options', options, ['timeoutMs']);
    const filters = [checkDeletionFilter(filter)];
    const request = { type: 'delete-acls', filters, timeoutMs: checkTimeout(options) } as const;
    return [...(await this.#send(request))[0]];
  }

  /**
   * Creates a user or changes their password. Users persist across restarts. Clients have to log in only if the cluster
   * was started with `listen.users`.
   */
  async setUser(name: string, password: string): Promise<void> {
    checkUser(name);
    // Error messages never show the password.
    if (typeof password !== 'string' || password === '' || password.includes('\0'))
      throw new TidemarkError('INVALID_ARGUMENT', 'The password must be a non-empty string.');
    const set = await saltedPasswords(password, newSalt());
    await this.#send({ type: 'alter-user', name, set, remove: [], timeoutMs: DEFAULT_ADMIN_TIMEOUT_MS });
  }

  /**
   * Deletes a user, who can then no longer authenticate. Open connections last until their session expires.
   */
  async deleteUser(name: string): Promise<void> {
    checkUser(name);
    const [{ credentials }] = await this.#send({ type: 'describe-users', names: [name] });
    if (credentials.length === 0)
      throw new TidemarkError('RESOURCE_NOT_FOUND', `There is no user '${name}'.`);
    const remove = credentials.map(({ mechanism }) => mechanism);
    await this.#send({ type: 'alter-user', name, set: [], remove, timeoutMs: DEFAULT_ADMIN_TIMEOUT_MS });
  }

  /** Lists the names of all users, sorted. */
  async listUsers(): Promise<string[]> {
    return (await this.#send({ type: 'describe-users', names: undefined })).map(({ name }) => name);
  }

  /** Lists the consumer groups, including those without members, sorted by name. */
  listGroups(): Promise<GroupListing[]> {
    return this.#groups.list();
  }

  /**
   * Like listGroups(), but omits the groups whose coordinator is down.
   *
   * @internal
   */
  listAvailableGroups(): Promise<GroupListing[]> {
    return this.#groups.list(true);
  }

  /** Returns the members of a group and its lag in each partition. */
  describeGroup(group: string): Promise<GroupDescription> {
    return this.#groups.describe(group);
  }

  /** Deletes a group and its offsets. The group must have no members. */
  deleteGroup(group: string): Promise<void> {
    return this.#groups.delete(group);
  }

  /** Deletes a group's committed offsets for these topics. No member of the group may be consuming them. */
  deleteOffsets(group: string, topics: string | readonly string[]): Promise<void> {
    return this.#groups.deleteOffsets(group, topics);
  }

  /**
   * Resets a group's committed offsets. The group must have no members, because they would overwrite the new
   * offsets. Resolves to the change in each partition.
   */
  resetOffsets(group: string, options: ResetOffsetsOptions): Promise<OffsetReset[]> {
    return this.#groups.resetOffsets(group, options);
  }
}

function checkUser(name: unknown): void {
  if (typeof name === 'string' && USER_NAME.test(name)) return;
  const message = `A user needs a name of 1 to 255 characters; got ${show(name)}.`;
  throw new TidemarkError('INVALID_ARGUMENT', message);
}

/** Rejects a field that is present but undefined, because it would match every ACL. */
function checkDeletionFilter(filter: AclFilter): AclFilter {
  for (const [field, value] of Object.entries(checkAclFilter(filter))) {
    if (value !== undefined) continue;
    const message = `${field} is undefined. Pass a value, or leave ${field} out to delete the access rules for every ${field}.`;
    throw new TidemarkError('INVALID_ARGUMENT', message);
  }
  return filter;
}

function checkTimeout({ timeoutMs = DEFAULT_ADMIN_TIMEOUT_MS }: ChangeTopicOptions): number {
  return requireInteger('timeoutMs', timeoutMs, 1, MAX_ADMIN_TIMEOUT_MS);
}

function checkValidateOnly({ validateOnly = false }: ValidateOnlyOptions): boolean {
  return requireOneOf('validateOnly', validateOnly, [true, false] as const);
}

function checkOffsets(offsets: unknown): [number, number][] {
  if (!isPlainObject(offsets))
    throw argumentError('deleteRecords takes an object of offsets by partition, such as { 0: 100 }', offsets);
  return Object.entries(offsets).map(([partition, offset]) => {
    if (!/^\d{1,10}$/.test(partition)) {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `deleteRecords must have partition numbers as keys, such as { 0: 100 }; got the key ${show(partition)}.`,
      );
    }
    return [Number(partition), requireInteger(`the offset for partition ${partition}`, offset, -1)];
  });
}
