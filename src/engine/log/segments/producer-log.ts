import { Buffer } from 'node:buffer';
import { SHORT_LOG_BYTES } from '../../common/limits.ts';
import type {
  AbortedTransaction,
  KnownProducers,
  ProducedBatch,
  ProducerState,
  SequenceResult,
} from '../../common/types.ts';
import { ProducerStates, type TransactionEvents } from '../../core/replication/producer-states.ts';
import { abortsTransactions } from '../batch/empty-batch.ts';
import {
  isControl,
  isTransactional,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseSequence,
  readLastOffsetDelta,
  readMaxTimestamp,
  readProducerEpoch,
  readProducerId,
  readRecordCount,
} from '../batch/record-batch.ts';
import { readMarker } from '../batch/transaction-marker.ts';
import type { Disk } from '../files/disk.ts';
import { AbortedIndex } from './aborted-index.ts';
import { decodeProducers, encodeProducers } from './producer-snapshot.ts';
import { CorruptSegmentError, indexOfSegment, type Segment } from './segment.ts';
import { SnapshotFiles } from './snapshot-files.ts';

/** The log, as its ProducerLog sees it. */
export interface ProducedLog {
  readonly directory: string;
  /** In offset order. */
  readonly segments: readonly Segment[];
  readonly written: number;
  readonly bytes: number;
  /** Everything below this offset is committed. */
  readonly committed: number;
  /** Returns the leader epoch of the batch at an offset, or -1 if it is unknown. */
  epochAt(offset: number): number;
}

/** The idempotent producers that a scan has found in the batches of a segment. */
export interface ScannedProducers {
  readonly baseOffset: number;
  readonly nextOffset: number;
  /** A snapshot of the producers; undefined if there are none. */
  readonly producers: Uint8Array | undefined;
  /** The transactions in `producers` are incomplete, because a transaction may have begun in an earlier segment. */
  readonly transactions: TransactionEvents;
}

/**
 * The idempotent producers of a log, and their transactions. Their state is loaded lazily, from the newest snapshot and
 * the batches after it. If that snapshot is corrupt, loading starts from an older snapshot. Segments that were scanned
 * when the log was opened are not read again.
 */
export class ProducerLog implements KnownProducers {
  readonly #disk: Disk;
  readonly #log: ProducedLog;
  /** The producers at the end of the log. Undefined until they are loaded. A truncation or a repair can unload them. */
  #states: ProducerStates | undefined;
  readonly #snapshots: SnapshotFiles;
  /** What recovery found in each segment. It is kept until `#states` is loaded and the segment has its index files. */
  #scanned = new WeakMap<Segment, ScannedProducers>();
  /** No batch from this offset on concerns a producer, so loading the states need not read those batches. */
  #producedEnd: number;
  /** Whether the log was short when it was opened, or recovery has scanned its end. */
  readonly #wasShortOrScanned: boolean;
  readonly abortedIndex: AbortedIndex;

  /** `names` are the files in the log's directory, if they are known. */
  constructor(
    disk: Disk,
    log: ProducedLog,
    names: Iterable<string> | undefined,
    scanned: readonly ScannedProducers[] = [],
  ) {
    this.#disk = disk;
    this.#log = log;
    this.#producedEnd = log.written;
    const bytes = log.segments.reduce((sum, segment) => sum + segment.bytes, 0);
    this.#wasShortOrScanned = bytes <= SHORT_LOG_BYTES || scanned.length > 0;
    this.#snapshots = new SnapshotFiles(disk, log.directory, names, (offset) => log.epochAt(offset));
    this.abortedIndex = new AbortedIndex((segment) => this.#abortedIn(segment));
    for (const found of scanned) {
      const segment = log.segments[indexOfSegment(log.segments, found.baseOffset)];
      this.#scanned.set(segment, found);
      if (found.transactions.length === 0) this.abortedIndex.markEmpty(segment);
    }
    // The log is new, so there is nothing to read.
    if (this.#snapshots.isKnownEmpty && log.segments.length === 0) this.#states = new ProducerStates();
  }

  /** The producers at the end of the log. */
  get states(): ProducerStates {
    return this.#load(this.#log.written);
  }

  #load(end: number): ProducerStates {
    this.#states ??= this.#statesAt(end);
    return this.#states;
  }

  /**
   * Whether a snapshot has to be synced, because some producer is neither in the log's batches nor in a synced
   * snapshot.
   */
  get needsSnapshot(): boolean {
    const { segments, written } = this.#log;
    return this.#states !== undefined && this.#needsSnapshot(segments[0]?.baseOffset ?? written, 'synced');
  }

  checkSequence(bytes: Uint8Array, at: number): SequenceResult {
    const id = readProducerId(bytes, at);
    // The cluster assigns ids in ascending order, and has never assigned one this large.
    if (!Number.isSafeInteger(id)) return 'unknown producer';
    const records = readLastOffsetDelta(bytes, at) + 1;
    const { states } = this;
    const result = states.checkSequence(
      id,
      readProducerEpoch(bytes, at),
      readBaseSequence(bytes, at),
      records,
    );
    const isOutside = states.transactions.open.has(id) && !isTransactional(readAttributes(bytes, at));
    return result === 'next' && isOutside ? 'outside transaction' : result;
  }

  findDuplicate(bytes: Uint8Array, at: number): ProducedBatch | undefined {
    const id = readProducerId(bytes, at);
    const records = readLastOffsetDelta(bytes, at) + 1;
    return this.states.findDuplicate(id, readProducerEpoch(bytes, at), readBaseSequence(bytes, at), records);
  }

  /** Updates the producer states. Call it for each appended batch for which producedBatch() returns an entry. */
  note(batch: ProducedBatch): void {
    if (batch.nextOffset > this.#producedEnd) this.#producedEnd = batch.nextOffset;
    try {
      const states = this.#load(Math.min(batch.baseOffset, this.#log.written));
      const aborted = states.apply(batch);
      if (batch.transaction === undefined) return;
      states.transactions.dropCommitted(this.#log.committed);
      if (aborted !== undefined) this.abortedIndex.add(this.#log.segments.at(-1) as Segment, aborted);
    } catch (error) {
      // A corrupt segment prevented loading the states, but that must not fail the append. After housekeeping has
      // repaired the segment, loading the states reads this batch from the log.
      if (!(error instanceof CorruptSegmentError)) throw error;
      this.abortedIndex.forget(this.#log.segments.at(-1) as Segment);
    }
  }

  entries(): Iterable<[producerId: number, state: ProducerState]> {
    return this.states.entries();
  }

  get(producerId: number): ProducerState | undefined {
    return this.states.get(producerId);
  }

  transactionStart(producerId: number): number {
    return this.states.transactions.open.get(producerId) ?? -1;
  }

  hasOpenTransaction(producerId: number, epoch: number): boolean {
    return this.get(producerId)?.epoch === epoch && this.transactionStart(producerId) !== -1;
  }

  get loadedTransactions(): ReadonlyMap<number, number> | undefined {
    return this.#states?.transactions.open;
  }

  stableEnd(hwm: number): number {
    return this.states.transactions.stableEnd(hwm);
  }

  aborted(from: number, to: number): AbortedTransaction[] {
    return this.abortedIndex.overlapping(this.#log.segments, from, to);
  }

  /** Maps a producer id to the offset after the producer's last batch. */
  ends(): Map<number, number> {
    const ends = new Map<number, number>();
    for (const [producerId, { batches }] of this.entries()) {
      const last = batches.at(-1);
      if (last !== undefined) ends.set(producerId, last.nextOffset);
    }
    return ends;
  }

  /** Returns a snapshot at an offset of the log. */
  snapshotAt(offset: number): Buffer {
    const leaderEpoch = this.#log.epochAt(offset - 1);
    return encodeProducers(this.#statesAt(offset), { offset, leaderEpoch });
  }

  expire(nowMs: number, afterMs: number): void {
    this.#states?.expire(nowMs, afterMs);
  }

  /** Takes a snapshot for a segment that starts at the end of the log. */
  onRoll(offset: number): void {
    // If the states are not loaded, a log on disk leaves the snapshot to store(). A log in memory cannot wait, because
    // it may drop its batches before then.
    if (this.#states === undefined && !this.#disk.isVolatile) return;
    // A new log without producers needs no snapshot.
    if (this.#log.segments.length > 0 || this.states.size > 0) this.#snapshots.add(offset, this.states);
  }

  /**
   * Writes and syncs the snapshots up to offset `end`, and the snapshot at `base`, where the active segment starts.
   * Removes snapshot files that are no longer needed. The caller syncs the directory.
   */
  async store(base: number, end: number): Promise<void> {
    if (this.#snapshots.newest() < base) this.#takeSnapshot(base);
    for (const segment of this.#log.segments)
      if (this.#states !== undefined && segment.isIndexStored) this.#scanned.delete(segment);
    this.#removeUnneeded();
    await this.#snapshots.write((offset) => offset <= end || offset >= base);
  }

  /**
   * Writes the pending snapshots. If any producers are loaded, or the log is long, also writes a snapshot at the log's
   * end, so that the next start need not scan the log. But it does not scan for that. Returns whether it has written files.
   */
  async close(): Promise<boolean> {
    const { bytes, written } = this.#log;
    const isWanted = bytes > SHORT_LOG_BYTES && !this.#snapshots.has(written);
    const needsNoScan = (): boolean =>
      this.#states !== undefined || this.#wasShortOrScanned || this.#snapshots.newest() >= this.#producedEnd;
    if ((this.#states?.size ?? 0) > 0 || (isWanted && needsNoScan())) {
      this.#takeSnapshot(written);
      this.#removeUnneeded();
    }
    const hasWritten = await this.#snapshots.write();
    this.#snapshots.removeSpares();
    return hasWritten;
  }

  /**
   * Call it before the log drops its oldest batches and starts at `offset`. If a producer appears only in those
   * batches, a snapshot is written first, so that a kill does not lose the producer. The snapshot is at a committed
   * offset, so that a truncation does not remove it.
   */
  beforeDropBelow(offset: number): void {
    if (this.#disk.isVolatile || !this.#needsSnapshot(offset, 'written')) return;
    let at = this.#snapshots.newest(this.#log.committed);
    if (at < offset) {
      at = offset;
      this.#takeSnapshot(at);
    }
    this.#snapshots.writeNow(at);
  }

  /** Syncs the snapshots that were written without a sync. They hold producers whose batches are not in the log. */
  sync(): Promise<void> {
    return this.#snapshots.sync();
  }

  /** Call it after the log has dropped its batches below this offset. */
  dropBelow(offset: number): void {
    this.#snapshots.dropBelow(offset);
  }

  /**
   * Call it after staged batches beyond `end` were dropped. Discards the states if they include the dropped batches.
   */
  onUnstaged(end: number): void {
    if (this.#states === undefined || this.#states.end <= end) return;
    this.#states = undefined;
    this.#truncateAborted(end);
  }

  onTruncated(end: number): void {
    this.onUnstaged(end);
    this.#truncateAborted(end);
    const last = this.#log.segments.at(-1);
    if (last !== undefined && (this.#scanned.get(last)?.nextOffset ?? 0) > end) this.#scanned.delete(last);
    this.#snapshots.truncateTo(end);
  }

  /**
   * Removes the snapshots within the range that was just compacted, which ends at `end`. Such a snapshot may list a
   * transaction as open whose marker compaction has removed.
   */
  onCompacted(end: number): void {
    this.#snapshots.removeBetween(this.#log.segments[0].baseOffset, end);
  }

  /**
   * Call it after a repair changed the transactions in the segment at `base`. Discards what was derived from the old
   * batches: the loaded states, and the snapshots and indexes of later segments below `end`.
   */
  onTransactionsChanged(base: number, end: number): void {
    this.#states = undefined;
    this.#scanned = new WeakMap();
    this.#producedEnd = Math.max(this.#producedEnd, this.#log.written);
    this.#snapshots.removeBetween(base, end);
    for (const segment of this.#log.segments.filter(
      ({ baseOffset }) => baseOffset > base && baseOffset < end,
    )) {
      segment.removeIndexFiles();
      this.abortedIndex.forget(segment);
    }
  }

  /**
   * Call it after the log was emptied to start at `offset`. `snapshot` has the leader's producers at that
   * offset.
   */
  onRestarted(offset: number, snapshot: Uint8Array | undefined): void {
    this.#snapshots.truncateTo(-1);
    const bytes = snapshot === undefined ? undefined : Buffer.from(snapshot);
    const decoded = bytes === undefined ? undefined : decodeProducers(bytes);
    this.#states = decoded?.states ?? new ProducerStates();
    if (decoded === undefined) return;
    this.#states.restoredAt(offset);
    this.#snapshots.add(offset, this.#states, decoded.id?.leaderEpoch ?? -1);
    // Write the snapshot immediately, because this log has no batches from which the producers could be rebuilt.
    if (!this.#disk.isVolatile) this.#snapshots.writeNow(offset);
  }

  /**
   * Drops the aborted transactions whose markers are at or after `end`. Only the last remaining segment can have any.
   */
  #truncateAborted(end: number): void {
    const last = this.#log.segments.at(-1);
    if (last !== undefined) this.abortedIndex.truncate(last, end);
  }

  /** Returns the transactions that the markers in a segment abort. */
  #abortedIn(segment: Segment): AbortedTransaction[] {
    return this.#replay(this.#statesAt(segment.baseOffset), segment, segment.baseOffset, segment.nextOffset);
  }

  #statesAt(end: number): ProducerStates {
    const { segments, written } = this.#log;
    const firstOffset = segments[0]?.baseOffset ?? written;
    // A snapshot from before the first segment is useless: the batches between it and the log start are gone.
    const snapshot = this.#snapshots.latest(firstOffset, end);
    const found = snapshot?.states ?? new ProducerStates();
    const start = snapshot?.offset ?? firstOffset;
    for (const segment of segments) {
      const { baseOffset, nextOffset } = segment;
      // Take a snapshot at each segment boundary on the way, so that housekeeping and truncations need not read the
      // earlier batches again.
      if (start < baseOffset && baseOffset <= end && !this.#snapshots.has(baseOffset))
        this.#snapshots.add(baseOffset, found);
      if (nextOffset > start && baseOffset < end) this.#replay(found, segment, start, end);
    }
    return found;
  }

  /** Applies a segment's batches between two offsets to `states`. Returns the transactions that they abort. */
  #replay(states: ProducerStates, segment: Segment, start: number, end: number): AbortedTransaction[] {
    let from = start;
    let aborted: AbortedTransaction[] = [];
    const scanned = this.#scanned.get(segment);
    if (scanned !== undefined && from < scanned.nextOffset && scanned.nextOffset <= end) {
      aborted = states.transactions.replay(scanned.transactions, from);
      const later = scanned.producers && decodeProducers(Buffer.from(scanned.producers));
      if (later !== undefined) states.merge(later.states, scanned.nextOffset);
      else if (aborted.length > 0) states.restoredAt(scanned.nextOffset);
      from = scanned.nextOffset;
    }
    segment.eachBatch(from, Math.min(end, this.#producedEnd), (bytes, at) => {
      const batch = producedBatch(bytes, at);
      const ended = batch && states.apply(batch);
      if (ended !== undefined) aborted.push(...ended);
    });
    return aborted;
  }

  /**
   * Whether a snapshot is needed if the log starts at `first`: some producer has no batch left, and no
   * snapshot has it.
   */
  #needsSnapshot(first: number, level: 'written' | 'synced'): boolean {
    if (this.#snapshots.hasStored(first, Math.max(first, this.#log.committed), level)) return false;
    try {
      return this.states.reachesBelow(first);
    } catch (error) {
      if (error instanceof CorruptSegmentError) return false;
      throw error;
    }
  }

  #takeSnapshot(offset: number): void {
    try {
      // This loads the states. Once they are loaded, onRoll() takes a snapshot for each new segment.
      const { states } = this;
      this.#snapshots.add(offset, states.end <= offset ? states : this.#statesAt(offset));
    } catch (error) {
      // Other readers report the corruption. Without this snapshot a later start has to read more batches.
      if (!(error instanceof CorruptSegmentError)) throw error;
    }
  }

  /** Removes all snapshots except the newest snapshot and those at the start of a segment. */
  #removeUnneeded(): void {
    this.#snapshots.removeOthers(new Set(this.#log.segments.map(({ baseOffset }) => baseOffset)));
  }
}

/** Returns the batch's producer state entry, or undefined if it concerns no idempotent producer. */
export function producedBatch(bytes: Uint8Array, at: number): ProducedBatch | undefined {
  const producerId = readProducerId(bytes, at);
  if (producerId < 0 ? !abortsTransactions(bytes, at) : !Number.isSafeInteger(producerId)) return undefined;
  const batch = {
    producerId,
    producerEpoch: readProducerEpoch(bytes, at),
    firstSequence: readBaseSequence(bytes, at),
    baseOffset: readBaseOffset(bytes, at),
    nextOffset: nextOffset(bytes, at),
    timestamp: readMaxTimestamp(bytes, at),
  };
  if (producerId < 0) return { ...batch, transaction: 'hole' };
  const attributes = readAttributes(bytes, at);
  // An empty batch was emptied by compaction, so its transaction has ended.
  if (!isTransactional(attributes) || readRecordCount(bytes, at) === 0) return batch;
  const transaction = isControl(attributes) ? readMarker(bytes, at) : 'records';
  return transaction === undefined ? batch : { ...batch, transaction };
}
