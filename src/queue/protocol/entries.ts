// The format of a queue's log. The leader writes control batches, which Kafka's clients skip. Each batch has one
// record, whose value is a sequence of entries. An entry looks like this:
//
//   0      1           3          7             11
//   +------+-----------+----------+-------------+------------------------------+---------+
//   | 0xff | head size | head CRC | content CRC | fields                       | content |
//   +------+-----------+----------+-------------+------------------------------+---------+
//                                 '- the head, which the head CRC covers -------'
//
// The fields always begin with the content size, the kind, the event, the time of writing, and a job id or a name. The
// remaining fields depend on the kind:
//
//   update    Changes a job. The content, if any, is a part of the job, such as its result or its progress. Fields:
//             state, sequence number, its distance from the job's first sequence number, time, failures, stalls, start
//             time, worker and lease (only if running), and the name of the part. Two optional fields follow: the
//             number of the job's steps, events and calls, and how long the job had waited before its start.
//   add       Stores a job's body. It has the fields of an update, with key and options instead of the part's name.
//   remove    Deletes a job. It has no more fields.
//   put       Stores a JSON value under a name. Its only other field is the value's lifetime.
//   bytes     Stores raw bytes under a name. It has no more fields.
//
// Every add and update contains the job's whole state, and every entry has its own checksums. So entries do not depend
// on each other: any entry can be copied to the end of the log, and corruption loses only the affected entry.

import { crc32c, crc32cByTable } from '../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  batchBytes,
  CRC_FROM,
  isControl,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readInt32,
  writeAttributes,
  writeBatchHeader,
  writeCrc,
  writeInt32,
  writeProducer,
} from '../../engine/log/batch/record-batch.ts';
import { writeVarint, writeVarlong } from '../../engine/log/batch/varint.ts';
import {
  Decoder,
  Encoder,
  PADDED_LENGTH_BYTES as LENGTH_BYTES,
  writePaddedLength,
  writeText,
} from '../core/codec.ts';
import {
  EVENT_TYPES,
  type EventType,
  type IndexedJob,
  isStepEntry,
  JOB_STATES,
  type StoredState,
} from '../core/job.ts';

/** The type in the key of the control record. Kafka's own control records have low types. */
const ENTRIES_TYPE = 10_001;

/**
 * The first byte of every entry. UTF-8 never contains this byte, so the next entry is quick to find after corruption.
 */
const MAGIC = 0xff;
const HEAD_FROM = 7;
const FIELDS_FROM = 11;
const MAX_HEAD_BYTES = 4_096;
/** The record's attributes, timestamp delta, offset delta and key. */
const RECORD_FIELDS = Uint8Array.of(0, 0, 0, 8, 0, 0, ENTRIES_TYPE >> 8, ENTRIES_TYPE & 0xff);
/** Where the first entry starts. The record's two lengths are padded to a fixed size, so this is a constant. */
export const FIRST_ENTRY = BATCH_HEADER_BYTES + 2 * LENGTH_BYTES + RECORD_FIELDS.length;
/** Entries store their time of writing relative to this instant in 2026, which keeps it short. */
const EPOCH_MS = 1_790_000_000_000;

const MAX_TIME_BYTES = 10;
/** Content up to this size is copied with a loop, and checksummed directly in the output buffer. */
const SHORT_CONTENT_BYTES = 64;

const KINDS = ['add', 'update', 'remove', 'put', 'bytes'] as const;
const STATES: readonly StoredState[] = [...JOB_STATES, 'reserved'];

export type EntryKind = (typeof KINDS)[number];

/**
 * Whether a batch in a queue's log contains entries, which only the leader writes. The other batches are records from
 * producers, transaction markers, or empty batches.
 */
export function hasEntries(bytes: Uint8Array, at: number): boolean {
  const attributes = readAttributes(bytes, at);
  return isControl(attributes) && !isTransactional(attributes);
}

/**
 * Whether a batch from any log contains queue entries. Unlike `hasEntries`, this returns false for the control batches
 * of other logs, such as Kafka's metadata log.
 */
export function isQueueBatch(bytes: Uint8Array, at: number): boolean {
  const fields = at + BATCH_HEADER_BYTES + LENGTH_BYTES;
  return hasEntries(bytes, at) && RECORD_FIELDS.every((byte, index) => bytes[fields + index] === byte);
}

/** Builds a batch of entries. The times of jobs are stored relative to the time of writing. */
export class EntryWriter {
  readonly #out = new Encoder(64 << 10);
  /** The offset that the batch will get. */
  offset = -1;
  /** Where the last entry starts. */
  position = 0;
  #nowMs = 0;
  #wallMs = 0;
  #jobTimeMs = 0;
  /** The time of writing, which is encoded once for all entries of the batch. */
  readonly #time = new Uint8Array(MAX_TIME_BYTES);
  #timeBytes = 0;

  get isEmpty(): boolean {
    return this.offset === -1;
  }

  get bytes(): Buffer {
    return this.#out.bytes;
  }

  get size(): number {
    return this.#out.at;
  }

  /**
   * Starts a batch. `nowMs` is the current monotonic time, and `wallMs` is the current wall-clock time. The times in an
   * IndexedJob are relative to `originMs`.
   */
  open(offset: number, nowMs: number, wallMs: number, originMs: number): void {
    this.offset = offset;
    this.#nowMs = nowMs;
    this.#wallMs = wallMs;
    this.#jobTimeMs = wallMs - originMs;
    this.#timeBytes = writeVarlong(this.#time, 0, wallMs - EPOCH_MS);
    this.#out.at = FIRST_ENTRY;
  }

  /**
   * Writes an entry with a job's state. `content` belongs to the named part, or is the job's body if `part` is
   * undefined. When copying an entry, pass its original `crc`, so that corrupt content does not get a valid checksum.
   */
  job(
    job: IndexedJob,
    event: EventType | undefined,
    part: string | undefined,
    content: Uint8Array,
    crc?: number,
  ) {
    let at = this.#begin(part === undefined ? 'add' : 'update', event, job.id, content.length);
    const { bytes } = this.#out;
    const { state, history } = job;
    const startedMs = history?.startedMs;
    at = writeVarint(bytes, at, STATES.indexOf(state));
    at = writeVarlong(bytes, at, job.sequence);
    at = writeVarlong(bytes, at, job.sequence - job.firstSequence);
    at = writeVarlong(bytes, at, job.timeMs - this.#jobTimeMs);
    at = writeVarint(bytes, at, history?.failures ?? 0);
    at = writeVarint(bytes, at, history?.stalls ?? 0);
    at = writeVarlong(bytes, at, startedMs === undefined ? -1 : encodeAge(this.#jobTimeMs - startedMs));
    if (state === 'running') {
      at = writeText(bytes, at, history?.lease?.worker);
      at = writeVarlong(bytes, at, history?.lease?.number ?? 0);
    }
    if (part === undefined) at = writeText(bytes, at, job.key);
    at = writeText(bytes, at, part ?? job.options.text);
    const entries = history?.entries;
    // Count the job's steps, events and calls as they will be after this entry, which may add or delete one of them.
    let count = entries === undefined ? 0 : entries.size + entries.lost;
    if (part && isStepEntry(part)) count += Number(content.length > 0) - Number(entries?.has(part) === true);
    const firstDueMs = state === 'running' ? history?.firstDueMs : undefined;
    if (count > 0 || firstDueMs !== undefined) at = writeVarint(bytes, at, count);
    if (firstDueMs !== undefined) at = writeVarlong(bytes, at, job.timeMs - firstDueMs);
    this.#end(at, content, crc);
  }

  remove(id: string, event: EventType | undefined): void {
    this.#end(this.#begin('remove', event, id, 0), NO_CONTENT, undefined);
  }

  put(name: string, content: Uint8Array, untilMs: number): void {
    const at = this.#begin('put', undefined, name, content.length);
    const lifetimeMs = untilMs === Number.POSITIVE_INFINITY ? -1 : Math.max(0, untilMs - this.#nowMs);
    this.#end(writeVarlong(this.#out.bytes, at, lifetimeMs), content, undefined);
  }

  putBytes(name: string, content: Uint8Array, crc?: number): void {
    this.#end(this.#begin('bytes', undefined, name, content.length), content, crc);
  }

  /**
   * Finishes the batch and returns it. The buffer is valid until the next batch is opened.
   *
   * `stampSeed` identifies the log, and is stored in the batch's unused base sequence field. Entries are read without
   * checking the batch's CRC, so readers need this field to detect a batch from another log.
   */
  close(stampSeed: number): Buffer {
    const out = this.#out;
    const valueBytes = out.at - FIRST_ENTRY;
    // The record has no headers.
    const batch = out.number(0).written;
    writePaddedLength(batch, BATCH_HEADER_BYTES, batch.length - BATCH_HEADER_BYTES - LENGTH_BYTES);
    batch.set(RECORD_FIELDS, BATCH_HEADER_BYTES + LENGTH_BYTES);
    writePaddedLength(batch, FIRST_ENTRY - LENGTH_BYTES, valueBytes);
    writeBatchHeader(batch, 0, batch.length, 1, this.#wallMs, this.#wallMs);
    writeAttributes(batch, 0, BatchAttribute.CONTROL);
    writeProducer(batch, 0, -1, -1, stampSeed);
    writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
    this.offset = -1;
    return batch;
  }

  /** Reserves space for a whole entry, and writes the fields common to all kinds. Returns the position after them. */
  #begin(kind: EntryKind, event: EventType | undefined, name: string, contentBytes: number): number {
    const out = this.#out;
    this.position = out.at;
    out.reserve(MAX_HEAD_BYTES + contentBytes);
    const { bytes } = out;
    let at = writeVarint(bytes, out.at + FIELDS_FROM, contentBytes);
    at = writeVarint(bytes, at, KINDS.indexOf(kind));
    at = writeVarint(bytes, at, event === undefined ? -1 : EVENT_TYPES.indexOf(event));
    for (let index = 0; index < this.#timeBytes; index++) bytes[at++] = this.#time[index];
    return writeText(bytes, at, name);
  }

  /** Finishes the entry whose head ends at `end`: writes the content, the head size and both checksums. */
  #end(end: number, content: Uint8Array, contentCrc: number | undefined): void {
    const { bytes } = this.#out;
    const { length } = content;
    const at = this.position;
    const isShort = length <= SHORT_CONTENT_BYTES;
    if (isShort) for (let index = 0; index < length; index++) bytes[end + index] = content[index];
    else bytes.set(content, end);
    bytes[at] = MAGIC;
    bytes[at + 1] = (end - at) >> 8;
    bytes[at + 2] = end - at;
    const crc = contentCrc ?? (isShort ? crc32cByTable(bytes, 0, end, end + length) : crc32c(content));
    writeInt32(bytes, at + HEAD_FROM, crc);
    writeInt32(bytes, at + 3, crc32cByTable(bytes, seedOf(this.offset, at), at + HEAD_FROM, end));
    this.#out.at = end + length;
  }
}

export const NO_CONTENT = Buffer.alloc(0);

/**
 * Encodes how long ago a job started. The age can be negative if the clock was set back. Negative ages are lowered by
 * one, because -1 is reserved for a job that has not started.
 */
const encodeAge = (ageMs: number): number => (ageMs < 0 ? ageMs - 1 : ageMs);
const decodeAge = (stored: number) => (stored === -1 ? undefined : stored < 0 ? stored + 1 : stored);

/**
 * Returns the seed of an entry's head CRC, which depends on where the entry is in the log. A job's value may contain
 * bytes that look like an entry. The seed keeps a reader from accepting those bytes while it skips corruption.
 */
function seedOf(offset: number, position: number): number {
  return (offset + position) | 0;
}

/**
 * A cursor over the entries of a batch. Its properties describe the current entry, and its methods decode that entry's
 * remaining fields on demand.
 */
export class EntryReader {
  readonly #in: Decoder;
  readonly #from: number;
  readonly #end: number;
  #contentFrom = 0;
  readonly offset: number;
  /** The entry's position in the batch, and its size. */
  position = FIRST_ENTRY;
  bytes = 0;
  /** 'corrupt' means a range of bytes that is not a valid entry. Only its `position` and `bytes` are meaningful. */
  kind: EntryKind | 'corrupt' = 'corrupt';
  event: EventType | undefined = undefined;
  contentBytes = 0;
  /** Milliseconds since 1970. */
  writtenAt = 0;

  /** A batch that is still being written has no header, so its offset and its end must be given. */
  constructor(
    bytes: Uint8Array,
    at: number,
    offset = readBaseOffset(bytes, at),
    end = at + batchBytes(bytes, at) - 1,
  ) {
    this.#in = new Decoder(bytes);
    this.#from = at;
    this.#end = end;
    this.offset = offset;
  }

  /** Moves to the next entry. Returns false after the last one. */
  next(): boolean {
    const position = this.position + this.bytes;
    if (this.#from + position >= this.#end) return false;
    if (this.seek(position)) return true;
    let next = position + 1;
    while (this.#from + next < this.#end && !this.seek(next)) next++;
    this.kind = 'corrupt';
    this.event = undefined;
    this.contentBytes = 0;
    this.position = position;
    this.bytes = next - position;
    return true;
  }

  /** Moves to the entry at a position. Returns false if its head is corrupt. */
  seek(position: number): boolean {
    const decoder = this.#in;
    const { bytes } = decoder;
    const at = this.#from + position;
    if (bytes[at] !== MAGIC || at + FIELDS_FROM > this.#end) return false;
    const headBytes = (bytes[at + 1] << 8) | bytes[at + 2];
    const end = at + headBytes;
    if (headBytes <= FIELDS_FROM || headBytes > MAX_HEAD_BYTES || end > this.#end) return false;
    const crc = crc32cByTable(bytes, seedOf(this.offset, position), at + HEAD_FROM, end);
    if ((crc | 0) !== readInt32(bytes, at + 3)) return false;
    decoder.at = at + FIELDS_FROM;
    this.#contentFrom = end;
    this.contentBytes = decoder.number();
    // The batch's length may be corrupt.
    if (end + this.contentBytes > this.#end) return false;
    this.position = position;
    this.bytes = headBytes + this.contentBytes;
    this.kind = KINDS[decoder.number()];
    const event = decoder.number();
    this.event = event === -1 ? undefined : EVENT_TYPES[event];
    this.writtenAt = decoder.number() + EPOCH_MS;
    return true;
  }

  /** Reads the job's id, or the name of a stored value. Call it once per entry, before `job` or `lifetimeMs`. */
  name(): string {
    return this.#in.text() ?? '';
  }

  /** Reads the fields of an 'add' or an 'update'. Times are relative to `writtenAt`. */
  job() {
    const decoder = this.#in;
    const state = STATES[decoder.number()];
    const sequence = decoder.number();
    const isAdd = this.kind === 'add';
    return {
      state,
      sequence,
      firstSequence: sequence - decoder.number(),
      timeMs: decoder.number(),
      failures: decoder.number(),
      stalls: decoder.number(),
      sinceStartMs: decodeAge(decoder.number()),
      worker: state === 'running' ? (decoder.text() ?? '') : undefined,
      lease: state === 'running' ? decoder.number() : 0,
      key: isAdd ? decoder.text() : undefined,
      options: isAdd ? decoder.text() : undefined,
      part: isAdd ? undefined : decoder.text(),
      // The number of steps, events and calls. A 0 is written only so that `waitedMs` can follow, and means none.
      entries: (decoder.at < this.#contentFrom && decoder.number()) || undefined,
      /** How long the job had waited before it started. Stored only during its first run, until it stores a step. */
      waitedMs: decoder.at < this.#contentFrom ? decoder.number() : undefined,
    };
  }

  /** Reads the lifetime of a 'put' entry, counted from `writtenAt`. */
  lifetimeMs(): number {
    const lifetimeMs = this.#in.number();
    return lifetimeMs === -1 ? Number.POSITIVE_INFINITY : lifetimeMs;
  }

  /** A view of the content, which may be corrupt. */
  get rawContent(): Buffer {
    return this.#in.view(this.#contentFrom, this.contentBytes);
  }

  get contentCrc(): number {
    return readInt32(this.#in.bytes, this.#from + this.position + HEAD_FROM);
  }

  /** Returns a view of the content, or undefined if it is corrupt. */
  content(): Buffer | undefined {
    const content = this.rawContent;
    return (crc32c(content) | 0) === this.contentCrc ? content : undefined;
  }
}
