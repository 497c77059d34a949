// In a power failure or an unclean election, a partition can lose records that a group has already consumed. New
// records then reuse the lost offsets, and the group would skip them.
//
// A client that commits a leader epoch with its offset detects the loss itself (KIP-320). For all other clients, the
// coordinator stores the partition's current leader epoch with the offset: the "noted epoch". When the offset is
// fetched, the coordinator limits it to the offset at which the noted epoch ended.
import { readLog, validateReader } from '../../engine/broker/api/fetch.ts';
import type { MetadataCache } from '../../engine/broker/api/log-services.ts';
import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { errorNumber } from '../../engine/common/errors.ts';
import type { EpochEnd, PartitionLog } from '../../engine/common/types.ts';
import { pause } from '../../engine/platform/timers.ts';
import { handler, type RequestContext } from '../../rpc/broker/context.ts';
import { offsetForLeaderEpoch } from '../protocol/groups.ts';

const LOOKUP = { version: 4, timeoutMs: 1_000 };
const RETRY_MS = 50;
/**
 * How long OffsetFetch waits for the partitions' leaders to report where an epoch ended. This is longer than a failover
 * takes. After the wait, the offsets are returned unchecked, so that one leaderless partition cannot stop a group.
 */
const MAX_WAIT_MS = 3_000;

/** A committed offset in an OffsetFetch response. */
interface FetchedOffset {
  readonly partitionIndex: number;
  committedOffset: number;
  /** The partition's leader epoch when the offset was committed. Cleared once the offset has been checked. */
  notedEpoch?: number | undefined;
}

interface FetchedOffsets {
  readonly name: string;
  readonly partitions: readonly FetchedOffset[];
}

/** Offsets by topic and partition. */
type FetchedByTopic = Map<string, Map<number, FetchedOffset>>;

export class OffsetBounds {
  readonly #broker: BrokerServices;
  #cluster: MetadataCache | undefined;

  constructor(broker: BrokerServices) {
    this.#broker = broker;
  }

  /** Whether the metadata that epochOf() needs is available for this request. If it is not, call open() first. */
  isOpenFor(context: Pick<RequestContext, 'cluster'>): boolean {
    return (context.cluster ?? this.#cluster) !== undefined;
  }

  /** Opens the metadata cache. This happens on demand, because local clients seldom need the cache. */
  async open(): Promise<MetadataCache> {
    this.#cluster ??= await this.#broker.metadata();
    return this.#cluster;
  }

  /**
   * Returns the partition's current leader epoch, to be stored with a committed offset. Returns undefined if the offset
   * is not positive or exceeds the high watermark. A client may commit such a number, and must get it back unchanged.
   */
  epochOf(
    context: Pick<RequestContext, 'cluster'>,
    topic: string,
    partition: number,
    offset: number,
  ): number | undefined {
    const info = (context.cluster ?? this.#cluster)?.topics.get(topic)?.partitions[partition];
    return info !== undefined && offset > 0 && offset <= this.#broker.hwmOf(info) ? info.epoch : undefined;
  }

  /**
   * Limits each fetched offset, in place, to the offset at which its noted leader epoch ended. Returns undefined
   * instead of a promise if no offset has a noted epoch.
   */
  apply(groups: readonly (readonly FetchedOffsets[])[]): Promise<unknown> | undefined {
    const noted = groups.filter((topics) =>
      topics.some(({ partitions }) => partitions.some(({ notedEpoch }) => notedEpoch !== undefined)),
    );
    return noted.length === 0 ? undefined : Promise.all(noted.map((topics) => this.#apply(topics)));
  }

  async #apply(topics: readonly FetchedOffsets[]): Promise<void> {
    const cluster = await this.open();
    const { clock } = this.#broker;
    const deadlineMs = clock.nowMs() + MAX_WAIT_MS;
    for (;;) {
      await Promise.all(Array.from(uncheckedByLeader(cluster, topics), (each) => this.#lower(...each)));
      if (uncheckedByLeader(cluster, topics).size === 0 || clock.nowMs() >= deadlineMs) return;
      await pause(clock, RETRY_MS);
    }
  }

  async #lower(leader: number, led: FetchedByTopic): Promise<void> {
    if (leader === -1) return;
    const topics = Array.from(led, ([topic, offsets]) => ({
      topic,
      partitions: Array.from(offsets, ([partition, { notedEpoch = -1 }]) => ({
        partition,
        leaderEpoch: notedEpoch,
      })),
    }));
    const response = await this.#broker.peerMessages.request(
      leader,
      offsetForLeaderEpoch,
      { topics },
      LOOKUP,
    );
    for (const { topic, partitions } of response?.topics ?? []) {
      for (const { partition, endOffset } of partitions) {
        const offset = led.get(topic)?.get(partition);
        if (offset === undefined || endOffset < 0) continue;
        offset.committedOffset = Math.min(offset.committedOffset, endOffset);
        offset.notedEpoch = undefined;
      }
    }
  }
}

/**
 * Returns the offsets that still need a check, because their partition's leader epoch has changed since the commit.
 * They are grouped by the partition's leader, which is -1 for a leaderless partition.
 */
function uncheckedByLeader(
  cluster: MetadataCache,
  topics: readonly FetchedOffsets[],
): Map<number, FetchedByTopic> {
  const byLeader = new Map<number, FetchedByTopic>();
  for (const { name, partitions } of topics) {
    for (const offset of partitions) {
      const { leader = -1, epoch = -1 } = cluster.topics.get(name)?.partitions[offset.partitionIndex] ?? {};
      if (epoch <= (offset.notedEpoch ?? epoch)) continue;
      const led: FetchedByTopic = byLeader.get(leader) ?? new Map();
      led.set(name, (led.get(name) ?? new Map()).set(offset.partitionIndex, offset));
      byLeader.set(leader, led);
    }
  }
  return byLeader;
}

/** Responds with the end offset of each requested leader epoch. Consumers and group coordinators send this request. */
export const offsetForLeaderEpochHandler = handler(
  offsetForLeaderEpoch,
  ({ broker, cluster }, { topics }, respond) => {
    respond({
      topics: topics.map(({ topic, partitions }) => ({
        topic,
        partitions: partitions.map(({ partition, currentLeaderEpoch: epoch, leaderEpoch }) => {
          const info =
            cluster?.topics.get(topic)?.partitions[partition] ?? broker.replicaOf(topic, partition);
          const partitionId = info?.id ?? -1;
          let error = validateReader(broker, { partitionId, epoch, fromAnyReplica: false });
          const replica = broker.replicas[partitionId];
          let end: EpochEnd | undefined;
          if (replica !== undefined && error === 'NONE') {
            error = readLog(broker, replica, (log) => {
              end = epochEndOf(log, leaderEpoch);
            });
          }
          const errorCode = errorNumber(error);
          return { partition, errorCode, leaderEpoch: end?.epoch ?? -1, endOffset: end?.endOffset ?? -1 };
        }),
      })),
    });
  },
);

/**
 * Returns where an epoch ended in a leader's log, or undefined if the log does not know the epoch. If all records of
 * the epoch were deleted, returns the log start offset, where a consumer that has read those records continues.
 */
export function epochEndOf(
  log: Pick<PartitionLog, 'lastEpoch' | 'endOfEpoch'>,
  epoch: number,
): EpochEnd | undefined {
  if (epoch < 0 || epoch > log.lastEpoch) return undefined;
  const end = log.endOfEpoch(epoch);
  return end.epoch === -1 ? { epoch, endOffset: end.endOffset } : end;
}
