// Compaction keeps the last record of each key. First it reads the dirty part of the log, which was appended since the
// last compaction, and collects the last offset of each key. Then it reads the whole log up to there, oldest first, and
// writes it again without the superseded records. Records keep their offsets. Unchanged batches are copied as they are.
// An unchanged segment is rewritten only to merge it with its neighbours. Consecutive dropped batches of one leader
// epoch are replaced by one empty batch, a *filler*. The offsets thus stay contiguous, and a gap in a log always means
// a fault.
//
// A tombstone is a record without a value, which deletes its key. Once all earlier records of the key are gone, the
// tombstone is kept for another `delete.retention.ms`, so that slow readers see it. The tombstone's batch stores when
// that period ends (KIP-534).
//
// Compaction stays below the last stable offset, so every transaction that it sees is either committed or aborted.
//
// Compaction reads sealed segments and writes new files beside them, in slices. compaction-swap.ts then puts
// the new files in place.

import { Buffer } from 'node:buffer';
import { MAX_DROPPED_SEGMENTS } from '../../common/limits.ts';
import type { AbortedTransaction } from '../../common/types.ts';
import { abortsTransactions, encodeEmptyBatch, isFillerOrHole } from '../batch/empty-batch.ts';
import {
  batchBytes,
  CorruptBatchError,
  copyBytes,
  isControl,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readLeaderEpoch,
  readMaxTimestamp,
  readRecordCount,
} from '../batch/record-batch.ts';
import { stamp } from '../batch/stamp.ts';
import { isMarkerHeader } from '../batch/transaction-marker.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import type { Disk, DiskFile } from '../files/disk.ts';
import { EpochList } from '../files/epoch-list.ts';
import {
  LOG_SUFFIX,
  segmentFile,
  segmentPath,
  stampSeedOf,
  TRANSACTION_INDEX_SUFFIX,
} from '../files/file-names.ts';
import { encodeAborted } from '../segments/aborted-index.ts';
import { type ScanResult, scan } from '../segments/scan.ts';
import { encodeIndexFiles } from '../segments/seal.ts';
import { MAX_OFFSETS_PER_SEGMENT, SegmentIndex } from '../segments/segment-index.ts';
import { BatchCleaner, type CleaningSettings, CompactedTransactions } from './compaction-batch.ts';
import { KeyOffsets } from './compaction-keys.ts';
import { RecordWalker, sectionOf } from './compaction-records.ts';
import { CLEANED_SUFFIX, type CleanedGroup, dropCleaned, type SealedSegment } from './compaction-swap.ts';

const SLICE_BYTES = 256 * 1024;

/** Describes a compaction. It is plain data, because it goes to another thread. */
export interface CompactionTask extends CleaningSettings {
  readonly directory: string;
  /** The sealed segments from the log start on. None of them is empty. */
  readonly segments: readonly SealedSegment[];
  readonly epochs: readonly EpochStart[];
  /** The offset up to which the log is already compacted. */
  readonly firstDirtyOffset: number;
  /** Batches that end beyond this offset are not compacted: they are uncommitted, or too recent. */
  readonly uncleanableFrom: number;
  /** Small adjacent segments are merged up to this size. */
  readonly segmentBytes: number;
  readonly indexIntervalBytes: number;
  /** The aborted transactions with records below `uncleanableFrom`, in the order of their markers. */
  readonly aborted: readonly AbortedTransaction[];
  /** Limits the memory for keys. If they do not fit, a smaller part of the log is compacted. */
  readonly maxMapBytes: number;
}

/** A batch that compaction could not read. Nothing from there on was compacted. */
export interface CompactionFault {
  readonly path: string;
  readonly position: number;
  readonly offset: number;
  readonly message: string;
  /** Whether the file is corrupt. Otherwise a producer wrote records that cannot be decoded. */
  readonly isCorruption: boolean;
}

export interface CompactionResult {
  /** The offset up to which the log will be compacted once all groups are swapped in. */
  readonly cleanedTo: number;
  /** Oldest first, which is the order in which they are swapped in. */
  readonly groups: readonly CleanedGroup[];
  readonly recordsDropped: number;
  readonly fault: CompactionFault | undefined;
}

/**
 * Runs a compaction. Each step yields the number of bytes read. To abort it, call return(), which removes the
 * written files. Throws a DiskError.
 */
export function* compact(disk: Disk, task: CompactionTask): Generator<number, CompactionResult> {
  const compaction = new Compaction(disk, task);
  let isDone = false;
  try {
    const result = yield* compaction.run();
    isDone = true;
    return result;
  } finally {
    if (!isDone)
      for (const { baseOffset } of compaction.groups) dropCleaned(disk, task.directory, baseOffset);
  }
}

type Visit = (bytes: Uint8Array, at: number) => void;

class Compaction {
  readonly #disk: Disk;
  readonly #task: CompactionTask;
  readonly groups: CleanedGroup[] = [];
  readonly #keys: KeyOffsets;
  readonly #epochs: EpochList;
  readonly #transactions: CompactedTransactions;
  #fault: CompactionFault | undefined;
  #shouldStop = false;

  constructor(disk: Disk, task: CompactionTask) {
    this.#disk = disk;
    this.#task = task;
    this.#keys = new KeyOffsets(task.maxMapBytes);
    this.#epochs = new EpochList(task.epochs);
    this.#transactions = new CompactedTransactions(task.aborted);
  }

  get #isCorrupt(): boolean {
    return this.#fault?.isCorruption === true;
  }

  /** Whether the task only merges small segments, because nothing is dirty. */
  get #isMerge(): boolean {
    return this.#task.uncleanableFrom <= this.#task.firstDirtyOffset;
  }

  *run(): Generator<number, CompactionResult> {
    const { firstDirtyOffset } = this.#task;
    let cleanedTo = yield* this.#collectKeys();
    const cleaner = new BatchCleaner({
      ...this.#task,
      keys: this.#keys,
      cleanedTo,
      transactions: this.#transactions,
      dropsMarkers: !this.#isMerge,
    });
    // Rewrite nothing if a dirty segment is corrupt, because it must be repaired first. A corrupt record may be the
    // latest record of a key whose earlier records would be dropped. There is also nothing to do if the very first
    // dirty batch cannot be decoded.
    const isWorthwhile = this.#fault === undefined || (!this.#isCorrupt && cleanedTo > firstDirtyOffset);
    for (const group of isWorthwhile ? groupSegments(this.#task, cleanedTo) : []) {
      if (yield* this.#cleanGroup(group, cleaner)) continue;
      cleanedTo = firstDirtyOffset;
      break;
    }
    if (this.#isCorrupt) cleanedTo = firstDirtyOffset;
    return {
      cleanedTo,
      groups: this.groups,
      recordsDropped: cleaner.recordsDropped,
      fault: this.#fault,
    };
  }

  /**
   * Collects the keys of the dirty part. Stops early if the key map is full or a batch cannot be read. Returns the
   * offset up to which it collected keys.
   */
  *#collectKeys(): Generator<number, number> {
    const { segments, firstDirtyOffset, uncleanableFrom } = this.#task;
    let end = firstDirtyOffset;
    let isFull = false;
    for (const segment of segments) {
      if (segment.nextOffset <= firstDirtyOffset) continue;
      const isReadable = yield* this.#walk(segment, (bytes, at) => {
        const next = nextOffset(bytes, at);
        if (next <= firstDirtyOffset) return;
        isFull = next > uncleanableFrom || !this.#collectKeysOf(bytes, at);
        this.#shouldStop = isFull;
        if (!isFull) end = next;
      });
      if (!isReadable || isFull) break;
    }
    return end;
  }

  /**
   * Adds the batch's keys to the key map, or returns false if they do not fit. If a record cannot be decoded, throws
   * before adding any key.
   */
  #collectKeysOf(bytes: Uint8Array, at: number): boolean {
    // Control records and aborted ones supersede nothing.
    if (isControl(readAttributes(bytes, at)) || this.#transactions.isAborted(bytes, at)) return true;
    const keys = this.#keys;
    const section = sectionOf(bytes, at);
    if (!keys.hasCapacityFor(readRecordCount(bytes, at), section.length)) return false;
    for (const records = new RecordWalker(section, bytes, at); records.next(); );
    const base = readBaseOffset(bytes, at);
    for (const records = new RecordWalker(section, bytes, at); records.next(); ) {
      if (records.keyBytes >= 0)
        keys.put(section, records.keyFrom, records.keyBytes, base + records.offsetDelta);
    }
    return true;
  }

  /**
   * Writes a group of segments as one. Returns false if the group could not be read, and removes the written
   * files then.
   */
  *#cleanGroup(group: readonly SealedSegment[], cleaner: BatchCleaner): Generator<number, boolean> {
    const [first] = group;
    if (group.length === 1) {
      // A merge leaves a group of one segment alone: there is nothing to merge it with, and no record is superseded.
      if (this.#isMerge) return true;
      const result = yield* this.#checkSegment(first, cleaner);
      if (result !== 'changes') return result === 'unchanged';
    }
    const { directory, indexIntervalBytes } = this.#task;
    let isDone = false;
    let output: CleanedSegment | undefined;
    try {
      output = new CleanedSegment(this.#disk, directory, first.baseOffset, indexIntervalBytes);
      const visit = copyTo(output, cleaner);
      for (const segment of group) if (!(yield* this.#walk(segment, visit))) return false;
      output.finish(this.#task.aborted);
      const { nextOffset: next, bytes, maxTimestamp } = output;
      const replaced = group.map(({ baseOffset }) => baseOffset);
      this.groups.push({ baseOffset: first.baseOffset, nextOffset: next, replaced, bytes, maxTimestamp });
      isDone = true;
      return true;
    } finally {
      output?.close();
      if (!isDone) dropCleaned(this.#disk, directory, first.baseOffset);
    }
  }

  /** Finds out whether a segment changes. Most segments of a large log do not, and need not be rewritten. */
  *#checkSegment(
    segment: SealedSegment,
    cleaner: BatchCleaner,
  ): Generator<number, 'unchanged' | 'changes' | 'unreadable'> {
    const { recordsDropped } = cleaner;
    const { ongoing } = this.#transactions;
    let changes = false;
    let previousFillerEpoch: number | undefined;
    const isReadable = yield* this.#walk(segment, (bytes, at) => {
      const retention = cleaner.filter(bytes, at);
      const fillerEpoch =
        retention === 'none' && isFillerOrHole(bytes, at) ? readLeaderEpoch(bytes, at) : undefined;
      // A dropped filler is replaced by an identical filler. That is no change, unless it directly follows another
      // filler of the same epoch, with which it would be merged.
      changes = fillerEpoch === undefined ? retention !== 'all' : fillerEpoch === previousFillerEpoch;
      previousFillerEpoch = fillerEpoch;
      this.#shouldStop = changes;
    });
    // Restore the count. If the segment is rewritten, its batches are filtered again, and would be counted twice.
    cleaner.recordsDropped = recordsDropped;
    if (changes) {
      this.#transactions.resume(ongoing);
      return 'changes';
    }
    return isReadable ? 'unchanged' : 'unreadable';
  }

  /**
   * Visits the batches of a segment until a visitor sets #shouldStop. Returns false if a batch cannot be
   * read.
   */
  *#walk(segment: SealedSegment, visit: Visit): Generator<number, boolean> {
    const path = segmentPath(this.#task.directory, segment.baseOffset, LOG_SUFFIX);
    const file = this.#disk.open(path);
    this.#shouldStop = false;
    try {
      let position = 0;
      let offset = segment.baseOffset;
      while (position < segment.bytes && !this.#shouldStop) {
        const slice = this.#slice(file, position, offset, segment.bytes, visit);
        if (slice === undefined) return false;
        yield slice.position - position;
        ({ position, nextOffset: offset } = slice);
      }
      return true;
    } finally {
      file.close();
    }
  }

  #slice(
    file: DiskFile,
    position: number,
    offset: number,
    end: number,
    visit: Visit,
  ): ScanResult | undefined {
    const maxBytes = Math.min(SLICE_BYTES, end - position);
    const { path } = file;
    let fault: CompactionFault | undefined;
    const result = scan(file, {
      position,
      offset,
      maxBytes,
      onBatch: (bytes, at, batchPosition) => {
        if (this.#shouldStop || fault !== undefined) return;
        const problem = this.#tryVisit(bytes, at, visit);
        if (problem === undefined) return;
        const batchOffset = readBaseOffset(bytes, at);
        const message = `${path}, byte ${batchPosition}, offset ${batchOffset}: ${problem.message}`;
        fault = { ...problem, path, position: batchPosition, offset: batchOffset, message };
      },
    });
    if (!this.#shouldStop) fault ??= corruptionOf(file, result, end);
    if (fault === undefined) return result;
    this.#fault = fault;
    return undefined;
  }

  #tryVisit(
    bytes: Uint8Array,
    at: number,
    visit: Visit,
  ): Pick<CompactionFault, 'message' | 'isCorruption'> | undefined {
    // A batch with an unexpected epoch is left over from a truncation. Report it as corruption, because replacing it
    // with a filler would hide the fault.
    const epoch = readLeaderEpoch(bytes, at);
    const expected = this.#epochs.at(nextOffset(bytes, at) - 1);
    if (expected !== -1 && epoch !== expected)
      return { message: `The batch has leader epoch ${epoch} instead of ${expected}.`, isCorruption: true };
    try {
      visit(bytes, at);
      return undefined;
    } catch (error) {
      // The CRC matched, so the file is not corrupt. The producer sent records that cannot be decoded.
      if (!(error instanceof CorruptBatchError)) throw error;
      return { message: error.message, isCorruption: false };
    }
  }
}

/** Returns a fault if the scan stopped at an invalid batch, or if the file is shorter than `end` bytes. */
function corruptionOf(
  { path, size }: DiskFile,
  result: ScanResult,
  end: number,
): CompactionFault | undefined {
  if (result.fault === undefined && size >= end) return undefined;
  const { position, fault: message = `${path} ends at byte ${size}, but had ${end} bytes.` } = result;
  return { path, position, offset: result.nextOffset, message, isCorruption: true };
}

/** Copies what compaction keeps of each batch to the output. */
function copyTo(output: CleanedSegment, cleaner: BatchCleaner): Visit {
  const append = (bytes: Uint8Array, length: number): void =>
    output.append(stamp(bytes, 0, output.stampSeed), 0, length);
  return (bytes, at) => {
    const retention = cleaner.filter(bytes, at);
    if (retention === 'some') cleaner.encode(bytes, at, append);
    else if (retention === 'all') output.append(bytes, at, batchBytes(bytes, at));
    else if (retention === 'header') cleaner.encodeEmpty(bytes, at, append);
    else output.drop(bytes, at);
  };
}

/** Groups adjacent segments that fit into one. */
export function groupSegments(
  task: Pick<CompactionTask, 'segments' | 'segmentBytes'>,
  cleanedTo: number,
): SealedSegment[][] {
  const groups: SealedSegment[][] = [];
  let group: SealedSegment[] = [];
  let bytes = 0;
  for (const segment of task.segments) {
    if (segment.baseOffset >= cleanedTo) break;
    const [first] = group;
    // The broker removes all segments of a group without yielding. A later merge joins the results of small groups.
    const fits =
      first !== undefined &&
      group.length < MAX_DROPPED_SEGMENTS &&
      bytes + segment.bytes <= task.segmentBytes &&
      segment.nextOffset - first.baseOffset <= MAX_OFFSETS_PER_SEGMENT;
    if (!fits) {
      group = [];
      groups.push(group);
      bytes = 0;
    }
    group.push(segment);
    bytes += segment.bytes;
  }
  return groups;
}

/** Batches are collected into writes of this size. */
const STAGING_BYTES = 256 * 1024;

/** A segment that compaction writes, with its indexes, next to the segments that it will replace. */
class CleanedSegment {
  readonly stampSeed: number;
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #baseOffset: number;
  readonly #file: DiskFile;
  readonly #index: SegmentIndex;
  /** The last offsets of this segment's markers, and of its holes that abort transactions. */
  readonly #markers = new Set<number>();
  readonly #staging = Buffer.allocUnsafeSlow(STAGING_BYTES);
  #staged = 0;
  #written = 0;
  /** The run of dropped batches from `nextOffset` on, which has no filler yet. */
  #dropped: { readonly to: number; readonly epoch: number } | undefined;
  nextOffset: number;

  constructor(disk: Disk, directory: string, baseOffset: number, intervalBytes: number) {
    this.#disk = disk;
    this.#directory = directory;
    this.stampSeed = stampSeedOf(directory);
    this.#baseOffset = baseOffset;
    this.nextOffset = baseOffset;
    this.#index = new SegmentIndex(intervalBytes);
    this.#file = this.#create(LOG_SUFFIX);
  }

  get bytes(): number {
    return this.#written + this.#staged;
  }

  get maxTimestamp(): number {
    return this.#index.maxTimestamp;
  }

  drop(bytes: Uint8Array, at: number): void {
    const epoch = readLeaderEpoch(bytes, at);
    if (epoch !== this.#dropped?.epoch) this.#fillDropped();
    this.#dropped = { to: nextOffset(bytes, at), epoch };
  }

  append(bytes: Uint8Array, at: number, length: number): void {
    this.#fillDropped();
    const next = nextOffset(bytes, at);
    this.#index.add(this.bytes, next - 1, readMaxTimestamp(bytes, at));
    this.nextOffset = next;
    if (isMarkerHeader(bytes, at) || abortsTransactions(bytes, at)) this.#markers.add(next - 1);
    if (this.#staged + length > STAGING_BYTES) this.#flush();
    const batch = bytes.subarray(at, at + length);
    if (length > STAGING_BYTES) {
      this.#file.write(this.#written, [batch]);
      this.#written += length;
    } else {
      copyBytes(this.#staging, this.#staged, batch);
      this.#staged += length;
    }
  }

  /**
   * Writes the remaining batches and the indexes. swapIn() syncs the files. `aborted` must include the aborted
   * transactions of the replaced segments.
   */
  finish(aborted: readonly AbortedTransaction[]): void {
    this.#fillDropped();
    this.#flush();
    const ended = aborted.filter(
      ({ lastOffset }) => lastOffset >= this.#baseOffset && lastOffset < this.nextOffset,
    );
    // Index only the aborted transactions whose markers were kept. Without the marker, a consumer would not see where
    // the transaction ends, and would skip the producer's later records too.
    const left = encodeAborted(ended.filter(({ lastOffset }) => this.#markers.has(lastOffset)));
    const segment = { baseOffset: this.#baseOffset, bytes: this.bytes, nextOffset: this.nextOffset };
    const files = encodeIndexFiles(segment, this.#index, left);
    // Write the transaction index even if it is now empty, so that the swap overwrites the old segment's index.
    if (ended.length > 0) files.set(TRANSACTION_INDEX_SUFFIX, left);
    for (const [suffix, bytes] of files) this.#store(suffix, bytes);
  }

  close(): void {
    this.#file.close();
  }

  #fillDropped(): void {
    if (this.#dropped === undefined) return;
    const { to, epoch } = this.#dropped;
    const filler = encodeEmptyBatch('filler', this.nextOffset, to, epoch, this.stampSeed);
    this.#dropped = undefined;
    this.append(filler, 0, filler.length);
  }

  #flush(): void {
    if (this.#staged === 0) return;
    this.#file.write(this.#written, [this.#staging.subarray(0, this.#staged)]);
    this.#written += this.#staged;
    this.#staged = 0;
  }

  #store(suffix: string, bytes: Buffer): void {
    const file = this.#create(suffix);
    try {
      if (bytes.length > 0) file.write(0, [bytes]);
    } finally {
      file.close();
    }
  }

  /** Creates a file, or truncates one left by an earlier attempt. */
  #create(suffix: string): DiskFile {
    const name = `${segmentFile(this.#baseOffset, suffix)}${CLEANED_SUFFIX}`;
    const file = this.#disk.open(`${this.#directory}/${name}`, 'create');
    if (file.size > 0) file.truncate(0);
    return file;
  }
}
