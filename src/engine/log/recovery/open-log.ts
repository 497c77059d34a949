import { isCompacted, type TopicConfig } from '../../common/config.ts';
import { MAX_LOST_EPOCHS } from '../../common/limits.ts';
import type { RecoveryReport } from '../../common/status-types.ts';
import { CLEANED_SUFFIX, finishSwaps, SWAP_SUFFIX } from '../compaction/compaction-swap.ts';
import { type EpochStart, sizeOf } from '../files/checkpoint-files.ts';
import { type Disk, DiskError } from '../files/disk.ts';
import { EpochList, readEpochs } from '../files/epoch-list.ts';
import {
  baseOffsetOf,
  baseOffsetsIn,
  CORRUPT_SUFFIX,
  DELETED_SUFFIX,
  EPOCHS_FILE,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  nameOf,
  SEAL_SUFFIX,
  segmentFile,
  segmentPath,
  startPath,
  startsIn,
} from '../files/file-names.ts';
import { type LogCheckpoint, syncedEndOf } from '../files/logs-checkpoint.ts';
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
import { saveCut } from './cut-files.ts';

// Recovery: opens a partition's log however the last run ended, and truncates a torn tail. A corrupt log is
// left as it is.

export interface LogSettings {
  /** The partition's directory, relative to the broker's. */
  readonly directory: string;
  readonly config: TopicConfig;
  readonly checkpoint: LogCheckpoint;
  /**
   * How the last run has ended. A kill tears only the last write. Any other end may have been a power loss, which
   * loses some unsynced writes and keeps later ones. Then the log ends at its first fault above the checkpoint.
   */
  readonly shutdown: 'clean' | 'kill' | 'unknown';
  /** The partition's epoch in the metadata. Default: no limit. */
  readonly leaderEpoch?: number;
  /** Whether a complete batch that does not match its CRC is kept and reported. Default: false. */
  readonly keepsCorruptBatches?: boolean;
}

/** Bytes that were removed from a log when it was opened, or with 'reported' a corrupt batch that was kept. */
export type RecoveryCut = Omit<RecoveryReport, 'broker' | 'topic' | 'partition'>;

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

export function missingStartMessage(startOffset: number, known: number): string {
  return `The log begins at offset ${startOffset}, but had begun at ${known}: the records between are missing.`;
}

export function missingEndMessage(endOffset: number, known: number): string {
  return `The log ends at offset ${endOffset}, but had reached offset ${known}: the records between are missing.`;
}

/** Leaves out the segments below a log's start. A crash can leave any of them, because the start moves first. */
export function basesFrom(start: number, bases: readonly number[]): number[] {
  return bases.filter((_, index) => index === bases.length - 1 || bases[index + 1] > start);
}

/** Returns how many of the segments continue each other. The log ends in the last of those. */
function countContinuous(scans: readonly SegmentScan[]): number {
  const count = scans.findIndex(({ baseOffset, epochs }, index) => {
    if (index === 0) return false;
    const before = scans[index - 1];
    // A power loss may undo the removal of a truncated segment, which then follows newer batches.
    const isOlder = epochs.length > 0 && epochs[0].epoch < (before.epochs.at(-1)?.epoch ?? -1);
    return isInvalidData(before.fault) || before.nextOffset !== baseOffset || isOlder;
  });
  return count === -1 ? scans.length : count;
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
  /** The contents of the epoch checkpoint. */
  readonly #storedEpochs: EpochList;
  #isNew = false;

  constructor(files: OpenFiles, settings: LogSettings, scanFile: ScanFile) {
    this.#files = files;
    this.#settings = settings;
    this.#scanFile = scanFile;
    this.#storedEpochs = readEpochs(files, settings.directory);
  }

  async run(): Promise<OpenedLog> {
    const { directory, config, checkpoint } = this.#settings;
    const names = this.#names();
    const allBases = baseOffsetsIn(names, LOG_SUFFIX);
    const [storedStart, ...lowerStarts] = startsIn(names);
    const start = this.#findStart(storedStart, allBases[0]);
    const bases = basesFrom(start, allBases);
    if (bases[0] > start) return corruptLog(this.#missing(start, missingStartMessage(bases[0], start)));

    const unscanned = this.#loadSealed(bases);
    const scans = await Promise.all(
      bases.slice(unscanned).map((base) => this.#scanFile(this.#path(base), this.#scanOptions(base))),
    );
    const kept = scans.slice(0, countContinuous(scans));
    const dropped = scans.slice(kept.length);
    const leo = (kept.at(-1) ?? this.#segments.at(-1))?.nextOffset ?? start;
    const corruption = this.#checkEpochs(kept) ?? this.#checkEnd(leo, kept.at(-1), dropped.at(0));
    if (corruption !== undefined) return corruptLog(corruption);

    for (const scan of kept) this.#reportKeptBatch(scan);
    for (const scan of kept.slice(-1)) await this.#saveTail(scan);
    for (const scan of dropped) await this.#saveSegment(scan);
    for (const lower of lowerStarts) this.#files.remove(startPath(directory, lower));
    const unused = [...allBases.filter((base) => base < bases[0]), ...dropped.map((scan) => scan.baseOffset)];
    for (const { baseOffset } of kept) this.#removeFiles(baseOffset, INDEX_SUFFIXES, names);
    for (const scan of kept) this.#loadScanned(scan);
    for (const base of unused) this.#removeFiles(base, [...INDEX_SUFFIXES, LOG_SUFFIX], names);
    const scannedFrom = bases[unscanned] ?? leo;
    const epochs = this.#epochsOf(kept, scannedFrom, leo);
    const log = new SegmentLog(this.#files, directory, config, {
      segments: this.#segments,
      epochs,
      // A power loss may have kept batches of an epoch, but lost its entry in the file.
      areEpochsStale: !isSame(epochs.entries, this.#storedEpochs.entries),
      // A power loss may have kept a new start, but lost the batches up to it.
      logStart: Math.min(start, leo),
      storedStart,
      leo,
      recoveryPoint: Math.min(scannedFrom, checkpoint.recoveryPoint),
      synced: { start: checkpoint.start, end: syncedEndOf(checkpoint) },
      isNew: this.#isNew,
      spares: [...names]
        .filter((name) => name.endsWith(DELETED_SUFFIX))
        .map((name) => `${directory}/${name}`),
      names,
      // Only these fields are copied, so that the log does not retain the scans' indexes.
      scanned: kept.map(({ baseOffset, nextOffset, producers, hasTransactions }) => ({
        baseOffset,
        nextOffset,
        producers,
        hasTransactions,
      })),
    });
    // Closing raises the recovery point, so that a kept batch does not look torn after a later power loss. A closed
    // log reopens its files on demand.
    if (kept.some((scan) => scan.kept !== undefined)) await log.close();
    // Cut batches may have an epoch that the next leader uses again, so no power loss may bring them back.
    else if (this.#cuts.some(({ savedTo }) => savedTo !== undefined)) await log.sync();
    return { log, corruption: undefined, cuts: this.#cuts };
  }

  /**
   * Returns the higher of the two copies of the log's start. The checkpoint's can lag behind retention, so without
   * the start file, only a clean shutdown shows that segments are missing before the first.
   */
  #findStart(stored: number | undefined, firstBase = 0): number {
    const { directory, checkpoint, shutdown } = this.#settings;
    const start = Math.max(stored ?? 0, checkpoint.start);
    if (stored !== undefined || shutdown === 'clean' || firstBase <= start) return start;
    const reason = `The log's start file is missing, so it begins with its first segment, at offset ${firstBase}. Check the disk.`;
    this.#cuts.push({
      file: directory,
      position: 0,
      bytes: 0,
      fromOffset: start,
      action: 'reported',
      reason,
    });
    return firstBase;
  }

  /** The epoch file is right below this offset. An older one does not have the checkpoint's epoch. */
  get #epochsVerifiedTo(): number {
    const { end, epoch } = this.#settings.checkpoint;
    return epoch !== -1 && this.#storedEpochs.at(end - 1) === epoch ? end : 0;
  }

  /** Returns the log's epochs: from their file as far as that is verified, and from the batches above. */
  #epochsOf(scans: readonly SegmentScan[], scannedFrom: number, leo: number): EpochList {
    // The start may lie within a batch. Without epochs, a follower restarts where that batch begins.
    if (this.#segments.length === 0 && leo > 0) return new EpochList();
    const stored = this.#storedEpochs.entries;
    const scanned = scans.flatMap((scan) => scan.epochs);
    const verifiedTo = this.#epochsVerifiedTo;
    // Only the file has the epochs of deleted batches, and an epoch that has no batch yet.
    const isDeleted = ({ epoch, startOffset }: EpochStart): boolean =>
      startOffset < scannedFrom && epoch <= (scanned.at(0)?.epoch ?? epoch);
    const unwritten = stored.slice(-1).filter(({ startOffset }) => startOffset === leo);
    const epochs = new EpochList(
      stored.filter((entry) => entry.startOffset < verifiedTo || isDeleted(entry)),
    );
    for (const { epoch, startOffset } of [...scanned, ...unwritten])
      if (epoch > epochs.last) epochs.assign(epoch, startOffset);
    return epochs;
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
  #loadSealed(bases: readonly number[]): number {
    const { checkpoint, shutdown } = this.#settings;
    const limit = Math.min(checkpoint.recoveryPoint, this.#epochsVerifiedTo);
    for (const [index, base] of bases.entries()) {
      const end = bases[index + 1] ?? (shutdown === 'clean' ? checkpoint.end : Number.POSITIVE_INFINITY);
      if (end > limit) break;
      const segment = this.#segment(base);
      const seal = readSeal(this.#files, segment.pathOf(SEAL_SUFFIX), this.#files.get(segment.path).size);
      if (seal?.nextOffset !== end) break;
      segment.adopt(seal);
      this.#segments.push(segment);
    }
    return this.#segments.length;
  }

  #scanOptions(baseOffset: number): SegmentScanOptions {
    const { config, checkpoint, shutdown, leaderEpoch = Number.POSITIVE_INFINITY } = this.#settings;
    const syncedEnd = shutdown === 'unknown' ? syncedEndOf(checkpoint) : Number.POSITIVE_INFINITY;
    // A power loss can take elections from the metadata. The epoch file has those of synced batches, unless it is torn.
    const lostEpochs = shutdown === 'unknown' && this.#storedEpochs.last === -1 ? MAX_LOST_EPOCHS : 0;
    return {
      baseOffset,
      intervalBytes: config['index.interval.bytes'],
      gapsAllowed: isCompacted(config),
      maxEpoch: Math.max(leaderEpoch + lostEpochs, this.#storedEpochs.last),
      keepCorrupt: this.#settings.keepsCorruptBatches ? { syncedEnd } : undefined,
    };
  }

  #path(base: number): string {
    return segmentPath(this.#settings.directory, base, LOG_SUFFIX);
  }

  #segment(base: number): Segment {
    const { directory, config } = this.#settings;
    return new Segment(this.#files, directory, base, config);
  }

  /** Describes the segment that should begin at this offset. */
  #missing(offset: number, message: string): LogCorruption {
    return { file: this.#path(offset), baseOffset: offset, position: 0, fromOffset: offset, message };
  }

  /** Finds a batch whose leader epoch is corrupt, which its CRC does not show. */
  #checkEpochs(scans: readonly SegmentScan[]): LogCorruption | undefined {
    const verifiedTo = this.#epochsVerifiedTo;
    for (const { epochs, baseOffset } of scans) {
      for (const { epoch, startOffset: fromOffset } of epochs) {
        const expected = fromOffset < verifiedTo ? this.#storedEpochs.at(fromOffset) : -1;
        if (expected === -1 || expected === epoch) continue;
        const message = `The batch at offset ${fromOffset} has leader epoch ${epoch}, and ${EPOCHS_FILE} says ${expected}.`;
        return { file: this.#path(baseOffset), baseOffset, position: 0, fromOffset, message };
      }
    }
    return undefined;
  }

  /** Returns undefined if a crash explains that the valid batches end at `leo`, in the segment `last`. */
  #checkEnd(
    leo: number,
    last: SegmentScan | undefined,
    next: SegmentScan | undefined,
  ): LogCorruption | undefined {
    const { checkpoint, shutdown } = this.#settings;
    const syncedEnd = syncedEndOf(checkpoint);
    const isTail = next === undefined && !(isInvalidData(last?.fault) && last.laterBatchesEnd);
    if (leo >= syncedEnd && (isTail || shutdown === 'unknown')) return undefined;
    let message = missingEndMessage(leo, syncedEnd);
    if (last === undefined) return this.#missing(leo, message);
    const { baseOffset, bytes: position, fault } = last;
    if (isInvalidData(fault)) message = fault.reason;
    else if (next?.baseOffset === leo) message = 'The next segment begins with an earlier leader epoch.';
    else if (next) message = `It ends at offset ${leo}, but the next segment begins at ${next.baseOffset}.`;
    return { file: this.#path(baseOffset), baseOffset, position, fromOffset: leo, message };
  }

  #removeFiles(base: number, suffixes: readonly string[], names: ReadonlySet<string>): void {
    for (const name of suffixes.map((suffix) => segmentFile(base, suffix)))
      if (names.has(name)) this.#files.remove(`${this.#settings.directory}/${name}`);
  }

  /** Loads the valid part of a scanned segment, and truncates the rest. */
  #loadScanned(found: SegmentScan): void {
    const segment = this.#segment(found.baseOffset);
    segment.bytes = found.bytes;
    segment.nextOffset = found.nextOffset;
    segment.staleEnd = found.fileBytes;
    segment.adoptIndex(indexOfScan(found, this.#scanOptions(found.baseOffset)));
    segment.trim();
    segment.markUnsynced();
    this.#segments.push(segment);
  }

  /** Reports the bytes after the log's last batch, and saves the valid batches among them. */
  async #saveTail(scan: SegmentScan): Promise<void> {
    const { fault, laterBatchesEnd: end, bytes: position, nextOffset: offset } = scan;
    // A reused file holds older bytes, which are no loss.
    const isStale = fault?.kind === 'end-mark' || fault?.kind === 'offset';
    if (fault === undefined || (isStale && end === undefined)) return;
    const file = this.#path(scan.baseOffset);
    const savedTo = end && (await saveCut(this.#files, file, { position, offset }, end));
    const bytes = scan.fileBytes - position;
    this.#cuts.push({
      file,
      position,
      bytes,
      fromOffset: offset,
      action: 'cut',
      reason: fault.reason,
      savedTo,
    });
  }

  /** Like #saveTail(), for a segment after the end of the log. */
  async #saveSegment(scan: SegmentScan): Promise<void> {
    const { baseOffset: offset, fileBytes: bytes } = scan;
    if (bytes === 0) return;
    const file = this.#path(offset);
    const end = scan.laterBatchesEnd ?? { position: scan.bytes, offset: scan.nextOffset };
    const savedTo =
      end.position > 0 ? await saveCut(this.#files, file, { position: 0, offset }, end) : undefined;
    const reason = 'The records before it are missing.';
    this.#cuts.push({ file, position: 0, bytes, fromOffset: offset, action: 'removed', reason, savedTo });
  }

  #reportKeptBatch({ baseOffset, kept }: SegmentScan): void {
    if (kept === undefined) return;
    const { position, bytes, baseOffset: fromOffset } = kept;
    const reason = `The batch at offset ${fromOffset} does not match its checksum, and no other replica is in sync. It was kept, so only its corrupt records are lost. Check the disk.`;
    this.#cuts.push({
      file: this.#path(baseOffset),
      position,
      bytes,
      fromOffset,
      action: 'reported',
      reason,
    });
  }
}
