// Repairs a segment. Each offset of a gap gets the first step that applies:
//
//   1  copy    its batch from the files of any replica
//   2  cut     the log there, if a crash can explain the gap
//   3  fill    it with a hole, and report the loss
//
// The log keeps its offsets and epochs, so neither the ISR nor elections need to know. repairSegment() runs on any
// thread, and only writes `NAME.log.repaired`. The log's owner then calls saveRepair() and installRepair().
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import { isCompacted, logPolicy, type TopicConfig } from '../../common/config.ts';
import type { RecoveryReport } from '../../common/status-types.ts';
import { encodeEmptyBatch, isHole } from '../batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  BatchFault,
  CRC_FROM,
  checkBatch,
  MIN_RECORD_BYTES,
  matchesCrc,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readLastOffsetDelta,
  readLeaderEpoch,
  readProducerId,
  readRecordCount,
  writeAttributes,
  writeBatchPrefix,
  writeCrc,
  writeLastOffsetDelta,
  writeProducer,
  writeRecordCount,
} from '../batch/record-batch.ts';
import { openIfExists } from '../files/checkpoint-files.ts';
import type { Disk, DiskFile } from '../files/disk.ts';
import { LOG_SUFFIX, parentOf, REPAIRED_SUFFIX, segmentPath } from '../files/file-names.ts';
import { beginsAt, endsAt, findBatch, frameAt, isSpliced } from '../segments/framing.ts';
import { MAX_OFFSETS_PER_SEGMENT } from '../segments/segment-index.ts';
import { END_MARK, SECTOR_BYTES, SegmentReader } from '../segments/segment-reader.ts';
import {
  CERTAIN,
  isUnused,
  type Run,
  type SegmentBounds,
  type Span,
  spansAround,
  type Walk,
  walkSegment,
} from '../segments/segment-walk.ts';
import { Copies, type GapPart } from './copies.ts';
import { mayEndTransactions, OpenTransactions, settledOffset } from './open-transactions.ts';
import { ReplicaFiles } from './replica-files.ts';
import { savedFiles, savedPath } from './saved-files.ts';

/** An index holds positions of 31 bits. */
const MAX_REPAIRED_BYTES = 3 << 29;

/** Files are named relative to the broker's directory. */
export type RecoveryEvent = Omit<RecoveryReport, 'broker' | 'topic' | 'partition'>;

export interface RepairTask {
  readonly directory: string;
  readonly config: TopicConfig;
  readonly bounds: SegmentBounds;
  readonly logStart: number;
  /** Whether a power loss may have dropped writes above `bounds.knownEnd`. */
  readonly mayLackWrites: boolean;
  /** Whether the log ends at `bounds.knownEnd`, because it was closed cleanly. */
  readonly isEndKnown?: boolean;
  /** Whether the file may hold the bytes of an earlier segment. */
  readonly mayBeReused: boolean;
  /** False for the metadata log, which cannot skip an entry. */
  readonly mayHaveHoles: boolean;
  /** Whether the segment may get other bounds, because the log does not know where its missing files began. */
  readonly mayResize: boolean;
}

export interface Repair {
  /** The bounds of the repaired segment. */
  readonly baseOffset: number;
  readonly nextOffset: number;
  /** Whether `NAME.log.repaired` replaces the segment. */
  readonly isRewritten: boolean;
  /** Whether the log ends in this segment. */
  readonly isCut: boolean;
  /** If markers were added or removed, later snapshots and transaction indexes are wrong below this offset. Otherwise 0. */
  readonly staleTo: number;
  readonly events: readonly RecoveryEvent[];
  /** Set if the segment cannot be repaired now. Then nothing else counts. */
  readonly postponed?: RecoveryEvent | undefined;
}

/** Each step yields the number of bytes that it has processed. `peers` are only read. */
export function* repairSegment(
  disk: Disk,
  peers: readonly Disk[],
  task: RepairTask,
): Generator<number, Repair> {
  const repair = new SegmentRepair(disk, peers, task);
  try {
    return yield* repair.run();
  } finally {
    repair.close();
  }
}

/** Checks the first `bytes` of a segment. Returns whether it has a gap, or a hole for which a copy has turned up. */
export function* scrubSegment(
  disk: Disk,
  peers: readonly Disk[],
  task: RepairTask,
  bytes: number,
): Generator<number, boolean> {
  const repair = new SegmentRepair(disk, peers, task, bytes);
  try {
    return yield* repair.isNeeded();
  } finally {
    repair.close();
  }
}

/** Describes the end of a file that is cut. It is to be saved if it has offsets, or valid batches. */
export function cutOf(file: string, rest: Span, { intact }: Walk, reason: string): RecoveryEvent {
  const { position, from: fromOffset } = rest;
  const dropped = intact.filter((run) => run.position >= position && run.to > fromOffset);
  const toOffset = dropped.reduce((last, { to }) => Math.max(last, to), rest.to);
  const savedTo = toOffset > fromOffset ? savedPath(parentOf(file), 'cut', fromOffset, toOffset) : undefined;
  const bytes = ((rest.to === fromOffset && dropped.at(-1)) || rest).end - position;
  return { action: 'cut', file, position, bytes, fromOffset, toOffset, reason, savedTo };
}

interface Gap extends Span {
  /** Maps a base offset to the corrupt batch there, as far as the gap's framing is intact. */
  readonly frames: ReadonlyMap<number, Span>;
  /** The log has certainly had the offsets below this one. */
  readonly writtenTo: number;
  readonly reason: string;
}

class SegmentRepair {
  readonly #disk: Disk;
  readonly #task: RepairTask;
  readonly #path: string;
  readonly #file: DiskFile | undefined;
  readonly #reader: SegmentReader;
  readonly #own: ReplicaFiles;
  /** This replica comes last. It can have unconfirmed batches, or an unfinished swap. What it has cut is no part of its log. */
  readonly #replicas: readonly ReplicaFiles[];
  /** Only a replica with peers ever truncates, and a power loss can undo that. */
  readonly #mayHoldOlderBytes: boolean;
  readonly #result: { -readonly [key in keyof Repair]: Repair[key] } & { events: RecoveryEvent[] };
  #walk: Walk = { runs: [], unconfirmed: [], intact: [] };
  #output: DiskFile | undefined;
  /** The output has all valid batches before this position of the segment. */
  #copiedTo = 0;
  #transactions: OpenTransactions | undefined;

  constructor(disk: Disk, peers: readonly Disk[], task: RepairTask, bytes?: number) {
    const { baseOffset } = task.bounds;
    this.#disk = disk;
    this.#task = task;
    this.#path = segmentPath(task.directory, baseOffset, LOG_SUFFIX);
    this.#file = openIfExists(disk, this.#path);
    this.#reader = new SegmentReader(this.#file, bytes);
    this.#own = new ReplicaFiles(disk, task.directory, 'without cuts');
    this.#replicas = [...peers.map((peer) => new ReplicaFiles(peer, task.directory)), this.#own];
    this.#mayHoldOlderBytes = task.mayBeReused || peers.length > 0;
    const unchanged = { isRewritten: false, isCut: false, staleTo: 0 };
    this.#result = { baseOffset, nextOffset: baseOffset, ...unchanged, events: [] };
  }

  close(): void {
    for (const each of [this.#file, this.#output, ...this.#replicas]) each?.close();
  }

  *isNeeded(): Generator<number, boolean> {
    return spansAround(yield* this.#findKept(), this.#task.bounds, 0).some(({ from, to }) => from < to);
  }

  *run(): Generator<number, Repair> {
    const runs = yield* this.#findKept();
    let validBytes = 0;
    for (const [index, span] of spansAround(runs, this.#task.bounds, this.#reader.size).entries()) {
      const isTail = index === runs.length && this.#task.bounds.endOffset === undefined;
      const gap = this.#gapOf(span, isTail);
      validBytes = gap.position;
      this.#result.nextOffset = gap.from;
      if (gap.from < gap.to)
        yield* this.#repairGap(gap, this.#copiesTo(gap.to, runs[index - 1], runs[index]));
      if (this.#result.nextOffset < gap.to) break;
      if (isTail) yield* this.#endLog(gap, runs.at(-1));
    }
    if (this.#output !== undefined) yield* this.#reader.copyTo(this.#output, this.#copiedTo, validBytes);
    return this.#result;
  }

  /** Returns the valid batches, without the holes for which a replica has records after all. */
  *#findKept(): Generator<number, Run[]> {
    this.#walk = yield* walkSegment(this.#reader, this.#task.bounds);
    const hasRecords = (hole: Run): boolean => {
      for (const { copy } of this.#copiesTo(hole.to, hole, hole).partsFrom(hole.from))
        if (copy !== undefined && readRecordCount(copy.batch, 0) > 0) return true;
      return false;
    };
    const kept = this.#walk.runs.filter((run) => !run.isHole || !hasRecords(run));
    if (kept.length < this.#walk.runs.length) this.#result.staleTo = Number.POSITIVE_INFINITY;
    return kept.filter((run) => !this.#isRefuted(run));
  }

  /** What follows a destroyed header may be part of a record's value, however well it fits. A peer can tell. */
  #isRefuted({ position, from, epoch, witnesses, isHole: isOwnHole }: Run): boolean {
    if (witnesses === CERTAIN || isOwnHole || isCompacted(this.#task.config)) return false;
    const header = this.#reader.headerAt(position);
    const differs = (batch: Buffer): boolean =>
      readLeaderEpoch(batch, 0) === epoch &&
      !isHole(batch, 0) &&
      !header.equals(batch.subarray(0, header.length));
    return this.#replicas.some((replica) =>
      replica.batchesAt(from).some((copy) => copy.witnesses === CERTAIN && differs(copy.bytes)),
    );
  }

  #copiesTo(to: number, before: Run | undefined, after: Run | undefined): Copies {
    return new Copies(this.#replicas, to, { ...this.#task, before, after });
  }

  /**
   * At the log's tail, batches that were written completely extend the gap: no crash has torn them. So do
   * doubtful ones, but only as far as there are copies.
   */
  #gapOf(span: Span, isTail: boolean): Gap {
    const frames = new Map<number, Span>();
    let { position, from } = span;
    while (position < span.end && (isTail || from < span.to)) {
      const { end = 0, offsets } = frameAt(this.#reader, position, from) ?? {};
      if (offsets === undefined || end > span.end || this.#isOlderAt(position, end)) break;
      const frame = { position, end, from, to: from + offsets };
      if (isTail && !this.#isComplete(frame)) break;
      frames.set(from, frame);
      ({ end: position, to: from } = frame);
    }
    const writtenTo = isTail ? Math.max(span.to, from) : span.to;
    const doubtful = isTail ? [...this.#walk.runs, ...this.#walk.unconfirmed] : [];
    const to = doubtful.reduce((last, run) => Math.max(last, run.to), writtenTo);
    return { ...span, to, writtenTo, frames, reason: this.#reader.faultAt(span.position, span.from) };
  }

  /** An interrupted write leaves a new file too short. In a reused file, it leaves older bytes instead of the end mark. */
  #isComplete({ end, to }: Span): boolean {
    return !this.#task.mayBeReused || endsAt(this.#reader, end) || beginsAt(this.#reader, end, to);
  }

  #isOlderAt(position: number, end: number): boolean {
    const { mayBeReused, bounds } = this.#task;
    // Only the end mark can show that a lower offset is a flipped one.
    const isOlderHeader =
      readBaseOffset(this.#reader.headerAt(position), 0) < bounds.baseOffset &&
      !this.#reader.hasEndMarkAt(end);
    return mayBeReused && (isOlderHeader || isSpliced(this.#reader, position, bounds.baseOffset));
  }

  /** Stops before the gap's end if the log is cut, the repair is postponed, or the segment is full. */
  *#repairGap(gap: Gap, copies: Copies): Generator<number, void> {
    const { mayResize, logStart, config } = this.#task;
    const isFirstMissing = mayResize && this.#file === undefined && gap.from === logStart;
    for (const part of copies.partsFrom(gap.from, isFirstMissing)) {
      if (part.copy === undefined && this.#isTorn(gap, part.from)) return this.#cut(gap);
      const output = yield* this.#copyUpTo(gap);
      this.#result.baseOffset = Math.min(this.#result.baseOffset, part.from);
      const { size } = output;
      if (part.copy === undefined) this.#fill(gap, { ...part, to: Math.min(part.to, gap.writtenTo) });
      else this.#copy(gap, part, part.copy);
      yield output.size - size;
      if (this.#result.nextOffset < part.to) return this.#cut(gap);
      // Missing segments look like one gap at the end of the segment before them.
      const isMissing = gap.end === this.#reader.size && output.size > this.#reader.size;
      if (mayResize && isMissing && output.size >= config['segment.bytes'] && part.to < gap.writtenTo) return;
    }
  }

  *#copyUpTo(gap: Gap): Generator<number, DiskFile> {
    const output = this.#openOutput();
    yield* this.#reader.copyTo(output, this.#copiedTo, gap.position);
    this.#copiedTo = gap.end;
    return output;
  }

  /**
   * A tail that no crash explains may have been longer than the log knows. This replica may be the next leader, so it
   * takes all that its peers have there. If destroyed bytes are left, it skips as many offsets as they can have held.
   */
  *#endLog(gap: Gap, before: Run | undefined): Generator<number, void> {
    const { isEndKnown = false, bounds } = this.#task;
    const destroyedEnd = isEndKnown ? 0 : this.#endOfDestroyed(gap);
    if (destroyedEnd > 0 || (!isEndKnown && gap.from < (bounds.knownEnd ?? 0)))
      yield* this.#copyRest(gap, before);
    const { nextOffset: end } = this.#result;
    const leftBytes = destroyedEnd - (this.#output?.size ?? gap.position);
    if (leftBytes >= BATCH_HEADER_BYTES) this.#cut(gap, end + Math.ceil(leftBytes / MIN_RECORD_BYTES));
    else if (end === gap.from || this.#walk.intact.some(({ to }) => to > end)) this.#cut(gap);
  }

  /** A kill leaves a batch cut short, or older batches without an end mark before them. Returns the end of any other tail, or 0. */
  #endOfDestroyed({ position, from, frames }: Gap): number {
    const { mayLackWrites, mayBeReused } = this.#task;
    const reader = this.#reader;
    const { end = position, to = from } = [...frames.values()].at(-1) ?? {};
    if (mayLackWrites || reader.size - end < BATCH_HEADER_BYTES || reader.hasEndMarkAt(end)) return 0;
    const header = reader.headerAt(end);
    const isShort = checkBatch(header, 0, reader.size - end) === BatchFault.BODY_TRUNCATED;
    if (isShort && readBaseOffset(header, 0) === to) return 0;
    const older = mayBeReused ? findBatch(reader, reader.batchAt(end) ? end : end + 1) : reader.size;
    const mark = reader.read(end, older - end).indexOf(END_MARK);
    if (mark !== -1) return end + mark;
    return older === reader.size ? older : 0;
  }

  *#copyRest(gap: Gap, before: Run | undefined): Generator<number, void> {
    const { baseOffset, maxEpoch = Number.POSITIVE_INFINITY } = this.#task.bounds;
    const copies = this.#copiesTo(baseOffset + MAX_OFFSETS_PER_SEGMENT, before, undefined);
    for (const part of copies.copiesFrom(this.#result.nextOffset)) {
      if (part.copy === undefined || part.epoch > maxEpoch) return;
      if ((yield* this.#copyUpTo(gap)).size > MAX_REPAIRED_BYTES) return;
      this.#copy(gap, part, part.copy);
      yield part.copy.batch.length;
    }
  }

  #copy(gap: Gap, part: GapPart, { batch, replica }: NonNullable<GapPart['copy']>): void {
    const transactions = isCompacted(this.#task.config) ? this.#openTransactions() : undefined;
    const aborts = (readRecordCount(batch, 0) === 0 && transactions?.abortsForCompacted(part, replica)) || [];
    if (aborts.length > 0 || transactions?.isObsolete(batch, replica)) this.#writeFiller(part, aborts);
    else this.#write(batch);
    this.#reportRepaired(gap, part);
  }

  /** Whether a power loss can explain the gap. It leaves a file short, or with older bytes, or with zeroed sectors. */
  #isTorn({ position, end, frames, writtenTo }: Gap, offset: number): boolean {
    if (offset >= writtenTo) return true;
    if (!this.#task.mayLackWrites || offset < (this.#task.bounds.knownEnd ?? 0)) return false;
    const framedEnd = [...frames.values()].at(-1)?.to ?? 0;
    const isShort = end === this.#reader.size && framedEnd < (this.#task.bounds.endOffset ?? offset + 1);
    if (isShort || this.#mayHoldOlderBytes) return true;
    for (let at = position; at < end; at += SECTOR_BYTES - (at % SECTOR_BYTES))
      if (this.#reader.read(at, SECTOR_BYTES - (at % SECTOR_BYTES)).every((byte) => byte === 0)) return true;
    return false;
  }

  #cut({ position, reason }: Gap, to = this.#result.nextOffset): void {
    const reader = this.#reader;
    const rest = { position, end: reader.size, from: this.#result.nextOffset, to };
    const cut = cutOf(this.#path, rest, this.#walk, reason);
    if (cut.savedTo !== undefined || !isUnused(reader, position, this.#task.bounds))
      this.#result.events.push(cut);
    this.#result.isCut = true;
  }

  /** Replaces offsets of which no replica has a copy, batch by batch as long as their remains are of use. */
  #fill(gap: Gap, part: GapPart): void {
    for (let { from } = part; from < part.to && !this.#result.postponed; from = this.#result.nextOffset) {
      const frame = gap.frames.get(from);
      if (frame === undefined || frame.to > part.to) this.#lose(gap, { ...part, from }, undefined);
      else {
        const remains = this.#restamped(frame, part.epoch);
        const isIntact = remains !== undefined && matchesCrc(remains, 0) && !isHole(remains, 0);
        if (isIntact) this.#write(remains);
        if (isIntact) this.#reportRepaired(gap, frame);
        else this.#lose({ ...gap, ...frame }, { ...part, from, to: frame.to }, remains);
      }
    }
  }

  /** Returns a corrupt batch with the right header fields, or undefined if it may be another batch in its place. */
  #restamped({ position, end, from, to }: Span, epoch: number): Buffer | undefined {
    const batch = Buffer.from(this.#reader.read(position, end - position));
    if (readBaseOffset(batch, 0) !== from) return undefined;
    // Without the epoch file, `epoch` is a guess. It overrules the header only if nothing else explains the gap.
    if (readLeaderEpoch(batch, 0) !== epoch && (this.#mayHoldOlderBytes || !this.#reader.batchAt(position)))
      return undefined;
    writeBatchPrefix(batch, 0, from, batch.length, epoch);
    writeLastOffsetDelta(batch, 0, to - from - 1);
    return batch;
  }

  #lose(gap: Gap, part: GapPart, remains: Buffer | undefined): void {
    const { config } = this.#task;
    const logStart = this.#deletedTo();
    const isDeleted = part.to <= logStart;
    const isKnown = this.#walk.runs.some((run) => run.isHole && run.from <= part.from && part.to <= run.to);
    if (isDeleted) this.#reportRepaired(gap, part);
    else if (!isKnown) this.#reportLost(gap, { ...part, from: Math.max(part.from, logStart) });
    const resealed = remains && logPolicy(config).hasEntryChecksums ? withNewCrc(remains) : undefined;
    if (resealed !== undefined) {
      this.#write(resealed);
      return;
    }
    const mayLackMarker = remains === undefined || mayEndTransactions(remains);
    const hole = mayLackMarker ? 'hole' : 'data hole';
    const isHarmless = isDeleted && this.#openTransactions().open().size === 0;
    this.#write(encodeEmptyBatch(isHarmless ? 'filler' : hole, part.from, part.to, part.epoch));
    // A transaction may also have lost all its records, and then must not stay open.
    if (mayLackMarker || readProducerId(remains, 0) >= 0) this.#markStale(part.to);
  }

  /** Records that all peers have deleted are no loss: this replica is about to delete them too. */
  #deletedTo(): number {
    const { logStart, mayHaveHoles } = this.#task;
    const starts = this.#replicas.flatMap((replica) => (replica === this.#own ? [] : replica.readStart()));
    return mayHaveHoles && starts.length > 0 ? Math.max(logStart, Math.min(...starts)) : logStart;
  }

  /** Postpones the repair instead if a copy may still turn up, or the log cannot have a hole. */
  #reportLost(gap: Gap, part: GapPart): void {
    const { events } = this.#result;
    const failure = this.#replicas.find((replica) => replica.failure)?.failure;
    const lost = this.#eventOf('lost', gap, part);
    if (failure !== undefined || !this.#task.mayHaveHoles) {
      const hint = failure
        ? `A replica that may have a copy cannot be read: ${failure.message}. Restore that broker's directory, or give it an empty one.`
        : 'No other replica has an intact copy.';
      this.#result.postponed = { ...lost, action: 'reported', reason: `${gap.reason} ${hint}` };
      return;
    }
    const last = events.at(-1);
    const whole = last?.action === 'lost' && last.toOffset === part.from ? joined(events.pop(), lost) : lost;
    events.push({
      ...whole,
      savedTo: savedPath(this.#task.directory, 'lost', whole.fromOffset, whole.toOffset),
    });
  }

  /** One event covers all repaired gaps of a segment, because there can be thousands. */
  #reportRepaired(gap: Gap, part: Pick<Span, 'from' | 'to'>): void {
    const { events } = this.#result;
    const earlier = events.at(0)?.action === 'repaired' ? events.shift() : undefined;
    events.unshift(joined(earlier, this.#eventOf('repaired', gap, part)));
  }

  #eventOf(
    action: RecoveryEvent['action'],
    { position, end, reason }: Gap,
    { from, to }: Pick<Span, 'from' | 'to'>,
  ): RecoveryEvent {
    return {
      action,
      file: this.#path,
      position,
      bytes: end - position,
      fromOffset: from,
      toOffset: to,
      reason,
    };
  }

  #writeFiller({ from, to, epoch }: GapPart, aborts: readonly Uint8Array[]): void {
    for (const marker of aborts) this.#write(marker);
    if (from + aborts.length < to) this.#write(encodeEmptyBatch('filler', from + aborts.length, to, epoch));
    if (aborts.length > 0) this.#markStale(to);
  }

  /** Call it if the transactions that began below `end` may have changed. */
  #markStale(end: number): void {
    this.#result.staleTo = Math.max(
      this.#result.staleTo,
      settledOffset(this.#disk, this.#task.directory, end),
    );
  }

  #write(batch: Uint8Array): void {
    const output = this.#openOutput();
    output.write(output.size, [batch]);
    this.#result.nextOffset = nextOffset(batch, 0);
  }

  #openOutput(): DiskFile {
    if (this.#output === undefined) {
      this.#output = this.#disk.open(`${this.#path}${REPAIRED_SUFFIX}`, 'create');
      this.#output.truncate(0);
      this.#result.isRewritten = true;
      if (this.#hadHoles()) this.#result.staleTo = Number.POSITIVE_INFINITY;
    }
    return this.#output;
  }

  /** If so, records may now replace a corrupt hole that had aborted transactions. */
  #hadHoles(): boolean {
    const { baseOffset, endOffset = Number.POSITIVE_INFINITY } = this.#task.bounds;
    return savedFiles(this.#disk, 'lost', this.#task.directory).some(
      ({ from, to }) => from < endOffset && to > baseOffset,
    );
  }

  #openTransactions(): OpenTransactions {
    this.#transactions ??= new OpenTransactions(
      this.#disk,
      this.#own,
      this.#openOutput(),
      this.#result.baseOffset,
    );
    return this.#transactions;
  }
}

/** Returns a batch of the log's manager with a valid header, or undefined if this is a marker or a producer's batch. */
function withNewCrc(remains: Buffer): Buffer | undefined {
  const batch = Buffer.from(remains);
  writeAttributes(batch, 0, BatchAttribute.CONTROL);
  writeProducer(batch, 0, -1, -1, -1);
  writeRecordCount(batch, 0, readLastOffsetDelta(batch, 0) + 1);
  const looksManaged =
    readAttributes(remains, 0) === BatchAttribute.CONTROL && readProducerId(remains, 0) < 0;
  if (checkBatch(batch, 0, batch.length) !== 0 || !(looksManaged || matchesCrc(batch, 0))) return undefined;
  writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
  return batch;
}

function joined(first: RecoveryEvent | undefined, last: RecoveryEvent): RecoveryEvent {
  if (first === undefined) return last;
  return {
    ...first,
    toOffset: last.toOffset,
    bytes: Math.max(first.bytes, last.position + last.bytes - first.position),
  };
}
