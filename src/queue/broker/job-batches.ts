import { crc32c } from '../../../native-free/crc32c/index.ts';
import type { HandlerHost } from '../../engine/broker/api/handler-host.ts';
import { readVerified } from '../../engine/broker/storage/corrupt-segments.ts';
import {
  MAX_JOB_ATTEMPTS,
  MAX_JOB_DEDUPE_ID_BYTES,
  MAX_JOB_PRIORITY,
  MAX_READ_BYTES,
} from '../../engine/common/limits.ts';
import { type SteadyClock, type WallTime, wallTime } from '../../engine/common/wall-time.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { decompressAny } from '../../engine/log/batch/codecs.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  batchBytes,
  CorruptBatchError,
  CRC_FROM,
  copyOf,
  matchesCrc,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseTimestamp,
  readLeaderEpoch,
  readMaxTimestamp,
  readRecordCount,
  UnsupportedCompressionError,
  writeAttributes,
  writeBaseOffset,
  writeBatchHeader,
  writeCrc,
  writeLastOffsetDelta,
  writeLeaderEpoch,
} from '../../engine/log/batch/record-batch.ts';
import { VarintReader } from '../../engine/log/batch/varint.ts';
import { RecordWalker, sectionOf } from '../../engine/log/compaction/compaction-records.ts';
import type { JobQueue } from '../core/job-queue.ts';
import type { SentIds } from '../core/sent-ids.ts';

/**
 * Headers by which senders delay a job, give it a priority, limit its attempts, and mark repetitions. The
 * values are decimal numbers, except for the dedupe id.
 */
const DELAY_HEADER = 'tidemark-delay-ms';
const PRIORITY_HEADER = 'tidemark-priority';
const ATTEMPTS_HEADER = 'tidemark-max-attempts';
const ID_HEADER = 'tidemark-dedupe-id';
const ID_FOR_HEADER = 'tidemark-dedupe-ms';

/** A job's settings, from its headers. */
interface JobHeaders {
  delayMs: number;
  priority: number;
  /** 0 means that the workers' limit applies. */
  maxAttempts: number;
  /**
   * A job with the same id that is sent within `dedupeMs` counts as a repetition. An empty id never matches.
   */
  dedupeId: string;
  dedupeMs: number;
}

/** Adds the jobs of a batch. Jobs without headers take no extra memory. */
export function addJobs(
  queue: Pick<JobQueue, 'append'>,
  ids: Pick<SentIds, 'found'>,
  clock: SteadyClock,
  bytes: Uint8Array,
  at: number,
): void {
  let from = readBaseOffset(bytes, at);
  const next = nextOffset(bytes, at);
  const add = (offset: number, sent: WallTime, headers: JobHeaders): void => {
    const { delayMs, priority, maxAttempts, dedupeId, dedupeMs } = headers;
    const sentMs = clock.fromWall(sent);
    if (offset > from) queue.append(from, offset);
    queue.append(offset, offset + 1, priority, delayMs === 0 ? 0 : sentMs + delayMs, maxAttempts);
    from = offset + 1;
    if (dedupeId !== '') ids.found({ id: dedupeId, offset, sentMs, forMs: dedupeMs });
  };
  try {
    eachWithHeaders(bytes, at, add);
  } catch (error) {
    // Jobs in an unreadable batch fail when their worker decodes them.
    if (!isUnreadable(error)) throw error;
  }
  if (next > from) queue.append(from, next);
}

/** Visits the records that have headers of Tidemark. */
function eachWithHeaders(
  bytes: Uint8Array,
  at: number,
  visit: (offset: number, sent: WallTime, headers: JobHeaders) => void,
): void {
  const base = readBaseOffset(bytes, at);
  const walker = new RecordWalker(sectionOf(bytes, at, decompressAny), bytes, at);
  const { section } = walker;
  while (walker.next()) {
    if (section[walker.headersFrom] === 0) continue;
    const headers = readJobHeaders(section, walker.headersFrom, walker.end);
    if (headers.delayMs + headers.priority + headers.maxAttempts > 0 || headers.dedupeId !== '')
      visit(base + walker.offsetDelta, timestampOf(bytes, at, walker), headers);
  }
}

function timestampOf(
  bytes: Uint8Array,
  at: number,
  { timestampDelta }: Pick<RecordWalker, 'timestampDelta'>,
): WallTime {
  const isAppendTime = (readAttributes(bytes, at) & BatchAttribute.LOG_APPEND_TIME) !== 0;
  return wallTime(isAppendTime ? readMaxTimestamp(bytes, at) : readBaseTimestamp(bytes, at) + timestampDelta);
}

/** Ignores invalid values: any Kafka client may write to the topic. */
function readJobHeaders(section: Uint8Array, from: number, end: number): JobHeaders {
  const text = Buffer.from(section.buffer, section.byteOffset, section.length);
  const reader = new VarintReader(section, from, end);
  const read = (): string => {
    const length = reader.readVarint();
    const { at } = reader;
    reader.at += Math.max(0, length);
    return text.toString('latin1', at, reader.at);
  };
  const headers = { delayMs: 0, priority: 0, maxAttempts: 0, dedupeId: '', dedupeMs: 0 };
  for (let count = reader.readVarint(); count > 0; count--) {
    const name = read();
    const value = read();
    if (name === ID_HEADER) headers.dedupeId = value.length <= MAX_JOB_DEDUPE_ID_BYTES ? value : '';
    else if (!/^\d{1,15}$/.test(value)) continue;
    else if (name === DELAY_HEADER) headers.delayMs = Number(value);
    else if (name === PRIORITY_HEADER) headers.priority = Math.min(Number(value), MAX_JOB_PRIORITY);
    else if (name === ATTEMPTS_HEADER) headers.maxAttempts = Math.min(Number(value), MAX_JOB_ATTEMPTS);
    else if (name === ID_FOR_HEADER) headers.dedupeMs = Number(value);
  }
  return headers;
}

/** A batch of which some jobs were read. Its records are a copy, because the log may reuse its memory. */
interface OpenBatch {
  readonly base: number;
  readonly next: number;
  readonly header: Uint8Array;
  readonly records: Uint8Array;
  /** The end of each record, after a leading 0. */
  readonly ends: Uint32Array;
}

/** The capacity that is left in a response. */
export interface Capacity {
  jobs: number;
  bytes: number;
  /** The first batch may exceed the capacity. Otherwise a large job could never be read. */
  isEmpty: boolean;
}

/**
 * Reads jobs from a partition as record batches. Workers take a few jobs of a large batch at a time, so each
 * gets a batch with only its jobs. The rest of the large batch is kept for the next worker.
 */
export class JobReader {
  readonly #broker: Pick<HandlerHost, 'handleReadError'>;
  readonly #replica: Replica;
  #open: OpenBatch | undefined;

  constructor(broker: Pick<HandlerHost, 'handleReadError'>, replica: Replica) {
    this.#broker = broker;
    this.#replica = replica;
  }

  /**
   * Adds batches with the jobs from `from` up to `to` to `pieces`, as far as they are committed and fit.
   * Returns the offset at which it stopped.
   */
  read(from: number, to: number, capacity: Capacity, pieces: Uint8Array[]): number {
    const end = Math.min(to, from + capacity.jobs);
    let at = from;
    while (at < end && (capacity.bytes > 0 || capacity.isEmpty)) {
      const piece =
        (this.#hasOpen(at) ? undefined : this.#readWhole(at, end, capacity)) ??
        this.#readPart(at, end, capacity);
      if (piece === undefined) break;
      pieces.push(piece.bytes);
      capacity.bytes -= piece.bytes.length;
      capacity.jobs -= piece.next - at;
      capacity.isEmpty = false;
      at = piece.next;
    }
    return at;
  }

  /**
   * Returns a number for the key of a job, or undefined if it has no key. Different keys rarely share a
   * number.
   */
  keyOf(offset: number): number | undefined {
    const batch = this.#openAt(offset);
    if (batch === undefined) return undefined;
    const record = recordAt(batch, offset);
    record.readVarlong();
    record.readVarint();
    const length = record.readVarint();
    return length < 0 ? undefined : crc32c(batch.records.subarray(record.at, record.at + length));
  }

  /** When a job was sent; undefined if its record cannot be read. */
  sentAt(offset: number): WallTime | undefined {
    const batch = this.#openAt(offset);
    if (batch === undefined) return undefined;
    return timestampOf(batch.header, 0, { timestampDelta: recordAt(batch, offset).readVarlong() });
  }

  #openAt(offset: number): OpenBatch | undefined {
    if (!this.#hasOpen(offset)) {
      const extent = readVerified(this.#broker, this.#replica, offset, 1, this.#replica.hwm);
      this.#open = extent === undefined ? undefined : openBatch(extent.bytes, extent.from);
    }
    return this.#open;
  }

  #hasOpen(offset: number): boolean {
    return this.#open !== undefined && this.#open.base <= offset && offset < this.#open.next;
  }

  /**
   * Copies the batches that contain only these jobs. If there are none, opens the batch with the first job.
   */
  #readWhole(from: number, to: number, capacity: Capacity): Piece | undefined {
    const { log, hwm, id } = this.#replica;
    // The job is a copy that is not committed yet.
    if (from >= hwm) return undefined;
    const expectedBytes = Math.ceil(((to - from) * log.bytes) / Math.max(1, log.leo - log.logStart));
    const maxBytes = Math.max(1, Math.min(capacity.bytes, expectedBytes));
    // Check the records: a worker would treat corrupt jobs as failed ones.
    const extent = readVerified(this.#broker, this.#replica, from, maxBytes, hwm);
    if (extent === undefined) throw new Error(`partition ${id} has no job at offset ${from}`);
    const { bytes } = extent;
    let end = extent.from;
    let next = from;
    while (end < extent.to && readBaseOffset(bytes, end) === next && nextOffset(bytes, end) <= to) {
      const length = batchBytes(bytes, end);
      const isLone = capacity.isEmpty && next === from && readRecordCount(bytes, end) === 1;
      if (end + length - extent.from > capacity.bytes && !isLone) break;
      next = nextOffset(bytes, end);
      end += length;
    }
    if (next === from) {
      this.#open = openBatch(bytes, extent.from);
      if (this.#open !== undefined) return undefined;
      // The batch cannot be divided, so the worker has to skip the other jobs in it.
      end += batchBytes(bytes, end);
      next = Math.min(to, nextOffset(bytes, extent.from));
    }
    return { bytes: copyOf([{ bytes, from: extent.from, to: end }]), next };
  }

  /**
   * Returns a batch with some records of the open one. It keeps the base offset, and ends with the last of
   * these records.
   */
  #readPart(from: number, to: number, capacity: Capacity): Piece | undefined {
    if (this.#open === undefined || !this.#hasOpen(from)) return undefined;
    const { base, next, header, records, ends } = this.#open;
    const first = from - base;
    const begin = ends[first];
    const sizeTo = (last: number): number => BATCH_HEADER_BYTES + ends[last] - begin;
    let last = Math.min(to, next) - base;
    while (last > first + 1 && sizeTo(last) > capacity.bytes) last--;
    const size = sizeTo(last);
    if (size > capacity.bytes && !capacity.isEmpty) return undefined;
    const bytes = new Uint8Array(size);
    const timestamps = [readBaseTimestamp(header, 0), readMaxTimestamp(header, 0)] as const;
    writeBatchHeader(bytes, 0, size, last - first, ...timestamps);
    writeBaseOffset(bytes, 0, base);
    // Kafka clients accept the following batches of the same response, unless an earlier batch claims their
    // offsets.
    writeLastOffsetDelta(bytes, 0, last - 1);
    writeLeaderEpoch(bytes, 0, readLeaderEpoch(header, 0));
    writeAttributes(bytes, 0, readAttributes(header, 0) & BatchAttribute.LOG_APPEND_TIME);
    bytes.set(records.subarray(begin, ends[last]), BATCH_HEADER_BYTES);
    writeCrc(bytes, 0, crc32c(bytes.subarray(CRC_FROM)));
    return { bytes, next: base + last };
  }
}

/** Returns a reader at the timestamp of a record. */
function recordAt({ records, ends, base }: OpenBatch, offset: number): VarintReader {
  const record = new VarintReader(records, ends[offset - base], ends[offset - base + 1]);
  record.readVarint();
  record.readByte();
  return record;
}

interface Piece {
  readonly bytes: Uint8Array;
  /** The offset after its last job. */
  readonly next: number;
}

/**
 * Returns undefined if the batch cannot be divided: it is corrupt, its records are invalid, or they are too
 * large when decompressed.
 */
function openBatch(bytes: Uint8Array, at: number): OpenBatch | undefined {
  if (!matchesCrc(bytes, at)) return undefined;
  try {
    const records = new Uint8Array(sectionOf(bytes, at, decompressAny));
    if (records.length > MAX_READ_BYTES) return undefined;
    const ends = new Uint32Array(readRecordCount(bytes, at) + 1);
    const walker = new RecordWalker(records, bytes, at);
    for (let index = 1; walker.next(); index++) ends[index] = walker.end;
    const header = new Uint8Array(bytes.subarray(at, at + BATCH_HEADER_BYTES));
    return { base: readBaseOffset(bytes, at), next: nextOffset(bytes, at), header, records, ends };
  } catch (error) {
    if (isUnreadable(error)) return undefined;
    throw error;
  }
}

function isUnreadable(error: unknown): boolean {
  return error instanceof CorruptBatchError || error instanceof UnsupportedCompressionError;
}
