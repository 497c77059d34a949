// `tidemark/test`: a Kafka cluster for tests, documented in src/docs/kafka/testing.md.
import type { CreateTopicOptions } from '../cluster/client/admin.ts';
import { Cluster } from '../cluster/cluster.ts';
import type { ClusterOptions } from '../cluster/cluster-options.ts';
import type { Faults } from '../cluster/faults.ts';
import { unknownPartition, unknownTopic } from '../engine/client/common-errors.ts';
import {
  argumentError,
  isPlainObject,
  requireInteger,
  requireOptions,
  TidemarkError,
} from '../engine/common/errors.ts';
import type { ReadRecord } from '../engine/common/types.ts';
import { isInternalTopic } from '../engine/core/coordinator-partition.ts';
import type { ListenOptions } from '../kafka/main/listen-options.ts';
import { consumedTopics, emptyTopic } from './emptying.ts';
import { describeLag, partitionsOf, TopicReader, waitUntil } from './waiting.ts';

export interface KafkaOptions {
  /**
   * The topics to create, each with its partition count or its `createTopic` options. Other topics are
   * created on first use.
   */
  readonly topics?: { readonly [name: string]: number | CreateTopicOptions };
  /** Default: 3. */
  readonly brokers?: number;
  /** The ids of the brokers. Default: 1, 2, 3 and so on. */
  readonly brokerIds?: readonly number[];
  /** The racks of the brokers. */
  readonly racks?: ClusterOptions['racks'];
  /** Where the brokers listen, and what they advertise. Default: free ports on 127.0.0.1. */
  readonly listen?: Pick<ListenOptions, 'port' | 'host' | 'advertise'>;
  /** Topic defaults and cluster properties, under their Kafka names. */
  readonly config?: ClusterOptions['config'];
  /**
   * Default: 'os', which keeps the records in a temporary directory. 'memory' needs no files, but a partition is lost
   * when all of its brokers are down.
   */
  readonly durability?: ClusterOptions['durability'];
}

const DEFAULT_BROKERS = 3;
const DEFAULT_CONFIG = {
  // Keep fetches short. A kafkajs consumer disconnects only after its pending fetch returns. By default that takes 5
  // seconds, which is the whole test timeout of Vitest and Jest.
  'fetch.max.wait.ms': 100,
  // No size limit. This uses the broker-level name, so that users can override it with either `log.retention.bytes` or
  // `retention.bytes`.
  'log.retention.bytes': -1,
  // No time limit, because fixtures and fake clocks give records old timestamps. All synonyms override this name.
  'log.retention.hours': -1,
  // Use Kafka's default instead of Tidemark's, so that the code under test sees the same behaviour as with Kafka.
  'min.insync.replicas': 1,
} as const;
/**
 * The default timeout of the waitFor methods. It is shorter than the 5-second test timeout of Vitest and Jest, so that
 * a test fails with our error, which says what was missing.
 */
const DEFAULT_WAIT_MS = 4_000;
const MAX_WAIT_MS = 24 * 60 * 60 * 1000;

/** Starts brokers on free local ports, with a temporary directory that close() removes. */
export async function startKafka(options: KafkaOptions = {}): Promise<TestKafka> {
  requireOptions('startKafka options', options, [
    'topics',
    'brokers',
    'brokerIds',
    'racks',
    'listen',
    'config',
    'durability',
  ]);
  const {
    brokerIds,
    brokers = brokerIds?.length ?? DEFAULT_BROKERS,
    racks,
    listen = {},
    config = {},
    durability,
  } = options;
  requireOptions('listen', listen, ['port', 'host', 'advertise']);
  const topics = checkTopics(options.topics);
  const cluster = await Cluster.start({
    brokers,
    durability,
    brokerIds,
    racks,
    listen: { ...listen, port: listen.port ?? 0 },
    // The test run exits even if a test forgets to close the cluster.
    ref: false,
    // Pass an invalid `config` on unchanged, so that Cluster.start() reports it.
    config: isPlainObject(config) ? { ...DEFAULT_CONFIG, ...config } : config,
  });
  try {
    await createTopics(cluster, topics);
  } catch (error) {
    await cluster.close();
    throw error;
  }
  return new TestKafka(cluster, withAssignments(cluster, topics));
}

export interface WaitOptions {
  /**
   * How long to wait before rejecting with REQUEST_TIMED_OUT. The error describes the last state seen. Default: 4000.
   */
  readonly timeoutMs?: number;
}

type Topics = ReadonlyMap<string, CreateTopicOptions>;

/** A running cluster with helpers for tests. */
export class TestKafka {
  /** The underlying cluster, with its full API. */
  readonly cluster: Cluster;
  /** The topics that the cluster was started with. */
  readonly #topics: Topics;
  /** Maps each initial topic to its partition count and properties at the start, as JSON. */
  readonly #definitions: ReadonlyMap<string, string>;
  /** Maps a partition id to the partition's start offset after reset() last emptied it. */
  readonly #resetAt = new Map<number, number>();

  /** @internal */
  constructor(cluster: Cluster, topics: Topics) {
    this.cluster = cluster;
    this.#topics = topics;
    this.#definitions = new Map(Array.from(topics.keys(), (name) => [name, this.#definitionOf(name)]));
  }

  /** The broker addresses as 'host:port', in the array form that most Node.js clients take. */
  get brokers(): string[] {
    return [...this.cluster.addresses];
  }

  /** The broker addresses as a comma-separated string, for other clients. */
  get bootstrap(): string {
    return this.brokers.join(',');
  }

  /** Injects broker, disk and network faults. */
  get faults(): Faults {
    return this.cluster.faults;
  }

  /** Returns the id of a partition's leader, for example to kill it. */
  leaderOf(topic: string, partition = 0): number {
    const partitions = partitionsOf(this.cluster, topic);
    if (partitions.length === 0) throw unknownTopic(topic);
    const status = partitions[partition];
    if (status === undefined) throw unknownPartition(topic, partition, partitions.length);
    if (status.leader === -1)
      throw new TidemarkError('LEADER_NOT_AVAILABLE', status.error ?? `'${topic}' has no leader.`);
    return status.leader;
  }

  /**
   * Returns all committed records of a topic, ordered by partition and offset. If the topic does not exist, the result
   * is empty, because the application under test may not have created it yet. Rejects with OFFSET_OUT_OF_RANGE if the
   * topic has a retention limit and some of its records were deleted.
   */
  records(topic: string): Promise<ReadRecord[]> {
    return new TopicReader(this.cluster, topic, this.#resetAt).read();
  }

  /**
   * Waits until a topic has at least `until` records. If `until` is a function, waits until it returns true for the
   * topic's records. Resolves to all records of the topic, like records().
   */
  async waitForRecords(
    topic: string,
    until: number | ((records: ReadRecord[]) => boolean),
    options: WaitOptions = {},
  ): Promise<ReadRecord[]> {
    if (typeof until !== 'function') requireInteger('the number of records', until, 0);
    const what =
      typeof until === 'function' ? 'matching records' : `${until} ${until === 1 ? 'record' : 'records'}`;
    const reader = new TopicReader(this.cluster, topic, this.#resetAt);
    let records: ReadRecord[] = [];
    await waitUntil(this.cluster, `${what} in '${topic}'`, checkWait(options), async (timeoutMs) => {
      records = await reader.read(timeoutMs);
      const isDone = typeof until === 'function' ? until(records) : records.length >= until;
      return isDone ? undefined : reader.describe();
    });
    return records;
  }

  /** Waits until a consumer group has committed the offsets of all records in the topics that it reads. */
  async waitForGroup(group: string, options: WaitOptions = {}): Promise<void> {
    await waitUntil(this.cluster, `group '${group}' to catch up`, checkWait(options), (timeoutMs) =>
      describeLag(this.cluster, group, timeoutMs),
    );
  }

  /**
   * Restores the initial state: the initial topics exist and are empty, other topics and groups are deleted, and all
   * faults are cleared.
   *
   * Clients may stay connected. A group that has members is kept. A topic that is being consumed is emptied instead of
   * deleted where possible, so its offsets do not restart at 0.
   */
  async reset(): Promise<void> {
    await this.#clearFaults();
    const { admin } = this.cluster;
    // Delete only the groups without members. A kafkajs consumer would need seconds to rejoin its group.
    const groups = await admin.listGroups();
    await Promise.all(groups.map(({ group }) => admin.deleteGroup(group).catch(ignoreInUseOrMissing)));
    const consumed = await consumedTopics(this.cluster);
    // Keep the internal topics, because the state of transactions must survive. Old committed offsets are harmless,
    // because they do not apply to a recreated topic.
    const topics = new Set((await admin.listTopics()).filter((name) => !isInternalTopic(name)));
    const missing = new Map(this.#topics);
    for (const name of topics) {
      const isChanged = missing.has(name) && this.#definitions.get(name) !== this.#definitionOf(name);
      if (!consumed.has(name) || isChanged || !(await emptyTopic(this.cluster, name, this.#resetAt)))
        continue;
      topics.delete(name);
      missing.delete(name);
    }
    const deletions = Array.from(topics, (name) => admin.deleteTopic(name));
    // Request the creations without waiting for the deletions. Otherwise a connected client could find a topic missing,
    // and auto-create it with different properties.
    const creations = createTopics(this.cluster, missing);
    await Promise.all([...deletions, creations]);
  }

  close(): Promise<void> {
    return this.cluster.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #definitionOf(name: string): string {
    const topic = this.cluster.coordinator.topics.get(name);
    return JSON.stringify([topic?.partitions.length, topic?.config]);
  }

  async #clearFaults(): Promise<void> {
    const { faults } = this;
    await faults.reconnect();
    const brokers = this.cluster.status().brokers.map(async ({ id, state }) => {
      await faults.resume(id);
      await faults.disk(id, 'healthy');
      if (state !== 'running') await faults.restart(id);
    });
    await Promise.all(brokers);
    // If a test wiped all replicas of a partition, or killed them with durability 'memory', it has no leader. reset()
    // does not recreate internal topics, so give their partitions a leader through an unclean election.
    const topics = [...this.cluster.coordinator.topics.keys()].filter(isInternalTopic);
    if (topics.length > 0) await this.cluster.admin.electLeaders({ topics, type: 'unclean' });
  }
}

async function createTopics({ admin }: Cluster, topics: Topics): Promise<void> {
  await Promise.all([...topics].map(([name, options]) => admin.createTopic(name, options)));
}

/**
 * Adds the current replica assignments to the topics' options, so that reset() recreates the topics with the same
 * leaders. A kafkajs consumer would take up to 5 seconds to notice that a partition has moved.
 */
function withAssignments(cluster: Cluster, topics: Topics): Topics {
  const { topics: created } = cluster.status();
  return new Map(
    created.map(({ name, partitions }) => {
      const assignments = partitions.map(({ replicas }) => replicas);
      return [name, { ...topics.get(name), assignments }];
    }),
  );
}

function ignoreInUseOrMissing(error: TidemarkError): void {
  if (error.code !== 'NON_EMPTY_GROUP' && error.code !== 'GROUP_ID_NOT_FOUND') throw error;
}

function checkWait(options: WaitOptions): number {
  requireOptions('wait options', options, ['timeoutMs']);
  return requireInteger('timeoutMs', options.timeoutMs ?? DEFAULT_WAIT_MS, 1, MAX_WAIT_MS);
}

function checkTopics(given: KafkaOptions['topics'] = {}): Topics {
  if (!isPlainObject(given))
    throw argumentError(
      'topics must be an object with the partitions of each topic, such as { orders: 3 }',
      given,
    );
  return new Map(
    Object.entries(given).map(([name, topic]) => [
      name,
      typeof topic === 'number' ? { partitions: topic } : topic,
    ]),
  );
}
