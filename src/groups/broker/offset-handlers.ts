// The handlers that commit, fetch and delete the offsets of groups.

import { type ErrorCode, errorNumber } from '../../engine/common/errors.ts';
import type { RemoteClient, RequestClient } from '../../rpc/broker/context.ts';
import { handler, type RequestContext, type RequestHandler } from '../../rpc/broker/context.ts';
import { ZERO_UUID } from '../../rpc/protocol/schema/fields.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import { offsetsPartitionOf } from '../../transactions/broker/handlers.ts';
import type { TransactionCoordinator } from '../../transactions/broker/transaction-coordinator.ts';
import { txnOffsetCommit } from '../../transactions/protocol/transactions.ts';
import type { Group } from '../core/group.ts';
import type { GroupShard, OffsetCommit } from '../core/group-shard.ts';
import { topicIdIn, withoutAddedId, withTopicId } from '../core/offset-metadata.ts';
import type { CommittedOffset, OffsetRecord } from '../core/offsets.ts';
import { CONSUMER_PROTOCOL, decodeSubscription } from '../protocol/consumer-protocol.ts';
import { offsetCommit, offsetDelete, offsetFetch } from '../protocol/groups.ts';
import type { GroupCoordinator } from './group-coordinator.ts';

/** Since this version, requests about offsets name topics by their ids. */
const IDS_FROM = 10;
/** Kafka's default for offset.metadata.max.bytes. Kafka, too, counts characters instead of bytes. */
const METADATA_LENGTH_MAX = 4_096;

export function offsetHandlers(
  groups: GroupCoordinator,
  transactions: TransactionCoordinator,
): RequestHandler[] {
  return [
    offsetCommitHandler(groups),
    txnOffsetCommitHandler(groups, transactions),
    offsetFetchHandler(groups),
    offsetDeleteHandler(groups),
  ];
}

/** Writes all offsets of a request as one batch, so that either all of them are committed or none. */
const offsetCommitHandler = (coordinator: GroupCoordinator) =>
  handler(offsetCommit, (context, request, answer) => {
    const { groupId, memberId, groupInstanceId, generationIdOrMemberEpoch } = request;
    const topics = namedTopics(context, request.topics, context.version >= IDS_FROM);
    const respond = (error: ErrorCode): void => answer({ topics: outcomesOf(topics, error) });
    const shard = coordinator.shardOf(context, groupId);
    if (typeof shard === 'string') {
      respond(shard);
      return;
    }
    const profile = shard.consumers.get(groupId)?.members.get(memberId)?.profile;
    // Members in the new protocol (KIP-848) have to send their epoch, which older versions do not carry.
    if (profile?.classic === null && context.version < 9) {
      respond('UNSUPPORTED');
      return;
    }
    const nowMs = context.nowMs();
    const member = { memberId, instanceId: groupInstanceId, generation: generationIdOrMemberEpoch };
    const offsets = committedOffsets(context, topics, nowMs, shard, request);
    slowDown(coordinator, context, shard, groupId, offsets);
    shard.commit({ group: groupId, ...member, offsets }, nowMs, (error) => {
      // Clients know GROUP_ID_NOT_FOUND only since version 9.
      respond(error === 'GROUP_ID_NOT_FOUND' && context.version < 9 ? 'ILLEGAL_GENERATION' : error);
    });
  });

/** From this version on, the request itself adds the group to the transaction. */
const TXN_ADDS_FROM = 5;
/** From this version on, requests name topics by their ids. */
const TXN_IDS_FROM = 6;

/** Stores offsets that become valid when the transaction commits. */
const txnOffsetCommitHandler = (coordinator: GroupCoordinator, transactions: TransactionCoordinator) =>
  handler(txnOffsetCommit, (context, request, answer) => {
    const { transactionalId, groupId, producerId, producerEpoch } = request;
    const { memberId, groupInstanceId: instanceId, generationIdOrMemberEpoch: generation } = request;
    const topics = namedTopics(context, request.topics, context.version >= TXN_IDS_FROM);
    const producer = { producerId, producerEpoch };
    const respond = (error: ErrorCode): void => answer({ topics: outcomesOf(topics, error) });
    const commit = async (): Promise<void> => {
      const topic = await offsetsPartitionOf(context, groupId);
      if (topic === undefined) {
        respond('COORDINATOR_NOT_AVAILABLE');
        return;
      }
      const isNew = context.version >= TXN_ADDS_FROM;
      const error = await transactions.join(transactionalId, producer, [topic], isNew);
      if (error !== 'NONE') {
        respond(error);
        return;
      }
      const shard = coordinator.shardOf(context, groupId);
      if (typeof shard === 'string') {
        respond(shard);
        return;
      }
      const nowMs = context.nowMs();
      const offsets = committedOffsets(context, topics, nowMs, shard, request);
      slowDown(coordinator, context, shard, groupId, offsets);
      shard.commit(
        { group: groupId, memberId, instanceId, generation, offsets, producer },
        nowMs,
        (outcome) => respond(outcome === 'GROUP_ID_NOT_FOUND' ? 'ILLEGAL_GENERATION' : outcome),
      );
    };
    const shard = coordinator.shardOf(context, groupId);
    if (typeof shard === 'string') respond(shard);
    else commit().catch(context.failed);
  });

/** What an offset takes in memory, beside its metadata. */
const OFFSET_BYTES = 250;

/** Lets a client pause that fills the memory with offsets of ever new groups or partitions. */
function slowDown(
  coordinator: GroupCoordinator,
  { client }: { readonly client: RequestClient | RemoteClient },
  shard: GroupShard,
  group: string,
  offsets: readonly Omit<OffsetRecord, 'kind' | 'group'>[],
): void {
  if (!('holdUp' in client)) return;
  let bytes = 0;
  for (const { topic, partition, value } of offsets) {
    const before = shard.offsets.committed(group, topic, partition);
    if (before === undefined) bytes += OFFSET_BYTES;
    bytes += Math.max(0, (value?.metadata.length ?? 0) - (before?.metadata.length ?? 0));
  }
  const pauseMs = bytes === 0 ? 0 : coordinator.pauseAfter(client.clientHost, bytes);
  if (pauseMs > 0) client.holdUp(pauseMs);
}

interface RequestedTopic {
  readonly name: string;
  readonly topicId: string;
}

/** A topic of a request. Its name is undefined if there is no topic with this id. */
type Named<Topic> = Omit<Topic, 'name'> & { readonly name: string | undefined };

/** Finds the names of topics that a request gives by their ids. */
function namedTopics<Topic extends RequestedTopic>(
  { cluster }: RequestContext,
  topics: readonly Topic[],
  isById: boolean,
): readonly Named<Topic>[] {
  return isById
    ? topics.map((topic) => ({ ...topic, name: cluster?.topicById(topic.topicId)?.name }))
    : topics;
}

interface CommittedTopic extends RequestedTopic {
  readonly partitions: readonly {
    readonly partitionIndex: number;
    readonly committedOffset: number;
    readonly committedLeaderEpoch: number;
    readonly committedMetadata: string | null;
  }[];
}

/** Returns the topics for the response to a commit. Some partitions may have an error of their own. */
function outcomesOf(topics: readonly Named<CommittedTopic>[], error: ErrorCode) {
  const errorOf = (name: string | undefined, metadata: string | null): ErrorCode => {
    if (name === undefined) return 'UNKNOWN_TOPIC_ID';
    return error === 'NONE' && isTooLong(metadata) ? 'OFFSET_METADATA_TOO_LARGE' : error;
  };
  return topics.map(({ name, topicId, partitions }) => ({
    name: name ?? '',
    topicId,
    partitions: partitions.map(({ partitionIndex, committedMetadata }) => ({
      partitionIndex,
      errorCode: errorNumber(errorOf(name, committedMetadata)),
    })),
  }));
}

/**
 * Converts the offsets of a request to the form that groups store, and leaves out those that are refused.
 * Each offset is stored with the id of the topic that the member reads. If this broker knows no such topic
 * yet, the offset belongs to no topic: it is better for the group to read records twice than to skip some.
 */
function committedOffsets(
  { cluster }: RequestContext,
  topics: readonly Named<CommittedTopic>[],
  committedAtMs: number,
  shard: GroupShard,
  { groupId, memberId }: { readonly groupId: string; readonly memberId: string },
): OffsetCommit['offsets'] {
  const topicIdOf = (topic: string, partition: number): string | undefined => {
    if (cluster === undefined) return undefined;
    const read = memberId === '' ? undefined : shard.topicReadBy(groupId, topic, partition);
    return read ?? cluster.topics.get(topic)?.topicId ?? ZERO_UUID;
  };
  return topics.flatMap(({ name: topic, partitions }) => {
    if (topic === undefined) return [];
    return partitions
      .filter(({ committedMetadata }) => !isTooLong(committedMetadata))
      .map(({ partitionIndex, committedOffset, committedLeaderEpoch, committedMetadata }) => ({
        topic,
        partition: partitionIndex,
        value: {
          offset: committedOffset,
          leaderEpoch: committedLeaderEpoch,
          metadata: withTopicId(committedMetadata ?? '', topicIdOf(topic, partitionIndex)),
          committedAtMs,
        },
      }));
  });
}

function isTooLong(metadata: string | null): boolean {
  return metadata !== null && metadata.length > METADATA_LENGTH_MAX;
}

const NO_ID = '';

interface FetchedTopic extends RequestedTopic {
  readonly partitionIndexes: readonly number[];
}

/** Serves several groups since version 8. Returns all offsets of a group if its `topics` are null. */
const offsetFetchHandler = (coordinator: GroupCoordinator) =>
  handler(offsetFetch, (context, request, answer) => {
    const { requireStable } = request;
    if (context.version >= 8) {
      answer({
        groups: request.groups.map(({ groupId, memberId, memberEpoch, topics }) => {
          const shard = coordinator.shardToRead(context, groupId);
          const group = typeof shard === 'string' ? undefined : shard.consumers.get(groupId);
          const error = group?.fetchError(memberId, memberEpoch) ?? 'NONE';
          if (error !== 'NONE') return { groupId, errorCode: errorNumber(error) };
          const named = topics && namedTopics(context, topics, context.version >= IDS_FROM);
          return committedOf(coordinator, context, groupId, named, requireStable);
        }),
      });
      return;
    }
    const topics = request.topics?.map((topic) => ({ ...topic, topicId: NO_ID })) ?? null;
    const { errorCode, topics: committed } = committedOf(
      coordinator,
      context,
      request.groupId,
      topics,
      requireStable,
    );
    answer({ errorCode, topics: committed });
  });

/** Returns committed offsets. With `isStable`, offsets that a pending transaction may change get an error. */
function committedOf(
  coordinator: GroupCoordinator,
  context: RequestContext,
  groupId: string,
  requested: readonly Named<FetchedTopic>[] | null,
  isStable: boolean,
) {
  const shard = coordinator.shardToRead(context, groupId);
  const isRefused = typeof shard === 'string';
  const errorCode = errorNumber(isRefused ? shard : 'NONE');
  // Versions 0 and 1 have no error for the whole response, so each partition carries it.
  if (isRefused && context.version >= 2) return { groupId, errorCode, topics: [] };
  const committedAt = (name: string | undefined, partitionIndex: number) => {
    const nothing = { partitionIndex, committedOffset: -1, committedLeaderEpoch: -1, metadata: '' };
    if (name === undefined) return { ...nothing, errorCode: errorNumber('UNKNOWN_TOPIC_ID') };
    if (isRefused) return { ...nothing, errorCode };
    if (isStable && shard.offsets.isUnstable(groupId, name, partitionIndex))
      return { ...nothing, errorCode: errorNumber('UNSTABLE_OFFSET_COMMIT') };
    const topic = context.cluster?.topics.get(name);
    // Members name their partitions, while tools ask for all offsets of a group.
    const isMember = requested !== null && topic?.partitions[partitionIndex] !== undefined;
    const isNext = isMember && shard.begins(groupId, name, partitionIndex, topic.topicId);
    const found = shownTo(context, name, shard.offsets.committed(groupId, name, partitionIndex));
    if (isNext && (found?.offset ?? -1) < 0) return { ...nothing, committedOffset: 0, errorCode };
    if (found === undefined) return { ...nothing, errorCode };
    const { offset: committedOffset, leaderEpoch: committedLeaderEpoch, metadata } = found;
    return { partitionIndex, committedOffset, committedLeaderEpoch, metadata, errorCode };
  };
  const topics = (requested ?? (isRefused ? [] : allOf(context, shard, groupId))).map(
    ({ name, topicId, partitionIndexes }) => ({
      name: name ?? '',
      topicId,
      partitions: partitionIndexes.map((partition) => committedAt(name, partition)),
    }),
  );
  return { groupId, errorCode, topics };
}

/** Returns all topics with offsets. Where clients name topics by their ids, deleted topics are left out. */
function allOf({ cluster, version }: RequestContext, shard: GroupShard, groupId: string): FetchedTopic[] {
  const all = Array.from(shard.offsets.allCommitted(groupId), ([name, offsets]) => ({
    name,
    topicId: cluster?.topics.get(name)?.topicId ?? NO_ID,
    partitionIndexes: [...offsets.keys()],
  }));
  return version >= IDS_FROM ? all.filter(({ topicId }) => topicId !== NO_ID) : all;
}

/** Returns the offset without the topic id that the broker added, or undefined if the topic was deleted. */
function shownTo({ cluster }: RequestContext, topic: string, committed?: CommittedOffset) {
  if (committed === undefined || cluster === undefined) return committed;
  const id = topicIdIn(committed.metadata);
  if (id !== undefined && id !== cluster.topics.get(topic)?.topicId) return undefined;
  return { ...committed, metadata: withoutAddedId(committed.metadata) };
}

/** Deletes a group's offsets for topics that none of its members subscribes to any more. */
const offsetDeleteHandler = (coordinator: GroupCoordinator) =>
  handler(offsetDelete, (context, { groupId, topics }, answer) => {
    const refuse = (error: ErrorCode): void => answer({ errorCode: errorNumber(error) });
    const shard = coordinator.shardOf(context, groupId);
    if (typeof shard === 'string') return refuse(shard);
    if (!shard.has(groupId)) return refuse('GROUP_ID_NOT_FOUND');
    const group = shard.groups.get(groupId);
    const consumers = shard.consumers.get(groupId);
    const read = topics.map(({ name }) => name).filter((name) => consumers?.subscribesTo(name));
    const subscribed = group === undefined ? new Set(read) : subscriptionOf(group);
    if (subscribed === undefined) return refuse('NON_EMPTY_GROUP');
    const deleted = topics.flatMap(({ name: topic, partitions }) =>
      subscribed.has(topic) ? [] : partitions.map(({ partitionIndex: partition }) => ({ topic, partition })),
    );
    shard.deleteOffsets(groupId, deleted, (error) => {
      if (error !== 'NONE') return refuse(error);
      answer({
        topics: topics.map(({ name, partitions }) => {
          const errorCode = errorNumber(subscribed.has(name) ? 'GROUP_SUBSCRIBED_TO_TOPIC' : 'NONE');
          return {
            name,
            partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, errorCode })),
          };
        }),
      });
    });
  });

/** Returns the topics that the members subscribe to, or undefined if a subscription cannot be decoded. */
function subscriptionOf({ members, protocolType }: Group): ReadonlySet<string> | undefined {
  if (members.size > 0 && protocolType !== CONSUMER_PROTOCOL) return undefined;
  try {
    // A member names the same topics for each assignor.
    const topics = Array.from(
      members.values(),
      ({ protocols }) => decodeSubscription(protocols[0].metadata).topics,
    );
    return new Set(topics.flat());
  } catch (error) {
    if (!(error instanceof MalformedMessageError)) throw error;
    return undefined;
  }
}
