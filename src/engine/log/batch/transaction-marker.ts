// The marker is the batch with which a transaction ends in a partition. Clients skip it, like all control
// batches. It has the transactional bit, the producer's id and epoch, no sequence number, and one record:
//
//   key     | version i16 = 0 | type i16: 0 abort, 1 commit |
//   value   | version i16 = 0 | epoch of the transaction coordinator i32 |

import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import type { AbortedRecords, TransactionMarker } from '../../common/types.ts';
import { sinceEpochMs, type WallTime } from '../../common/wall-time.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  batchBytes,
  CorruptBatchError,
  codecOf,
  isControl,
  isTransactional,
  nextOffset,
  readAttributes,
  readProducerId,
  readRecordCount,
} from './record-batch.ts';
import { BatchWriter } from './record-batch-writer.ts';
import { VarintReader } from './varint.ts';

const ABORT = 0;
const COMMIT = 1;
const KEY_BYTES = 4;
const VALUE_BYTES = 6;
/** The maximum size of a marker batch. Tidemark's own are smaller. */
const MAX_MARKER_BYTES = 256;

export function encodeMarker(
  producerId: number,
  producerEpoch: number,
  { isCommit, coordinatorEpoch }: TransactionMarker,
  time: WallTime,
): Uint8Array {
  const key = Buffer.alloc(KEY_BYTES);
  key.writeInt16BE(isCommit ? COMMIT : ABORT, 2);
  const value = Buffer.alloc(VALUE_BYTES);
  value.writeInt32BE(coordinatorEpoch, 2);
  const writer = new BatchWriter(MAX_MARKER_BYTES);
  writer.setAttributes(BatchAttribute.CONTROL | BatchAttribute.TRANSACTIONAL);
  writer.setProducer(producerId, producerEpoch, -1);
  writer.tryAppend(sinceEpochMs(time), key, value);
  writer.finishWithCrc(crc32c);
  return writer.bytesView();
}

/** Whether the batch may be a marker, according to its header. */
export function isMarkerHeader(bytes: Uint8Array, at: number): boolean {
  const attributes = readAttributes(bytes, at);
  return isControl(attributes) && isTransactional(attributes) && readProducerId(bytes, at) >= 0;
}

/**
 * Returns undefined if the batch is not a marker. Never throws, because the bytes may be overwritten
 * concurrently.
 */
export function readMarker(bytes: Uint8Array, at: number): TransactionMarker | undefined {
  if (!isMarkerHeader(bytes, at) || codecOf(readAttributes(bytes, at)) !== 0) return undefined;
  if (readRecordCount(bytes, at) < 1) return undefined;
  const end = Math.min(bytes.length, at + batchBytes(bytes, at));
  const reader = new VarintReader(bytes, at + BATCH_HEADER_BYTES, end);
  try {
    reader.readVarint();
    reader.readByte();
    reader.readVarlong();
    reader.readVarint();
    if (reader.readVarint() !== KEY_BYTES) return undefined;
    const type = int32(reader) & 0xffff;
    if (type !== ABORT && type !== COMMIT) return undefined;
    if (reader.readVarint() < VALUE_BYTES) return undefined;
    reader.at += 2;
    return { isCommit: type === COMMIT, coordinatorEpoch: int32(reader) };
  } catch (error) {
    if (error instanceof CorruptBatchError) return undefined;
    throw error;
  }
}

function int32(reader: VarintReader): number {
  const high = (reader.readByte() << 24) | (reader.readByte() << 16);
  return high | (reader.readByte() << 8) | reader.readByte();
}

/** Finds the batches of aborted transactions. */
export class AbortedBatches {
  /** The aborted transactions that has() has not reached yet, sorted by descending first offset. */
  readonly #later: AbortedRecords[];
  /** The producers whose current transaction is aborted. */
  readonly #producers = new Set<number>();

  constructor(aborted: readonly AbortedRecords[]) {
    this.#later = [...aborted].sort((one, other) => other.firstOffset - one.firstOffset);
  }

  /** Whether the batch belongs to an aborted transaction. Call it for each batch in order. */
  has(bytes: Uint8Array, at: number): boolean {
    const attributes = readAttributes(bytes, at);
    if (!isTransactional(attributes)) return false;
    const end = nextOffset(bytes, at);
    for (let last = this.#later.at(-1); last !== undefined && last.firstOffset < end; ) {
      this.#producers.add(last.producerId);
      this.#later.pop();
      last = this.#later.at(-1);
    }
    const producerId = readProducerId(bytes, at);
    // The marker ends the transaction. Later records of the producer belong to another one.
    if (isControl(attributes)) return this.#producers.delete(producerId);
    return this.#producers.has(producerId);
  }
}
