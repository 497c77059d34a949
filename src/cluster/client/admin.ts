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
  isPlainObject,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS, MAX_PARTITIONS_PER_TOPIC } from '../../engine/common/limits.ts';
import type { ElectionResult, Reassignment, Rebalance } from '../../engine/common/status-types.ts';
import { type Acl, type AclFilter, checkAcl, checkAclFilter } from '../../engine/core/access/acl.ts';
import { USER_NAME } from '../../engine/core/metadata/records.ts';
import { checkNewTopicName, checkTopicName } from '../../engine/core/metadata/topic-name.ts';
import { newSalt } from '../../engine/platform/random.ts';
import type {
  AdminRequest,
  PartitionName,
  PartitionReplicas,
  TopicConfigDescription,
  UserDescription,
} from '../../engine/shared/admin-requests.ts';
import { GroupAdmin } from '../../groups/client/group-admin.ts';
import type {
  GroupDescription,
  GroupListing,
  OffsetReset,
  ResetOffsetsOptions,
} from '../../groups/client/types.ts';

export interface ChangeTopicOptions {
  /**
   * How long to wait for this change and for earlier ones; default 30 seconds. Then the call rejects:
   * NOT_CONTROLLER means that nothing was changed, REQUEST_TIMED_OUT that the change may be done or still go
   * on.
   */
  readonly timeoutMs?: number;
}

/** Options of changes that can be checked without making them. */
export interface TriedChangeOptions extends ChangeTopicOptions {
  /** Only finds out whether the change is possible: the call rejects if it is not. */
  readonly validateOnly?: boolean;
}

export interface CreateTopicOptions extends ChangeTopicOptions {
  /** Default 1. */
  readonly partitions?: number;
  /** Default: one for each running broker, up to 3. */
  readonly replicationFactor?: number;
  /** Topic properties under Kafka's names. Others keep the cluster's defaults. */
  readonly config?: TopicConfigInput;
  /**
   * The brokers of each partition, the preferred leader first. Replaces the first two options.
   *
   * @internal
   */
  readonly assignments?: readonly (readonly number[])[];
}

export interface ReassignOptions extends ChangeTopicOptions {
  /** How many bytes per second each broker may fetch for its new replicas. Default: no limit. */
  readonly throttleBytesPerSecond?: number;
}

export interface ElectLeadersOptions extends ChangeTopicOptions {
  /** Default: all topics. */
  readonly topics?: readonly string[];
  /**
   * 'preferred' (default): the first replica of each partition leads again, if it is in sync. 'unclean': a
   * partition without a leader gets the running replica with the longest log; acknowledged records that it
   * lacks are lost.
   */
  readonly type?: 'preferred' | 'unclean';
}

export interface AlterTopicConfigOptions extends TriedChangeOptions {
  /** Properties with their new values, under Kafka's names. */
  readonly set?: TopicConfigInput;
  /** Names of properties to reset to their defaults. */
  readonly remove?: readonly PropertyName[];
}

export interface RebalanceOptions extends ReassignOptions {
  /** Only returns the plan, and changes nothing. */
  readonly dryRun?: boolean;
  /** The brokers that get the partitions. All others give theirs away. Default: all running brokers. */
  readonly brokers?: readonly number[];
}

const NO_COUNTS = { partitions: undefined, replicationFactor: undefined } as const;
/** One day. A timer can take at most 24 days. */
const ADMIN_TIMEOUT_MAX_MS = 24 * 60 * 60 * 1000;

/** Changes topics, partitions and their replicas, and looks after consumer groups. */
export class Admin {
  readonly #ask: (request: AdminRequest) => Promise<unknown>;
  readonly #groups: GroupAdmin;

  /** @internal */
  constructor(ask: (request: AdminRequest) => Promise<unknown>, session: Session) {
    this.#ask = ask;
    this.#groups = new GroupAdmin(session);
  }

  /** Creates a topic; resolves when every replica is ready for records. */
  async createTopic(name: string, options: CreateTopicOptions = {}): Promise<void> {
    if (isPlainObject(name) && 'topic' in name)
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        "createTopic takes the name first, and then options: createTopic('orders', { partitions: 3 }).",
      );
    checkNewTopicName(name);
    const names = ['partitions', 'replicationFactor', 'config', 'timeoutMs', 'assignments'];
    requireOptions('createTopic options', options, names, {
      numPartitions: 'Use partitions.',
      configEntries: "Use config, such as { 'retention.ms': 3600000 }.",
    });
    const { assignments, partitions = 1, replicationFactor, config } = options;
    requireInteger('partitions', partitions, 1, MAX_PARTITIONS_PER_TOPIC);
    if (replicationFactor !== undefined) requireInteger('replicationFactor', replicationFactor, 1);
    topicConfig(config);
    const timeoutMs = checkTimeout(options);
    const counts = assignments === undefined ? { partitions, replicationFactor } : NO_COUNTS;
    await this.#ask({ type: 'create-topic', name, ...counts, assignments, config, timeoutMs });
  }

  /** Deletes a topic and its records, on every replica. */
  async deleteTopic(name: string, options: ChangeTopicOptions = {}): Promise<void> {
    checkTopicName(name);
    requireOptions('deleteTopic options', options, ['timeoutMs']);
    await this.#ask({ type: 'delete-topic', name, timeoutMs: checkTimeout(options) });
  }

  /**
   * Raises the number of a topic's partitions to `total`. Keys may belong to other partitions from then on.
   */
  async createPartitions(name: string, total: number, options: TriedChangeOptions = {}): Promise<void> {
    checkTopicName(name);
    requireOptions('createPartitions options', options, ['validateOnly', 'timeoutMs']);
    requireInteger('the number of partitions', total, 1, MAX_PARTITIONS_PER_TOPIC);
    const validateOnly = checkValidateOnly(options);
    const timeoutMs = checkTimeout(options);
    await this.#ask({ type: 'create-partitions', name, total, validateOnly, timeoutMs });
  }

  /** Changes properties of a topic, also while it is in use. The active segment keeps its old settings. */
  async alterTopicConfig(name: string, options: AlterTopicConfigOptions): Promise<void> {
    checkTopicName(name);
    requireOptions('alterTopicConfig options', options, ['set', 'remove', 'validateOnly', 'timeoutMs']);
    const { set = {}, remove = [] } = options;
    topicConfig(set);
    checkNames('remove', 'properties', remove);
    const validateOnly = checkValidateOnly(options);
    const timeoutMs = checkTimeout(options);
    await this.#ask({ type: 'alter-config', name, set, remove, validateOnly, timeoutMs });
  }

  /** The value of every property of a topic, and where it comes from. */
  async describeTopicConfig(name: string): Promise<TopicConfigDescription> {
    checkTopicName(name);
    return (await this.#ask({ type: 'describe-config', name })) as TopicConfigDescription;
  }

  /**
   * Moves partitions to other brokers, or changes the replication factor of a topic. Partitions stay in use
   * meanwhile: the new replicas copy the log, and once all are in sync the old ones are removed. Resolves
   * when all moves have begun, or rejects and begins none; listReassignments shows the progress.
   */
  reassign(partitions: readonly PartitionReplicas[], options?: ReassignOptions): Promise<void>;
  reassign(topic: string, options: ReassignOptions & { readonly replicationFactor: number }): Promise<void>;
  async reassign(
    what: string | readonly PartitionReplicas[],
    options: ReassignOptions & { readonly replicationFactor?: number } = {},
  ): Promise<void> {
    const isTopic = typeof what === 'string';
    // A wrong first argument is reported before wrong options.
    const targets = isTopic ? [] : checkReassignments(what);
    const names = ['throttleBytesPerSecond', 'timeoutMs'];
    requireOptions('reassign options', options, isTopic ? ['replicationFactor', ...names] : names);
    const throttle = checkThrottle(options.throttleBytesPerSecond);
    const timeoutMs = checkTimeout(options);
    if (!isTopic) {
      await this.#ask({ type: 'reassign', targets, throttle, timeoutMs });
      return;
    }
    checkTopicName(what);
    const replicationFactor = requireInteger('replicationFactor', options.replicationFactor, 1);
    await this.#ask({ type: 'resize', topic: what, replicationFactor, throttle, timeoutMs });
  }

  /**
   * Spreads partitions over the brokers, so that none leads or stores much more than the others: after a
   * broker has joined, or to replace a disk that has failed. Copies as little as possible, and keeps replicas
   * in different racks. Resolves to the plan when its moves have begun; listReassignments shows the progress,
   * cancelReassignments ends them.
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
    return (await this.#ask({ type: 'rebalance', brokers, throttle, dryRun, timeoutMs })) as Rebalance;
  }

  /** The reassignments under way, with their progress. */
  async listReassignments(): Promise<Reassignment[]> {
    return (await this.#ask({ type: 'list-reassignments' })) as Reassignment[];
  }

  /** Cancels the reassignments of these partitions, or all: they keep the replicas that they had before. */
  async cancelReassignments(
    partitions?: readonly PartitionName[],
    options: ChangeTopicOptions = {},
  ): Promise<void> {
    requireOptions('cancelReassignments options', options, ['timeoutMs']);
    const names = partitions === undefined ? undefined : checkPartitionNames('partitions', partitions);
    await this.#ask({ type: 'cancel-reassignments', partitions: names, timeoutMs: checkTimeout(options) });
  }

  /** Elects leaders where that is needed; resolves to one result for each of those partitions. */
  async electLeaders(options: ElectLeadersOptions = {}): Promise<ElectionResult[]> {
    requireOptions('electLeaders options', options, ['topics', 'type', 'timeoutMs']);
    const { type: election = 'preferred' } = options;
    requireOneOf('type', election, ['preferred', 'unclean'] as const);
    const topics = options.topics === undefined ? undefined : checkNames('topics', 'topics', options.topics);
    const timeoutMs = checkTimeout(options);
    return (await this.#ask({ type: 'elect-leaders', topics, election, timeoutMs })) as ElectionResult[];
  }

  /** The names of all topics, sorted. The topic with the offsets of consumer groups is left out. */
  async listTopics(): Promise<string[]> {
    return (await this.#ask({ type: 'list-topics' })) as string[];
  }

  /**
   * Deletes the records before an offset of each partition; -1 deletes up to the high watermark. Resolves to
   * the offset at which each partition then begins, once all its in-sync replicas have followed.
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
    return Object.fromEntries((await this.#ask(request)) as Map<number, number>);
  }

  /** Adds access rules for clients in other processes. Rules that exist already stay as they are. */
  async createAcls(acls: readonly Acl[], options: ChangeTopicOptions = {}): Promise<void> {
    requireOptions('createAcls options', options, ['timeoutMs']);
    const checked = requireList('createAcls', 'access rules', acls).map(checkAcl);
    await this.#ask({ type: 'create-acls', acls: checked, timeoutMs: checkTimeout(options) });
  }

  /** Returns the access rules whose fields have these values. Default: all rules. */
  async listAcls(filter: AclFilter = {}): Promise<Acl[]> {
    return (await this.#ask({ type: 'list-acls', filter: checkAclFilter(filter) })) as Acl[];
  }

  /** Deletes the access rules whose fields have these values, and resolves to them. `{}` deletes all. */
  async deleteAcls(filter: AclFilter, options: ChangeTopicOptions = {}): Promise<Acl[]> {
    requireOptions('deleteAcls options', options, ['timeoutMs']);
    const filters = [checkAclFilter(filter)];
    const request = { type: 'delete-acls', filters, timeoutMs: checkTimeout(options) } as const;
    return ((await this.#ask(request)) as Acl[][])[0];
  }

  /**
   * Lets a user log in with this password from other processes, also after a restart. Where a listener has no
   * `users`, nobody has to log in.
   */
  async setUser(name: string, password: string): Promise<void> {
    checkUser(name);
    // Error messages never show the password.
    if (typeof password !== 'string' || password === '' || password.includes('\0'))
      throw new TidemarkError('INVALID_ARGUMENT', 'The password must be a string that is not empty.');
    const { saltedPasswords } = await import('../../kafka/security/scram.ts');
    const set = await saltedPasswords(password, newSalt());
    await this.#ask({ type: 'alter-user', name, set, remove: [], timeoutMs: DEFAULT_ADMIN_TIMEOUT_MS });
  }

  /** Deletes a user, who cannot log in any more. Open connections stay open until their session ends. */
  async deleteUser(name: string): Promise<void> {
    checkUser(name);
    const [{ credentials }] = await this.#describeUsers([name]);
    if (credentials.length === 0)
      throw new TidemarkError('RESOURCE_NOT_FOUND', `There is no user '${name}'.`);
    const remove = credentials.map(({ mechanism }) => mechanism);
    await this.#ask({ type: 'alter-user', name, set: [], remove, timeoutMs: DEFAULT_ADMIN_TIMEOUT_MS });
  }

  /** The names of all users, sorted. */
  async listUsers(): Promise<string[]> {
    return (await this.#describeUsers(undefined)).map(({ name }) => name);
  }

  #describeUsers(names: readonly string[] | undefined): Promise<UserDescription[]> {
    return this.#ask({ type: 'describe-users', names }) as Promise<UserDescription[]>;
  }

  /** All groups, sorted by name: those with members, and those that have committed offsets. */
  listGroups(): Promise<GroupListing[]> {
    return this.#groups.list();
  }

  /** The members of a group, and how far the group is behind in each partition. */
  describeGroup(group: string): Promise<GroupDescription> {
    return this.#groups.describe(group);
  }

  /** Deletes a group without members, and its offsets. */
  deleteGroup(group: string): Promise<void> {
    return this.#groups.delete(group);
  }

  /**
   * Deletes the offsets that a group has committed for these topics. No member of the group may be reading
   * them.
   */
  deleteOffsets(group: string, topics: string | readonly string[]): Promise<void> {
    return this.#groups.deleteOffsets(group, topics);
  }

  /**
   * Changes the offsets at which a group continues. The group must have no members: they would commit their
   * own offsets again. Resolves to the change of each partition.
   */
  resetOffsets(group: string, options: ResetOffsetsOptions): Promise<OffsetReset[]> {
    return this.#groups.resetOffsets(group, options);
  }
}

function requireList<T>(call: string, what: string, value: readonly T[]): readonly T[] {
  if (Array.isArray(value)) return value;
  throw new TidemarkError('INVALID_ARGUMENT', `${call} takes an array of ${what}; got ${show(value)}.`);
}

function checkUser(name: unknown): void {
  if (typeof name === 'string' && USER_NAME.test(name)) return;
  const sentence = `A user needs a name of 1 to 255 characters; got ${show(name)}.`;
  throw new TidemarkError('INVALID_ARGUMENT', sentence);
}

function checkTimeout({ timeoutMs = DEFAULT_ADMIN_TIMEOUT_MS }: ChangeTopicOptions): number {
  return requireInteger('timeoutMs', timeoutMs, 1, ADMIN_TIMEOUT_MAX_MS);
}

function checkValidateOnly({ validateOnly = false }: TriedChangeOptions): boolean {
  return requireOneOf('validateOnly', validateOnly, [true, false] as const);
}

function checkOffsets(offsets: unknown): [number, number][] {
  if (!isPlainObject(offsets)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `deleteRecords takes an object of offsets by partition, such as { 0: 100 }; got ${show(offsets)}.`,
    );
  }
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
