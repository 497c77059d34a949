import { type Acks, Cluster, type Durability, type TopicConfigInput } from '../src/index.ts';
import type { Producer } from '../src/transactions/client/producer.ts';
import type { Load } from './load.ts';
import type { RoundResult, Scenario } from './scenario.ts';
import { replicasEqual } from './verify.ts';

export interface ClusterSetting {
  readonly brokers: number;
  readonly acks: Acks;
  readonly load: Load;
  readonly durability?: Durability;
  readonly partitions?: number;
  readonly config?: TopicConfigInput;
}

export const TOPIC = 'bench';

/**
 * Small logs, so that a short warm-up brings every replica to recycled memory: the first write to a page
 * costs more than all other work on its records. Together with the tail ring they are about as large as the
 * rings of the limit scenarios.
 */
export const TOPIC_CONFIG = { 'retention.bytes': 2 << 20, 'segment.bytes': 1 << 19 };

/** A cluster under load from the main thread, through the public API. */
export class ClusterScenario implements Scenario {
  readonly #setting: ClusterSetting;
  #cluster: Cluster | undefined;
  #producer: Producer | undefined;
  #acknowledged = 0;

  constructor(setting: ClusterSetting) {
    this.#setting = setting;
  }

  get cluster(): Cluster {
    if (this.#cluster === undefined) throw new Error('the cluster has not been started');
    return this.#cluster;
  }

  async start(): Promise<void> {
    const { brokers, acks, durability = 'memory', partitions = 3, config = TOPIC_CONFIG } = this.#setting;
    this.#cluster = await Cluster.start({ brokers, durability, config });
    await this.#cluster.admin.createTopic(TOPIC, { partitions, replicationFactor: brokers });
    this.#producer = this.#cluster.producer({ acks });
  }

  async round(durationMs: number, recordsPerSecond: number): Promise<RoundResult> {
    const result = await this.#setting.load(this.#producer as Producer, TOPIC, durationMs, recordsPerSecond);
    this.#acknowledged += result.records;
    return result;
  }

  verify(): Promise<boolean> {
    return replicasEqual(this.cluster, TOPIC, this.#acknowledged);
  }

  async close(): Promise<void> {
    await this.#cluster?.close();
  }
}
