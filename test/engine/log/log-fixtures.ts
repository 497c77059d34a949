// Fixtures for logs, with batches that a test can tell apart.

import { type TopicConfigInput, topicConfig } from '../../../src/engine/common/config.ts';
import { batchBytes, nextOffset } from '../../../src/engine/log/batch/record-batch.ts';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import { readEpochs } from '../../../src/engine/log/files/epoch-list.ts';
import { MemoryDisk } from '../../../src/engine/log/files/memory-disk.ts';
import { OpenFiles } from '../../../src/engine/log/files/open-files.ts';
import { newLog } from '../../../src/engine/log/recovery/known-log.ts';
import { type LogSettings, type OpenedLog, openLog } from '../../../src/engine/log/recovery/open-log.ts';
import type { SegmentLog } from '../../../src/engine/log/segments/segment-log.ts';
import { TEST_DATE_MS } from '../../tools/date.ts';
import { encodeBatch } from './batch/record-batch-fixtures.ts';

export const DIRECTORY = 't-0';

export interface TestLog {
  readonly disk: Disk;
  readonly log: SegmentLog;
  readonly opened: OpenedLog;
}

export interface TestLogOptions extends Partial<Omit<LogSettings, 'config'>> {
  /** Without `checkpoint`, it is made from these three offsets and the log's epoch file. */
  readonly logStart?: number;
  readonly recoveryPoint?: number;
  /** Also means that the power may have failed. */
  readonly syncedEnd?: number | undefined;
  /** Default: the process was killed. */
  readonly isClean?: boolean;
  readonly disk?: Disk;
  readonly config?: TopicConfigInput;
  readonly openFilesMax?: number;
}

/** Small segments and no retention, so that a test has many segments. */
const SMALL: TopicConfigInput = {
  'segment.bytes': 16_384,
  'retention.bytes': -1,
  'index.interval.bytes': 256,
};

export async function tryOpen(options: TestLogOptions = {}): Promise<OpenedLog> {
  const { disk = new MemoryDisk(), config, openFilesMax = 100, ...settings } = options;
  const { directory = DIRECTORY, logStart: start = 0, recoveryPoint = 0, syncedEnd, isClean } = options;
  const end = Math.max(recoveryPoint, syncedEnd ?? 0);
  const epoch = end === 0 ? -1 : readEpochs(disk, directory).at(end - 1);
  const crash = syncedEnd === undefined ? 'kill' : 'unknown';
  return openLog(new OpenFiles(disk, openFilesMax), {
    directory,
    checkpoint: { start, end, epoch, recoveryPoint, cleanedTo: 0 },
    shutdown: isClean ? 'clean' : crash,
    ...settings,
    config: topicConfig({ ...SMALL, ...config }),
  });
}

export async function openTestLog(options: TestLogOptions = {}): Promise<TestLog> {
  const disk = options.disk ?? new MemoryDisk();
  const opened = await tryOpen({ ...options, disk });
  if (opened.log === undefined) throw new Error(`the log is corrupt: ${opened.postponed.reason}`);
  return { disk, log: opened.log, opened };
}

/** A new log in memory. */
export function newTestLog(config: TopicConfigInput = {}): SegmentLog {
  return newLog(new OpenFiles(new MemoryDisk(), 100), DIRECTORY, topicConfig({ ...SMALL, ...config }));
}

export interface ModelBatch {
  readonly base: number;
  readonly next: number;
  readonly timestamp: number;
  readonly bytes: Uint8Array;
}

interface BatchAtOptions {
  readonly records?: number;
  readonly valueBytes?: number;
  readonly epoch?: number;
  readonly timestamp?: number;
  readonly producer?: readonly [id: number, epoch: number, sequence: number] | undefined;
}

/** Records that differ from those of all other batches. */
export function batchAt(
  base: number,
  { records = 3, valueBytes = 30, epoch = 0, timestamp = TEST_DATE_MS + base, producer }: BatchAtOptions = {},
): ModelBatch {
  const all = Array.from({ length: records }, (_, n) => ({
    timestamp,
    value: Buffer.alloc(valueBytes, `${base + n} `),
  }));
  const bytes = encodeBatch(all, {
    baseOffset: base,
    leaderEpoch: epoch,
    ...(producer && { producer }),
  });
  return { base, next: base + records, timestamp, bytes };
}

/** Appends a batch that does not begin at position 0 of its bytes, as in shared memory. */
export function append(log: SegmentLog, batch: ModelBatch): void {
  const around = new Uint8Array(batch.bytes.length + 20).fill(0xee);
  around.set(batch.bytes, 7);
  log.append(around, 7, batch.bytes.length);
}

export function fill(
  log: SegmentLog,
  batches: number,
  options: Parameters<typeof batchAt>[1] = {},
): ModelBatch[] {
  const all: ModelBatch[] = [];
  for (let n = 0; n < batches; n++) {
    const batch = batchAt(log.leo, options);
    append(log, batch);
    all.push(batch);
  }
  log.flush();
  return all;
}

/** All batches from an offset on. */
export function readAll(log: SegmentLog, from = log.logStart, maxBytes = 1 << 20, end = log.leo): Buffer {
  const pieces: Buffer[] = [];
  for (let offset = from; ; ) {
    const extent = log.read(offset, maxBytes, end);
    if (extent === undefined) return Buffer.concat(pieces);
    const piece = Buffer.from(extent.bytes.subarray(extent.from, extent.to));
    pieces.push(piece);
    for (let at = 0; at < piece.length; at += batchBytes(piece, at)) offset = nextOffset(piece, at);
  }
}

export function batchesIn(log: SegmentLog): Buffer[] {
  const all = readAll(log);
  const batches: Buffer[] = [];
  for (let at = 0; at < all.length; at += batchBytes(all, at))
    batches.push(all.subarray(at, at + batchBytes(all, at)));
  return batches;
}

/** Each event's action and offsets, such as 'lost 3-6'. The second offset is exclusive. */
export function actionsOf({ events }: Pick<OpenedLog, 'events'>): string[] {
  return events.map(({ action, fromOffset, toOffset }) => `${action} ${fromOffset}-${toOffset}`);
}

export function bytesOf(batches: readonly ModelBatch[]): Buffer {
  return Buffer.concat(batches.map(({ bytes }) => bytes));
}

/** The `.log` files of the partition, in the order of their offsets. */
export function segmentFiles(disk: Disk): string[] {
  return disk
    .list(DIRECTORY)
    .filter((name) => name.endsWith('.log'))
    .sort();
}
