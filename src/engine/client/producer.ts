import { argumentError, requireInteger, TidemarkError } from '../common/errors.ts';
import { DEFAULT_MAX_BLOCK_MS, MAX_WAITING_RECORDS } from '../common/limits.ts';
import type { RecordInput, RecordPlace } from '../common/types.ts';
import type { Clock } from '../platform/ports.ts';
import { Backlog } from './backlog.ts';
import { deletedTopic } from './common-errors.ts';
import { closeInTime, inTime } from './host-watch.ts';
import { BatchCall, type Resolve } from './producer-batch.ts';
import { type ProducerOptions, settingsOf, transactionSettings } from './producer-options.ts';
import { ANY_TOPIC, checkRecord, snapshotOf, throwInvalidCall } from './record-check.ts';
import { SendBuffer, type TransactionContext } from './send-buffer.ts';
import { encodeValue, requireSerializer, type ValueEncoder } from './serializers.ts';
import type { Session, SessionListener } from './session.ts';
import { TopicSender } from './topic-sender.ts';

let capturedResolve: Resolve;
/**
 * One executor shared by all record promises: a closure per record would cost more than the rest of a send.
 */
const capture = (resolve: (place: RecordPlace) => void): void => {
  capturedResolve = resolve as Resolve;
};

/**
 * Accumulates records into a batch per partition, and sends each batch to the partition's leader. The public
 * Producer adds transactions.
 */
export class BaseProducer<V = Uint8Array | string> {
  /** @internal */
  readonly session: Session;
  readonly #encoder: ValueEncoder<V> | undefined;
  readonly #buffer: SendBuffer;
  readonly #waiting: WaitingSends;
  readonly #topics = new Map<string, TopicSender>();
  readonly #lookups = new Set<string>();
  readonly #listener: SessionListener;
  readonly #onClosed: (() => void) | undefined;
  #closing: Promise<void> | undefined;

  /**
   * `transaction` is set if the producer writes the records of transactions.
   *
   * @internal
   */
  constructor(
    session: Session,
    options: ProducerOptions<V>,
    onClosed?: () => void,
    transaction?: TransactionContext,
  ) {
    const given = settingsOf(options, session.deliveryTimeoutMs);
    const settings =
      transaction === undefined ? given : transactionSettings(given, transaction.id, transaction.timeoutMs);
    const { maxBlockMs = DEFAULT_MAX_BLOCK_MS } = options;
    requireInteger('maxBlockMs', maxBlockMs, 0);
    requireSerializer(options.value, 'encode');
    this.#encoder = options.value;
    this.session = session;
    this.#onClosed = onClosed;
    this.#waiting = new WaitingSends(session.clock, settings.bufferBytes, maxBlockMs);
    this.#buffer = new SendBuffer(session, settings, () => this.#waiting.resume(), transaction);
    this.#listener = {
      tick: () => this.#expire(),
      topicsChanged: () => this.#topicsChanged(),
      ended: (error) => this.#end(error),
    };
    session.listen(this.#listener);
    // Requested early, so that the first send does not wait for it.
    if (settings.isIdempotent && transaction === undefined) this.#buffer.identity.request();
  }

  /** The size of the records that are not yet acknowledged. */
  get bufferedBytes(): number {
    return this.#buffer.bytes;
  }

  /** Writes one record. Resolves to its partition and offset once it is acknowledged according to `acks`. */
  send(topic: string, record: RecordInput<V>): Promise<RecordPlace>;
  send(topic: string, record: RecordInput<V>, extraArgument?: unknown): Promise<RecordPlace> {
    return this.#send(topic, record, this.#encoder, extraArgument);
  }

  /**
   * Writes a record whose value is already serialized.
   *
   * @internal
   */
  sendEncoded(topic: string, record: RecordInput): Promise<RecordPlace> {
    return this.#send(topic, record, undefined);
  }

  #send<T>(
    topic: string,
    input: RecordInput<T>,
    encoder: ValueEncoder<T> | undefined,
    extraArgument?: unknown,
  ): Promise<RecordPlace> {
    const sender = this.#senderFor(topic);
    let record = input as RecordInput;
    try {
      this.requireOpen();
      if (typeof topic !== 'string' || extraArgument !== undefined)
        throwInvalidCall('send', topic, extraArgument);
      if (encoder !== undefined) record = encodeValue(encoder, topic, input);
      checkRecord(record, sender ?? ANY_TOPIC);
      if (sender === undefined || this.#mustWait()) return this.#sendLater(topic, record);
    } catch (error) {
      return Promise.reject(error);
    }
    const promise = new Promise<RecordPlace>(capture);
    sender.append(record, capturedResolve);
    return promise;
  }

  /**
   * Writes many records with one promise, which resolves to their partitions and offsets in the same order.
   * If any record is invalid, nothing is written. If a broker rejects a batch, the call rejects, although
   * some of its records may have been written.
   */
  sendBatch(topic: string, records: readonly RecordInput<V>[]): Promise<RecordPlace[]>;
  sendBatch(
    topic: string,
    inputs: readonly RecordInput<V>[],
    extraArgument?: unknown,
  ): Promise<RecordPlace[]> {
    const sender = this.#senderFor(topic);
    let records = inputs as readonly RecordInput[];
    try {
      this.requireOpen();
      if (typeof topic !== 'string' || extraArgument !== undefined)
        throwInvalidCall('sendBatch', topic, extraArgument);
      if (!Array.isArray(inputs)) throw argumentError('sendBatch takes an array of records', inputs);
      const encoder = this.#encoder;
      if (encoder !== undefined) records = inputs.map((input, n) => encodeValue(encoder, topic, input, n));
      for (const record of records) checkRecord(record, sender ?? ANY_TOPIC);
      if (records.length === 0) return Promise.resolve([]);
      if (sender === undefined || this.#mustWait()) return this.#sendBatchLater(topic, records);
    } catch (error) {
      return Promise.reject(error);
    }
    return new Promise((resolve) => {
      const call = new BatchCall(records.length, resolve);
      const next = sender.appendRun(records, 0, call);
      if (next < records.length) this.#waitWithRun(topic, records.slice(next), next, call);
    });
  }

  /** Resolves when all earlier sends have been acknowledged or have failed. */
  async flush(): Promise<void> {
    if (!this.#waiting.isEmpty) await this.#waiting.drained();
    for (const { partitions } of this.#topics.values()) for (const partition of partitions) partition.seal();
    await this.#buffer.drained();
  }

  /** Flushes, and rejects further sends. Repeated calls return the same promise. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Fails all unacknowledged records.
   *
   * @internal
   */
  abandon(error: TidemarkError): void {
    this.#closing ??= Promise.resolve();
    this.session.unlisten(this.#listener);
    this.#waiting.failAll(error);
    this.#end(error);
  }

  /**
   * Waits for the work that close() lets finish.
   *
   * @internal
   */
  protected drain(): Promise<void> {
    return this.flush();
  }

  async #close(): Promise<void> {
    const error = await closeInTime(this.session, this.drain());
    if (error !== undefined) {
      this.abandon(error);
      this.#buffer.expire(Number.POSITIVE_INFINITY, error);
    }
    this.session.unlisten(this.#listener);
    this.#topics.clear();
    this.#onClosed?.();
  }

  #mustWait(): boolean {
    return !this.#waiting.isEmpty || !this.#buffer.hasCapacity;
  }

  /**
   * Queues a send until its topic is known and the buffer has space. Copies the record, whose memory the
   * caller may reuse.
   */
  #sendLater(topic: string, record: RecordInput): Promise<RecordPlace> {
    this.#waiting.requireCapacity(1);
    const copy = snapshotOf(record);
    return new Promise((resolve, reject) => {
      const resume = (): boolean => {
        const sender = this.#senderFor(topic);
        if (sender === undefined || !this.#buffer.hasCapacity) return false;
        checkRecord(copy, sender);
        sender.append(copy, resolve as Resolve);
        return true;
      };
      this.#wait({ topic, records: 1, resume, fail: reject });
    });
  }

  #sendBatchLater(topic: string, records: readonly RecordInput[]): Promise<RecordPlace[]> {
    this.#waiting.requireCapacity(records.length);
    return new Promise((resolve) => {
      const call = new BatchCall(records.length, resolve);
      this.#waitWithRun(topic, records.slice(), 0, call);
    });
  }

  /** `records` are the rest of a call whose first `written` records are already in batches. */
  #waitWithRun(topic: string, records: readonly RecordInput[], written: number, call: BatchCall): void {
    const copies = records.map(snapshotOf);
    let isChecked = false;
    let next = 0;
    const resume = (): boolean => {
      const sender = this.#senderFor(topic);
      if (sender === undefined) return false;
      if (!isChecked) for (const record of copies) checkRecord(record, sender);
      isChecked = true;
      next = sender.appendRun(copies, next, call, written);
      return next === copies.length;
    };
    const fail = (error: TidemarkError): void =>
      call.fail(written + next === 0 ? error : partlyWritten(error, written + next));
    this.#wait({ topic, records: copies.length, resume, fail });
  }

  #wait(send: WaitingSend): void {
    this.#waiting.add(send);
    this.session.tickSoon();
    if (this.#senderFor(send.topic) === undefined) this.#lookUp(send.topic);
  }

  /** Undefined if this thread does not know the topic yet. */
  #senderFor(name: string): TopicSender | undefined {
    const known = this.#topics.get(name);
    if (known !== undefined) return known;
    const topic = this.session.metadata.known(name);
    if (topic === undefined) return undefined;
    const sender = new TopicSender(this.#buffer, topic);
    this.#topics.set(name, sender);
    return sender;
  }

  /** Requests a topic's metadata, once for all sends that wait for it. */
  #lookUp(topic: string): void {
    if (this.#lookups.has(topic)) return;
    this.#lookups.add(topic);
    inTime(this.session, this.session.topic(topic, true), this.#buffer.settings.deliveryTimeoutMs).then(
      () => {
        this.#lookups.delete(topic);
        this.#waiting.resume();
      },
      (error) => {
        this.#lookups.delete(topic);
        this.#waiting.failTopic(topic, error);
      },
    );
  }

  #topicsChanged(): void {
    for (const [name, sender] of this.#topics) {
      const topic = this.session.metadata.known(name);
      if (topic !== undefined && sender.update(topic)) continue;
      this.#topics.delete(name);
      sender.end(deletedTopic(name));
    }
  }

  /** Called when the session has closed. */
  #end(error: TidemarkError): void {
    for (const sender of this.#topics.values()) sender.end(error);
    this.#buffer.end(error);
  }

  #expire(): void {
    // Calls that have timed out must fail before expired batches free buffer space for them.
    this.#waiting.expire();
    this.#buffer.expire(this.session.clock.nowMs());
    if (!this.#waiting.isEmpty) this.session.tickSoon();
  }

  /** @internal */
  protected requireOpen(): void {
    this.session.requireOpen();
    if (this.#closing !== undefined) {
      throw new TidemarkError('CLOSED', 'The producer is closed. Create another one.');
    }
  }
}

function partlyWritten({ code, message, cause }: TidemarkError, written: number): TidemarkError {
  const warning = `The first ${written} records of the call may have been written; sending them again may duplicate them.`;
  return new TidemarkError(code, `${message} ${warning}`, { cause });
}

/** A call that waits for buffer space or for its topic's metadata. */
interface WaitingSend {
  readonly topic: string;
  readonly records: number;
  /** Returns false if the call has to wait longer. Throws if it can no longer succeed. */
  resume(): boolean;
  fail(error: TidemarkError): void;
}

/** The FIFO queue of a producer's calls that cannot append their records yet. */
class WaitingSends {
  readonly #clock: Clock;
  readonly #bufferBytes: number;
  readonly #maxBlockMs: number;
  readonly #queue = new Backlog<{ readonly send: WaitingSend; readonly sinceMs: number }>();
  #records = 0;
  #isResuming = false;

  constructor(clock: Clock, bufferBytes: number, maxBlockMs: number) {
    this.#clock = clock;
    this.#bufferBytes = bufferBytes;
    this.#maxBlockMs = maxBlockMs;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** Throws if too many records are waiting. The calls hold copies of them, so their number must be bounded. */
  requireCapacity(records: number): void {
    if (this.#records === 0 || this.#records + records <= MAX_WAITING_RECORDS) return;
    throw new TidemarkError(
      'BUFFER_EXHAUSTED',
      `The producer has ${this.#records} records waiting for topic metadata or for space in its buffer of ${this.#bufferBytes} bytes. Await earlier sends before sending more.`,
    );
  }

  add(send: WaitingSend, sinceMs = this.#clock.nowMs()): void {
    this.#queue.push({ send, sinceMs });
    this.#records += send.records;
  }

  /** Resolves when all calls that are waiting now have been appended or have failed. */
  drained(): Promise<void> {
    return new Promise((resolve) => {
      const resume = (): boolean => {
        resolve();
        return true;
      };
      this.add({ topic: '', records: 0, resume, fail: () => resolve() }, Number.POSITIVE_INFINITY);
    });
  }

  resume(): void {
    // With acks 0 a batch settles synchronously, inside the call that is being resumed.
    if (this.#isResuming) return;
    this.#isResuming = true;
    for (let next = this.#queue.first; next !== undefined; next = this.#queue.first) {
      try {
        if (!next.send.resume()) break;
        this.#shift();
      } catch (error) {
        this.#failFirst(error as TidemarkError);
      }
    }
    this.#isResuming = false;
  }

  /** Fails the calls for a topic that does not exist or could not be looked up. */
  failTopic(topic: string, error: TidemarkError): void {
    for (const { send } of this.#queue.removeWhere(({ send }) => send.topic === topic && send.records > 0)) {
      this.#records -= send.records;
      send.fail(error);
    }
    this.resume();
  }

  failAll(error: TidemarkError): void {
    while (!this.isEmpty) this.#failFirst(error);
  }

  expire(): void {
    const latestMs = this.#clock.nowMs() - this.#maxBlockMs;
    while (this.#queue.first !== undefined && this.#queue.first.sinceMs < latestMs) {
      const message = `The producer's buffer of ${this.#bufferBytes} bytes was full for ${this.#maxBlockMs} ms. Await earlier sends before sending more, or increase bufferBytes.`;
      this.#failFirst(new TidemarkError('BUFFER_EXHAUSTED', message));
    }
    this.resume();
  }

  #shift(): WaitingSend {
    const { send } = this.#queue.shift();
    this.#records -= send.records;
    return send;
  }

  #failFirst(error: TidemarkError): void {
    this.#shift().fail(error);
  }
}
