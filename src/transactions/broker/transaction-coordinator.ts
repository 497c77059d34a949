import type { BrokerServices, MessageSettings } from '../../engine/broker/broker-services.ts';
import { type ErrorCode, responseError } from '../../engine/common/errors.ts';
import { isRetried } from '../../engine/common/retry.ts';
import { coordinatorPartition, TRANSACTIONS_TOPIC } from '../../engine/core/coordinator-partition.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { RequestContext } from '../../rpc/broker/context.ts';
import { LedShards } from '../../rpc/broker/led-shards.ts';
import { fenceRestored, type PartitionsOfTopic, type ProducerIdentity } from '../core/transaction.ts';
import { TransactionShard } from '../core/transaction-shard.ts';
import { decodeState, encodeState } from '../protocol/transaction-records.ts';
import { addPartitionsToTxn } from '../protocol/transactions.ts';
import { HangingTransactions } from './hanging-transactions.ts';
import { writeMarkers } from './marker-writer.ts';
import { syncCommitted } from './sync-committed.ts';

/** How long join() keeps trying to reach a transaction's coordinator. After that, the client has to retry its write. */
const JOIN_TIMEOUT_MS = 3_000;
const JOIN_RETRY_MS = 5;
/** The maximum size of #owners. If a producer is not in that cache, the broker queries the coordinator again. */
const MAX_CACHED_OWNERS = 10_000;

/** Coordinates the transactions whose partition of __transaction_state this broker leads. */
export class TransactionCoordinator {
  readonly #broker: BrokerServices;
  readonly #shards: LedShards<TransactionShard>;
  readonly #hanging: HangingTransactions;
  /** Maps a serialized request to its pending response. */
  readonly #joining = new Map<string, Promise<ErrorCode>>();
  /** Maps a producer id to its transactional id, which never changes. */
  readonly #owners = new Map<number, string>();
  /** Maps the id of a non-transactional producer to the principal (the user) that requested the id from this broker. */
  readonly principals = new Map<number, string>();
  /** Wakes the broker loop, so that it sends the responses that asynchronous callbacks have queued. */
  readonly #wake: () => void;

  constructor(broker: BrokerServices, { transactions }: MessageSettings, wake: () => void) {
    this.#broker = broker;
    this.#wake = wake;
    this.#hanging = new HangingTransactions(broker);
    const { steadyClock } = broker;
    this.#shards = new LedShards<TransactionShard>(broker, {
      topic: TRANSACTIONS_TOPIC,
      create: (append, epoch, isCurrent, replica) =>
        new TransactionShard({
          ...transactions,
          append: (id, transaction, done) => append([encodeState(id, transaction, steadyClock)], done),
          sync: (done) =>
            syncCommitted(broker, replica, (isSynced) =>
              done(isSynced ? 'NONE' : 'NOT_COORDINATOR', steadyClock.nowMs()),
            ),
          newProducerId: (done) => {
            const onAllocated = (producerId?: number): void => {
              done(producerId, steadyClock.nowMs());
              wake();
            };
            this.#newProducerId().then(onAllocated, () => onAllocated());
          },
          writeMarkers: (marker, done) => {
            void writeMarkers(broker, marker, epoch, isCurrent).then(() => {
              if (isCurrent()) done(steadyClock.nowMs());
              wake();
            });
          },
        }),
      begin: (shard) => shard.finishLoading(),
      replay: (shard, key, value, _producerId, isFromBackup) => {
        const record = decodeState(key, value, steadyClock);
        if (record === undefined) return;
        const { id, transaction } = record;
        shard.replay(id, isFromBackup && transaction !== null ? fenceRestored(transaction) : transaction);
      },
    });
  }

  /** Returns the shard that holds a transactional id, or an error if this broker cannot serve it now. */
  shardOf(
    context: Pick<RequestContext, 'partitionFor'>,
    transactionalId: string,
  ): TransactionShard | ErrorCode {
    return this.#shards.of(context.partitionFor(TRANSACTIONS_TOPIC, transactionalId));
  }

  /** Returns all shards of this broker. If `partitionId` is given, returns only the shard of that partition. */
  allShards(partitionId = -1): readonly TransactionShard[] | ErrorCode {
    if (partitionId === -1) return this.#shards.all();
    const shard = this.#shards.forRead(partitionId);
    return typeof shard === 'string' ? shard : [shard];
  }

  /**
   * Asks the transaction's coordinator whether these partitions belong to the producer's transaction. With `shouldAdd`,
   * the coordinator adds them instead. A leader calls this before it accepts a transaction's offsets, or the first
   * records of a TCP producer's transaction (KIP-890).
   *
   * Identical concurrent calls share one promise. Their callers therefore continue in order, and an offset commit
   * cannot overtake an earlier one.
   */
  join(
    transactionalId: string,
    producer: ProducerIdentity,
    topics: readonly PartitionsOfTopic[],
    shouldAdd: boolean,
  ): Promise<ErrorCode> {
    const key = JSON.stringify([transactionalId, producer, topics, shouldAdd]);
    const pending = this.#joining.get(key);
    if (pending !== undefined) return pending;
    const joined = this.#joinWithRetries(transactionalId, producer, topics, shouldAdd);
    this.#joining.set(key, joined);
    void joined.then((error) => {
      this.#joining.delete(key);
      if (error !== 'NONE') return;
      if (this.#owners.size >= MAX_CACHED_OWNERS) this.#owners.clear();
      this.#owners.set(producer.producerId, transactionalId);
    });
    return joined;
  }

  /** Returns the producer's transactional id, if a successful join() on this broker has cached it. */
  ownerOf(producerId: number): string | undefined {
    return this.#owners.get(producerId);
  }

  async #joinWithRetries(...request: Parameters<TransactionCoordinator['join']>): Promise<ErrorCode> {
    const { clock } = this.#broker;
    const deadlineMs = clock.nowMs() + JOIN_TIMEOUT_MS;
    for (;;) {
      const error = await this.#join(...request);
      if (isRetried('coordinator', error) && clock.nowMs() < deadlineMs) {
        await pause(clock, JOIN_RETRY_MS);
        continue;
      }
      // Wake the broker loop, so that it processes the appends and the response that the caller is about to queue.
      this.#wake();
      return error;
    }
  }

  /**
   * Aborts expired and hanging transactions. Also loads the shards that this broker has started to lead, because they
   * may have transactions to complete. Returns true if the broker loop has to run.
   */
  tick(): boolean {
    this.#shards.all();
    this.#hanging.tick();
    return this.#shards.tick();
  }

  close(): void {
    this.#shards.close();
  }

  async #newProducerId(): Promise<number> {
    return (await (await this.#broker.metadata()).newProducer()).producerId;
  }

  async #join(
    transactionalId: string,
    producer: ProducerIdentity,
    topics: readonly PartitionsOfTopic[],
    shouldAdd: boolean,
  ): Promise<ErrorCode> {
    let partition: { readonly id: number; readonly leader: number } | undefined;
    try {
      const { partitions } = (await (await this.#broker.metadata()).find(TRANSACTIONS_TOPIC)) ?? {};
      partition = partitions?.[coordinatorPartition(transactionalId, partitions.length)];
    } catch {
      return 'COORDINATOR_NOT_AVAILABLE';
    }
    // Without the topic, no transactional id can exist.
    if (partition === undefined) return 'INVALID_PRODUCER_ID_MAPPING';
    const request = {
      transactionalId,
      ...producer,
      verifyOnly: !shouldAdd,
      topics: topics.map(({ topic: name, partitions }) => ({ name, partitions: [...partitions] })),
    };
    const response = await this.#broker.peerMessages.request(
      partition.leader,
      addPartitionsToTxn,
      { transactions: [request] },
      {
        version: addPartitionsToTxn.maxVersion,
        timeoutMs: JOIN_TIMEOUT_MS,
        coordinatorPartition: partition.id,
      },
    );
    if (response === undefined) return 'COORDINATOR_NOT_AVAILABLE';
    const errors = response.resultsByTransaction.flatMap(({ topicResults }) =>
      topicResults.flatMap(({ resultsByPartition }) =>
        resultsByPartition.map(({ partitionErrorCode }) => responseError(partitionErrorCode)),
      ),
    );
    return errors.find((error) => error !== 'NONE') ?? responseError(response.errorCode);
  }
}
