import type { ProducedBatch } from '../../common/types.ts';
import {
  isControl,
  isTransactional,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseSequence,
  readMaxTimestamp,
  readProducerEpoch,
  readProducerId,
  readRecordCount,
} from './record-batch.ts';
import { readMarker } from './transaction-marker.ts';

/** Returns what a partition remembers of the batch. Undefined if its producer is not idempotent. */
export function producedBatch(bytes: Uint8Array, at: number): ProducedBatch | undefined {
  const producerId = readProducerId(bytes, at);
  if (producerId < 0 || !Number.isSafeInteger(producerId)) return undefined;
  const batch = {
    producerId,
    producerEpoch: readProducerEpoch(bytes, at),
    firstSequence: readBaseSequence(bytes, at),
    baseOffset: readBaseOffset(bytes, at),
    nextOffset: nextOffset(bytes, at),
    timestamp: readMaxTimestamp(bytes, at),
  };
  const attributes = readAttributes(bytes, at);
  // A batch is empty after compaction has removed its records. Its transaction has ended.
  if (!isTransactional(attributes) || readRecordCount(bytes, at) === 0) return batch;
  const transaction = isControl(attributes) ? readMarker(bytes, at) : 'records';
  return transaction === undefined ? batch : { ...batch, transaction };
}
