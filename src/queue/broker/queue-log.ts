import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../engine/common/limits.ts';
import { sinceEpochMs, wallTime } from '../../engine/common/wall-time.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { isHole } from '../../engine/log/batch/empty-batch.ts';
import {
  batchBytes,
  copyBytes,
  nextOffset,
  readBaseOffset,
  readBaseSequence,
} from '../../engine/log/batch/record-batch.ts';
import {
  type EventType,
  IndexedJob,
  type Journal,
  type Location,
  type StepEntryIndex,
  type StoredRecord,
} from '../core/job.ts';
import { JobIndex } from '../core/job-index.ts';
import { DEFAULT_JOB_OPTIONS, parseJobOptions } from '../core/job-options.ts';
import { LargeMap } from '../core/large-map.ts';
import { isNameOfStart } from '../core/scheduler.ts';
import { STRIDE, type Task } from '../core/task.ts';
import { EntryReader, EntryWriter, hasEntries, NO_CONTENT } from '../protocol/entries.ts';
import { LogUsage } from './log-usage.ts';

/** Reading one job reads its whole batch, so batches are split at this size where atomicity allows it. */
const SPLIT_BYTES = 64 << 10;
/**
 * A stride is the work that a loop does between two yields. It ends after this many bytes were read. Each item also
 * adds a fixed amount to the count, so that a stride has at most STRIDE items.
 */
const STRIDE_BYTES = 64 << 10;
/** How much of the log is read at a time. */
export const READ_BYTES = 1 << 20;

export type QueueLogServices = Pick<
  BrokerServices,
  'clock' | 'steadyClock' | 'appendOwn' | 'flush' | 'deleteRecords'
>;

interface LocatedRecord extends StoredRecord, Location {}

/** The placeholder that `records` holds for `putBytes`. The content itself is only in the log. */
const IN_LOG: StoredRecord = { value: null, untilMs: Number.POSITIVE_INFINITY };

/**
 * Stores a queue's journal in the log of its partition. It tracks which entries are still needed. To free disk space,
 * it copies those entries from the start of the log to the end, and then deletes the start ("cleaning").
 *
 * Any method may throw a disk error or a CorruptSegmentError, after which the queue must be loaded again. A batch with
 * an invalid CRC throws, because it may still be repaired from another replica. If no replica has a copy, the repair
 * gives the batch a valid CRC. Only then do its corrupt entries count as lost.
 */
export class QueueLog implements Journal {
  /** The replay fills this index, and then QueueStateMachine owns it. */
  readonly jobs = new JobIndex();
  readonly records = new LargeMap<LocatedRecord>();
  /** The queue has written or scanned every batch before this offset. Later batches still need `scan`. */
  scannedTo: number;
  readonly originMs: number;
  /**
   * The memory that the index uses, in units of one job. It is the sum of `IndexedJob.size`, plus one for each job
   * start that is recorded for a rate limit.
   */
  size = 0;
  readonly #broker: QueueLogServices;
  readonly #replica: Replica;
  readonly #epoch: number;
  readonly #writer = new EntryWriter();
  /** The last batch that was read, because the next job is usually in it too. */
  #cached: EntryReader | undefined;
  #cache = NO_CONTENT;
  #strideBytes = 0;
  /**
   * A loss is a corrupt entry or a hole (a range of lost offsets). The affected jobs are unknown, so the queue adds a
   * failed placeholder job to make each loss visible. This set holds the ids of the placeholders.
   */
  readonly #knownLosses = new Set<string>();
  readonly #unreportedLosses: string[] = [];
  /** Counts the live bytes by region. The log before the first region is no longer needed. */
  readonly #usage: LogUsage;
  /**
   * The steps and events of removed jobs that `#usage` still counts as needed. A job may have tens of thousands, so
   * `countReleased` subtracts them later, in a task that can pause.
   */
  readonly #released: StepEntryIndex[] = [];
  /** The offset up to which to clean because the log has too much garbage. Reset to 0 once enough has been freed. */
  #reclaimTo = 0;
  /** The offset up to which to clean because the oldest `segment.bytes` of the log are nearly all garbage. */
  #sparseTo = 0;
  /** The time of the oldest removal whose data may still be on disk, and for which no purge has started. */
  #removedAtMs = Number.POSITIVE_INFINITY;
  /** The offset up to which to clean because removed data has been on disk for `max.compaction.lag.ms`. */
  #purgeTo = 0;
  /**
   * The current pass of the purge, which erases removed jobs from the disk. Only whole segments are deleted, and the
   * first pass may end in the middle of a segment. The second pass deletes that segment.
   */
  #purge: 'none' | 'first' | 'second' = 'none';
  #isDeleting = false;

  constructor(broker: QueueLogServices, replica: Replica) {
    this.#broker = broker;
    this.#replica = replica;
    this.#epoch = replica.info.epoch;
    this.originMs = broker.steadyClock.nowMs();
    this.scannedTo = replica.log.logStart;
    this.#usage = new LogUsage(replica.log.logStart);
    // Plan a purge, because the first segment file may still contain removed jobs before the log's start offset.
    if (replica.log.logStart > 0) this.#removedAtMs = 0;
  }

  /** False once another broker may lead the partition, or its disk has failed. */
  get isCurrent(): boolean {
    return this.#replica.leadsIn(this.#epoch);
  }

  nowMs(): number {
    return this.#broker.steadyClock.nowMs() - this.originMs;
  }

  wallMs(): number {
    return sinceEpochMs(this.#broker.clock.wallClock());
  }

  // The journal

  add(job: IndexedJob, body: Uint8Array, crc?: number): void {
    const writer = this.#open();
    writer.job(job, undefined, undefined, body, crc);
    this.#locate(job, writer.offset, writer.position, writer.size - writer.position);
  }

  update(
    job: IndexedJob,
    event?: EventType,
    part = '',
    content: Uint8Array | string = NO_CONTENT,
    crc?: number,
  ) {
    const writer = this.#open();
    const bytes = typeof content === 'string' ? Buffer.from(content) : content;
    writer.job(job, event, part, bytes, crc);
    const size = bytes.length === 0 ? 0 : writer.size - writer.position;
    if (part === '') return;
    const growth = this.#setPart(job, part, writer.offset, writer.position, size);
    this.jobs.countSize(job, growth);
  }

  putPart(job: IndexedJob, name: string, content: Uint8Array | string): void {
    this.update(job, undefined, name, content);
  }

  deletePart(job: IndexedJob, name: string): void {
    this.putPart(job, name, NO_CONTENT);
  }

  remove(job: IndexedJob, event?: EventType): void {
    this.#open().remove(job.id, event);
    this.#release(job);
    if (this.#removedAtMs === Number.POSITIVE_INFINITY) this.#removedAtMs = this.nowMs();
  }

  put(name: string, value: unknown, untilMs = Number.POSITIVE_INFINITY): void {
    const writer = this.#open();
    writer.put(name, value === undefined ? NO_CONTENT : Buffer.from(JSON.stringify(value)), untilMs);
    const { offset, position, size } = writer;
    this.#setRecord(name, { value, untilMs, offset, position, bytes: size - position });
    if (value === undefined) this.#removedAtMs = Math.min(this.#removedAtMs, this.nowMs());
  }

  putBytes(name: string, content: Uint8Array, crc?: number): void {
    const writer = this.#open();
    writer.putBytes(name, content, crc);
    const { offset, position, size } = writer;
    this.#setRecord(name, { ...IN_LOG, offset, position, bytes: size - position });
  }

  get(name: string): LocatedRecord | undefined {
    return this.records.get(name);
  }

  expire(name: string): void {
    this.#setRecord(name, undefined);
  }

  read(location: Location): Buffer | undefined {
    // An entry has its own checksums, so its whole batch is checked only if those fail.
    const content =
      contentAt(this.#readerOf(location.offset), location.position) ?? this.#readChecked(location);
    this.#strideBytes += content?.length ?? 0;
    return content;
  }

  /**
   * Call this after each item of a loop. Returns true if the task has to yield. Bytes count as well as items, because
   * even a small item may read a large batch. The count carries over between loops, because a task may consist of many
   * short loops.
   */
  endsStride(): boolean {
    this.#strideBytes += STRIDE_BYTES / STRIDE;
    if (this.#strideBytes < STRIDE_BYTES && !this.#isBatchFull) return false;
    this.#strideBytes = 0;
    return true;
  }

  get #isBatchFull(): boolean {
    return !this.#writer.isEmpty && this.#writer.size >= SPLIT_BYTES;
  }

  /**
   * Appends the buffered entries if they have reached SPLIT_BYTES. Entries that are written with no `split` or `append`
   * between them share a batch, and so are stored atomically.
   */
  split(): void {
    if (this.#isBatchFull) this.append();
  }

  /**
   * Appends the buffered entries as one batch. Call this before anything else can append to the partition, because the
   * entries were written for a specific offset.
   */
  append(): void {
    const { offset, isEmpty } = this.#writer;
    if (isEmpty) return;
    const batch = this.#writer.close(this.#replica.log.stampSeed);
    // Force the append (the last argument), because the state in memory already contains these changes.
    if (this.isCurrent) this.#broker.appendOwn(this.#replica, batch, () => undefined, true);
    if (this.#replica.log.leo !== offset + 1)
      throw new Error('The log has not accepted a batch of the queue.');
    this.#usage.addBatch(offset, batch.length);
    this.#usage.endRegion(offset + 1, this.#regionBytes);
    if (this.scannedTo === offset) this.scannedTo++;
  }

  #open(): EntryWriter {
    if (this.#writer.isEmpty)
      this.#writer.open(this.#replica.log.leo, this.nowMs(), this.wallMs(), this.originMs);
    return this.#writer;
  }

  // Reading

  /**
   * Reads one or more batches starting at `offset`, verifies their checksums, and returns copies. The copies are placed
   * in `buffer` if they fit.
   */
  batches(offset: number, end: number, maxBytes: number, buffer: Buffer = NO_CONTENT): Buffer[] {
    const { log } = this.#replica;
    if (end > log.written) this.#broker.flush();
    // An empty batch (a hole or a filler) can span offsets beyond `end`. The first read then finds nothing.
    const extent = log.read(offset, maxBytes, end, true) ?? log.read(offset, 1, log.written, true);
    if (extent === undefined) throw new Error(`The log of the queue has no batch at offset ${offset}.`);
    // Copy the bytes, because the next read from any log may overwrite them.
    const size = extent.to - extent.from;
    const bytes = size <= buffer.length ? buffer.subarray(0, size) : Buffer.allocUnsafe(size);
    copyBytes(bytes, 0, extent.bytes.subarray(extent.from, extent.to));
    const batches: Buffer[] = [];
    for (let at = 0; at < bytes.length; at += batchBytes(bytes, at))
      batches.push(bytes.subarray(at, at + batchBytes(bytes, at)));
    for (const batch of batches) if (isHole(batch, 0)) this.#noteLoss(readBaseOffset(batch, 0), 0);
    return batches;
  }

  get hasUnscanned(): boolean {
    return this.scannedTo < this.#replica.log.leo;
  }

  /**
   * Scans about READ_BYTES of the log, starting at `scannedTo`. Batches that the queue did not write are passed to
   * `onProduced`, and are valid only during that call. With `isReplay`, the queue's own entries are applied to the
   * index.
   */
  *scan(isReplay: boolean, onProduced: (batch: Buffer) => void, buffer?: Buffer): Task {
    const { leo, logStart } = this.#replica.log;
    // A deletion that an earlier instance of this queue requested may finish during the replay. Continuing at the new
    // log start could skip 'remove' entries, and so bring removed jobs back.
    if (this.scannedTo < logStart) throw new Error('The start of the log was deleted during its replay.');
    for (const batch of this.batches(this.scannedTo, leo, READ_BYTES, buffer)) {
      const isOwn = hasEntries(batch, 0);
      const offset = readBaseOffset(batch, 0);
      if (isReplay) this.#usage.endRegion(offset, this.#regionBytes);
      if (isReplay || !isOwn) this.#usage.addBatch(offset, batch.length);
      if (!isOwn) onProduced(batch);
      if (isReplay) this.#replayBatch(batch);
      this.scannedTo = nextOffset(batch, 0);
      yield;
    }
  }

  #readerOf(offset: number): EntryReader | undefined {
    const writer = this.#writer;
    if (offset === writer.offset) return new EntryReader(writer.bytes, 0, offset, writer.size);
    if (offset === this.#cached?.offset) return this.#cached;
    const { log } = this.#replica;
    if (offset >= log.written) this.#broker.flush();
    const extent = offset < log.logStart ? undefined : log.read(offset, 1, log.written);
    // Check that the batch belongs to this log. Entries in a file from another queue would pass their own checksums.
    if (extent === undefined || readBaseSequence(extent.bytes, extent.from) !== log.stampSeed)
      return undefined;
    const size = extent.to - extent.from;
    this.#strideBytes += size;
    if (this.#cache.length < size) this.#cache = Buffer.allocUnsafeSlow(Math.max(size, 4 * SPLIT_BYTES));
    copyBytes(this.#cache, 0, extent.bytes.subarray(extent.from, extent.to));
    this.#cached = new EntryReader(this.#cache, 0);
    return this.#cached;
  }

  #readChecked({ offset, position }: Location): Buffer | undefined {
    if (offset < this.#replica.log.logStart) return undefined;
    // The batch may have been repaired since it was cached.
    this.#cached = undefined;
    const [batch] = this.batches(offset, offset + 1, 1, this.#cache);
    return contentAt(new EntryReader(batch, 0), position);
  }

  // Losses

  get hasLosses(): boolean {
    return this.#unreportedLosses.length > 0;
  }

  /** Returns an id for each newly found loss of data. The caller must report each loss as a failed job with that id. */
  takeLosses(): string[] {
    return this.#unreportedLosses.splice(0);
  }

  #noteLoss(offset: number, position: number): void {
    const id = `corrupt-${offset}-${position}`;
    if (!this.#knownLosses.has(id)) this.#unreportedLosses.push(id);
    this.#knownLosses.add(id);
  }

  // Replay

  #replayBatch(batch: Uint8Array): void {
    if (hasEntries(batch, 0))
      for (const reader = new EntryReader(batch, 0); reader.next(); ) this.#replay(reader);
    // Add a placeholder job for each loss. It has no body, so it will fail. If an earlier leader already reported the
    // loss, later entries replace or remove the placeholder.
    if (this.hasLosses) for (const id of this.takeLosses()) this.#jobOf(id, 0);
  }

  #replay(reader: EntryReader): void {
    const { kind, offset, position, bytes, contentBytes } = reader;
    if (kind === 'corrupt') {
      this.#noteLoss(offset, position);
      return;
    }
    const name = reader.name();
    if (kind === 'put') {
      const content = reader.content();
      const value = content?.length ? JSON.parse(content.toString()) : undefined;
      const untilMs = this.#timeOf(reader) + reader.lifetimeMs();
      // Skip the expired job starts of rate limits. Their expiry is not logged, so the replay could otherwise load far
      // more of them than were ever in memory at one time.
      if (isNameOfStart(name) && untilMs <= this.nowMs()) this.expire(name);
      else if (content !== undefined) this.#setRecord(name, { value, untilMs, offset, position, bytes });
    } else if (kind === 'bytes') this.#setRecord(name, { ...IN_LOG, offset, position, bytes });
    else if (kind === 'remove') {
      const job = this.jobs.get(name);
      if (job !== undefined) {
        this.#release(job);
        this.jobs.delete(job);
      }
    } else this.#replayJob(name, reader, reader.writtenAt - this.originMs);
    if (kind === 'remove' || (kind === 'put' && contentBytes === 0))
      this.#removedAtMs = Math.min(this.#removedAtMs, this.#timeOf(reader));
  }

  #replayJob(id: string, reader: EntryReader, writtenMs: number): void {
    const { offset, position, bytes } = reader;
    const fields = reader.job();
    const { state, sequence, timeMs, failures, stalls, sinceStartMs, worker, lease, key, options, part } =
      fields;
    const job = this.#jobOf(id, fields.firstSequence);
    job.state = state;
    job.sequence = sequence;
    job.timeMs = writtenMs + timeMs;
    if (options !== undefined) {
      job.key = key;
      job.options = parseJobOptions(options);
      this.#locate(job, offset, position, bytes);
    } else if (part) this.#setPart(job, part, offset, position, reader.contentBytes === 0 ? 0 : bytes);
    if (fields.entries !== undefined) job.ensureHistory().expectEntries(fields.entries);
    if (sinceStartMs === undefined && job.history === undefined) return;
    const history = job.ensureHistory();
    history.failures = failures;
    history.stalls = stalls;
    history.startedMs = sinceStartMs === undefined ? undefined : writtenMs - sinceStartMs;
    history.firstDueMs = fields.waitedMs === undefined ? undefined : job.timeMs - fields.waitedMs;
    history.lease = worker === undefined ? undefined : { worker, number: lease, key: job.key, job };
  }

  #jobOf(id: string, firstSequence: number): IndexedJob {
    const known = this.jobs.get(id);
    if (known?.firstSequence === firstSequence) return known;
    // A different `firstSequence` means that the id was reused, and that the old job's 'remove' entry was lost.
    if (known !== undefined) this.jobs.delete(known);
    const job = known ?? new IndexedJob(id, undefined, DEFAULT_JOB_OPTIONS);
    job.firstSequence = firstSequence;
    this.jobs.add(job);
    return job;
  }

  /** Returns when an entry was written, on the monotonic clock. That is never in the future. */
  #timeOf({ writtenAt }: EntryReader): number {
    return this.#broker.steadyClock.fromWall(wallTime(writtenAt)) - this.originMs;
  }

  // Which entries are needed

  #locate(job: IndexedJob, offset: number, position: number, bytes: number): void {
    this.#free(job);
    if (job.bytes === 0) this.size += job.baseSize;
    this.#usage.addEntry(offset, bytes);
    job.offset = offset;
    job.position = position;
    job.bytes = bytes;
  }

  /** Stores where a part is, or deletes the part if `bytes` is 0. Returns by how much the job's size has grown. */
  #setPart(job: IndexedJob, name: string, offset: number, position: number, bytes: number): number {
    const before = job.part(name);
    if (before === undefined && bytes === 0) return 0;
    const sizeBefore = job.partsSize;
    job.ensureHistory().setPart(name, bytes === 0 ? undefined : { name, offset, position, bytes });
    const growth = job.partsSize - sizeBefore;
    this.size += growth;
    this.#free(before);
    this.#usage.addEntry(offset, bytes);
    return growth;
  }

  #release(job: IndexedJob): void {
    this.#free(job);
    if (job.bytes > 0) this.size -= job.baseSize;
    if (job.history === undefined) return;
    this.size -= job.partsSize;
    for (const part of job.history.parts) this.#free(part);
    if (job.history.entries !== undefined) this.#released.push(job.history.entries);
  }

  #free(location: Location | undefined): void {
    if (location !== undefined) this.#usage.addEntry(location.offset, -location.bytes);
  }

  #setRecord(name: string, record: LocatedRecord | undefined): void {
    const before = this.records.get(name);
    this.#free(before);
    if (isNameOfStart(name)) this.size += Number(record?.value !== undefined) - Number(before !== undefined);
    if (record?.value === undefined) this.records.delete(name);
    else {
      this.records.set(name, record);
      this.#usage.addEntry(record.offset, record.bytes);
    }
  }

  get hasReleased(): boolean {
    return this.#released.length > 0;
  }

  /** Counts the steps and events of removed jobs as garbage. */
  *countReleased(): Task {
    for (const entries of this.#released.splice(0))
      for (const part of entries.values()) {
        this.#free(part);
        yield;
      }
  }

  // Cleaning

  /** When `clean` next has work to do. Further writes to the log can make this earlier. */
  get cleanDueMs(): number {
    const { config } = this.#replica;
    const cleanTo = Math.max(this.#reclaimTo, this.#sparseTo, this.#usage.sparseEnd(config['segment.bytes']));
    const isDue = this.#purge !== 'none' || this.#usage.first.from < cleanTo || this.#hasGarbage(2);
    return isDue ? Number.NEGATIVE_INFINITY : this.#removedAtMs + config['max.compaction.lag.ms'];
  }

  /**
   * Frees the start of the log. First drops the leading regions that have no needed entries. Then copies the needed
   * entries of at most one more region to the end of the log, and drops that region too. Offsets from `keepFrom` on are
   * always kept. Returns whether any region was dropped.
   */
  *clean(keepFrom: number): Task<boolean> {
    const { config, log, hwm } = this.#replica;
    const usage = this.#usage;
    const { from } = usage.first;
    if (this.#purge === 'none' && this.#removedAtMs + config['max.compaction.lag.ms'] <= this.nowMs()) {
      this.#removedAtMs = Number.POSITIVE_INFINITY;
      this.#purge = 'first';
      this.#purgeTo = this.#endRegionAtLogEnd();
    } else if (this.#purge !== 'none' && !this.#isDeleting && log.logStart >= this.#purgeTo) {
      this.#purge = this.#purge === 'first' ? 'second' : 'none';
      if (this.#purge === 'second') this.#purgeTo = this.#endRegionAtLogEnd();
    }
    if (from >= this.#reclaimTo && this.#hasGarbage(2)) this.#reclaimTo = this.#endRegionAtLogEnd();
    if (from >= this.#sparseTo) this.#sparseTo = usage.sparseEnd(config['segment.bytes']);
    const requiredTo = Math.max(this.#purgeTo, this.#sparseTo);
    const end = Math.min(Math.max(requiredTo, this.#reclaimTo), keepFrom, hwm, this.scannedTo);
    while (usage.firstEnd <= end && usage.first.liveBytes === 0) usage.dropFirst();
    if (!this.#hasGarbage(1)) this.#reclaimTo = 0;
    const { firstEnd } = usage;
    if (firstEnd <= Math.min(end, Math.max(requiredTo, this.#reclaimTo))) {
      for (let offset = Math.max(usage.first.from, log.logStart); offset < firstEnd; )
        for (const batch of this.batches(offset, firstEnd, 2 * READ_BYTES)) {
          if (hasEntries(batch, 0)) yield* this.#moveEntries(batch);
          offset = nextOffset(batch, 0);
        }
      this.append();
      // If corruption was found, keep the region until a failed job reports the loss. It is the only evidence so far.
      if (!this.hasLosses) usage.dropFirst();
    }
    this.#deleteCleaned();
    return usage.first.from > from;
  }

  #endRegionAtLogEnd(): number {
    const { leo } = this.#replica.log;
    this.#usage.endRegion(leo, 0);
    return leo;
  }

  get #regionBytes(): number {
    return Math.min(READ_BYTES, this.#replica.config['segment.bytes'] / 4);
  }

  /**
   * Whether the garbage in the log exceeds `ratio` times the sum of the live bytes and one segment. Cleaning starts at
   * a ratio of 2 and stops at 1, which keeps the cost of copying proportional to the amount written.
   */
  #hasGarbage(ratio: 1 | 2): boolean {
    const { bytes, liveBytes } = this.#usage;
    return bytes - liveBytes > ratio * (liveBytes + this.#replica.config['segment.bytes']);
  }

  *#moveEntries(batch: Uint8Array): Task {
    const offset = readBaseOffset(batch, 0);
    for (const reader = new EntryReader(batch, 0); reader.next(); yield) {
      const { kind, position, contentBytes } = reader;
      if (kind === 'corrupt') this.#noteLoss(offset, position);
      if (contentBytes === 0) continue;
      const name = reader.name();
      const isHere = (location: Location | undefined) =>
        location?.offset === offset && location.position === position;
      if (kind === 'put' || kind === 'bytes') {
        const record = this.records.get(name);
        if (record === undefined || !isHere(record)) continue;
        if (kind === 'bytes') this.putBytes(name, reader.rawContent, reader.contentCrc);
        else if (record.untilMs > this.nowMs()) this.put(name, record.value, record.untilMs);
        else this.expire(name);
        continue;
      }
      const job = this.jobs.get(name);
      const part = kind === 'update' ? job?.part(reader.job().part as string) : undefined;
      if (job === undefined || !isHere(part ?? job)) continue;
      if (part === undefined) this.add(job, reader.rawContent, reader.contentCrc);
      else this.update(job, undefined, part.name, reader.rawContent, reader.contentCrc);
    }
  }

  /**
   * Deletes the cleaned start of the log, once the entries that were copied from there are committed. Each replica
   * syncs those copies before it deletes anything.
   */
  #deleteCleaned(): void {
    const replica = this.#replica;
    const offset = this.#usage.first.from;
    if (this.#isDeleting || offset <= replica.log.logStart) return;
    this.#isDeleting = true;
    replica.whenCommitted(async (error) => {
      // This runs in the middle of a commit, which must finish first.
      await null;
      if (error !== 'NONE' || !this.isCurrent) return;
      const deleted = await this.#broker.deleteRecords(replica.id, offset, DEFAULT_REQUEST_TIMEOUT_MS);
      this.#isDeleting = false;
      if (deleted.error === 'NONE') this.#deleteCleaned();
    });
  }
}

function contentAt(reader: EntryReader | undefined, position: number): Buffer | undefined {
  return reader?.seek(position) === true ? reader.content() : undefined;
}
