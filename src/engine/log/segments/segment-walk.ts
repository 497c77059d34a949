// Finds the valid batches of a segment file, however corrupt it is, and the gaps between them.
//
// A batch's CRC covers neither its offset nor its epoch. A file can also hold intact batches that are not part of the
// log: older ones if it was reused, and those inside a record's value. So the walk has two steps. It collects the
// *runs* of batches that match their CRCs, and counts the evidence for each. Then it accepts runs, the best supported
// first, as long as they are consistent with each other.

import { lastNotAbove } from '../../common/binary-search.ts';
import { isHole } from '../batch/empty-batch.ts';
import { nextOffset, readBaseOffset, readLeaderEpoch } from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import { EpochList } from '../files/epoch-list.ts';
import { beginsAt, findBatch, frameAt, isValue } from './framing.ts';
import { MAX_OFFSETS_PER_SEGMENT } from './segment-index.ts';
import type { SegmentReader } from './segment-reader.ts';
import { END_MARK } from './segment-reader.ts';

const STEP_BYTES = 1 << 20;

/** What a log knows about one of its segments. It is plain data, because it goes to other threads. */
export interface SegmentBounds {
  readonly baseOffset: number;
  /** The base offset of the next segment. Undefined for the last one. */
  readonly endOffset: number | undefined;
  /** The log has durably reached this offset. */
  readonly knownEnd?: number;
  /** The log's epochs. They are certain below `verifiedTo`, and may be outdated above it. */
  readonly epochs?: readonly EpochStart[];
  readonly verifiedTo?: number;
  readonly minEpoch?: number;
  readonly maxEpoch?: number;
  /** An offset at or after the segment's last gap whose epoch is known. */
  readonly anchor?: EpochStart | undefined;
  /** Whether valid batches may skip offsets, as in Kafka's compacted logs. */
  readonly gapsAllowed?: boolean;
}

/** The bytes from `position` up to `end`, which stand for the offsets from `from` up to `to`. */
export interface Span {
  readonly position: number;
  readonly end: number;
  readonly from: number;
  readonly to: number;
}

/** Adjacent batches that match their CRCs, with consecutive offsets and the same epoch. */
export interface Run extends Span {
  readonly epoch: number;
  readonly batches: number;
  /** The position of the last batch. */
  readonly last: number;
  readonly isHole: boolean;
}

export interface Walk {
  /** The valid batches, in order. */
  readonly runs: readonly Run[];
  /** Single batches within gaps, whose offsets are possible, but which nothing in this file confirms. */
  readonly unconfirmed: readonly Run[];
  /** All intact batches that may have been written for this segment, even those that contradict the log. */
  readonly intact: readonly Run[];
}

interface Candidate extends Run {
  /** Whether the log's epochs agree with it. */
  readonly isListed: boolean;
  /** How many batches and neighbours agree on its offsets. */
  readonly witnesses: number;
}

/** Each step yields the number of bytes that it has checked. */
export function* walkSegment(reader: SegmentReader, bounds: SegmentBounds): Generator<number, Walk> {
  const epochs = new EpochList(bounds.epochs);
  const intact = yield* new RunFinder(reader, bounds, epochs).find();
  const weightOf = ({ witnesses, isListed }: Candidate): number => witnesses + (isListed ? 3 : 0);
  const possible = possibleRuns(intact, bounds, epochs).sort((one, other) => weightOf(other) - weightOf(one));
  const runs: Run[] = [];
  const positions: number[] = [];
  const fits = (run: Run): boolean => {
    const before = lastNotAbove(positions, run.position);
    const [previous = startOf(bounds), next] = [runs[before], runs.at(before + 1)];
    return mayFollow(previous, run, bounds) && (next === undefined || mayFollow(run, next, bounds));
  };
  const isConfirmed = ({ witnesses }: Candidate): boolean => witnesses > 1 || bounds.gapsAllowed === true;
  for (const run of possible.filter(isConfirmed)) {
    if (!fits(run)) continue;
    const index = lastNotAbove(positions, run.position) + 1;
    runs.splice(index, 0, run);
    positions.splice(index, 0, run.position);
  }
  return { runs, unconfirmed: possible.filter((run) => !isConfirmed(run) && fits(run)), intact };
}

/** Returns what lies before each run, and after the last one. These spans are gaps unless they have no offsets. */
export function spansAround(runs: readonly Run[], bounds: SegmentBounds, fileBytes: number): Span[] {
  const last = { position: fileBytes, from: bounds.endOffset ?? bounds.knownEnd ?? 0 };
  return [startOf(bounds), ...runs].map(({ end: position, to: from }, index) => {
    const next = runs.at(index) ?? last;
    return { position, end: next.position, from, to: Math.max(from, next.from) };
  });
}

/** Whether the bytes after the last batch show no trace of a write: the end mark, zeros, or a reused file's batches. */
export function isUnused(reader: SegmentReader, position: number, { baseOffset }: SegmentBounds): boolean {
  const header = reader.headerAt(position);
  const isOlder = nextOffset(header, 0) <= baseOffset && reader.batchAt(position) !== undefined;
  return isOlder || header.equals(END_MARK) || header.every((byte) => byte === 0);
}

/** Runs all steps of a task at once. */
export function runToEnd<T>(steps: Generator<number, T>, onStep?: (bytes: number) => void): T {
  for (;;) {
    const step = steps.next();
    if (step.done) return step.value;
    onStep?.(step.value);
  }
}

function startOf({ baseOffset, minEpoch = -1 }: SegmentBounds): Run {
  return {
    position: 0,
    end: 0,
    from: baseOffset,
    to: baseOffset,
    epoch: minEpoch,
    batches: 0,
    last: 0,
    isHole: false,
  };
}

/** Bytes never vanish from the middle of a file, so offsets are missing exactly where bytes lie between two runs. */
function mayFollow(before: Run, after: Run, { gapsAllowed }: SegmentBounds): boolean {
  if (after.epoch < before.epoch || after.from < before.to) return false;
  return gapsAllowed === true || (after.from === before.to) === (after.position === before.end);
}

/** Leaves out the runs whose offsets or epochs contradict what the log knows. */
function possibleRuns(runs: readonly Candidate[], bounds: SegmentBounds, epochs: EpochList): Candidate[] {
  const { anchor, verifiedTo = 0 } = bounds;
  // Epochs that agree with a later batch were not outdated before it. That outweighs a single batch.
  const isAnchorListed = anchor !== undefined && epochs.at(anchor.startOffset) === anchor.epoch;
  const listedTo = Math.max(
    isAnchorListed ? anchor.startOffset : 0,
    runs.findLast((run) => run.isListed)?.from ?? 0,
  );
  return runs.filter(({ from, to, epoch, batches, isListed }) => {
    if (to > (bounds.endOffset ?? to) || epoch > (bounds.maxEpoch ?? epoch)) return false;
    return isListed || epochs.at(to - 1) === -1 || from >= Math.max(verifiedTo, batches === 1 ? listedTo : 0);
  });
}

/** The walk's first step. */
class RunFinder {
  readonly #reader: SegmentReader;
  readonly #bounds: SegmentBounds;
  readonly #epochs: EpochList;
  readonly #runs: Candidate[] = [];
  #position = 0;
  /** The offset at `#position`, according to the batch before. Undefined if that batch's header is destroyed. */
  #expected: number | undefined;
  /** The offsets up to here were counted batch by batch from the file's name, so they are certain. */
  #certain: { readonly position: number; readonly offset: number };

  constructor(reader: SegmentReader, bounds: SegmentBounds, epochs: EpochList) {
    this.#reader = reader;
    this.#bounds = bounds;
    this.#epochs = epochs;
    this.#expected = bounds.baseOffset;
    this.#certain = { position: bounds.gapsAllowed ? -1 : 0, offset: bounds.baseOffset };
  }

  *find(): Generator<number, Candidate[]> {
    while (this.#position < this.#reader.size) {
      const run = yield* this.#readRun();
      if (run === undefined) this.#skipCorruption();
      else this.#add(run);
    }
    return this.#runs;
  }

  *#readRun(): Generator<number, Omit<Candidate, 'witnesses'> | undefined> {
    const position = this.#position;
    let batch = this.#reader.batchAt(position);
    if (batch === undefined) return undefined;
    const [from, epoch] = [readBaseOffset(batch, 0), readLeaderEpoch(batch, 0)];
    const isListed = (each: Buffer): boolean => this.#epochs.at(nextOffset(each, 0) - 1) === epoch;
    const kind = { epoch, isHole: isHole(batch, 0), isListed: isListed(batch) };
    const run = { ...kind, position, end: position, from, to: from, batches: 0, last: position };
    const { endOffset = -1 } = this.#bounds;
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
      run.batches += 1;
      if (run.end % STEP_BYTES < batch.length) yield Math.max(STEP_BYTES, batch.length);
      batch = this.#reader.batchAt(run.end);
    } while (batch !== undefined && continues(batch));
    return run;
  }

  #add(run: Omit<Candidate, 'witnesses'>): void {
    const { position, end, from, to } = run;
    const { baseOffset, gapsAllowed } = this.#bounds;
    const expected = gapsAllowed && this.#expected !== undefined ? from : this.#expected;
    const isCertain = position === this.#certain.position;
    const witnesses = run.batches + Number(from === expected) + Number(this.#isEndConfirmed(run));
    const isOutside = from < this.#certain.offset || to - baseOffset > MAX_OFFSETS_PER_SEGMENT;
    const isForeign =
      expected === undefined
        ? isValue(this.#reader, position, end - position)
        : from !== expected && (isCertain || witnesses === 1);
    if (!isOutside && !isForeign) this.#runs.push({ ...run, witnesses });
    else if (to > baseOffset) {
      this.#advance(end, to - from);
      return;
    }
    if (from === this.#expected) this.#advance(end, to - from);
    else [this.#position, this.#expected] = [end, to];
  }

  #isEndConfirmed({ end, to }: Span): boolean {
    const reader = this.#reader;
    const { endOffset, knownEnd = 0 } = this.#bounds;
    if (end < reader.size && !reader.hasEndMarkAt(end)) return beginsAt(reader, end, to);
    // Nothing follows the log's last batch, so that one counts unless the batch before contradicts it.
    return (
      to === (endOffset ?? knownEnd) ||
      (endOffset === undefined && to > knownEnd && this.#expected === undefined)
    );
  }

  #skipCorruption(): void {
    const frame =
      this.#expected === undefined ? undefined : frameAt(this.#reader, this.#position, this.#expected);
    this.#advance(frame?.end ?? findBatch(this.#reader, this.#position + 1), frame?.offsets);
  }

  #advance(position: number, offsets: number | undefined): void {
    const offset =
      offsets === undefined || this.#expected === undefined ? undefined : this.#expected + offsets;
    if (offset !== undefined && this.#position === this.#certain.position)
      this.#certain = { position, offset };
    this.#position = position;
    this.#expected = offset;
  }
}
