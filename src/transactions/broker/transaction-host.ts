import type { ErrorCode } from '../../engine/common/errors.ts';
import type { ProducerIdentity, TopicPartitions } from '../core/transaction.ts';
import type { TransactionShard } from '../core/transaction-shard.ts';

/** The transactions that a broker coordinates, and its access to the coordinators on other brokers. */
export interface TransactionHost {
  /**
   * Returns the transactional ids that a partition of __transaction_state stores, or an error if this broker
   * cannot serve them now.
   */
  shardOf(partitionId: number): TransactionShard | ErrorCode;
  allShards(): readonly TransactionShard[] | ErrorCode;
  /**
   * Asks the coordinator whether these partitions belong to the producer's transaction. With `isNew`, the
   * coordinator adds them to it. A leader does this before it takes the first records of a transaction
   * (KIP-890).
   */
  join(
    transactionalId: string,
    producer: ProducerIdentity,
    topics: readonly TopicPartitions[],
    isNew: boolean,
  ): Promise<ErrorCode>;
  /**
   * The result of the last batch that waits for join(), by partition and producer. It is NONE if the batch
   * was appended.
   */
  readonly waitingBatches: Map<string, Promise<ErrorCode>>;
  /**
   * Returns the transactional id for which this producer has joined a transaction through this broker, if it
   * is known.
   */
  ownerOf(producerId: number): string | undefined;
  /** Maps the id of a producer without transactions to the principal that got it from this broker. */
  readonly givenTo: Map<number, string>;
}
