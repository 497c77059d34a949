// Repairs a segment. A gap is a range of offsets without valid batches. For each missing offset, the repair takes the
// first of these actions that is possible:
//
//   1  copy    the batch that holds it from the files of any replica
//   2  cut     the log there, if a crash can explain the gap
//   3  fill    it with a hole, which is a batch without records, and report the loss
//
// A batch needs no hole if rebuilding its header makes it match its CRC. Copies and holes preserve the log's offsets
// and epochs, so they affect neither the ISR nor leader elections. repairSegment() can run on any thread, and writes
// only `NAME.log.repaired`. runRepair() then replaces the segment with that file.
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import { isCompacted, isManaged, type TopicConfig } from '../../common/config.ts';
import { encodeEmptyBatch, isHole } from '../batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  CRC_FROM,
  checkBatch,
  MIN_RECORD_BYTES,
  nextOffset,
  readAttributes,
  readBaseSequence,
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
import { matchesStampedCrc, stamp } from '../batch/stamp.ts';
import { openIfExists } from '../files/checkpoint-files.ts';
import type { Disk, DiskError, DiskFile } from '../files/disk.ts';
import { LOG_SUFFIX, REPAIRED_SUFFIX, segmentPath, stampSeedOf } from '../files/file-names.ts';
import { restoreHeader, type Span } from '../segments/framing.ts';
import { producedBatch } from '../segments/producer-log.ts';
import { MAX_OFFSETS_PER_SEGMENT } from '../segments/segment-index.ts';
import { SegmentReader } from '../segments/segment-reader.ts';
import { type Run, spansAround, type Walk, walkSegment } from '../segments/segment-walk.ts';
import { Copies, type GapPart } from './copies.ts';
import { type Gap, gapOf, mayBeTorn, type SegmentHistory, tailOf } from './gap.ts';
import { mayEndTransactions, OpenTransactions, settledOffset } from './open-transactions.ts';
import { addLost, addRepaired, cutOf, eventOf, type RecoveryEvent } from './recovery-events.ts';
import { ReplicaFiles } from './replica-files.ts';
import { savedFiles } from './saved-files.ts';

/** A repair stops appending copied batches to the last segment at this size, because index positions have 31 bits. */
const MAX_REPAIRED_BYTES = 3 << 29;

export interface RepairTask extends SegmentHistory {
  readonly directory: string;
  readonly config: TopicConfig;
  readonly logStart: number;
  /** Whether lost offsets may be replaced with holes. False for the metadata log, which cannot skip an entry. */
  readonly mayHaveHoles: boolean;
  /**
   * Whether the repair may change the segment's base offset and end offset. This is allowed while a log is being
   * opened, because the boundaries of missing segment files are unknown then.
   */
  readonly mayResize: boolean;
}

export interface Repair {
  /** The bounds of the repaired segment. */
  readonly baseOffset: number;
  readonly nextOffset: number;
  /** Whether `NAME.log.repaired` replaces the segment. */
  readonly isRewritten: boolean;
  /** Whether the repair truncates the log at `nextOffset`, which also drops all later segments. */
  readonly isCut: boolean;
  /**
   * The offset below which the producer snapshots and transaction indexes of later segments are outdated, because the
   * repair added or removed transactional batches. It is 0 if nothing is outdated.
   */
  readonly staleTo: number;
  readonly events: readonly RecoveryEvent[];
  /**
   * The message of an EIO error. It is set if the repair drops offsets whose batches may be in the unreadable bytes.
   */
  readonly readError?: string | undefined;
  /** The paths of the segment files from which the repair drops unreadable bytes. */
  readonly unreadable: readonly string[];
  /** Set if the segment cannot be repaired now. The other fields are then meaningless. */
  readonly postponed?: RecoveryEvent | undefined;
}

/**
 * Repairs a segment into `NAME.log.repaired`. Each step yields the number of bytes that it has processed. `peers` are
 * only read.
 */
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
    return yield* repair.scrub();
  } finally {
    repair.close();
  }
}

class SegmentRepair {
  readonly #disk: Disk;
  readonly #task: RepairTask;
  readonly #path: string;
  readonly #file: DiskFile | undefined;
  readonly #reader: SegmentReader;
  readonly #own: ReplicaFiles;
  /**
   * The replicas that are searched for copies. This replica is included, as the last, because it may have a copy in a
   * `.swap` file or in a whole segment in `corrupt/`. Its own `.cut` files are not searched, because their batches no
   * longer belong to its log.
   */
  readonly #replicas: readonly ReplicaFiles[];
  /**
   * Whether a write that a power failure lost can leave older bytes instead of zeros. That happens if the power failure
   * also undid an earlier truncation. Only a replica that has peers truncates its log while it runs.
   */
  readonly #mayHoldOlderBytes: boolean;
  readonly #result: { -readonly [key in keyof Repair]: Repair[key] } & { events: RecoveryEvent[] };
  #walk: Walk = { runs: [], intact: [] };
  /** The file `NAME.log.repaired`. It is created only when there is something to change. */
  #output: DiskFile | undefined;
  /** The output has all valid batches before this position of the segment. */
  #copiedTo = 0;
  /** The leader epoch of the last batch that was written into a gap. */
  #writtenEpoch = -1;
  #transactions: OpenTransactions | undefined;

  constructor(disk: Disk, peers: readonly Disk[], task: RepairTask, bytes?: number) {
    const { baseOffset } = task.bounds;
    this.#disk = disk;
    this.#task = task;
    this.#path = segmentPath(task.directory, baseOffset, LOG_SUFFIX);
    this.#file = openIfExists(disk, this.#path);
    this.#reader = new SegmentReader(this.#file, { end: bytes, seed: stampSeedOf(task.directory) });
    this.#own = new ReplicaFiles(disk, task.directory, 'without cuts');
    this.#replicas = [...peers.map((peer) => new ReplicaFiles(peer, task.directory)), this.#own];
    this.#mayHoldOlderBytes = peers.length > 0;
    const unchanged = { isRewritten: false, isCut: false, staleTo: 0 };
    this.#result = { baseOffset, nextOffset: baseOffset, ...unchanged, events: [], unreadable: [] };
  }

  close(): void {
    for (const each of [this.#file, this.#output, ...this.#replicas]) each?.close();
  }

  *scrub(): Generator<number, boolean> {
    const runs = yield* this.#findValidRuns();
    return spansAround(runs, this.#task.bounds, 0).some(({ from, to }) => from < to);
  }

  *run(): Generator<number, Repair> {
    const { bounds } = this.#task;
    const runs = yield* this.#findValidRuns();
    let validBytes = 0;
    for (const [index, span] of spansAround(runs, bounds, this.#reader.size).entries()) {
      const [before, after] = [runs[index - 1], runs[index]];
      validBytes = span.position;
      this.#result.nextOffset = span.from;
      if (after === undefined && bounds.endOffset === undefined) {
        yield* this.#repairTail(span, before);
        break;
      }
      yield* this.#repairGap(gapOf(this.#reader, span), before, after);
      if (this.#result.nextOffset < span.to) break;
    }
    if (this.#output !== undefined) yield* this.#reader.copyTo(this.#output, this.#copiedTo, validBytes);
    return this.#result;
  }

  /** Repairs the end of the log. `span` is what follows the last valid batch of the last segment. */
  *#repairTail(span: Span, before: Run | undefined): Generator<number, void> {
    const reader = this.#reader;
    // Extend the span over any holes at the end of the file that #findValidRuns() left out in order to replace them.
    const to = Math.max(span.to, this.#walk.runs.at(-1)?.to ?? 0);
    const { gap, isDestroyed, mayHaveBeenLonger } = tailOf(reader, this.#task, { ...span, to });
    yield* this.#repairGap(gap, before, undefined);
    if (this.#result.nextOffset < gap.to) return;
    // If corruption may have shortened the log, copy all later batches from the peers. This replica may become the
    // leader.
    if (mayHaveBeenLonger) yield* this.#copyRest(gap, before);

    // Cut the rest of the file. If some destroyed bytes were not replaced by copies, they may have held records that
    // clients have seen. The cut then reports as many offsets as could fit into those bytes, so that a leader skips
    // these offsets instead of reusing them.
    const logEnd = this.#result.nextOffset;
    const replacedTo = logEnd === gap.from ? gap.position : this.#openOutput().size;
    const unreplacedBytes = reader.size - replacedTo;
    const isReplacedWhole = logEnd !== gap.from && this.#walk.intact.every((run) => run.to <= logEnd);
    if (isDestroyed && unreplacedBytes >= BATCH_HEADER_BYTES)
      this.#cut(gap, logEnd + Math.ceil(unreplacedBytes / MIN_RECORD_BYTES));
    else if (!isReplacedWhole || reader.errorIn(replacedTo)) this.#cut(gap);
  }

  /**
   * Walks the segment, and returns the runs of batches to keep. A hole is left out if a replica turns out to have its
   * records, so that the hole is repaired like a gap.
   */
  *#findValidRuns(): Generator<number, Run[]> {
    this.#walk = yield* walkSegment(this.#reader, this.#task.bounds);
    const hasRecords = (hole: Run): boolean => {
      for (const { copy } of this.#copiesTo(hole.to, hole, hole).partsFrom(hole.from))
        if (copy !== undefined && readRecordCount(copy.batch, 0) > 0) return true;
      return false;
    };
    const kept = this.#walk.runs.filter((run) => !run.isHole || !hasRecords(run));
    if (kept.length < this.#walk.runs.length) this.#result.staleTo = Number.POSITIVE_INFINITY;
    return kept;
  }

  #copiesTo(to: number, before: Run | undefined, after: Run | undefined): Copies {
    return new Copies(this.#replicas, to, { ...this.#task, before, after });
  }

  /**
   * Copies, cuts or fills each part of a gap. `before` and `after` are the valid batches around it. Stops before the
   * gap's end if the log is cut, the repair is postponed, or the segment is full.
   */
  *#repairGap(gap: Gap, before: Run | undefined, after: Run | undefined): Generator<number, void> {
    if (gap.from === gap.to) return;
    const { mayResize, logStart, config, bounds } = this.#task;
    // If a power failure can explain the part of the gap from `knownEnd` on, a hole covers only the offsets below
    // `knownEnd`. The rest of the gap is cut.
    const { knownEnd = 0 } = bounds;
    const holeEnd =
      after === undefined && gap.from < knownEnd && this.#mayCutAt(gap, knownEnd) ? knownEnd : gap.to;
    // If the log's first file is missing, its first batch may have begun before the log start.
    const mayBeginEarlier = mayResize && this.#file === undefined && gap.from === logStart;
    for (const part of this.#copiesTo(gap.to, before, after).partsFrom(gap.from, mayBeginEarlier)) {
      if (part.copy === undefined && this.#mayCutAt(gap, part.from)) return this.#cut(gap);
      const output = yield* this.#copyValidBatchesBefore(gap);
      this.#result.baseOffset = Math.min(this.#result.baseOffset, part.from);
      const sizeBefore = output.size;
      if (part.copy === undefined) this.#fill(gap, { ...part, to: Math.min(part.to, holeEnd) });
      else this.#writeCopy(gap, part, part.copy);
      yield output.size - sizeBefore;
      if (this.#result.nextOffset < part.to) return this.#cut(gap);
      // Missing segment files look like one large gap at the end of the preceding segment. Stop when this segment is
      // full. The caller repairs the rest of the gap as a new segment.
      const isPastFile = gap.end === this.#reader.size && output.size > this.#reader.size;
      const isFull = output.size >= config['segment.bytes'];
      if (mayResize && isPastFile && isFull && part.to < gap.to) return;
    }
  }

  #mayCutAt(gap: Gap, offset: number): boolean {
    return mayBeTorn(this.#reader, this.#task, gap, offset, this.#mayHoldOlderBytes);
  }

  /** Copies the valid batches before the gap to the output file, and returns that file. */
  *#copyValidBatchesBefore(gap: Gap): Generator<number, DiskFile> {
    const output = this.#openOutput();
    yield* this.#reader.copyTo(output, this.#copiedTo, gap.position);
    this.#copiedTo = gap.end;
    return output;
  }

  /**
   * Appends the batches that replicas have beyond the end of this log. Stops at the first offset that no replica has.
   */
  *#copyRest(gap: Gap, before: Run | undefined): Generator<number, void> {
    const { baseOffset } = this.#task.bounds;
    const copies = this.#copiesTo(baseOffset + MAX_OFFSETS_PER_SEGMENT, before, undefined);
    for (const part of copies.copiesFrom(this.#result.nextOffset)) {
      // If a batch has a lower epoch than the last batch that the repair wrote, it comes from a replica that has
      // diverged.
      if (part.copy === undefined || part.epoch < this.#writtenEpoch) return;
      const output = yield* this.#copyValidBatchesBefore(gap);
      if (output.size > MAX_REPAIRED_BYTES) return;
      this.#writeCopy(gap, part, part.copy);
      yield part.copy.batch.length;
    }
  }

  /**
   * Writes a batch that was copied from a replica. Replicas compact at different times, which causes two exceptions.
   *
   * If the copy is an empty batch in place of markers that this log still needs, abort markers are written instead, and
   * a filler covers the remaining offsets. If the copy belongs to a transaction whose marker this log has already
   * dropped, only a filler is written.
   */
  #writeCopy(gap: Gap, part: GapPart, { batch, replica }: NonNullable<GapPart['copy']>): void {
    const transactions = isCompacted(this.#task.config) ? this.#openTransactions() : undefined;
    const isEmpty = readRecordCount(batch, 0) === 0;
    const aborts = isEmpty && transactions ? transactions.abortsForCompacted(part, replica) : [];
    if (aborts.length > 0 || transactions?.isObsolete(batch, replica)) this.#writeFiller(part, aborts);
    else this.#write(batch);
    // The copy may bring back aborted records that this replica's compaction had removed. Later snapshots and
    // transaction indexes may not list their transaction, so they must be rebuilt. Otherwise the records would appear
    // to be committed.
    if (transactions !== undefined && producedBatch(batch, 0)?.transaction === 'records')
      this.#result.staleTo = Number.POSITIVE_INFINITY;
    this.#reportRepaired(gap, part);
  }

  /**
   * Ends the log after what is repaired so far. `to` is the end of the offsets that the dropped bytes may have held.
   */
  #cut(gap: Gap, to = this.#result.nextOffset): void {
    const { position, reason } = gap;
    const reader = this.#reader;
    const rest = { position, end: reader.size, from: this.#result.nextOffset, to };
    const cut = cutOf(this.#path, rest, this.#walk, reason);
    const error = reader.errorIn(position);
    // A read error on a peer postpones the cut only if the cut drops offsets. The metadata log never waits for a peer,
    // because the cluster may need this voter in order to start.
    this.#noteReadErrors(error, this.#task.mayHaveHoles && Math.max(gap.to, cut.toOffset) > rest.from);
    if (error !== undefined || cut.savedTo !== undefined || !reader.isUnused(position))
      this.#result.events.push(cut);
    this.#result.isCut = true;
  }

  /**
   * Records read errors in the result. Call it when the repair drops bytes for which it found no copy. `own` is the
   * error from reading this segment, if any. With `countsPeers`, read errors on other replicas are recorded too.
   */
  #noteReadErrors(own: DiskError | undefined, countsPeers: boolean): void {
    const peers = countsPeers ? this.#replicas.filter((replica) => replica !== this.#own) : [];
    this.#result.readError ??= (own ?? peers.find(({ readError }) => readError)?.readError)?.message;
    if (own === undefined) return;
    // The unreadable file will be moved to `corrupt/`, so a new file is needed even if the repair only truncates.
    this.#openOutput();
    this.#result.unreadable = [this.#path];
  }

  /**
   * Fills offsets of which no replica has a copy. Handles one corrupt batch at a time as long as the boundaries of the
   * batches are known, and then all remaining offsets together.
   */
  #fill(gap: Gap, part: GapPart): void {
    let { from } = part;
    while (from < part.to && this.#result.postponed === undefined) {
      const frame = gap.frames.get(from);
      if (frame !== undefined && frame.to <= part.to) this.#fillFrame(gap, frame, part.epoch);
      else this.#writeLost(gap, { ...part, from }, undefined);
      from = this.#result.nextOffset;
    }
  }

  /**
   * Replaces one corrupt batch. If rebuilding its header makes the batch match its CRC, nothing is lost. Otherwise its
   * offsets are treated as lost.
   */
  #fillFrame(gap: Gap, frame: Span, epoch: number): void {
    const { position, end, from, to } = frame;
    const batch = Buffer.from(this.#reader.read(position, end - position));
    const header = restoreHeader(this.#reader, frame, epoch);
    if (header !== undefined && nextOffset(header, 0) === to && !isHole(header, 0)) {
      header.copy(batch);
      this.#write(batch);
      this.#reportRepaired(gap, frame);
      return;
    }
    // If the header has an unexpected epoch, these bytes may be left over from a different batch, so they are not used.
    const isOwn = readLeaderEpoch(batch, 0) === epoch;
    writeBatchPrefix(batch, 0, from, batch.length, epoch);
    writeLastOffsetDelta(batch, 0, to - from - 1);
    this.#writeLost({ ...gap, ...frame }, { from, to, epoch }, isOwn ? batch : undefined);
  }

  /**
   * Writes a batch, usually a hole, in place of offsets that cannot be restored. Reports them as lost, unless they were
   * deleted or were a hole already. `remains` is their corrupt batch, if it was found.
   */
  #writeLost(gap: Gap, part: GapPart, remains: Buffer | undefined): void {
    const logStart = this.#deletedTo();
    const isDeleted = part.to <= logStart;
    const wasHole = this.#walk.runs.some((run) => run.isHole && run.from <= part.from && part.to <= run.to);
    if (isDeleted) this.#reportRepaired(gap, part);
    else if (!wasHole) this.#reportLost(gap, { ...part, from: Math.max(part.from, logStart) });

    // In a managed log, each entry has its own checksum. So keep the corrupt batch and give it a new CRC, which lets
    // the log's reader use the entries that are still intact.
    const resealed =
      remains && isManaged(this.#task.config) ? withNewCrc(remains, this.#reader.seed) : undefined;
    if (resealed !== undefined) {
      this.#write(resealed);
      return;
    }

    // The lost batch may have held transaction markers, so a 'hole' aborts all open transactions. If its remains show
    // that it held none, a 'data hole' leaves them open.
    const mayLackMarker = remains === undefined || mayEndTransactions(remains);
    const hole = mayLackMarker ? 'hole' : 'data hole';
    const isHarmless = isDeleted && this.#openTransactions().open().size === 0;
    this.#write(
      encodeEmptyBatch(isHarmless ? 'filler' : hole, part.from, part.to, part.epoch, this.#reader.seed),
    );
    // Later snapshots are outdated if the hole aborts transactions. They may also be outdated if the lost batch had a
    // producer: it may have been the only batch of a transaction, which must not stay open.
    if (mayLackMarker || readProducerId(remains, 0) >= 0) this.#markStale(part.to);
  }

  /**
   * Returns the offset below which missing records do not count as lost, because they were deleted on purpose: either
   * by this replica, or by all of its peers.
   */
  #deletedTo(): number {
    const { logStart, mayHaveHoles } = this.#task;
    const starts = this.#replicas.flatMap((replica) => (replica === this.#own ? [] : replica.readStart()));
    return mayHaveHoles && starts.length > 0 ? Math.max(logStart, Math.min(...starts)) : logStart;
  }

  /** Reports a loss. If a copy may still turn up, or the log cannot have a hole, postpones the repair instead. */
  #reportLost(gap: Gap, part: GapPart): void {
    const failure = this.#replicas.find((replica) => replica.failure)?.failure;
    const lost = eventOf('lost', this.#path, gap, part);
    this.#noteReadErrors(this.#reader.errorIn(), failure === undefined && this.#task.mayHaveHoles);
    if (failure === undefined && this.#task.mayHaveHoles) {
      const reason = `${gap.reason} No replica has an intact copy. Check the disk.`;
      addLost(this.#result.events, { ...lost, reason }, this.#task.directory);
      return;
    }
    const hint = failure
      ? `A replica that may have a copy cannot be read: ${failure.message}. Make it readable. Give that broker an empty directory only if its disk is lost for good.`
      : 'No other replica has an intact copy.';
    this.#result.postponed = { ...lost, action: 'reported', reason: `${gap.reason} ${hint}` };
  }

  #reportRepaired(gap: Gap, part: Pick<Span, 'from' | 'to'>): void {
    addRepaired(this.#result.events, eventOf('repaired', this.#path, gap, part));
  }

  #writeFiller({ from, to, epoch }: GapPart, aborts: readonly Uint8Array[]): void {
    for (const marker of aborts) this.#write(marker);
    if (from + aborts.length < to)
      this.#write(encodeEmptyBatch('filler', from + aborts.length, to, epoch, this.#reader.seed));
    if (aborts.length > 0) this.#markStale(to);
  }

  /**
   * Marks later snapshots and transaction indexes as outdated. Call it if the repair may have changed a transaction
   * that began below `end`.
   */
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
    this.#writtenEpoch = readLeaderEpoch(batch, 0);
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

  /**
   * Whether an earlier repair reported lost records in this segment. If so, this repair may replace a hole with the
   * real batches, which changes the outcome of the transactions that the hole aborted.
   */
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

/**
 * Gives a corrupt batch of a managed log a valid header and CRC. Such batches are control batches without a producer,
 * and have their log's stamp seed as their sequence number. Returns undefined if `remains` may be something else: a
 * transaction marker, a producer's batch, or a batch of another log.
 */
function withNewCrc(remains: Buffer, seed: number): Buffer | undefined {
  const batch = Buffer.from(remains);
  writeAttributes(batch, 0, BatchAttribute.CONTROL);
  writeProducer(batch, 0, -1, -1, seed);
  writeRecordCount(batch, 0, readLastOffsetDelta(batch, 0) + 1);
  const looksManaged =
    readAttributes(remains, 0) === BatchAttribute.CONTROL && readBaseSequence(remains, 0) === seed;
  if (checkBatch(batch, 0, batch.length) !== 0) return undefined;
  // If the old CRC matches now, only the fields that were just written were corrupt.
  if (!looksManaged && !matchesStampedCrc(batch, 0, seed)) return undefined;
  writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
  return stamp(batch, 0, seed);
}
