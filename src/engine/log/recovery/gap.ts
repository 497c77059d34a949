// What the bytes in a gap of a segment tell about its cause. A gap has one of three:
//
//   a kill         interrupts one write, at the log's tail. The bytes before the interruption are intact.
//   a power loss   drops any sectors that were not synced, so it can tear more than the tail.
//   corruption     destroys batches that were written completely, and may have been acknowledged.
//
// These functions only read. repair.ts decides what follows from their results.
import { BATCH_HEADER_BYTES, BatchFault, checkBatch, readBaseOffset } from '../batch/record-batch.ts';
import { frameAt } from '../segments/framing.ts';
import { SECTOR_BYTES, type SegmentReader } from '../segments/segment-reader.ts';
import type { SegmentBounds, Span } from '../segments/segment-walk.ts';

/** What a log knows about the past of one of its segments. */
export interface SegmentHistory {
  readonly bounds: SegmentBounds;
  /** Whether a power loss may have dropped writes above `bounds.knownEnd`. */
  readonly mayLackWrites: boolean;
}

/** Offsets for which a segment has no valid batches, and the bytes that are in their place. */
export interface Gap extends Span {
  /** The corrupt batches at the start of the gap whose extents are still known, keyed by base offset. */
  readonly frames: ReadonlyMap<number, Span>;
  /** The log has certainly had the offsets below this one. It is less than `to` only at the log's tail. */
  readonly writtenTo: number;
  /** Describes the gap's first bytes, for reports. */
  readonly reason: string;
}

/** Yields the corrupt batches at the start of a span, up to `endOffset` or to the first that cannot be measured. */
export function* framesIn(
  reader: SegmentReader,
  span: Span,
  endOffset = Number.POSITIVE_INFINITY,
): Generator<Span, void> {
  let { position, from } = span;
  while (position < span.end && from < endOffset) {
    const frame = frameAt(reader, position, from);
    if (frame?.offsets === undefined || frame.end > span.end) return;
    yield { position, end: frame.end, from, to: from + frame.offsets };
    position = frame.end;
    from += frame.offsets;
  }
}

/**
 * Examines the bytes after the log's last complete batch, which ends at `position` and `offset`. Returns where they end
 * if only corruption explains them. Returns 0 if there are none, or if a crash can have left them.
 */
export function endOfDestroyedBytes(
  reader: SegmentReader,
  { mayLackWrites }: SegmentHistory,
  position: number,
  offset: number,
): number {
  if (mayLackWrites || reader.size - position < BATCH_HEADER_BYTES) return 0;

  // A kill leaves the start of the next batch.
  const header = reader.headerAt(position);
  const isTruncated = checkBatch(header, 0, reader.size - position) === BatchFault.BODY_TRUNCATED;
  return isTruncated && readBaseOffset(header, 0) === offset ? 0 : reader.size;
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
