import type { Replica } from '../../core/replication/replica.ts';
import { type Disk, DiskError } from '../../log/files/disk.ts';
import { CorruptSegmentError } from '../../log/segments/segment.ts';
import { type ReadAheadRound, SegmentLog } from '../../log/segments/segment-log.ts';

/** A read of one partition that a fetch is going to make. */
export interface PlannedRead {
  readonly replica: Replica | undefined;
  readonly offset: number;
  readonly maxBytes: number;
}

/**
 * Makes the reads of a fetch on an I/O thread first, while the broker's reads wait for the device. The bytes are then
 * in the page cache, and the fetch reads them as usual. Errors are ignored, because that read reports them.
 */
export class ReadAhead {
  readonly #disk: Pick<Disk, 'isCold'>;
  #waitingFetches = 0;

  constructor(disk: Pick<Disk, 'isCold'>) {
    this.#disk = disk;
  }

  /** Whether a fetch waits for its bytes, which arrive through the event loop. */
  get isReading(): boolean {
    return this.#waitingFetches > 0;
  }

  /**
   * Resolves when a response of `responseBytes` can be read without waiting for the device. Returns undefined if it can
   * be read now. `plan` lists the reads in the order of the response.
   */
  prepare(plan: () => readonly PlannedRead[], responseBytes: number): Promise<unknown> | undefined {
    if (this.#disk.isCold?.() !== true) return undefined;
    const { pending, lacksIndexes } = start(plan(), responseBytes, false);
    if (pending.length === 0) return undefined;
    this.#waitingFetches++;
    return Promise.all(pending)
      .then(() => (lacksIndexes ? Promise.all(start(plan(), responseBytes, true).pending) : undefined))
      .finally(() => this.#waitingFetches--);
  }
}

function start(reads: readonly PlannedRead[], responseBytes: number, loadsIndexes: boolean): ReadAheadRound {
  const round: ReadAheadRound = { loadsIndexes, lacksIndexes: false, pending: [] };
  // A partition contributes whole batches, which can be as little as half of its limit. Later partitions then fill the
  // response. Of the partitions after those, a fetch reads only a batch's header.
  let leftBytes = 2 * responseBytes;
  for (const { replica, offset, maxBytes } of reads) {
    if (replica?.state !== 'online' || !(replica.log instanceof SegmentLog)) continue;
    try {
      const limit = Math.max(0, Math.min(maxBytes, responseBytes, leftBytes));
      leftBytes -= replica.log.readAhead(offset, limit, round);
    } catch (error) {
      if (!(error instanceof DiskError || error instanceof CorruptSegmentError)) throw error;
    }
  }
  return round;
}
