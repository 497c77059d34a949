// Reads the batches of a segment file in order, and stops at the first that is corrupt. To continue past corruption,
// use segment-walk.ts.

import { nextOffset, readBaseOffset, readLeaderEpoch } from '../batch/record-batch.ts';
import type { DiskFile } from '../files/disk.ts';
import { SegmentReader } from './segment-reader.ts';

export interface ScanOptions {
  /** The position in the file where the scan starts, and the base offset of the batch there. */
  readonly position: number;
  readonly offset: number;
  /** The leader epoch of the batch before the first one. Default: unknown. */
  readonly lastEpoch?: number;
  /** The scan stops after about this many bytes. */
  readonly maxBytes?: number;
  /** The scan stops before a batch that begins here or later. */
  readonly endOffset?: number | undefined;
  /** Called for every valid batch. `bytes` may only be used during the call. */
  readonly onBatch?: (bytes: Uint8Array, at: number, position: number) => void;
}

export interface ScanResult {
  /** The end of the last valid batch. */
  readonly position: number;
  readonly nextOffset: number;
  /** The leader epoch of the last valid batch, or -1 if it is unknown. */
  readonly lastEpoch: number;
  /**
   * Describes the invalid batch at `position`. Undefined if the scan reached the file's end, `maxBytes` or `endOffset`.
   */
  readonly fault: string | undefined;
}

/**
 * Reads batches up to the first invalid batch. A batch is valid if it matches its CRC, and its offset and epoch
 * continue those of the batch before.
 */
export function scan(file: DiskFile | undefined, options: ScanOptions): ScanResult {
  const reader = new SegmentReader(file);
  const { maxBytes = reader.size, endOffset = Number.POSITIVE_INFINITY, onBatch } = options;
  let { position, offset, lastEpoch = -1 } = options;
  const end = Math.min(reader.size, position + maxBytes);
  while (position < end && offset < endOffset) {
    const batch = reader.batchAt(position);
    if (batch === undefined || readBaseOffset(batch, 0) !== offset || readLeaderEpoch(batch, 0) < lastEpoch)
      return { position, nextOffset: offset, lastEpoch, fault: reader.faultAt(position, offset) };
    offset = nextOffset(batch, 0);
    lastEpoch = readLeaderEpoch(batch, 0);
    onBatch?.(batch, 0, position);
    position += batch.length;
  }
  return { position, nextOffset: offset, lastEpoch, fault: undefined };
}
