/** Consecutive batches of a log, which are cleaned together. */
export interface Region {
  readonly from: number;
  /** The size of its batches, and that of the entries in them that are still needed. */
  bytes: number;
  liveBytes: number;
}

/**
 * Counts how much of a log is still needed, by region. Jobs mostly finish in the order in which they were sent,
 * so most regions can be deleted without being read.
 */
export class LogUsage {
  /** In the order of their offsets. The last one has no end yet. */
  readonly #regions: Region[];
  bytes = 0;
  liveBytes = 0;

  constructor(logStart: number) {
    this.#regions = [{ from: logStart, bytes: 0, liveBytes: 0 }];
  }

  get first(): Readonly<Region> {
    return this.#regions[0];
  }

  get firstEnd(): number {
    return this.#regions[1]?.from ?? Number.POSITIVE_INFINITY;
  }

  /** Returns the end of the first regions that reach this size, if nine tenths of them are garbage. Otherwise 0. */
  sparseEnd(minBytes: number): number {
    const regions = this.#regions;
    for (let next = 1, bytes = 0, liveBytes = 0; next < regions.length; next++) {
      bytes += regions[next - 1].bytes;
      liveBytes += regions[next - 1].liveBytes;
      if (bytes >= minBytes) return 10 * liveBytes <= bytes ? regions[next].from : 0;
    }
    return 0;
  }

  /** Ends the last region at this offset if it has at least this size. Nothing from there on may be counted yet. */
  endRegion(offset: number, minBytes: number): void {
    const last = this.#regions[this.#regions.length - 1];
    if (last.bytes >= minBytes && offset > last.from)
      this.#regions.push({ from: offset, bytes: 0, liveBytes: 0 });
  }

  addBatch(offset: number, bytes: number): void {
    this.#count(offset, bytes, 0);
  }

  /** A negative size counts an entry that is no longer needed. */
  addEntry(offset: number, bytes: number): void {
    if (bytes !== 0) this.#count(offset, 0, bytes);
  }

  dropFirst(): void {
    const { bytes, liveBytes } = this.#regions.shift() as Region;
    this.bytes -= bytes;
    this.liveBytes -= liveBytes;
  }

  #count(offset: number, bytes: number, liveBytes: number): void {
    const regions = this.#regions;
    // A corrupt entry cannot be copied, so its job may outlive its region.
    if (offset < regions[0].from) return;
    let high = regions.length - 1;
    for (let low = regions[high].from <= offset ? high : 0; low < high; ) {
      const middle = (low + high + 1) >>> 1;
      if (regions[middle].from <= offset) low = middle;
      else high = middle - 1;
    }
    regions[high].bytes += bytes;
    regions[high].liveBytes += liveBytes;
    this.bytes += bytes;
    this.liveBytes += liveBytes;
  }
}
