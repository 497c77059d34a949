// The format of a queue's log. The leader writes control batches, which Kafka's clients skip. Each has one
// record, whose value is a sequence of entries:
//
//   0      1           3          7             11
//   +------+-----------+----------+-------------+------------------------------+---------+
//   | 0xff | head size | head CRC | content CRC | fields                       | content |
//   +------+-----------+----------+-------------+------------------------------+---------+
//                                 '- the head, which the head CRC covers -------'
//
//   all:      content size, kind, event, time of writing, name
//   update:   state, sequence, its distance from the first sequence, time, failures, stalls, start time, worker and
//             lease if running, name of a part, and up to two optional fields: the number of the job's steps, events
//             and calls, and how long it had waited, if its start can be undone
//   add:      the same, with key and options in place of the part
//   put:      expiry time
//   bytes:    nothing more. It is a put whose content is not JSON
//
// Every entry of a job has its whole state, and its own checksums. So no entry depends on another, any of them
// can be copied to the end of the log, and corruption costs no more than the entry that it hits.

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

/** UTF-8 never contains this byte, which makes the next entry quick to find after corruption. */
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
/** Up to this size, content is copied by a loop, and checksummed where it lies. */
const SHORT_CONTENT_BYTES = 64;

const KINDS = ['add', 'update', 'remove', 'put', 'bytes'] as const;
const STATES: readonly StoredState[] = [...JOB_STATES, 'reserved'];

export type EntryKind = (typeof KINDS)[number];

/** Whether the leader has written this batch. Others come from producers, end their transactions, or are empty. */
export function hasEntries(bytes: Uint8Array, at: number): boolean {
  const attributes = readAttributes(bytes, at);
  return isControl(attributes) && !isTransactional(attributes);
}

/** Tells a queue's batch from the control batches of other logs, such as those of Kafka's metadata log. */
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

  /** Starts a batch at this time of the monotonic and of the wall clock. The times of jobs count from `originMs`. */
  open(offset: number, nowMs: number, wallMs: number, originMs: number): void {
    this.offset = offset;
    this.#nowMs = nowMs;
    this.#wallMs = wallMs;
    this.#jobTimeMs = wallMs - originMs;
    this.#timeBytes = writeVarlong(this.#time, 0, wallMs - EPOCH_MS);
    this.#out.at = FIRST_ENTRY;
  }

  /**
   * Writes a job's state with a part, or else its body. A copy passes the old `crc`, so corruption stays detectable.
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
    // The count includes the change that this entry makes.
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
   * Returns the batch, which is valid until the next one is opened. Its entries are used even if it fails its
   * stamped CRC, so the unused sequence number says which log it belongs to.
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

  /** Makes room for a whole entry, and writes the fields that all have. Returns the position after them. */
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

  /** Writes the content behind a head that ends at `end`, and the checksums of both. */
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

/** The age of a start is negative after the clock was set back. It skips -1, which means that there is no start. */
const encodeAge = (ageMs: number): number => (ageMs < 0 ? ageMs - 1 : ageMs);
const decodeAge = (stored: number) => (stored === -1 ? undefined : stored < 0 ? stored + 1 : stored);

/** The head CRC depends on the entry's place, so the search after corruption cannot take a job's value for an entry. */
function seedOf(offset: number, position: number): number {
  return (offset + position) | 0;
}

/** Reads the entries of a batch. It holds the fields of the current entry, and decodes the rest on request. */
export class EntryReader {
  readonly #in: Decoder;
  readonly #from: number;
  readonly #end: number;
  #contentFrom = 0;
  readonly offset: number;
  /** The entry's position in the batch, and its size. */
  position = FIRST_ENTRY;
  bytes = 0;
  /** 'corrupt' stands for bytes that are not a valid entry. They have no other fields. */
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

  /** Reads the job's id, or the name of what was put. Call it once, before the other fields are read. */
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
      // A count of 0 is only a placeholder before `waitedMs`.
      entries: (decoder.at < this.#contentFrom && decoder.number()) || undefined,
      /** How long a running job had waited, if its start can be undone. */
      waitedMs: decoder.at < this.#contentFrom ? decoder.number() : undefined,
    };
  }

  /** Reads for how long after `writtenAt` a 'put' is needed. */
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
