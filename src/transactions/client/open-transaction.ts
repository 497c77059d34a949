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

/** The transaction may or may not be committed. After any other error, it is not. */
export class UnconfirmedCommitError extends TidemarkError {
  constructor(reason: string, cause: TidemarkError) {
    super('REQUEST_TIMED_OUT', `The transaction may be committed, but ${reason}`, { cause });
  }
}

/**
 * The requests of one transaction. They all carry its identity, and stop when it is cancelled. So work that has waited
 * beyond the end of its transaction cannot join the next one.
 */
export class OpenTransaction implements TransactionContext {
  listener?: TransactionContext['listener'];
  sequences: TransactionContext['sequences'];
  readonly #id: TransactionalId;
  #identity: NewProducer;
  /** Keyed by partition id. */
  readonly #partitions = new Map<number, 'joining' | 'joined'>();
  #joining: PartitionInfo[] = [];
  /** What the coordinator knows of this transaction. It starts it with the first partition or group. */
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
      // One request adds all partitions that are joined in this tick or while another request is in flight.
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

  /** Call it once all writes have succeeded. A transaction without records or offsets sends no request. */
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
    if (!wasResent || !STALE_EPOCH_ERRORS.has(error)) throw cause;
    throw new UnconfirmedCommitError(
      'the producer lost its epoch to a successor or a restore before it heard so.',
      cause,
    );
  }

  /** Fails the requests that are waiting, and all later ones. */
  cancel(reason: TidemarkError): void {
    this.#cancelled ??= reason;
  }

  /** Aborts a cancelled transaction. A coordinator that does not get the request aborts it on timeout. */
  async abort(leftMs: number): Promise<void> {
    await inTime(this.#id.session, this.sendAbort(), leftMs).catch(ignore);
    // The next epoch is requested at once, because after a failover Apache Kafka no longer knows whose it is.
    if (this.#id.isShared) this.#id.begin().catch(ignore);
  }

  /** Asks the coordinator why a request of this transaction has had a stale epoch. Returns other errors unchanged. */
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

  /** Resolves to the coordinator's response. */
  sendAbort(): Promise<ErrorCode> {
    if (this.#state === 'unknown') return Promise.resolve('NONE');
    this.#abortResponse ??= this.#end(false).then(({ error }) => error);
    return this.#abortResponse;
  }

  /** Settles a commit without a response by an abort, which is rejected if the transaction has committed. */
  async #settleCommit(cause: TidemarkError): Promise<undefined> {
    const error = await inTime(this.#id.session, this.sendAbort(), 0).catch(ignore);
    if (error === 'INVALID_TXN_STATE') {
      // The repeated commit only fetches the next epoch.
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

  /** Queues a request that adds to the transaction. */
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
    // A generated id has expired. Nothing is written before the first addition, so the identity can still change.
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

/** If one partition is rejected, none is added, and the others have OPERATION_NOT_ATTEMPTED. */
function errorOfPartitions(response: MessageOf<typeof addPartitionsToTxn.response>): number {
  const errors = resultsOf(response).flatMap(({ partitions }) =>
    partitions.map(({ errorCode }) => errorCode),
  );
  const isReason = (error: number): boolean =>
    error !== errorNumber('NONE') && error !== errorNumber('OPERATION_NOT_ATTEMPTED');
  return errors.find(isReason) ?? errors.find((error) => error !== 0) ?? 0;
}
