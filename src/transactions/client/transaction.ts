import type { BaseProducer } from '../../engine/client/producer.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import type { RecordInput, RecordPlace } from '../../engine/common/types.ts';
import type { TransactionalId } from './transactional-id.ts';

/**
 * What a queue needs of a producer.
 * @internal
 */
export type JobWriter = Pick<BaseProducer, 'session' | 'sendEncoded'>;

/** The place of a record, which is all that the commit of an offset needs. */
export interface RecordPosition {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
}

/** What a transaction needs of a consumer. */
export interface GroupReader {
  commit(): Promise<void>;
  /** @internal */
  commitIn(id: TransactionalId, records: readonly RecordPosition[]): Promise<{ committed(): void }>;
}

/** What a transaction needs of a queue. */
export interface JobQueue<J, Options> {
  send(value: J, options?: Options): Promise<string>;
  /** @internal */
  sendIn(writer: JobWriter, value: J, options?: Options): Promise<string>;
}

/** Writes the records of one transaction: readers of committed records see all of them, or none. */
export class Transaction<V = Uint8Array | string> {
  readonly #producer: BaseProducer<V>;
  readonly #id: TransactionalId;
  readonly #parts: { committed(): void }[] = [];
  /** Calls without an answer. */
  #unanswered = 0;
  #answered: () => void = () => undefined;
  /** The first error of a call. */
  #error: unknown;
  #state: 'open' | 'ended' = 'open';

  /** @internal */
  constructor(producer: BaseProducer<V>, id: TransactionalId) {
    this.#producer = producer;
    this.#id = id;
  }

  /**
   * Writes one record, and resolves to its place. You need not await it: the commit waits for all records,
   * and if one of them cannot be written, the transaction is aborted.
   */
  send(topic: string, record: RecordInput<V>): Promise<RecordPlace> {
    return this.#call(() => this.#producer.send(topic, record));
  }

  /** Writes many records with one promise, which resolves to their places. */
  sendBatch(topic: string, records: readonly RecordInput<V>[]): Promise<RecordPlace[]> {
    return this.#call(() => this.#producer.sendBatch(topic, records));
  }

  /**
   * Sends a job, with the options of `queue.send`. Resolves to its id. Workers get the job once the
   * transaction is committed. A delay counts from this call.
   */
  sendJob<J, Options = object>(
    queue: JobQueue<J, Options>,
    value: J,
    options?: Readonly<Options>,
  ): Promise<string> {
    return this.#call(async () => {
      if (typeof queue?.sendIn !== 'function')
        throw new TidemarkError(
          'INVALID_ARGUMENT',
          `sendJob takes a queue and a value, such as tx.sendJob(cluster.queue('emails'), { to: 'ada' }, { delayMs: 5000 }); got ${show(queue)}.`,
        );
      return queue.sendIn(this.#producer, value, options);
    });
  }

  /**
   * Commits, together with the records of the transaction, that the consumer's group is done with these
   * records of its loop, and with all before them. You need not await it.
   */
  commitOffsets(consumer: GroupReader, records: readonly RecordPosition[]): Promise<void> {
    return this.#call(async () => {
      this.#parts.push(await consumer.commitIn(this.#id, records));
    });
  }

  /**
   * Does the same as commitOffsets() for offsets that a consumer counts itself.
   *
   * @internal
   */
  addOffsets(commit: (id: TransactionalId) => Promise<void>): Promise<void> {
    return this.#call(() => commit(this.#id));
  }

  /**
   * Refuses further calls, and waits for those before. Rejects if one has failed.
   *
   * @internal
   */
  async finish(): Promise<void> {
    this.end();
    if (this.#unanswered > 0) {
      const answered = new Promise<void>((resolve) => {
        this.#answered = resolve;
      });
      await this.#producer.flush();
      await answered;
    }
    if (this.#error !== undefined) throw this.#error;
  }

  /** @internal */
  end(): void {
    this.#state = 'ended';
  }

  /** @internal */
  committed(): void {
    for (const part of this.#parts) part.committed();
  }

  #call<T>(write: () => Promise<T>): Promise<T> {
    if (this.#state === 'ended') {
      const sentence =
        'This transaction has ended: nothing more can be written in it. Await all your work inside the function that you give to transaction().';
      return Promise.reject(new TidemarkError('INVALID_TXN_STATE', sentence));
    }
    this.#unanswered++;
    const written = write();
    written.then(this.#settled, this.#failed);
    return written;
  }

  readonly #settled = (): void => {
    if (--this.#unanswered === 0) this.#answered();
  };

  readonly #failed = (error: unknown): void => {
    this.#error ??= error;
    this.#settled();
  };
}
