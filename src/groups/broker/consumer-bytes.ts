import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import type { TopicPartitions } from '../core/assignors/assignor.ts';
import type { ConsumerBytes } from '../core/consumer/classic-members.ts';
import { consumerAssignment, decodeAssignment, decodeSubscription } from '../protocol/consumer-protocol.ts';

/**
 * Reads and writes what consumers in the classic protocol send each other. A group needs this while it moves
 * to the newer protocol.
 */
export const consumerBytes: ConsumerBytes = {
  readSubscription(metadata) {
    const subscription = unlessMalformed(() => decodeSubscription(metadata));
    return subscription && { topics: subscription.topics, owned: byTopic(subscription.ownedPartitions) };
  },
  readAssignment: (assignment) =>
    byTopic(unlessMalformed(() => decodeAssignment(assignment))?.assignedPartitions ?? []),
  writeAssignment(partitions) {
    const assignedPartitions = Array.from(partitions, ([topic, numbers]) => ({
      topic,
      partitions: [...numbers],
    }));
    return consumerAssignment.encode({ assignedPartitions });
  },
};

function byTopic(
  list: readonly { readonly topic: string; readonly partitions: readonly number[] }[],
): TopicPartitions {
  return new Map(list.map(({ topic, partitions }) => [topic, partitions]));
}

function unlessMalformed<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (error instanceof MalformedMessageError) return undefined;
    throw error;
  }
}
