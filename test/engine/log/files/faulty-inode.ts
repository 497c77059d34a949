// A file of the faulty disk: its bytes in the page cache, those on the device, and how they may differ after
// a crash.
import { Buffer } from 'node:buffer';
import type { Random } from '../seeded-random.ts';

export const PAGE_BYTES = 4096;
export const SECTOR_BYTES = 512;
const SECTORS = PAGE_BYTES / SECTOR_BYTES;

/**
 * What a power failure does to unsynced data. The seed chooses one of the three, because mixtures alone would
 * miss the extremes.
 */
export type Loss = 'kept' | 'lost' | 'mixed';

/** What a sync under way will make durable. */
export interface Capture {
  readonly pages: ReadonlyMap<number, { readonly bytes: Buffer; readonly version: number }>;
  readonly size: number;
  readonly version: number;
}

export class Inode {
  /** The bytes in the page cache, with zeros beyond the size. */
  #data = Buffer.alloc(0);
  #size = 0;
  /** The pages on the device, each with the version of its write. Missing pages hold zeros. */
  #durable = new Map<number, { bytes: Buffer; version: number }>();
  #durableSize = { size: 0, version: 0 };
  /** Pages that have changed since they were written to the device, with the version of the change. */
  #dirty = new Map<number, number>();
  /** All sizes since the durable one, in order. */
  #sizes: { size: number; version: number }[] = [];
  #version = 0;
  /** The positions of the sectors that cannot be read. */
  #unreadable: readonly number[] = [];

  get size(): number {
    return this.#size;
  }

  get bytes(): Buffer {
    return this.#data.subarray(0, this.#size);
  }

  write(position: number, bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    const end = position + bytes.length;
    this.#reach(end);
    this.#data.set(bytes, position);
    this.#touch(Math.min(position, this.#size), end);
    if (end > this.#size) this.#resize(end);
    this.#unreadable = this.#unreadable.filter(
      (at) => at < position || Math.min(at + SECTOR_BYTES, this.#size) > end,
    );
  }

  truncate(size: number): void {
    if (size === this.#size) return;
    this.#reach(size);
    this.#data.fill(0, size);
    this.#touch(Math.min(size, this.#size), Math.max(size, this.#size));
    this.#resize(size);
    this.#unreadable = this.#unreadable.filter((at) => at < size);
  }

  capture(): Capture {
    const pages = new Map<number, { bytes: Buffer; version: number }>();
    for (const [page, version] of this.#dirty) pages.set(page, { bytes: this.#page(page), version });
    return { pages, size: this.#size, version: this.#version };
  }

  /** The sync succeeds: everything is durable. */
  settle({ pages, size, version }: Capture): void {
    for (const [page, taken] of pages) this.#settlePage(page, taken.bytes, taken.version);
    if (version >= this.#durableSize.version) this.#durableSize = { size, version };
    this.#sizes = this.#sizes.filter((later) => later.version > version);
  }

  /**
   * The sync fails. As on Linux, the pages then count as clean though only some were written: a second sync
   * succeeds without saving anything.
   */
  settleInPart({ pages }: Capture, random: Random): void {
    for (const [page, { bytes, version }] of pages) {
      if (random(2) === 0) this.#settlePage(page, bytes, version);
      else if (this.#dirty.get(page) === version) this.#dirty.delete(page);
    }
  }

  /** The system has written back some pages, and perhaps the size. */
  writeBack(random: Random): void {
    for (const [page, version] of [...this.#dirty])
      if (random(2) === 0) this.#settlePage(page, this.#page(page), version);
    const settled = random(this.#sizes.length + 1);
    if (settled > 0) this.#durableSize = this.#sizes[settled - 1];
    this.#sizes.splice(0, settled);
  }

  /** The file after a power failure. */
  crashed(loss: Loss, random: Random): Inode {
    const size = this.#crashedSize(loss, random);
    const after = new Inode();
    after.#reach(size);
    for (let page = 0; page * PAGE_BYTES < size; page++)
      this.#crashedPage(page, loss, random).copy(after.#data, page * PAGE_BYTES);
    after.#data.fill(0, size);
    after.#size = size;
    after.#unreadable = this.#unreadable.filter((at) => at < size);
    after.#settleAll();
    return after;
  }

  clone(): Inode {
    const copy = new Inode();
    copy.#data = Buffer.from(this.#data);
    copy.#size = this.#size;
    // Pages on the device are never changed in place, so both copies can share them.
    copy.#durable = new Map(this.#durable);
    copy.#durableSize = this.#durableSize;
    copy.#dirty = new Map(this.#dirty);
    copy.#sizes = [...this.#sizes];
    copy.#version = this.#version;
    copy.#unreadable = this.#unreadable;
    return copy;
  }

  /** Flips a bit on the device and in the cache, without an error. */
  flipBit(bit: number): void {
    const at = bit >>> 3;
    if (at >= this.#size) throw new Error(`the file has no bit ${bit}`);
    const page = Math.floor(at / PAGE_BYTES);
    this.#data[at] ^= 1 << (bit & 7);
    const durable = this.#durablePage(page);
    durable[at % PAGE_BYTES] ^= 1 << (bit & 7);
    this.#durable.set(page, { bytes: durable, version: this.#durable.get(page)?.version ?? 0 });
  }

  makeUnreadable(sector: number): void {
    this.#unreadable = [...this.#unreadable, sector * SECTOR_BYTES];
  }

  isReadable(from: number, to: number): boolean {
    return this.#unreadable.every((at) => Math.max(from, at) >= Math.min(to, at + SECTOR_BYTES, this.#size));
  }

  #reach(end: number): void {
    if (end <= this.#data.length) return;
    let capacity = Math.max(PAGE_BYTES, this.#data.length);
    while (capacity < end) capacity *= 2;
    const larger = Buffer.alloc(capacity);
    this.#data.copy(larger);
    this.#data = larger;
  }

  #touch(from: number, to: number): void {
    this.#version += 1;
    for (let page = Math.floor(from / PAGE_BYTES); page * PAGE_BYTES < to; page++)
      this.#dirty.set(page, this.#version);
  }

  #resize(size: number): void {
    this.#size = size;
    this.#sizes.push({ size, version: this.#version });
  }

  #page(page: number): Buffer {
    const bytes = Buffer.alloc(PAGE_BYTES);
    this.#data.copy(bytes, 0, page * PAGE_BYTES, (page + 1) * PAGE_BYTES);
    return bytes;
  }

  #durablePage(page: number): Buffer {
    const known = this.#durable.get(page);
    return known === undefined ? Buffer.alloc(PAGE_BYTES) : Buffer.from(known.bytes);
  }

  #settlePage(page: number, bytes: Buffer, version: number): void {
    if (version >= (this.#durable.get(page)?.version ?? 0)) this.#durable.set(page, { bytes, version });
    if (this.#dirty.get(page) === version) this.#dirty.delete(page);
  }

  #settleAll(): void {
    this.#touch(0, this.#size);
    this.settle(this.capture());
  }

  /** The durable size, or a later one. If the file has grown, it may end at a page. */
  #crashedSize(loss: Loss, random: Random): number {
    if (loss === 'kept') return this.#size;
    const chosen = loss === 'lost' ? 0 : random(this.#sizes.length + 1);
    if (chosen === 0) return this.#durableSize.size;
    const { size } = this.#sizes[chosen - 1];
    const before = chosen === 1 ? this.#durableSize.size : this.#sizes[chosen - 2].size;
    const pages = Math.floor(size / PAGE_BYTES) - Math.floor(before / PAGE_BYTES);
    if (pages <= 0 || random(2) === 0) return size;
    return (Math.floor(before / PAGE_BYTES) + 1 + random(pages)) * PAGE_BYTES;
  }

  #crashedPage(page: number, loss: Loss, random: Random): Buffer {
    const result = this.#durablePage(page);
    if (!this.#dirty.has(page) || loss === 'lost') return result;
    const outcome = loss === 'kept' ? 0 : random(3);
    if (outcome === 1) return result;
    const current = this.#page(page);
    // If a page reached the device before the file was truncated, the bytes behind the cut are the old ones.
    const valid = Math.max(0, Math.min(PAGE_BYTES, this.#size - page * PAGE_BYTES));
    for (let sector = 0; sector < SECTORS; sector++) {
      const end = Math.min((sector + 1) * SECTOR_BYTES, valid);
      if (outcome === 0 || random(2) === 0)
        current.copy(result, sector * SECTOR_BYTES, sector * SECTOR_BYTES, end);
    }
    return result;
  }
}
