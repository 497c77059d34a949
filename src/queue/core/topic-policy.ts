import type { TopicConfig } from '../../engine/common/config.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { TopicPolicy } from '../../engine/core/metadata/commands.ts';

/** The value of 'queue.format' for the queues of this version. */
export const QUEUE_FORMAT = 1;

export function isQueue(config: TopicConfig): boolean {
  return config['cleanup.policy'] === 'queue';
}

/**
 * The rules for a topic that holds a queue: it must have one partition, and its `cleanup.policy` must stay 'queue'.
 * `queue.format` is set when the topic becomes a queue. Users can neither set nor remove that property.
 */
export const queueTopicPolicy: TopicPolicy = (before, after, partitions) => {
  const { 'queue.format': _, ...others } = after;
  const wasQueue = before['cleanup.policy'] === 'queue';
  if (after['cleanup.policy'] !== 'queue') {
    if (!wasQueue) return others;
    throw new TidemarkError(
      'INVALID_CONFIG',
      "The cleanup.policy of a queue must stay 'queue', because any other would delete its jobs. Keep the property, or delete the topic.",
    );
  }
  if (partitions !== 1) {
    throw new TidemarkError(
      'INVALID_PARTITIONS',
      `A queue has one partition, because its order, ids and limits hold for all its jobs; got ${partitions}. For more throughput, use several queues.`,
    );
  }
  return { ...others, 'queue.format': wasQueue ? before['queue.format'] : QUEUE_FORMAT };
};
