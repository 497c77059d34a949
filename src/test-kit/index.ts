// `tidemark/test`: a Kafka cluster for tests, documented in src/docs/kafka/testing.md.
import type { CreateTopicOptions } from '../cluster/client/admin.ts';
import { Cluster } from '../cluster/cluster.ts';
import type { ClusterOptions } from '../cluster/cluster-options.ts';
import type { Faults } from '../cluster/faults.ts';
import { unknownPartition, unknownTopic } from '../engine/client/common-errors.ts';
import { argumentError, isPlainObject, requireOptions, TidemarkError } from '../engine/common/errors.ts';
import type { PartitionStatus } from '../engine/common/status-types.ts';
import type { ReadRecord } from '../engine/common/types.ts';
import { isInternalTopic } from '../engine/core/coordinator-partition.ts';
import type { ListenOptions } from '../kafka/main/listen-options.ts';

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
}

const DEFAULT_BROKERS = 3;
/**
 * A kafkajs consumer disconnects only after its last fetch, which waits 5 seconds by default: the whole test
 * timeout of Vitest and Jest.
 */
const DEFAULT_CONFIG = { 'fetch.max.wait.ms': 100 } as const;

/** Starts in-memory brokers on free local ports. */
export async function startKafka(options: KafkaOptions = {}): Promise<TestKafka> {
  requireOptions('startKafka options', options, [
    'topics',
    'brokers',
    'brokerIds',
    'racks',
    'listen',
    'config',
  ]);
  const {
    brokerIds,
    brokers = brokerIds?.length ?? DEFAULT_BROKERS,
    racks,
    listen = {},
    config = {},
  } = options;
  requireOptions('listen', listen, ['port', 'host', 'advertise']);
  const topics = checkTopics(options.topics);
  const cluster = await Cluster.start({
    brokers,
    durability: 'memory',
    brokerIds,
    racks,
    listen: { ...listen, port: listen.port ?? 0 },
    // The test run exits even if a test forgets to close the cluster.
    ref: false,
    // Cluster.start() rejects anything but an object.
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

type Topics = ReadonlyMap<string, CreateTopicOptions>;

/** A running cluster with helpers for tests. */
export class TestKafka {
  /** The underlying cluster, with its full API. */
  readonly cluster: Cluster;
  /** The topics that the cluster was started with. */
  readonly #topics: Topics;

  /** @internal */
  constructor(cluster: Cluster, topics: Topics) {
    this.cluster = cluster;
    this.#topics = topics;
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
    const partitions = this.#partitionsOf(topic);
    if (partitions === undefined) throw unknownTopic(topic);
    const status = partitions[partition];
    if (status === undefined) throw unknownPartition(topic, partition, partitions.length);
    if (status.leader === -1)
      throw new TidemarkError('LEADER_NOT_AVAILABLE', status.error ?? `'${topic}' has no leader.`);
    return status.leader;
  }

  /**
   * Returns all committed records of a topic, ordered by partition and offset. A missing topic has none,
   * because the application under test may not have used it yet.
   */
  async records(topic: string): Promise<ReadRecord[]> {
    const partitions = this.#partitionsOf(topic) ?? [];
    const all = await Promise.all(partitions.map((status) => this.#recordsOf(topic, status)));
    return all.flat();
  }

  /**
   * Restores the initial state: the initial topics exist and are empty, other topics and groups are deleted,
   * and all faults are cleared. Clients may stay connected; their groups remain, without offsets.
   */
  async reset(): Promise<void> {
    await this.#clearFaults();
    const { admin } = this.cluster;
    // Connected consumers stay in their groups, because rejoining takes kafkajs seconds.
    const groups = await admin.listGroups();
    await Promise.all(groups.map(({ group }) => admin.deleteGroup(group).catch(ignoreInUseOrMissing)));
    // A deleted topic's offsets do not apply to its successor. The transaction state must be kept.
    const topics = (await admin.listTopics()).filter((name) => !isInternalTopic(name));
    const deletions = topics.map((name) => admin.deleteTopic(name));
    // The topics are recreated concurrently, because a client that finds one missing would create it with
    // other properties.
    const creations = createTopics(this.cluster, this.#topics);
    await Promise.all([...deletions, creations]);
  }

  close(): Promise<void> {
    return this.cluster.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #partitionsOf(topic: string): readonly PartitionStatus[] | undefined {
    return this.cluster.status().topics.find(({ name }) => name === topic)?.partitions;
  }

  async #recordsOf(topic: string, { id: partition, logStart }: PartitionStatus): Promise<ReadRecord[]> {
    const found: ReadRecord[] = [];
    let offset = Math.max(0, logStart);
    for (;;) {
      const { records, nextOffset, hwm } = await this.cluster.read(topic, { partition, offset });
      found.push(...records);
      if (nextOffset >= hwm) return found;
      offset = nextOffset;
    }
  }

  async #clearFaults(): Promise<void> {
    const { faults } = this;
    await faults.heal();
    const brokers = this.cluster.status().brokers.map(async ({ id, state }) => {
      await faults.resume(id);
      await faults.disk(id, 'sound');
      if (state !== 'running') await faults.restart(id);
    });
    await Promise.all(brokers);
  }
}

async function createTopics({ admin }: Cluster, topics: Topics): Promise<void> {
  await Promise.all([...topics].map(([name, options]) => admin.createTopic(name, options)));
}

/**
 * Pins the current replica assignments, so that reset() recreates the topics with the same leaders: a kafkajs
 * consumer checks for moved partitions only every 5 seconds.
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
