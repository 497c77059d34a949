import { show, TidemarkError } from '../../common/errors.ts';
import { isInternalTopic } from '../coordinator-partition.ts';

const MAX_TOPIC_NAME_LENGTH = 249;

/** The name of the metadata log's directory, next to the partitions of a broker. */
export const METADATA_TOPIC = '__cluster_metadata';

/** Throws unless the name follows Kafka's rules for topic names. Topic names become part of file and metric names. */
export function checkTopicName(name: unknown, what = 'topic'): asserts name is string {
  const legal = typeof name === 'string' && /^[a-zA-Z0-9._-]+$/.test(name) && name !== '.' && name !== '..';
  if (legal && name.length <= MAX_TOPIC_NAME_LENGTH) return;
  throw new TidemarkError(
    'INVALID_TOPIC_EXCEPTION',
    `A ${what}'s name must have 1 to ${MAX_TOPIC_NAME_LENGTH} letters, digits, '.', '_' or '-', and not be '.' or '..'; got ${show(name)}.`,
  );
}

/** Like checkTopicName(), but also rejects the reserved names. */
export function checkNewTopicName(name: unknown, what = 'topic'): asserts name is string {
  checkTopicName(name, what);
  const lowerCase = name.toLowerCase();
  // Reject a name that differs from an internal topic's only in case, even if that topic has not been created yet.
  if (lowerCase !== name && isInternalTopic(lowerCase)) throw caseCollisionError(name, lowerCase);
  if (lowerCase !== METADATA_TOPIC) return;
  throw new TidemarkError(
    'INVALID_TOPIC_EXCEPTION',
    `The name '${METADATA_TOPIC}' is reserved for the cluster's own metadata. Choose another one.`,
  );
}

export function caseCollisionError(name: string, existing: string): TidemarkError {
  return new TidemarkError(
    'INVALID_TOPIC_EXCEPTION',
    `The name '${name}' differs only in case from the topic '${existing}'. Use '${existing}', or choose another name.`,
  );
}
