/** Consecutive batches of a log, which are cleaned together. */
export interface Region {
  readonly from: number;
  /** `bytes` is the size of the region's batches. `liveBytes` is the size of its entries that are still needed. */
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

  /**
   * Examines the oldest regions that together have at least `minBytes`. Returns their end offset if at least 90 % of
   * their bytes are no longer needed, and 0 otherwise.
   */
  sparseEnd(minBytes: number): number {
    const regions = this.#regions;
    for (let next = 1, bytes = 0, liveBytes = 0; next < regions.length; next++) {
      bytes += regions[next - 1].bytes;
      liveBytes += regions[next - 1].liveBytes;
      if (bytes >= minBytes) return 10 * liveBytes <= bytes ? regions[next].from : 0;
    }
    return 0;
  }

  /**
   * Starts a new region at `offset`, if the last region has at least `minBytes`. Call this before counting any batch or
   * entry at or after `offset`.
   */
  endRegion(offset: number, minBytes: number): void {
    const last = this.#regions[this.#regions.length - 1];
    if (last.bytes >= minBytes && offset > last.from)
      this.#regions.push({ from: offset, bytes: 0, liveBytes: 0 });
  }

  addBatch(offset: number, bytes: number): void {
    this.#count(offset, bytes, 0);
  }

  /** Counts an entry as still needed. Pass the negative size once the entry is no longer needed. */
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
    // Cleaning cannot copy a corrupt entry, so a job may still point into a region that was dropped.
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
