import { argumentError, CLOSE_ORDER_HINT, TidemarkError } from '../common/errors.ts';
import type { InFlight } from '../common/in-flight.ts';
import { MAX_WAITING_BYTES, MAX_WAITING_RECORDS } from '../common/limits.ts';
import type { RecordInput, RecordMetadata } from '../common/types.ts';
import { afterMicrotasks } from '../platform/clock.ts';
import { deletedTopic } from './common-errors.ts';
import { closeInTime } from './host-watch.ts';
import { BatchCall, type Resolve } from './producer-batch.ts';
import { type ProducerOptions, settingsOf, transactionSettings } from './producer-options.ts';
import { checkRecord, throwInvalidCall } from './record-check.ts';
import { bufferExhausted, SendBuffer, type TransactionContext } from './send-buffer.ts';
import { encodeValue, requireSerializer, type ValueEncoder } from './serializers.ts';
import type { Session, SessionListener } from './session.ts';
import { TopicLookups } from './topic-lookups.ts';
import { TopicSender } from './topic-sender.ts';

let capturedResolve: Resolve;
/**
 * One executor shared by all record promises: a closure per record would cost more than the rest of a send.
 */
const capture = (resolve: (place: RecordMetadata) => void): void => {
  capturedResolve = resolve as Resolve;
};

/**
 * The cluster or client that created a producer, and that flushes the producer when it closes. It references only the
 * producers that have work (`busy`), so that an idle producer can be garbage collected.
 *
 * @internal
 */
export interface ProducerOwner {
  readonly busy: InFlight<Pick<BaseProducer, 'close'>>;
  isClosed: boolean;
}

/**
 * Accumulates records into a batch per partition, and sends each batch to the partition's leader. The public
 * Producer adds transactions.
 */
export class BaseProducer<V = Uint8Array | string> {
  /** @internal */
  readonly session: Session;
  readonly #encoder: ValueEncoder<V> | undefined;
  readonly #buffer: SendBuffer;
  readonly #topics = new Map<string, TopicSender>();
  readonly #lookups: TopicLookups;
  readonly #listener: SessionListener;
  readonly #owner: ProducerOwner | undefined;
  /**
   * Whether running handlers may still use the producer after close(). False with a transactionalId, because a late
   * transaction could fence a new producer that has started with the same id.
   */
  readonly #mayOutliveClose: boolean;
  /** Whether the producer has work. Only then do its owner and its session keep a reference to it. */
  #isBusy = false;
  #topicsVersion = 0;
  /** A 'closing' producer accepts sends only while a close() in its cluster or client waits for running handlers. */
  #state: 'open' | 'closing' | 'closed' = 'open';
  #closing: Promise<void> | undefined;
  /**
   * The cached BUFFER_EXHAUSTED rejection. It is renewed once per session tick, because errors are costly to create.
   */
  #exhausted: PromiseLike<never> | undefined;

  /**
   * `transactional` is set if the producer writes the records of transactions: see writeIn().
   *
   * @internal
   */
  constructor(
    session: Session,
    options: ProducerOptions<V>,
    owner?: ProducerOwner,
    transactional?: { readonly id: string; readonly timeoutMs: number },
  ) {
    const given = settingsOf(options, session.deliveryTimeoutMs);
    const settings =
      transactional === undefined
        ? given
        : transactionSettings(given, transactional.id, transactional.timeoutMs);
    requireSerializer(options.value, 'encode');
    this.#encoder = options.value;
    this.session = session;
    this.#owner = owner;
    this.#mayOutliveClose = options.transactionalId === undefined;
    this.#buffer = new SendBuffer(session, settings, () => this.workChanged());
    this.#lookups = new TopicLookups(session, settings, () => this.workChanged());
    this.#listener = {
      tick: () => this.#expire(),
      topicsChanged: () => this.#topicsChanged(),
      ended: (error) => this.#end(error),
    };
    // Request the producer id now, so that the first send does not have to wait for it.
    if (settings.isIdempotent && transactional === undefined) this.#buffer.identity.request();
  }

  /** The size of the unacknowledged records in the buffer. Records that still wait for buffer space do not count. */
  get bufferedBytes(): number {
    return this.#buffer.bytes;
  }

  /** Writes one record. Resolves to its partition and offset once it is acknowledged according to `acks`. */
  send(topic: string, record: RecordInput<V>): Promise<RecordMetadata>;
  send(topic: string, record: RecordInput<V>, extraArgument?: unknown): Promise<RecordMetadata> {
    return this.#send(topic, record, this.#encoder, extraArgument);
  }

  /**
   * Writes a record whose value is already serialized.
   *
   * @internal
   */
  sendEncoded(topic: string, record: RecordInput): Promise<RecordMetadata> {
    return this.#send(topic, record, undefined);
  }

  #send<T>(
    topic: string,
    input: RecordInput<T>,
    encoder: ValueEncoder<T> | undefined,
    extraArgument?: unknown,
  ): Promise<RecordMetadata> {
    const sender = this.#senderFor(topic);
    let record = input as RecordInput;
    try {
      this.requireOpen();
      if (typeof topic !== 'string' || extraArgument !== undefined)
        throwInvalidCall('send', topic, extraArgument);
      if (this.#mustWait(sender) && !this.#beginCall(sender, 1)) return this.#rejectWait();
      if (encoder !== undefined) record = encodeValue(encoder, topic, input);
      if (sender === undefined) return this.#afterLookup(topic, [record], appendOne);
      checkRecord(record, sender);
    } catch (error) {
      return Promise.reject(error);
    }
    const promise = new Promise<RecordMetadata>(capture);
    sender.append(record, capturedResolve);
    if (!this.#isBusy) this.workChanged();
    return promise;
  }

  /**
   * Writes many records with one promise, which resolves to their partitions and offsets in the same order.
   * If any record is invalid, nothing is written. If a broker rejects a batch, the call rejects, although
   * some of its records may have been written.
   */
  sendBatch(topic: string, records: readonly RecordInput<V>[]): Promise<RecordMetadata[]>;
  sendBatch(
    topic: string,
    inputs: readonly RecordInput<V>[],
    extraArgument?: unknown,
  ): Promise<RecordMetadata[]> {
    const sender = this.#senderFor(topic);
    let records = inputs as readonly RecordInput[];
    try {
      this.requireOpen();
      if (typeof topic !== 'string' || extraArgument !== undefined)
        throwInvalidCall('sendBatch', topic, extraArgument);
      if (!Array.isArray(inputs)) throw argumentError('sendBatch takes an array of records', inputs);
      if (inputs.length === 0) return Promise.resolve([]);
      if (!this.#beginCall(sender, inputs.length)) return this.#rejectWait();
      const encoder = this.#encoder;
      if (encoder !== undefined) records = inputs.map((input, n) => encodeValue(encoder, topic, input, n));
      if (sender === undefined) return this.#afterLookup(topic, records, appendAll);
      for (const record of records) checkRecord(record, sender);
    } catch (error) {
      return Promise.reject(error);
    }
    const promise = new Promise<RecordMetadata[]>((resolve) => appendAll(sender, records, resolve));
    this.workChanged();
    return promise;
  }

  /** Resolves when all earlier sends have been acknowledged or have failed. */
  async flush(): Promise<void> {
    if (this.#lookups.records > 0) await this.#lookups.drained();
    for (const { partitions } of this.#topics.values()) for (const partition of partitions) partition.seal();
    await this.#buffer.drained();
  }

  /**
   * Flushes the producer, and rejects further sends.
   *
   * If workers or consumers of the same cluster or client are closing too, the producer stays usable until their
   * handlers have finished. That does not apply to a producer with a transactionalId.
   */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Makes all further records part of this transaction. The records of the previous transaction must have been
   * acknowledged.
   *
   * @internal
   */
  writeIn(transaction: TransactionContext): void {
    this.#buffer.writeIn(transaction);
  }

  /**
   * Closes the producer, and fails its unsent records. Batches that are in flight may still be acknowledged.
   *
   * @internal
   */
  abandon(error: TidemarkError): void {
    this.#state = 'closed';
    this.#closing ??= Promise.resolve();
    this.#lookups.failAll(error);
    this.#end(error);
  }

  /** @internal */
  protected get hasWork(): boolean {
    return !this.#buffer.isEmpty || this.#lookups.records > 0;
  }

  /**
   * Registers a busy producer with its session and its owner, or unregisters an idle producer. Call this whenever
   * `hasWork` may have changed.
   *
   * @internal
   */
  protected workChanged(): void {
    if (this.hasWork === this.#isBusy) return;
    this.#isBusy = !this.#isBusy;
    if (this.#isBusy) {
      this.session.listen(this.#listener);
      this.#owner?.busy.add(this);
    } else {
      this.session.unlisten(this.#listener);
      this.#owner?.busy.delete(this);
    }
  }

  /**
   * Waits for the work that must finish before the producer closes.
   *
   * @internal
   */
  protected drain(_staysUsable: boolean): Promise<void> {
    return this.flush();
  }

  async #close(): Promise<void> {
    if (!this.#mayOutliveClose) return this.#drainInTime(false);
    this.#state = 'closing';
    // Wait a moment, in case the caller is about to close a worker or consumer whose handlers still need this producer.
    await new Promise<void>(afterMicrotasks);
    await this.#drainInTime(this.session.draining.defer(() => (this.#closing = this.#drainInTime(false))));
  }

  async #drainInTime(staysUsable: boolean): Promise<void> {
    if (!staysUsable) this.#state = 'closed';
    const error = await closeInTime(this.session, this.drain(staysUsable));
    if (error !== undefined) {
      this.abandon(error);
      this.#buffer.expire(Number.POSITIVE_INFINITY, error);
    }
    if (!staysUsable) this.#topics.clear();
  }

  #mustWait(sender: TopicSender | undefined): boolean {
    return sender === undefined || this.#buffer.mustWait;
  }

  /**
   * Prepares for a send whose records may have to wait for buffer capacity or metadata. Returns false if too many
   * records are waiting already.
   */
  #beginCall(sender: TopicSender | undefined, records: number): boolean {
    const { waiting } = this.#buffer;
    // Before rejecting the call, seal the waiting batches that are still open. The buffer may have capacity for them,
    // but it admits only sealed batches.
    if (!this.#mayWait(records) && waiting.first === undefined) waiting.closeGroup();
    if (this.#mustWait(sender) && !this.#mayWait(records)) return false;
    waiting.beginCall(this.session.clock.nowMs());
    return true;
  }

  /**
   * Rejects a send because too many records are waiting. This must be much cheaper than sending, or an overloaded
   * application would spend all its time on rejections.
   */
  #rejectWait(): Promise<never> {
    this.#exhausted ??= rejecter(
      bufferExhausted(
        `The producer has reached its limit of ${MAX_WAITING_RECORDS} waiting records or ${MAX_WAITING_BYTES} waiting bytes`,
        this.#lookups.bytes > this.#buffer.waiting.bytes,
      ),
    );
    return Promise.resolve(this.#exhausted);
  }

  /**
   * Whether this many more records may wait. If nothing is waiting yet, a call may exceed the limits, because it would
   * otherwise never fit.
   */
  #mayWait(records: number): boolean {
    const { waiting } = this.#buffer;
    const before = waiting.records + this.#lookups.records;
    if (before === 0) return true;
    return before + records <= MAX_WAITING_RECORDS && waiting.bytes + this.#lookups.bytes < MAX_WAITING_BYTES;
  }

  /** Appends the records of a call once their topic is known. */
  #afterLookup<T>(topic: string, records: readonly RecordInput[], append: Append<T>): Promise<T> {
    return new Promise((resolve, fail) => {
      const resume = (copies: readonly RecordInput[], sinceMs: number): void => {
        const sender = this.#senderFor(topic);
        if (sender === undefined) throw deletedTopic(topic);
        for (const record of copies) checkRecord(record, sender);
        this.#buffer.waiting.beginCall(sinceMs);
        append(sender, copies, resolve);
      };
      this.#lookups.add(topic, records, resume, fail);
    });
  }

  /**
   * Returns the sender for a topic. Returns undefined if the topic's metadata must be looked up first, or if earlier
   * calls are still waiting for that lookup.
   */
  #senderFor(name: string): TopicSender | undefined {
    if (this.#topicsVersion !== this.session.topicsVersion) this.#topicsChanged();
    if (this.#lookups.records > 0 && this.#lookups.has(name)) return undefined;
    const { metadata } = this.session;
    // Only an idle producer needs this check, because the session keeps the metadata fresh for a busy producer.
    if (!this.#isBusy && metadata.isStale?.(name)) return undefined;
    const known = this.#topics.get(name);
    if (known !== undefined) return known;
    const topic = metadata.known(name);
    if (topic === undefined) return undefined;
    const sender = new TopicSender(this.#buffer, topic);
    this.#topics.set(name, sender);
    return sender;
  }

  #topicsChanged(): void {
    this.#topicsVersion = this.session.topicsVersion;
    for (const [name, sender] of this.#topics) {
      const topic = this.session.metadata.known(name);
      if (topic !== undefined && sender.update(topic)) continue;
      this.#topics.delete(name);
      // The next sender for this name starts at sequence 0, so it needs a new producer id. Over TCP, the old sender may
      // already have used the current id in a recreated topic of the same name.
      this.#buffer.identity.discard();
      sender.end(deletedTopic(name));
    }
  }

  /** Fails the unsent records, because the session has closed or the producer was abandoned. */
  #end(error: TidemarkError): void {
    for (const sender of this.#topics.values()) sender.end(error);
    this.#buffer.end(error);
  }

  #expire(): void {
    const nowMs = this.session.clock.nowMs();
    this.#exhausted = undefined;
    this.#lookups.expire(nowMs);
    // Calls that have timed out must fail before expired batches free buffer capacity for them.
    this.#buffer.expireWaiting(nowMs);
    this.#buffer.expire(nowMs, this.session.loginError?.());
  }

  /** @internal */
  protected requireOpen(): void {
    this.session.requireOpen();
    const isUsable = this.#state === 'open' || (this.#state === 'closing' && this.session.draining.isActive);
    if (!isUsable || this.#owner?.isClosed === true)
      throw new TidemarkError('CLOSED', `The producer is closed. Create another one. ${CLOSE_ORDER_HINT}`);
  }
}

/**
 * Returns a thenable that rejects with `error`. `Promise.resolve(thenable)` rejects only in a microtask, after the
 * caller has attached its handler. Promise.reject() takes five times as long, because Node.js tracks that promise as
 * unhandled until the handler is attached.
 */
function rejecter(error: TidemarkError): PromiseLike<never> {
  // biome-ignore lint/suspicious/noThenProperty: it is meant to be a thenable.
  return { then: (_resolve, reject) => reject?.(error) as PromiseLike<never> };
}

type Append<T> = (
  sender: TopicSender,
  records: readonly RecordInput[],
  resolve: (result: T | Promise<never>) => void,
) => void;

const appendOne: Append<RecordMetadata> = (sender, [record], resolve) => sender.append(record, resolve);

const appendAll: Append<RecordMetadata[]> = (sender, records, resolve) =>
  sender.appendAll(records, new BatchCall(records.length, resolve));
