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
const RETRY_BACKOFF_MS = 20;

/** Deletes records if their topic allows it. Resolves to the new log start of each partition. */
export async function deleteRecords(
  coordinator: Coordinator,
  { topic, offsets, timeoutMs, isRetriedBySender }: DeleteRecordsRequest,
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
        await raiseLogStart(
          coordinator,
          topicId,
          partitions[partition],
          offset,
          timeoutMs,
          !isRetriedBySender,
        ),
      ] as const,
  );
  return new Map(await Promise.all(starts));
}

/**
 * Asks a partition's leader to delete the records before `offset`, regardless of the topic's cleanup.policy. If the
 * leader hands over meanwhile, and `followsLeader` is set, asks the new one. Resolves to the new log start offset.
 */
export async function raiseLogStart(
  coordinator: Coordinator,
  topicId: string,
  partition: PartitionInfo,
  offset: number,
  timeoutMs: number,
  followsLeader = true,
): Promise<number> {
  const { clock } = coordinator.platform;
  const deadlineMs = clock.nowMs() + timeoutMs;
  let info = partition;
  let leftMs = timeoutMs;
  /** The offset that an earlier leader has accepted. It replaces -1, so that a retry deletes no newer records. */
  let accepted: number | undefined;
  for (;;) {
    const { error, logStart, hwm } = await askLeader(coordinator, topicId, info, accepted ?? offset, leftMs);
    if (error === 'NONE') return logStart;
    if (error !== 'NOT_LEADER_OR_FOLLOWER' || !followsLeader) {
      if (accepted === undefined)
        throw new TidemarkError(error, deletionErrorMessage(error, info, offset, hwm));
      // A new leader's HWM is below the old leader's until the followers have reported, so that error is retried too.
      if (error !== 'OFFSET_OUT_OF_RANGE')
        throw new TidemarkError(error, partialDeletionMessage(info, error));
    }
    if (hwm >= 0) accepted ??= offset === -1 ? hwm : offset;
    leftMs = Math.floor(deadlineMs - clock.nowMs()) - RETRY_BACKOFF_MS;
    if (leftMs <= 0) throw new TidemarkError('REQUEST_TIMED_OUT', partialDeletionMessage(info, error));
    await new Promise<void>((resolve) => clock.scheduleKeepAlive(RETRY_BACKOFF_MS, resolve));
    const topic = coordinator.topics.get(info.topic);
    if (topic?.topicId !== topicId) throw deletedTopic(info.topic);
    info = topic.partitions[info.partition];
  }
}

async function askLeader(
  coordinator: Coordinator,
  topicId: string,
  info: PartitionInfo,
  offset: number,
  timeoutMs: number,
) {
  // Throws if the topic was deleted in the meantime. The broker's own error would be misleading in that case.
  const requireTopic = (): void => {
    if (coordinator.knownTopic(info.topic)?.topicId !== topicId) throw deletedTopic(info.topic);
  };
  requireLeader(info);
  const request = { type: 'delete-records', partition: info.id, offset, timeoutMs } as const;
  const response = coordinator.request(info.leader, request, timeoutMs + RESPONSE_GRACE_MS);
  const result = await response.catch((cause: TidemarkError) => {
    requireTopic();
    throw new TidemarkError(cause.code, `${partialDeletionMessage(info)} ${cause.message}`, { cause });
  });
  if (result.error !== 'NONE') requireTopic();
  return result;
}

function partialDeletionMessage({ partition, topic, leader }: PartitionInfo, error?: ErrorCode): string {
  const message = `Not all replicas have deleted the records of partition ${partition} of '${topic}', so they may reappear. Call deleteRecords again.`;
  return error === undefined ? message : `${message} Its leader, broker ${leader}, responded with ${error}.`;
}

function deletionErrorMessage(error: ErrorCode, info: PartitionInfo, offset: number, hwm: number): string {
  const none = `No records of partition ${info.partition} of '${info.topic}' were deleted:`;
  switch (error) {
    case 'OFFSET_OUT_OF_RANGE':
      return `${none} offset ${offset} is above the high watermark of ${hwm}, and only committed records can be deleted.`;
    case 'NOT_ENOUGH_REPLICAS':
      return `${none} fewer replicas are in sync than min.insync.replicas requires. Start the brokers that are down.`;
    default:
      return partialDeletionMessage(info, error);
  }
}
