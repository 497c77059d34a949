import { show, TidemarkError } from '../../common/errors.ts';
import type { BrokerRegistration, MetadataImage, MetadataPartition, MetadataTopic } from './image.ts';
import { checkTopicName } from './topic-name.ts';

export function registeredBroker(image: MetadataImage, id: number): BrokerRegistration {
  const registration = typeof id === 'number' ? image.broker(id) : undefined;
  if (registration !== undefined) return registration;
  throw new TidemarkError(
    'BROKER_ID_NOT_REGISTERED',
    `There is no broker ${show(id)}. Check the id, or start that broker.`,
  );
}

/** Returns the broker's registration. Throws if it has another epoch. */
export function registrationOf(image: MetadataImage, id: number, epoch: number): BrokerRegistration {
  const registration = registeredBroker(image, id);
  if (registration.epoch === epoch) return registration;
  throw new TidemarkError(
    'STALE_BROKER_EPOCH',
    `The request has epoch ${show(epoch)} of broker ${id}, which is registered with epoch ${registration.epoch}. The broker must register again.`,
  );
}

export function existingTopic(image: MetadataImage, name: string): MetadataTopic {
  // Checked first, because the error below would suggest to create such a topic.
  if (typeof name !== 'string') checkTopicName(name);
  const topic = image.topic(name);
  if (topic !== undefined) return topic;
  throw new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `There is no topic ${show(name)}. Check the name, or create it.`,
  );
}

export function existingPartition(image: MetadataImage, topic: string, index: number): MetadataPartition {
  const { partitions } = existingTopic(image, topic);
  const partition = typeof index === 'number' ? image.partitionOf(topic, index) : undefined;
  if (partition !== undefined) return partition;
  throw new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `Topic '${topic}' has partitions 0 to ${partitions.length - 1}; got ${show(index)}.`,
  );
}
