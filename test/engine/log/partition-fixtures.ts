import { encodeEpochs } from '../../../src/engine/log/files/checkpoint-files.ts';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import {
  EPOCHS_FILE,
  INDEX_SUFFIX,
  LOG_SUFFIX,
  segmentFile,
  stampSeedOf,
  TIME_INDEX_SUFFIX,
} from '../../../src/engine/log/files/file-names.ts';
import {
  encodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
  type LogCheckpoint,
  NO_CHECKPOINT,
} from '../../../src/engine/log/files/logs-checkpoint.ts';
import { brokerFilePath } from '../../../src/engine/log/recovery/inspection.ts';
import { scanSegment } from '../../../src/engine/log/segments/segment-scan.ts';
import { restamped } from './batch/record-batch-fixtures.ts';
import { type Segment, type SegmentOptions, segmentOf } from './segments/scan-fixtures.ts';

export interface PartitionOptions extends SegmentOptions {
  readonly directory?: string;
  readonly segments?: number;
}

export interface WrittenSegment extends Segment {
  readonly path: string;
  readonly baseOffset: number;
}

export function put(disk: Disk, path: string, bytes: Uint8Array): void {
  const file = disk.open(path, 'create');
  file.truncate(0);
  file.write(0, [bytes]);
  file.close();
}

export function get(disk: Disk, path: string): Buffer {
  const file = disk.open(path);
  const bytes = Buffer.from(file.read(0, file.size));
  file.close();
  return bytes;
}

/** Flips bits of one byte. A negative position counts from the end. */
export function flip(disk: Disk, path: string, position: number, bits = 1): void {
  const bytes = get(disk, path);
  const at = position < 0 ? bytes.length + position : position;
  bytes[at] ^= bits;
  put(disk, path, bytes);
}

/**
 * Writes a partition as after a clean stop, with segments, indexes and epochs. Each segment has an epoch of
 * its own.
 */
export function writePartition(disk: Disk, options: PartitionOptions = {}): WrittenSegment[] {
  const { directory = 't-0', segments = 3, baseOffset = 0 } = options;
  disk.makeDirectory(directory);
  const written: WrittenSegment[] = [];
  let next = baseOffset;
  for (let n = 0; n < segments; n++) {
    const segment = segmentOf({ batches: 6, valueBytes: 1500, epoch: () => n, ...options, baseOffset: next });
    const path = (suffix: string): string => `${directory}/${segmentFile(next, suffix)}`;
    const bytes = restamped(segment.bytes, stampSeedOf(directory));
    put(disk, path(LOG_SUFFIX), bytes);
    const file = disk.open(path(LOG_SUFFIX));
    const found = scanSegment(file, { baseOffset: next, intervalBytes: 4096 });
    put(disk, path(INDEX_SUFFIX), Buffer.from(found.offsets));
    put(disk, path(TIME_INDEX_SUFFIX), Buffer.from(found.times));
    file.close();
    written.push({ ...segment, bytes, path: path(LOG_SUFFIX), baseOffset: next });
    next = segment.offsets.at(-1) as number;
  }
  const epochs = written.map(({ baseOffset: startOffset }, epoch) => ({ epoch, startOffset }));
  put(disk, `${directory}/${EPOCHS_FILE}`, encodeEpochs(epochs));
  return written;
}

/** Writes a broker's checkpoint, with these logs by directory name. */
export function putCheckpoint(
  disk: Disk,
  broker: string,
  entries: Record<string, Partial<LogCheckpoint>>,
): void {
  const logs = new Map(
    Object.entries(entries).map(([name, entry]) => [name, { ...NO_CHECKPOINT, ...entry }]),
  );
  put(disk, brokerFilePath(broker, LOGS_CHECKPOINT_FILE), encodeLogsCheckpoint({ directoryId: '', logs }));
}

/** Yields these bytes with each of their bits flipped, cut at each length, and doubled. */
export function* corruptVersionsOf(intact: Buffer): Generator<Buffer> {
  for (let bit = 0; bit < intact.length * 8; bit++) {
    const bytes = Buffer.from(intact);
    bytes[bit >> 3] ^= 1 << (bit & 7);
    yield bytes;
  }
  for (let length = 0; length < intact.length; length++) yield intact.subarray(0, length);
  yield Buffer.concat([intact, intact]);
}
