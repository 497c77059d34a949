// Finds the valid batches of a segment file, however corrupt it is, and the gaps between them.
//
// A batch's CRC covers neither its offset nor its epoch. A file can also hold intact batches that are not part of the
// log: those inside a record's value. So the walk has two steps. It collects the
// *runs* of batches that match their CRCs, and lets the headers around each vote on its offsets. Then it accepts runs,
// the best supported first, as long as they are consistent with each other.

import { lastNotAbove } from '../../common/binary-search.ts';
import { isHole } from '../batch/empty-batch.ts';
import { nextOffset, readBaseOffset, readLeaderEpoch } from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import { EpochList } from '../files/epoch-list.ts';
import { endsValue, findBatch, frameAt } from './framing.ts';
import { MAX_OFFSETS_PER_SEGMENT } from './segment-index.ts';
import type { SegmentReader } from './segment-reader.ts';

const STEP_BYTES = 1 << 20;
/** The witnesses of offsets that were counted batch by batch from the file's name. */
export const CERTAIN = Number.MAX_SAFE_INTEGER;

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
  /** How many headers agree on its offsets. */
  readonly witnesses: number;
}

export interface Walk {
  /** The valid batches, in order. */
  readonly runs: readonly Run[];
  /** Batches within gaps, whose offsets are possible, but which nothing in this file confirms. */
  readonly unconfirmed: readonly Run[];
  /** All intact batches that may have been written for this segment, even those that contradict the log. */
  readonly intact: readonly Run[];
}

interface Candidate extends Run {
  /** Whether the log's epochs agree with it. */
  readonly isListed: boolean;
}

/** Each step yields the number of bytes that it has checked. */
export function* walkSegment(reader: SegmentReader, bounds: SegmentBounds): Generator<number, Walk> {
  const epochs = new EpochList(bounds.epochs);
  const intact = yield* new RunFinder(reader, bounds, epochs).find();
  // Runs that agree on their offsets can still disagree on their epochs.
  const weightOf = ({ batches, isListed }: Candidate): number => batches + (isListed ? 3 : 0);
  const possible = possibleRuns(intact, bounds, epochs).sort(
    (one, other) => other.witnesses - one.witnesses || weightOf(other) - weightOf(one),
  );
  const runs: Run[] = [];
  const positions: number[] = [];
  const fits = (run: Run): boolean => {
    const before = lastNotAbove(positions, run.position);
    const [previous = startOf(bounds), next] = [runs[before], runs.at(before + 1)];
    // Bytes after what claims to be a segment's last batch are the rest of the batch that contains it.
    if (
      run.to === bounds.endOffset &&
      run.witnesses !== CERTAIN &&
      !bounds.gapsAllowed &&
      run.end !== reader.size
    )
      return false;
    return mayFollow(previous, run, bounds) && (next === undefined || mayFollow(run, next, bounds));
  };
  const isConfirmed = ({ witnesses }: Candidate): boolean => witnesses > 1 || bounds.gapsAllowed === true;
  for (const run of possible.filter(isConfirmed)) {
    if (!fits(run)) continue;
    const index = lastNotAbove(positions, run.position) + 1;
    runs.splice(index, 0, run);
    positions.splice(index, 0, run.position);
  }
  return {
    runs,
    unconfirmed: possible.filter((run) => !isConfirmed(run) && fits(run) && !endsValue(reader, run.end)),
    intact,
  };
}

/** Returns what lies before each run, and after the last one. These spans are gaps unless they have no offsets. */
export function spansAround(runs: readonly Run[], bounds: SegmentBounds, fileBytes: number): Span[] {
  const last = { position: fileBytes, from: bounds.endOffset ?? bounds.knownEnd ?? 0 };
  return [startOf(bounds), ...runs].map(({ end: position, to: from }, index) => {
    const next = runs.at(index) ?? last;
    return { position, end: next.position, from, to: Math.max(from, next.from) };
  });
}

/** Whether the bytes after the last batch show no trace of a write. */
export function isUnused(reader: SegmentReader, position: number): boolean {
  return reader.headerAt(position).every((byte) => byte === 0);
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
    witnesses: CERTAIN,
  };
}

/** Bytes never vanish from the middle of a file, so offsets are missing exactly where bytes lie between two runs. */
function mayFollow(before: Run, after: Run, { gapsAllowed }: SegmentBounds): boolean {
  if (after.epoch < before.epoch || after.from < before.to) return false;
  return gapsAllowed === true || (after.from === before.to) === (after.position === before.end);
}

/** Leaves out the runs whose offsets or epochs contradict what the log knows. */
function possibleRuns(runs: readonly Candidate[], bounds: SegmentBounds, epochs: EpochList): Candidate[] {
  const { anchor, verifiedTo = 0, knownEnd = 0 } = bounds;
  // The list lacks the epochs below the log's start, and a power loss can tear it. A later epoch still limits them.
  const limits = epochs.entries.slice(0, 1);
  if (anchor && anchor.startOffset < knownEnd)
    limits.push({ ...anchor, startOffset: anchor.startOffset + 1 });
  // Epochs that agree with a later batch were not outdated before it.
  const isAnchorListed = anchor !== undefined && epochs.at(anchor.startOffset) === anchor.epoch;
  const listedTo = Math.max(
    isAnchorListed ? anchor.startOffset : 0,
    runs.findLast((run) => run.isListed && run.witnesses > 1)?.from ?? 0,
  );
  return runs.filter(({ from, to, epoch, isListed }) => {
    if (to > (bounds.endOffset ?? to) || epoch > (bounds.maxEpoch ?? epoch)) return false;
    if (limits.some((limit) => from < limit.startOffset && epoch > limit.epoch)) return false;
    if (from >= verifiedTo && epoch < epochs.at(verifiedTo - 1)) return false;
    return isListed || epochs.at(to - 1) === -1 || from >= Math.max(verifiedTo, listedTo);
  });
}

/** Adjacent batches, valid or not, whose numbers of offsets are known. So each header implies where the first begins. */
class Chain {
  /** How many offsets the batches have. */
  offsets = 0;
  /** The first offset that has the most votes. */
  first: number | undefined;
  readonly #votes = new Map<number | undefined, number>();
  readonly #runs: { readonly run: Candidate; readonly first: number }[] = [];

  get next(): number | undefined {
    return this.first === undefined ? undefined : this.first + this.offsets;
  }

  /** Counts witnesses that `offset` comes next. */
  vote(offset: number, witnesses: number): void {
    const first = offset - this.offsets;
    this.#votes.set(first, Math.min(CERTAIN, this.#votesFor(first) + witnesses));
    if (this.#votesFor(first) > this.#votesFor(this.first)) this.first = first;
  }

  /** Like vote(), for a witness that may well be wrong, and so cannot contradict a header. */
  confirm(offset: number): void {
    if (this.#votes.has(offset - this.offsets)) this.vote(offset, 2);
  }

  add(run: Candidate): void {
    this.#runs.push({ run, first: run.from - this.offsets });
    this.vote(run.from, run.batches);
  }

  get isTied(): boolean {
    return [...this.#votes.values()].filter((votes) => votes === this.#votesFor(this.first)).length > 1;
  }

  /** Returns the runs that were not outvoted. */
  winners(): Candidate[] {
    const most = this.#votesFor(this.first);
    const witnesses = this.isTied ? 1 : most;
    return this.#runs.flatMap(({ run, first }) =>
      this.#votesFor(first) === most ? { ...run, witnesses } : [],
    );
  }

  #votesFor(first: number | undefined): number {
    return this.#votes.get(first) ?? 0;
  }
}

/** The walk's first step. */
class RunFinder {
  readonly #reader: SegmentReader;
  readonly #bounds: SegmentBounds;
  readonly #epochs: EpochList;
  readonly #runs: Candidate[] = [];
  #position = 0;
  /** The batches that end at `#position`. */
  #chain = new Chain();

  constructor(reader: SegmentReader, bounds: SegmentBounds, epochs: EpochList) {
    this.#reader = reader;
    this.#bounds = bounds;
    this.#epochs = epochs;
    if (!bounds.gapsAllowed) this.#chain.vote(bounds.baseOffset, CERTAIN);
  }

  *find(): Generator<number, Candidate[]> {
    while (this.#position < this.#reader.size) {
      const run = yield* this.#readRun();
      if (run === undefined) this.#skipCorruption();
      else this.#add(run);
    }
    this.#restartAt(this.#position);
    return this.#runs;
  }

  *#readRun(): Generator<number, Candidate | undefined> {
    const position = this.#position;
    let batch = this.#reader.batchAt(position);
    if (batch === undefined) return undefined;
    const [from, epoch] = [readBaseOffset(batch, 0), readLeaderEpoch(batch, 0)];
    const isListed = (each: Buffer): boolean => this.#epochs.at(nextOffset(each, 0) - 1) === epoch;
    const run = {
      position,
      end: position,
      from,
      to: from,
      epoch,
      batches: 0,
      last: position,
      witnesses: 0,
      isHole: isHole(batch, 0),
      isListed: isListed(batch),
    };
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

  #add(run: Candidate): void {
    if (this.#isInSegment(run.from) && this.#isInSegment(run.to)) this.#chain.add(run);
    if (this.#bounds.gapsAllowed) this.#restartAt(run.end);
    else this.#advance(run.end, run.to - run.from);
  }

  #skipCorruption(): void {
    const [reader, position] = [this.#reader, this.#position];
    const claimed = readBaseOffset(reader.headerAt(position), 0);
    const { baseOffset } = this.#bounds;
    if (claimed > baseOffset && this.#isInSegment(claimed)) this.#chain.vote(claimed, 1);
    const frame = frameAt(reader, position, this.#chain.next ?? baseOffset);
    if (frame?.isConfirmed && frame.offsets !== undefined && !this.#bounds.gapsAllowed)
      this.#advance(frame.end, frame.offsets);
    else this.#restartAt(frame?.end ?? findBatch(reader, position + 1));
  }

  #isInSegment(offset: number): boolean {
    return offset >= this.#bounds.baseOffset && offset - this.#bounds.baseOffset <= MAX_OFFSETS_PER_SEGMENT;
  }

  #advance(position: number, offsets: number): void {
    this.#position = position;
    this.#chain.offsets += offsets;
  }

  #restartAt(position: number): void {
    const chain = this.#chain;
    if (this.#position === this.#reader.size) {
      const { endOffset, knownEnd = 0 } = this.#bounds;
      chain.confirm(endOffset ?? knownEnd);
      // Nothing follows the log's last batch, so that one counts unless another contradicts it.
      const { next = 0 } = chain;
      if (endOffset === undefined && next > knownEnd && !chain.isTied) chain.confirm(next);
    }
    for (const run of chain.winners()) this.#runs.push(run);
    this.#chain = new Chain();
    this.#position = position;
  }
}
