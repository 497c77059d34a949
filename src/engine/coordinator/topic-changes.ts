import type { TopicCreation } from '../common/cluster-config.ts';
import { isCompacted, type PropertyName, type TopicConfigInput, topicConfig } from '../common/config.ts';
import { isUndecided, TidemarkError } from '../common/errors.ts';
import { CONTROL_TIMEOUT_MS, DEFAULT_ADMIN_TIMEOUT_MS } from '../common/limits.ts';
import type { BrokerState } from '../common/status-types.ts';
import type { PartitionInfo } from '../common/types.ts';
import { isInternalTopic, OFFSETS_TOPIC } from '../core/coordinator-partition.ts';
import type { Command, CreatedTopic, CreateTopic } from '../core/metadata/commands.ts';
import { topicExistsError } from '../core/metadata/decide-topics.ts';
import { requireBrokers } from '../core/metadata/placement.ts';
import type { ConfigValues } from '../core/metadata/records.ts';
import type { Clock } from '../platform/ports.ts';
import { pause, timeLimit } from '../platform/timers.ts';
import type { TopicInfo } from '../shared/client-messages.ts';
import type { ControlRequest } from '../shared/control-messages.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerLifecycle } from './broker-lifecycle.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { ClusterListener } from './cluster-listener.ts';
import type { Metadata } from './metadata/metadata.ts';
import type { PartitionChanges } from './partition-changes.ts';
import type { KnownTopic, TopicRegistry } from './topic-registry.ts';

/** How often to check the outcome of a change. */
const LOOK_MS = 50;
/**
 * The controller gets this much less time than the caller, because its error says more than a timeout would.
 */
const CONTROLLER_ANSWER_MS = 100;
const INTERNAL_CONFIG: TopicConfigInput = { 'cleanup.policy': 'compact', 'segment.bytes': 16 << 20 };
/**
 * Offsets must not depend on a single broker only because the others are down when the first group begins.
 */
const INTERNAL_REPLICAS_MIN = 2;

interface Needs {
  readonly clock: Clock;
  readonly metadata: Metadata;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
  readonly changes: PartitionChanges;
  readonly lifecycle: BrokerLifecycle;
  readonly listeners: ReadonlySet<ClusterListener>;
}

export interface NewTopic {
  readonly partitions?: number | undefined;
  /**
   * Default: the number of brokers, up to `maxReplicas`. Brokers that are down get their replicas when they
   * run.
   */
  readonly replicationFactor?: number | undefined;
  /** Default: 3. */
  readonly maxReplicas?: number | undefined;
  /** How many replicas the running brokers must be able to take at once. Default: 1. */
  readonly minReplicas?: number | undefined;
  /** The replicas of each partition, the preferred leader first. If set, the numbers above are ignored. */
  readonly assignments?: readonly (readonly number[])[] | undefined;
  readonly config?: TopicConfigInput | undefined;
}

interface ChangeOptions {
  /** Only checks whether the change is possible. */
  readonly validateOnly?: boolean | undefined;
  readonly limitMs?: number | undefined;
}

interface GrowthOptions extends ChangeOptions {
  /** The replicas of each new partition, the preferred leader first. */
  readonly assignments?: readonly (readonly number[])[] | undefined;
}

/**
 * Creates, changes and deletes topics, one change after the other. Each change is committed to the metadata
 * log first, and then carried out by the brokers. A caller waits no longer than its time limit, but a change
 * that has begun is always finished, so that brokers and clients match the log.
 */
export class TopicChanges {
  readonly #cluster: Needs;
  readonly #turns: TurnQueue;

  constructor(cluster: Needs) {
    this.#cluster = cluster;
    this.#turns = new TurnQueue(cluster.clock);
  }

  create(name: string, topic: NewTopic, limitMs?: number): Promise<CreatedTopic> {
    const create = async (deadlineMs: number): Promise<CreatedTopic> => {
      if (this.#cluster.topics.has(name)) throw topicExistsError(name);
      const created = await this.#grow(name, 0, () => this.#creationOf(name, topic), deadlineMs);
      const { topicId, given, partitions } = created;
      const config = given as ConfigValues;
      return { name, topicId, config, assignments: partitions.map(({ replicas }) => replicas) };
    };
    return this.#change(limitMs, create, () => creationUnfinished(name));
  }

  /**
   * Creates the partitions of a topic from number `first` on, and the topic itself if that is 0. They become
   * visible together, once each of them has a log. If that fails, nothing is left of them.
   */
  async #grow(
    name: string,
    first: number,
    commandOf: () => Command,
    deadlineMs: number,
  ): Promise<KnownTopic> {
    const { clock } = this.#cluster;
    for (;;) {
      await this.#untilAnyRuns(deadlineMs);
      // Committed before any log is created: after a crash the next start creates the logs.
      await this.#submit(commandOf(), deadlineMs, () => this.#countOf(name) > first);
      const topic = this.#known(name);
      const partitions = topic.partitions.slice(first);
      const missing = await this.#createLogs(topic, partitions).catch(async (error) => {
        await this.#undo({ ...topic, partitions }, first);
        throw notCreated(name, first, error);
      });
      if (missing === undefined) break;
      await this.#undo({ ...topic, partitions }, first);
      // All brokers of a partition have died. Other brokers are tried until the time is over.
      if (clock.nowMs() >= deadlineMs) throw notCreated(name, first, replicasDied(missing));
    }
    await this.#show(name);
    return this.#known(name);
  }

  #countOf(name: string): number {
    return this.#cluster.topics.known(name)?.partitions.length ?? 0;
  }

  /** Checks a topic without creating it: rejects as create() would, and resolves to what it would create. */
  async tryCreate(name: string, topic: NewTopic, limitMs = DEFAULT_ADMIN_TIMEOUT_MS): Promise<CreatedTopic> {
    const command = { ...this.#creationOf(name, topic), validateOnly: true };
    return this.#cluster.metadata.submit(command, limitMs);
  }

  #creationOf(name: string, topic: NewTopic): CreateTopic {
    if (topic.assignments === undefined) this.#requireBrokers(topic.minReplicas ?? 1);
    return { type: 'create-topic', name, ...topic };
  }

  /**
   * Waits until a broker runs. On a busy machine, all brokers may miss their heartbeats at once. They are
   * back soon, and take the topic then.
   */
  async #untilAnyRuns(deadlineMs: number): Promise<void> {
    const { clock, brokers } = this.#cluster;
    const isAny = (wanted: BrokerState): boolean => brokers.all.some(({ handle }) => handle.state === wanted);
    while (isAny('fenced') && !isAny('running') && clock.nowMs() < deadlineMs - CONTROLLER_ANSWER_MS)
      await pause(clock, LOOK_MS);
  }

  /**
   * Removes partitions whose creation has failed, from number `first` on. Without a quorum, this waits until
   * there is one again.
   */
  async #undo(created: KnownTopic, first: number): Promise<void> {
    const { name } = created;
    const { clock, changes } = this.#cluster;
    const command: Command =
      first === 0 ? { type: 'delete-topic', name } : { type: 'remove-partitions', topic: name, count: first };
    while (this.#countOf(name) > first) {
      if (changes.isClosing) throw creationInterrupted(name);
      try {
        const deadlineMs = clock.nowMs() + CONTROL_TIMEOUT_MS;
        await this.#submit(command, deadlineMs, () => this.#countOf(name) === first);
      } catch (error) {
        if (!isUndecided(error)) throw error;
        await pause(clock, LOOK_MS);
      }
    }
    await this.#removeLogs(created);
  }

  /**
   * Deletes a topic and returns its id. With `id`, only the topic with this id is deleted, not a later one of
   * the same name.
   */
  delete(name: string, limitMs?: number, id?: string): Promise<string> {
    return this.#change(limitMs, async (deadlineMs) => {
      const { topics, listeners } = this.#cluster;
      const topic = this.#known(name);
      if (id !== undefined && topic.topicId !== id) throw replaced(name, id);
      await this.#submit({ type: 'delete-topic', name }, deadlineMs, () => !topics.has(name));
      topics.hide(name);
      await this.#removeLogs(topic);
      for (const listener of listeners) listener.topicsChanged?.([], [name]);
      return topic.topicId;
    });
  }

  /** Adds partitions until there are `total`. */
  createPartitions(name: string, total: number, options: GrowthOptions = {}): Promise<void> {
    const { assignments, validateOnly, limitMs } = options;
    return this.#change(limitMs, async (deadlineMs) => {
      const { length } = this.#known(name).partitions;
      if (total <= length) {
        throw new TidemarkError(
          'INVALID_PARTITIONS',
          `Topic '${name}' has ${length} partitions, and the number can only grow; got ${total}.`,
        );
      }
      const command = { type: 'create-partitions', topic: name, count: total, assignments } as const;
      if (validateOnly === true) await this.#submit({ ...command, validateOnly }, deadlineMs, () => true);
      else await this.#grow(name, length, () => command, deadlineMs);
    });
  }

  /** Sets some properties, and resets others to their defaults. */
  configure(
    name: string,
    set: TopicConfigInput,
    remove: readonly PropertyName[],
    { validateOnly, limitMs }: ChangeOptions = {},
  ): Promise<void> {
    return this.#change(limitMs, async (deadlineMs) => {
      const topic = this.#known(name);
      const kept = Object.entries(topic.given).filter(([key]) => !remove.includes(key as PropertyName));
      const given: TopicConfigInput = { ...Object.fromEntries(kept), ...set };
      const config = topicConfig(given, this.#cluster.topics.base);
      if (isCompacted(config) !== isCompacted(topic.config)) {
        throw new TidemarkError(
          'INVALID_CONFIG',
          `The cleanup.policy of topic '${name}' cannot be changed between 'delete' and 'compact', because their logs have different layouts. Create another topic.`,
        );
      }
      const command = { type: 'alter-topic-config', topic: name, set, remove, validateOnly } as const;
      const isDone = (): boolean => {
        const current = Object.entries(this.#known(name).config);
        return current.every(([key, value]) => String(value) === String(config[key as PropertyName]));
      };
      await this.#submit(command, deadlineMs, isDone);
      if (validateOnly === true) return;
      await this.#request({ type: 'configure', partitions: topic.partitions.map(({ id }) => id), config });
      await this.#show(name);
    });
  }

  #known(name: string): KnownTopic {
    const topic = this.#cluster.topics.known(name);
    if (topic !== undefined) return topic;
    throw new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', `There is no topic '${name}'.`);
  }

  /** Sends a request to all brokers. Does not wait for those that hang. */
  async #request(request: ControlRequest): Promise<void> {
    const running = this.#cluster.brokers.all.filter(({ handle }) => !handle.hasEnded);
    const answers = running.map(async ({ handle }) => {
      const { isAlive } = handle;
      const answer = handle.request(request, isAlive ? CONTROL_TIMEOUT_MS : Number.POSITIVE_INFINITY);
      if (isAlive) await answer;
      else answer.catch(() => undefined);
    });
    await Promise.allSettled(answers);
  }

  /**
   * Runs one change in its turn. After the time limit the caller gets an error, but the change goes on, and
   * the next one waits for it.
   */
  #change<T>(
    limitMs = DEFAULT_ADMIN_TIMEOUT_MS,
    act: (deadlineMs: number) => Promise<T>,
    late = unfinished,
  ): Promise<T> {
    const { clock } = this.#cluster;
    const deadlineMs = clock.nowMs() + limitMs;
    return new Promise((resolve, reject) => {
      const begin = async (): Promise<void> => {
        const done = act(deadlineMs);
        timeLimit(clock, done, deadlineMs - clock.nowMs(), late).then(resolve, reject);
        await done.catch(() => undefined);
      };
      this.#turns.run(begin, limitMs).catch(reject);
    });
  }

  /**
   * Commits a command. If its outcome is unknown, waits until it is known, even after the deadline: a change
   * that was committed must be carried out.
   */
  async #submit(command: Command, deadlineMs: number, isDone: () => boolean): Promise<void> {
    const { clock, metadata } = this.#cluster;
    try {
      const leftMs = deadlineMs - clock.nowMs();
      await metadata.submit(command, Math.max(leftMs - CONTROLLER_ANSWER_MS, leftMs / 2, 1));
    } catch (error) {
      if ((error as TidemarkError).code !== 'REQUEST_TIMED_OUT') throw error;
      while (!(await this.#isSettled())) await pause(clock, LOOK_MS);
      if (!isDone()) throw error;
    }
  }

  async #isSettled(): Promise<boolean> {
    try {
      await this.#cluster.metadata.settled();
      return true;
    } catch (error) {
      return !isUndecided(error);
    }
  }

  #requireBrokers(replicas: number): void {
    const { brokers, availability } = this.#cluster;
    const candidates = brokers.all.map(({ handle: { id, state, error } }) => {
      if (state !== 'running') return { id, state, error };
      return { id, state: availability.isDraining(id) ? 'being emptied' : state, error };
    });
    requireBrokers(replicas, candidates);
  }

  /**
   * Creates the logs of these partitions on all live brokers. Other brokers create theirs when they come
   * back. Returns a partition of which no broker has a log, if there is one. Such a partition must not become
   * visible: a broker that comes back and finds no log would be taken for one that has lost it.
   */
  async #createLogs(
    { topicId, config }: KnownTopic,
    infos: readonly PartitionInfo[],
  ): Promise<PartitionInfo | undefined> {
    const { brokers, availability } = this.#cluster;
    const findings = await brokers.assign(
      infos.map((info) => ({ info, config, topicId, isKept: false })),
      CONTROL_TIMEOUT_MS,
      { isExcused: (id) => !availability.isLive(id) },
    );
    const created = new Set<number>();
    for (const [broker, found] of findings) {
      for (const { id, state, error } of found.values()) {
        if (state === 'online') created.add(id);
        else if (availability.isLive(broker))
          throw new TidemarkError('KAFKA_STORAGE_ERROR', `Broker ${broker} could not open its log: ${error}`);
      }
    }
    return infos.find(({ id }) => !created.has(id));
  }

  /** Deletes the logs of a topic. Brokers that are down do it when they start. */
  async #removeLogs(topic: KnownTopic): Promise<void> {
    const { brokers, topics } = this.#cluster;
    for (const { handle } of brokers.all) {
      // A broker whose disk has failed no longer touches its files.
      if (handle.hasEnded || handle.state === 'offline') topics.discardLater(handle.id, topic);
    }
    await this.#request({ type: 'remove', partitions: topic.partitions.map(({ id }) => id) });
  }

  /**
   * Makes a new or changed topic visible. Brokers that have died since it was committed leave the ISRs of its
   * partitions.
   */
  #show(name: string): Promise<void> {
    const { topics, lifecycle, listeners } = this.#cluster;
    return lifecycle.fenceAllLost(() => {
      const topic = topics.show(name);
      for (const listener of listeners) listener.topicsChanged?.([topic], []);
    });
  }
}

function replaced(name: string, id: string): TidemarkError {
  const sentence = `There is no topic with the id ${id} any more: '${name}' was created again since.`;
  return new TidemarkError('UNKNOWN_TOPIC_ID', sentence);
}

function unfinished(): TidemarkError {
  return new TidemarkError(
    'REQUEST_TIMED_OUT',
    'The change has not finished in time, and goes on: too few brokers with a vote on the metadata may be running, or one of them hangs. Check the status, and try again.',
  );
}

/** Says that a creation has failed, and that nothing is left of it. */
function notCreated(name: string, first: number, cause: unknown): TidemarkError {
  const { code = 'BROKER_FAILED', message } = cause as TidemarkError;
  const what = first === 0 ? `Topic '${name}' was` : `The new partitions of topic '${name}' were`;
  const sentence = `${what} not created: ${message.replace(/\.?$/, '.')} Try again.`;
  return new TidemarkError(code, sentence, { cause });
}

function creationInterrupted(name: string): TidemarkError {
  return new TidemarkError(
    'CLOSED',
    `The cluster was closed while partitions of topic '${name}' were being created. If its data directory is kept, the next start completes them.`,
  );
}

function replicasDied({ partition, replicas }: PartitionInfo): TidemarkError {
  return new TidemarkError(
    'BROKER_FAILED',
    `All brokers chosen for partition ${partition} (${replicas.join(', ')}) have died`,
  );
}

function creationUnfinished(name: string): TidemarkError {
  return new TidemarkError(
    'REQUEST_TIMED_OUT',
    `Topic '${name}' was not created in time. Its creation goes on, and either completes or is undone: too few brokers with a vote on the metadata may be running, or one of them hangs. Check the status, and create the topic again; TOPIC_ALREADY_EXISTS then means that it is there.`,
  );
}

/** Runs changes of topics one after the other. Each one is decided on the result of the one before. */
class TurnQueue {
  readonly #clock: Clock;
  #last: Promise<unknown> = Promise.resolve();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Runs `act` in its turn. Rejects without having begun if the turn does not come in time. Once begun, it
   * has no time limit.
   */
  run<T>(act: () => Promise<T>, limitMs = DEFAULT_ADMIN_TIMEOUT_MS): Promise<T> {
    let state: 'waiting' | 'begun' | 'refused' = 'waiting';
    return new Promise((resolve, reject) => {
      const cancel = this.#clock.scheduleKept(limitMs, () => {
        state = 'refused';
        reject(notBegun());
      });
      this.#last = this.#last.then(async () => {
        if (state === 'refused') return;
        state = 'begun';
        cancel();
        await act().then(resolve, reject);
      });
    });
  }
}

function notBegun(): TidemarkError {
  return new TidemarkError(
    'NOT_CONTROLLER',
    'Nothing was changed, because earlier changes have not finished: too few brokers with a vote on the metadata may be running, or one of them hangs. Check the status, and try again.',
  );
}

/**
 * Creates topics when they are first used: the callers' topics, unless that is switched off, and the internal
 * ones.
 */
export class TopicProvision {
  readonly #settings: TopicCreation;
  readonly #topics: TopicRegistry;
  readonly #changes: TopicChanges;
  readonly #brokers: BrokerRegistry;
  /** Topics that are being created. Callers who use the same new topic at once wait for one creation. */
  readonly #creating = new Map<string, Promise<void>>();

  constructor(
    settings: TopicCreation,
    topics: TopicRegistry,
    changes: TopicChanges,
    brokers: BrokerRegistry,
  ) {
    this.#settings = settings;
    this.#topics = topics;
    this.#changes = changes;
    this.#brokers = brokers;
  }

  /** Returns the topic. If it does not exist, it is created first, where that is allowed. */
  async provide(name: string): Promise<TopicInfo | undefined> {
    const known = this.#topics.visible.get(name);
    if (known !== undefined || (!isInternalTopic(name) && !this.#settings.isAutomatic)) return known;
    let creation = this.#creating.get(name);
    if (creation === undefined) {
      creation = this.#create(name).finally(() => this.#creating.delete(name));
      this.#creating.set(name, creation);
    }
    await creation;
    return this.#topics.visible.get(name);
  }

  /** What a new topic gets if its creator does not set it. */
  defaults(): NewTopic {
    const { partitions, replicationFactor } = this.#settings;
    return { partitions, maxReplicas: replicationFactor };
  }

  async #create(name: string): Promise<void> {
    try {
      await this.#changes.create(name, isInternalTopic(name) ? this.#internalTopic(name) : this.defaults());
    } catch (error) {
      if (!(error instanceof TidemarkError)) throw error;
      if (error.code === 'TOPIC_ALREADY_EXISTS') return;
      const isShortOfBrokers = isInternalTopic(name) && error.code === 'INVALID_REPLICATION_FACTOR';
      // Nobody has asked for a number of replicas, so consumers wait until enough brokers run.
      throw isShortOfBrokers ? new TidemarkError('COORDINATOR_NOT_AVAILABLE', error.message) : error;
    }
  }

  #internalTopic(name: string): NewTopic {
    const { offsetsPartitions, transactionsPartitions } = this.#settings;
    const partitions = name === OFFSETS_TOPIC ? offsetsPartitions : transactionsPartitions;
    const minReplicas = Math.min(INTERNAL_REPLICAS_MIN, this.#brokers.ids.length);
    return { partitions, minReplicas, config: INTERNAL_CONFIG };
  }
}
