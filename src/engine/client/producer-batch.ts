import type { ErrorCode, TidemarkError } from '../common/errors.ts';
import type { PartitionInfo, RecordPlace } from '../common/types.ts';
import { BatchAttribute, CODECS } from '../log/batch/record-batch.ts';
import type { BatchWriter } from '../log/batch/record-batch-writer.ts';
import type { NewProducer } from '../shared/client-messages.ts';
import { isRefusal, isSequenceError } from './delivery-errors.ts';
import type { BatchLink, OutboundBatch } from './link.ts';
import type { SendSettings } from './producer-options.ts';

/** Errors that prove that a broker has not written the batch, because the partition is elsewhere. */
const NOT_THERE: ReadonlySet<ErrorCode> = new Set([
  'NOT_LEADER_OR_FOLLOWER',
  'UNKNOWN_TOPIC_ID',
  'UNKNOWN_TOPIC_OR_PARTITION',
]);

/** Resolves the promise of one record: with its place, or with a rejected promise. */
export type Resolve = (place: RecordPlace | Promise<never>) => void;

/** Records of a call that were written: `count` of them from `first` on, at `offset` and after it. */
interface Written {
  readonly first: number;
  readonly count: number;
  readonly partition: number;
  readonly offset: number;
  readonly step: number;
}

/** The promise of a sendBatch, whose records may be spread over several batches. */
export class BatchCall {
  readonly #records: number;
  readonly #resolve: (places: RecordPlace[] | Promise<never>) => void;
  readonly #written: Written[] = [];
  /** Records that have no place yet; negative once the call has failed. */
  #left: number;

  constructor(records: number, resolve: (places: RecordPlace[] | Promise<never>) => void) {
    this.#records = records;
    this.#left = records;
    this.#resolve = resolve;
  }

  place(first: number, count: number, partition: number, offset: number, step: number): void {
    if (this.#left < 0) return;
    this.#written.push({ first, count, partition, offset, step });
    this.#left -= count;
    if (this.#left === 0) this.#resolve(this.#places());
  }

  /** Only the first failure counts: a second rejected promise would have no handler and end the process. */
  fail(error: TidemarkError): void {
    if (this.#left < 0) return;
    this.#left = -1;
    this.#resolve(Promise.reject(error));
  }

  /**
   * Builds all places at once at the end. If they had to wait for others, V8 would promote them to its old
   * generation.
   */
  #places(): RecordPlace[] {
    const places: RecordPlace[] = new Array(this.#records);
    for (const { first, count, partition, offset, step } of this.#written) {
      for (let n = 0; n < count; n++) places[first + n] = { partition, offset: offset + n * step };
    }
    return places;
  }
}

/** Consecutive records of one call in a batch. */
interface Run {
  readonly call: BatchCall;
  readonly first: number;
  readonly count: number;
}

/** The sender of a partition: it decides whether a batch that failed is sent again. */
export interface BatchOwner {
  readonly settings: Pick<SendSettings, 'acks' | 'codec' | 'requestTimeoutMs' | 'transactionalId'>;
  settled(batch: ProducerBatch): void;
  failed(batch: ProducerBatch, error: TidemarkError): void;
  /** The batch is acknowledged or given up: its writer is free for other records. */
  closed(batch: ProducerBatch, writer: BatchWriter): void;
}

/**
 * A batch of a producer, from its first record to its acknowledgement. It keeps its bytes until then, to be
 * sent again, and one promise for each record or run of records.
 */
export class ProducerBatch implements OutboundBatch {
  readonly deadlineMs: number;
  /** Its position in the order of its partition's batches. */
  order = -1;
  /** Callbacks of flush(), for when the batch is acknowledged or given up. */
  onClosed: (() => void)[] | undefined;
  readonly #owner: BatchOwner;
  #writer: BatchWriter | undefined;
  #size = 0;
  /** In the order of the records: a function stands for one record, a run for several. */
  readonly #waiting: (Resolve | Run)[] = [];
  /** The partition as it was when the batch was last sent, and the link it was sent on. */
  #sentTo: PartitionInfo | undefined;
  #link: BatchLink | undefined;
  #isNumbered = false;
  #mayBeWritten = false;
  /** `mayBeWritten` as it was before the last attempt. */
  #couldBeWrittenBefore = false;
  #sequenceFault: ErrorCode | undefined;
  #lastError: ErrorCode | undefined;

  constructor(owner: BatchOwner, writer: BatchWriter, deadlineMs: number) {
    this.#owner = owner;
    this.#writer = writer;
    this.deadlineMs = deadlineMs;
  }

  get writer(): BatchWriter {
    if (this.#writer === undefined) throw new Error('a closed batch has no bytes');
    return this.#writer;
  }

  /** Bytes that the sealed batch has taken of the producer's buffer, header included. */
  get size(): number {
    return this.#size;
  }

  get records(): number {
    return this.writer.count;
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

  /** Whether it has the sequence numbers of an idempotent producer. */
  get isNumbered(): boolean {
    return this.#isNumbered;
  }

  /** Whether a log may hold it, as far as this client knows. */
  get mayBeWritten(): boolean {
    return this.#mayBeWritten;
  }

  /** The error with which the partition refused its sequence numbers in the last attempt. */
  get sequenceFault(): ErrorCode | undefined {
    return this.#sequenceFault;
  }

  await(resolve: Resolve): void {
    this.#waiting.push(resolve);
  }

  awaitRun(call: BatchCall, first: number, count: number): void {
    this.#waiting.push({ call, first, count });
  }

  /** Compresses the records and writes the header: no more records follow. */
  seal(): void {
    const { writer } = this;
    this.#size = writer.bytes;
    const { codec } = this.#owner.settings;
    if (codec !== CODECS.none) writer.compress(codec);
    writer.finish();
  }

  number({ producerId, producerEpoch }: NewProducer, baseSequence: number): void {
    this.writer.setProducer(producerId, producerEpoch, baseSequence);
    if (this.transactionalId !== null) this.writer.setAttributes(BatchAttribute.TRANSACTIONAL);
    this.writer.finish();
    this.#isNumbered = true;
  }

  /**
   * Removes the sequence numbers, so that the batch may get others. Call this only if certainly no log holds
   * the batch.
   */
  unnumber(): void {
    this.#isNumbered = false;
    this.#mayBeWritten = false;
  }

  goesTo(info: PartitionInfo, link: BatchLink): void {
    this.#sentTo = info;
    this.#link = link;
    this.#couldBeWrittenBefore = this.#mayBeWritten;
    this.#sequenceFault = undefined;
  }

  /** The link has handed the bytes to the broker. */
  sent(): void {
    this.#mayBeWritten = true;
  }

  /**
   * Concludes from an error whether the batch may be written. `wasKnown`: the partition has acknowledged a
   * batch of this sequence. Then UNKNOWN_PRODUCER_ID proves nothing about earlier attempts: the partition may
   * have forgotten the producer since.
   */
  refused(code: ErrorCode, wasKnown: boolean): void {
    this.#lastError = code;
    if (isSequenceError(code)) {
      this.#sequenceFault = code;
      this.#mayBeWritten = code === 'UNKNOWN_PRODUCER_ID' && wasKnown && this.#couldBeWrittenBefore;
    } else if (isRefusal(code)) {
      this.#mayBeWritten = this.#couldBeWrittenBefore;
    }
  }

  /** The topic was created again. The old partition has refused only batches that it did not have. */
  replaced(): void {
    if (this.#lastError !== undefined && NOT_THERE.has(this.#lastError)) this.#mayBeWritten = false;
  }

  /** With acks 0 the offset is unknown: every record gets -1. */
  settle(baseOffset: number): void {
    const { partition } = this.#sentTo as PartitionInfo;
    const step = baseOffset < 0 ? 0 : 1;
    let offset = baseOffset;
    for (const waiting of this.#waiting) {
      if (typeof waiting === 'function') {
        waiting({ partition, offset });
        offset += step;
      } else {
        waiting.call.place(waiting.first, waiting.count, partition, offset, step);
        offset += step * waiting.count;
      }
    }
    this.#owner.settled(this);
    this.#close();
  }

  /** This attempt failed; the owner may send the batch again. */
  fail(error: TidemarkError): void {
    this.#owner.failed(this, error);
  }

  /** Rejects the promises of its records. */
  giveUp(error: TidemarkError): void {
    for (const waiting of this.#waiting) {
      if (typeof waiting === 'function') waiting(Promise.reject(error));
      else waiting.call.fail(error);
    }
    this.#close();
  }

  #close(): void {
    const writer = this.writer;
    this.#writer = undefined;
    this.#waiting.length = 0;
    const listeners = this.onClosed;
    this.onClosed = undefined;
    this.#owner.closed(this, writer);
    for (const listener of listeners ?? []) listener();
  }
}
