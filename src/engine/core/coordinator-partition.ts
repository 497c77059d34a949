/** The topic that stores groups and their committed offsets. */
export const OFFSETS_TOPIC = '__consumer_offsets';
/** The topic that stores the state of each transactional id. */
export const TRANSACTIONS_TOPIC = '__transaction_state';

export function isInternalTopic(name: string): boolean {
  return name === OFFSETS_TOPIC || name === TRANSACTIONS_TOPIC;
}

/**
 * Returns the partition of the internal topic that stores a group or a transactional id, computed as in Kafka. The
 * leader of that partition is the coordinator of the group or id.
 */
export function coordinatorPartition(key: string, partitions: number): number {
  let hash = 0;
  for (let n = 0; n < key.length; n++) hash = (Math.imul(hash, 31) + key.charCodeAt(n)) | 0;
  // The absolute value of the smallest int32 does not fit into an int32, so Kafka uses 0 instead.
  return hash === -(2 ** 31) ? 0 : Math.abs(hash) % partitions;
}
