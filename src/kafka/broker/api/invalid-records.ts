import { decompress, inputCostOf } from '../../../engine/log/batch/codecs.ts';
import {
  checkProducedBatch,
  codecOf,
  readAttributes,
  readRecordCount,
} from '../../../engine/log/batch/record-batch.ts';
import { type Decompress, readRecords } from '../../../engine/log/batch/record-batch-reader.ts';
import { DECOMPRESSED_BURST_BYTES, MAX_INLINE_DECOMPRESSED_BYTES } from '../../limits.ts';

/** Decoding a record and naming it in the response take about as long as decompressing this much. */
const RECORD_COST_BYTES = 256;

/**
 * Returns the indexes of the records that have no key. The work counts toward the request's `decompressed` bytes.
 * Returns none if it would block the broker for long, or if the batch cannot be decoded.
 */
export function recordsWithoutKey(batch: Uint8Array, decompressed: { bytes: number }): number[] {
  const { length } = batch;
  if (checkProducedBatch(batch, 0, length, length) !== 0) return [];
  const inputCost = inputCostOf(codecOf(readAttributes(batch, 0)), length);
  const cost = inputCost + RECORD_COST_BYTES * readRecordCount(batch, 0);
  if (inputCost > MAX_INLINE_DECOMPRESSED_BYTES || decompressed.bytes + cost > DECOMPRESSED_BURST_BYTES)
    return [];
  decompressed.bytes += cost;
  const counting: Decompress = (codec, bytes, limitBytes) => {
    // A failed decompression may have taken as long as the largest one.
    decompressed.bytes += limitBytes;
    const records = decompress(codec, bytes, limitBytes);
    decompressed.bytes += records.length - limitBytes;
    return records;
  };
  const indexes: number[] = [];
  let index = 0;
  try {
    readRecords(
      batch,
      0,
      length,
      (_offset, _timestamp, key) => {
        if (key === null) indexes.push(index);
        index++;
      },
      { decompress: counting, maxDecompressedBytes: MAX_INLINE_DECOMPRESSED_BYTES },
    );
  } catch {
    return [];
  }
  return indexes;
}
