// Keys and values of the records in __transaction_state, as Kafka stores them.

import type { SteadyClock } from '../../engine/common/wall-time.ts';
import {
  array,
  int8,
  int16,
  int32,
  int64,
  nullableStructArray,
  string,
  timestamp,
} from '../../rpc/protocol/schema/fields.ts';
import { VersionedSchema } from '../../rpc/protocol/schema/message.ts';
import { unlessMalformed } from '../../rpc/protocol/schema/reader.ts';
import { TRANSACTION_STATES, type TransactionMetadata } from '../core/transaction.ts';

export const transactionKey = new VersionedSchema({ transactionalId: string() }, { versions: [0, 0] });

export const transactionValue = new VersionedSchema(
  {
    producerId: int64(),
    /** The producer id that the current one has replaced, or -1. */
    previousProducerId: int64({ from: 1, tag: 0, default: -1 }),
    /** The producer id after this transaction, if the epochs of the current one are exhausted. */
    nextProducerId: int64({ from: 1, tag: 1, default: -1 }),
    producerEpoch: int16(),
    /** Set only for a transaction that a producer keeps when it restarts (KIP-939). */
    nextProducerEpoch: int16({ from: 1, tag: 3, default: -1 }),
    transactionTimeoutMs: int32(),
    transactionStatus: int8(),
    transactionPartitions: nullableStructArray({ topic: string(), partitionIds: array(int32()) }),
    transactionLastUpdateTimestampMs: timestamp(),
    transactionStartTimestampMs: timestamp(),
    clientTransactionVersion: int16({ from: 1, tag: 2 }),
  },
  { versions: [0, 1], flexibleFrom: 1 },
);

/** Encodes the state of a transactional id as a record. A null state becomes a tombstone, which deletes the id. */
export function encodeState(
  transactionalId: string,
  transaction: TransactionMetadata | null,
  clock: SteadyClock,
): { key: Buffer; value: Buffer | null } {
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

/** Decodes a record of __transaction_state. Returns undefined for a malformed record, so that loading can skip it. */
export function decodeState(
  key: Uint8Array,
  value: Uint8Array | null,
  clock: SteadyClock,
): { readonly id: string; readonly transaction: TransactionMetadata | null } | undefined {
  return unlessMalformed(() => {
    const { transactionalId: id } = transactionKey.decode(key);
    if (value === null) return { id, transaction: null };
    const stored = transactionValue.decode(value);
    const state = TRANSACTION_STATES[stored.transactionStatus];
    if (state === undefined) return undefined;
    const { producerId, producerEpoch, previousProducerId, nextProducerId } = stored;
    const transaction: TransactionMetadata = {
      state,
      producerId,
      producerEpoch,
      previousProducerId,
      nextProducerId,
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
  });
}
