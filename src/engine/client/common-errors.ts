// Errors that several parts of the client raise.

import { type Closed, type ErrorCode, responseError, show, TidemarkError } from '../common/errors.ts';
import type { PartitionInfo } from '../common/types.ts';
import { checkTopicName } from '../core/metadata/topic-name.ts';

/** The error of a request that the close interrupted. */
export function cutOffError(what: Closed): TidemarkError {
  return new TidemarkError('CLOSED', `The ${what} was closed before the request was answered.`);
}

/**
 * The error of a change of topics or brokers that the close interrupted. `cause` is the error it failed with.
 */
export function cutShortError(cause: unknown): TidemarkError {
  return new TidemarkError(
    'CLOSED',
    'The cluster was closed during this change, which may be done in part. With a dataDir, check the result after the next start.',
    { cause },
  );
}

export function requireTopicName(name: unknown, what = 'topic'): asserts name is string {
  if (typeof name !== 'string')
    throw new TidemarkError('INVALID_ARGUMENT', `The name of a ${what} must be a string; got ${show(name)}.`);
}

/** The result of one part of a request, as the response contains it. */
export interface Outcome {
  readonly errorCode: number;
  readonly errorMessage?: string | null;
}

/** Some responses have no message. */
const SENTENCES: Partial<Record<ErrorCode, string>> = {
  CLUSTER_AUTHORIZATION_FAILED: "This client's user lacks a right on the cluster that this takes.",
};

export function requireSuccess({ errorCode, errorMessage }: Outcome): void {
  const error = responseError(errorCode);
  if (error !== 'NONE')
    throw new TidemarkError(
      error,
      errorMessage || (SENTENCES[error] ?? `The cluster has refused this: ${error}.`),
    );
}

/** The error of a client that may not do this with the topic or group. */
export function lacksRight(
  operation: 'describe' | 'read' | 'write',
  name: string,
  type: 'topic' | 'group' = 'topic',
): string {
  return `This client's user lacks the right '${operation}' on the ${type} '${name}'. Who may alter the cluster can give it: npx tidemark acls add USER ${operation} --${type} ${name}.`;
}

/** The error of a partition without a leader, if the reason is known. */
export function noLeader({ unavailable = '', failure }: PartitionInfo): TidemarkError {
  return new TidemarkError(failure ?? 'LEADER_NOT_AVAILABLE', unavailable);
}

export function requireLeader(info: PartitionInfo): void {
  if (info.unavailable !== undefined) throw noLeader(info);
}

/**
 * The error of a topic that does not exist. Throws if no topic can have that name, because creating it would
 * not help.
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

/** The error of a partition whose leader has ended, while this client knows of no other. */
export function leaderStopped({ topic, partition, leader }: PartitionInfo): TidemarkError {
  return new TidemarkError(
    'BROKER_FAILED',
    `Broker ${leader}, which leads partition ${partition} of '${topic}', is not running, and no other has taken over. That takes more than half of the voting brokers: status().quorum.voters lists them. Start those that are down.`,
  );
}

export function unknownPartition(topic: string, partition: number, partitions: number): TidemarkError {
  return new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `Topic '${topic}' has no partition ${partition}: it has ${partitions}, numbered from 0.`,
  );
}
