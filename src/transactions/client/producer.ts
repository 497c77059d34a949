import { MAX_TIMEOUT_MS } from '../../engine/client/argument-checks.ts';
import { DeliveryError, PossiblyWrittenError } from '../../engine/client/delivery-errors.ts';
import { inTime } from '../../engine/client/host-watch.ts';
import { BaseProducer, type ProducerOwner } from '../../engine/client/producer.ts';
import type { ProducerOptions } from '../../engine/client/producer-options.ts';
import type { Session } from '../../engine/client/session.ts';
import { requireInteger, runGuarded, show, TidemarkError } from '../../engine/common/errors.ts';
import { pause } from '../../engine/platform/timers.ts';
import { CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import { OpenTransaction, UnconfirmedCommitError } from './open-transaction.ts';
import { Transaction } from './transaction.ts';
import { TransactionalId } from './transactional-id.ts';

/** If a producer crashes, its open transaction blocks readers until this timeout. Kafka's default is a minute. */
const DEFAULT_TRANSACTION_TIMEOUT_MS = 10_000;
/** How long a closing producer tries to abort its transactions, which would block readers until their timeout. */
const ABORT_TIMEOUT_MS = 1_000;
const CLIENT_ID = 'tidemark';

/**
 * Writes records: collects them into a batch per partition, and sends each batch to the partition's leader.
 */
export class Producer<V = Uint8Array | string> extends BaseProducer<V> {
  readonly #options: ProducerOptions<V>;
  readonly #transactionalId: string | undefined;
  readonly #timeoutMs: number;
  readonly #warn: ((error: TidemarkError) => void) | undefined;
  readonly #runners: TransactionRunner<V>[] = [];
  /**
   * The runners that have no transaction in progress. Without a transactionalId, each concurrent transaction takes its
   * own runner, which has a generated id.
   */
  readonly #idle: TransactionRunner<V>[] = [];
  readonly #running = new Set<Promise<unknown>>();
  /**
   * Whether the first InitProducerId is in progress. Closing the cluster or client has to cancel or await that request.
   */
  #isFencing = false;

  /**
   * `warn` is called when requests to the coordinator keep failing. It is for callers that retry transactions forever.
   *
   * @internal
   */
  constructor(
    session: Session,
    options: ProducerOptions<V>,
    owner?: ProducerOwner,
    warn?: (error: TidemarkError) => void,
  ) {
    super(session, options, owner);
    this.#warn = warn;
    this.#options = options;
    const { transactionalId, transactionTimeoutMs = DEFAULT_TRANSACTION_TIMEOUT_MS } = options;
    if (transactionalId !== undefined && (typeof transactionalId !== 'string' || transactionalId === ''))
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `transactionalId must be a non-empty string; got ${show(transactionalId)}.`,
      );
    this.#transactionalId = transactionalId;
    this.#timeoutMs = requireInteger('transactionTimeoutMs', transactionTimeoutMs, 1, MAX_TIMEOUT_MS);
    if (transactionalId === undefined) return;
    const runner = this.#newRunner(transactionalId);
    this.#idle.push(runner);
    // Fence the previous producer of this id now, because a transaction that it left open blocks readers.
    this.#isFencing = true;
    this.workChanged();
    runGuarded(async () => {
      await Promise.allSettled([runner.id.begin()]);
      this.#isFencing = false;
      this.workChanged();
    });
  }

  /**
   * Writes records atomically. Calls `work` once with a transaction, commits it when `work` resolves, and
   * resolves to the same value. If `work` throws or a record cannot be written, the transaction is aborted
   * and the call rejects with that error. The exception is a timeout, which becomes TRANSACTION_ABORTABLE, because
   * REQUEST_TIMED_OUT means that the transaction may be committed. Records sent through the producer itself are not
   * part of the transaction.
   */
  async transaction<T>(work: (transaction: Transaction<V>) => T | Promise<T>): Promise<T> {
    this.requireOpen();
    if (typeof work !== 'function') {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `transaction takes a function that writes the records, such as async (tx) => { await tx.send('orders', { value: 'a' }); }; got ${show(work)}.`,
      );
    }
    const transactionalId = this.#transactionalId;
    if (transactionalId !== undefined && this.#idle.length === 0) {
      const message = `A transaction of '${transactionalId}' is in progress, and a transactionalId allows one at a time. Await it first, and do not nest transactions. Producers without a transactionalId can run transactions concurrently.`;
      throw new TidemarkError('INVALID_TXN_STATE', message);
    }
    const runner = this.#idle.pop() ?? this.#newRunner(this.session.freeTransactionalIds.pop());
    this.session.hold();
    const running = runner.run(work);
    this.#running.add(running);
    this.workChanged();
    try {
      return await running;
    } catch (error) {
      throw transactionError(error);
    } finally {
      this.#running.delete(running);
      this.workChanged();
      this.session.release();
      this.#idle.push(runner);
    }
  }

  /** @internal */
  protected override get hasWork(): boolean {
    return this.#isFencing || this.#running.size > 0 || super.hasWork;
  }

  /**
   * Waits for the running transactions, and then flushes the buffered records. The wait ends early at the transaction
   * timeout, or at the deadline for closing the cluster or client.
   *
   * @internal
   */
  protected override async drain(staysUsable: boolean): Promise<void> {
    const { clock, deadline } = this.session;
    if (this.#running.size > 0) {
      const ended = Promise.race([Promise.allSettled(this.#running), pause(clock, this.#timeoutMs)]);
      await deadline.wait('transactions', ended);
    }
    await Promise.all([staysUsable || this.endTransactions(), this.flush()]);
  }

  /**
   * Aborts the running transactions. No request of any transaction is sent after this has resolved.
   *
   * @internal
   */
  async endTransactions(): Promise<void> {
    await Promise.all(this.#runners.map((runner) => runner.close(true)));
  }

  /** @internal */
  override abandon(error: TidemarkError): void {
    for (const runner of this.#runners) runGuarded(() => runner.close(false));
    super.abandon(error);
  }

  #newRunner(id = `tidemark-${this.session.platform.newUuid()}`): TransactionRunner<V> {
    const { session } = this;
    const timeoutMs = this.#timeoutMs;
    const client = new CoordinatorClient(session, id, CLIENT_ID, 'transactional id', this.#warn);
    const runner = new TransactionRunner(
      new TransactionalId(session, client, this.#transactionalId !== undefined, timeoutMs),
      () => new BaseProducer(session, this.#options, undefined, { id, timeoutMs }),
    );
    this.#runners.push(runner);
    return runner;
  }
}

/** Returns the error with which transaction() rejects. Only an unconfirmed commit may give REQUEST_TIMED_OUT. */
function transactionError(cause: unknown): unknown {
  if (!(cause instanceof TidemarkError) || cause instanceof UnconfirmedCommitError) return cause;
  const code = cause.code === 'REQUEST_TIMED_OUT' ? 'TRANSACTION_ABORTABLE' : cause.code;
  // A send's message says what has become of its records, but the abort has changed that.
  const reason = cause instanceof DeliveryError ? cause.reason : cause.message;
  if (code === cause.code && !(cause instanceof PossiblyWrittenError)) return cause;
  const message = `${reason} The transaction was aborted, so running it again can duplicate only what it has written outside the transaction.`;
  return new TidemarkError(code, message, { cause });
}

/** Runs the transactions of one id in sequence, on a producer whose batches carry that id. */
class TransactionRunner<V> {
  readonly id: TransactionalId;
  readonly #newProducer: () => BaseProducer<V>;
  /**
   * Writes the transaction's records. It is reused after a commit, but replaced after an abort, which may leave unsent
   * records.
   */
  #producer: BaseProducer<V> | undefined;
  #current: { readonly transaction: Transaction<V>; readonly open: OpenTransaction } | undefined;
  #closed: TidemarkError | undefined;

  constructor(id: TransactionalId, newProducer: () => BaseProducer<V>) {
    this.id = id;
    this.#newProducer = newProducer;
  }

  async run<T>(work: (transaction: Transaction<V>) => T | Promise<T>): Promise<T> {
    const { session, timeouts } = this.id;
    const open = new OpenTransaction(this.id, await inTime(session, this.id.begin(), timeouts.timeoutMs));
    // A transaction fails if the client learns in its course that the cluster was restored from a backup. So a client
    // that has lost a connection finds that out before the transaction begins.
    if (session.refreshAfterDisconnect)
      await inTime(session, session.refreshAfterDisconnect(), timeouts.timeoutMs);
    if (this.#closed !== undefined) throw this.#closed;
    const deadlineMs = session.clock.nowMs() + timeouts.timeoutMs;
    this.#producer ??= this.#newProducer();
    this.#producer.writeIn(open);
    const transaction = new Transaction(this.#producer, open);
    this.#current = { transaction, open };
    try {
      const result = await work(transaction);
      await transaction.commit();
      return result;
    } catch (error) {
      const message = 'The transaction was aborted: readers of committed records see nothing of it.';
      const { mayHaveFailed } = transaction;
      transaction.cancel(new TidemarkError('INVALID_TXN_STATE', message));
      this.#producer = undefined;
      await open.abort(deadlineMs - session.clock.nowMs());
      throw mayHaveFailed ? await open.explain(error) : error;
    } finally {
      this.#current = undefined;
    }
  }

  async close(shouldAbort: boolean): Promise<void> {
    const { session, client, isShared, isReusable } = this.id;
    if (isReusable && !this.#closed && !this.#current) session.freeTransactionalIds.push(client.key);
    this.#closed ??= new TidemarkError('CLOSED', 'The producer was closed before the transaction had ended.');
    this.#current?.transaction.cancel(this.#closed);
    this.#producer?.abandon(this.#closed);
    if (shouldAbort && this.#current !== undefined)
      await Promise.race([
        Promise.allSettled([this.#current.open.sendAbort()]),
        pause(session.clock, ABORT_TIMEOUT_MS),
      ]);
    const responded = client.close();
    // Wait for the requests in flight. A late InitProducerId could fence a new producer that starts after close().
    if (isShared) await responded;
  }
}
