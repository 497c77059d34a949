// Keys and values of the records in __transaction_state, as Kafka stores them.
import {
  array,
  int8,
  int16,
  int32,
  int64,
  nullableArray,
  string,
  struct,
  timestamp,
} from '../../rpc/protocol/schema/fields.ts';
import { VersionedSchema } from '../../rpc/protocol/schema/message.ts';

export const transactionKey = new VersionedSchema({ transactionalId: string() }, { versions: [0, 0] });

export const transactionValue = new VersionedSchema(
  {
    producerId: int64(),
    /** The producer id of the last transaction, if it was another one because its epochs had run out. */
    previousProducerId: int64({ from: 1, tag: 0, default: -1 }),
    /** The producer id after the end of this transaction, if the epochs of the present one run out. */
    nextProducerId: int64({ from: 1, tag: 1, default: -1 }),
    producerEpoch: int16(),
    /** Set only for a transaction that a producer keeps when it restarts (KIP-939). */
    nextProducerEpoch: int16({ from: 1, tag: 3, default: -1 }),
    transactionTimeoutMs: int32(),
    transactionStatus: int8(),
    transactionPartitions: nullableArray(struct({ topic: string(), partitionIds: array(int32()) })),
    transactionLastUpdateTimestampMs: timestamp(),
    transactionStartTimestampMs: timestamp(),
    clientTransactionVersion: int16({ from: 1, tag: 2 }),
  },
  { versions: [0, 1], flexibleFrom: 1 },
);
