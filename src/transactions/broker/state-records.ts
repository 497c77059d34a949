import type { SteadyClock } from '../../engine/common/wall-time.ts';
import type { StoredRecord } from '../../rpc/broker/led-shards.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import { NO_ID, TRANSACTION_STATES, type Transaction } from '../core/transaction.ts';
import { transactionKey, transactionValue } from '../protocol/transaction-records.ts';

/** Encodes the state of a transactional id as Kafka stores it in __transaction_state. Null deletes the id. */
export function encodeState(
  transactionalId: string,
  transaction: Transaction | null,
  clock: SteadyClock,
): StoredRecord {
  const key = transactionKey.encode({ transactionalId });
  if (transaction === null) return { key, value: null };
  const { state, topics, timeoutMs, updatedAtMs, startedAtMs, version, ...ids } = transaction;
  const partitions = topics.map(({ topic, partitions }) => ({ topic, partitionIds: [...partitions] }));
  const value = transactionValue.encode({
    ...ids,
    transactionTimeoutMs: timeoutMs,
    transactionStatus: TRANSACTION_STATES.indexOf(state),
    // Kafka stores null for an id without a transaction.
    transactionPartitions: state === 'Empty' ? null : partitions,
    transactionLastUpdateTimestampMs: clock.toWall(updatedAtMs),
    transactionStartTimestampMs: clock.toWall(startedAtMs),
    clientTransactionVersion: version,
  });
  return { key, value };
}

/** Returns undefined for a malformed record, because any client can write to the topic. */
export function decodeState(
  key: Uint8Array,
  value: Uint8Array | null,
  clock: SteadyClock,
): { readonly id: string; readonly transaction: Transaction | null } | undefined {
  try {
    const { transactionalId: id } = transactionKey.decode(key);
    if (value === null) return { id, transaction: null };
    const stored = transactionValue.decode(value);
    const state = TRANSACTION_STATES[stored.transactionStatus];
    if (state === undefined) return undefined;
    const { producerId, producerEpoch, previousProducerId, nextProducerId } = stored;
    const transaction: Transaction = {
      state,
      producerId,
      producerEpoch,
      previousProducerId,
      nextProducerId,
      lastEpoch: NO_ID,
      timeoutMs: stored.transactionTimeoutMs,
      topics: (stored.transactionPartitions ?? []).map(({ topic, partitionIds: partitions }) => ({
        topic,
        partitions,
      })),
      startedAtMs: clock.fromWall(stored.transactionStartTimestampMs),
      updatedAtMs: clock.fromWall(stored.transactionLastUpdateTimestampMs),
      version: stored.clientTransactionVersion,
    };
    return { id, transaction };
  } catch (error) {
    if (error instanceof MalformedMessageError) return undefined;
    throw error;
  }
}
