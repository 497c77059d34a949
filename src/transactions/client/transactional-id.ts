import type { Session } from '../../engine/client/session.ts';
import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';
import type { NewProducer } from '../../engine/shared/client-messages.ts';
import type { CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import { endTxn, initProducerId } from '../protocol/transactions.ts';

/** A request is resent after this time, because the coordinator may have changed. All are safe to repeat. */
const ATTEMPT_TIMEOUT_MS = 3_000;
/** The latest version of InitProducerId that aborts an open transaction. */
const INIT_VERSION = 5;

/** The responses to an epoch that is not current: the transaction has timed out, or the id has a newer producer. */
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
  /** Whether other producers may use the id too. A generated id has one producer at a time, so it is never fenced. */
  readonly isShared: boolean;
  /** Each transaction has its own identity, unless the cluster is older than Apache Kafka 4.0. */
  #identity: NewProducer | undefined;
  /** The next sequence numbers of that identity. */
  sequences = new Map<string, number>();
  /** Whether the next transaction has to ask the coordinator for its identity first. */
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

  /** Whether another producer may take the id. An InitProducerId without a response could still fence it. */
  get isReusable(): boolean {
    return !this.isShared && !this.#needsInit;
  }

  /**
   * Resolves to the identity for the next transaction. The first call fences earlier producers of the id. Later
   * requests name this producer's epoch, so that the coordinator rejects them if it has a successor (KIP-360).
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
   * Sends EndTxn. `isOngoing` says that the coordinator has accepted a request of the transaction. Without that, the
   * epoch in the response may be a successor's: Apache Kafka takes any abort in the previous epoch for a retry.
   */
  async end(identity: NewProducer, isCommit: boolean, isOngoing: boolean) {
    this.#needsInit = true;
    const request = { transactionalId: this.client.key, ...identity, committed: isCommit };
    const result = await this.client.send(endTxn, request, this.timeouts);
    const { response, error } = result;
    if (error === 'NONE' && isOngoing && response.producerId >= 0) this.#adopt(response);
    // An older cluster keeps the epoch. After an abort a new one is needed, because batches could still arrive.
    else if (error === 'NONE' && isCommit) this.#needsInit = false;
    // InitProducerId would be rejected too, but Apache Kafka would abort the successor's transaction first.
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
