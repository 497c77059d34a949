// Reads a replica's valid batches by offset, directly from its files. Replicas differ in their segment boundaries and
// in their compaction. The replica's broker may be running, so its files can change or vanish at any time.
import { Buffer } from 'node:buffer';
import { lastNotAbove } from '../../common/binary-search.ts';
import { isHole } from '../batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  checkBatch,
  nextOffset,
  readBaseOffset,
  readLeaderEpoch,
} from '../batch/record-batch.ts';
import { SWAP_SUFFIX } from '../compaction/compaction-swap.ts';
import { type EpochStart, listIfExists, openIfExists } from '../files/checkpoint-files.ts';
import { type Disk, DiskError, type DiskFile } from '../files/disk.ts';
import { EpochList, readEpochs } from '../files/epoch-list.ts';
import { baseOffsetsIn, LOG_SUFFIX, segmentPath, stampSeedOf, startsIn } from '../files/file-names.ts';
import {
  type LogCheckpoint,
  NO_CHECKPOINT,
  readLogCheckpoint,
  syncedEndOf,
} from '../files/logs-checkpoint.ts';
import { SegmentReader } from '../segments/segment-reader.ts';
import { type Run, runToEnd, type SegmentBounds, walkSegment } from '../segments/segment-walk.ts';
import { type SavedFile, savedFiles } from './saved-files.ts';

const MAX_OPEN_FILES = 4;
const MAX_LISTINGS = 5;

interface ListedFile {
  readonly path: string;
  readonly from: number;
  readonly to: number | undefined;
  readonly kind: 'segment' | SavedFile['kind'];
}

export class ReplicaFiles {
  /**
   * The last error from accessing the replica's files. If it is set, the replica may have batches that were not found.
   */
  failure: DiskError | undefined;
  /** Set if a read failed with EIO, so that a search may have missed a batch that the replica has. */
  readError: DiskError | undefined;
  readonly stampSeed: number;
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #readsCuts: boolean;
  readonly #open = new Map<string, WalkedFile>();
  #listed: ListedFile[] = [];
  #epochs: EpochList | undefined;
  #checkpoint: LogCheckpoint | undefined;
  /**
   * The range of offsets that the last failed search found missing. It is cached, because every search for a missing
   * offset would list the directory again.
   */
  #missing = { from: 0, to: 0 };

  constructor(disk: Disk, directory: string, mode?: 'without cuts') {
    this.#readsCuts = mode === undefined;
    this.#disk = disk;
    this.#directory = directory;
    this.stampSeed = stampSeedOf(directory);
  }

  get epochs(): EpochList {
    this.#epochs ??= this.#attempt(() => readEpochs(this.#disk, this.#directory)) ?? new EpochList();
    return this.#epochs;
  }

  get checkpoint(): LogCheckpoint {
    this.#checkpoint ??= this.#attempt(() => readLogCheckpoint(this.#disk, this.#directory)) ?? NO_CHECKPOINT;
    return this.#checkpoint;
  }

  /**
   * Returns the first offset at or after `from` whose epoch is known, together with that epoch. The epoch comes from a
   * batch or from the replica's checkpoint. Only synced batches are used, because a later batch may have been truncated
   * and then brought back by a power failure.
   */
  firstEpochFrom(from: number): EpochStart | undefined {
    const { checkpoint } = this;
    const isCheckpointLater = checkpoint.epoch !== -1 && from < checkpoint.end;
    const to = isCheckpointLater ? checkpoint.end : syncedEndOf(checkpoint);
    for (let offset = from; offset < to; offset = this.boundaryAfter(offset)) {
      const batch = this.#segmentBatchAt(offset);
      // Skip holes, because the repair that wrote a hole may have guessed its epoch.
      if (batch !== undefined && !isHole(batch, 0))
        return { epoch: readLeaderEpoch(batch, 0), startOffset: offset };
    }
    return isCheckpointLater ? { epoch: checkpoint.epoch, startOffset: checkpoint.end - 1 } : undefined;
  }

  /**
   * Reads the replica's current start offset, or returns 0 if it is unknown. A log raises its start before it removes
   * segments, so all deleted segments are below the result.
   */
  readStart(): number {
    return this.#attempt(() => startsIn(listIfExists(this.#disk, this.#directory)).at(0)) ?? 0;
  }

  /** Returns the batches that hold `offset`. There can be several, because the files in `corrupt/` are searched too. */
  batchesAt(offset: number): Buffer[] {
    if (offset >= this.#missing.from && offset < this.#missing.to) return [];
    const find = (): Buffer[] =>
      this.#filesAt(offset).flatMap((file) => this.#attempt(() => this.#search(file, offset)) ?? []);
    let found = find();
    for (
      let listings = 0;
      found.length === 0 && listings < MAX_LISTINGS && this.#listAgain(offset);
      listings++
    )
      found = find();
    if (found.length === 0) this.#missing = { from: offset, to: this.boundaryAfter(offset) };
    return found;
  }

  /** Returns the next offset at which valid batches may begin or end. Call batchesAt() for `offset` first. */
  boundaryAfter(offset: number): number {
    return [
      ...this.#listed.map(({ from }) => from),
      ...this.#filesAt(offset).flatMap((file) => this.#walked(file)?.boundaryAfter(offset) ?? []),
    ].reduce((first, each) => (each > offset ? Math.min(first, each) : first), Number.POSITIVE_INFINITY);
  }

  /** Yields the batches from the one that holds `from`, and skips gaps. */
  *batches(from: number, to = Number.POSITIVE_INFINITY): Generator<Buffer, void> {
    for (let offset = from; offset < to; ) {
      const batch = this.batchesAt(offset).at(0);
      if (batch !== undefined) yield batch;
      offset = batch === undefined ? this.boundaryAfter(offset) : nextOffset(batch, 0);
    }
  }

  close(): void {
    for (const { file } of this.#open.values()) file.close();
    this.#open.clear();
  }

  /** Like batchesAt(), but ignores the files in `corrupt/`, whose batches may not belong to the log. */
  #segmentBatchAt(offset: number): Buffer | undefined {
    if (this.batchesAt(offset).length === 0) return undefined;
    const segment = this.#filesAt(offset).find(({ kind }) => kind === 'segment');
    return segment && this.#attempt(() => this.#search(segment, offset));
  }

  #search(file: ListedFile, offset: number): Buffer | undefined {
    const walked = this.#walked(file);
    const found = walked?.batchAt(offset);
    // Ignore read errors in a `.lost` file. It may have been moved out of the log precisely because it is unreadable.
    if (found === undefined && file.kind !== 'lost') this.readError ??= walked?.reader.errorIn();
    return found;
  }

  #filesAt(offset: number): ListedFile[] {
    return this.#listed.filter(({ from, to }) => from <= offset && (to === undefined || offset < to));
  }

  /**
   * Lists the replica's files again. Returns whether the files that cover `offset` have changed, as they can after a
   * compaction or a truncation.
   */
  #listAgain(offset: number): boolean {
    const before = JSON.stringify(this.#filesAt(offset));
    this.#listed = this.#attempt(() => this.#list()) ?? [];
    if (JSON.stringify(this.#filesAt(offset)) === before) return false;
    this.close();
    return true;
  }

  #list(): ListedFile[] {
    const [disk, directory] = [this.#disk, this.#directory];
    const names = listIfExists(disk, directory);
    // Listing the broker's directory throws if it is a dangling symbolic link. The replica then counts as unreadable
    // instead of empty, because its disk may come back.
    if (names.length === 0) disk.list('');
    const segments = [LOG_SUFFIX, `${LOG_SUFFIX}${SWAP_SUFFIX}`].flatMap((suffix) =>
      baseOffsetsIn(names, suffix).map((from, index, bases) => {
        return {
          path: segmentPath(directory, from, suffix),
          from,
          to: bases.at(index + 1),
          kind: 'segment' as const,
        };
      }),
    );
    const cuts = this.#readsCuts ? savedFiles(disk, 'cut', directory) : [];
    return [
      ...segments,
      ...cuts,
      ...savedFiles(disk, 'lost', directory).filter(({ isSegment }) => isSegment),
    ];
  }

  #walked({ path, from, to, kind }: ListedFile): WalkedFile | undefined {
    const isCut = kind === 'cut';
    if (this.#open.has(path)) return this.#open.get(path);
    if (this.#open.size === MAX_OPEN_FILES) this.close();
    const bounds = {
      baseOffset: from,
      endOffset: to,
      // Turn off the detection of torn writes. It is not needed here, because a batch is accepted as a copy only if it
      // has the expected offset and epoch.
      knownEnd: Number.POSITIVE_INFINITY,
      epochs: isCut ? [] : this.epochs.entries,
      gapsAllowed: isCut,
    };
    const file = this.#attempt(() => openIfExists(this.#disk, path));
    const walked = file && this.#attempt(() => new WalkedFile(file, bounds));
    if (walked === undefined) file?.close();
    else this.#open.set(path, walked);
    return walked;
  }

  #attempt<T>(read: () => T): T | undefined {
    try {
      return read();
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      this.failure = error;
      if (error.code === 'EIO') this.readError = error;
      return undefined;
    }
  }
}

/** A file, with the position of each of its valid batches. */
class WalkedFile {
  readonly file: DiskFile;
  readonly reader: SegmentReader;
  readonly #offsets: number[] = [];
  readonly #positions: number[] = [];
  readonly #boundaries: number[];

  constructor(file: DiskFile, bounds: SegmentBounds) {
    this.file = file;
    this.reader = new SegmentReader(file);
    const { runs } = runToEnd(walkSegment(this.reader, bounds));
    this.#boundaries = runs.flatMap(({ from, to }) => [from, to]);
    for (const run of runs) this.#index(run);
  }

  #index({ position, end, from }: Run): void {
    while (position < end) {
      const header = this.reader.read(position, BATCH_HEADER_BYTES);
      if (checkBatch(header, 0, end - position) !== 0 || readBaseOffset(header, 0) !== from) return;
      this.#offsets.push(from);
      this.#positions.push(position);
      from = nextOffset(header, 0);
      position += batchBytes(header, 0);
    }
  }

  /**
   * Returns a copy of the batch that holds `offset`. It is checked again, because the file may have changed since the
   * walk.
   */
  batchAt(offset: number): Buffer | undefined {
    const index = lastNotAbove(this.#offsets, offset);
    const batch = index === -1 ? undefined : this.reader.batchAt(this.#positions[index]);
    return batch && readBaseOffset(batch, 0) <= offset && offset < nextOffset(batch, 0)
      ? Buffer.from(batch)
      : undefined;
  }

  boundaryAfter(offset: number): number | undefined {
    return this.#boundaries[lastNotAbove(this.#boundaries, offset) + 1];
  }
}
