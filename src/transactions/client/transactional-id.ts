import type { TransactionContext } from '../../engine/client/send-buffer.ts';
import type { Session } from '../../engine/client/session.ts';
import { type ErrorCode, errorNumber, responseError, TidemarkError } from '../../engine/common/errors.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import { nowMs } from '../../engine/platform/clock.ts';
import type { NewProducer } from '../../engine/shared/client-messages.ts';
import { CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import type { Decoded } from '../../rpc/protocol/schema/message.ts';
import type { Partially } from '../../rpc/protocol/schema/types.ts';
import {
  addOffsetsToTxn,
  addPartitionsToTxn,
  describeTransactions,
  endTxn,
  initProducerId,
  txnOffsetCommit,
} from '../protocol/transactions.ts';

/** The offsets of a group, and the member that commits them, in the fields of a request. */
export type TransactionOffsets = Omit<
  Partially<Decoded<typeof txnOffsetCommit.request>>,
  'transactionalId' | 'groupId' | 'producerId' | 'producerEpoch'
>;

type IdState = Decoded<typeof describeTransactions.response>['transactionStates'][number];

/** After this time another broker may coordinate the id. All requests may come twice. */
const ATTEMPT_MS = 3_000;
const CLIENT_ID = 'tidemark';
/** The newest versions that clients use, and that name topics. */
const VERSIONS = { init: 5, addPartitions: 3, commitOffsets: 5 };

/**
 * Another producer has the id now, or the coordinator has aborted the transaction because its time was up.
 */
const FENCING: ReadonlySet<ErrorCode> = new Set([
  'INVALID_PRODUCER_EPOCH',
  'INVALID_PRODUCER_ID_MAPPING',
  'PRODUCER_FENCED',
]);

/**
 * A transactional id, as its producer uses it: the identity that the coordinator has given it, and the
 * partitions of the transaction under way. Its requests go one after the other, because the coordinator
 * refuses two at once.
 */
export class TransactionalId implements TransactionContext {
  readonly id: string;
  readonly timeoutMs: number;
  listener?: TransactionContext['listener'];
  readonly #client: CoordinatorClient;
  readonly #isShared: boolean;
  /** Each transaction has its own identity, unless the cluster is older than Apache Kafka 4.0. */
  #identity: NewProducer | undefined;
  /**
   * The coordinator may have another identity for this producer: an answer is missing, or it has to ask for a
   * new one.
   */
  #isUncertain = false;
  /** Maps the ids of partitions to whether they belong to the transaction, or are being added. */
  readonly #partitions = new Map<number, 'joining' | 'joined'>();
  #joining: PartitionInfo[] = [];
  /** When the coordinator may have begun the transaction; -1 if it knows of none. */
  #startedAtMs = -1;
  #lastRequest: Promise<unknown> = Promise.resolve();
  /** Set for good once another producer has the id. */
  #fenced: TidemarkError | undefined;

  /** `isShared`: other producers may use the id too. */
  constructor(session: Session, id: string, isShared: boolean, timeoutMs: number) {
    this.id = id;
    this.#isShared = isShared;
    this.timeoutMs = timeoutMs;
    this.#client = new CoordinatorClient(session, id, CLIENT_ID, 'transactional id');
  }

  /**
   * Gets an identity, unless it has one. The first time, this fences earlier producers of the id, and aborts
   * their transaction.
   */
  begin(): Promise<void> {
    return this.#inTurn(async () => {
      if (this.#fenced !== undefined) throw this.#fenced;
      if (this.#identity !== undefined && !this.#isUncertain) return;
      try {
        this.#identity = await this.#initialize(this.#isShared ? this.#identity : undefined);
      } catch (error) {
        const reason = await this.explain(error);
        if (reason === error || this.#fenced !== undefined) throw reason;
        this.#identity = await this.#initialize(undefined);
      }
      this.#isUncertain = false;
    });
  }

  join(partition: PartitionInfo): NewProducer | undefined {
    const state = this.#partitions.get(partition.id);
    if (state === 'joined') return this.#identity;
    if (state === undefined) {
      this.#partitions.set(partition.id, 'joining');
      // One request adds all partitions that are found in this turn, and while another request is under way.
      if (this.#joining.push(partition) === 1) void this.#inTurn(() => this.#addPartitions());
    }
    return undefined;
  }

  /**
   * The group gets these offsets if the transaction is committed. `offsets` is called only when the request
   * is sent, because a rebalance may have begun meanwhile.
   */
  commitOffsets(group: CoordinatorClient, offsets: () => TransactionOffsets): Promise<void> {
    return this.#inTurn(async () => {
      const producer = this.#begun();
      const common = { transactionalId: this.id, groupId: group.key, ...producer };
      const { error } = await this.#client.send(addOffsetsToTxn, common, this.#patience);
      if (error !== 'NONE') throw this.#refused(error, 'cannot take offsets');
      const { error: refusal } = await group.send(
        txnOffsetCommit,
        { ...common, ...offsets() },
        {
          ...this.#patience,
          version: VERSIONS.commitOffsets,
          errorOf: (response) => response.topics[0]?.partitions[0]?.errorCode ?? errorNumber('NONE'),
        },
      );
      if (refusal !== 'NONE')
        throw new TidemarkError(
          refusal,
          `Offsets of group '${group.key}' were not committed in the transaction: ${refusal}.`,
        );
    });
  }

  /** A transaction without records and offsets costs no request. */
  async commit(): Promise<void> {
    try {
      await this.#end(true);
    } catch (error) {
      if (!(error instanceof TidemarkError) || !error.retriable) throw error;
      // Whether it is committed is unknown. An abort settles that: it is refused if the transaction is
      // committed.
      const code = await this.abort().then(
        () => 'NONE',
        (refusal) => refusal.code,
      );
      if (code === 'INVALID_TXN_STATE') return;
      const fate =
        code === 'NONE'
          ? 'It was aborted. Run it again.'
          : 'It may be committed all the same: the cluster decides that once it answers again.';
      throw new TidemarkError(
        error.code,
        `The transaction was not committed within ${this.timeoutMs} ms. ${fate}`,
        { cause: error },
      );
    }
  }

  abort(): Promise<void> {
    this.#joining = [];
    return this.#end(false);
  }

  /**
   * Explains why the coordinator has given this producer up, if the error says that it has. Returns any other
   * error as it is.
   */
  async explain<T>(error: T): Promise<T | TidemarkError> {
    if (!(error instanceof TidemarkError) || !FENCING.has(error.code) || this.#identity === undefined)
      return error;
    let present: IdState | undefined;
    try {
      if (this.#isShared) present = await this.#describe();
    } catch {
      return error;
    }
    if (present === undefined || this.#isOwn(present, this.#identity)) {
      const why = this.#isOverdue ? `It was not finished within ${this.timeoutMs} ms` : 'It was interrupted';
      return new TidemarkError(
        'TRANSACTION_ABORTABLE',
        `The cluster has aborted the transaction: readers of committed records see nothing of it. ${why}. Run it again; if it needs longer, raise transactionTimeoutMs.`,
        { cause: error },
      );
    }
    const { producerId, producerEpoch } = this.#identity;
    this.#fenced = new TidemarkError(
      'PRODUCER_FENCED',
      `Another producer has taken over the transactionalId '${this.id}': producer ${present.producerId} in epoch ${present.producerEpoch}. This one, producer ${producerId} in epoch ${producerEpoch}, cannot write transactions any more, and what it had not committed by then was aborted. Close it, or give each producer an id of its own.`,
      { cause: error },
    );
    return this.#fenced;
  }

  get #isOverdue(): boolean {
    return this.#startedAtMs >= 0 && nowMs() - this.#startedAtMs >= this.timeoutMs;
  }

  /**
   * Whether the id can have this state without another producer. The end of a transaction takes an epoch, and
   * two if the coordinator aborts it.
   */
  #isOwn({ producerId, producerEpoch, transactionState }: IdState, own: NewProducer): boolean {
    const isEnded = /Commit|Abort/.test(transactionState);
    const isTimedOut = this.#isOverdue && transactionState.endsWith('Abort');
    const epochs = isTimedOut ? 2 : isEnded ? 1 : 0;
    return producerId === own.producerId && producerEpoch - own.producerEpoch <= epochs;
  }

  #end(isCommit: boolean): Promise<void> {
    return this.#inTurn(async () => {
      this.#partitions.clear();
      if (this.#startedAtMs < 0) return;
      const request = { transactionalId: this.id, ...this.#begun(), committed: isCommit };
      this.#isUncertain = true;
      const { response, error } = await this.#client.send(endTxn, request, this.#patience);
      // Apache Kafka gives this answer if it has aborted the transaction because its time was up.
      if (isCommit && error === 'INVALID_TXN_STATE')
        throw this.#refused('PRODUCER_FENCED', 'cannot be committed');
      if (error !== 'NONE') throw this.#refused(error, `cannot ${isCommit ? 'be committed' : 'be aborted'}`);
      this.#startedAtMs = -1;
      const { producerId, producerEpoch } = response;
      if (producerId >= 0) this.#identity = { producerId, producerEpoch };
      // Without a new epoch, batches of the aborted transaction could still arrive.
      this.#isUncertain = producerId < 0 && !isCommit;
    });
  }

  get #patience(): { readonly timeoutMs: number; readonly attemptMs: number } {
    return { timeoutMs: this.timeoutMs, attemptMs: ATTEMPT_MS };
  }

  /** From here on the coordinator may know of the transaction. */
  #begun(): NewProducer {
    if (this.#identity === undefined) throw new Error('the transaction has not begun');
    if (this.#startedAtMs < 0) this.#startedAtMs = nowMs();
    return this.#identity;
  }

  #inTurn<T>(request: () => Promise<T>): Promise<T> {
    const done = this.#lastRequest.then(request);
    this.#lastRequest = done.catch(() => undefined);
    return done;
  }

  /** `last` is the identity that this producer has had until now. */
  async #initialize(last: NewProducer | undefined): Promise<NewProducer> {
    const request = { transactionalId: this.id, transactionTimeoutMs: this.timeoutMs, ...last };
    const options = { ...this.#patience, version: VERSIONS.init };
    const { response, error } = await this.#client.send(initProducerId, request, options);
    if (error === 'INVALID_TRANSACTION_TIMEOUT') {
      const sentence = `The cluster does not allow a transactionTimeoutMs of ${this.timeoutMs}. Lower it, or raise transaction.max.timeout.ms.`;
      throw new TidemarkError(error, sentence);
    }
    if (error !== 'NONE') throw this.#refused(error, 'cannot begin');
    const { producerId, producerEpoch } = response;
    this.#startedAtMs = -1;
    return { producerId, producerEpoch };
  }

  async #addPartitions(): Promise<void> {
    const partitions = this.#joining;
    this.#joining = [];
    if (partitions.length === 0) return;
    const { producerId, producerEpoch } = this.#begun();
    const topics = Array.from(byTopic(partitions), ([name, infos]) => ({
      name,
      partitions: infos.map(({ partition }) => partition),
    }));
    try {
      const { error } = await this.#client.send(
        addPartitionsToTxn,
        {
          v3AndBelowTransactionalId: this.id,
          v3AndBelowProducerId: producerId,
          v3AndBelowProducerEpoch: producerEpoch,
          v3AndBelowTopics: topics,
        },
        { ...this.#patience, version: VERSIONS.addPartitions, errorOf: errorOfPartitions },
      );
      if (error !== 'NONE') throw this.#refused(error, 'cannot take records');
    } catch (error) {
      this.listener?.failed(error as TidemarkError);
      return;
    }
    for (const { id } of partitions) this.#partitions.set(id, 'joined');
    this.listener?.joined();
  }

  /** Resolves to undefined if the cluster has forgotten the id, because it was not used for long. */
  async #describe(): Promise<IdState | undefined> {
    const { response } = await this.#client.send(
      describeTransactions,
      { transactionalIds: [this.id] },
      { ...this.#patience, errorOf: ({ transactionStates }) => transactionStates[0].errorCode },
    );
    const [state] = response.transactionStates;
    return responseError(state.errorCode) === 'NONE' ? state : undefined;
  }

  #refused(error: ErrorCode, what: string): TidemarkError {
    return new TidemarkError(
      error,
      `The transaction ${what}: the coordinator of '${this.id}' answers ${error}.`,
    );
  }
}

/** If one partition is refused, none is added, and the others have an error that says only this. */
function errorOfPartitions({
  resultsByTopicV3AndBelow,
}: Decoded<typeof addPartitionsToTxn.response>): number {
  const errors = resultsByTopicV3AndBelow.flatMap(({ resultsByPartition }) =>
    resultsByPartition.map(({ partitionErrorCode }) => partitionErrorCode),
  );
  const isReason = (error: number): boolean =>
    error !== errorNumber('NONE') && error !== errorNumber('OPERATION_NOT_ATTEMPTED');
  return errors.find(isReason) ?? errors.find((error) => error !== 0) ?? 0;
}
