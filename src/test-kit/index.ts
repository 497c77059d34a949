// `tidemark/test`: a Kafka cluster for tests. src/docs/kafka/testing.md is its guide.
import type { CreateTopicOptions } from '../cluster/client/admin.ts';
import { Cluster } from '../cluster/cluster.ts';
import type { ClusterOptions } from '../cluster/cluster-options.ts';
import type { Faults } from '../cluster/faults.ts';
import { unknownPartition, unknownTopic } from '../engine/client/common-errors.ts';
import { isPlainObject, requireOptions, show, TidemarkError } from '../engine/common/errors.ts';
import type { PartitionStatus } from '../engine/common/status-types.ts';
import type { ReadRecord } from '../engine/common/types.ts';
import { isInternalTopic } from '../engine/core/coordinator-partition.ts';

export interface KafkaOptions {
  /**
   * The topics to create, each with its number of partitions or with options of `createTopic`. Others are
   * created when they are first used.
   */
  readonly topics?: { readonly [name: string]: number | CreateTopicOptions };
  /** Default 3. */
  readonly brokers?: number;
  /** Defaults for topics, and properties of the cluster, under Kafka's names. */
  readonly config?: ClusterOptions['config'];
}

const BROKERS_DEFAULT = 3;
/**
 * A consumer of kafkajs disconnects only after its last fetch. By default that waits 5 seconds, as long as a
 * test may take in vitest and jest.
 */
const CONFIG_DEFAULT = { 'fetch.max.wait.ms': 100 } as const;

/** Starts brokers that keep their records in memory, on free ports of this machine. */
export async function startKafka(options: KafkaOptions = {}): Promise<TestKafka> {
  requireOptions('startKafka options', options, ['topics', 'brokers', 'config']);
  const { brokers = BROKERS_DEFAULT, config = {} } = options;
  const topics = checkTopics(options.topics);
  const cluster = await Cluster.start({
    brokers,
    durability: 'memory',
    listen: { port: 0 },
    // A test run ends although a test has forgotten to close the cluster.
    ref: false,
    // Cluster.start() refuses anything but an object.
    config: isPlainObject(config) ? { ...CONFIG_DEFAULT, ...config } : config,
  });
  try {
    await createTopics(cluster, topics);
  } catch (error) {
    await cluster.close();
    throw error;
  }
  return new TestKafka(cluster, withPlaces(cluster, topics));
}

type Topics = ReadonlyMap<string, CreateTopicOptions>;

/** A running cluster, and what tests need of it. */
export class TestKafka {
  /** The cluster itself, for everything else that it can do. */
  readonly cluster: Cluster;
  /** The topics that the cluster was started with. */
  readonly #topics: Topics;

  /** @internal */
  constructor(cluster: Cluster, topics: Topics) {
    this.cluster = cluster;
    this.#topics = topics;
  }

  /** The addresses of the brokers, each as 'host:port': most clients for Node.js take an array. */
  get brokers(): string[] {
    return [...this.cluster.addresses];
  }

  /** The addresses as one text, which other clients take. */
  get bootstrap(): string {
    return this.brokers.join(',');
  }

  /** Makes brokers, their disks and the links between them fail. */
  get faults(): Faults {
    return this.cluster.faults;
  }

  /** The broker that leads a partition, for example to kill it. */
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
   * All committed records of a topic, by partition and offset. A topic that does not exist has none: the
   * program under test may not have used it yet.
   */
  async records(topic: string): Promise<ReadRecord[]> {
    const partitions = this.#partitionsOf(topic) ?? [];
    const all = await Promise.all(partitions.map((status) => this.#recordsOf(topic, status)));
    return all.flat();
  }

  /**
   * Brings the cluster back to where it was after the start: the topics of the start are there and empty,
   * other topics and groups are gone, and faults have ended. Clients may stay connected, and their groups
   * stay without offsets.
   */
  async reset(): Promise<void> {
    await this.#mend();
    const { admin } = this.cluster;
    // Consumers that are connected stay in their groups: to join again would take kafkajs seconds.
    const groups = await admin.listGroups();
    await Promise.all(groups.map(({ group }) => admin.deleteGroup(group).catch(unlessInUse)));
    // Offsets of a deleted topic do not count in the next one. Transactions have to stay known.
    const topics = (await admin.listTopics()).filter((name) => !isInternalTopic(name));
    const deletions = topics.map((name) => admin.deleteTopic(name));
    // The topics are created at the same time, because a client that misses one creates it with other
    // properties.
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

  async #mend(): Promise<void> {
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
 * Adds the present replicas to the topics, so that reset() creates them with the same leaders: a consumer of
 * kafkajs looks for moved partitions only every 5 seconds.
 */
function withPlaces(cluster: Cluster, topics: Topics): Topics {
  const { topics: created } = cluster.status();
  return new Map(
    created.map(({ name, partitions }) => {
      const assignments = partitions.map(({ replicas }) => replicas);
      return [name, { ...topics.get(name), assignments }];
    }),
  );
}

function unlessInUse(error: TidemarkError): void {
  if (error.code !== 'NON_EMPTY_GROUP' && error.code !== 'GROUP_ID_NOT_FOUND') throw error;
}

function checkTopics(given: KafkaOptions['topics'] = {}): Topics {
  if (!isPlainObject(given)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `topics must be an object with the partitions of each topic, such as { orders: 3 }; got ${show(given)}.`,
    );
  }
  return new Map(
    Object.entries(given).map(([name, topic]) => [
      name,
      typeof topic === 'number' ? { partitions: topic } : topic,
    ]),
  );
}
