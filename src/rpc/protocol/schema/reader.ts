import { readInt32 } from '../../../engine/log/batch/record-batch.ts';

/**
 * Thrown if bytes cannot be decoded as the expected message, or if a request is not acceptable. A broker responds with
 * an error code where it can, and otherwise closes the connection.
 */
export class MalformedMessageError extends Error {}

/** Returns the result of `read`, or undefined if it throws a MalformedMessageError. */
export function unlessMalformed<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (error instanceof MalformedMessageError) return undefined;
    throw error;
  }
}

/** The maximum size of a string. Older versions encode the length in 16 bits, and newer versions keep that limit. */
export const MAX_STRING_BYTES = 0x7fff;

export const NO_BYTES = Buffer.alloc(0);

const MAX_VARINT_BYTES = 5;
const UUID_BYTES = 16;
/**
 * The factor by which a string can grow when it is decoded and encoded again. Each invalid byte decodes to U+FFFD,
 * which takes three bytes in UTF-8.
 */
const MAX_UTF8_GROWTH = 3;

/**
 * Reads the primitive types of Kafka's protocol from one frame. It checks each length field against the remaining bytes
 * before it reads or allocates anything. Byte fields are returned as views of the frame, not as copies.
 */
export class Reader {
  readonly bytes: Buffer;
  at = 0;
  readonly #maxElements: number;
  #elements = 0;

  /**
   * `maxElements` limits the total number of elements in all arrays, because a decoded element may take a hundred times
   * as much memory as its encoding.
   */
  constructor(bytes: Buffer, maxElements = Number.POSITIVE_INFINITY) {
    this.bytes = bytes;
    this.#maxElements = maxElements;
  }

  static of(bytes: Uint8Array): Reader {
    return new Reader(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length));
  }

  /** The number of elements in all arrays so far, plus the tagged fields. */
  get elements(): number {
    return this.#elements;
  }

  get remaining(): number {
    return this.bytes.length - this.at;
  }

  /** Skips `length` bytes, and returns where they start. */
  advance(length: number): number {
    const { at } = this;
    if (length > this.bytes.length - at) this.#failAtEnd(length);
    this.at = at + length;
    return at;
  }

  #failAtEnd(length: number): never {
    throw new MalformedMessageError(
      `The message ends too early: it needs ${length} bytes from byte ${this.at} on, and ${this.remaining} are left.`,
    );
  }

  /** Counts array elements or tagged fields that are about to be read. Throws if the total exceeds `maxElements`. */
  expectElements(count: number): void {
    this.#elements += count;
    if (this.#elements <= this.#maxElements) return;
    throw new MalformedMessageError(
      `Its arrays and tagged fields have ${this.#elements} elements or more, and ${this.#maxElements} are allowed.`,
    );
  }

  bool(): boolean {
    return this.bytes[this.advance(1)] !== 0;
  }

  int8(): number {
    return (this.bytes[this.advance(1)] << 24) >> 24;
  }

  int16(): number {
    return (this.uint16() << 16) >> 16;
  }

  uint16(): number {
    const at = this.advance(2);
    return (this.bytes[at] << 8) | this.bytes[at + 1];
  }

  int32(): number {
    return readInt32(this.bytes, this.advance(4));
  }

  /** Reads a 64-bit integer. Values beyond 2^53 are rounded, but offsets, timestamps and producer ids are smaller. */
  int64(): number {
    const at = this.advance(8);
    return readInt32(this.bytes, at) * 2 ** 32 + (readInt32(this.bytes, at + 4) >>> 0);
  }

  /** Reads an unsigned integer in groups of seven bits, the lowest group first. */
  varint(): number {
    const first = this.bytes[this.advance(1)];
    if (first < 0x80) return first;
    let value = first & 0x7f;
    for (let n = 1; n < MAX_VARINT_BYTES; n++) {
      const byte = this.bytes[this.advance(1)];
      value += (byte & 0x7f) * 2 ** (7 * n);
      if (byte < 0x80) return value;
    }
    throw new MalformedMessageError(
      `The varint before byte ${this.at} is longer than ${MAX_VARINT_BYTES} bytes.`,
    );
  }

  /** Returns an id as 22 characters of base64url, as Kafka's tools print it. */
  uuid(): string {
    const at = this.advance(UUID_BYTES);
    return this.bytes.toString('base64url', at, at + UUID_BYTES);
  }

  /**
   * Reads a UTF-8 string of `length` bytes. `likely` is the caller's guess at the result. If the guess is right and is
   * ASCII, that same string is returned, which saves decoding it and hashing it again.
   */
  text(length: number, likely = ''): string {
    const at = this.advance(length);
    if (length === likely.length && spellsAscii(this.bytes, at, likely)) return likely;
    const text = this.bytes.toString('utf8', at, at + length);
    // Make sure that every decoded string can be encoded again, so that a broker can store or send back what
    // a client sent.
    if (length * MAX_UTF8_GROWTH > MAX_STRING_BYTES && Buffer.byteLength(text) > MAX_STRING_BYTES) {
      throw new MalformedMessageError(`The string at byte ${at} is longer than ${MAX_STRING_BYTES} bytes.`);
    }
    return text;
  }

  view(length: number): Buffer {
    const at = this.advance(length);
    return length === 0 ? NO_BYTES : this.bytes.subarray(at, at + length);
  }
}

function spellsAscii(bytes: Uint8Array, at: number, text: string): boolean {
  for (let n = text.length - 1; n >= 0; n--)
    if (bytes[at + n] !== text.charCodeAt(n) || bytes[at + n] > 0x7f) return false;
  return true;
}
