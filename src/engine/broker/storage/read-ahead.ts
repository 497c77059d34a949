import type { Replica } from '../../core/replication/replica.ts';
import { type Disk, DiskError } from '../../log/files/disk.ts';
import { CorruptSegmentError, indexOfSegment, limitIndexes } from '../../log/segments/segment.ts';
import { SegmentLog } from '../../log/segments/segment-log.ts';

/** This many bytes at the end of a log are taken to be in the page cache, if they were written a few seconds ago. */
const FRESH_BYTES = 4 << 20;
/** How many segments of a log are read ahead for one response. Only tiny segments reach this limit. */
const MAX_SEGMENTS_AHEAD = 8;

/** The reads ahead that are started together for one response. */
interface Round {
  /** Whether an index may be loaded. If not, its files are read ahead instead of the segment. */
  readonly loadsIndexes: boolean;
  /** Set if that has happened, so that the segment needs another round. */
  lacksIndexes: boolean;
  readonly pending: Promise<void>[];
}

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

function start(reads: readonly PlannedRead[], responseBytes: number, loadsIndexes: boolean): Round {
  const round: Round = { loadsIndexes, lacksIndexes: false, pending: [] };
  // A partition contributes whole batches, which can be as little as half of its limit. Later partitions then fill the
  // response. Of the partitions after those, a fetch reads only a batch's header.
  let leftBytes = 2 * responseBytes;
  for (const { replica, offset, maxBytes } of reads) {
    if (replica?.state !== 'online' || !(replica.log instanceof SegmentLog)) continue;
    try {
      const limit = Math.max(0, Math.min(maxBytes, responseBytes, leftBytes));
      leftBytes -= startInLog(replica.log, offset, limit, round);
    } catch (error) {
      if (!(error instanceof DiskError || error instanceof CorruptSegmentError)) throw error;
    }
  }
  return round;
}

/** Starts to bring the bytes of a log's read() into the page cache. Returns about how many bytes that read will return. */
function startInLog(log: SegmentLog, offset: number, maxBytes: number, round: Round): number {
  const { segments } = log;
  const from = Math.max(offset, log.logStart);
  if (from >= log.written) return 0;
  const first = indexOfSegment(segments, from);
  const bytes = startInSegment(log, first, from, maxBytes, round);
  // A response to a follower continues in the next segments.
  const end = Math.min(segments.length, first + MAX_SEGMENTS_AHEAD);
  for (let at = first + 1, left = maxBytes - bytes; at < end && left > 0; at++)
    left -= startInSegment(log, at, segments[at].baseOffset, left, round);
  return bytes;
}

function startInSegment(log: SegmentLog, at: number, offset: number, maxBytes: number, round: Round): number {
  const segment = log.segments[at];
  if (!segment.isIndexLoaded && !round.loadsIndexes) {
    round.lacksIndexes = true;
    round.pending.push(...segment.readIndexesAhead());
    return Math.min(maxBytes, segment.bytes);
  }
  if (!segment.isIndexLoaded) limitIndexes(log.segments, segment);
  const { from, to } = segment.rangeOf(offset, maxBytes);
  const isRecent = offset >= log.recentStart && at >= log.segments.length - 2;
  const isCached = from === to || (isRecent && segment.bytes - from <= FRESH_BYTES);
  const done = isCached ? undefined : segment.readAhead(from, to);
  if (done !== undefined) round.pending.push(done);
  return Math.min(maxBytes, to - from);
}
