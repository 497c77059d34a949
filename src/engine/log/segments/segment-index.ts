import { Buffer } from 'node:buffer';
import { lastNotAbove } from '../../common/binary-search.ts';

// The two sparse indexes of a segment, in memory and as Kafka writes them (big-endian):
//
//   .index      | last offset of a batch - base (i32) | position of that batch (i32) |   8 bytes an entry
//   .timeindex  | largest timestamp so far (i64) | last offset of its batch - base (i32) |  12 bytes an entry
//
// A batch gets an entry in `.index` if it begins more than `index.interval.bytes` after the last indexed batch.
// `.timeindex` then gets an entry too, if the largest timestamp has increased. The entries of both indexes are in
// ascending order.

export const OFFSET_ENTRY_BYTES = 8;
export const TIME_ENTRY_BYTES = 12;
/** Index entries hold offsets as 32-bit deltas from the segment's base. */
export const MAX_OFFSETS_PER_SEGMENT = 2 ** 31 - 1;

/** The position of a batch, and the offset after it. */
export interface IndexEntry {
  readonly position: number;
  readonly nextOffset: number;
}

export class SegmentIndex {
  readonly #intervalBytes: number;
  readonly #offsets: number[] = [];
  readonly #positions: number[] = [];
  readonly #times: number[] = [];
  readonly #timeOffsets: number[] = [];
  /** The position of the last batch that has an entry. A segment's first batch has none. */
  #indexedTo = 0;
  /** The largest timestamp in the segment, and the last offset of the batch that it came with. */
  #maxTimestamp = -1;
  #maxTimestampOffset = -1;

  constructor(intervalBytes: number) {
    this.#intervalBytes = intervalBytes;
  }

  get maxTimestamp(): number {
    return this.#maxTimestamp;
  }

  /** Adds the batch at `position`. Batches are added in order. */
  add(position: number, lastOffset: number, maxTimestamp: number): void {
    if (maxTimestamp > this.#maxTimestamp) {
      this.#maxTimestamp = maxTimestamp;
      this.#maxTimestampOffset = lastOffset;
    }
    if (position - this.#indexedTo <= this.#intervalBytes) return;
    this.#indexedTo = position;
    this.#offsets.push(lastOffset);
    this.#positions.push(position);
    this.#addTime();
  }

  /** Returns where to start the search for the batch that holds `offset`. Undefined means the segment's start. */
  entryFor(offset: number): IndexEntry | undefined {
    const entry = lastNotAbove(this.#offsets, offset);
    return entry === -1
      ? undefined
      : { position: this.#positions[entry], nextOffset: this.#offsets[entry] + 1 };
  }

  /** Returns the position of the first batch beyond `position` that has an entry, if there is one. */
  positionAfter(position: number): number | undefined {
    return this.#positions[lastNotAbove(this.#positions, position) + 1];
  }

  /**
   * Returns where to start the search for the first batch with a timestamp of at least `timestamp`. Finds the first
   * entry of the time index that reaches the timestamp, and returns the entry of the offset index before it. No batch
   * before that entry can reach the timestamp.
   */
  entryForTime(timestamp: number): IndexEntry | undefined {
    const offset = this.#timeOffsets.at(lastNotAbove(this.#times, timestamp - 1) + 1);
    return this.entryFor((offset ?? Number.POSITIVE_INFINITY) - 1);
  }

  /** Completes the index: adds the segment's largest timestamp to the time index. */
  seal(): void {
    this.#addTime();
  }

  #addTime(): void {
    if (this.#maxTimestamp <= (this.#times.at(-1) ?? -1)) return;
    this.#times.push(this.#maxTimestamp);
    this.#timeOffsets.push(this.#maxTimestampOffset);
  }

  encodeOffsets(baseOffset: number): Buffer {
    const bytes = Buffer.allocUnsafe(this.#offsets.length * OFFSET_ENTRY_BYTES);
    for (let entry = 0; entry < this.#offsets.length; entry++) {
      bytes.writeInt32BE(this.#offsets[entry] - baseOffset, entry * OFFSET_ENTRY_BYTES);
      bytes.writeInt32BE(this.#positions[entry], entry * OFFSET_ENTRY_BYTES + 4);
    }
    return bytes;
  }

  encodeTimes(baseOffset: number): Buffer {
    const bytes = Buffer.allocUnsafe(this.#times.length * TIME_ENTRY_BYTES);
    for (let entry = 0; entry < this.#times.length; entry++) {
      bytes.writeBigInt64BE(BigInt(this.#times[entry]), entry * TIME_ENTRY_BYTES);
      bytes.writeInt32BE(this.#timeOffsets[entry] - baseOffset, entry * TIME_ENTRY_BYTES + 8);
    }
    return bytes;
  }

  /** Decodes the two index files of a segment. The caller has checked them against its seal. */
  static decode(intervalBytes: number, baseOffset: number, offsets: Buffer, times: Buffer): SegmentIndex {
    const index = new SegmentIndex(intervalBytes);
    for (let at = 0; at < offsets.length; at += OFFSET_ENTRY_BYTES) {
      index.#offsets.push(baseOffset + offsets.readInt32BE(at));
      index.#positions.push(offsets.readInt32BE(at + 4));
    }
    for (let at = 0; at < times.length; at += TIME_ENTRY_BYTES) {
      index.#times.push(Number(times.readBigInt64BE(at)));
      index.#timeOffsets.push(baseOffset + times.readInt32BE(at + 8));
    }
    index.#indexedTo = index.#positions.at(-1) ?? 0;
    index.#maxTimestamp = index.#times.at(-1) ?? -1;
    index.#maxTimestampOffset = index.#timeOffsets.at(-1) ?? -1;
    return index;
  }
}
