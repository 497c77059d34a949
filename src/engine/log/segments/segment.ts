import { Buffer } from 'node:buffer';
import type { TopicConfig } from '../../common/config.ts';
import { MAX_MESSAGE_BYTES } from '../../common/limits.ts';
import type { Extent, Guard } from '../../common/types.ts';
import { abortsTransactions } from '../batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  batchFaultMessage,
  checkBatch,
  nextOffset,
  readBaseOffset,
  readLastOffsetDelta,
  readLeaderEpoch,
  readMaxTimestamp,
} from '../batch/record-batch.ts';
import { matchesStampedCrc } from '../batch/stamp.ts';
import { writeWhole } from '../files/checkpoint-files.ts';
import { DiskError, type DiskFile, isBadSector } from '../files/disk.ts';
import type { EpochList } from '../files/epoch-list.ts';
import {
  INDEX_SUFFIX,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  REPAIRED_SUFFIX,
  SEAL_SUFFIX,
  segmentPath,
  stampSeedOf,
  TIME_INDEX_SUFFIX,
} from '../files/file-names.ts';
import type { ClosedSegment } from '../files/logs-checkpoint.ts';
import type { OpenFiles } from '../files/open-files.ts';
import { type ScanOptions, scan } from './scan.ts';
import { encodeIndexFiles, readSeal, readSealedIndex, type Seal } from './seal.ts';
import { type IndexEntry, SegmentIndex } from './segment-index.ts';
import { SegmentReader } from './segment-reader.ts';

/** The size of a search's first read. A search reads from an index entry to the batch that it looks for. */
const SEARCH_BYTES = 8192;

/** The largest read of a search. The reads start at SEARCH_BYTES, and double up to this size. */
const MAX_SEARCH_BYTES = 256 << 10;

/** Pass this as `maxBytes` if only the header of the batch is needed. The search then need not read the records. */
export const HEADER_ONLY = -1;

/** A segment's bytes are no longer what was written. */
export class CorruptSegmentError extends Error {
  override readonly name = 'CorruptSegmentError';
  readonly path: string;
  readonly position: number;

  constructor(path: string, position: number, message: string) {
    super(`${path} is corrupt at byte ${position}: ${message}`);
    this.path = path;
    this.position = position;
  }
}

/** A batch that a search found. `bytes` is valid only until the next read from the disk. */
interface FoundBatch {
  readonly bytes: Buffer;
  readonly at: number;
  /** The batch's position in the file. */
  readonly position: number;
}

/** What a scan has found out about the valid batches of a file. */
export interface ScannedBatches {
  /** The position at which the last valid batch ends. `nextOffset` is the offset after that batch. */
  readonly bytes: number;
  readonly nextOffset: number;
  readonly fileBytes: number;
  /** The indexes in their stored form. */
  readonly offsets: Uint8Array;
  readonly times: Uint8Array;
}

/** A range of the file that is read ahead. `done` is undefined once its bytes have arrived. */
interface RangeRead {
  readonly from: number;
  readonly to: number;
  done: Promise<void> | undefined;
}

/** Where a search starts: the position of a batch, and either the batch's base offset or the offset after it. */
type SearchStart = { readonly position: number; readonly offset: number } | IndexEntry;

/**
 * One file of batches, with its indexes. A log appends to its last segment only. The others are sealed: only a
 * truncation changes them, although retention can remove them, and compaction or a repair can replace them.
 */
export class Segment {
  readonly baseOffset: number;
  /** The log file's path, relative to the broker's directory. */
  readonly path: string;
  readonly stampSeed: number;
  readonly #files: OpenFiles;
  readonly #directory: string;
  readonly #intervalBytes: number;
  /** The end of the last batch. Bytes after it are not part of the log. */
  bytes = 0;
  /** The offset after the last batch. */
  nextOffset: number;
  /** Whether the index files and their seal are on the disk, so that the index in memory can be dropped. */
  isIndexStored = false;
  /**
   * Whether the segment was created for appends, or repaired, since the broker started, so that its bytes may still be
   * in the page cache.
   */
  isRecent = false;
  /**
   * When retention first saw the segment after its last append, on the monotonic clock. An append only resets this
   * field, so that appends need not read the clock.
   */
  idleSinceMs: number | undefined;
  /** The corruption that a read has found. A repair replaces the segment. */
  corruption: CorruptSegmentError | undefined;
  #index: SegmentIndex | undefined;
  /** Undefined until the seal was read. */
  #seal: Seal | undefined;
  /** The suffixes of the index files that storeIndex() wrote. sync() has to sync these files too. */
  #writtenIndexes: readonly string[] = [];
  #firstTimestamp: number | undefined;
  /** The largest timestamp. It is kept when the index is dropped from memory. */
  #maxTimestamp: number | undefined;
  /** Everything up to this position is durable. */
  #syncedBytes = 0;
  #truncations = 0;
  #syncedTruncations = 0;
  /** The offset where the last read ended. Most reads continue there. */
  #readNext = -1;
  #readEnd = 0;
  /** The bytes that were read ahead last. SegmentLog forgets them every few seconds, as the page cache may. */
  lastReadAhead: RangeRead | undefined;

  constructor(files: OpenFiles, directory: string, baseOffset: number, config: TopicConfig) {
    this.#files = files;
    this.#directory = directory;
    this.stampSeed = stampSeedOf(directory);
    this.baseOffset = baseOffset;
    this.nextOffset = baseOffset;
    this.path = this.pathOf(LOG_SUFFIX);
    this.#intervalBytes = config['index.interval.bytes'];
  }

  pathOf(suffix: string): string {
    return segmentPath(this.#directory, this.baseOffset, suffix);
  }

  /** Whether all writes to the file and all truncations of it are durable. */
  get isSynced(): boolean {
    return this.#syncedBytes >= this.bytes && this.#syncedTruncations === this.#truncations;
  }

  get isStored(): boolean {
    return this.isSynced && this.isIndexStored;
  }

  get isIndexLoaded(): boolean {
    return this.#index !== undefined;
  }

  /**
   * The segment's index. If it is not in memory, it is read from its files. If they are wrong or missing, it
   * is built from the segment.
   */
  get index(): SegmentIndex {
    this.#index ??= this.#loadIndex() ?? this.#buildIndex();
    return this.#index;
  }

  get maxTimestamp(): number {
    if (this.#index === undefined && this.#maxTimestamp !== undefined) return this.#maxTimestamp;
    return this.index.maxTimestamp;
  }

  /** Whether it is known, without loading the index, that all records are older than `timestamp`. */
  isKnownBefore(timestamp: number): boolean {
    return (this.#index?.maxTimestamp ?? this.#maxTimestamp ?? timestamp) < timestamp;
  }

  /** The largest timestamp of the first batch. The segment's age is counted from it. */
  get firstTimestamp(): number {
    if (this.#firstTimestamp === undefined) {
      const first = this.#search(undefined, 0, () => true);
      this.#firstTimestamp = first === undefined ? -1 : readMaxTimestamp(first.bytes, first.at);
    }
    return this.#firstTimestamp;
  }

  get hasRecords(): boolean {
    return (
      this.#search(undefined, HEADER_ONLY, (bytes, at) => batchBytes(bytes, at) > BATCH_HEADER_BYTES) !==
      undefined
    );
  }

  evictIndex(): void {
    if (!this.isIndexStored || this.#index === undefined) return;
    this.#maxTimestamp = this.#index.maxTimestamp;
    this.#index = undefined;
  }

  /** Loads the valid batches that a scan has found, and truncates the rest of the file. */
  adoptScan({ bytes, nextOffset, fileBytes, offsets, times }: ScannedBatches): void {
    // Buffers from another thread arrive as Uint8Arrays.
    const bufferOf = (view: Uint8Array): Buffer => Buffer.from(view.buffer, view.byteOffset, view.length);
    this.#index = SegmentIndex.decode(
      this.#intervalBytes,
      this.baseOffset,
      bufferOf(offsets),
      bufferOf(times),
    );
    this.bytes = bytes;
    this.nextOffset = nextOffset;
    if (fileBytes > bytes) this.#files.get(this.path).truncate(bytes);
    // Mark the segment as unsynced, even if it is empty. A killed process may have truncated the file without a sync.
    this.#truncations += 1;
  }

  /** Changes whenever the segment's batches do. */
  get version(): string {
    return `${this.#truncations} ${this.bytes}`;
  }

  /**
   * Writes batches after the last one. The caller then calls extend() for each batch. Returns false if the guard
   * reports that the source was overwritten during the write. The written bytes are then truncated.
   */
  write(pieces: readonly Uint8Array[], guard: Guard | undefined, guardFrom: number): boolean {
    if (this.isIndexStored) this.#reopenIndex();
    const file = this.#files.get(this.path);
    file.write(this.bytes, pieces);
    if (guard === undefined || guard.intactSince(guardFrom)) return true;
    file.truncate(this.bytes);
    return false;
  }

  /** Adds the next written batch to the segment. */
  extend(length: number, next: number, maxTimestamp: number): void {
    if (this.bytes === 0) this.#firstTimestamp = maxTimestamp;
    this.index.add(this.bytes, next - 1, maxTimestamp);
    this.bytes += length;
    this.nextOffset = next;
    this.idleSinceMs = undefined;
  }

  /**
   * Reads whole batches, starting with the batch that holds `offset`. Returns undefined if the segment has no such
   * batch, or if that batch ends beyond `endOffset`.
   */
  read(offset: number, maxBytes: number, endOffset: number, epochs: EpochList): Extent | undefined {
    const found = this.find(offset, maxBytes);
    if (found === undefined) return undefined;
    const { bytes, at: from } = found;
    if (!hasEpoch(bytes, from, epochs))
      this.#throwCorrupt(found.position, 'The batch there has another leader epoch.');
    if (nextOffset(bytes, from) > endOffset) {
      // The batch may only appear to end beyond `endOffset` because its header is corrupt. Readers would then wait for
      // it forever, so check the CRC.
      this.#checkCrc(found);
      return undefined;
    }
    let to = from + batchBytes(bytes, from);
    let last = from;
    // End the read after a hole that aborts transactions. A client skips the records of an aborted producer until it
    // sees a marker or the response ends. A hole has no marker, so the client would skip later records too.
    while (to + BATCH_HEADER_BYTES <= bytes.length && !abortsTransactions(bytes, last)) {
      // The valid batches before a corruption are returned. The next read starts there, and throws.
      const left = this.bytes - found.position - (to - from);
      if (checkBatch(bytes, to, left, left) !== 0) break;
      if (readBaseOffset(bytes, to) !== nextOffset(bytes, last) || !hasEpoch(bytes, to, epochs)) break;
      const end = to + batchBytes(bytes, to);
      if (end > bytes.length || end - from > maxBytes || nextOffset(bytes, to) > endOffset) break;
      last = to;
      to = end;
    }
    // The next read probably continues here, and then needs no search.
    this.#readEnd = found.position + to - from;
    this.#readNext = nextOffset(bytes, last);
    return { bytes, from, to };
  }

  /** Returns the range of the file that read() will access. If `maxBytes` is 0, it ends after the first header. */
  rangeOf(offset: number, maxBytes: number): { readonly from: number; readonly to: number } {
    const after = (position: number): number => this.index.positionAfter(position) ?? this.bytes;
    const isNext = offset === this.#readNext;
    const from = isNext ? this.#readEnd : (this.index.entryFor(offset)?.position ?? 0);
    // A search begins at an index entry, and finds its batch at the next entry or before it.
    const first = isNext ? from : after(from);
    const end = (maxBytes > 0 ? after(first + maxBytes) : first) + SEARCH_BYTES;
    // The entries of a very sparse index may be a whole segment apart.
    return { from, to: Math.min(end, this.bytes, from + maxBytes + 2 * MAX_MESSAGE_BYTES) };
  }

  /** Brings a range of the file into the page cache. Returns undefined if an earlier call has done that. */
  readAhead(from: number, to: number): Promise<void> | undefined {
    const last = this.lastReadAhead;
    const isContinued = last !== undefined && last.from <= from && from <= last.to;
    if (isContinued && to <= last.to) return last.done;
    const position = isContinued ? last.to : from;
    const done = this.#files.readAhead(this.path, position, to - position).then(() => {
      next.done = undefined;
    });
    const next: RangeRead = { from, to, done };
    this.lastReadAhead = next;
    return done;
  }

  /** Brings the index files into the page cache. */
  readIndexesAhead(): Promise<void>[] {
    const suffixes = [SEAL_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX];
    return suffixes.map((suffix) => this.#files.readAhead(this.pathOf(suffix)));
  }

  /**
   * Finds the first batch that ends beyond `offset`. Returns it whole, with the bytes that follow it, up to
   * `maxBytes` in all.
   */
  find(offset: number, maxBytes = 0): FoundBatch | undefined {
    const matches = (bytes: Buffer, at: number): boolean => nextOffset(bytes, at) > offset;
    if (offset >= this.nextOffset) return undefined;
    const start =
      offset === this.#readNext ? { position: this.#readEnd, offset } : this.index.entryFor(offset);
    return (
      this.#search(start, maxBytes, matches) ??
      this.#throwCorrupt(this.bytes, `No batch holds offset ${offset}.`)
    );
  }

  /**
   * Visits the batches from the batch that holds offset `from` up to offset `end`. Checks their CRCs, because the
   * broker builds its own state from them.
   */
  eachBatch(from: number, end: number, visit: NonNullable<ScanOptions['onBatch']>): void {
    const endOffset = Math.min(end, this.nextOffset);
    if (Math.max(from, this.baseOffset) >= endOffset) return;
    // Fail early if the segment is known to be corrupt. Otherwise every append could scan it up to the corruption
    // again.
    if (this.corruption !== undefined) throw this.corruption;
    const first = from > this.baseOffset ? this.find(from) : undefined;
    const offset = first === undefined ? this.baseOffset : readBaseOffset(first.bytes, first.at);
    const scanned = scan(this.#open(), { position: first?.position ?? 0, offset, endOffset, onBatch: visit });
    if (scanned.nextOffset < endOffset)
      this.#throwCorrupt(scanned.position, scanned.fault ?? 'The file ends there.');
  }

  /**
   * Yields the batches whose largest timestamp is at least `timestamp`. Checks the CRC of every batch on the way,
   * including skipped batches. The client gets only an offset, so it could not detect a corrupt timestamp itself.
   */
  *batchesSince(timestamp: number): Generator<FoundBatch, void> {
    if (this.maxTimestamp < timestamp) return;
    const isWanted = (bytes: Buffer, at: number): boolean => {
      const isChecked =
        at + batchBytes(bytes, at) <= bytes.length && matchesStampedCrc(bytes, at, this.stampSeed);
      return !isChecked || readMaxTimestamp(bytes, at) >= timestamp;
    };
    for (let found = this.#search(this.index.entryForTime(timestamp), 0, isWanted); found !== undefined; ) {
      const { bytes, at, position } = found;
      const next = { position: position + batchBytes(bytes, at), offset: nextOffset(bytes, at) };
      this.#checkCrc(found);
      if (readMaxTimestamp(bytes, at) >= timestamp) yield found;
      found = this.#search(next, 0, isWanted);
    }
  }

  /** Loads a segment whose file and indexes are durable, without opening them. */
  adopt({ bytes, nextOffset, firstTimestamp, maxTimestamp }: Omit<ClosedSegment, 'baseOffset'>): void {
    this.bytes = bytes;
    this.#syncedBytes = bytes;
    this.nextOffset = nextOffset;
    this.isIndexStored = true;
    this.#firstTimestamp = firstTimestamp;
    this.#maxTimestamp = maxTimestamp;
  }

  /** Describes the segment for the next start, after a clean shutdown. */
  get closed(): ClosedSegment {
    const { baseOffset, bytes, nextOffset } = this;
    const maxTimestamp = this.#index?.maxTimestamp ?? this.#maxTimestamp;
    return { baseOffset, bytes, nextOffset, firstTimestamp: this.#firstTimestamp, maxTimestamp };
  }

  /** Drops all batches that end beyond `offset`, and truncates the file. */
  truncateTo(offset: number): void {
    const first = this.find(offset);
    if (first === undefined) return;
    const { position } = first;
    const end = readBaseOffset(first.bytes, first.at);
    this.#index = this.#buildIndex(end);
    this.#truncations += 1;
    this.#readNext = -1;
    this.removeIndexFiles();
    this.bytes = position;
    this.#syncedBytes = Math.min(this.#syncedBytes, position);
    this.#files.get(this.path).truncate(position);
    this.nextOffset = end;
    this.#firstTimestamp = undefined;
  }

  create(expectedBytes: number): void {
    this.isRecent = true;
    this.#files.create(this.path).expect?.(expectedBytes);
  }

  /** Writes the index files and their seal. `aborted` is the encoded transaction index. */
  storeIndex(aborted: Buffer): void {
    const files = encodeIndexFiles(this, this.index, aborted);
    for (const [suffix, bytes] of files) writeWhole(this.#files.create(this.pathOf(suffix)), bytes);
    this.#writtenIndexes = [...files.keys()];
    this.isIndexStored = true;
  }

  /**
   * Returns the contents of an index file, or undefined if the caller has to build the index from the batches. If the
   * file does not match the seal, all of the segment's index files are removed, so that the log writes them again.
   */
  readIndex(suffix: string): Buffer | undefined {
    if (!this.isIndexStored) return undefined;
    this.#seal ??= readSeal(this.#files, this.pathOf(SEAL_SUFFIX), this.bytes);
    const bytes = this.#seal && readSealedIndex(this.#files, this.pathOf(suffix), this.#seal.crcs[suffix]);
    if (bytes === undefined) this.removeIndexFiles();
    return bytes;
  }

  /** Syncs the segment and its index files. */
  async sync(): Promise<void> {
    const { bytes } = this;
    const truncations = this.#truncations;
    // If an index file has vanished, this creates an empty file. The empty file will not match the seal, so the index
    // is rebuilt when it is next read.
    const syncIndex = async (suffix: string): Promise<void> => this.#files.create(this.pathOf(suffix)).sync();
    try {
      await Promise.all([this.#files.get(this.path).sync(), ...this.#writtenIndexes.map(syncIndex)]);
    } catch (error) {
      this.#rewriteUnsynced();
      throw error;
    }
    // After a truncation `bytes` may cover batches that were written after the sync began.
    if (truncations === this.#truncations) this.markSynced(bytes);
  }

  markSynced(bytes = this.bytes): void {
    this.#syncedBytes = Math.max(this.#syncedBytes, bytes);
    this.#syncedTruncations = this.#truncations;
  }

  /**
   * Writes the unsynced bytes again after a failed sync. Linux keeps the pages that it could not write in its cache,
   * but marks them as clean. The next start would read those pages, and its sync would succeed without storing them.
   * Writing them again marks them as dirty.
   */
  #rewriteUnsynced(): void {
    try {
      const file = this.#files.get(this.path);
      const end = Math.min(file.size, this.bytes);
      for (let at = this.#syncedBytes; at < end; at += MAX_SEARCH_BYTES)
        file.write(at, [Buffer.from(file.read(at, Math.min(MAX_SEARCH_BYTES, end - at)))]);
    } catch {
      // The failed sync is the error to report.
    }
  }

  /**
   * If another program deleted or replaced the open file, restores the file from the open descriptor, and returns true.
   * Call it before closing the file, because the descriptor may hold the only copy of the data.
   */
  restoreIfDetached(): boolean {
    const files = this.#files;
    if (!files.isDetached(this.path)) return false;
    const copy = files.open(`${this.path}${REPAIRED_SUFFIX}`, 'create');
    try {
      Array.from(new SegmentReader(files.get(this.path)).copyTo(copy, 0, this.bytes));
    } finally {
      copy.close();
    }
    files.rename(`${this.path}${REPAIRED_SUFFIX}`, this.path);
    this.#syncedBytes = 0;
    return true;
  }

  /** Closes the segment's files, without removing them. */
  close(): void {
    for (const suffix of [LOG_SUFFIX, ...this.#writtenIndexes]) this.#files.close(this.pathOf(suffix));
  }

  /**
   * Moves the index into memory at the first append after a clean start. Its files are removed, because they
   * are incomplete from now on.
   */
  #reopenIndex(): void {
    const { index } = this;
    this.removeIndexFiles();
    this.#index = index;
  }

  removeIndexFiles(): void {
    if (!this.isIndexStored) return;
    for (const suffix of INDEX_SUFFIXES) this.#files.remove(this.pathOf(suffix));
    this.isIndexStored = false;
    this.#seal = undefined;
    this.#writtenIndexes = [];
  }

  #loadIndex(): SegmentIndex | undefined {
    const offsets = this.readIndex(INDEX_SUFFIX);
    const times = this.readIndex(TIME_INDEX_SUFFIX);
    return offsets && times && SegmentIndex.decode(this.#intervalBytes, this.baseOffset, offsets, times);
  }

  /** Builds the index of the batches below `end`. */
  #buildIndex(end = this.nextOffset): SegmentIndex {
    const index = new SegmentIndex(this.#intervalBytes);
    this.eachBatch(this.baseOffset, end, (bytes, at, position) =>
      index.add(position, nextOffset(bytes, at) - 1, readMaxTimestamp(bytes, at)),
    );
    return index;
  }

  /**
   * Goes from header to header until `matches` accepts a batch. Returns that batch whole, with what follows it, up to
   * `maxBytes` in total.
   *
   * While the batches are small, the size of the reads doubles, so that few reads are needed. After a large batch the
   * size is reset, so that little more than the headers is read.
   */
  #search(
    first: SearchStart | undefined,
    maxBytes: number,
    matches: (bytes: Buffer, at: number) => boolean,
  ): FoundBatch | undefined {
    const from = first?.position ?? 0;
    if (from >= this.bytes) return undefined;
    let step = SEARCH_BYTES;
    let bytes = this.#read(from, Math.min(step, this.bytes - from));
    let offset = this.#baseOffsetAt(first, bytes);
    for (let start = from, at = 0; start + at < this.bytes; ) {
      const position = start + at;
      const left = this.bytes - position;
      if (bytes.length - at < BATCH_HEADER_BYTES) {
        step = at - bytes.length < step ? Math.min(2 * step, MAX_SEARCH_BYTES) : SEARCH_BYTES;
        bytes = this.#read(position, Math.min(step, left));
        if (bytes.length < BATCH_HEADER_BYTES) this.#throwCorrupt(position, 'The file ends there.');
        start = position;
        at = 0;
      }
      const length = this.#checkedBatchBytes(bytes, at, position, offset);
      if (!matches(bytes, at)) {
        offset = nextOffset(bytes, at);
        at += length;
        continue;
      }
      const wanted = Math.max(length, Math.min(maxBytes, left));
      if (maxBytes === HEADER_ONLY || at + wanted <= bytes.length) return { bytes, at, position };
      bytes = this.#read(position, wanted);
      if (bytes.length < length) this.#throwCorrupt(position, 'The file ends before the batch does.');
      return { bytes, at: 0, position };
    }
    return undefined;
  }

  /** Returns the base offset that the first batch of a search must have. `header` begins with that batch. */
  #baseOffsetAt(first: SearchStart | undefined, header: Buffer): number {
    if (first === undefined) return this.baseOffset;
    return 'offset' in first ? first.offset : first.nextOffset - readLastOffsetDelta(header, 0) - 1;
  }

  /** Validates the header in `bytes` and its base offset, without computing the CRC. Returns the batch's size. */
  #checkedBatchBytes(bytes: Buffer, at: number, position: number, offset: number): number {
    const available = this.bytes - position;
    const fault = checkBatch(bytes, at, available, available);
    if (fault !== 0) this.#throwCorrupt(position, batchFaultMessage(fault));
    if (readBaseOffset(bytes, at) !== offset || nextOffset(bytes, at) > this.nextOffset)
      this.#throwCorrupt(position, 'The offsets of the batch there do not continue the log.');
    return batchBytes(bytes, at);
  }

  #checkCrc({ bytes, at, position }: FoundBatch): void {
    if (!matchesStampedCrc(bytes, at, this.stampSeed))
      this.#throwCorrupt(position, 'The batch there does not match its CRC.');
  }

  #open(): DiskFile {
    try {
      return this.#files.get(this.path);
    } catch (error) {
      if (error instanceof DiskError && error.code === 'ENOENT')
        this.#throwCorrupt(0, 'The file is missing.');
      throw error;
    }
  }

  #read(position: number, length: number): Buffer {
    try {
      return this.#open().read(position, length);
    } catch (error) {
      if (isBadSector(error)) this.#throwCorrupt(position, 'A sector cannot be read.');
      throw error;
    }
  }

  #throwCorrupt(position: number, message: string): never {
    this.corruption = new CorruptSegmentError(this.path, position, message);
    throw this.corruption;
  }
}

/**
 * Whether the batch has the epoch that the log expects. Any epoch passes if the list does not cover the batch, as
 * happens below the log's start.
 */
function hasEpoch(bytes: Buffer, at: number, epochs: EpochList): boolean {
  const epoch = epochs.at(nextOffset(bytes, at) - 1);
  return epoch === -1 || epoch === readLeaderEpoch(bytes, at);
}

/** How many stored indexes of sealed segments a log keeps in memory. */
const MAX_LOADED_INDEXES = 4;

/** Returns the index of the segment that holds `offset`, or of the last one before it. */
export function indexOfSegment(segments: readonly Segment[], offset: number): number {
  let low = 0;
  let high = segments.length - 1;
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    if (segments[middle].baseOffset <= offset) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Evicts stored indexes from memory, because the index of `wanted` is about to be loaded. */
export function limitIndexes(segments: readonly Segment[], wanted: Segment): void {
  const loaded = segments.filter((segment) => segment.isIndexStored && segment.isIndexLoaded);
  for (const segment of loaded.slice(0, Math.max(0, loaded.length - MAX_LOADED_INDEXES + 1)))
    if (segment !== wanted) segment.evictIndex();
}

/**
 * Returns the batches of a read up to the first that does not match its checksum. Throws if the very first batch does
 * not match.
 */
export function validPrefix(segment: Segment, { bytes, from, to: end }: Extent): Extent {
  let to = from;
  while (to < end && matchesStampedCrc(bytes, to, segment.stampSeed)) to += batchBytes(bytes, to);
  if (to > from) return { bytes, from, to };
  const base = readBaseOffset(bytes, from);
  const position = segment.find(base)?.position ?? 0;
  const message = `The batch at offset ${base} does not match its checksum. A read detected it.`;
  throw new CorruptSegmentError(segment.path, position, message);
}
