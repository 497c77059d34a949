import type { TopicCreation } from '../common/cluster-config.ts';
import type { TopicConfigInput } from '../common/config.ts';
import { TidemarkError } from '../common/errors.ts';
import { isInternalTopic, OFFSETS_TOPIC } from '../core/coordinator-partition.ts';
import type { TopicInfo } from '../shared/client-messages.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { NewTopic, TopicChanges } from './topic-changes.ts';
import type { TopicRegistry } from './topic-registry.ts';

const INTERNAL_CONFIG: TopicConfigInput = { 'cleanup.policy': 'compact', 'segment.bytes': 16 << 20 };
/**
 * Offsets must not depend on a single broker only because the others are down when the first group begins.
 */
const INTERNAL_REPLICAS_MIN = 2;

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
    return { partitions, replicasMax: replicationFactor };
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
    const replicasMin = Math.min(INTERNAL_REPLICAS_MIN, this.#brokers.ids.length);
    return { partitions, replicasMin, config: INTERNAL_CONFIG };
  }
}
