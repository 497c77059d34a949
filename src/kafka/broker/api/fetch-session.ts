import type { ErrorCode } from '../../../engine/common/errors.ts';
import type { MessageOf } from '../../../rpc/protocol/schema/message.ts';
import { MAX_FETCH_SESSION_PARTITIONS, MAX_WAITING_PARTITIONS } from '../../limits.ts';
import type { fetch } from '../../protocol/records.ts';

export type FetchMessage = MessageOf<typeof fetch.request>;

/** A partition that a client fetches, and the bounds last sent to that client. */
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
  /** The number of sessions ever created, which is also the id of the latest. */
  created: number;
  /** The number of partitions in all current sessions. */
  partitions: number;
  /** The number of read positions of all current connections. */
  positions: number;
  /** The number of partitions that long polls are waiting on. */
  waiting: number;
}

/** A client's position in a partition: it has fetched from `from`, and got the records up to `to`. */
interface ReadPosition {
  from: number;
  to: number;
  /** How many fetches were rejected because a new topic has replaced this one. */
  rejections: number;
}

/**
 * Tracks where the client of a connection reads. Clients that know topics by name would otherwise keep their
 * old offset when a topic is deleted and recreated, and miss the first records of the new topic.
 */
class ReadPositions {
  readonly #usage: SessionUsage;
  /** Keyed by partition id. Ids are never reused. */
  readonly #positions = new Map<number, ReadPosition>();
  /** The id of the partition that the client has read, by topic name and partition number. */
  readonly #ids = new Map<string, number>();
  readonly topics = new Set<string>();

  constructor(usage: SessionUsage) {
    this.#usage = usage;
  }

  /** Records the offset that a client fetches. Returns whether it comes from a deleted topic. */
  isOutdated(topic: string, partition: number, id: number, offset: number): boolean {
    if (id === -1) return false;
    const known = this.#positions.get(id);
    if (known !== undefined) {
      if (offset < known.from || offset > known.to) Object.assign(known, { from: offset, to: offset });
      return false;
    }
    const name = `${topic} ${partition}`;
    const idBefore = this.#ids.get(name) ?? -1;
    const before = this.#positions.get(idBefore);
    const isSame = before !== undefined && offset > 0 && offset >= before.from && offset <= before.to;
    if (isSame && before.rejections < MAX_REJECTIONS) return true;
    if (this.#positions.delete(idBefore)) this.#usage.positions--;
    if (this.#usage.positions >= MAX_FETCH_SESSION_PARTITIONS) return false;
    this.#usage.positions++;
    this.#ids.set(name, id);
    this.topics.add(topic);
    this.#positions.set(id, { from: offset, to: offset, rejections: 0 });
    return false;
  }

  /** Whether the client has read this partition, or an earlier one with the same name. */
  has(topic: string, partition: number): boolean {
    return this.#ids.has(`${topic} ${partition}`);
  }

  /** Counts a fetch that was rejected for its outdated offset. */
  countRejection(topic: string, partition: number): void {
    const before = this.#positionIn(topic, partition);
    if (before !== undefined) before.rejections++;
  }

  /**
   * Whether the client is resetting its offset in a topic that has replaced a deleted one. All records there
   * are new to it, even if it normally starts at the latest offset.
   */
  isResetting(topic: string, partition: number): boolean {
    return (this.#positionIn(topic, partition)?.rejections ?? 0) > 0;
  }

  delete(topic: string, partition: number): void {
    const name = `${topic} ${partition}`;
    if (this.#positions.delete(this.#ids.get(name) ?? -1)) this.#usage.positions--;
    this.#ids.delete(name);
    this.topics.delete(topic);
  }

  served(id: number, from: number, to: number): void {
    const known = this.#positions.get(id);
    if (known !== undefined) Object.assign(known, { from, to });
  }

  clear(): void {
    this.#usage.positions -= this.#positions.size;
    this.#positions.clear();
    this.#ids.clear();
    this.topics.clear();
  }

  #positionIn(topic: string, partition: number): ReadPosition | undefined {
    return this.#positions.get(this.#ids.get(`${topic} ${partition}`) ?? -1);
  }
}

/** The session epochs of full fetch requests: -1 requests no session, and 0 a new one. */
const WITHOUT_SESSION = -1;
const FIRST_EPOCH = 0;
const LAST_EPOCH = 0x7fff_ffff;
const UNKNOWN = -1;
const MAX_ALWAYS_ADMITTED_PARTITIONS = 100;
/**
 * How often an offset from a deleted topic is rejected. A client may repeat it a few times before it resets.
 * One that persists means that offset in the new topic, which may have as many records as the old one.
 */
const MAX_REJECTIONS = 100;

/**
 * Caches the partitions that a client fetches, so that requests and responses name only those that have
 * changed (KIP-227).
 *
 * A connection has at most one session, which ends with the connection. A client that loses its session sends
 * a full fetch request. If the session cache is full, it does so every time.
 */
export class FetchSession {
  readonly #usage: SessionUsage;
  #waiting = 0;
  #id = 0;
  #epoch = 0;
  /** In the order in which they fill a response. */
  readonly #partitions = new Map<string, CachedPartition>();
  #isIncremental = false;
  readonly positions: ReadPositions;

  constructor(usage: SessionUsage) {
    this.#usage = usage;
    this.positions = new ReadPositions(usage);
  }

  /** The id of the session, or 0 if there is none. */
  get id(): number {
    return this.#id;
  }

  /** Applies the changes in a request. Returns all partitions to fetch, or an error. */
  update({
    sessionId,
    sessionEpoch,
    topics,
    forgottenTopicsData,
  }: FetchMessage): readonly CachedPartition[] | ErrorCode {
    const named = topics.flatMap(({ topic, topicId, partitions }) =>
      partitions.map(
        (wanted): CachedPartition => ({ topic, topicId, wanted, hwm: UNKNOWN, logStart: UNKNOWN }),
      ),
    );
    this.#isIncremental = sessionEpoch !== WITHOUT_SESSION && sessionEpoch !== FIRST_EPOCH;
    if (!this.#isIncremental) {
      this.close();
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
    if (this.#usage.partitions <= MAX_FETCH_SESSION_PARTITIONS) return [...this.#partitions.values()];
    this.close();
    return 'FETCH_SESSION_ID_NOT_FOUND';
  }

  /** Whether the response must include a partition that has neither records nor an error. */
  mustInclude(partition: CachedPartition, hwm: number, logStart: number): boolean {
    return !this.#isIncremental || partition.hwm !== hwm || partition.logStart !== logStart;
  }

  /**
   * Records the bounds sent in a response. After an error `hwm` is -1, so the next response includes the
   * partition too.
   */
  recordSent(partition: CachedPartition, hwm: number, logStart: number, hasRecords: boolean): void {
    partition.hwm = hwm;
    partition.logStart = logStart;
    if (!hasRecords || this.#id === 0) return;
    // Partitions without records come first in the next response. Otherwise the last ones might starve.
    const key = keyOf(partition.topic, partition.topicId, partition.wanted.partition);
    this.#partitions.delete(key);
    this.#partitions.set(key, partition);
  }

  /**
   * Registers a long poll on this many partitions. Returns false if too many are already waiting across all
   * connections. A poll on few partitions is always admitted.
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

  close(): void {
    this.endWait();
    this.#usage.partitions -= this.#partitions.size;
    this.#partitions.clear();
    this.#id = 0;
  }
}

function keyOf(topic: string, topicId: string, partition: number): string {
  return `${topic} ${topicId} ${partition}`;
}
