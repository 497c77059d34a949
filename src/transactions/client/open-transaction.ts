import { inTime } from '../../engine/client/host-watch.ts';
import type { TransactionContext } from '../../engine/client/send-buffer.ts';
import { type ErrorCode, errorNumber, TidemarkError } from '../../engine/common/errors.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import type { NewProducer } from '../../engine/shared/client-messages.ts';
import {
  COMMIT_OPTIONS,
  type CoordinatorClient,
  type TopicResults,
} from '../../rpc/client/coordinator-client.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import type { MessageOf } from '../../rpc/protocol/schema/message.ts';
import type { Partially } from '../../rpc/protocol/schema/types.ts';
import { addOffsetsToTxn, addPartitionsToTxn, txnOffsetCommit } from '../protocol/transactions.ts';
import { STALE_EPOCH_ERRORS, type TransactionalId } from './transactional-id.ts';

/** The request fields that hold a group's offsets and the committing member. */
type TransactionOffsets = Omit<
  Partially<MessageOf<typeof txnOffsetCommit.request>>,
  'transactionalId' | 'groupId' | 'producerId' | 'producerEpoch'
>;

/** The latest versions that are meant for clients and identify topics by name. */
const VERSIONS = { addPartitions: 3, commitOffsets: 5 };

const ignore = (): undefined => undefined;

/** Thrown when the outcome of a commit is unknown. Any other error means that the transaction was not committed. */
export class UnconfirmedCommitError extends TidemarkError {
  constructor(reason: string, cause: TidemarkError) {
    super('REQUEST_TIMED_OUT', `The transaction may be committed, but ${reason}`, { cause });
  }
}

/**
 * Sends the requests of one transaction. Each request carries this transaction's producer id and epoch, and nothing can
 * be added once the transaction is cancelled. So a delayed write cannot become part of the next transaction.
 */
export class OpenTransaction implements TransactionContext {
  listener?: TransactionContext['listener'];
  sequences: TransactionContext['sequences'];
  readonly #id: TransactionalId;
  #identity: NewProducer;
  /** Keyed by partition id. */
  readonly #partitions = new Map<number, 'joining' | 'joined'>();
  #joining: PartitionInfo[] = [];
  /**
   * Whether the coordinator knows of this transaction. The state becomes 'requested' when the first request to add a
   * partition or a group is queued, and 'ongoing' when the coordinator accepts such a request.
   */
  #state: 'unknown' | 'requested' | 'ongoing' = 'unknown';
  #cancelled: TidemarkError | undefined;
  #abortResponse: Promise<ErrorCode> | undefined;

  constructor(id: TransactionalId, identity: NewProducer) {
    this.#id = id;
    this.#identity = identity;
    this.sequences = id.sequences;
  }

  join(partition: PartitionInfo): NewProducer | undefined {
    const state = this.#partitions.get(partition.id);
    if (state === 'joined') return this.#identity;
    if (state === undefined) {
      this.#partitions.set(partition.id, 'joining');
      // Only the first waiting partition queues a request. The request adds all partitions that are waiting when it is
      // sent.
      if (this.#joining.push(partition) === 1)
        this.#enqueue(() => this.#addPartitions()).catch((error) => this.listener?.failed(error));
    }
    return undefined;
  }

  /**
   * Adds a group's offsets to the transaction. `offsets` is called only when the request is sent, because a
   * rebalance may start in the meantime.
   */
  commitOffsets(group: CoordinatorClient, offsets: () => TransactionOffsets): Promise<void> {
    return this.#enqueue(async () => {
      const { client } = this.#id;
      const common = { transactionalId: client.key, groupId: group.key };
      await this.#add('offsets', (own) => client.send(addOffsetsToTxn, { ...common, ...own }, this.#options));
      const { error } = await group.send(
        txnOffsetCommit,
        { ...common, ...this.#identity, ...offsets() },
        { ...this.#options, version: VERSIONS.commitOffsets, ...COMMIT_OPTIONS },
      );
      if (error === 'NONE') return;
      const message = `Offsets of group '${group.key}' were not committed in the transaction: ${error}.`;
      throw new TidemarkError(error, message);
    });
  }

  /** Commits the transaction. Call it once all writes have succeeded. Sends no request if nothing was written. */
  async commit(): Promise<void> {
    if (this.#cancelled !== undefined) throw this.#cancelled;
    if (this.#state === 'unknown') return;
    const result = await this.#end(true).catch((cause) => this.#settleCommit(cause));
    if (result === undefined || result.error === 'NONE') return;
    const { error, wasResent } = result;
    // The coordinator has aborted the transaction on timeout.
    if (error === 'INVALID_TXN_STATE')
      throw this.#id.rejection('INVALID_PRODUCER_EPOCH', 'cannot be committed');
    const cause = this.#id.rejection(error, 'cannot be committed');
    if (!wasResent) throw cause;
    const reason = STALE_EPOCH_ERRORS.has(error)
      ? 'the producer lost its epoch to a successor or a restore before it heard so.'
      : `its coordinator has rejected a repetition of the commit with ${error}.`;
    throw new UnconfirmedCommitError(reason, cause);
  }

  /**
   * Fails waiting and later requests to add partitions or offsets, and a later commit(). An abort is still possible.
   */
  cancel(reason: TidemarkError): void {
    this.#cancelled ??= reason;
  }

  /** Aborts a cancelled transaction. A coordinator that does not get the request aborts it on timeout. */
  async abort(leftMs: number): Promise<void> {
    await inTime(this.#id.session, this.sendAbort(), leftMs).catch(ignore);
    // Request the next epoch immediately. After a coordinator failover, Apache Kafka would no longer know that the next
    // epoch belongs to this producer.
    if (this.#id.isShared) this.#id.begin().catch(ignore);
  }

  /**
   * Replaces an error about a stale epoch with an error that names the cause: either the producer was fenced, or the
   * cluster aborted the transaction. Returns other errors unchanged.
   */
  async explain(error: unknown): Promise<unknown> {
    const { isShared, timeouts } = this.#id;
    if (!(error instanceof TidemarkError) || !STALE_EPOCH_ERRORS.has(error.code)) return error;
    const rejection = isShared
      ? await this.#id.begin().then(ignore, (reason: TidemarkError) => reason)
      : undefined;
    if (rejection?.code === 'PRODUCER_FENCED') return rejection;
    const reason =
      error.code === 'INVALID_PRODUCER_ID_MAPPING' && this.#state !== 'ongoing'
        ? 'Its transactionalId had expired after transactional.id.expiration.ms without a transaction'
        : `It took longer than the transactionTimeoutMs of ${timeouts.timeoutMs}`;
    const message = `The cluster has aborted the transaction, so readers of committed records see nothing of it. ${reason}, or the cluster was restored or has lost power. Run it again.`;
    return new TidemarkError('TRANSACTION_ABORTABLE', message, { cause: error });
  }

  /**
   * Asks the coordinator to abort, and resolves to the error code of its response. Repeated calls share one request.
   */
  sendAbort(): Promise<ErrorCode> {
    if (this.#state === 'unknown') return Promise.resolve('NONE');
    this.#abortResponse ??= this.#end(false).then(({ error }) => error);
    return this.#abortResponse;
  }

  /**
   * Determines the outcome of a commit that got no response, by sending an abort. The coordinator rejects the abort
   * with INVALID_TXN_STATE if the transaction has committed. Resolves only in that case.
   */
  async #settleCommit(cause: TidemarkError): Promise<undefined> {
    const error = await inTime(this.#id.session, this.sendAbort(), 0).catch(ignore);
    if (error === 'INVALID_TXN_STATE') {
      // The transaction has committed. Repeat the commit only to get the next epoch from its response.
      this.#end(true).catch(ignore);
      return;
    }
    if (error !== 'NONE')
      throw new UnconfirmedCommitError(`its coordinator does not say. ${cause.message}`, cause);
    const message = `The transaction was aborted, because its commit did not get through. Run it again. ${cause.message}`;
    throw new TidemarkError('TRANSACTION_ABORTABLE', message, { cause });
  }

  #end(isCommit: boolean) {
    return this.#id.enqueue(() => this.#id.end(this.#identity, isCommit, this.#state === 'ongoing'));
  }

  /** Queues a request that adds partitions or offsets to the transaction. */
  #enqueue(request: () => Promise<void>): Promise<void> {
    if (this.#cancelled !== undefined) return Promise.reject(this.#cancelled);
    if (this.#state === 'unknown') this.#state = 'requested';
    return this.#id.enqueue(request).catch((error) => Promise.reject(this.#cancelled ?? error));
  }

  get #options() {
    return { ...this.#id.timeouts, isCancelled: () => this.#cancelled !== undefined };
  }

  async #add(what: string, send: (identity: NewProducer) => Promise<{ error: ErrorCode }>): Promise<void> {
    let { error } = await send(this.#identity);
    // If a generated transactional id has expired, get a new producer id and retry. This is safe because the
    // transaction has not written anything yet.
    if (error === 'INVALID_PRODUCER_ID_MAPPING' && this.#state !== 'ongoing' && !this.#id.isShared) {
      this.#identity = await this.#id.init();
      this.sequences = this.#id.sequences;
      ({ error } = await send(this.#identity));
    }
    if (error !== 'NONE') throw this.#id.rejection(error, `cannot add ${what}`);
    this.#state = 'ongoing';
  }

  async #addPartitions(): Promise<void> {
    const { client } = this.#id;
    const partitions = this.#joining;
    this.#joining = [];
    const requestOf = ({ producerId, producerEpoch }: NewProducer) => ({
      v3AndBelowTransactionalId: client.key,
      v3AndBelowProducerId: producerId,
      v3AndBelowProducerEpoch: producerEpoch,
      v3AndBelowTopics: Array.from(byTopic(partitions), ([name, infos]) => ({
        name,
        partitions: infos.map(({ partition }) => partition),
      })),
    });
    const options = {
      ...this.#options,
      version: VERSIONS.addPartitions,
      errorOf: errorOfPartitions,
      resultsOf,
    };
    await this.#add('partitions', (own) => client.send(addPartitionsToTxn, requestOf(own), options));
    for (const { id } of partitions) this.#partitions.set(id, 'joined');
    this.listener?.joined();
  }
}

function resultsOf({
  resultsByTopicV3AndBelow,
}: MessageOf<typeof addPartitionsToTxn.response>): TopicResults {
  return resultsByTopicV3AndBelow.map(({ name, resultsByPartition }) => ({
    name,
    partitions: resultsByPartition.map(({ partitionIndex, partitionErrorCode }) => ({
      partitionIndex,
      errorCode: partitionErrorCode,
    })),
  }));
}

/**
 * Returns the error that made the request fail. If the coordinator rejects one partition, it reports
 * OPERATION_NOT_ATTEMPTED for all the others, so any other error code takes precedence.
 */
function errorOfPartitions(response: MessageOf<typeof addPartitionsToTxn.response>): number {
  const errors = resultsOf(response).flatMap(({ partitions }) =>
    partitions.map(({ errorCode }) => errorCode),
  );
  const isReason = (error: number): boolean =>
    error !== errorNumber('NONE') && error !== errorNumber('OPERATION_NOT_ATTEMPTED');
  return errors.find(isReason) ?? errors.find((error) => error !== 0) ?? 0;
}
