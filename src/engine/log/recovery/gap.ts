// What the bytes in a gap of a segment tell about its cause. A gap has one of three:
//
//   a kill         interrupts one write, at the log's tail. The bytes before the interruption are intact.
//   a power loss   drops any sectors that were not synced, so it can tear more than the tail.
//   corruption     destroys batches that were written completely, and may have been acknowledged.
//
// These functions only read. repair.ts decides what follows from their results.
import { BatchFault, checkBatch, readBaseOffset } from '../batch/record-batch.ts';
import { findBatch, frameAt, type Span } from '../segments/framing.ts';
import { SECTOR_BYTES, type SegmentReader } from '../segments/segment-reader.ts';
import type { SegmentBounds } from '../segments/segment-walk.ts';

/** What a log knows about the past of one of its segments. */
export interface SegmentHistory {
  readonly bounds: SegmentBounds;
  /** Whether a power loss may have dropped writes above `bounds.knownEnd`. */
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
 * Describes a span between valid batches. If it `isOpen`, nothing tells how many offsets it had, and `to` is raised to the
 * end of the corrupt batches that were written completely.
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
  /** The offsets that the log has had for certain. */
  readonly gap: Gap;
  /** Whether bytes follow those that only corruption explains. They may have held more offsets. */
  readonly isDestroyed: boolean;
  /** Whether the log may have had later offsets too, which no crash has taken. */
  readonly mayHaveBeenLonger: boolean;
}

/** Decides what the tail of a log was. `span` ends with the last file, and at an offset that the log is known to have reached. */
export function tailOf(reader: SegmentReader, history: SegmentHistory, span: Span): Tail {
  const { isEndKnown = false, mayLackWrites, bounds } = history;
  const lacksSyncedBatches = span.from < (bounds.knownEnd ?? 0);

  // A kill leaves the file too short, so a corrupt batch that has its last byte was written completely.
  // After a clean shutdown, the gap needs no such evidence: it ends where the log did.
  const gap = gapOf(reader, span, !(isEndKnown && lacksSyncedBatches));
  const complete = [...gap.frames.values()].at(-1) ?? { end: span.position, to: span.from };

  // After those, a kill leaves the start of the next batch and no intact one, and a power loss can leave anything.
  const header = reader.headerAt(complete.end);
  const fault = checkBatch(header, 0, reader.size - complete.end);
  const isInterrupted =
    fault === BatchFault.HEADER_TRUNCATED ||
    (fault === BatchFault.BODY_TRUNCATED &&
      readBaseOffset(header, 0) === complete.to &&
      findBatch(reader, complete.end + 1) === reader.size);
  const isDestroyed = !isEndKnown && !mayLackWrites && !isInterrupted;

  // No crash takes synced batches, or makes sectors unreadable.
  const hasLostSyncedBatches = !isEndKnown && lacksSyncedBatches;
  const isUnreadable = reader.errorIn(span.position) !== undefined;
  return { gap, isDestroyed, mayHaveBeenLonger: isDestroyed || hasLostSyncedBatches || isUnreadable };
}

/**
 * Whether a power loss can explain that the gap lacks the batch at `offset`. It leaves a file too short, or with older
 * bytes, or with sectors of zeros.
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

/** Only the part of the first sector from `position` on has to be zeros, because earlier writes have filled the rest. */
function hasZeroedSector(reader: SegmentReader, position: number, end: number): boolean {
  let at = position;
  while (at < end) {
    const restOfSector = SECTOR_BYTES - (at % SECTOR_BYTES);
    if (reader.read(at, restOfSector).every((byte) => byte === 0)) return true;
    at += restOfSector;
  }
  return false;
}
