import type { MetadataCache } from '../../../engine/broker/api/log-services.ts';
import type { ErrorCode } from '../../../engine/common/errors.ts';
import { InFlight } from '../../../engine/common/in-flight.ts';
import type { MessageOf } from '../../../rpc/protocol/schema/message.ts';
import {
  MAX_EXTRA_SESSION_PARTITIONS,
  MAX_FETCH_SESSION_PARTITIONS,
  MAX_WAITING_PARTITIONS,
} from '../../limits.ts';
import type { fetch } from '../../protocol/records.ts';

export type FetchMessage = MessageOf<typeof fetch.request>;

/** A partition that a client fetches, with the high watermark and log start offset last sent to that client. */
export interface CachedPartition {
  /** Requests name the topic by name or by id, depending on the version. */
  readonly topic: string;
  readonly topicId: string;
  readonly wanted: FetchMessage['topics'][number]['partitions'][number];
  hwm: number;
  logStart: number;
}

/** Totals over all connections of a broker. */
export interface SessionUsage {
  /** The number of sessions ever created, which is also the id of the newest session. */
  created: number;
  /** The number of partitions in all current sessions. */
  partitions: number;
  /** The number of entries in the `fetchedTopicIds` of all current connections. */
  topics: number;
  /** The number of partitions that long polls are waiting on. */
  waiting: number;
}

/** A full fetch request has one of two session epochs: -1 to fetch without a session, or 0 to start a new session. */
const WITHOUT_SESSION = -1;
const FIRST_EPOCH = 0;
const LAST_EPOCH = 0x7fff_ffff;
const UNKNOWN = -1;
const MAX_ALWAYS_ADMITTED_PARTITIONS = 100;

/**
 * Caches the partitions that a client fetches, so that requests and responses name only the partitions that have
 * changed (KIP-227).
 *
 * A connection has at most one session, which ends with the connection. A client without a session sends a full fetch
 * request, which names all its partitions. While the broker's session cache is full, no new session starts.
 */
export class FetchSession {
  readonly #usage: SessionUsage;
  #waiting = 0;
  #id = 0;
  #epoch = 0;
  /** The partitions of the session, in the order in which they are added to a response. */
  readonly #partitions = new InFlight<string, CachedPartition>();
  #isIncremental = false;
  /** The topics that the connection has fetched, with or without a session. Some may have been deleted since. */
  readonly #fetchedTopicIds = new Set<string>();
  /**
   * The size of `#fetchedTopicIds` at which deleted topics are next removed from it. This happens whenever the set has
   * doubled, so the average cost per topic is constant.
   */
  #pruneAtSize = 0;

  constructor(usage: SessionUsage) {
    this.#usage = usage;
  }

  /** The id of the session, or 0 if there is none. */
  get id(): number {
    return this.#id;
  }

  get fetchedTopicIds(): ReadonlySet<string> {
    return this.#fetchedTopicIds;
  }

  /** Adds the id of an existing topic to `fetchedTopicIds`, unless the broker already tracks too many ids. */
  addFetchedTopic(topicId: string, cluster: Pick<MetadataCache, 'topicById'>): void {
    const ids = this.#fetchedTopicIds;
    if (ids.has(topicId)) return;
    const before = ids.size;
    if (before >= this.#pruneAtSize) {
      for (const id of ids) if (cluster.topicById(id) === undefined) ids.delete(id);
      this.#pruneAtSize = 2 * ids.size;
    }
    if (this.#usage.topics + ids.size - before < MAX_FETCH_SESSION_PARTITIONS) ids.add(topicId);
    this.#usage.topics += ids.size - before;
  }

  /** Applies the changes in a request. Returns all partitions to fetch, or an error. */
  update(
    { sessionId, sessionEpoch, topics, forgottenTopicsData }: FetchMessage,
    clusterPartitions: number,
  ): readonly CachedPartition[] | ErrorCode {
    const named = topics.flatMap(({ topic, topicId, partitions }) =>
      partitions.map(
        (wanted): CachedPartition => ({ topic, topicId, wanted, hwm: UNKNOWN, logStart: UNKNOWN }),
      ),
    );
    this.#isIncremental = sessionEpoch !== WITHOUT_SESSION && sessionEpoch !== FIRST_EPOCH;
    if (!this.#isIncremental) {
      this.#endSession();
      const hasCapacity = this.#usage.partitions + named.length <= MAX_FETCH_SESSION_PARTITIONS;
      if (sessionEpoch === WITHOUT_SESSION || named.length === 0 || !hasCapacity) return named;
      this.#id = ++this.#usage.created;
    } else if (this.#id === 0 || this.#id !== sessionId) return 'FETCH_SESSION_ID_NOT_FOUND';
    else if (this.#epoch !== sessionEpoch) return 'INVALID_FETCH_SESSION_EPOCH';

    this.#epoch = sessionEpoch === LAST_EPOCH ? 1 : sessionEpoch + 1;
    const before = this.#partitions.size;
    for (const { topic, topicId, partitions } of forgottenTopicsData)
      for (const partition of partitions) this.#partitions.delete(keyOf(topic, topicId, partition));
    for (const each of named) {
      const key = keyOf(each.topic, each.topicId, each.wanted.partition);
      const known = this.#partitions.get(key);
      if (known !== undefined) {
        each.hwm = known.hwm;
        each.logStart = known.logStart;
      }
      this.#partitions.set(key, each);
    }
    this.#usage.partitions += this.#partitions.size - before;
    // Each fetch visits the whole session, so it must not keep growing with partitions that do not exist.
    const maxSize = Math.max(before, clusterPartitions + MAX_EXTRA_SESSION_PARTITIONS);
    const isInflated = this.#isIncremental && this.#partitions.size > maxSize;
    if (!isInflated && this.#usage.partitions <= MAX_FETCH_SESSION_PARTITIONS)
      return [...this.#partitions.values()];
    this.#endSession();
    return 'FETCH_SESSION_ID_NOT_FOUND';
  }

  /** Whether the response must include a partition that has neither records nor an error. */
  mustInclude(partition: CachedPartition, hwm: number, logStart: number): boolean {
    return !this.#isIncremental || partition.hwm !== hwm || partition.logStart !== logStart;
  }

  /**
   * Remembers the high watermark and log start offset that a response reported for a partition. After an error, pass -1
   * as `hwm`, so that the next response includes the partition again.
   */
  recordSent(partition: CachedPartition, hwm: number, logStart: number, hasRecords: boolean): void {
    partition.hwm = hwm;
    partition.logStart = logStart;
    if (!hasRecords || this.#id === 0) return;
    // Move a partition that returned records to the end. Otherwise the first partitions could fill every response, and
    // starve the others.
    const key = keyOf(partition.topic, partition.topicId, partition.wanted.partition);
    this.#partitions.delete(key);
    this.#partitions.set(key, partition);
  }

  /**
   * Registers a long poll on this many partitions. Returns false if the long polls of all connections would then wait
   * on too many partitions. A poll on only a few partitions is always admitted.
   */
  startWait(partitions: number): boolean {
    this.endWait();
    const isSmall = partitions <= MAX_ALWAYS_ADMITTED_PARTITIONS;
    if (!isSmall && this.#usage.waiting + partitions > MAX_WAITING_PARTITIONS) return false;
    this.#waiting = partitions;
    this.#usage.waiting += partitions;
    return true;
  }

  endWait(): void {
    this.#usage.waiting -= this.#waiting;
    this.#waiting = 0;
  }

  /** Called when the connection closes. */
  close(): void {
    this.#endSession();
    this.#usage.topics -= this.#fetchedTopicIds.size;
    this.#fetchedTopicIds.clear();
  }

  #endSession(): void {
    this.endWait();
    this.#usage.partitions -= this.#partitions.size;
    this.#partitions.clear();
    this.#id = 0;
  }
}

function keyOf(topic: string, topicId: string, partition: number): string {
  return `${topic} ${topicId} ${partition}`;
}
