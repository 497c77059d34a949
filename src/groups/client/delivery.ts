import type { Session } from '../../engine/client/session.ts';
import { messageOfThrown, TidemarkError } from '../../engine/common/errors.ts';
import type { ReadRecord } from '../../engine/common/types.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import { Producer } from '../../transactions/client/producer.ts';
import type { Assignment } from './assignment.ts';
import type { CheckedOptions } from './consumer-options.ts';
import { ExactlyOnce, type RecordOutput } from './exactly-once.ts';
import {
  type CheckedRunOptions,
  checkRunOptions,
  RecordProcessor,
  type RunOptions,
} from './failure-policy.ts';
import type { MemberIdentity } from './membership.ts';
import type { OffsetStore } from './offsets.ts';
import type { FetchedBatch } from './partition-feed.ts';
import { RecordRunner } from './record-runner.ts';
import type { ConsumedBatch, ConsumedRecord, FailedAttempt } from './types.ts';

const IDLE_LOOK_MS = 5;

/** The handler of run(). It gets `output` only with the option exactlyOnce. */
export type RunHandler<V> = (record: ConsumedRecord<V>, output: RecordOutput) => unknown;

/**
 * What the delivery needs of its consumer.
 *
 * @internal
 */
export interface DeliveryHost {
  readonly session: Session;
  readonly assignment: Assignment;
  readonly state: 'open' | 'closing' | 'closed';
  /** The error that has ended the consumer. */
  readonly error: TidemarkError | undefined;
  /** Resolves once the consumer has left its group. Undefined while the consumer is open. */
  readonly closing: Promise<void> | undefined;
  readonly group: { readonly offsets: OffsetStore; member(): MemberIdentity } | undefined;
  /** Reports that a handler has failed. Returns whether a listener has heard of it. */
  attemptFailed(attempt: FailedAttempt): boolean;
  warn(error: TidemarkError): void;
}

/**
 * Hands the records of a consumer to a loop or a handler. Only one of them can be active at a time.
 *
 * @internal
 */
export class Delivery<V> {
  readonly #host: DeliveryHost;
  readonly #options: CheckedOptions<V>;
  #isActive = false;

  constructor(host: DeliveryHost, options: CheckedOptions<V>) {
    this.#host = host;
    this.#options = options;
  }

  /** Whether a loop or a run is under way. */
  get isActive(): boolean {
    return this.#isActive;
  }

  async *recordsByBatch(): AsyncGenerator<Generator<ConsumedRecord<V>, void, undefined>, void, undefined> {
    this.#begin();
    try {
      for (let batch = await this.#next(); batch !== undefined; batch = await this.#next())
        yield this.#recordsOf(batch);
    } finally {
      this.#isActive = false;
    }
    await this.#host.closing;
  }

  async *batches(): AsyncGenerator<ConsumedBatch<V>, void, undefined> {
    this.#begin();
    try {
      for (let batch = await this.#next(); batch !== undefined; batch = await this.#next()) {
        const { feed, records, nextOffset } = batch;
        const { topic, partition, progress } = feed;
        let isDone = false;
        feed.inHand++;
        try {
          yield { topic, partition, records: records.map((record) => this.#decode(record)) };
          isDone = true;
          progress?.advance(nextOffset);
        } finally {
          feed.inHand--;
          if (!isDone && feed.progress === progress) feed.giveBack(batch);
        }
      }
    } finally {
      this.#isActive = false;
    }
    await this.#host.closing;
  }

  async run(handler: RunHandler<V>, options: RunOptions): Promise<void> {
    if (typeof handler !== 'function')
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        'run takes a function that processes a record, such as run(async ({ value }) => {}).',
      );
    const checked = checkRunOptions(options, this.#options);
    if (handler.length > 1 && !checked.exactlyOnce) {
      const sentence =
        'The handler has a second parameter, the output, which it gets only with the option { exactlyOnce: true }.';
      throw new TidemarkError('INVALID_ARGUMENT', sentence);
    }
    this.#begin();
    const { session, assignment } = this.#host;
    const { exactlyOnce, onFailure } = checked;
    const producer = exactlyOnce || typeof onFailure === 'object' ? new Producer(session, {}) : undefined;
    const rounds = exactlyOnce ? this.#rounds(producer as Producer, checked) : undefined;
    const call = handler as (record: ConsumedRecord<V>, output?: RecordOutput) => unknown;
    const handle = (record: ReadRecord): unknown =>
      rounds === undefined
        ? call(this.#decode(record))
        : rounds.handle(record, (output) => call(this.#decode(record), output));
    const processor = new RecordProcessor(handle, checked, {
      attemptFailed: (attempt) => this.#host.attemptFailed(attempt),
      warn: (error) => this.#host.warn(error),
      sendDeadLetter: async (topic, record, from) =>
        rounds === undefined ? producer?.send(topic, record) : rounds.write(from, topic, record),
    });
    const work = new RecordRunner({
      ...checked,
      process: (record, isOver) => processor.process(record, isOver),
      changed: () => assignment.changed(),
      wake: () => assignment.wake(),
    });
    try {
      for (;;) {
        const batch = await this.#next(() => work.isFailed);
        if (batch === undefined) break;
        await (rounds === undefined ? work.add(batch) : rounds.round(batch, work));
      }
    } finally {
      // A handler that never ends does not hold up the end of the run for longer than close().
      while (work.isBusy && this.#host.state !== 'closed') await pause(systemClock, IDLE_LOOK_MS);
      for (const feed of assignment.feeds) feed.rewind();
      await producer?.close();
      this.#isActive = false;
    }
    work.throwError();
    // The caller may end the process after this, and must not lose the last commit.
    await this.#host.closing;
  }

  #rounds(producer: Producer, { concurrency }: CheckedRunOptions): ExactlyOnce {
    const { assignment, group } = this.#host;
    if (group === undefined) throw new Error('checked before: there is a group');
    const isOver = (): boolean => this.#host.state === 'closed' || this.#host.error !== undefined;
    return new ExactlyOnce({ ...group, assignment, producer, concurrency, isOver });
  }

  #begin(): void {
    // An application may be told to end while it starts. That is no mistake, so its loop just ends at once.
    if (this.#host.state !== 'open' && this.#options.signal?.aborted !== true)
      throw new TidemarkError('CLOSED', 'The consumer is closed. Create another one.');
    if (this.#isActive) {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        'This consumer is being read already. One loop or run at a time; more consumers of the group share the work.',
      );
    }
    this.#isActive = true;
  }

  /**
   * Waits for what any partition has fetched. Resolves to undefined when the consumer closes, or `isOver`
   * says so.
   */
  async #next(isOver: () => boolean = () => false): Promise<FetchedBatch | undefined> {
    for (;;) {
      if (this.#host.error !== undefined) throw this.#host.error;
      if (this.#host.state !== 'open' || isOver()) return undefined;
      const batch = this.#host.assignment.take();
      if (batch !== undefined) return batch;
      await this.#host.assignment.changed();
    }
  }

  *#recordsOf({ feed, records, nextOffset }: FetchedBatch): Generator<ConsumedRecord<V>, void, undefined> {
    const { progress } = feed;
    let n = 0;
    feed.inHand++;
    try {
      for (; n < records.length && feed.isOpen && !feed.isPaused && feed.progress === progress; n++) {
        yield this.#decode(records[n]);
        progress?.advance(n === records.length - 1 ? nextOffset : records[n].offset + 1);
      }
    } finally {
      feed.inHand--;
      if (n < records.length && feed.progress === progress)
        feed.giveBack({ feed, records: records.slice(n), nextOffset });
    }
  }

  #decode(record: ReadRecord): ConsumedRecord<V> {
    const { value } = this.#options;
    if (value === undefined) return record as unknown as ConsumedRecord<V>;
    try {
      return { ...record, value: value.decode(record.value as Buffer | null) };
    } catch (cause) {
      const { topic, partition, offset } = record;
      const why = messageOfThrown(cause);
      throw new TidemarkError(
        'INVALID_RECORD',
        `The value of the record at offset ${offset} in partition ${partition} of '${topic}' cannot be decoded: ${why}. To skip it, call seek('${topic}', ${partition}, ${offset + 1}).`,
        { cause },
      );
    }
  }
}
