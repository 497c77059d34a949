import {
  argumentError,
  type Closed,
  type ErrorCode,
  responseError,
  show,
  TidemarkError,
} from '../common/errors.ts';
import type { PartitionInfo } from '../common/types.ts';
import { checkTopicName } from '../core/metadata/topic-name.ts';

export function requestAbortedError(what: Closed): TidemarkError {
  return new TidemarkError('CLOSED', `The ${what} was closed before the request completed.`);
}

/** The error for a topic or broker operation that a close interrupted. */
export function operationAbortedError(cause: unknown): TidemarkError {
  return new TidemarkError(
    'CLOSED',
    'The cluster was closed during this change, which may have been partly applied. With a dataDir, check the result after the next start.',
    { cause },
  );
}

export function requireTopicName(name: unknown, what = 'topic'): asserts name is string {
  if (typeof name !== 'string') throw argumentError(`The name of a ${what} must be a string`, name);
}

/** The result of one part of a request, as it appears in the response. */
export interface PartResult {
  readonly errorCode: number;
  readonly errorMessage?: string | null;
}

/** Fallbacks for responses without an error message. */
const DEFAULT_MESSAGES: Partial<Record<ErrorCode, string>> = {
  CLUSTER_AUTHORIZATION_FAILED:
    "This client's user lacks the cluster permission that this operation requires.",
};

export function requireSuccess({ errorCode, errorMessage }: PartResult): void {
  const error = responseError(errorCode);
  if (error !== 'NONE')
    throw new TidemarkError(
      error,
      errorMessage || (DEFAULT_MESSAGES[error] ?? `The cluster rejected the request: ${error}.`),
    );
}

export function notAuthorizedMessage(
  operation: 'describe' | 'read' | 'write',
  name: string,
  type: 'topic' | 'group' = 'topic',
): string {
  return `This client's user lacks the permission '${operation}' on the ${type} '${name}'. A user who may alter the cluster can grant it: npx tidemark acls add USER ${operation} --${type} ${name}.`;
}

export function onlyCompactedMessage(topic: string): string {
  return `The records of '${topic}' cannot be deleted, because its cleanup.policy is 'compact'. Send null values for their keys, or change the policy to 'compact,delete', which also applies retention.ms and retention.bytes.`;
}

export function noLeader({ unavailable = '', failure }: PartitionInfo): TidemarkError {
  return new TidemarkError(failure ?? 'LEADER_NOT_AVAILABLE', unavailable);
}

export function requireLeader(info: PartitionInfo): void {
  if (info.unavailable !== undefined) throw noLeader(info);
}

/**
 * Returns the error for a missing topic, which tells the user to create the topic. If the name is invalid, that would
 * be impossible, so this throws an error about the name instead.
 */
export function unknownTopic(name: string): TidemarkError {
  checkTopicName(name);
  return new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `Topic ${show(name)} does not exist. Create it first, for example with cluster.admin.createTopic(${show(name)}).`,
  );
}

export function deletedTopic(name: string): TidemarkError {
  return new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', `Topic '${name}' was deleted.`);
}

/** The error for a partition whose leader has stopped, while this client knows of no new leader. */
export function leaderStopped({ topic, partition, leader }: PartitionInfo): TidemarkError {
  return new TidemarkError(
    'BROKER_FAILED',
    `Broker ${leader}, which leads partition ${partition} of '${topic}', is not running, and no other has taken over. A failover needs a majority of the voting brokers: status().quorum.voters lists them. Start those that are down.`,
  );
}

export function unknownPartition(topic: string, partition: number, partitions: number): TidemarkError {
  return new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `Topic '${topic}' has no partition ${partition}: it has ${partitions}, numbered from 0.`,
  );
}
