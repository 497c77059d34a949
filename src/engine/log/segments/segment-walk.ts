// Finds the valid batches of a segment file, however corrupt it is, and the gaps between them.
//
// A batch that matches its stamped CRC is *intact*: it was written for that offset of this log, in that epoch. It is
// *valid* if it still belongs to the log. An intact batch can be invalid, because a power failure can bring back
// batches that were truncated. Comparing a batch's epoch with the log's epochs reveals that.

import { isHole } from '../batch/empty-batch.ts';
import {
  BatchFault,
  checkBatch,
  nextOffset,
  readBaseOffset,
  readLeaderEpoch,
} from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import { EpochList } from '../files/epoch-list.ts';
import { confirmedEnd, findBatch, frameAt, type Span } from './framing.ts';
import { MAX_OFFSETS_PER_SEGMENT } from './segment-index.ts';
import type { SegmentReader } from './segment-reader.ts';

const STEP_BYTES = 1 << 20;

/** What a log knows about one of its segments. It is plain data, because it goes to other threads. */
export interface SegmentBounds {
  readonly baseOffset: number;
  /** The offset at which the segment ends. Undefined if it is unknown, as for the last segment during recovery. */
  readonly endOffset: number | undefined;
  /** The log has durably reached this offset. */
  readonly knownEnd?: number;
  /** The log's epochs. They are certain below `verifiedTo`, and may be outdated above it. */
  readonly epochs?: readonly EpochStart[];
  readonly verifiedTo?: number;
  /** The epoch of the batch before the segment. */
  readonly minEpoch?: number;
  /** An offset together with its known leader epoch. The offset lies in or after the segment's last gap. */
  readonly anchor?: EpochStart | undefined;
  /** Whether valid batches may skip offsets, as in Kafka's compacted logs. */
  readonly gapsAllowed?: boolean;
}

/** Adjacent intact batches with consecutive offsets and the same epoch. */
export interface Run extends Span {
  readonly epoch: number;
  /** The position of the last batch. */
  readonly last: number;
  readonly isHole: boolean;
  /** Whether the log's epoch list has the run's epoch for these offsets. */
  readonly isListed: boolean;
}

export interface Walk {
  /** The valid batches, in order. */
  readonly runs: readonly Run[];
  /** All intact batches, even those that contradict the log. */
  readonly intact: readonly Run[];
}

/**
 * Finds the intact batches of a segment, and decides which are valid. Each step yields roughly the number of bytes that
 * it has checked.
 */
export function* walkSegment(reader: SegmentReader, bounds: SegmentBounds): Generator<number, Walk> {
  const epochs = new EpochList(bounds.epochs);
  const intact: Run[] = [];
  /** How many runs lie before the first batch that a kill may have torn. */
  let runsBeforeTear = Number.POSITIVE_INFINITY;
  for (let position = 0; position < reader.size; ) {
    const run = yield* readRun(reader, position, bounds, epochs);
    if (run !== undefined) intact.push(run);
    else if (looksTorn(reader, position, bounds)) runsBeforeTear = Math.min(runsBeforeTear, intact.length);
    // If the end of a corrupt batch is known, continue there. A search inside the batch could find a forged batch that
    // a producer put into a record's value.
    position = run?.end ?? confirmedEnd(reader, position) ?? findBatch(reader, position + 1);
  }
  // What looks like a batch after a torn header may be part of a record value in the torn batch. So ignore the runs
  // after the tear, unless the last run ends exactly at the end of the file.
  const candidates = intact.at(-1)?.end === reader.size ? intact : intact.slice(0, runsBeforeTear);
  const runs: Run[] = [];
  for (const run of possibleRuns(candidates, bounds, epochs))
    if (mayFollow(runs.at(-1) ?? startOf(bounds), run, bounds)) runs.push(run);
  return { runs, intact };
}

/** Returns the span before each run, and the span after the last run. A span that covers any offsets is a gap. */
export function spansAround(runs: readonly Run[], bounds: SegmentBounds, fileBytes: number): Span[] {
  const last = { position: fileBytes, from: bounds.endOffset ?? bounds.knownEnd ?? 0 };
  return [startOf(bounds), ...runs].map(({ end: position, to: from }, index) => {
    const next = runs.at(index) ?? last;
    return { position, end: next.position, from, to: Math.max(from, next.from) };
  });
}

/** Runs a generator to completion synchronously, and returns its result. */
export function runToEnd<T>(steps: Generator<number, T>, onStep?: (bytes: number) => void): T {
  for (;;) {
    const step = steps.next();
    if (step.done) return step.value;
    onStep?.(step.value);
  }
}

/**
 * Reads the run that begins at `position`, or returns undefined if the batch there is corrupt. The run ends wherever a
 * property that affects validity changes, so its batches are either all valid or all invalid.
 */
function* readRun(
  reader: SegmentReader,
  position: number,
  { endOffset = Number.POSITIVE_INFINITY }: SegmentBounds,
  epochs: EpochList,
): Generator<number, Run | undefined> {
  let batch = reader.batchAt(position);
  if (batch === undefined) return undefined;
  const [from, epoch] = [readBaseOffset(batch, 0), readLeaderEpoch(batch, 0)];
  const isListed = (each: Buffer): boolean => epochs.at(nextOffset(each, 0) - 1) === epoch;
  const kind = { epoch, isHole: isHole(batch, 0), isListed: isListed(batch) };
  const run = { position, end: position, from, to: from, last: position, ...kind };
  const continues = (next: Buffer): boolean =>
    readBaseOffset(next, 0) === run.to &&
    readLeaderEpoch(next, 0) === epoch &&
    isHole(next, 0) === run.isHole &&
    isListed(next) === run.isListed &&
    nextOffset(next, 0) > endOffset === run.to > endOffset;
  do {
    run.last = run.end;
    run.end += batch.length;
    run.to = nextOffset(batch, 0);
    if (run.end % STEP_BYTES < batch.length) yield Math.max(STEP_BYTES, batch.length);
    batch = reader.batchAt(run.end);
  } while (batch !== undefined && continues(batch));
  return run;
}

/**
 * Whether the batch at `position` looks like a write that a kill interrupted. Such a batch is in the unsynced part of
 * the last segment, and extends beyond the end of the file. If frameAt() finds an end within the file, the batch is
 * corrupt instead.
 */
function looksTorn(
  reader: SegmentReader,
  position: number,
  { endOffset, knownEnd = 0 }: SegmentBounds,
): boolean {
  const header = reader.headerAt(position);
  const from = readBaseOffset(header, 0);
  return (
    endOffset === undefined &&
    from >= knownEnd &&
    checkBatch(header, 0, reader.size - position) === BatchFault.BODY_TRUNCATED &&
    frameAt(reader, { position, end: reader.size, from, to: from }) === undefined
  );
}

/** Leaves out the runs whose offsets or epochs contradict what the log knows. */
function possibleRuns(runs: readonly Run[], bounds: SegmentBounds, epochs: EpochList): Run[] {
  const { baseOffset, anchor, verifiedTo = 0, knownEnd = 0 } = bounds;
  const { endOffset = baseOffset + MAX_OFFSETS_PER_SEGMENT } = bounds;
  // Epochs never decrease along a log, so a known epoch is an upper limit for all batches before it. This helps where
  // the epoch list has no entry: below the log's start, or after a power failure tore the epoch file.
  const limits = epochs.entries.slice(0, 1);
  if (anchor && anchor.startOffset < knownEnd)
    limits.push({ ...anchor, startOffset: anchor.startOffset + 1 });
  // If the epoch list agrees with a batch, then the list is also correct for all offsets before that batch.
  const isAnchorListed = anchor !== undefined && epochs.at(anchor.startOffset) === anchor.epoch;
  const listedTo = Math.max(
    isAnchorListed ? anchor.startOffset : 0,
    runs.findLast(({ isListed }) => isListed)?.from ?? 0,
  );
  return runs.filter(({ from, to, epoch, isListed }) => {
    if (to > endOffset) return false;
    if (limits.some((limit) => from < limit.startOffset && epoch > limit.epoch)) return false;
    if (from >= verifiedTo && epoch < epochs.at(verifiedTo - 1)) return false;
    return isListed || epochs.at(to - 1) === -1 || from >= Math.max(verifiedTo, listedTo);
  });
}

/** Where a run ends. */
type RunEnd = Pick<Run, 'end' | 'to' | 'epoch'>;

function startOf({ baseOffset, minEpoch = -1 }: SegmentBounds): RunEnd {
  return { end: 0, to: baseOffset, epoch: minEpoch };
}

/**
 * Whether `after` can be the next valid run after `before`. Bytes never vanish from the middle of a file. So without
 * `gapsAllowed`, two runs must have consecutive offsets if, and only if, they are adjacent in the file.
 */
function mayFollow(before: RunEnd, after: Run, { gapsAllowed }: SegmentBounds): boolean {
  if (after.epoch < before.epoch || after.from < before.to) return false;
  return gapsAllowed === true || (after.from === before.to) === (after.position === before.end);
}
