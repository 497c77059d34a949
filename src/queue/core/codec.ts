// The compact binary encoding of jobs, in requests and in the log. Numbers are zigzag varints. Strings and byte arrays
// are prefixed with their length, and a length of -1 means that the field is absent.

import { requireOneOf } from '../../engine/common/errors.ts';
import { CorruptBatchError } from '../../engine/log/batch/record-batch.ts';
import { BufferView } from '../../engine/log/batch/record-batch-reader.ts';
import { VarintReader, writeVarint, writeVarlong } from '../../engine/log/batch/varint.ts';
import { MAX_JOB_TRACE_BYTES } from '../limits.ts';
import { IF_EXISTS, type NewJob, parseJobOptions, requireDelay, requireName } from './job-options.ts';

const MAX_NUMBER_BYTES = 10;
export const PADDED_LENGTH_BYTES = 4;
/**
 * The largest lengths that fit into a varint of one byte and of two bytes. For a string of up to 63 characters, a
 * JavaScript loop is also faster than `Buffer.write`.
 */
const MAX_ONE_BYTE_LENGTH = 63;
const MAX_TWO_BYTE_LENGTH = 8_191;
const MAX_CHARACTER_BYTES = 4;

export class Encoder {
  bytes: Buffer;
  at = 0;

  constructor(expectedBytes = 256) {
    this.bytes = Buffer.allocUnsafe(expectedBytes);
  }

  get written(): Buffer {
    return this.bytes.subarray(0, this.at);
  }

  /** Grows the buffer if necessary, so that `length` more bytes fit. */
  reserve(length: number): void {
    if (this.at + length <= this.bytes.length) return;
    const larger = Buffer.allocUnsafe(Math.max(this.at + length, 2 * this.bytes.length));
    this.bytes.copy(larger, 0, 0, this.at);
    this.bytes = larger;
  }

  number(value: number): this {
    this.reserve(MAX_NUMBER_BYTES);
    this.at = writeVarlong(this.bytes, this.at, value);
    return this;
  }

  /** Writes text or bytes, with their length. */
  data(value: Uint8Array | string | null | undefined): this {
    if (value === null || value === undefined) return this.number(-1);
    if (typeof value !== 'string') return this.number(value.length).raw(value);
    const end = writeUnmeasured(this.bytes, this.at, value);
    if (end !== -1) this.at = end;
    else {
      const length = Buffer.byteLength(value);
      this.number(length).reserve(length);
      this.at += this.bytes.write(value, this.at, length);
    }
    return this;
  }

  raw(value: Uint8Array): this {
    this.reserve(value.length);
    this.bytes.set(value, this.at);
    this.at += value.length;
    return this;
  }
}

/** Writes text as `Encoder.data` does, and returns the position after it. The caller ensures that it fits. */
export function writeText(bytes: Buffer, at: number, text: string | undefined): number {
  if (text === undefined) return writeVarint(bytes, at, -1);
  const end = writeUnmeasured(bytes, at, text);
  if (end !== -1) return end;
  const from = writeVarint(bytes, at, Buffer.byteLength(text));
  return from + bytes.write(text, from);
}

/**
 * The fast path for writing a string, which avoids calling `Buffer.byteLength` first. Returns the position after the
 * string. Returns -1 if the string might not fit, or if the size of its length prefix cannot be predicted.
 */
function writeUnmeasured(bytes: Buffer, at: number, text: string): number {
  const { length } = text;
  const room = Math.min(bytes.length - at - 2, MAX_TWO_BYTE_LENGTH);
  if (length > room) return -1;
  if (length > MAX_ONE_BYTE_LENGTH) {
    const written = bytes.write(text, at + 2, room);
    return written + MAX_CHARACTER_BYTES > room ? -1 : writeVarint(bytes, at, written) + written;
  }
  for (let index = 0; index < length; index++) {
    const code = text.charCodeAt(index);
    if (code > 0x7f) return -1;
    bytes[at + 1 + index] = code;
  }
  return writeVarint(bytes, at, length) + length;
}

/** Reads what an Encoder has written. Its methods throw a CorruptBatchError if the input ends too early. */
export class Decoder extends VarintReader {
  declare bytes: Buffer;
  /** Cached, because the getters `buffer` and `byteOffset` are slow. */
  readonly #memory: ArrayBufferLike;
  readonly #byteOffset: number;

  constructor(bytes: Uint8Array) {
    const buffer = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
    super(buffer, 0, bytes.length);
    this.#memory = bytes.buffer;
    this.#byteOffset = bytes.byteOffset;
  }

  get hasMore(): boolean {
    return this.at < this.end;
  }

  number(): number {
    return this.readVarlong();
  }

  text(): string | undefined {
    const from = this.#skipField();
    if (from === -1) return undefined;
    return from === this.at ? '' : this.bytes.toString('utf8', from, this.at);
  }

  /** Reads a field of bytes. The result is a view of the input, not a copy. */
  data(): Buffer | null {
    const from = this.#skipField();
    return from === -1 ? null : this.view(from, this.at - from);
  }

  view(from: number, length: number): Buffer {
    return new BufferView(this.#memory, this.#byteOffset + from, length);
  }

  /** Skips a length-prefixed field. Returns the position at which its content starts, or -1 if the field is absent. */
  #skipField(): number {
    const length = this.readVarint();
    if (length < 0) return -1;
    if (length > this.end - this.at) throw new CorruptBatchError('A field is longer than its message.');
    this.at += length;
    return this.at - length;
  }
}

/** A job's value and related data. The leader does not keep the body in memory, but reads it from the log on demand. */
export interface Body<Value = Buffer | null> {
  /** Milliseconds since 1970. */
  readonly sentAt: number;
  /** The trace context of the sender, from encodeTrace(). */
  readonly trace: string | undefined;
  readonly value: Value;
  /**
   * Distinguishes this job from earlier and later jobs with the same id. A job with a generated id needs no nonce. A
   * child inherits the nonce of its parent.
   */
  readonly nonce?: string | undefined;
  /** Set only for a dead letter: a StoredOrigin in JSON, which describes the job that failed. */
  readonly origin?: string | undefined;
}

export type NewBody = Body<Uint8Array | string | null>;

/** Estimates the encoded size of a body. Each character of a string counts as one byte. */
export function estimateBody({ trace, value, nonce }: NewBody): number {
  return 2 * MAX_NUMBER_BYTES + (trace?.length ?? 0) + (value?.length ?? 0) + (nonce?.length ?? 0);
}

export function encodeBody(body: NewBody): Buffer {
  return writeBody(new Encoder(estimateBody(body) + MAX_NUMBER_BYTES), body).written;
}

function writeBody(encoder: Encoder, { sentAt, trace, value, nonce, origin }: NewBody): Encoder {
  encoder.number(sentAt).data(trace).data(value);
  if (origin !== undefined) return encoder.data(nonce).data(origin);
  return nonce === undefined ? encoder : encoder.data(nonce);
}

/**
 * Writes a length as a varint of exactly PADDED_LENGTH_BYTES. The fixed size lets a caller leave a gap, write the
 * content, and fill in the length afterwards.
 */
export function writePaddedLength(bytes: Uint8Array, at: number, length: number): void {
  for (let index = 0; index < PADDED_LENGTH_BYTES; index++)
    bytes[at + index] =
      (((2 * length) >>> (7 * index)) & 0x7f) | (index < PADDED_LENGTH_BYTES - 1 ? 0x80 : 0);
}

/** The placeholder for a body that is corrupt, or was never stored. */
export const NO_BODY = encodeBody({ sentAt: 0, trace: undefined, value: null });

/**
 * Whether an encoded body holds a real value. The placeholder NO_BODY does not, nor does a dead letter made from it.
 * Both are recognized by their first field, `sentAt`, which is 0.
 */
export const hasValue = (body: Uint8Array): boolean => body[0] !== 0;

/** Returns undefined if the body is missing or malformed. */
export function decodeBody(bytes: Uint8Array | null | undefined): Body | undefined {
  try {
    return bytes ? readBody(new Decoder(bytes)) : undefined;
  } catch {
    return undefined;
  }
}

export function readBody(decoder: Decoder): Body {
  const [sentAt, trace, value] = [decoder.number(), decoder.text(), decoder.data()];
  const nonce = decoder.hasMore ? decoder.text() : undefined;
  return { sentAt, trace, value, nonce, origin: decoder.hasMore ? decoder.text() : undefined };
}

/** The fields that an OpenTelemetry propagator writes, such as `traceparent`, `tracestate` and `baggage`. */
export type TraceFields = Record<string, string | undefined>;

/**
 * Encodes a trace context as one `name:value` line per field. A field that would exceed MAX_JOB_TRACE_BYTES is left out
 * entirely, because a truncated field is useless.
 */
export function encodeTrace(fields: TraceFields): string | undefined {
  let trace = '';
  for (const [name, value] of Object.entries(fields)) {
    const longer = `${trace}${name}:${value}\n`;
    if (value !== undefined && Buffer.byteLength(longer) <= MAX_JOB_TRACE_BYTES) trace = longer;
  }
  return trace || undefined;
}

export function decodeTrace(trace: string): TraceFields {
  return Object.fromEntries(
    Array.from(trace.matchAll(/^([^:\n]+):(.*)$/gm), ([, name, value]) => [name, value]),
  );
}

export function writeNewJob(encoder: Encoder, job: NewJob, body: Uint8Array | NewBody): Encoder {
  const { id, key, options, delayMs, ifExists } = job;
  encoder.data(id).data(key).data(options.text).number(delayMs).number(IF_EXISTS.indexOf(ifExists));
  if (!('sentAt' in body)) return encoder.data(body);
  encoder.reserve(PADDED_LENGTH_BYTES);
  encoder.at += PADDED_LENGTH_BYTES;
  const from = encoder.at;
  writeBody(encoder, body);
  writePaddedLength(encoder.bytes, from - PADDED_LENGTH_BYTES, encoder.at - from);
  return encoder;
}

/** Reads a job that writeNewJob() has written. Throws if the job is invalid. */
export function readNewJob(decoder: Decoder): NewJob & { readonly body: Buffer } {
  const id = requireName('id', decoder.text());
  const key = decoder.text();
  return {
    id,
    key: key === undefined ? undefined : requireName('key', key),
    options: parseJobOptions(decoder.text() ?? ''),
    delayMs: requireDelay(decoder.number()),
    ifExists: requireOneOf('ifExists', IF_EXISTS[decoder.number()], IF_EXISTS),
    body: decoder.data() ?? Buffer.alloc(0),
  };
}
