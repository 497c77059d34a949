import { Buffer } from 'node:buffer';
import type { AbortedTransaction } from '../../common/types.ts';
import { copyBytes } from '../batch/copy.ts';
import { nextOffset, readMaxTimestamp } from '../batch/record-batch.ts';
import { isMarkerHeader } from '../batch/transaction-marker.ts';
import type { Disk, DiskFile } from '../files/disk.ts';
import {
  INDEX_SUFFIX,
  LOG_SUFFIX,
  segmentFile,
  TIME_INDEX_SUFFIX,
  TRANSACTION_INDEX_SUFFIX,
} from '../files/file-names.ts';
import { encodeAborted } from '../segments/aborted-index.ts';
import { SegmentIndex } from '../segments/segment-index.ts';
import { CLEANED_SUFFIX } from './compaction-swap.ts';

/** Batches are collected into writes of this size. */
const STAGING_BYTES = 256 * 1024;

/** A segment that compaction writes, with its indexes, beside those that it will replace. */
export class CleanedSegment {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #baseOffset: number;
  readonly #file: DiskFile;
  readonly #index: SegmentIndex;
  /** The offsets of the markers in this segment. */
  readonly #markers = new Set<number>();
  readonly #staging = Buffer.allocUnsafeSlow(STAGING_BYTES);
  #staged = 0;
  #written = 0;
  nextOffset: number;
  /** The largest timestamp of the first batch. */
  firstTimestamp = -1;

  constructor(disk: Disk, directory: string, baseOffset: number, intervalBytes: number) {
    this.#disk = disk;
    this.#directory = directory;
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

  /** Appends a whole batch. */
  append(bytes: Uint8Array, at: number, length: number): void {
    const next = nextOffset(bytes, at);
    const maxTimestamp = readMaxTimestamp(bytes, at);
    if (this.bytes === 0) this.firstTimestamp = maxTimestamp;
    this.#index.add(this.bytes, next - 1, maxTimestamp);
    this.nextOffset = next;
    if (isMarkerHeader(bytes, at)) this.#markers.add(next - 1);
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
   * Writes the remaining batches and the indexes. swapIn() syncs the files. `aborted` has the transactions of
   * the replaced segments.
   */
  finish(aborted: readonly AbortedTransaction[]): void {
    this.#flush();
    this.#index.seal();
    this.#store(INDEX_SUFFIX, this.#index.encodeOffsets(this.#baseOffset));
    this.#store(TIME_INDEX_SUFFIX, this.#index.encodeTimes(this.#baseOffset));
    const ended = aborted.filter(
      ({ lastOffset }) => lastOffset >= this.#baseOffset && lastOffset < this.nextOffset,
    );
    // An entry without its marker would make readers skip the later records of its producer. A replaced
    // segment may have had the same name, so an empty file takes the place of its entries.
    const left = ended.filter(({ lastOffset }) => this.#markers.has(lastOffset));
    if (ended.length > 0) this.#store(TRANSACTION_INDEX_SUFFIX, encodeAborted(left));
  }

  close(): void {
    this.#file.close();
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

  /** Creates a file, or empties the one that an earlier attempt has left. */
  #create(suffix: string): DiskFile {
    const name = `${segmentFile(this.#baseOffset, suffix)}${CLEANED_SUFFIX}`;
    const file = this.#disk.open(`${this.#directory}/${name}`, 'create');
    if (file.size > 0) file.truncate(0);
    return file;
  }
}
