import { Reading } from '../../engine/client/reading.ts';
import type { RecordDecoder } from '../../engine/client/record-decoding.ts';
import type { Session } from '../../engine/client/session.ts';
import { TidemarkError, UnreadableBatchError } from '../../engine/common/errors.ts';
import type { Isolation, ReadRecord, ReadResult } from '../../engine/common/types.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { TIMESTAMP } from '../../engine/shared/client-requests.ts';
import { PartitionProgress } from './progress.ts';
import type { StartPosition } from './types.ts';

/** Records that came with one fetch, or some of them. */
export interface FetchedBatch {
  readonly feed: PartitionFeed;
  readonly records: readonly ReadRecord[];
  /**
   * The offset after these records. Compaction may leave gaps, so it cannot be computed from the last record.
   */
  readonly nextOffset: number;
}

interface Fetched extends FetchedBatch {
  readonly rest?: RecordDecoder;
}

export interface FeedHost {
  readonly session: Session;
  readonly maxBytes: number;
  readonly isolation: Isolation;
  readonly skipUnreadable: boolean;
  /** Where to continue a partition if retention has removed its next offset. */
  readonly from: StartPosition;
  /**
   * Resolves to where a partition begins: at the group's committed offset, or where the option `from` says.
   */
  startOf(topic: string, partition: number): Promise<StartPosition>;
  /** Records have arrived. */
  ready(): void;
  /** Retention has removed the records at `offset`. */
  reset(feed: PartitionFeed, offset: number): void;
  /** Reading has failed, and is tried again. */
  warn(error: TidemarkError): void;
  failed(error: TidemarkError): void;
}

/** The feed fetches ahead until this many answers wait here. One more fetch is under way. */
const FETCHED_MAX = 1;
/** Decoding this many records takes about a millisecond. Timers and I/O can run between such pieces. */
const DECODED_AT_ONCE = 1_000;
const WAIT_MS = 5_000;
const RETRY_MS = 100;

/**
 * A partition that the consumer reads. It fetches ahead, so that a fast consumer does not wait for a round
 * trip.
 */
export class PartitionFeed {
  readonly topic: string;
  readonly partition: number;
  readonly #host: FeedHost;
  readonly #fetched: Fetched[] = [];
  /** The fetch under way, or the search for the first offset. */
  #reading: Pick<Reading, 'cancel'> | undefined;
  /** Where the next fetch begins. */
  #next: StartPosition;
  #isPaused = false;
  /** The error of the last attempt, so that each trouble is reported once. */
  #lastError: string | undefined;
  #state: 'open' | 'closed' = 'open';
  /** Undefined until the first offset is known. */
  progress: PartitionProgress | undefined;
  /** The offset that was committed last, or -1. */
  committed = -1;
  /** How many records of this partition a handler or a loop has at the moment. */
  inHand = 0;
  /** Set while a transaction commits the partition's offset. Nothing else may commit it meanwhile. */
  isInTransaction = false;
  /** The topic that the offsets belong to. One that is deleted and created again has another id. */
  topicId: string | undefined;
  /** The high watermark, as the last fetch saw it. */
  hwm = -1;

  constructor(
    host: FeedHost,
    { topic, partition, topicId }: { topic: string; partition: number; topicId: string | undefined },
    start: StartPosition,
  ) {
    this.#host = host;
    this.topic = topic;
    this.partition = partition;
    this.topicId = topicId;
    this.#next = start;
    this.progress = progressFrom(start);
    this.#fetch();
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  get isOpen(): boolean {
    return this.#state === 'open';
  }

  get hasRecords(): boolean {
    return !this.#isPaused && this.#fetched.length > 0;
  }

  take(): FetchedBatch | undefined {
    if (!this.hasRecords) return undefined;
    const { rest, ...batch } = this.#fetched.shift() as Fetched;
    if (rest !== undefined) this.#decode(rest, batch.nextOffset);
    this.#fetch();
    return batch;
  }

  /**
   * Takes back records that were not processed, and hands them out before all others. Drops those that a
   * transaction has committed meanwhile.
   */
  giveBack(batch: FetchedBatch): void {
    if (!this.isOpen) return;
    const done = this.progress?.done ?? 0;
    const records = batch.records.filter(({ offset }) => offset >= done);
    if (records.length > 0) this.#fetched.unshift({ ...batch, records });
    else this.progress?.advance(batch.nextOffset);
  }

  /** Continues at another position. Drops the records that were fetched before. */
  seek(start: StartPosition): void {
    this.#reading?.cancel();
    this.#reading = undefined;
    this.#fetched.length = 0;
    this.#next = start;
    this.progress = progressFrom(start);
    this.#fetch();
  }

  /** Goes back to what is not done, after work was given up. */
  rewind(): void {
    if (this.progress !== undefined && this.progress.unfinished > 0)
      this.seek({ offset: this.progress.done });
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    if (this.hasRecords) this.#host.ready();
    this.#fetch();
  }

  /** The partition belongs to another member: nothing of it may be committed any more. */
  lose(): void {
    this.close();
    this.progress = undefined;
  }

  close(): void {
    this.#state = 'closed';
    this.#reading?.cancel();
    this.#fetched.length = 0;
  }

  /** Decodes the next records of a fetch, from `offset` on. */
  #decode(decoder: RecordDecoder, offset: number): void {
    let from = offset;
    while (!decoder.isAtEnd) {
      const piece = decodedPiece(decoder);
      if (piece === undefined || piece.nextOffset === from) {
        this.#fetchAgain(from);
        return;
      }
      const { records, nextOffset } = piece;
      if (records.length > 0) {
        this.#fetched.unshift({ feed: this, records, nextOffset, rest: decoder });
        return;
      }
      this.progress?.skip(from, nextOffset);
      from = nextOffset;
    }
  }

  /**
   * Fetches again from a batch that is damaged or cannot be decoded. The next fetch says what is wrong, or
   * gets the batch from another replica.
   */
  #fetchAgain(offset: number): void {
    this.#reading?.cancel();
    this.#reading = undefined;
    this.#fetched.length = 0;
    this.#next = { offset };
  }

  #fetch(): void {
    if (!this.isOpen || this.#isPaused || this.#reading !== undefined || this.#fetched.length > FETCHED_MAX)
      return;
    const { session, maxBytes, isolation } = this.#host;
    const { topic, partition } = this;
    if (this.#isReplaced()) {
      this.#beginAgain();
      return;
    }
    const offset = offsetOf(this.#next);
    const reading = new Reading(session, {
      topic,
      partition,
      ...positionOf(this.#next),
      maxBytes,
      // The search for the first offset does not wait for records, so that the offset is known, and
      // committed, before the first record arrives.
      waitMs: offset === undefined ? 0 : WAIT_MS,
      timeoutMs: session.deliveryTimeoutMs,
      broker: undefined,
      rack: session.rack,
      isolation,
      decodeAtOnce: DECODED_AT_ONCE,
    });
    this.#reading = reading;
    reading.answer.then(
      ({ records, nextOffset, hwm, rest }) => {
        if (this.#reading !== reading) return;
        this.#reading = undefined;
        this.#lastError = undefined;
        this.hwm = hwm;
        if (records.length === 0 && offset !== undefined) this.progress?.skip(offset, nextOffset);
        this.#next = { offset: rest?.endOffset ?? nextOffset };
        this.progress ??= new PartitionProgress(records[0]?.offset ?? nextOffset);
        if (records.length > 0) this.#fetched.push({ feed: this, records, nextOffset, rest });
        this.#fetch();
        if (records.length > 0) this.#host.ready();
      },
      (error) => {
        if (this.#reading !== reading) return;
        this.#reading = undefined;
        this.#failed(error as TidemarkError);
      },
    );
  }

  /** Whether another topic has taken the place of the one that the offsets belong to. */
  #isReplaced(): boolean {
    const { session } = this.#host;
    if (this.topicId !== undefined && session.isReplaced(this.topic, this.topicId)) return true;
    this.topicId = session.topicId(this.topic) ?? this.topicId;
    return false;
  }

  /**
   * Begins the new topic. Progress in the old one does not count there, but the group may already have
   * committed offsets of the new one.
   */
  #beginAgain(): void {
    if (this.progress !== undefined) this.#host.reset(this, this.progress.done);
    this.progress = undefined;
    this.#fetched.length = 0;
    const topicId = this.#host.session.topicId(this.topic);
    const search = { cancel: () => undefined };
    this.#reading = search;
    this.#host.startOf(this.topic, this.partition).then(
      (start) => {
        if (this.#reading !== search) return;
        this.topicId = topicId;
        this.committed = offsetOf(start) ?? -1;
        this.seek(start);
      },
      (error) => {
        if (this.#reading !== search) return;
        this.#reading = undefined;
        this.#failed(error as TidemarkError);
      },
    );
  }

  #failed(error: TidemarkError): void {
    const offset = offsetOf(this.#next);
    if (error instanceof UnreadableBatchError && this.#host.skipUnreadable) {
      this.#host.warn(error);
      this.progress?.skip(error.offset, error.nextOffset);
      this.#next = { offset: error.nextOffset };
      this.#fetch();
    } else if (error.code === 'OFFSET_OUT_OF_RANGE' && offset !== undefined) {
      this.#host.reset(this, offset);
      this.seek(this.#host.from);
    } else if (error instanceof TidemarkError && error.retriable) {
      // A topic that was deleted is left out of the next assignment, unless it is created again.
      if (error.code !== 'UNKNOWN_TOPIC_OR_PARTITION' && error.code !== this.#lastError)
        this.#host.warn(error);
      this.#lastError = error.code;
      systemClock.schedule(RETRY_MS, () => this.#fetch());
    } else {
      this.#host.failed(error);
    }
  }
}

function decodedPiece(decoder: RecordDecoder): ReadResult | undefined {
  try {
    const piece = decoder.next(DECODED_AT_ONCE);
    return piece === 'corrupt' ? undefined : piece;
  } catch {
    return undefined;
  }
}

/** Returns undefined if the offset still has to be found. */
export function offsetOf(start: StartPosition): number | undefined {
  return typeof start === 'object' && 'offset' in start ? start.offset : undefined;
}

function progressFrom(start: StartPosition): PartitionProgress | undefined {
  const offset = offsetOf(start);
  return offset === undefined ? undefined : new PartitionProgress(offset);
}

export function positionOf(start: StartPosition): { offset: number } | { timestamp: number } {
  if (start === 'earliest') return { timestamp: TIMESTAMP.earliest };
  return start === 'latest' ? { timestamp: TIMESTAMP.latest } : start;
}
