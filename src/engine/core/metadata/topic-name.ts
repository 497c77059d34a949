import { show, TidemarkError } from '../../common/errors.ts';

const MAX_TOPIC_NAME_LENGTH = 249;

/** The name of the metadata log's directory, next to the partitions of a broker. */
export const METADATA_TOPIC = '__cluster_metadata';

/** Kafka's rules. Topic names are used in file and metric names. */
export function checkTopicName(name: unknown, what = 'topic'): asserts name is string {
  const legal = typeof name === 'string' && /^[a-zA-Z0-9._-]+$/.test(name) && name !== '.' && name !== '..';
  if (legal && name.length <= MAX_TOPIC_NAME_LENGTH) return;
  throw new TidemarkError(
    'INVALID_TOPIC_EXCEPTION',
    `A ${what}'s name must have 1 to ${MAX_TOPIC_NAME_LENGTH} letters, digits, '.', '_' or '-', and not be '.' or '..'; got ${show(name)}.`,
  );
}

/** Also rejects the reserved name. */
export function checkNewTopicName(name: unknown, what = 'topic'): asserts name is string {
  checkTopicName(name, what);
  // Some file systems ignore case.
  if (name.toLowerCase() !== METADATA_TOPIC) return;
  throw new TidemarkError(
    'INVALID_TOPIC_EXCEPTION',
    `The name '${METADATA_TOPIC}' is reserved for the cluster's own metadata. Choose another one.`,
  );
}
