// Checks the two index files of a segment against its batches. Their format is in segment-index.ts.
import type { Buffer } from 'node:buffer';
import { nextOffset, readBaseOffset, readMaxTimestamp } from '../batch/record-batch.ts';
import { OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES } from './segment-index.ts';

export interface OffsetEntry {
  readonly offset: number;
  /** The position of a batch that starts at or before the offset. */
  readonly position: number;
}

export interface TimeEntry {
  /** The largest timestamp of all batches up to the one that holds the offset. */
  readonly timestamp: number;
  readonly offset: number;
}

/** Returns the size of an index without trailing zeroed entries, which Kafka preallocates for an active segment. */
function usedBytes(bytes: Buffer, entryBytes: number): number {
  let end = bytes.length - (bytes.length % entryBytes);
  while (end > 0 && bytes.subarray(end - entryBytes, end).every((byte) => byte === 0)) end -= entryBytes;
  return end;
}

export function offsetEntries(bytes: Buffer, baseOffset: number): OffsetEntry[] {
  const entries: OffsetEntry[] = [];
  for (let at = 0; at < usedBytes(bytes, OFFSET_ENTRY_BYTES); at += OFFSET_ENTRY_BYTES) {
    entries.push({ offset: baseOffset + bytes.readInt32BE(at), position: bytes.readInt32BE(at + 4) });
  }
  return entries;
}

export function timeEntries(bytes: Buffer, baseOffset: number): TimeEntry[] {
  const entries: TimeEntry[] = [];
  for (let at = 0; at < usedBytes(bytes, TIME_ENTRY_BYTES); at += TIME_ENTRY_BYTES) {
    entries.push({
      timestamp: Number(bytes.readBigInt64BE(at)),
      offset: baseOffset + bytes.readInt32BE(at + 8),
    });
  }
  return entries;
}

export interface IndexFault {
  readonly kind: 'offsets' | 'times';
  /** The position in the index file. */
  readonly position: number;
  readonly message: string;
}

/** Checks the entries of both indexes against the segment's batches, which are added one by one. */
export class IndexCheck {
  readonly #offsets: readonly OffsetEntry[];
  readonly #times: readonly TimeEntry[];
  readonly #faults = new Map<IndexFault['kind'], IndexFault>();
  #nextOffsetEntry = 0;
  #nextTimeEntry = 0;
  #maxTimestamp = -1;

  /** A missing index is not a fault: the log rebuilds it when it is needed. */
  constructor(offsets: Buffer | undefined, times: Buffer | undefined, baseOffset: number) {
    this.#offsets = offsets === undefined ? [] : offsetEntries(offsets, baseOffset);
    this.#times = times === undefined ? [] : timeEntries(times, baseOffset);
    this.#checkSize('offsets', offsets, OFFSET_ENTRY_BYTES);
    this.#checkSize('times', times, TIME_ENTRY_BYTES);
  }

  add(bytes: Uint8Array, at: number, position: number): void {
    const base = readBaseOffset(bytes, at);
    const next = nextOffset(bytes, at);
    this.#maxTimestamp = Math.max(this.#maxTimestamp, readMaxTimestamp(bytes, at));
    this.#checkOffset(base, position);
    for (let entry = this.#times[this.#nextTimeEntry]; entry !== undefined && entry.offset < next; ) {
      this.#checkTime(entry, base);
      entry = this.#times[++this.#nextTimeEntry];
    }
  }

  /** Returns the first fault of each file. Call it after the last batch. */
  finish(segmentNextOffset: number): readonly IndexFault[] {
    const offsetEntry = this.#offsets[this.#nextOffsetEntry];
    if (offsetEntry !== undefined) {
      this.#addOffsetFault(`no batch begins at byte ${offsetEntry.position} of the segment`);
    }
    const last = this.#offsets.at(-1);
    if (last !== undefined && last.offset >= segmentNextOffset) {
      this.#addOffsetFault(
        `offset ${last.offset} lies beyond the segment, which ends at ${segmentNextOffset}`,
      );
    }
    const timeEntry = this.#times[this.#nextTimeEntry];
    if (timeEntry !== undefined) {
      const { offset } = timeEntry;
      this.#addTimeFault(`offset ${offset} lies beyond the segment, which ends at ${segmentNextOffset}`);
    }
    return [...this.#faults.values()];
  }

  #checkOffset(base: number, position: number): void {
    const entry = this.#offsets[this.#nextOffsetEntry];
    if (entry === undefined || entry.position > position) return;
    const before = this.#offsets[this.#nextOffsetEntry - 1];
    if (entry.position < position) {
      this.#addOffsetFault(`no batch begins at byte ${entry.position} of the segment`);
    } else if (entry.offset < base) {
      this.#addOffsetFault(
        `offset ${entry.offset} lies before byte ${position}, whose batch begins at ${base}`,
      );
    } else if (before !== undefined && before.offset >= base) {
      this.#addOffsetFault(`offset ${base} and those before it lie after byte ${before.position}`, -1);
    }
    this.#nextOffsetEntry += 1;
  }

  #checkTime(entry: TimeEntry, base: number): void {
    const before = this.#times[this.#nextTimeEntry - 1];
    if (entry.offset < base || (before !== undefined && before.offset >= entry.offset)) {
      this.#addTimeFault(`offset ${entry.offset} is out of order`);
    } else if (entry.timestamp !== this.#maxTimestamp) {
      this.#addTimeFault(
        `the entry of offset ${entry.offset} has timestamp ${entry.timestamp}, but the largest so far is ${this.#maxTimestamp}`,
      );
    }
  }

  #checkSize(kind: IndexFault['kind'], bytes: Buffer | undefined, entryBytes: number): void {
    const over = (bytes?.length ?? 0) % entryBytes;
    if (bytes === undefined || over === 0) return;
    this.#addFault(kind, bytes.length - over, `the file ends within an entry of ${entryBytes} bytes`);
  }

  #addOffsetFault(message: string, entries = 0): void {
    this.#addFault('offsets', (this.#nextOffsetEntry + entries) * OFFSET_ENTRY_BYTES, message);
  }

  #addTimeFault(message: string): void {
    this.#addFault('times', this.#nextTimeEntry * TIME_ENTRY_BYTES, message);
  }

  /** Only the first fault of each file is kept, because later ones may follow from it. */
  #addFault(kind: IndexFault['kind'], position: number, message: string): void {
    if (!this.#faults.has(kind)) this.#faults.set(kind, { kind, position, message });
  }
}
