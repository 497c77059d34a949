// Walks a whole segment file, however corrupt it is. Where a scan stops at a fault, the walk searches for the
// next valid batch and describes the corruption in between. Used by `tidemark log verify`, `dump` and
// `repair`.

import {
  BATCH_HEADER_BYTES,
  batchBytes,
  checkBatch,
  nextOffset,
  readBaseOffset,
  readLastOffsetDelta,
  readLeaderEpoch,
  readMaxTimestamp,
  readRecordCount,
} from '../batch/record-batch.ts';
import type { DiskFile } from '../files/disk.ts';
import { readKeepableBatch } from './corrupt-batch.ts';
import { findValidBatch, type ScanFault, type ScanOptions, scan } from './scan.ts';

export interface CorruptRange {
  /**
   * 'lost': offsets are missing or replaced by garbage, and valid batches follow. 'end': the same, but no
   * valid batch follows. 'offset', 'epoch': only this field of a batch is wrong. The CRC does not cover it,
   * but the adjacent batches show the correct value. 'overlap': the next segment starts before this one ends.
   */
  readonly kind: 'lost' | 'end' | 'offset' | 'epoch' | 'overlap';
  readonly position: number;
  readonly bytes: number;
  /** The first affected offset. `toOffset` is exclusive, and -1 if it is unknown. */
  readonly fromOffset: number;
  readonly toOffset: number;
  /** Set for 'offset' and 'epoch'. */
  readonly correctValue: number;
  /** The leader epoch of the batch before, or -1 if there is none. */
  readonly epochBefore: number;
  readonly message: string;
}

export interface WalkOptions extends Pick<ScanOptions, 'gapsAllowed'> {
  readonly baseOffset: number;
  /**
   * The base offset of the next segment. Undefined for the last one, whose file may hold older bytes after
   * its batches.
   */
  readonly endOffset: number | undefined;
  /** Whether the batches may end before `endOffset`, as in Kafka's compacted logs. Default: `gapsAllowed`. */
  readonly mayEndEarly?: boolean;
  /** Whether a complete batch counts as valid even if it does not match its CRC. */
  readonly keepsCorruptBatches?: boolean | undefined;
  /** Called for every valid batch, as by scan(). */
  readonly onBatch?: (bytes: Uint8Array, at: number, position: number) => void;
  readonly onCorruption?: (corruption: CorruptRange) => void;
  /** Called every few megabytes. Returning false ends the walk. */
  readonly onProgress?: (position: number) => boolean;
}

export interface WalkResult {
  readonly fileBytes: number;
  readonly validBytes: number;
  readonly batches: number;
  readonly records: number;
  readonly nextOffset: number;
  readonly maxTimestamp: number;
  readonly lastEpoch: number;
  /** The bytes after the last batch of a file that was preallocated or reused. */
  readonly unusedBytes: number;
  readonly corruptions: readonly CorruptRange[];
}

const PIECE_BYTES = 4 << 20;

/** A batch, remembered until the following ones have confirmed its offsets and epoch. */
interface SeenBatch {
  readonly position: number;
  readonly size: number;
  readonly base: number;
  readonly next: number;
  readonly epoch: number;
}

export function walkSegment(file: DiskFile, options: WalkOptions): WalkResult {
  return new Walk(file, options).run();
}

class Walk implements WalkResult {
  readonly #file: DiskFile;
  readonly #options: WalkOptions;
  readonly corruptions: CorruptRange[] = [];
  readonly fileBytes: number;
  validBytes = 0;
  batches = 0;
  records = 0;
  nextOffset: number;
  maxTimestamp = -1;
  lastEpoch = -1;
  unusedBytes = 0;
  #position = 0;
  #previous: SeenBatch | undefined;
  #beforePrevious: SeenBatch | undefined;

  constructor(file: DiskFile, options: WalkOptions) {
    this.#file = file;
    this.#options = options;
    this.fileBytes = file.size;
    this.nextOffset = options.baseOffset;
  }

  run(): WalkResult {
    const { onProgress = () => true } = this.#options;
    let isDone = false;
    while (!isDone && this.#position < this.fileBytes) {
      const { fault } = this.#scan(PIECE_BYTES);
      isDone = fault !== undefined && !this.#skipFault(fault);
      if (!onProgress(this.#position)) return this.#result();
    }
    this.#checkNextSegment();
    return this.#result();
  }

  #result(): WalkResult {
    const corruptions = [...this.corruptions].sort((one, other) => one.position - other.position);
    return { ...this, corruptions };
  }

  #scan(maxBytes: number): { fault: ScanFault | undefined } {
    const result = scan(this.#file, {
      position: this.#position,
      offset: this.nextOffset,
      gapsAllowed: this.#options.gapsAllowed,
      maxBytes,
      onBatch: (bytes, at, position) => this.#visit(bytes, at, position),
    });
    this.#position = result.position;
    this.nextOffset = result.nextOffset;
    return result;
  }

  #visit(bytes: Uint8Array, at: number, position: number): void {
    this.#options.onBatch?.(bytes, at, position);
    this.#accept(bytes, at, position, readBaseOffset(bytes, at));
  }

  #accept(bytes: Uint8Array, at: number, position: number, base: number): void {
    const size = batchBytes(bytes, at);
    const next = base + readLastOffsetDelta(bytes, at) + 1;
    const epoch = this.#checkEpoch(readLeaderEpoch(bytes, at), { position, size, base, next, epoch: 0 });
    this.#beforePrevious = this.#previous;
    this.#previous = { position, size, base, next, epoch };
    this.lastEpoch = epoch;
    this.validBytes += size;
    this.batches += 1;
    this.records += readRecordCount(bytes, at);
    this.maxTimestamp = Math.max(this.maxTimestamp, readMaxTimestamp(bytes, at));
  }

  /**
   * Checks that epochs ascend. If one is lower than the one before, either may be wrong. The wrong one is the
   * one without which the rest ascend.
   */
  #checkEpoch(epoch: number, batch: SeenBatch): number {
    const previous = this.#previous;
    if (previous === undefined || epoch >= previous.epoch) return epoch;
    const isPreviousWrong = (this.#beforePrevious?.epoch ?? -1) <= epoch;
    const wrong = isPreviousWrong ? previous : batch;
    const [found, correct] = isPreviousWrong ? [previous.epoch, epoch] : [epoch, previous.epoch];
    this.#add({
      kind: 'epoch',
      position: wrong.position,
      bytes: 0,
      fromOffset: wrong.base,
      toOffset: wrong.next,
      correctValue: correct,
      message: `The batch has leader epoch ${found}, where the batches around it have ${correct}.`,
    });
    return isPreviousWrong ? epoch : previous.epoch;
  }

  /** Continues at the next valid batch. Returns false if there is none. */
  #skipFault(fault: ScanFault): boolean {
    // The walk checks epochs itself. The next scan starts with this batch, and does not know the epoch before
    // it.
    if (fault.kind === 'epoch') return true;
    const kept = this.#options.keepsCorruptBatches ? readKeepableBatch(this.#file, fault) : undefined;
    if (kept !== undefined) {
      this.nextOffset = nextOffset(kept, 0);
      this.#position += kept.length;
      this.#visit(kept, 0, fault.position);
      return true;
    }
    const isLast = this.#options.endOffset === undefined;
    if (fault.kind === 'end-mark' && isLast) return this.#stopUnused();
    if (fault.kind === 'offset' && this.#renumber()) return true;
    const found = this.#findNext();
    if (found === undefined) {
      // These are the older batches of a reused file to which nothing was written yet.
      if (fault.kind === 'offset' && isLast) return this.#stopUnused();
      this.#add({
        kind: 'end',
        position: this.#position,
        bytes: this.fileBytes - this.#position,
        fromOffset: this.nextOffset,
        toOffset: this.#claimedEnd(),
        message: fault.reason,
      });
      this.nextOffset = Math.max(this.nextOffset, this.#options.endOffset ?? 0);
      this.#position = this.fileBytes;
      return false;
    }
    this.#addLost(found, this.#correctBase(found), fault.reason);
    return true;
  }

  /**
   * Finds the next valid batch. At least one offset is lost with the corrupt bytes, so a batch that seems to
   * start at the very next offset has a corrupt base offset, and does not count.
   */
  #findNext(): number | undefined {
    let found: number | undefined = this.#position;
    do {
      found = findValidBatch(this.#file, found + 1, this.nextOffset);
    } while (found !== undefined && this.#correctBase(found) <= this.nextOffset);
    return found;
  }

  /**
   * Returns the correct base offset of a batch that follows corruption. That is its own, unless the next two
   * batches, or the next segment, disprove it.
   */
  #correctBase(position: number): number {
    const header = this.#header(position);
    const base = readBaseOffset(header, 0);
    const span = nextOffset(header, 0) - base;
    const followingAt = position + batchBytes(header, 0);
    const following = this.#followingBase(followingAt);
    if (this.#options.gapsAllowed || following === undefined || following === base + span) return base;
    if (followingAt < this.fileBytes) {
      const second = this.#header(followingAt);
      const third = this.#followingBase(followingAt + batchBytes(second, 0));
      if (third !== nextOffset(second, 0)) return base;
    }
    return following - span;
  }

  #stopUnused(): boolean {
    this.unusedBytes = this.fileBytes - this.#position;
    this.#position = this.fileBytes;
    return false;
  }

  /**
   * Handles a batch with a matching CRC and an unexpected base offset. Either this number is wrong, or
   * batches before it are missing or wrong. Returns false if it cannot tell.
   */
  #renumber(): boolean {
    const position = this.#position;
    const expected = this.nextOffset;
    let base = -1;
    let span = 0;
    const alone = scan(this.#file, {
      position,
      offset: 0,
      gapsAllowed: true,
      maxBytes: 1,
      onBatch: (bytes, at) => {
        base = readBaseOffset(bytes, at);
        span = nextOffset(bytes, at) - base;
      },
    });
    if (alone.batches === 0) return false;
    const following = this.#followingBase(alone.position);
    // If no batch follows, a lower offset at the start of a file means the older batches of a reused file.
    const fits = following === undefined ? position > 0 || base > expected : following === expected + span;
    if (!this.#options.gapsAllowed && fits) {
      this.#add({
        kind: 'offset',
        position,
        bytes: 0,
        fromOffset: expected,
        toOffset: expected + span,
        correctValue: expected,
        message: `The batch begins at offset ${base}, where the batches around it allow only ${expected}.`,
      });
      const header = this.#header(position);
      this.#accept(header, 0, position, expected);
      this.nextOffset = expected + span;
      this.#position = alone.position;
      return true;
    }
    const previous = this.#previous;
    if (base < expected && this.#options.gapsAllowed && previous !== undefined) {
      const start = this.#beforePrevious?.next ?? this.#options.baseOffset;
      if (previous.next !== expected || base < start || previous.base <= base) return false;
      // With gaps allowed, a base offset that is too high is only detected at the next batch.
      this.#position = previous.position;
      this.validBytes -= previous.size;
      this.batches -= 1;
      this.nextOffset = start;
      this.#previous = this.#beforePrevious;
      this.#addLost(
        position,
        base,
        `The batch begins at offset ${previous.base}, and the one after it at ${base}.`,
      );
      return true;
    }
    if (base < expected) return false;
    this.#addLost(position, base, `The batch begins at offset ${base}, where ${expected} was expected.`);
    return true;
  }

  /**
   * Returns the base offset of the batch at `position`. At the end of the file, returns that of the next
   * segment, or undefined if there is none.
   */
  #followingBase(position: number): number | undefined {
    if (position >= this.fileBytes) return this.#options.endOffset;
    const header = this.#header(position);
    const isBatch = checkBatch(header, 0, this.fileBytes - position) === 0;
    return isBatch ? readBaseOffset(header, 0) : undefined;
  }

  /** Returns the end offset in the header of a corrupt batch, or -1 if the header is not plausible. */
  #claimedEnd(): number {
    const { endOffset } = this.#options;
    if (endOffset !== undefined) return endOffset;
    const header = this.#header(this.#position);
    const isPlausible =
      header.length === BATCH_HEADER_BYTES &&
      checkBatch(header, 0, Number.MAX_SAFE_INTEGER) === 0 &&
      readBaseOffset(header, 0) === this.nextOffset;
    return isPlausible ? nextOffset(header, 0) : -1;
  }

  #header(position: number): Uint8Array {
    return Uint8Array.from(this.#file.read(position, BATCH_HEADER_BYTES));
  }

  #addLost(to: number, toOffset: number, message: string): void {
    const position = this.#position;
    this.#add({
      kind: 'lost',
      position,
      bytes: to - position,
      fromOffset: this.nextOffset,
      toOffset,
      message,
    });
    this.#position = to;
    this.nextOffset = toOffset;
  }

  #checkNextSegment(): void {
    const { endOffset, gapsAllowed, mayEndEarly = gapsAllowed } = this.#options;
    if (endOffset === undefined || this.nextOffset === endOffset) return;
    const [from, to] = [this.nextOffset, endOffset];
    if (from < to && mayEndEarly) return;
    this.#add({
      kind: from > to ? 'overlap' : 'lost',
      position: this.fileBytes,
      bytes: 0,
      fromOffset: Math.min(from, to),
      toOffset: Math.max(from, to),
      message: `The segment ends at offset ${from}, and the next one begins at ${to}.`,
    });
  }

  #add(found: Omit<CorruptRange, 'correctValue' | 'epochBefore'> & { readonly correctValue?: number }): void {
    const corruption = { correctValue: -1, ...found, epochBefore: this.lastEpoch };
    this.corruptions.push(corruption);
    this.#options.onCorruption?.(corruption);
  }
}
