// Infers the cause of a gap in a segment from the bytes in the gap. There are three possible causes:
//
//   a kill            interrupts one write, at the log's tail. The bytes before the interruption are intact.
//   a power failure   drops any sectors that were not synced, so it can tear more than the tail.
//   corruption        destroys batches that were written completely, and may have been acknowledged.
//
// These functions only read. repair.ts decides what follows from their results.
import { BatchFault, checkBatch, readBaseOffset } from '../batch/record-batch.ts';
import { findBatch, frameAt, type Span } from '../segments/framing.ts';
import { SECTOR_BYTES, type SegmentReader } from '../segments/segment-reader.ts';
import type { SegmentBounds } from '../segments/segment-walk.ts';

/** What a log knows about the past of one of its segments. */
export interface SegmentHistory {
  readonly bounds: SegmentBounds;
  /** Whether a power failure may have dropped writes above `bounds.knownEnd`. */
  readonly mayLackWrites: boolean;
  /** Whether the log ends at `bounds.knownEnd`, because it was closed cleanly. */
  readonly isEndKnown?: boolean;
}

/** Offsets for which a segment has no valid batches, and the bytes that are in their place. */
export interface Gap extends Span {
  /** The corrupt batches at the start of the gap whose extents are still known, keyed by base offset. */
  readonly frames: ReadonlyMap<number, Span>;
  /** Describes the gap's first bytes, for reports. */
  readonly reason: string;
}

/**
 * Describes a span without valid batches as a gap. Pass `isOpen` if the span's last offset is unknown, as at the end of
 * a log. `to` is then raised to cover the corrupt batches that were written completely.
 */
export function gapOf(reader: SegmentReader, span: Span, isOpen = false): Gap {
  const frames = new Map<number, Span>();
  let { position, from } = span;
  while (position < span.end && (isOpen || from < span.to)) {
    const frame = frameAt(reader, { ...span, position, from });
    if (frame === undefined) break;
    frames.set(from, frame);
    [position, from] = [frame.end, frame.to];
  }
  const to = isOpen ? Math.max(span.to, from) : span.to;
  return { ...span, to, frames, reason: reader.faultAt(span.position, span.from) };
}

/** What follows the last valid batch of a log. */
export interface Tail {
  /** The missing offsets that the log is certain to have had. */
  readonly gap: Gap;
  /**
   * Whether the file ends with unrecognizable bytes that no crash explains. They may have held offsets beyond `gap`.
   */
  readonly isDestroyed: boolean;
  /** Whether offsets beyond `gap` may have been lost to corruption or a read error, as opposed to a crash. */
  readonly mayHaveBeenLonger: boolean;
}

/**
 * Examines what follows the last valid batch of a log. `span.end` is the size of the last segment file, and `span.to`
 * is an offset that the log is known to have reached.
 */
export function tailOf(reader: SegmentReader, history: SegmentHistory, span: Span): Tail {
  const { isEndKnown = false, mayLackWrites, bounds } = history;
  const lacksSyncedBatches = span.from < (bounds.knownEnd ?? 0);

  // A write that a kill interrupts leaves the file too short. So a corrupt batch of full length was written completely,
  // and its offsets belong to the gap. If synced batches are missing after a clean shutdown, the gap simply ends at the
  // known end of the log.
  const gap = gapOf(reader, span, !(isEndKnown && lacksSyncedBatches));
  const complete = [...gap.frames.values()].at(-1) ?? { end: span.position, to: span.from };

  // Examine the bytes after the completely written batches. A kill can leave only the beginning of the next batch
  // there, with no intact batch after it. A power failure can leave anything.
  const header = reader.headerAt(complete.end);
  const fault = checkBatch(header, 0, reader.size - complete.end);
  const isInterrupted =
    fault === BatchFault.HEADER_TRUNCATED ||
    (fault === BatchFault.BODY_TRUNCATED &&
      readBaseOffset(header, 0) === complete.to &&
      findBatch(reader, complete.end + 1) === reader.size);
  const isDestroyed = !isEndKnown && !mayLackWrites && !isInterrupted;

  // A crash cannot lose synced batches or make sectors unreadable, so both are signs of corruption.
  const hasLostSyncedBatches = !isEndKnown && lacksSyncedBatches;
  const isUnreadable = reader.errorIn(span.position) !== undefined;
  return { gap, isDestroyed, mayHaveBeenLonger: isDestroyed || hasLostSyncedBatches || isUnreadable };
}

/**
 * Whether a power failure can explain why the batch at `offset` is missing. A power failure can leave a file too short,
 * or leave older bytes or zeroed sectors in place of unsynced writes.
 */
export function mayBeTorn(
  reader: SegmentReader,
  { mayLackWrites, bounds }: SegmentHistory,
  { position, end, frames }: Gap,
  offset: number,
  mayHoldOlderBytes: boolean,
): boolean {
  if (!mayLackWrites || offset < (bounds.knownEnd ?? 0)) return false;
  const framedTo = [...frames.values()].at(-1)?.to ?? 0;
  const isTooShort = end === reader.size && framedTo < (bounds.endOffset ?? offset + 1);
  return isTooShort || mayHoldOlderBytes || hasZeroedSector(reader, position, end);
}

/**
 * Whether any sector in this byte range is all zeros. In the first sector, the bytes before `position` are ignored,
 * because they come from earlier writes.
 */
function hasZeroedSector(reader: SegmentReader, position: number, end: number): boolean {
  let at = position;
  while (at < end) {
    const restOfSector = SECTOR_BYTES - (at % SECTOR_BYTES);
    if (reader.read(at, restOfSector).every((byte) => byte === 0)) return true;
    at += restOfSector;
  }
  return false;
}
