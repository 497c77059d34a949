import type { Session } from '../../engine/client/session.ts';
import { messageOfThrown, TidemarkError } from '../../engine/common/errors.ts';
import { requireOutsideNextBuild } from '../../engine/common/next-js.ts';
import type { ReadRecord } from '../../engine/common/types.ts';
import { pause } from '../../engine/platform/timers.ts';
import { Producer } from '../../transactions/client/producer.ts';
import type { Assignment } from './assignment.ts';
import type { CheckedConsumerOptions } from './consumer-options.ts';
import { ExactlyOnce, OUTPUT_OPTIONS, outputRecord, type RecordOutput } from './exactly-once.ts';
import { checkRunOptions, RecordProcessor, type RunOptions } from './failure-policy.ts';
import type { OffsetStore } from './offsets.ts';
import type { FetchedBatch, PartitionFetcher } from './partition-fetcher.ts';
import { RecordRunner } from './record-runner.ts';
import type { ConsumedBatch, ConsumedRecord, FailedAttempt } from './types.ts';

const IDLE_POLL_MS = 5;

/** The handler of run(). It receives `output` only with the exactlyOnce option. */
export type RunHandler<V> = (record: ConsumedRecord<V>, output: RecordOutput) => unknown;

/**
 * The state and the events of the consumer whose records are delivered.
 *
 * @internal
 */
export interface ConsumerView {
  readonly session: Session;
  readonly assignment: Assignment;
  readonly state: 'open' | 'closing' | 'closed';
  /** The fatal error that stopped the consumer. */
  readonly error: TidemarkError | undefined;
  /** Resolves once the consumer has left its group. Undefined while the consumer is open. */
  readonly closing: Promise<void> | undefined;
  /** Undefined without a group. */
  readonly offsets: OffsetStore | undefined;
  /** Reports a handler failure. Returns whether the event had a listener. */
  onAttemptFailed(attempt: FailedAttempt): boolean;
  warn(error: TidemarkError): void;
  warnThrottled(error: TidemarkError): void;
}

/**
 * Delivers a consumer's records to a loop or a handler. Only one of them can be active at a time.
 *
 * @internal
 */
export class RecordDelivery<V> {
  readonly #consumer: ConsumerView;
  readonly #options: CheckedConsumerOptions<V>;
  /**
   * The id of each topic that a loop has received records from, by topic name. If a topic is recreated, its old and new
   * records can have the same offsets. To tell them apart, `current` then collects the new topic's records.
   */
  readonly #topics = new Map<
    string,
    { readonly id: string; readonly current: WeakSet<object> | undefined }
  >();
  #isActive = false;
  #isInLoopBody = false;
  #runner: RecordRunner | undefined;
  /** Writes the output and the dead letters of the current run. */
  producer: Producer | undefined;

  constructor(consumer: ConsumerView, options: CheckedConsumerOptions<V>) {
    this.#consumer = consumer;
    this.#options = options;
  }

  get isActive(): boolean {
    return this.#isActive;
  }

  /** Whether run() is active. */
  get isRunning(): boolean {
    return this.#runner !== undefined;
  }

  /** The assigned partitions on whose records a handler or a loop's body is working. */
  get processing(): PartitionFetcher[] {
    // An exactly-once round also counts as in flight while it only waits for its transaction.
    if (this.#runner?.isBusy === false) return [];
    return this.#consumer.assignment.fetchers.filter(({ inFlight }) => inFlight > 0);
  }

  /** Whether a loop holds a record or a batch, and has not requested the next one. */
  get isInLoopBody(): boolean {
    return this.#isInLoopBody;
  }

  /** Whether a loop may have received this record from a topic that has since been recreated. */
  mayBeOfDeletedTopic(record: { readonly topic: string }): boolean {
    return this.#topics.get(record.topic)?.current?.has(record) === false;
  }

  async *recordsByBatch(): AsyncGenerator<Generator<ConsumedRecord<V>, void, undefined>, void, undefined> {
    this.#activate();
    try {
      for (let batch = await this.#next(); batch !== undefined; batch = await this.#next())
        yield this.#recordsOf(batch);
    } finally {
      this.#isActive = false;
      await this.#consumer.closing;
    }
  }

  async *batches(): AsyncGenerator<ConsumedBatch<V>, void, undefined> {
    this.#activate();
    try {
      for (let batch = await this.#next(); batch !== undefined; batch = await this.#next()) {
        const { fetcher } = batch;
        const { topic, partition, progress } = fetcher;
        let isDone = false;
        const decode = this.#enterLoopBody(batch);
        try {
          const records = decodeLeading(batch.records, decode);
          // An undecodable record is put back, and throws when it comes first in the partition's next batch.
          const undecodable = batch.records.at(records.length);
          yield { topic, partition, records };
          isDone = undecodable === undefined;
          progress?.advance(undecodable?.offset ?? batch.nextOffset);
        } finally {
          fetcher.inFlight--;
          this.#isInLoopBody = false;
          if (!isDone && fetcher.progress === progress) fetcher.requeue(batch);
        }
      }
    } finally {
      this.#isActive = false;
      await this.#consumer.closing;
    }
  }

  async run(handler: RunHandler<V>, options: RunOptions): Promise<void> {
    if (typeof handler !== 'function')
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        'run takes a function that processes a record, such as run(async ({ value }) => {}).',
      );
    const checked = checkRunOptions(options, this.#options);
    if (handler.length > 1 && !checked.exactlyOnce) {
      const message =
        'The handler has a second parameter, the output, which it gets only with the option { exactlyOnce: true }.';
      throw new TidemarkError('INVALID_ARGUMENT', message);
    }
    if (!this.#options.autoCommit) throw manualCommitInRunError();
    requireOutsideNextBuild('A consumer');
    this.#activate();
    const { session, assignment, warn, warnThrottled } = this.#consumer;
    const { exactlyOnce, onFailure } = checked;
    const isClosed = (): boolean => this.#consumer.state === 'closed';
    const needsProducer = exactlyOnce || typeof onFailure === 'object';
    const producer = needsProducer
      ? new Producer(session, exactlyOnce ? OUTPUT_OPTIONS : {}, undefined, warnThrottled)
      : undefined;
    this.producer = producer;
    const rounds = exactlyOnce ? this.#createRounds(producer as Producer) : undefined;
    const call = handler as (record: ConsumedRecord<V>, output?: RecordOutput) => unknown;
    const handle = (record: ReadRecord): unknown =>
      rounds === undefined
        ? call(this.#decode(record))
        : rounds.handle(record, (output) => call(this.#decode(record), output));
    const processor = new RecordProcessor(handle, checked, session.platform, {
      onAttemptFailed: (attempt) => this.#consumer.onAttemptFailed(attempt),
      warn,
      // Ignore a failed send if the consumer has closed. The record's offset is then not committed, and the consumer
      // has already warned that the record will be delivered again.
      sendDeadLetter: async (topic, record, from) =>
        rounds === undefined
          ? producer?.send(topic, record).catch((error) => isClosed() || Promise.reject(error))
          : rounds.write(from, [outputRecord(topic, record)]),
    });
    const runner = new RecordRunner({
      ...checked,
      process: (record, isCancelled) => processor.process(record, isCancelled),
      changed: () => assignment.changed(),
      wake: () => assignment.wake(),
    });
    this.#runner = runner;
    try {
      while (this.#isOpen() && !runner.isFailed) {
        // Do not await between taking a batch and starting it, because its partition could be reset or lost meanwhile.
        const batch = assignment.take();
        if (batch === undefined) await assignment.changed();
        else await (rounds === undefined ? addUntilPaused(batch, runner) : rounds.round(batch, runner));
        runner.runReady();
      }
    } finally {
      // Wait for the running handlers, but only until the consumer has closed, because a handler may never finish.
      while (runner.isBusy && !isClosed()) await pause(session.clock, IDLE_POLL_MS);
      for (const fetcher of assignment.fetchers) fetcher.rewind();
      await producer?.close();
      this.#runner = undefined;
      this.#isActive = false;
    }
    runner.throwIfFailed();
    // Wait for the final commit, because the caller may exit the process as soon as run() resolves.
    await this.#consumer.closing;
  }

  #createRounds(producer: Producer): ExactlyOnce {
    const { session, assignment, offsets, warnThrottled: warn } = this.#consumer;
    if (offsets === undefined) throw new Error('exactlyOnce requires a group');
    const isCancelled = (): boolean =>
      this.#consumer.state === 'closed' || this.#consumer.error !== undefined;
    return new ExactlyOnce({ platform: session.platform, assignment, offsets, producer, isCancelled, warn });
  }

  #activate(): void {
    // If the abort signal has closed the consumer, the loop ends without an error. That happens when an application is
    // shut down while it is still starting.
    if (this.#consumer.state !== 'open' && this.#options.signal?.aborted !== true)
      throw new TidemarkError('CLOSED', 'The consumer is closed. Create another one.');
    if (this.#isActive) {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        'This consumer is already being read. Use one loop or run at a time; to share the work, add consumers to the group.',
      );
    }
    this.#isActive = true;
    for (const fetcher of this.#consumer.assignment.fetchers) fetcher.rewindToHeld();
  }

  /** Returns whether the consumer is open. If a fatal error has stopped the consumer, throws that error. */
  #isOpen(): boolean {
    if (this.#consumer.error !== undefined) throw this.#consumer.error;
    return this.#consumer.state === 'open';
  }

  /** Waits for a batch from any partition. Resolves to undefined once the consumer closes. */
  async #next(): Promise<FetchedBatch | undefined> {
    while (this.#isOpen()) {
      const batch = this.#consumer.assignment.take();
      if (batch !== undefined) return batch;
      await this.#consumer.assignment.changed();
    }
    return undefined;
  }

  /** Marks the batch as being processed by a loop. Returns the function that decodes each of its records. */
  #enterLoopBody({ fetcher, nextOffset }: FetchedBatch): (record: ReadRecord) => ConsumedRecord<V> {
    const { topic, topicId: id } = fetcher;
    fetcher.progress?.deliver(nextOffset);
    fetcher.inFlight++;
    this.#isInLoopBody = true;
    const known = this.#topics.get(topic);
    if (id !== undefined && id !== known?.id)
      this.#topics.set(topic, { id, current: known && new WeakSet() });
    const current = this.#topics.get(topic)?.current;
    return (record) => {
      const decoded = this.#decode(record);
      current?.add(decoded);
      fetcher.markDelivered(record.offset, !this.#options.autoCommit);
      return decoded;
    };
  }

  *#recordsOf(batch: FetchedBatch): Generator<ConsumedRecord<V>, void, undefined> {
    const { fetcher, records, nextOffset } = batch;
    const { progress } = fetcher;
    let n = 0;
    const decode = this.#enterLoopBody(batch);
    try {
      for (
        ;
        n < records.length && fetcher.isOpen && !fetcher.isPaused && fetcher.progress === progress;
        n++
      ) {
        yield decode(records[n]);
        progress?.advance(n === records.length - 1 ? nextOffset : records[n].offset + 1);
      }
    } finally {
      fetcher.inFlight--;
      this.#isInLoopBody = false;
      if (n < records.length && fetcher.progress === progress)
        fetcher.requeue({ fetcher, records: records.slice(n), nextOffset });
    }
  }

  #decode(record: ReadRecord): ConsumedRecord<V> {
    const { value } = this.#options;
    if (value === undefined) return record as unknown as ConsumedRecord<V>;
    try {
      return { ...record, value: value.decode(record.value as Buffer | null) };
    } catch (cause) {
      const { topic, partition, offset } = record;
      const reason = messageOfThrown(cause);
      // A seek also skips the earlier records that are unfinished.
      const hint = this.isRunning
        ? "set the option onFailure of run(), such as { onFailure: 'skip' }"
        : `process any records that you have buffered, and call seek('${topic}', ${partition}, ${offset + 1})`;
      const error = new TidemarkError(
        'INVALID_RECORD',
        `The value of the record at offset ${offset} in partition ${partition} of '${topic}' cannot be decoded: ${reason}. To skip it, ${hint}.`,
        { cause },
      );
      throw Object.assign(error, { topic, partition, offset });
    }
  }
}

/** The handlers of run() finish in any order, so none of them can commit all records up to its own. */
export function manualCommitInRunError(): TidemarkError {
  return new TidemarkError(
    'INVALID_ARGUMENT',
    'run() commits each record once its handler has resolved. For autoCommit: false or commit(records), use a loop: for await (const record of consumer).',
  );
}

/** Decodes the records up to the first undecodable record. Throws only if there are none before it. */
function decodeLeading<T>(records: readonly ReadRecord[], decode: (record: ReadRecord) => T): T[] {
  const decoded: T[] = [];
  try {
    for (const record of records) decoded.push(decode(record));
  } catch (error) {
    if (decoded.length === 0) throw error;
  }
  return decoded;
}

/** Passes a batch to the runner. If the partition is paused meanwhile, returns the remaining records to its fetcher. */
async function addUntilPaused(batch: FetchedBatch, runner: RecordRunner): Promise<void> {
  const { fetcher } = batch;
  const { progress } = fetcher;
  const records = batch.records.slice(await runner.add(batch));
  if (records.length > 0 && fetcher.progress === progress) fetcher.requeue({ ...batch, records });
}
