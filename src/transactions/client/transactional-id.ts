import type { Session } from '../../engine/client/session.ts';
import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';
import type { NewProducer } from '../../engine/shared/client-messages.ts';
import type { CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import { endTxn, initProducerId } from '../protocol/transactions.ts';

/** A request is resent after this time, because the coordinator may have changed. Every request is safe to repeat. */
const ATTEMPT_TIMEOUT_MS = 3_000;
/** The latest version of InitProducerId that always aborts an open transaction. */
const INIT_VERSION = 5;

/**
 * The errors for a request with an outdated epoch. They occur if the transaction has timed out, or if a newer producer
 * has taken over the transactional id.
 */
export const STALE_EPOCH_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'INVALID_PRODUCER_EPOCH',
  'INVALID_PRODUCER_ID_MAPPING',
  'PRODUCER_FENCED',
]);

/**
 * The producer's side of a transactional id: its producer id and epoch, which outlast a transaction. Requests are
 * sent one at a time, because the coordinator rejects concurrent ones.
 */
export class TransactionalId {
  readonly session: Session;
  readonly client: CoordinatorClient;
  readonly timeouts: { readonly timeoutMs: number; readonly attemptMs: number };
  /**
   * True if the application chose the id, so that other producers may use it too. False for a generated id, which only
   * one producer uses at a time.
   */
  readonly isShared: boolean;
  /** The current producer id and epoch. The epoch changes with each transaction, except on Apache Kafka before 4.0. */
  #identity: NewProducer | undefined;
  /** The next sequence number of each partition, for the current producer id and epoch. */
  sequences = new Map<string, number>();
  /** Whether the next transaction has to send InitProducerId first. */
  #needsInit = true;
  #lastRequest: Promise<unknown> = Promise.resolve();
  /** Set permanently once another producer has taken over the id. */
  #fenced: TidemarkError | undefined;

  constructor(session: Session, client: CoordinatorClient, isShared: boolean, timeoutMs: number) {
    this.session = session;
    this.client = client;
    this.isShared = isShared;
    this.timeouts = { timeoutMs, attemptMs: ATTEMPT_TIMEOUT_MS };
  }

  /**
   * Whether this is a generated id that can be passed on to another producer. That is unsafe while #needsInit is set,
   * because an InitProducerId may still be in flight, and would fence the other producer.
   */
  get isReusable(): boolean {
    return !this.isShared && !this.#needsInit;
  }

  /**
   * Resolves to the producer id and epoch for the next transaction, and sends InitProducerId if needed. The first
   * request fences earlier producers of the transactional id. For a shared id, later requests include this producer's
   * epoch, so that the coordinator rejects them if a newer producer has taken over (KIP-360).
   */
  begin(): Promise<NewProducer> {
    return this.enqueue(async () => {
      if (this.#fenced !== undefined) throw this.#fenced;
      return this.#identity === undefined || this.#needsInit ? this.init() : this.#identity;
    });
  }

  /** Sends InitProducerId. Call it from an enqueued request. */
  async init(): Promise<NewProducer> {
    this.#needsInit = true;
    const { timeoutMs } = this.timeouts;
    const last = this.isShared ? this.#identity : undefined;
    const request = { transactionalId: this.client.key, transactionTimeoutMs: timeoutMs, ...last };
    const options = { ...this.timeouts, version: INIT_VERSION };
    const { response, error } = await this.client.send(initProducerId, request, options);
    if (error === 'INVALID_TRANSACTION_TIMEOUT') {
      const message = `The cluster does not allow a transactionTimeoutMs of ${timeoutMs}. Lower it, or raise transaction.max.timeout.ms.`;
      throw new TidemarkError(error, message);
    }
    if (last !== undefined && STALE_EPOCH_ERRORS.has(error)) throw this.#becomeFenced();
    if (error !== 'NONE') throw this.rejection(error, 'cannot begin');
    return this.#adopt(response);
  }

  /**
   * Sends EndTxn. `isOngoing` says whether the coordinator has accepted an earlier request of this transaction.
   *
   * The epoch in the response is adopted only if `isOngoing` is true. Otherwise that epoch may belong to a newer
   * producer: Apache Kafka treats any abort with the previous epoch as a retry, and responds with the current epoch.
   */
  async end(identity: NewProducer, isCommit: boolean, isOngoing: boolean) {
    this.#needsInit = true;
    const request = { transactionalId: this.client.key, ...identity, committed: isCommit };
    const result = await this.client.send(endTxn, request, this.timeouts);
    const { response, error } = result;
    if (error === 'NONE' && isOngoing && response.producerId >= 0) this.#adopt(response);
    // An older cluster returns no new epoch. After a commit, keep using the current epoch. After an abort, #needsInit
    // stays set, because only a new epoch shuts out late batches of the aborted transaction.
    else if (error === 'NONE' && isCommit) this.#needsInit = false;
    // Do not try InitProducerId after this error. Apache Kafka would abort the newer producer's transaction before it
    // rejected the request.
    else if (error === 'PRODUCER_FENCED' && this.isShared) this.#becomeFenced();
    return result;
  }

  enqueue<T>(request: () => Promise<T>): Promise<T> {
    const done = this.#lastRequest.then(request);
    this.#lastRequest = done.catch(() => undefined);
    return done;
  }

  rejection(error: ErrorCode, what: string): TidemarkError {
    const message = `The transaction ${what}: the coordinator of '${this.client.key}' responded with ${error}.`;
    return new TidemarkError(error, message);
  }

  #adopt({ producerId, producerEpoch }: NewProducer): NewProducer {
    this.#needsInit = false;
    this.#identity = { producerId, producerEpoch };
    this.sequences = new Map();
    return this.#identity;
  }

  #becomeFenced(): TidemarkError {
    this.#fenced = new TidemarkError(
      'PRODUCER_FENCED',
      `Another producer has taken over the transactionalId '${this.client.key}', or the cluster was restored from a backup. This one cannot write transactions any more, and what it had not committed by then was aborted. Close it. After a restore, create another; otherwise give each producer an id of its own.`,
    );
    return this.#fenced;
  }
}
