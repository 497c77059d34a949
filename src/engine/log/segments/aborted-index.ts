// The aborted transactions of a log. If a segment has markers of aborted transactions, its index files include this
// file, in Kafka's format (big-endian):
//
//   .txnindex   | version i16 = 0 | an aborted transaction ...
//               | producer id i64 | first offset i64 | last offset i64 | last stable offset i64 |
//
// The last offset is the offset of the marker or hole that aborted the transaction. The entries are sorted by it. A
// `read_committed` fetch returns the entries that overlap the fetched records.
import { Buffer } from 'node:buffer';
import type { AbortedTransaction } from '../../common/types.ts';
import { TRANSACTION_INDEX_SUFFIX } from '../files/file-names.ts';
import { indexOfSegment, type Segment } from './segment.ts';

const VERSION = 0;
const ENTRY_BYTES = 34;
/** How many lists that were read from `.txnindex` files stay cached. A few suffice, because reads are sequential. */
const MAX_CACHED_LISTS = 4;

export class AbortedIndex {
  /** Finds the aborted transactions of a segment in its batches. */
  readonly #find: (segment: Segment) => AbortedTransaction[];
  /**
   * Maps a segment to its aborted transactions. A list stays here until the segment's index files are written. The map
   * also caches lists that were read from files: all empty lists, and up to MAX_CACHED_LISTS others.
   */
  readonly #lists = new WeakMap<Segment, AbortedTransaction[]>();
  readonly #loaded: Segment[] = [];

  constructor(find: (segment: Segment) => AbortedTransaction[]) {
    this.#find = find;
  }

  /**
   * Returns the aborted transactions that overlap the offsets [from, to). `to` must not exceed the last stable offset.
   */
  overlapping(segments: readonly Segment[], from: number, to: number): AbortedTransaction[] {
    const found: AbortedTransaction[] = [];
    for (let index = indexOfSegment(segments, from); index < segments.length; index++) {
      const list = this.listOf(segments[index]);
      for (let n = firstEndingAt(list, from); n < list.length; n++) {
        if (list[n].firstOffset < to) found.push(list[n]);
        // Later markers belong to transactions that start beyond `to`.
        if (list[n].lastStableOffset >= to) return found;
      }
    }
    return found;
  }

  /** Records that the segment has no aborted transactions, because it is new or a scan found none. */
  markEmpty(segment: Segment): void {
    this.#lists.set(segment, []);
  }

  /**
   * Loads the segment's aborted transactions, and keeps them in memory. Call it before appending to a segment that has
   * index files, because the append removes those files.
   */
  reopen(segment: Segment): AbortedTransaction[] {
    const list = this.#lists.get(segment) ?? this.#load(segment);
    this.#lists.set(segment, list);
    const index = this.#loaded.indexOf(segment);
    if (index !== -1) this.#loaded.splice(index, 1);
    return list;
  }

  /** Adds the transactions of a marker or hole that was appended to the log's last segment. */
  add(segment: Segment, aborted: readonly AbortedTransaction[]): void {
    const list = this.#lists.get(segment) ?? this.reopen(segment);
    // Skip duplicates. If the list was just rebuilt from the segment's batches, it may already include this marker.
    const known = list.at(-1)?.lastOffset ?? -1;
    list.push(...aborted.filter(({ lastOffset }) => lastOffset > known));
  }

  /** Makes the next use read the segment's list again. */
  forget(segment: Segment): void {
    this.#lists.delete(segment);
  }

  /** Drops the transactions whose markers are at or after `end`. Call it after the segment was truncated to `end`. */
  truncate(segment: Segment, end: number): void {
    const list = this.#lists.get(segment);
    while (list !== undefined && list.length > 0 && list[list.length - 1].lastOffset >= end) list.pop();
  }

  /** Writes all index files of a segment, unless it has them. */
  store(segment: Segment): void {
    if (segment.isIndexStored) return;
    segment.storeIndex(encodeAborted(this.listOf(segment)));
    this.#lists.delete(segment);
  }

  /** Returns the transactions that the segment's markers abort. The first call may have to read files. */
  listOf(segment: Segment): readonly AbortedTransaction[] {
    const known = this.#lists.get(segment);
    if (known !== undefined) return known;
    const list = this.#load(segment);
    this.#lists.set(segment, list);
    if (!segment.isIndexStored || list.length === 0) return list;
    this.#loaded.push(segment);
    const oldest = this.#loaded.length > MAX_CACHED_LISTS ? this.#loaded.shift() : undefined;
    if (oldest?.isIndexStored === true) this.#lists.delete(oldest);
    return list;
  }

  #load(segment: Segment): AbortedTransaction[] {
    const bytes = segment.readIndex(TRANSACTION_INDEX_SUFFIX);
    return (bytes && decodeAborted(bytes, segment)) ?? this.#find(segment);
  }
}

export function encodeAborted(list: readonly AbortedTransaction[]): Buffer {
  const bytes = Buffer.alloc(list.length * ENTRY_BYTES);
  let at = 0;
  for (const { producerId, firstOffset, lastOffset, lastStableOffset } of list) {
    at = bytes.writeInt16BE(VERSION, at);
    for (const field of [producerId, firstOffset, lastOffset, lastStableOffset])
      at = bytes.writeBigInt64BE(BigInt(field), at);
  }
  return bytes;
}

/** Returns undefined if the entries cannot belong to the segment. */
export function decodeAborted(
  bytes: Buffer,
  segment: Pick<Segment, 'baseOffset' | 'nextOffset'>,
): AbortedTransaction[] | undefined {
  if (bytes.length % ENTRY_BYTES !== 0) return undefined;
  const list: AbortedTransaction[] = [];
  let before = segment.baseOffset;
  for (let at = 0; at < bytes.length; at += ENTRY_BYTES) {
    const [producerId, firstOffset, lastOffset, lastStableOffset] = [2, 10, 18, 26].map((field) =>
      Number(bytes.readBigInt64BE(at + field)),
    );
    const isValid =
      bytes.readInt16BE(at) === VERSION &&
      producerId >= 0 &&
      firstOffset >= 0 &&
      firstOffset < lastOffset &&
      lastOffset >= before &&
      lastOffset < segment.nextOffset &&
      lastStableOffset <= lastOffset + 1;
    if (!isValid) return undefined;
    before = lastOffset;
    list.push({ producerId, firstOffset, lastOffset, lastStableOffset });
  }
  return list;
}

/** Returns the index of the first entry whose marker is not before `offset`. */
export function firstEndingAt(list: readonly AbortedTransaction[], offset: number): number {
  let low = 0;
  let high = list.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (list[middle].lastOffset < offset) low = middle + 1;
    else high = middle;
  }
  return low;
}
