import type { ErrorCode } from '../../../engine/common/errors.ts';
import { MAX_FETCH_SESSION_PARTITIONS, MAX_WAITING_PARTITIONS } from '../../../engine/common/limits.ts';
import type { Decoded } from '../../../rpc/protocol/schema/message.ts';
import type { fetch } from '../../protocol/records.ts';

type FetchMessage = Decoded<typeof fetch.request>;

/** A partition that a client fetches, and the bounds that the client was last told. */
export interface WantedPartition {
  /** Requests name the topic by name or by id, depending on the version. */
  readonly topic: string;
  readonly topicId: string;
  readonly wanted: FetchMessage['topics'][number]['partitions'][number];
  hwm: number;
  logStart: number;
}

/** Totals over all connections of a broker. */
export interface SessionUsage {
  /** The number of sessions so far. The latest session has it as its id. */
  begun: number;
  /** The number of partitions in all current sessions. */
  partitions: number;
  /** The number of read positions of all current connections. */
  positions: number;
  /** The number of partitions for whose records requests are waiting now. */
  waiting: number;
}

/** A client's position in a partition: it has fetched from `from`, and got the records up to `to`. */
interface Position {
  from: number;
  to: number;
  /** How often the client was told that a new topic has replaced this one. */
  refusals: number;
}

/**
 * Remembers where the client of a connection reads. Clients that know topics by name would otherwise keep
 * their old offset when a topic is deleted and created again, and miss the first records of the new topic.
 */
class ReadPositions {
  readonly #usage: SessionUsage;
  /** The positions by partition id. Ids are never used again. */
  readonly #positions = new Map<number, Position>();
  /** The id of the partition that the client has read, by topic name and partition number. */
  readonly #ids = new Map<string, number>();

  constructor(usage: SessionUsage) {
    this.#usage = usage;
  }

  /** Notes the offset that a client asks for. Returns whether it comes from a deleted topic. */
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
    if (isSame && before.refusals < REFUSALS_MAX) return true;
    if (this.#positions.delete(idBefore)) this.#usage.positions--;
    if (this.#usage.positions >= MAX_FETCH_SESSION_PARTITIONS) return false;
    this.#usage.positions++;
    this.#ids.set(name, id);
    this.#positions.set(id, { from: offset, to: offset, refusals: 0 });
    return false;
  }

  /** Returns whether the client has read this partition, or an earlier one with the same name. */
  has(topic: string, partition: number): boolean {
    return this.#ids.has(`${topic} ${partition}`);
  }

  /** Notes that the client is told that its offset is outdated. */
  refused(topic: string, partition: number): void {
    const before = this.#positions.get(this.#ids.get(`${topic} ${partition}`) ?? -1);
    if (before !== undefined) before.refusals++;
  }

  /**
   * Returns whether the client is looking for its first offset in a topic that has replaced a deleted one.
   * All records there are new to it, even if it normally starts at the latest offset.
   */
  isAnew(topic: string, partition: number): boolean {
    return (this.#positions.get(this.#ids.get(`${topic} ${partition}`) ?? -1)?.refusals ?? 0) > 0;
  }

  /** Forgets a partition whose topic no longer exists. */
  forget(topic: string, partition: number): void {
    const name = `${topic} ${partition}`;
    if (this.#positions.delete(this.#ids.get(name) ?? -1)) this.#usage.positions--;
    this.#ids.delete(name);
  }

  /** Returns whether the client has already got records from this offset. */
  wasServed(id: number, offset: number): boolean {
    const known = this.#positions.get(id);
    return known?.from === offset && known.to > offset;
  }

  served(id: number, from: number, to: number): void {
    const known = this.#positions.get(id);
    if (known !== undefined) Object.assign(known, { from, to });
  }

  clear(): void {
    this.#usage.positions -= this.#positions.size;
    this.#positions.clear();
    this.#ids.clear();
  }
}

/** The session epochs of requests that name all partitions: -1 asks for no session, and 0 for a new one. */
const WITHOUT_SESSION = -1;
const FIRST_EPOCH = 0;
const LAST_EPOCH = 0x7fff_ffff;
const UNKNOWN = -1;
const FEW_PARTITIONS = 100;
/**
 * A client may ask a few more times before it has found its new offset. If it insists, the offset is meant
 * for the new topic, which may have as many records as the old one.
 */
const REFUSALS_MAX = 100;

/**
 * Remembers the partitions that a client fetches, so that requests and responses name only those that have
 * changed (KIP-227).
 *
 * A connection has at most one session, which ends with the connection. A client that loses its session names
 * all of its partitions again. If there is no room for a session, it does so in every request.
 */
export class FetchSession {
  readonly #usage: SessionUsage;
  #waiting = 0;
  #id = 0;
  #epoch = 0;
  /** The partitions, in the order in which they get room in a response. */
  readonly #partitions = new Map<string, WantedPartition>();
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

  /** Applies the changes in a request. Returns all partitions that it asks for, or an error. */
  take({
    sessionId,
    sessionEpoch,
    topics,
    forgottenTopicsData,
  }: FetchMessage): readonly WantedPartition[] | ErrorCode {
    const named = topics.flatMap(({ topic, topicId, partitions }) =>
      partitions.map(
        (wanted): WantedPartition => ({ topic, topicId, wanted, hwm: UNKNOWN, logStart: UNKNOWN }),
      ),
    );
    this.#isIncremental = sessionEpoch !== WITHOUT_SESSION && sessionEpoch !== FIRST_EPOCH;
    if (!this.#isIncremental) {
      this.close();
      const hasRoom = this.#usage.partitions + named.length <= MAX_FETCH_SESSION_PARTITIONS;
      if (sessionEpoch === WITHOUT_SESSION || named.length === 0 || !hasRoom) return named;
      this.#id = ++this.#usage.begun;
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

  /** Returns whether the response must name a partition that has neither records nor an error. */
  isNews(partition: WantedPartition, hwm: number, logStart: number): boolean {
    return !this.#isIncremental || partition.hwm !== hwm || partition.logStart !== logStart;
  }

  /**
   * Notes the bounds in a response. After an error `hwm` is -1, so that the next response names the partition
   * too.
   */
  told(partition: WantedPartition, hwm: number, logStart: number, hasRecords: boolean): void {
    partition.hwm = hwm;
    partition.logStart = logStart;
    if (!hasRecords || this.#id === 0) return;
    // Partitions without records come first in the next response. Otherwise the last ones might never get
    // room.
    const key = keyOf(partition.topic, partition.topicId, partition.wanted.partition);
    this.#partitions.delete(key);
    this.#partitions.set(key, partition);
  }

  /**
   * Notes that a request waits for records of so many partitions. Returns false if too many of them are waiting
   * already, on all connections together. A few partitions always have room.
   */
  beginWait(partitions: number): boolean {
    this.endWait();
    const isFew = partitions <= FEW_PARTITIONS;
    if (!isFew && this.#usage.waiting + partitions > MAX_WAITING_PARTITIONS) return false;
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
