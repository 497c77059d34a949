import { isCompacted, isManaged, type TopicConfig } from '../../common/config.ts';
import { FLUSH_THRESHOLD_BYTES, RETENTION_GRACE_MS } from '../../common/limits.ts';
import type {
  EpochEnd,
  Extent,
  Guard,
  PartitionLog,
  ProducedBatch,
  TimestampedOffset,
} from '../../common/types.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  nextOffset,
  readBaseOffset,
  readLeaderEpoch,
  readMaxTimestamp,
} from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import type { EpochList } from '../files/epoch-list.ts';
import { EPOCHS_FILE, INDEX_SUFFIXES, LOG_SUFFIX, stampSeedOf } from '../files/file-names.ts';
import { LogDirectory } from '../files/log-directory.ts';
import { type ClosedLog, type LogCheckpoint, loweredTo } from '../files/logs-checkpoint.ts';
import type { OpenFiles } from '../files/open-files.ts';
import { type ProducedLog, ProducerLog, producedBatch, type ScannedProducers } from './producer-log.ts';
import {
  CorruptSegmentError,
  HEADER_ONLY,
  indexOfSegment,
  limitIndexes,
  Segment,
  validPrefix,
} from './segment.ts';
import { MAX_OFFSETS_PER_SEGMENT } from './segment-index.ts';
import type { SegmentScan } from './segment-scan.ts';
import { firstRecordSince, type SearchBudget } from './timestamp-search.ts';

/** A partition's log: batches in segment files, on a real disk or in memory. One thread owns it. */
export class SegmentLog implements PartitionLog, ProducedLog {
  readonly directory: string;
  readonly stampSeed: number;
  readonly producers: ProducerLog;
  /** The topic's current configuration. Each segment keeps the one that it was created with. */
  config: TopicConfig;
  readonly files: OpenFiles;
  readonly #segments: Segment[];
  readonly #epochs: EpochList;
  /**
   * Whether an epoch has started that is not in the epoch checkpoint, which is written before the first batch
   * of that epoch.
   */
  #areEpochsUnwritten = false;
  #logStart: number;
  #leo: number;
  #written: number;
  #bytes = 0;
  #recoveryPoint: number;
  readonly #synced: OffsetRange;
  committed = 0;
  /**
   * The cleaner's checkpoint: below it each key occurs once. The compactor raises it, and truncation lowers
   * it.
   */
  cleanedTo = 0;
  /**
   * Lowers the log's checkpoint to an offset, and returns whether that is durable. Recovery takes a missing batch
   * below the checkpoint for corruption, so the log drops batches from its end only once this returns true.
   */
  lowerCheckpoint: (offset: number) => boolean = () => true;
  /**
   * Saves the batches of these segments from an offset on, because a truncation is about to drop committed ones. It
   * moves the files of the segments that begin there or later. If it returns false, the truncation has to wait.
   */
  saveBatches: ((segments: readonly Segment[], from: number) => boolean) | undefined;
  /** Set from the start of a truncation to its end. The checkpoint must not rise above it meanwhile. */
  #checkpointLimit: number | undefined;

  readonly #staged = new StagedBatches();
  /** Segments with bytes that may not be durable. */
  readonly #unsynced = new Set<Segment>();
  readonly #directory: LogDirectory;
  /** The active segment at the last applyRetention(), and since when it has been active. */
  #activeSince = { baseOffset: -1, atMs: 0 };
  /** The syncs in progress, each with the offsets that it will make durable. A truncation lowers them. */
  readonly #syncs = new Set<OffsetRange>();
  /** The latest sync. Each fails if the one before has failed, because the data of that one may be lost. */
  #lastSync: Promise<unknown> = Promise.resolve();

  constructor(files: OpenFiles, directory: string, config: TopicConfig, state: LogState) {
    this.files = files;
    this.directory = directory;
    this.stampSeed = stampSeedOf(directory);
    this.config = config;
    this.#segments = state.segments;
    this.#epochs = state.epochs;
    this.#logStart = state.logStart;
    this.#leo = state.leo;
    this.#written = state.leo;
    this.#recoveryPoint = state.recoveryPoint;
    this.#synced = state.synced;
    this.#directory = new LogDirectory(files, directory, state.isNew, state.storedStart);
    this.#directory.writeStart(state.logStart);
    this.producers = new ProducerLog(files, this, state.names, state.scanned);
    // A crash may have left producer snapshots beyond the log's end. They are removed.
    if (state.names !== undefined) this.producers.onTruncated(state.leo);
    if (state.areEpochsStale) this.#writeEpochs();
    // A killed process may have written this file without a sync, even if the log has no records yet.
    if ([...(state.names ?? [])].includes(EPOCHS_FILE)) this.#directory.markEpochsWritten();
    for (const segment of state.segments) {
      this.#bytes += segment.bytes;
      if (!segment.isSynced) this.#unsynced.add(segment);
    }
  }

  get logStart(): number {
    return this.#logStart;
  }

  get leo(): number {
    return this.#leo;
  }

  get written(): number {
    return this.#written;
  }

  get lastEpoch(): number {
    return this.#epochs.last;
  }

  get epochs(): readonly EpochStart[] {
    return this.#epochs.entries;
  }

  epochAt(offset: number): number {
    return this.#epochs.at(offset);
  }

  /** In offset order. All but the last are sealed. */
  get segments(): readonly Segment[] {
    return this.#segments;
  }

  /** Everything below this offset is durable, with its indexes. The next start need not scan it. */
  get recoveryPoint(): number {
    return this.#recoveryPoint;
  }

  /**
   * The durable start and end of the log: a power loss cannot lower either, and no checkpoint may pass them. On a
   * disk that is not persistent, what was written counts as synced.
   */
  get synced(): Readonly<OffsetRange> {
    return this.files.isPersistent ? this.#synced : { start: this.#logStart, end: this.#written };
  }

  /** Returns what the next start may rely on, given that the batches below `hwm` are committed. */
  checkpoint(hwm: number): LogCheckpoint {
    const { synced, recoveryPoint, cleanedTo } = this;
    const end = Math.min(hwm, synced.end);
    const checkpoint = { start: synced.start, end, epoch: this.epochAt(end - 1), recoveryPoint, cleanedTo };
    return this.#checkpointLimit === undefined ? checkpoint : loweredTo(this.#checkpointLimit, checkpoint);
  }

  get isSynced(): boolean {
    const { start, end } = this.#synced;
    return !this.files.isPersistent || (start === this.#logStart && end === this.#written);
  }

  /** The size of all batches. */
  get bytes(): number {
    return this.#bytes;
  }

  append(source: Uint8Array, at: number, length: number, guard?: Guard): boolean {
    const baseOffset = readBaseOffset(source, at);
    const next = nextOffset(source, at);
    const epoch = readLeaderEpoch(source, at);
    const maxTimestamp = readMaxTimestamp(source, at);
    const produced = producedBatch(source, at);
    // The header was read from a ring buffer that may be overwritten at any time. Only this check shows that
    // it is the batch's own.
    if (guard !== undefined && !guard.intact()) {
      this.#unstage();
      return false;
    }
    if (baseOffset !== this.#leo)
      throw new Error(`append at ${baseOffset}, but the log ends at ${this.#leo}`);
    if (!this.#fits(length, next) || epoch > this.lastEpoch) {
      if (!this.flush()) return false;
      if (!this.#fits(length, next)) this.#roll();
      if (epoch > this.lastEpoch) this.#beginEpoch(epoch, baseOffset);
    }
    // A leader checks the producer's next batch against this one, even before the flush. A batch with a guard may
    // still be dropped, so it counts only after the flush.
    if (produced !== undefined && guard === undefined) this.producers.note(produced);
    else if (produced !== undefined) this.#staged.produced.push(produced);
    this.#staged.add(source.subarray(at, at + length), next, maxTimestamp, guard);
    this.#leo = next;
    return this.#staged.bytes < FLUSH_THRESHOLD_BYTES || this.flush();
  }

  flush(): boolean {
    const staged = this.#staged;
    const { bytes } = staged;
    if (bytes === 0) return true;
    this.#checkpointLimit = undefined;
    const segment = this.#segments.at(-1) as Segment;
    let isWritten = false;
    try {
      if (this.#areEpochsUnwritten) this.#writeEpochs();
      if (segment.isIndexStored) this.producers.abortedIndex.reopen(segment);
      isWritten = segment.write(staged.pieces, staged.guard, staged.guardFrom);
    } finally {
      if (!isWritten) this.#unstage();
    }
    if (!isWritten) return false;
    staged.each((size, next, timestamp) => segment.extend(size, next, timestamp));
    this.#bytes += bytes;
    this.#written = this.#leo;
    for (const batch of staged.produced) this.producers.note(batch);
    if (!this.files.isVolatile) this.#unsynced.add(segment);
    this.#unstage();
    return true;
  }

  sync(): Promise<number> {
    return this.#syncTo(this.#written, [...this.#unsynced]);
  }

  read(offset: number, maxBytes: number, endOffset: number, isChecked = false): Extent | undefined {
    const end = Math.min(endOffset, this.#written);
    if (offset >= end) return undefined;
    for (let index = indexOfSegment(this.#segments, offset); index < this.#segments.length; index++) {
      const segment = this.#segments[index];
      if (segment.baseOffset >= end) return undefined;
      if (!segment.isIndexLoaded) limitIndexes(this.#segments, segment);
      const found = segment.read(offset, maxBytes, end, this.#epochs);
      if (found !== undefined) return isChecked ? validPrefix(segment, found) : found;
    }
    return undefined;
  }

  batchBytesAt(offset: number): number {
    if (offset < this.#logStart || offset >= this.#written) return 0;
    const segment = this.#segments[indexOfSegment(this.#segments, offset)];
    if (!segment.isIndexLoaded) limitIndexes(this.#segments, segment);
    const found = segment.find(offset, HEADER_ONLY);
    return found === undefined ? 0 : batchBytes(found.bytes, found.at);
  }

  get maxTimestamp(): number {
    return this.#segments.reduce((newest, segment) => Math.max(newest, segment.maxTimestamp), -1);
  }

  offsetForTimestamp(
    timestamp: number,
    endOffset: number,
    budget?: SearchBudget,
  ): TimestampedOffset | undefined {
    const end = Math.min(endOffset, this.#written);
    return firstRecordSince(this.#segments, timestamp, this.#logStart, end, budget);
  }

  truncateTo(offset: number, unsavedTo = 0): boolean {
    this.#unstage();
    // An epoch without a batch is removed too: the next batch may belong to another one.
    if (this.#leo <= offset) {
      this.#truncateEpochs(offset);
      return true;
    }
    const keptEnd = this.#keptEnd(offset);
    // A hole that reaches across `offset` is dropped whole, but has nothing below it to save.
    const isInEmptyBatch = keptEnd < offset && this.batchBytesAt(offset) === BATCH_HEADER_BYTES;
    if (!this.#mayTruncate(keptEnd, Math.max(unsavedTo, isInEmptyBatch ? offset : 0))) return false;
    while (this.#segments.length > 0) {
      const segment = this.#segments.at(-1) as Segment;
      const { bytes } = segment;
      // A log without a segment would not know its end after a crash, so its only one is emptied instead.
      if (segment.baseOffset < offset || (segment.baseOffset === offset && this.#segments.length === 1)) {
        segment.truncateTo(offset);
        this.#bytes += segment.bytes - bytes;
        this.#unsynced.add(segment);
        break;
      }
      this.#dropLast();
    }
    const last = this.#segments.at(-1);
    this.#setEnd(last === undefined ? offset : last.nextOffset);
    this.#logStart = Math.min(this.#logStart, this.#leo);
    this.#directory.writeStart(this.#logStart);
    this.#truncateEpochs(this.#leo);
    this.#checkpointLimit = undefined;
    return true;
  }

  restartAt(offset: number, producers?: Uint8Array, unsavedTo = offset): boolean {
    this.#unstage();
    if (!this.#mayTruncate(0, unsavedTo)) return false;
    // The last segment goes first, so that a crash leaves no gap.
    for (const segment of this.#segments.toReversed()) this.#remove(segment);
    this.#directory.writeStart(offset);
    this.#segments.length = 0;
    this.#bytes = 0;
    // Nothing of the new log is durable yet.
    this.#limitSynced(0);
    this.#setEnd(offset);
    this.#logStart = offset;
    this.producers.onRestarted(offset, producers);
    this.#epochs.truncateTo(0);
    this.#writeEpochs();
    this.#checkpointLimit = undefined;
    return true;
  }

  beginEpoch(epoch: number): void {
    if (epoch <= this.lastEpoch) return;
    this.flush();
    this.#beginEpoch(epoch, this.#leo);
  }

  endOfEpoch(epoch: number): EpochEnd {
    return this.#epochs.endOf(epoch, this.#logStart, this.#leo);
  }

  /**
   * Advances the log start to `offset`, and drops the segments below it. In a managed log,
   * a partly deleted active segment is sealed, so that a later deletion up to the current LEO drops it on every replica.
   */
  deleteBefore(offset: number): void {
    if (offset <= this.#logStart) return;
    this.flush();
    this.#logStart = Math.min(offset, this.#leo);
    const active = this.#segments.at(-1);
    if (active !== undefined && active.bytes > 0) {
      const isPartlyDeleted = this.#logStart > active.baseOffset;
      if (this.#logStart === this.#leo || (isPartlyDeleted && isManaged(this.config))) this.#roll();
    }
    this.#dropDeleted();
    this.#directory.raiseStart(this.#logStart);
    if (this.#epochs.startAt(this.#logStart)) this.#writeEpochs();
  }

  /**
   * Seals the active segment if it is old enough, and drops old segments. `nowMs` is monotonic. `ageOf` returns the
   * age of a record timestamp: the wall clock may have been adjusted since. With `isDiskFull`, it needs no free space:
   * it seals nothing, and a producer whose batches are all dropped may be forgotten.
   */
  applyRetention(
    nowMs: number,
    ageOf = (timestamp: number): number => nowMs - timestamp,
    maxGraceMs = RETENTION_GRACE_MS,
    isDiskFull = false,
  ): void {
    const { config } = this;
    const active = this.#segments.at(-1);
    const retentionMs = this.#isDeleting ? config['retention.ms'] : -1;
    const graceMs = isDiskFull ? 0 : Math.min(maxGraceMs, retentionMs);
    for (const segment of this.#segments) segment.idleSinceMs ??= nowMs;
    // Records without a timestamp do not expire.
    const isExpired = ({ maxTimestamp, idleSinceMs = nowMs }: Segment): boolean =>
      retentionMs >= 0 &&
      nowMs - idleSinceMs >= graceMs &&
      maxTimestamp >= 0 &&
      ageOf(maxTimestamp) > retentionMs;
    if (!isDiskFull && active && active.bytes > 0 && (this.#isOld(active, nowMs) || isExpired(active))) {
      this.flush();
      this.#roll();
    }
    this.#dropDeleted(isDiskFull);
    while (retentionMs >= 0 && this.#mayDropOldest() && isExpired(this.#oldestWithRecords))
      this.#dropOldest(isDiskFull);
    while (this.#isTooLarge() && this.#mayDropOldest()) this.#dropOldest(isDiskFull);
    this.producers.expire(nowMs, config['producer.id.expiration.ms']);
  }

  /**
   * Whether the segment is old enough to be sealed. That depends on the timestamps of its records, as in
   * Kafka, or on how long applyRetention() has seen it active.
   */
  #isOld(active: Segment, nowMs: number): boolean {
    if (this.#activeSince.baseOffset !== active.baseOffset)
      this.#activeSince = { baseOffset: active.baseOffset, atMs: nowMs };
    const { firstTimestamp, maxTimestamp } = active;
    const recordsMs = firstTimestamp < 0 ? 0 : maxTimestamp - firstTimestamp;
    // Only sealed segments are compacted, so a segment must be sealed by the time its compaction is due.
    const lagMs = isCompacted(this.config) ? this.config['max.compaction.lag.ms'] : Number.POSITIVE_INFINITY;
    const rollMs = Math.min(this.config['segment.ms'], lagMs);
    return Math.max(recordsMs, nowMs - this.#activeSince.atMs) >= rollMs;
  }

  /**
   * Syncs sealed segments and their indexes in the background, so that the next start need not scan them.
   * `sealed` is all unindexed segments, or the oldest of them. On a disk that is not persistent, the page
   * cache is enough. Producer snapshots are stored too, if the log has dropped the batches from which they
   * could be rebuilt.
   */
  async syncSealedSegments(sealed = this.unindexedSegments): Promise<void> {
    const base = this.#segments.at(-1)?.baseOffset ?? this.#leo;
    if (sealed.length === 0 && !this.producers.needsSnapshot) return;
    if (this.#areEpochsUnwritten) this.#writeEpochs();
    for (const segment of sealed) this.producers.abortedIndex.store(segment);
    const last = sealed.at(-1);
    const end = last === undefined ? -1 : this.#segments[this.#segments.indexOf(last) + 1].baseOffset;
    const snapshots = this.producers.store(base, end);
    this.#directory.markChanged();
    const [, syncedEnd] = await Promise.all([snapshots, this.#syncIfPersistent(end, sealed)]);
    const firstUnstored = this.#segments.find(({ isStored }) => !isStored)?.baseOffset ?? 0;
    this.#recoveryPoint = Math.max(this.#recoveryPoint, Math.min(firstUnstored, syncedEnd));
    for (const segment of this.sealed) segment.evictIndex();
  }

  /** Syncs everything, with indexes, so that the next start has nothing to do. */
  async close(): Promise<ClosedLog> {
    this.flush();
    this.#checkpointLimit = undefined;
    if (this.#areEpochsUnwritten) this.#writeEpochs();
    for (const segment of this.#segments) {
      if (segment.corruption !== undefined) segment.restoreIfDetached();
      if (segment.isStored) continue;
      this.producers.abortedIndex.store(segment);
      this.#unsynced.add(segment);
      this.#directory.markChanged();
    }
    if (await this.producers.close()) this.#directory.markChanged();
    await this.sync();
    this.#recoveryPoint = this.#leo;
    for (const segment of this.#segments) segment.close();
    const segments = this.#segments.map(({ closed }) => closed);
    return { leo: this.#leo, segments, epochs: this.#epochs.entries };
  }

  /** All segments but the active one, the oldest first. */
  get sealed(): readonly Segment[] {
    return this.#segments.slice(0, -1);
  }

  /** The sealed segments that the next start would have to scan. */
  get unindexedSegments(): readonly Segment[] {
    return this.sealed.filter(({ isStored }) => !isStored);
  }

  has(segment: Segment): boolean {
    return this.#segments[indexOfSegment(this.#segments, segment.baseOffset)] === segment;
  }

  segmentAt(path: string): Segment | undefined {
    return this.#segments.find((segment) => segment.path === path);
  }

  /** Seals the segment if it is the active one. */
  seal(segment: Segment): void {
    if (segment !== this.#segments.at(-1)) return;
    this.flush();
    this.#roll();
  }

  /** Replaces a segment after a repair has replaced its file. `staleTo` is as in Repair. */
  replaceRepaired(segment: Segment, scanned: SegmentScan, staleTo: number): void {
    segment.close();
    segment.removeIndexFiles();
    const repaired = new Segment(this.files, this.directory, segment.baseOffset, this.config);
    repaired.adoptScan(scanned);
    repaired.isRecent = true;
    this.replace([segment], repaired);
    if (!this.files.isVolatile) this.#unsynced.add(repaired);
    if (!scanned.hasTransactions) this.producers.abortedIndex.markEmpty(repaired);
    if (staleTo > 0) this.producers.onTransactionsChanged(segment.baseOffset, staleTo);
    // A peer may have compacted less.
    this.cleanedTo = Math.min(this.cleanedTo, segment.baseOffset);
  }

  /** Replaces adjacent sealed segments with their compacted version. */
  replace(replaced: readonly Segment[], cleaned: Segment): void {
    this.#segments.splice(this.#segments.indexOf(replaced[0]), replaced.length, cleaned);
    for (const segment of replaced) {
      this.#bytes -= segment.bytes;
      this.#unsynced.delete(segment);
    }
    this.#bytes += cleaned.bytes;
    // Rewriting is no append. Otherwise frequent compaction would keep a segment from ever expiring.
    cleaned.idleSinceMs = replaced.at(-1)?.idleSinceMs;
    this.#directory.markChanged();
  }

  /** The timestamp whose expiry `retention.ms` waits for, or -1 if there is none. */
  get retainedTimestamp(): number {
    if (!this.#isDeleting || this.config['retention.ms'] < 0) return -1;
    return this.#segments.find(({ maxTimestamp }) => maxTimestamp >= 0)?.maxTimestamp ?? -1;
  }

  get #isDeleting(): boolean {
    return this.config['cleanup.policy'].includes('delete');
  }

  /** Empty batches have no timestamp, so a segment that has only those expires with the next one. */
  get #oldestWithRecords(): Segment {
    return (
      this.#segments.find((segment) => segment.maxTimestamp >= 0 || segment.hasRecords) ?? this.#segments[0]
    );
  }

  #unstage(): void {
    this.#staged.clear();
    this.producers.onUnstaged(this.#written);
    this.#leo = this.#written;
  }

  /**
   * Every truncation begins here. Saves the committed batches from `limit` on, except those below `unsavedTo`, and lowers
   * the checkpoint. Returns whether both are already durable.
   */
  #mayTruncate(limit: number, unsavedTo: number): boolean {
    const from = Math.max(limit, unsavedTo, this.#logStart);
    // A truncation that waits, or has met corruption, has saved its batches already.
    const end = Math.min(this.committed, this.#leo, this.#checkpointLimit ?? this.#leo);
    if (from < end && this.saveBatches !== undefined) {
      const segments = this.#segments.filter(({ nextOffset }) => nextOffset > from);
      if (!this.saveBatches(segments, from)) return false;
      for (const { baseOffset } of segments) if (baseOffset >= from) this.#dropLast();
      this.#truncateEpochs(this.#leo);
    }
    this.#checkpointLimit = limit;
    return this.lowerCheckpoint(limit);
  }

  /** Returns an offset that the files still reach after a truncation to `offset`: usually that offset itself. */
  #keptEnd(offset: number): number {
    const last = this.#segments.findLast(({ baseOffset }) => baseOffset < offset);
    const batch = last?.find(offset - 1);
    if (batch === undefined) return last?.baseOffset ?? 0;
    return nextOffset(batch.bytes, batch.at) === offset ? offset : readBaseOffset(batch.bytes, batch.at);
  }

  /** Leaves the log consistent, because truncating the segment before it may throw. */
  #dropLast(): void {
    const segment = this.#segments.pop() as Segment;
    this.#bytes -= segment.bytes;
    this.#remove(segment);
    this.#setEnd(segment.baseOffset);
  }

  #setEnd(offset: number): void {
    this.#leo = offset;
    this.#written = offset;
    this.#limitSynced(offset);
    this.cleanedTo = Math.min(this.cleanedTo, offset);
    this.producers.onTruncated(offset);
  }

  #limitSynced(offset: number): void {
    this.#recoveryPoint = Math.min(this.#recoveryPoint, offset);
    for (const range of [this.#synced, ...this.#syncs]) {
      range.start = Math.min(range.start, offset);
      range.end = Math.min(range.end, offset);
    }
  }

  #beginEpoch(epoch: number, startOffset: number): void {
    this.#epochs.assign(epoch, startOffset);
    this.#areEpochsUnwritten = true;
    this.#checkpointLimit = undefined;
  }

  #writeEpochs(): void {
    this.#areEpochsUnwritten = false;
    this.#directory.writeEpochs(this.#epochs.entries);
  }

  /** Removes the epochs without a batch below `end`. */
  #truncateEpochs(end: number): void {
    if (this.#epochs.truncateTo(end)) this.#writeEpochs();
  }

  #fits(length: number, next: number): boolean {
    const active = this.#segments.at(-1);
    if (active === undefined || !this.#mayExtend(active)) return false;
    const end = active.bytes + this.#staged.bytes + length;
    const fitsIndex = next - active.baseOffset <= MAX_OFFSETS_PER_SEGMENT;
    return (end <= this.config['segment.bytes'] && fitsIndex) || active.bytes + this.#staged.bytes === 0;
  }

  /** A write needs the segment's indexes. After a clean start, corruption can keep them from being loaded. */
  #mayExtend(active: Segment): boolean {
    if (active.isIndexLoaded && !active.isIndexStored) return true;
    try {
      if (active.isIndexStored) this.producers.abortedIndex.reopen(active);
      return active.index !== undefined;
    } catch (error) {
      if (!(error instanceof CorruptSegmentError)) throw error;
      return false;
    }
  }

  /** Seals the active segment and starts a new one. Nothing may be staged. */
  #roll(): void {
    const baseOffset = this.#leo;
    const last = this.#segments.at(-1);
    if (last?.bytes === 0) return;
    const segment = new Segment(this.files, this.directory, baseOffset, this.config);
    this.producers.onRoll(baseOffset);
    // Dropping comes first, so that in memory the new segment gets the buffer of an old one. But a log without a
    // segment would not know its end after a crash, so on a disk the last one stays until the next exists.
    const minRemaining = this.files.isPersistent ? 1 : 0;
    while (this.#isTooLarge() && this.#mayDropOldest(minRemaining)) this.#dropOldest();
    // The new segment will probably grow as large as the last one.
    segment.create(last?.bytes ?? 0);
    this.#directory.markChanged();
    this.#segments.push(segment);
    this.producers.abortedIndex.markEmpty(segment);
    while (this.#isTooLarge() && this.#mayDropOldest()) this.#dropOldest();
  }

  #isTooLarge(): boolean {
    const retentionBytes = this.config['retention.bytes'];
    const first = this.#segments[0];
    return (
      this.#isDeleting &&
      retentionBytes >= 0 &&
      first !== undefined &&
      this.#bytes - first.bytes >= retentionBytes
    );
  }

  /** Whether the oldest segment is sealed and fully committed. */
  #mayDropOldest(minRemaining = 1): boolean {
    return this.#segments.length > minRemaining && this.#segments[0].nextOffset <= this.committed;
  }

  /** Drops the sealed segments below the log start. */
  #dropDeleted(isDiskFull = false): void {
    while (this.#segments.length > 1 && this.#segments[1].baseOffset <= this.#logStart)
      this.#dropOldest(isDiskFull);
  }

  #dropOldest(isDiskFull = false): void {
    const start = this.#segments[0].nextOffset;
    if (!isDiskFull) this.producers.beforeDropBelow(start);
    this.#directory.raiseStart(start);
    const segment = this.#segments.shift() as Segment;
    this.#bytes -= segment.bytes;
    this.#logStart = Math.max(this.#logStart, start);
    this.#remove(segment);
    this.producers.dropBelow(start);
  }

  #remove(segment: Segment): void {
    this.#unsynced.delete(segment);
    for (const suffix of [LOG_SUFFIX, ...INDEX_SUFFIXES]) {
      if (suffix === LOG_SUFFIX || segment.isIndexStored) this.files.remove(segment.pathOf(suffix));
    }
    this.#directory.markChanged();
  }

  async #syncIfPersistent(end: number, sealed: readonly Segment[]): Promise<number> {
    if (this.files.isPersistent) return this.#syncTo(end, sealed);
    for (const segment of sealed) segment.markSynced();
    return end;
  }

  /** Syncs the segments that hold all unsynced batches below `end`. Returns `end`, or less after a truncation. */
  async #syncTo(end: number, segments: readonly Segment[]): Promise<number> {
    const range = { start: Math.min(this.#logStart, end), end };
    this.#syncs.add(range);
    const sync = Promise.all([this.#syncAll(segments), this.#lastSync]).then(() => undefined);
    this.#lastSync = sync;
    await sync.finally(() => this.#syncs.delete(range));
    this.#synced.start = Math.max(this.#synced.start, range.start);
    this.#synced.end = Math.max(this.#synced.end, range.end);
    this.#recoveryPoint = Math.max(this.#recoveryPoint, range.start);
    return range.end;
  }

  /** Syncs segments, and then the directory with their names. */
  async #syncAll(segments: readonly Segment[]): Promise<void> {
    await Promise.all([this.producers.sync(), ...segments.map((segment) => segment.sync())]);
    await this.#directory.sync();
    for (const segment of segments) if (segment.isSynced) this.#unsynced.delete(segment);
  }
}

interface OffsetRange {
  start: number;
  end: number;
}

/** The initial state of a SegmentLog: the result of opening its files, or empty for a new log. */
interface LogState {
  /** The segments in the order of their offsets. All but the last are sealed. */
  readonly segments: Segment[];
  readonly epochs: EpochList;
  /** Whether the epoch checkpoint differs from `epochs`, and has to be rewritten. */
  readonly areEpochsStale: boolean;
  readonly logStart: number;
  readonly leo: number;
  /** Everything below this offset is durable, with its indexes. */
  readonly recoveryPoint: number;
  /** The start and the end that are known to be durable. */
  readonly synced: OffsetRange;
  /** The offset in the name of the start file, if there is one. */
  readonly storedStart: number | undefined;
  /** Whether the directory was just created, so that a power loss may still remove it. */
  readonly isNew: boolean;
  /** The names of the files in the directory; undefined if it was not listed. */
  readonly names: Iterable<string> | undefined;
  /** The producers that scans have found in the segments. */
  readonly scanned?: readonly ScannedProducers[];
}

/** A staged batch's size, the offset after it, and its largest timestamp. */
const FIELDS_PER_BATCH = 3;

/**
 * Batches that were appended to a log and are not yet written: views of their bytes, and what the index will
 * need.
 */
class StagedBatches {
  readonly pieces: Uint8Array[] = [];
  /** Batches of idempotent producers with a guard. They count only once they are written. */
  readonly produced: ProducedBatch[] = [];
  bytes = 0;
  guard: Guard | undefined;
  /** The position of the first batch in the guarded ring buffer. */
  guardFrom = 0;
  /** The array is reused, because filling an emptied array allocates again. */
  #fields = new Float64Array(16 * FIELDS_PER_BATCH);
  #filled = 0;

  add(batch: Uint8Array, nextOffset: number, timestamp: number, guard: Guard | undefined): void {
    if (this.bytes === 0) {
      this.guard = guard;
      this.guardFrom = guard?.framePosition ?? 0;
    }
    if (this.#filled === this.#fields.length) this.#grow();
    const at = this.#filled;
    this.#fields[at] = batch.length;
    this.#fields[at + 1] = nextOffset;
    this.#fields[at + 2] = timestamp;
    this.#filled += FIELDS_PER_BATCH;
    this.pieces.push(batch);
    this.bytes += batch.length;
  }

  each(visit: (size: number, nextOffset: number, timestamp: number) => void): void {
    const fields = this.#fields;
    for (let at = 0; at < this.#filled; at += FIELDS_PER_BATCH)
      visit(fields[at], fields[at + 1], fields[at + 2]);
  }

  clear(): void {
    this.pieces.length = 0;
    this.#filled = 0;
    this.produced.length = 0;
    this.bytes = 0;
    this.guard = undefined;
  }

  #grow(): void {
    const grown = new Float64Array(2 * this.#fields.length);
    grown.set(this.#fields);
    this.#fields = grown;
  }
}
