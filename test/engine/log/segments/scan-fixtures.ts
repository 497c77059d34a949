import { batchBytes, nextOffset } from '../../../../src/engine/log/batch/record-batch.ts';
import type { DiskFile } from '../../../../src/engine/log/files/disk.ts';
import type { ScanOptions } from '../../../../src/engine/log/segments/scan.ts';
import { TEST_DATE_MS } from '../../../tools/date.ts';
import { encodeBatch } from '../batch/record-batch-fixtures.ts';

/** A read-only file. Each read overwrites the bytes of the last one, as a disk may do. */
export function fileOf(bytes: Uint8Array, path = 't-0/00000000000000000000.log'): DiskFile {
  let last: Buffer | undefined;
  const reject = (): never => {
    throw new Error('this file only reads');
  };
  return {
    path,
    size: bytes.length,
    read: (position, length) => {
      last?.fill(0xaa);
      last = Buffer.from(bytes.slice(position, position + length));
      return last;
    },
    write: reject,
    truncate: reject,
    sync: reject,
    close: () => undefined,
  };
}

export interface SegmentOptions {
  readonly batches?: number;
  readonly recordsPerBatch?: number;
  readonly valueBytes?: number;
  readonly baseOffset?: number;
  /** By the number of the batch. */
  readonly epoch?: (batch: number) => number;
  /** The number of offsets that are skipped before a batch. */
  readonly gap?: (batch: number) => number;
}

export interface Segment {
  readonly bytes: Buffer;
  /** The position of each batch, and the end of the last one. */
  readonly positions: readonly number[];
  readonly offsets: readonly number[];
}

/** The bytes of a segment file: batches one after the other. */
export function segmentOf(options: SegmentOptions = {}): Segment {
  const { batches = 5, recordsPerBatch = 3, valueBytes = 20, baseOffset = 0 } = options;
  const { epoch = () => 0, gap = () => 0 } = options;
  const pieces: Uint8Array[] = [];
  const positions = [0];
  const offsets: number[] = [];
  let next = baseOffset;
  for (let batch = 0; batch < batches; batch++) {
    next += gap(batch);
    offsets.push(next);
    const records = Array.from({ length: recordsPerBatch }, (_, n) => ({
      timestamp: TEST_DATE_MS + next + n,
      key: Buffer.from(`key ${next + n}`),
      value: Buffer.alloc(valueBytes, 1 + ((next + n) % 255)),
    }));
    const bytes = encodeBatch(records, {
      baseOffset: next,
      leaderEpoch: epoch(batch),
      capacityBytes: 1 << 26,
    });
    pieces.push(bytes);
    positions.push((positions.at(-1) as number) + batchBytes(bytes, 0));
    next = nextOffset(bytes, 0);
  }
  offsets.push(next);
  return { bytes: Buffer.concat(pieces), positions, offsets };
}

export const fromStart: ScanOptions = { position: 0, offset: 0 };
