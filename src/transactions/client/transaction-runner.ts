// The transactions of a producer. Each of them runs on an inner producer, whose batches carry the identity of
// a transactional id. Producers that use no transactions have none of this.

import type { TransactionOptions } from '../../engine/client/producer-options.ts';
import type { Session } from '../../engine/client/session.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { newUuid } from '../../engine/platform/random.ts';
import { pause } from '../../engine/platform/timers.ts';
import { Transaction, type TransactionWriter } from './transaction.ts';
import { TransactionalId } from './transactional-id.ts';

/** Makes the producer that writes the transactions of an id. */
type Open<V> = (id: TransactionalId) => TransactionWriter<V>;

/**
 * Transactions may run side by side if the user has named no id: each of them takes an id that no other one
 * uses.
 */
export class TransactionRunner<V> {
  readonly #session: Session;
  readonly #options: TransactionOptions;
  readonly #open: Open<V>;
  readonly #idle: TransactionalProducer<V>[] = [];
  readonly #running = new Set<Promise<unknown>>();

  constructor(session: Session, options: TransactionOptions, open: Open<V>) {
    this.#session = session;
    this.#options = options;
    this.#open = open;
    const { transactionalId } = options;
    if (transactionalId === undefined) return;
    const only = this.#add(transactionalId);
    this.#idle.push(only);
    // This happens now, and not with the first transaction: one that the predecessor has left open would hold
    // up readers until then.
    only.begin().catch(() => undefined);
  }

  async run<T>(work: (transaction: Transaction<V>) => T | Promise<T>): Promise<T> {
    const { transactionalId } = this.#options;
    const producer =
      this.#idle.pop() ?? (transactionalId === undefined ? this.#add(`tidemark-${newUuid()}`) : undefined);
    if (producer === undefined) {
      const sentence = `A transaction of '${transactionalId}' is under way, and a transactionalId has one at a time. Await it first, and do not begin one inside another. Producers without a transactionalId run transactions side by side.`;
      throw new TidemarkError('INVALID_TXN_STATE', sentence);
    }
    this.#session.hold();
    const running = producer.run(work);
    this.#running.add(running);
    try {
      return await running;
    } finally {
      this.#running.delete(running);
      this.#session.release();
      this.#idle.push(producer);
    }
  }

  /** Waits for the transactions that are under way, until their time is up. */
  async close(): Promise<void> {
    const { transactionTimeoutMs } = this.#options;
    if (this.#running.size > 0)
      await Promise.race([Promise.allSettled(this.#running), pause(systemClock, transactionTimeoutMs)]);
    for (const producer of this.#idle) producer.close();
  }

  #add(id: string): TransactionalProducer<V> {
    const { transactionalId, transactionTimeoutMs } = this.#options;
    const isShared = transactionalId !== undefined;
    const coordinated = new TransactionalId(this.#session, id, isShared, transactionTimeoutMs);
    return new TransactionalProducer(coordinated, this.#open);
  }
}

/** Runs the transactions of one id, one after the other. */
class TransactionalProducer<V> {
  readonly #id: TransactionalId;
  readonly #open: Open<V>;
  /**
   * The producer serves until a transaction is aborted. The next transaction begins with a new one, in which
   * nothing of the aborted one is left.
   */
  #producer: TransactionWriter<V> | undefined;

  constructor(id: TransactionalId, open: Open<V>) {
    this.#id = id;
    this.#open = open;
  }

  begin(): Promise<void> {
    return this.#id.begin();
  }

  async run<T>(work: (transaction: Transaction<V>) => T | Promise<T>): Promise<T> {
    await this.#id.begin();
    this.#producer ??= this.#open(this.#id);
    const transaction = new Transaction(this.#producer, this.#id);
    try {
      const result = await work(transaction);
      await transaction.finish();
      await this.#id.commit();
      transaction.committed();
      return result;
    } catch (error) {
      transaction.end();
      const reason = await this.#id.explain(error);
      await this.#abort();
      throw reason;
    }
  }

  close(): void {
    this.#producer?.abandon(new TidemarkError('CLOSED', 'The producer is closed.'));
    this.#producer = undefined;
  }

  /**
   * Aborts the transaction. If the coordinator does not hear of this, it aborts the transaction itself when
   * the time is up.
   */
  async #abort(): Promise<void> {
    const sentence = 'The transaction was aborted: readers of committed records do not see this record.';
    this.#producer?.abandon(new TidemarkError('INVALID_TXN_STATE', sentence));
    this.#producer = undefined;
    await this.#id.abort().catch(() => undefined);
  }
}
