import { decompress, inputCostOf } from '../../../engine/log/batch/codecs.ts';
import {
  checkProducedBatch,
  codecOf,
  readAttributes,
  readRecordCount,
} from '../../../engine/log/batch/record-batch.ts';
import { type Decompress, readRecords } from '../../../engine/log/batch/record-batch-reader.ts';
import { DECOMPRESSED_BURST_BYTES, MAX_INLINE_DECOMPRESSED_BYTES } from '../../limits.ts';

/**
 * The cost of one record, in decompressed bytes. Decoding a record and listing it in the response takes about as long
 * as decompressing this many bytes.
 */
const RECORD_COST_BYTES = 256;

/**
 * Returns the indexes of the records that have no key, and adds the cost of the search to `decompressed.bytes`. Returns
 * an empty array if the search would block the broker for too long, or if the batch cannot be decoded.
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
    // Count the maximum first, and correct it afterwards. If decompress() throws, it may have done that much work.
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
