import { clusterProperties } from '../../common/cluster-config.ts';
import { isCompacted, type TopicConfig, withDefaults } from '../../common/config.ts';
import { TidemarkError } from '../../common/errors.ts';
import { MAX_BROKER_CONFIG_BYTES } from '../../common/limits.ts';
import { apply } from './apply.ts';
import type {
  Accepted,
  AlterBrokerConfig,
  AlterTopicConfig,
  CommandResult,
  DecisionContext,
} from './commands.ts';
import { Eligibility } from './election.ts';
import { existingTopic, type MetadataImage, type MetadataPartition, registeredBroker } from './image.ts';
import { ALL_BROKERS, type ConfigValues, type MetadataRecord } from './records.ts';
import { alterConfig, applyPolicy, clusterDefaults, isSame, parseConfig } from './topic-config.ts';

export function alterTopicConfig(
  image: MetadataImage,
  { topic, set, remove, validateOnly }: AlterTopicConfig,
  context: DecisionContext,
): Accepted<CommandResult<AlterTopicConfig>> {
  const { topicId, config: before, partitions } = existingTopic(image, topic);
  const altered = alterConfig(before, set, remove, clusterDefaults(image, context.defaults));
  const config = applyPolicy(context.topicPolicy, before, altered, partitions.length);
  if (validateOnly === true || isSame(before, config)) return { records: [], result: { config } };
  const isInTopic = ({ topicId: id }: MetadataPartition): boolean => id === topicId;
  return {
    records: withPartitionChanges(image, { type: 'topic-config', topicId, config }, context, isInTopic),
    result: { config },
  };
}

export function alterBrokerConfig(
  image: MetadataImage,
  { broker, set, remove, validateOnly }: AlterBrokerConfig,
  context: DecisionContext,
): Accepted<CommandResult<AlterBrokerConfig>> {
  const { defaults } = context;
  const isForAll = broker === ALL_BROKERS;
  if (!isForAll) registeredBroker(image, broker);
  const before = image.brokerConfig(broker);
  const base = isForAll ? defaults : clusterDefaults(image, defaults);
  const config = alterConfig(before, set, remove, base, clusterProperties);
  if (isSame(before, config)) return { records: [], result: { config } };
  const [bytes, bytesBefore] = [config, before].map((each) => Buffer.byteLength(JSON.stringify(each)));
  if (bytes > Math.max(MAX_BROKER_CONFIG_BYTES, bytesBefore))
    throw new TidemarkError(
      'INVALID_CONFIG',
      `The settings of a broker may take ${MAX_BROKER_CONFIG_BYTES} bytes; got ${bytes}. Delete some first.`,
    );
  if (isForAll) checkTopics(image, config, defaults);
  if (validateOnly === true) return { records: [], result: { config } };
  const record = { type: 'broker-config', id: broker, config } as const;
  return { records: withPartitionChanges(image, record, context, () => isForAll), result: { config } };
}

/**
 * Returns the configuration record, followed by the partition changes that it causes:
 * - A lower min.insync.replicas can let a leader commit again. Replicas outside the ISR then miss committed records, so
 *   they are no longer eligible to lead.
 * - Allowing unclean elections can give leaderless partitions a leader.
 */
function withPartitionChanges(
  image: MetadataImage,
  record: MetadataRecord,
  context: DecisionContext,
  isAffected: (partition: MetadataPartition) => boolean,
): MetadataRecord[] {
  const eligibility = new Eligibility(apply(image, [record], image.offset, image.term), context);
  const records: MetadataRecord[] = [record];
  for (const partition of image.partitions()) {
    const { leader, eligible } = partition;
    if ((leader !== -1 && eligible.length === 0) || !isAffected(partition)) continue;
    const change = eligibility.change(partition, leader === -1 ? eligibility.reconcile(partition) : {});
    if (change !== undefined) records.push(change);
  }
  return records;
}

/** Throws if the cluster's new defaults conflict with the configuration of an existing topic. */
function checkTopics(image: MetadataImage, config: ConfigValues, defaults: TopicConfig): void {
  const base = withDefaults(config, defaults);
  const changesCompaction = isCompacted(base) !== isCompacted(clusterDefaults(image, defaults));
  for (const topic of image.topics()) {
    if (changesCompaction && topic.config['cleanup.policy'] === undefined) {
      throw new TidemarkError(
        'INVALID_CONFIG',
        `Topic '${topic.name}' has the default cleanup.policy, and cannot change between 'delete' and 'compact'. Set its own cleanup.policy first.`,
      );
    }
    if (Object.keys(topic.config).length === 0) continue;
    try {
      parseConfig(topic.config, base);
    } catch (cause) {
      throw new TidemarkError(
        'INVALID_CONFIG',
        `These defaults conflict with the configuration of topic '${topic.name}'. Change that first. ${(cause as Error).message}`,
        { cause },
      );
    }
  }
}
