// Deletes records from the start of partitions, for admin clients on every transport.
import {
  deletedTopic,
  onlyCompactedMessage,
  requireLeader,
  unknownPartition,
  unknownTopic,
} from '../engine/client/common-errors.ts';
import { type ErrorCode, TidemarkError } from '../engine/common/errors.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { isInternalTopic } from '../engine/core/coordinator-partition.ts';
import type { DeleteRecordsRequest } from '../engine/shared/admin-requests.ts';
import { isQueue } from '../queue/core/topic-policy.ts';

/**
 * How much longer than the request's timeout to wait for the leader. The leader's own error then arrives first, and
 * says more than a local timeout would.
 */
const RESPONSE_GRACE_MS = 1_000;

/** Deletes records if their topic allows it. Resolves to the new log start of each partition. */
export async function deleteRecords(
  coordinator: Coordinator,
  { topic, offsets, timeoutMs }: DeleteRecordsRequest,
): Promise<Map<number, number>> {
  // An empty request succeeds without any checks. This matches a client over TCP, which sends one request per
  // partition, and so sends nothing in this case.
  if (offsets.length === 0) return new Map();
  if (isInternalTopic(topic))
    throw new TidemarkError(
      'INVALID_TOPIC_EXCEPTION',
      `The records of '${topic}' cannot be deleted, because brokers keep the state of groups or transactions there.`,
    );
  const found = coordinator.topics.get(topic);
  if (found === undefined) throw unknownTopic(topic);
  const { config, partitions, topicId } = found;
  if (isQueue(config))
    throw new TidemarkError(
      'INVALID_TOPIC_EXCEPTION',
      `The topic '${topic}' is a queue, and deleting its records would destroy jobs, settings and schedules. Remove jobs with queue.remove(), or delete the topic.`,
    );
  const unknown = offsets.find(([partition]) => partitions[partition] === undefined);
  if (unknown !== undefined) throw unknownPartition(topic, unknown[0], partitions.length);
  if (config['cleanup.policy'] === 'compact')
    throw new TidemarkError('POLICY_VIOLATION', onlyCompactedMessage(topic));
  const starts = offsets.map(
    async ([partition, offset]) =>
      [
        partition,
        await raiseLogStart(coordinator, topicId, partitions[partition], offset, timeoutMs),
      ] as const,
  );
  return new Map(await Promise.all(starts));
}

/**
 * Asks a partition's leader to delete the records before `offset`, regardless of the topic's cleanup.policy. Resolves
 * to the new log start offset.
 */
export async function raiseLogStart(
  coordinator: Coordinator,
  topicId: string,
  info: PartitionInfo,
  offset: number,
  timeoutMs: number,
): Promise<number> {
  // Throws if the topic was deleted in the meantime. The broker's own error would be misleading in that case.
  const requireTopic = (): void => {
    if (coordinator.knownTopic(info.topic)?.topicId !== topicId) throw deletedTopic(info.topic);
  };
  requireLeader(info);
  const request = { type: 'delete-records', partition: info.id, offset, timeoutMs } as const;
  const response = coordinator.request(info.leader, request, timeoutMs + RESPONSE_GRACE_MS);
  const { error, logStart, hwm } = await response.catch((cause: TidemarkError) => {
    requireTopic();
    throw new TidemarkError(cause.code, `${partialDeletionMessage(info)} ${cause.message}`, { cause });
  });
  if (error === 'NONE') return logStart;
  requireTopic();
  throw new TidemarkError(error, deletionErrorMessage(error, info, offset, hwm));
}

function partialDeletionMessage({ partition, topic }: PartitionInfo): string {
  return `Not all replicas have deleted the records of partition ${partition} of '${topic}', so they may reappear. Call deleteRecords again.`;
}

function deletionErrorMessage(error: ErrorCode, info: PartitionInfo, offset: number, hwm: number): string {
  const none = `No records of partition ${info.partition} of '${info.topic}' were deleted:`;
  switch (error) {
    case 'OFFSET_OUT_OF_RANGE':
      return `${none} offset ${offset} is above the high watermark of ${hwm}, and only committed records can be deleted.`;
    case 'NOT_ENOUGH_REPLICAS':
      return `${none} fewer replicas are in sync than min.insync.replicas requires. Start the brokers that are down.`;
    default:
      return `${partialDeletionMessage(info)} Its leader, broker ${info.leader}, responded with ${error}.`;
  }
}
