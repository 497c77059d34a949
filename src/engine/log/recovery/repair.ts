// Repairs a segment. A gap is a range of offsets without valid batches. Each missing offset gets the first step
// that applies:
//
//   1  copy    the batch that holds it from the files of any replica
//   2  cut     the log there, if a crash can explain the gap
//   3  fill    it with a hole, which is a batch without records, and report the loss
//
// The log keeps its offsets and epochs, so neither the ISR nor elections need to know. repairSegment() runs on any
// thread, and only writes `NAME.log.repaired`. runRepair() puts that into effect.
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

/** Copies stop extending a segment at this size, because its index holds positions of 31 bits. */
const MAX_REPAIRED_BYTES = 3 << 29;

export interface RepairTask extends SegmentHistory {
  readonly directory: string;
  readonly config: TopicConfig;
  readonly logStart: number;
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
  /**
   * If markers or records of transactions were added or removed, the producer snapshots and transaction indexes of later
   * segments are wrong below this offset. Otherwise it is 0.
   */
  readonly staleTo: number;
  readonly events: readonly RecoveryEvent[];
  /** Set if offsets are lost or cut, and a read has failed with EIO that may have hidden their batches. */
  readonly readError?: string | undefined;
  /** The segment files from which bytes are dropped that could not be read. */
  readonly unreadable: readonly string[];
  /** Set if the segment cannot be repaired now. The other fields are then meaningless. */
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
   * Where copies are searched for. This replica comes last: it may have a copy in a file of an unfinished swap, or in a
   * segment that was saved whole. The bytes that it has cut earlier are left out, because they are no part of its log.
   */
  readonly #replicas: readonly ReplicaFiles[];
  /**
   * Whether a lost write can leave older bytes instead of zeros. Those come from a truncation
   * that a power loss has undone. Only a replica with peers ever truncates.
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

  /** Returns whether the segment has a gap. */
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

  /** Ends the log. `span` is what follows the last valid batch of its last segment. */
  *#repairTail(span: Span, before: Run | undefined): Generator<number, void> {
    const reader = this.#reader;
    // The span may hold holes, which are about to be replaced.
    const to = Math.max(span.to, this.#walk.runs.at(-1)?.to ?? 0);
    const { gap, isDestroyed, mayHaveBeenLonger } = tailOf(reader, this.#task, { ...span, to });
    yield* this.#repairGap(gap, before, undefined);
    if (this.#result.nextOffset < gap.to) return;
    // This replica may be the next leader, so it takes all that its peers have there.
    if (mayHaveBeenLonger) yield* this.#copyRest(gap, before);

    // The rest of the file is cut. Destroyed bytes that no copy has replaced may have held records that clients have
    // seen, so the cut covers as many offsets as fit into them, and a leader skips those.
    const logEnd = this.#result.nextOffset;
    const replacedTo = logEnd === gap.from ? gap.position : this.#openOutput().size;
    const unreplacedBytes = reader.size - replacedTo;
    const isReplacedWhole = logEnd !== gap.from && this.#walk.intact.every((run) => run.to <= logEnd);
    if (isDestroyed && unreplacedBytes >= BATCH_HEADER_BYTES)
      this.#cut(gap, logEnd + Math.ceil(unreplacedBytes / MIN_RECORD_BYTES));
    else if (!isReplacedWhole || reader.errorIn(replacedTo)) this.#cut(gap);
  }

  /** Walks the segment, and returns the batches that stay. A hole does not stay if a replica has its records after all. */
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
    // A hole in the tail ends where a power loss can explain the rest.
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
      // Missing segments look like one gap at the end of the segment before them. Only what fits goes into this one.
      const isPastFile = gap.end === this.#reader.size && output.size > this.#reader.size;
      const isFull = output.size >= config['segment.bytes'];
      if (mayResize && isPastFile && isFull && part.to < gap.to) return;
    }
  }

  #mayCutAt(gap: Gap, offset: number): boolean {
    return mayBeTorn(this.#reader, this.#task, gap, offset, this.#mayHoldOlderBytes);
  }

  /** Brings the output up to the start of the gap, and returns it. */
  *#copyValidBatchesBefore(gap: Gap): Generator<number, DiskFile> {
    const output = this.#openOutput();
    yield* this.#reader.copyTo(output, this.#copiedTo, gap.position);
    this.#copiedTo = gap.end;
    return output;
  }

  /** Extends the log with the batches that replicas have after its end, up to the first that none has. */
  *#copyRest(gap: Gap, before: Run | undefined): Generator<number, void> {
    const { baseOffset } = this.#task.bounds;
    const copies = this.#copiesTo(baseOffset + MAX_OFFSETS_PER_SEGMENT, before, undefined);
    for (const part of copies.copiesFrom(this.#result.nextOffset)) {
      // If the repaired gap has begun a new epoch, a batch of an earlier epoch comes from a diverged replica.
      if (part.copy === undefined || part.epoch < this.#writtenEpoch) return;
      const output = yield* this.#copyValidBatchesBefore(gap);
      if (output.size > MAX_REPAIRED_BYTES) return;
      this.#writeCopy(gap, part, part.copy);
      yield part.copy.batch.length;
    }
  }

  /**
   * Replicas compact at different times, so a copy may not match the transaction markers of this log. A filler then
   * takes its place, after the markers that abort the transactions which would otherwise stay open.
   */
  #writeCopy(gap: Gap, part: GapPart, { batch, replica }: NonNullable<GapPart['copy']>): void {
    const transactions = isCompacted(this.#task.config) ? this.#openTransactions() : undefined;
    const isEmpty = readRecordCount(batch, 0) === 0;
    const aborts = isEmpty && transactions ? transactions.abortsForCompacted(part, replica) : [];
    if (aborts.length > 0 || transactions?.isObsolete(batch, replica)) this.#writeFiller(part, aborts);
    else this.#write(batch);
    // This replica's compaction may have removed the records of an aborted transaction that the copy brings back.
    // Later snapshots and transaction indexes may then lack the transaction, so that its records would pass for committed.
    if (transactions !== undefined && producedBatch(batch, 0)?.transaction === 'records')
      this.#result.staleTo = Number.POSITIVE_INFINITY;
    this.#reportRepaired(gap, part);
  }

  /** Ends the log after what is repaired so far. `to` is the end of the offsets that the dropped bytes may have held. */
  #cut(gap: Gap, to = this.#result.nextOffset): void {
    const { position, reason } = gap;
    const reader = this.#reader;
    const rest = { position, end: reader.size, from: this.#result.nextOffset, to };
    const cut = cutOf(this.#path, rest, this.#walk, reason);
    const error = reader.errorIn(position);
    // Peers matter only if offsets are dropped. A voter does not wait for them, because a start may need its vote.
    this.#noteReadErrors(error, this.#task.mayHaveHoles && Math.max(gap.to, cut.toOffset) > rest.from);
    if (error !== undefined || cut.savedTo !== undefined || !reader.isUnused(position))
      this.#result.events.push(cut);
    this.#result.isCut = true;
  }

  /** Call this when bytes are dropped without a copy. `own` is the error with which they could not be read. */
  #noteReadErrors(own: DiskError | undefined, countsPeers: boolean): void {
    const peers = countsPeers ? this.#replicas.filter((replica) => replica !== this.#own) : [];
    this.#result.readError ??= (own ?? peers.find(({ readError }) => readError)?.readError)?.message;
    if (own === undefined) return;
    // The file is kept as it is, so even a cut needs a new one.
    this.#openOutput();
    this.#result.unreadable = [this.#path];
  }

  /** Replaces offsets of which no replica has a copy: batch by batch while their frames are known, and then at once. */
  #fill(gap: Gap, part: GapPart): void {
    let { from } = part;
    while (from < part.to && this.#result.postponed === undefined) {
      const frame = gap.frames.get(from);
      if (frame !== undefined && frame.to <= part.to) this.#fillFrame(gap, frame, part.epoch);
      else this.#writeLost(gap, { ...part, from }, undefined);
      from = this.#result.nextOffset;
    }
  }

  /** If only the header's known fields were corrupt, the batch is restored, and nothing is lost. */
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
    // With another epoch, these may be the remains of another batch.
    const isOwn = readLeaderEpoch(batch, 0) === epoch;
    writeBatchPrefix(batch, 0, from, batch.length, epoch);
    writeLastOffsetDelta(batch, 0, to - from - 1);
    this.#writeLost({ ...gap, ...frame }, { from, to, epoch }, isOwn ? batch : undefined);
  }

  /** Reports offsets as lost, and writes what stands for them. `remains` is their corrupt batch, if it was found. */
  #writeLost(gap: Gap, part: GapPart, remains: Buffer | undefined): void {
    const logStart = this.#deletedTo();
    const isDeleted = part.to <= logStart;
    const wasHole = this.#walk.runs.some((run) => run.isHole && run.from <= part.from && part.to <= run.to);
    if (isDeleted) this.#reportRepaired(gap, part);
    else if (!wasHole) this.#reportLost(gap, { ...part, from: Math.max(part.from, logStart) });

    // If each entry has a checksum of its own, the log's reader can still use the intact ones.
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
    // A transaction may also have lost all its records, and then must not stay open.
    if (mayLackMarker || readProducerId(remains, 0) >= 0) this.#markStale(part.to);
  }

  /** Returns the offset below which records are no loss: this replica, or else all of its peers, have deleted them. */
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

  /** Whether an earlier repair has lost records here. Its hole has aborted transactions, and records may now replace it. */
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
 * and have their log's stamp seed as their sequence number. Returns undefined if this may be another kind: a
 * transaction marker, a producer's batch, or one of another log.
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
