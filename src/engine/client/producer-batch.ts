import type { ErrorCode, TidemarkError } from '../common/errors.ts';
import type { PartitionInfo, RecordMetadata } from '../common/types.ts';
import { sequenceAfter } from '../core/replication/producer-states.ts';
import { BATCH_HEADER_BYTES, BatchAttribute, CODECS } from '../log/batch/record-batch.ts';
import type { BatchWriter } from '../log/batch/record-batch-writer.ts';
import type { NewProducer } from '../shared/client-messages.ts';
import { NotWrittenError, REJECTIONS, SEQUENCE_ERRORS } from './delivery-errors.ts';
import type { BatchLink, OutboundBatch } from './link.ts';
import type { SendSettings } from './producer-options.ts';

/** Errors with which a broker says that it does not lead the partition, or does not know it. */
const WRONG_BROKER_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'NOT_LEADER_OR_FOLLOWER',
  'UNKNOWN_TOPIC_ID',
  'UNKNOWN_TOPIC_OR_PARTITION',
]);

/** Settles the promise of one record, with its position or with a rejected promise. */
export type Resolve = (place: RecordMetadata | Promise<never>) => void;

/** A range of a call's records that was written: `count` records from index `first`, starting at `offset`. */
interface Written {
  readonly first: number;
  readonly count: number;
  readonly partition: number;
  readonly offset: number;
  readonly step: number;
}

/** The promise of a sendBatch() call, whose records may span several batches. */
export class BatchCall {
  readonly #records: number;
  readonly #resolve: (places: RecordMetadata[] | Promise<never>) => void;
  readonly #written: Written[] = [];
  /** The number of unacknowledged records; negative once the call has failed. */
  #remaining: number;
  /** The number of failed records that were definitely not written. */
  #notWritten = 0;

  constructor(records: number, resolve: (places: RecordMetadata[] | Promise<never>) => void) {
    this.#records = records;
    this.#remaining = records;
    this.#resolve = resolve;
  }

  place(first: number, count: number, partition: number, offset: number, step: number): void {
    if (this.#remaining < 0) return;
    this.#written.push({ first, count, partition, offset, step });
    this.#remaining -= count;
    if (this.#remaining === 0) this.#resolve(this.#places());
  }

  /** Called when `count` of the records have failed. The call rejects with the first error. */
  fail(error: TidemarkError, count: number): void {
    if (error instanceof NotWrittenError) this.#notWritten += count;
    if (this.#remaining < 0) return;
    this.#remaining = -1;
    // Build the error in a microtask. It says how many records may have been written, and other batches of this call
    // may be about to fail too.
    const rejected = Promise.resolve().then(() => {
      throw error instanceof NotWrittenError ? error.forCall(this.#records, this.#notWritten) : error;
    });
    this.#resolve(rejected);
  }

  /**
   * Builds the result of each record, once all batches are acknowledged. Results that were built earlier would live
   * long enough for V8 to promote them to the old generation, where they are costly to collect.
   */
  #places(): RecordMetadata[] {
    const places: RecordMetadata[] = new Array(this.#records);
    for (const { first, count, partition, offset, step } of this.#written) {
      for (let n = 0; n < count; n++) places[first + n] = { partition, offset: offset + n * step };
    }
    return places;
  }
}

/** Consecutive records of one call in a batch. */
interface RecordRun {
  readonly call: BatchCall;
  readonly first: number;
  readonly count: number;
}

/** The partition's sender, which decides whether a failed batch is retried. */
export interface BatchOwner {
  readonly settings: Pick<SendSettings, 'acks' | 'codec' | 'requestTimeoutMs' | 'transactionalId'>;
  settled(batch: ProducerBatch): void;
  failed(batch: ProducerBatch, error: TidemarkError): void;
  /** Called when the batch is acknowledged or has failed permanently. Its writer can be reused. */
  closed(batch: ProducerBatch, writer: BatchWriter): void;
}

/**
 * A producer's batch, from its first record to its acknowledgement. It keeps its bytes for retries, and one
 * promise for each record or run of records.
 */
export class ProducerBatch implements OutboundBatch {
  /** Whether the batch waits for capacity in the producer's buffer. Only SendBuffer changes this. */
  isWaiting = true;
  /** When the delivery times out: `deliveryTimeoutMs` after the buffer admitted the batch. */
  deadlineMs = Number.POSITIVE_INFINITY;
  /** The batch's position among the batches of its partition. */
  order = -1;
  /** Callbacks of flush(), called when the batch is acknowledged or has failed permanently. */
  onClosed: (() => void)[] | undefined;
  readonly #owner: BatchOwner;
  #writer: BatchWriter | undefined;
  #records = 0;
  #recordBytes = 0;
  /** The promises to settle, in record order: a function for each send(), and a RecordRun for a sendBatch(). */
  readonly #promises: (Resolve | RecordRun)[] = [];
  /** The partition metadata and the link of the last attempt. */
  #sentTo: PartitionInfo | undefined;
  #link: BatchLink | undefined;
  #hasSequence = false;
  #mayBeWritten = false;
  /** `mayBeWritten` as it was before the last attempt. */
  #couldBeWrittenBefore = false;
  #mayArriveLate = false;
  #sequenceError: ErrorCode | undefined;
  #lastError: ErrorCode | undefined;

  constructor(owner: BatchOwner, writer: BatchWriter) {
    this.#owner = owner;
    this.#writer = writer;
  }

  get writer(): BatchWriter {
    if (this.#writer === undefined) throw new Error('a closed batch has no bytes');
    return this.#writer;
  }

  /** The number of records, once the batch is sealed. */
  get records(): number {
    return this.#records;
  }

  /** The bytes that the sealed batch takes in the producer's buffer: its records, before compression. */
  get recordBytes(): number {
    return this.#recordBytes;
  }

  get acks(): number {
    return this.#owner.settings.acks;
  }

  get timeoutMs(): number {
    return this.#owner.settings.requestTimeoutMs;
  }

  get transactionalId(): string | null {
    return this.#owner.settings.transactionalId;
  }

  get partitionId(): number {
    return (this.#sentTo as PartitionInfo).id;
  }

  get epoch(): number {
    return (this.#sentTo as PartitionInfo).epoch;
  }

  get bytes(): Uint8Array {
    return this.writer.bytesView();
  }

  get sentTo(): PartitionInfo | undefined {
    return this.#sentTo;
  }

  get link(): BatchLink | undefined {
    return this.#link;
  }

  get hasSequence(): boolean {
    return this.#hasSequence;
  }

  /** Whether a log may contain the batch, as far as this client knows. */
  get mayBeWritten(): boolean {
    return this.#mayBeWritten;
  }

  /** Whether an attempt that got no response may still be on its way, although no log had the batch after it. */
  get mayArriveLate(): boolean {
    return this.#mayArriveLate;
  }

  /** The sequence error of the last attempt, if any. */
  get sequenceError(): ErrorCode | undefined {
    return this.#sequenceError;
  }

  await(resolve: Resolve): void {
    this.#promises.push(resolve);
  }

  awaitRun(call: BatchCall, first: number, count: number): void {
    this.#promises.push({ call, first, count });
  }

  /** Compresses the records and writes the header. No records can be added afterwards. */
  seal(): void {
    const { writer } = this;
    this.#records = writer.count;
    this.#recordBytes = writer.bytes - BATCH_HEADER_BYTES;
    const { codec } = this.#owner.settings;
    if (codec !== CODECS.none) writer.compress(codec);
    writer.finish();
  }

  /** Writes the producer id, epoch and sequence number into the header. Returns the next batch's sequence number. */
  assignSequence({ producerId, producerEpoch }: NewProducer, baseSequence: number): number {
    this.writer.setProducer(producerId, producerEpoch, baseSequence);
    if (this.transactionalId !== null) this.writer.setAttributes(BatchAttribute.TRANSACTIONAL);
    this.writer.finish();
    this.#hasSequence = true;
    return sequenceAfter(baseSequence, this.#records);
  }

  /**
   * Lets the batch get new sequence numbers. Call this only if it is certain that no log contains the batch.
   */
  clearSequence(): void {
    this.#hasSequence = false;
    this.#mayArriveLate ||= this.#mayBeWritten;
    this.#mayBeWritten = false;
  }

  startAttempt(info: PartitionInfo, link: BatchLink): void {
    this.#sentTo = info;
    this.#link = link;
    this.#couldBeWrittenBefore = this.#mayBeWritten;
    this.#sequenceError = undefined;
  }

  sent(): void {
    this.#mayBeWritten = true;
  }

  /**
   * Updates `mayBeWritten` after a failed attempt. A sequence error normally proves that no attempt wrote the batch.
   * The exception is UNKNOWN_PRODUCER_ID from a partition that once knew the producer (`wasAcknowledged`): an earlier
   * attempt may have written the batch before the producer's state expired.
   */
  recordError(code: ErrorCode, wasAcknowledged: boolean): void {
    this.#lastError = code;
    if (SEQUENCE_ERRORS.has(code)) {
      this.#sequenceError = code;
      this.#mayArriveLate ||= this.#couldBeWrittenBefore;
      this.#mayBeWritten = code === 'UNKNOWN_PRODUCER_ID' && wasAcknowledged && this.#couldBeWrittenBefore;
    } else if (REJECTIONS.has(code)) {
      this.#mayBeWritten = this.#couldBeWrittenBefore;
    }
  }

  /**
   * Called when the topic was deleted and created again. If the last attempt did not find the partition, the batch
   * counts as not written.
   */
  topicRecreated(): void {
    if (this.#lastError !== undefined && WRONG_BROKER_ERRORS.has(this.#lastError)) this.#mayBeWritten = false;
  }

  /** Resolves the promises of the batch's records. With acks 0 the offset is unknown, and every record gets -1. */
  settle(baseOffset: number): void {
    const { partition } = this.#sentTo as PartitionInfo;
    const step = baseOffset < 0 ? 0 : 1;
    let offset = baseOffset;
    for (const promise of this.#promises) {
      if (typeof promise === 'function') {
        promise({ partition, offset });
        offset += step;
      } else {
        promise.call.place(promise.first, promise.count, partition, offset, step);
        offset += step * promise.count;
      }
    }
    this.#owner.settled(this);
    this.#close();
  }

  /** Fails this attempt. The owner may retry the batch. */
  fail(error: TidemarkError): void {
    this.#owner.failed(this, error);
  }

  /** Fails the batch permanently, rejecting the promises of its records. */
  reject(error: TidemarkError): void {
    for (const promise of this.#promises) {
      if (typeof promise === 'function') promise(Promise.reject(error));
      else promise.call.fail(error, promise.count);
    }
    this.#close();
  }

  #close(): void {
    const writer = this.writer;
    this.#writer = undefined;
    this.#promises.length = 0;
    const listeners = this.onClosed;
    this.onClosed = undefined;
    this.#owner.closed(this, writer);
    for (const listener of listeners ?? []) listener();
  }
}
