import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';
import { retry } from '../../engine/common/retry.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { pause } from '../../engine/platform/timers.ts';
import { COMMIT_OPTIONS, type CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import type { OpenTransaction } from '../../transactions/client/open-transaction.ts';
import type { TopicPartitions } from '../core/assignors/assignor.ts';
import { metadataForTopic, scopedTopicId, topicIdIn } from '../core/offset-metadata.ts';
import { offsetCommit, offsetDelete, offsetFetch } from '../protocol/groups.ts';
import type { PartitionFetcher } from './partition-fetcher.ts';

const TIMEOUT_MS = 10_000;
const RETRY_MS = 20;
/** The errors that a commit gets if the group is rebalancing, or if the member's generation is outdated. */
export const REBALANCE_ERRORS: ReadonlySet<string> = new Set([
  'REBALANCE_IN_PROGRESS',
  'ILLEGAL_GENERATION',
  'GROUP_ID_NOT_FOUND',
]);
/** The last versions that identify topics by name. */
const COMMIT_VERSION = 9;
const FETCH_VERSION = 9;

export interface Committed {
  /** The next offset to process. */
  readonly offset: number;
  readonly leaderEpoch: number;
  /** The id of the topic that the offset belongs to, if the response names it. */
  readonly topicId: string | undefined;
}

/** Maps topics and their partitions to what a group has committed. */
export type OffsetsByTopic = ReadonlyMap<string, ReadonlyMap<number, Committed>>;

/** Fetches a group's committed offsets. Omits partitions that have none. */
export async function fetchOffsets(
  client: CoordinatorClient,
  partitions: TopicPartitions | 'all',
): Promise<OffsetsByTopic> {
  const topics =
    partitions === 'all'
      ? null
      : [...partitions].map(([name, partitionIndexes]) => ({ name, partitionIndexes }));
  const { response, error } = await client.send(
    offsetFetch,
    { groups: [{ groupId: client.key, topics }], requireStable: true },
    { timeoutMs: TIMEOUT_MS, version: FETCH_VERSION, errorOf: ({ groups }) => errorOf(groups[0]) },
  );
  // Without the committed offsets, a consumer would start at the wrong position.
  if (error !== 'NONE') {
    const message = `The committed offsets of group '${client.key}' cannot be read: ${error}.`;
    throw new TidemarkError(error, message);
  }
  const offsets = new Map<string, ReadonlyMap<number, Committed>>();
  for (const { name, partitions: found } of response.groups[0].topics) {
    const committed = new Map<number, Committed>();
    for (const {
      partitionIndex,
      committedOffset: offset,
      committedLeaderEpoch: leaderEpoch,
      metadata,
    } of found) {
      const id = topicIdIn(metadata ?? '', client.clusterId);
      const topicId = id && scopedTopicId(id, client.clusterId);
      const isOfDeletedTopic = topicId !== undefined && client.isReplaced(name, topicId);
      if (offset >= 0 && !isOfDeletedTopic) committed.set(partitionIndex, { offset, leaderEpoch, topicId });
    }
    offsets.set(name, committed);
  }
  return offsets;
}

/** Returns the error of the response, or else the first error of a partition. */
function errorOf({
  errorCode,
  topics,
}: {
  readonly errorCode: number;
  readonly topics: readonly { readonly partitions: readonly { readonly errorCode: number }[] }[];
}): number {
  const partitions = topics.flatMap((topic) => topic.partitions);
  return errorCode || (partitions.find((partition) => partition.errorCode !== 0)?.errorCode ?? 0);
}

/** Retries a commit during a rebalance, until the group reaches its next generation. */
export function retryDuringRebalance(
  clock: Clock,
  commit: () => Promise<void>,
  timeoutMs: number,
): Promise<void> {
  const endMs = clock.nowMs() + timeoutMs;
  return retry(
    commit,
    ({ code }) => REBALANCE_ERRORS.has(code) && clock.nowMs() < endMs,
    () => pause(clock, RETRY_MS),
  );
}

/** The fields of a commit request that identify the member. */
export interface Committer {
  readonly memberId: string;
  readonly groupInstanceId: string | null;
  readonly generationIdOrMemberEpoch: number;
}

export interface OffsetToCommit {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  /** A leader epoch in which the offset was valid. Default: none. */
  readonly leaderEpoch?: number;
  /** The id of the topic that the offset belongs to. Default: the topic that currently has this name. */
  readonly topicId?: string | undefined;
}

function topicsOf(client: CoordinatorClient, offsets: readonly OffsetToCommit[]) {
  return offsets.map(({ topic, partition, offset, leaderEpoch = -1, topicId = client.topicId(topic) }) => ({
    name: topic,
    partitions: [
      {
        partitionIndex: partition,
        committedOffset: offset,
        committedLeaderEpoch: leaderEpoch,
        committedMetadata: metadataForTopic(topicId),
      },
    ],
  }));
}

/**
 * Commits offsets of a group. Without `member`, the group must be empty. After an error, some of the offsets may still
 * have been committed.
 */
export async function commitOffsets(
  client: CoordinatorClient,
  offsets: readonly OffsetToCommit[],
  member?: Committer,
): Promise<ErrorCode> {
  const { error } = await client.send(
    offsetCommit,
    { groupId: client.key, ...member, topics: topicsOf(client, offsets) },
    { timeoutMs: TIMEOUT_MS, version: COMMIT_VERSION, ...COMMIT_OPTIONS },
  );
  return error;
}

/** Deletes the offsets of these topics. `committed` contains all offsets of the group. */
export async function deleteCommitted(
  client: CoordinatorClient,
  topics: readonly string[],
  committed: OffsetsByTopic,
): Promise<ErrorCode> {
  const named = topics.map((name) => ({
    name,
    partitions: [...(committed.get(name)?.keys() ?? [])].map((partitionIndex) => ({ partitionIndex })),
  }));
  const { error } = await client.send(
    offsetDelete,
    { groupId: client.key, topics: named },
    { timeoutMs: TIMEOUT_MS, errorOf },
  );
  return error;
}

/** Fetches and commits the offsets of a group. Commits run one at a time, so that they stay in order. */
export class OffsetStore {
  readonly #client: CoordinatorClient;
  /**
   * Returns the member's current id and generation. It is called only when a commit starts, because the group may
   * rebalance while the commit is queued.
   */
  readonly #committer: () => Committer;
  #committing: Promise<void> = Promise.resolve();

  constructor(client: CoordinatorClient, committer: () => Committer) {
    this.#client = client;
    this.#committer = committer;
  }

  fetch(partitions: TopicPartitions): Promise<OffsetsByTopic> {
    return fetchOffsets(this.#client, partitions);
  }

  /**
   * Commits each offset that has changed, unless a transaction is responsible for it. `fetchers` is called only when
   * the commit starts, because the member may lose partitions while the commit is queued.
   */
  commit(fetchers: () => readonly PartitionFetcher[]): Promise<void> {
    return this.#enqueue(() => this.#commit(fetchers(), this.#committer()));
  }

  commitIn(transaction: OpenTransaction, offsets: () => readonly OffsetToCommit[]): Promise<void> {
    const client = this.#client;
    return this.#enqueue(() =>
      transaction.commitOffsets(client, () => ({
        ...this.#committer(),
        topics: topicsOf(client, offsets()),
      })),
    );
  }

  #enqueue(commit: () => Promise<void>): Promise<void> {
    const committed = this.#committing.then(commit);
    this.#committing = committed.catch(() => undefined);
    return committed;
  }

  async #commit(fetchers: readonly PartitionFetcher[], member: Committer): Promise<void> {
    const done = fetchers.flatMap((fetcher) => {
      const offset = fetcher.committable;
      return offset >= 0 && offset !== fetcher.committed && !fetcher.isInTransaction
        ? [{ fetcher, offset }]
        : [];
    });
    if (done.length === 0) return;
    const offsets = done.map(({ fetcher: { topic, partition, topicId, leaderEpoch }, offset }) => ({
      topic,
      partition,
      offset,
      leaderEpoch,
      topicId,
    }));
    const error = await commitOffsets(this.#client, offsets, member);
    if (error !== 'NONE')
      throw new TidemarkError(error, `Offsets of group '${this.#client.key}' were not committed: ${error}.`);
    for (const { fetcher, offset } of done) fetcher.committed = offset;
  }
}
