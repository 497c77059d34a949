import { type ErrorCode, TidemarkError } from '../common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS, REQUEST_GRACE_MS } from '../common/limits.ts';
import { isRetried, withDuration } from '../common/retry.ts';
import type { Isolation, PartitionInfo, ReadResult } from '../common/types.ts';
import { ANY_EPOCH } from '../core/replication/partition-leader.ts';
import type { FetchResponse } from '../shared/client-requests.ts';
import {
  deletedTopic,
  leaderStopped,
  noLeader,
  notAuthorizedMessage,
  unknownPartition,
} from './common-errors.ts';
import { diskFailedMessage } from './delivery-errors.ts';
import type { Link } from './link.ts';
import { RecordDecoder } from './record-decoding.ts';
import type { Session, SessionListener } from './session.ts';

/** A validated read, which starts at an offset or at a timestamp. */
interface ReadRequest {
  readonly topic: string;
  readonly partition: number;
  readonly offset?: number;
  /**
   * The leader epoch in which `offset` was valid. If the log was truncated below `offset` since that epoch, the read
   * fails with a LogTruncatedError.
   */
  readonly leaderEpoch?: number;
  readonly timestamp?: number;
  /**
   * If this is 0, a read by timestamp only looks up the offset. The describe permission on the topic is enough for
   * that.
   */
  readonly maxBytes: number;
  readonly waitMs: number;
  readonly timeoutMs: number;
  /**
   * Set if no caller has a deadline for the read. `timeoutMs` then limits only the retries, and does not abort a
   * response that arrives slowly.
   */
  readonly isBackground?: boolean;
  /** Reads from this replica only. */
  readonly broker: number | undefined;
  /** A replica in this rack is preferred, if one is in sync. */
  readonly rack: string | undefined;
  readonly isolation: Isolation;
  /** Decoding stops after about this many records, and the remainder is returned in `rest`. Default: no limit. */
  readonly decodeAtOnce?: number;
}

export interface PartialReadResult extends ReadResult {
  /** Batches that are still to be decoded. */
  readonly rest?: RecordDecoder;
}

/**
 * The log has lost its records from `endOffset` on, in a power failure or an unclean election. New records
 * may have the same offsets.
 */
export class LogTruncatedError extends TidemarkError {
  readonly endOffset: number;

  constructor({ topic, partition }: PartitionInfo, endOffset: number) {
    super(
      'OFFSET_OUT_OF_RANGE',
      `Partition ${partition} of '${topic}' was truncated at offset ${endOffset}.`,
    );
    this.endOffset = endOffset;
  }
}

/** The offset of a read is below the log's start, because retention or deleteRecords() has deleted its record. */
export class OffsetDeletedError extends TidemarkError {
  constructor(message: string) {
    super('OFFSET_OUT_OF_RANGE', message);
  }
}

/** One read, from the call to its result, including retries across leader changes. */
export class ReadOperation implements SessionListener {
  readonly result: Promise<PartialReadResult>;
  /** A leader epoch in which the offsets of this read are valid, or -1 if none is known. */
  leaderEpoch: number;
  readonly #session: Session;
  readonly #request: ReadRequest;
  readonly #waitUntilMs: number;
  readonly #deadlineMs: number;
  #state: 'requesting' | 'waiting' | 'done' = 'waiting';
  /** The next offset to read. If it is undefined, the next attempt looks up the timestamp first. */
  #offset: number | undefined;
  /** The id of the topic to which the offset belongs. A different id means that the topic was recreated. */
  #topicId: string | undefined;
  #failures = 0;
  #corruptOffset: number | undefined;
  #lastError: TidemarkError | undefined;
  /** A replica in the rack has failed, so further attempts go to the leader. */
  #hasRackFailed = false;
  /** The broker and the partition metadata of the current attempt. */
  #broker = -1;
  #info: PartitionInfo | undefined;
  /** The broker that the caller has chosen. Undefined while the leader has to look up the timestamp instead. */
  #requiredBroker: number | undefined;
  /** Cancels the current request, so that its response is ignored. */
  #cancel: () => void = () => undefined;
  #resolve: (result: PartialReadResult) => void = () => undefined;
  #reject: (error: unknown) => void = () => undefined;

  constructor(session: Session, request: ReadRequest) {
    this.#session = session;
    this.#request = request;
    this.#offset = request.offset;
    this.leaderEpoch = request.leaderEpoch ?? -1;
    this.#waitUntilMs = this.#session.clock.nowMs() + request.waitMs;
    this.#deadlineMs = this.#waitUntilMs + request.timeoutMs;
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    session.listen(this);
    session.hold();
    this.resume();
  }

  /**
   * The error of the most recent failed attempt. A failure at a follower that was chosen for its rack does not count.
   */
  get lastError(): TidemarkError | undefined {
    return this.#lastError;
  }

  /** Whether the read waits for a broker from which bytes are arriving. */
  get isReceiving(): boolean {
    return this.#state === 'requesting' && this.#session.link(this.#broker)?.isReceiving === true;
  }

  /** Makes the first or next attempt. */
  resume(): void {
    this.#state = 'requesting';
    try {
      this.#sendRequest();
    } catch (error) {
      this.#fail(error);
    }
  }

  tick(): void {
    if (this.#state !== 'waiting') return;
    if (this.#session.clock.nowMs() >= this.#deadlineMs) this.#fail(this.#lastError);
    else this.#session.tickSoon();
  }

  /**
   * Resends the request if the leader, its epoch or the replica to read from has changed. A fetch that kept waiting at
   * a former leader, or at a replica that left the ISR, would miss new records.
   */
  topicsChanged(): void {
    if (this.#state === 'done' || this.#requiredBroker !== undefined) return;
    const topic = this.#session.metadata.known(this.#request.topic);
    const info = topic?.partitions[this.#request.partition];
    const isSame =
      info?.leader === this.#info?.leader &&
      info?.epoch === this.#info?.epoch &&
      (info === undefined || this.#chooseBroker(info) === this.#broker);
    if (isSame) return;
    this.#cancel();
    this.#session.retries.cancel(this);
    this.resume();
  }

  ended(error: TidemarkError): void {
    this.#fail(error);
  }

  /** Abandons the read. Its promise never settles. */
  cancel(): void {
    this.#finish();
  }

  #sendRequest(): void {
    const info = this.#partition();
    const { broker } = this.#request;
    const isFollower =
      broker !== undefined && broker !== info.leader && this.#session.link(broker) !== undefined;
    const needsLeader = isFollower && this.#offset === undefined && !this.#session.findsTimesAtFollowers;
    this.#requiredBroker = needsLeader ? undefined : broker;
    this.#info = info;
    this.#broker = this.#chooseBroker(info);
    if (info.unavailable !== undefined && this.#requiredBroker === undefined) {
      this.#attemptFailed(noLeader(info));
      return;
    }
    const link = this.#session.link(this.#broker);
    const { timestamp } = this.#request;
    const offset = this.#offset;
    if (link === undefined && this.#broker === info.leader) this.#attemptFailed(leaderStopped(info));
    else if (link === undefined)
      this.#attemptFailed(new TidemarkError('BROKER_FAILED', `Broker ${this.#broker} is not running.`));
    else if (offset === undefined) this.#findOffset(link, info, timestamp as number);
    else if (this.#needsValidation(info)) this.#validate(link, info, offset);
    else this.#fetch(link, info, offset);
  }

  #needsValidation({ epoch }: PartitionInfo): boolean {
    return this.leaderEpoch >= 0 && this.leaderEpoch < epoch;
  }

  /** Asks a new leader whether its log still has the records before `offset`, as in Kafka's KIP-320. */
  #validate(link: Link, info: PartitionInfo, offset: number): void {
    this.#cancel = link.offsetForTime(
      { partitionId: info.id, timestamp: -1, endOfEpoch: this.leaderEpoch, ...this.#requestFields(info) },
      ({ error, offset: endOffset }) => {
        if (error !== 'NONE') this.#handleErrorCode(error);
        else if (endOffset >= 0 && endOffset < offset) this.#fail(new LogTruncatedError(info, endOffset));
        else {
          this.leaderEpoch = info.epoch;
          this.resume();
        }
      },
      (error) => this.#attemptFailed(error),
    );
    this.#session.ref();
  }

  #chooseBroker(info: PartitionInfo): number {
    const { id, leader, isr } = info;
    const { broker, rack } = this.#request;
    if (broker !== undefined) return this.#requiredBroker ?? leader;
    if (this.#needsValidation(info)) return leader;
    if (rack === undefined || this.#hasRackFailed || this.#session.rackOf(leader) === rack) return leader;
    const inRack = isr.filter((each) => this.#session.rackOf(each) === rack);
    return inRack.length === 0 ? leader : inRack[id % inRack.length];
  }

  /** Whether the current attempt reads from a follower because of its rack. */
  get #isFollowerRead(): boolean {
    return this.#request.broker === undefined && this.#broker !== this.#info?.leader;
  }

  #partition(): PartitionInfo {
    const { topic: name, partition, broker } = this.#request;
    const topic = this.#session.metadata.known(name);
    const before = this.#offset === undefined ? undefined : this.#topicId;
    const isReplaced = before !== undefined && this.#session.isReplaced(name, before);
    if (topic === undefined || isReplaced) throw deletedTopic(name);
    this.#topicId = this.#session.topicId(name);
    const info = topic.partitions[partition];
    if (info === undefined) throw unknownPartition(name, partition, topic.partitions.length);
    if (broker !== undefined && !info.replicas.includes(broker)) {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `Broker ${broker} holds no replica of partition ${partition} of '${name}'; brokers ${info.replicas.join(', ')} do.`,
      );
    }
    return info;
  }

  #fetch(link: Link, info: PartitionInfo, offset: number): void {
    const request = {
      partitionId: info.id,
      offset,
      maxBytes: this.#request.maxBytes,
      verifiesCrc: offset === this.#corruptOffset,
      waitMs: Math.max(0, Math.ceil(this.#waitUntilMs - this.#session.clock.nowMs())),
      ...this.#requestFields(info),
    };
    // If the link detects a silent broker by itself, give the fetch all the time that the read has left. On a slow
    // network, a fetch that restarted after the usual request timeout would never complete.
    if (this.#session.detectsSilence) request.timeoutMs = this.#timeoutAfterWait(request.waitMs);
    this.#cancel = link.fetch(
      request,
      (response) => this.#handleFetchResponse(info, offset, response),
      (error) => this.#attemptFailed(error),
    );
    this.#session.ref();
  }

  #handleFetchResponse(info: PartitionInfo, offset: number, response: FetchResponse): void {
    const { error, logStart, hwm } = response;
    const missesTimestamp = error === 'OFFSET_OUT_OF_RANGE' && this.#request.offset === undefined;
    if (missesTimestamp && offset < logStart) {
      // The records that the timestamp lookup found were deleted before the fetch. Look the timestamp up again.
      this.#offset = undefined;
      this.resume();
    } else if (missesTimestamp && this.#request.broker !== undefined && hwm >= 0 && hwm < offset) {
      // The chosen follower lags behind the offset that the leader found, so all its records are older.
      this.#offset = hwm;
      this.resume();
    } else if (error === 'OFFSET_OUT_OF_RANGE' && !this.#isFollowerRead) {
      const message = `Offset ${offset} is out of range: partition ${info.partition} of '${info.topic}' can be read from ${logStart} up to ${hwm}.`;
      this.#fail(offset < logStart ? new OffsetDeletedError(message) : new TidemarkError(error, message));
    } else if (error !== 'NONE') {
      this.#handleErrorCode(error, offset);
    } else {
      try {
        const { decodeAtOnce } = this.#request;
        const decoder = new RecordDecoder(info, offset, response);
        // Only a leader checks `info.epoch`, so a follower's response does not confirm it. The records may be from a
        // newer epoch than the client knows.
        this.leaderEpoch = Math.max(this.#isFollowerRead ? this.leaderEpoch : info.epoch, decoder.lastEpoch);
        const result = decoder.next(decodeAtOnce);
        if (result === 'corrupt') this.#handleCorruptBatch(offset);
        else if (decodeAtOnce !== undefined && result.records.length > 0 && !decoder.isAtEnd) {
          decoder.retain();
          this.#succeed({ ...result, rest: decoder });
        } else if (result.records.length > 0 || result.nextOffset === offset || result.nextOffset >= hwm)
          this.#succeed(result);
        else {
          // The batches had no user records, only transaction markers for example, and more records follow.
          this.#offset = result.nextOffset;
          this.resume();
        }
      } catch (cause) {
        this.#fail(cause);
      }
    }
  }

  /**
   * Retries once after a corrupt batch. Brokers normally send batches unverified. For the retry the
   * broker verifies the checksums, and repairs the segment.
   */
  #handleCorruptBatch(offset: number): void {
    if (this.#corruptOffset === offset) this.#handleErrorCode('CORRUPT_MESSAGE', offset);
    else {
      this.#corruptOffset = offset;
      this.resume();
    }
  }

  /** Reads from the first committed record at or after the timestamp, or from the HWM if there is none. */
  #findOffset(link: Link, info: PartitionInfo, timestamp: number): void {
    this.#cancel = link.offsetForTime(
      { partitionId: info.id, timestamp, ...this.#requestFields(info) },
      ({ error, offset, hwm }) => {
        if (error !== 'NONE') this.#handleErrorCode(error);
        else this.#handleOffset(link, info, offset === -1 ? hwm : offset, hwm);
      },
      (error) => this.#attemptFailed(error),
    );
    this.#session.ref();
  }

  #handleOffset(link: Link, info: PartitionInfo, offset: number, hwm: number): void {
    if (this.#request.maxBytes === 0) this.#succeed({ records: [], nextOffset: offset, hwm });
    else if (this.#requiredBroker === this.#request.broker) this.#fetch(link, info, offset);
    else {
      this.#offset = offset;
      this.resume();
    }
  }

  get #remainingMs(): number {
    return Math.max(1, this.#deadlineMs - this.#session.clock.nowMs());
  }

  /** Returns the timeout of a fetch, in addition to `waitMs`, that lets it run until the deadline of the read. */
  #timeoutAfterWait(waitMs: number): number {
    if (this.#request.isBackground) return Number.POSITIVE_INFINITY;
    // The broker sends an empty response only when the wait is over, and that response needs time to arrive.
    const graceMs = Math.min(waitMs, REQUEST_GRACE_MS);
    return this.#remainingMs - waitMs + graceMs;
  }

  /** Returns the fields that all requests share. The leader epoch is sent only if the request must go to the leader. */
  #requestFields({ epoch }: PartitionInfo): {
    fromAnyReplica: boolean;
    epoch: number;
    isolation: Isolation;
    timeoutMs: number;
  } {
    const fromAnyReplica = this.#requiredBroker !== undefined || this.#isFollowerRead;
    const timeoutMs = Math.min(DEFAULT_REQUEST_TIMEOUT_MS, this.#remainingMs);
    const { isolation } = this.#request;
    return { fromAnyReplica, epoch: fromAnyReplica ? ANY_EPOCH : epoch, isolation, timeoutMs };
  }

  #handleErrorCode(code: ErrorCode, offset?: number): void {
    this.#attemptFailed(readError(this.#broker, this.#info as PartitionInfo, code, offset));
  }

  #attemptFailed(error: TidemarkError): void {
    if (this.#state === 'done') return;
    if (this.#isFollowerRead && error.code !== 'CLOSED') {
      this.#hasRackFailed = true;
      this.resume();
      return;
    }
    this.#lastError = error;
    this.#state = 'waiting';
    this.#session.tickSoon();
    // If the caller chose the broker, only NOT_LEADER_OR_FOLLOWER is retried. That broker does not have to be the
    // leader, and it responds with this code while it repairs a segment.
    const isRetriable =
      this.#requiredBroker === undefined
        ? isRetried('fetch', error.code)
        : error.code === 'NOT_LEADER_OR_FOLLOWER';
    if (isRetriable && this.#session.isOpen && this.#session.clock.nowMs() < this.#deadlineMs)
      this.#session.retries.waitAfter(++this.#failures, this);
    else this.#fail(error);
  }

  #succeed(result: PartialReadResult): void {
    if (this.#finish()) this.#resolve(result);
  }

  #fail(error: unknown): void {
    const startedAtMs = this.#waitUntilMs - this.#request.waitMs;
    if (this.#finish()) this.#reject(withDuration(error, this.#session.clock.nowMs() - startedAtMs));
  }

  /** Ends the read and releases its resources. Returns false if the read has already ended. */
  #finish(): boolean {
    if (this.#state === 'done') return false;
    this.#state = 'done';
    this.#cancel();
    this.#session.retries.cancel(this);
    this.#session.unlisten(this);
    this.#session.release();
    return true;
  }
}

function readError(broker: number, info: PartitionInfo, code: ErrorCode, offset?: number): TidemarkError {
  const { topic, partition, isr, leader } = info;
  const what = `Broker ${broker} could not read partition ${partition} of '${topic}'`;
  // Suggest another in-sync replica, but only if there is a leader. Otherwise the ISR lists brokers that are down.
  const other = isr.find((id) => id !== broker && leader !== -1);
  const elsewhere =
    other === undefined ? '' : ` Read from another replica, for example with broker: ${other}.`;
  if (code === 'KAFKA_STORAGE_ERROR')
    return new TidemarkError(code, `${what}. ${diskFailedMessage(broker)}${elsewhere}`);
  if (code === 'TOPIC_AUTHORIZATION_FAILED')
    return new TidemarkError(code, notAuthorizedMessage('read', topic));
  if (code !== 'CORRUPT_MESSAGE') return new TidemarkError(code, `${what}: ${code}.`);
  const at = offset === undefined ? '' : ` at offset ${offset}`;
  const hint = 'Its repair is postponed, and the problems of the cluster say why.';
  return new TidemarkError(code, `${what}: its log is corrupt${at}. ${hint}${elsewhere}`);
}
