import { isCompacted, type TopicConfig } from '../../common/config.ts';
import { MAX_LOST_EPOCHS } from '../../common/limits.ts';
import { readBaseOffset, readLeaderEpoch } from '../batch/record-batch.ts';
import { CLEANED_SUFFIX, finishSwaps, SWAP_SUFFIX } from '../compaction/compaction-swap.ts';
import { type EpochStart, sizeOf } from '../files/checkpoint-files.ts';
import { type Disk, DiskError } from '../files/disk.ts';
import { EpochList, readEpochs } from '../files/epoch-list.ts';
import {
  baseOffsetOf,
  baseOffsetsIn,
  CORRUPT_SUFFIX,
  DELETED_SUFFIX,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  nameOf,
  SEAL_SUFFIX,
  segmentFile,
  segmentPath,
} from '../files/file-names.ts';
import type { OpenFiles } from '../files/open-files.ts';
import { isInvalidData } from '../segments/scan.ts';
import { readSeal } from '../segments/seal.ts';
import { CorruptSegmentError, Segment } from '../segments/segment.ts';
import { SegmentLog } from '../segments/segment-log.ts';
import {
  indexOfScan,
  type SegmentScan,
  type SegmentScanOptions,
  scanSegment,
} from '../segments/segment-scan.ts';
import { startOf } from './known-log.ts';

// Recovery: opens a partition's log however the last run ended, and truncates a torn tail. A corrupt log is
// left as it is.

export interface LogSettings {
  /** The partition's directory, relative to the broker's. */
  readonly directory: string;
  readonly config: TopicConfig;
  /** Whether the last run has closed the log. Then nothing is scanned. */
  readonly isClean: boolean;
  /**
   * The batches below this offset were synced, so a fault among them is corruption. Above it, a power loss may have
   * lost some writes and kept later ones, and the log ends at the first fault. Default: no write can be missing.
   */
  readonly syncedEnd?: number | undefined;
  /** Everything below this offset was durable. */
  readonly recoveryPoint: number;
  readonly logStart: number;
  /**
   * The log is known to have reached this offset. If it ends before, records are missing, even if all batches
   * are valid.
   */
  readonly knownEnd?: number;
  /** The partition's epoch in the metadata: no batch can have a later one. Default: no limit. */
  readonly leaderEpoch?: number;
  /** The log's start at a clean shutdown. If it starts later now, records are missing. */
  readonly knownStart?: number | undefined;
  /** Whether a complete batch that does not match its CRC is kept and reported. Default: false. */
  readonly keepsCorruptBatches?: boolean;
}

/** Bytes that were removed from a log when it was opened, or with 'reported' a corrupt batch that was kept. */
export interface RecoveryCut {
  readonly file: string;
  readonly position: number;
  readonly bytes: number;
  /** The first missing offset. The last one may be unknown. */
  readonly fromOffset: number;
  readonly action: 'cut' | 'removed' | 'set aside' | 'reported';
  readonly reason: string;
}

/** Corruption in the middle of a log, which was left as it is. */
export interface LogCorruption {
  readonly file: string;
  /** The base offset of the corrupt segment. */
  readonly baseOffset: number;
  readonly position: number;
  readonly fromOffset: number;
  readonly message: string;
}

export type OpenedLog = { readonly cuts: readonly RecoveryCut[] } & (
  | { readonly log: SegmentLog; readonly corruption: undefined }
  | { readonly log: undefined; readonly corruption: LogCorruption }
);

/** Scans a segment file, on this thread or another. */
export type ScanFile = (path: string, options: SegmentScanOptions) => SegmentScan | Promise<SegmentScan>;

export function scanOnThisThread(files: OpenFiles): ScanFile {
  return (path, options) => scanSegment(files.get(path), options);
}

/** Opens a partition's log, and recovers it if the last run has not closed it. */
export async function openLog(
  files: OpenFiles,
  settings: LogSettings,
  scanFile: ScanFile = scanOnThisThread(files),
): Promise<OpenedLog> {
  try {
    return await new LogLoader(files, settings, scanFile).run();
  } catch (error) {
    if (!(error instanceof CorruptSegmentError)) throw error;
    const { path: file, position, message } = error;
    const name = nameOf(file).replace(SWAP_SUFFIX, '');
    const baseOffset = baseOffsetOf(name, LOG_SUFFIX) ?? 0;
    return corruptLog({ file, baseOffset, position, fromOffset: baseOffset, message });
  }
}

function corruptLog(corruption: LogCorruption): OpenedLog {
  return { log: undefined, corruption, cuts: [] };
}

/**
 * Renames a corrupt segment to `.damaged`, and removes those after it. Only for a follower, which fetches the
 * records again. The log can then be opened, and ends where the corrupt segment began.
 */
export function setAside(disk: Disk, directory: string, corruption: LogCorruption): RecoveryCut[] {
  const cuts: RecoveryCut[] = [];
  if (corruption.file.endsWith(SWAP_SUFFIX)) {
    // The segments that this swap was to replace may still exist. Opening the log will show that.
    const { file, baseOffset: fromOffset, message: reason } = corruption;
    const bytes = sizeOf(disk, file);
    disk.rename(file, `${file}${CORRUPT_SUFFIX}`);
    return [{ file, position: 0, bytes, fromOffset, action: 'set aside', reason }];
  }
  // The last segment goes first, so that a crash leaves neither a gap nor a log that starts later.
  for (const base of baseOffsetsIn(disk.list(directory), LOG_SUFFIX).reverse()) {
    if (base < corruption.baseOffset) break;
    const file = segmentPath(directory, base, LOG_SUFFIX);
    const bytes = sizeOf(disk, file);
    const isCorrupt = base === corruption.baseOffset;
    if (isCorrupt) disk.rename(file, `${file}${CORRUPT_SUFFIX}`);
    for (const suffix of [LOG_SUFFIX, ...INDEX_SUFFIXES]) disk.remove(segmentPath(directory, base, suffix));
    const action = isCorrupt ? 'set aside' : 'removed';
    const reason = isCorrupt ? corruption.message : 'It follows a corrupt segment.';
    cuts.unshift({ file, position: 0, bytes, fromOffset: base, action, reason });
  }
  return cuts;
}

/**
 * Returns the log's epochs: from the checkpoint below the first scanned offset, and from the batches above
 * it.
 */
function epochsOf(
  stored: readonly EpochStart[],
  scannedFrom: number,
  scans: readonly SegmentScan[],
  leo: number,
): EpochList {
  const next = scans.find((scan) => scan.epochs.length > 0)?.epochs[0].epoch ?? Number.POSITIVE_INFINITY;
  const epochs = new EpochList(
    stored.filter(({ epoch, startOffset }) => startOffset < Math.min(scannedFrom, leo) && epoch <= next),
  );
  const last = stored.at(-1);
  // An epoch that began at the end of the log has no batch yet, but counts.
  const unwritten = last !== undefined && last.startOffset === leo ? [last] : [];
  for (const { epoch, startOffset } of [...scans.flatMap((scan) => scan.epochs), ...unwritten])
    if (epoch > epochs.last && startOffset <= leo) epochs.assign(epoch, startOffset);
  return epochs;
}

function isSame(one: readonly EpochStart[], other: readonly EpochStart[]): boolean {
  return (
    one.length === other.length &&
    one.every(({ epoch, startOffset }, n) => epoch === other[n].epoch && startOffset === other[n].startOffset)
  );
}

class LogLoader {
  readonly #files: OpenFiles;
  readonly #settings: LogSettings;
  readonly #scanFile: ScanFile;
  readonly #cuts: RecoveryCut[] = [];
  readonly #segments: Segment[] = [];
  #isNew = false;

  constructor(files: OpenFiles, settings: LogSettings, scanFile: ScanFile) {
    this.#files = files;
    this.#settings = settings;
    this.#scanFile = scanFile;
  }

  async run(): Promise<OpenedLog> {
    const { directory, config } = this.#settings;
    const names = this.#names();
    const bases = baseOffsetsIn(names, LOG_SUFFIX);
    const missingStart = await this.#missingStart(bases[0]);
    if (missingStart !== undefined) return corruptLog(missingStart);
    const stored = readEpochs(this.#files, directory);
    let firstScanned = stored === undefined ? 0 : this.#loadUnscanned(bases);
    if (!this.#matchBatches(stored ?? [])) firstScanned = 0;
    this.#segments.length = firstScanned;
    const scans = await Promise.all(
      bases.slice(firstScanned).map((base) => this.#scanFile(this.#path(base), this.#scanOptions(base))),
    );
    const corruption = this.#findCorruption(scans) ?? this.#unknownEpoch(stored ?? [], scans);
    if (corruption !== undefined) return corruptLog(corruption);
    this.#loadScanned(scans, names);

    const leo = this.#segments.at(-1)?.nextOffset ?? this.#settings.logStart;
    const missingEnd = this.#missingEnd(leo);
    if (missingEnd !== undefined) return corruptLog(missingEnd);
    const { isClean, recoveryPoint, syncedEnd = 0, leaderEpoch = Number.POSITIVE_INFINITY } = this.#settings;
    const logStart = startOf(this.#segments, leo, this.#settings.logStart);
    const scannedFrom = bases[firstScanned] ?? leo;
    const possible = (stored ?? []).filter(({ epoch }) => epoch <= leaderEpoch);
    const epochs = epochsOf(possible, scannedFrom, scans, leo);
    const log = new SegmentLog(this.#files, directory, config, {
      segments: this.#segments,
      epochs,
      // A power loss may have kept batches of an epoch, but lost its entry in the file.
      areEpochsStale: !isSame(epochs.entries, stored ?? []),
      logStart,
      leo,
      recoveryPoint: Math.min(scannedFrom, leo, isClean ? leo : recoveryPoint),
      syncedEnd: Math.min(syncedEnd, leo),
      isNew: this.#isNew,
      spares: [...names]
        .filter((name) => name.endsWith(DELETED_SUFFIX))
        .map((name) => `${directory}/${name}`),
      names,
      // Only these fields are copied, so that the log does not retain the scans' indexes.
      scanned: scans
        .slice(0, this.#segments.length - firstScanned)
        .map(({ baseOffset, nextOffset, producers, hasTransactions }) => ({
          baseOffset,
          nextOffset,
          producers,
          hasTransactions,
        })),
    });
    // Closing raises the recovery point, so that a kept batch does not look torn after a later power loss. A closed
    // log reopens its files on demand.
    if (this.#cuts.some(({ action }) => action === 'reported')) await log.close();
    return { log, corruption: undefined, cuts: this.#cuts };
  }

  /**
   * Finds missing or emptied files at the end of a log. They leave no corrupt batch, but the log does not
   * reach its known end.
   */
  #missingEnd(leo: number): LogCorruption | undefined {
    const { knownEnd = 0 } = this.#settings;
    if (leo >= knownEnd) return undefined;
    const message = `The log ends there, but had reached offset ${knownEnd}.`;
    return { file: this.#path(leo), baseOffset: leo, position: 0, fromOffset: leo, message };
  }

  /**
   * Detects a missing first segment, which leaves no corrupt batch either. Where the log began is known only
   * right after a clean shutdown. So an empty file is created for the missing segment, and later starts find the
   * gap after it. A compacted log cannot be checked, because gaps are normal there.
   */
  async #missingStart(first: number | undefined): Promise<LogCorruption | undefined> {
    const { directory, knownStart: start } = this.#settings;
    if (start === undefined || first === undefined || first <= start || this.#gapsAllowed) return undefined;
    const file = this.#path(start);
    this.#files.open(file, 'create').close();
    await this.#files.syncDirectory(directory);
    const message = `The log had begun there, but its first segment begins at ${first}: the records before that are missing.`;
    return { file, baseOffset: start, position: 0, fromOffset: start, message };
  }

  /** Whether the stored epochs match the batches. Their file has no checksum. */
  #matchBatches(stored: readonly EpochStart[]): boolean {
    const end = this.#segments.at(-1)?.nextOffset ?? 0;
    const start = Math.max(this.#settings.logStart, this.#segments[0]?.baseOffset ?? 0);
    try {
      const lastBatch = end > start ? this.#batchAt(end - 1) : undefined;
      const last = stored.findLast(({ startOffset }) => startOffset < end);
      if (lastBatch !== undefined && (last?.epoch ?? -1) !== lastBatch.epoch) return false;
      return stored.every(({ epoch, startOffset }, index) => {
        const from = Math.max(startOffset, start);
        // This epoch ended before the log starts, or has no batch.
        if (from >= Math.min(end, stored[index + 1]?.startOffset ?? end)) return true;
        const batch = this.#batchAt(from);
        if (batch === undefined) return this.#gapsAllowed;
        if (batch.epoch !== epoch) return false;
        if (startOffset <= start || this.#gapsAllowed) return true;
        const before = this.#batchAt(startOffset - 1);
        return batch.baseOffset === startOffset && before !== undefined && before.epoch < epoch;
      });
    } catch (error) {
      if (error instanceof CorruptSegmentError) return false;
      throw error;
    }
  }

  /** Returns the batch that holds `offset`, in a segment that was not scanned. */
  #batchAt(offset: number): { baseOffset: number; epoch: number } | undefined {
    const found = this.#segments.findLast(({ baseOffset }) => baseOffset <= offset)?.find(offset);
    if (found === undefined) return undefined;
    return {
      baseOffset: readBaseOffset(found.bytes, found.at),
      epoch: readLeaderEpoch(found.bytes, found.at),
    };
  }

  /** A power loss cannot have taken batches below this offset. */
  get #syncedEnd(): number {
    const { recoveryPoint, syncedEnd = Number.POSITIVE_INFINITY } = this.#settings;
    return Math.max(recoveryPoint, syncedEnd);
  }

  get #gapsAllowed(): boolean {
    return isCompacted(this.#settings.config);
  }

  /**
   * Lists the files in the directory, after interrupted compactions were finished. Creates the directory if
   * it is missing.
   */
  #names(): Set<string> {
    const { directory } = this.#settings;
    let names: string[];
    try {
      names = this.#files.list(directory);
    } catch (error) {
      if (!(error instanceof DiskError) || error.code !== 'ENOENT') throw error;
      this.#files.makeDirectory(directory);
      this.#isNew = true;
      return new Set();
    }
    if (!names.some((name) => name.endsWith(CLEANED_SUFFIX) || name.endsWith(SWAP_SUFFIX)))
      return new Set(names);
    finishSwaps(this.#files, directory);
    return new Set(this.#files.list(directory));
  }

  /** Loads the segments that need no scan, and returns their number. */
  #loadUnscanned(bases: readonly number[]): number {
    const { isClean, recoveryPoint } = this.#settings;
    const holding = bases.findLastIndex((base) => base <= recoveryPoint);
    const count = isClean ? bases.length : Math.max(holding, 0);
    for (let index = 0; index < count; index++) {
      const segment = this.#segment(bases[index]);
      const seal = readSeal(this.#files, segment.pathOf(SEAL_SUFFIX), this.#files.get(segment.path).size);
      if (seal === undefined || seal.nextOffset !== (bases[index + 1] ?? seal.nextOffset)) return index;
      segment.adopt(seal);
      this.#segments.push(segment);
    }
    return count;
  }

  #scanOptions(baseOffset: number): SegmentScanOptions {
    const { config, keepsCorruptBatches = false } = this.#settings;
    return {
      baseOffset,
      intervalBytes: config['index.interval.bytes'],
      gapsAllowed: this.#gapsAllowed,
      keepCorrupt: keepsCorruptBatches ? { syncedEnd: this.#syncedEnd } : undefined,
    };
  }

  #path(base: number): string {
    return segmentPath(this.#settings.directory, base, LOG_SUFFIX);
  }

  #segment(base: number): Segment {
    const { directory, config } = this.#settings;
    return new Segment(this.#files, directory, base, config);
  }

  /** Finds corruption in the middle of the scanned segments. A torn tail is not corruption. */
  #findCorruption(scans: readonly SegmentScan[]): LogCorruption | undefined {
    const { recoveryPoint, syncedEnd = Number.POSITIVE_INFINITY, knownEnd = recoveryPoint } = this.#settings;
    for (const [index, { baseOffset, bytes, nextOffset, fault, nextValidPosition }] of scans.entries()) {
      const following = scans.at(index + 1)?.baseOffset;
      const isTail = following === undefined && nextValidPosition === undefined;
      // The records below the recovery point must exist. But if no valid batch follows, the recovery point itself
      // may be corrupt, so the high watermark has to confirm it.
      const reached = isTail ? knownEnd : recoveryPoint;
      const isLost = nextOffset < reached;
      // After a power loss, the log simply ends at the first fault among the unsynced batches.
      if (nextOffset >= syncedEnd && !isLost) return undefined;
      const corruption = (contradiction: string): LogCorruption => ({
        file: this.#path(baseOffset),
        baseOffset,
        position: bytes,
        fromOffset: nextOffset,
        message: isInvalidData(fault)
          ? fault.message
          : `It ends at offset ${nextOffset}, but ${contradiction}.`,
      });
      if (following === undefined) {
        if (isLost || !isTail) return corruption(`had reached offset ${reached}`);
      } else if (isInvalidData(fault) || nextOffset !== following) {
        return corruption(`the next segment begins at ${following}`);
      }
    }
    return undefined;
  }

  /**
   * Finds a batch whose leader epoch is corrupt, which its CRC does not show. An epoch is plausible if the metadata
   * has reached it, or if the epoch checkpoint lists it. Unsynced batches may be further ahead, because a power loss
   * can take their epochs from both.
   */
  #unknownEpoch(stored: readonly EpochStart[], scans: readonly SegmentScan[]): LogCorruption | undefined {
    const { leaderEpoch = Number.POSITIVE_INFINITY } = this.#settings;
    const known = new Set(stored.map(({ epoch }) => epoch));
    for (const { epochs, baseOffset } of scans) {
      const unknown = epochs.find(({ epoch, startOffset }) => {
        const lost = startOffset < this.#syncedEnd ? 0 : MAX_LOST_EPOCHS;
        return epoch > leaderEpoch + lost && !known.has(epoch);
      });
      if (unknown === undefined) continue;
      const { epoch, startOffset: fromOffset } = unknown;
      const message = `The batch at offset ${fromOffset} has leader epoch ${epoch}, but the partition has only had ${leaderEpoch}.`;
      return { file: this.#path(baseOffset), baseOffset, position: 0, fromOffset, message };
    }
    return undefined;
  }

  /** Loads the valid part of the scanned segments, and removes the rest. */
  #loadScanned(scans: readonly SegmentScan[], names: ReadonlySet<string>): void {
    let isPastEnd = false;
    let lastEpoch = -1;
    for (const [index, found] of scans.entries()) {
      const { baseOffset } = found;
      const segment = this.#segment(baseOffset);
      for (const suffix of INDEX_SUFFIXES)
        if (names.has(segmentFile(baseOffset, suffix))) this.#files.remove(segment.pathOf(suffix));
      const first = found.epochs[0]?.epoch ?? lastEpoch;
      isPastEnd ||= index > 0 && scans[index - 1].nextOffset !== baseOffset;
      // A power loss has undone the removal of a truncated segment, which now follows newer ones.
      isPastEnd ||= first < lastEpoch;
      lastEpoch = found.epochs.at(-1)?.epoch ?? lastEpoch;
      if (isPastEnd) {
        this.#remove(segment, found);
        continue;
      }
      segment.bytes = found.bytes;
      segment.nextOffset = found.nextOffset;
      segment.staleEnd = found.fileBytes;
      const built = indexOfScan(found, this.#scanOptions(baseOffset));
      if (built !== undefined) segment.adoptIndex(built);
      segment.trim();
      segment.markUnsynced();
      this.#report(segment, found);
      this.#segments.push(segment);
      isPastEnd = isInvalidData(found.fault);
    }
  }

  #remove(segment: Segment, found: SegmentScan): void {
    this.#files.remove(segment.path);
    if (found.fileBytes === 0) return;
    this.#cuts.push({
      file: segment.path,
      position: 0,
      bytes: found.fileBytes,
      fromOffset: segment.baseOffset,
      action: 'removed',
      reason: 'The records before it are missing.',
    });
  }

  #report(segment: Segment, { fault, fileBytes, nextValidPosition, kept }: SegmentScan): void {
    if (kept !== undefined) {
      const { position, bytes, baseOffset: fromOffset } = kept;
      const reason = `The batch at offset ${fromOffset} does not match its checksum, and no other replica is in sync. It was kept, so only its corrupt records are lost. Check the disk.`;
      this.#cuts.push({ file: segment.path, position, bytes, fromOffset, action: 'reported', reason });
    }
    if (!isInvalidData(fault)) return;
    // A reused file holds older bytes, which are no loss.
    if (fault.kind === 'offset' && nextValidPosition === undefined) return;
    this.#cuts.push({
      file: segment.path,
      position: segment.bytes,
      bytes: fileBytes - segment.bytes,
      fromOffset: segment.nextOffset,
      action: 'cut',
      reason: fault.message,
    });
  }
}
