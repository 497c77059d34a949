/**
 * The bytes do not contain the expected message. The connection that they came from cannot be used any
 * further.
 */
export class MalformedMessageError extends Error {}

/** The highest length in the 16 bits of older versions. Flexible versions have the same limit. */
export const STRING_BYTES_MAX = 0x7fff;

const VARINT_BYTES_MAX = 5;
const UUID_BYTES = 16;
/** A byte that is not UTF-8 decodes to U+FFFD, which has three bytes. */
const UTF8_GROWTH_MAX = 3;

/**
 * Reads the primitive types of Kafka's protocol from one frame. It never reads beyond the frame, and
 * allocates nothing for a claimed length before it has checked that the bytes are there. Byte fields are
 * views of the frame.
 */
export class Reader {
  readonly bytes: Buffer;
  at: number;
  readonly end: number;
  readonly #elementsMax: number;
  #elements = 0;

  /**
   * `elementsMax` limits the elements of all arrays together, because a decoded element may take a hundred
   * times the memory of its bytes.
   */
  constructor(bytes: Buffer, at = 0, end = bytes.length, elementsMax = Number.POSITIVE_INFINITY) {
    this.bytes = bytes;
    this.at = at;
    this.end = end;
    this.#elementsMax = elementsMax;
  }

  static of(bytes: Uint8Array): Reader {
    return new Reader(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length));
  }

  /** The number of elements in all arrays so far. */
  get elements(): number {
    return this.#elements;
  }

  get remaining(): number {
    return this.end - this.at;
  }

  /** Skips `length` bytes, and returns where they begin. */
  take(length: number): number {
    const { at } = this;
    if (length > this.end - at) this.#failAtEnd(length);
    this.at = at + length;
    return at;
  }

  #failAtEnd(length: number): never {
    throw new MalformedMessageError(
      `The message ends too early: it needs ${length} bytes from byte ${this.at} on, and ${this.remaining} are left.`,
    );
  }

  /** Call this before reading an array with this many elements. */
  expectElements(count: number): void {
    this.#elements += count;
    if (this.#elements <= this.#elementsMax) return;
    throw new MalformedMessageError(
      `Its arrays have ${this.#elements} elements or more, and ${this.#elementsMax} are allowed.`,
    );
  }

  bool(): boolean {
    return this.bytes[this.take(1)] !== 0;
  }

  int8(): number {
    return this.bytes.readInt8(this.take(1));
  }

  int16(): number {
    return this.bytes.readInt16BE(this.take(2));
  }

  uint16(): number {
    return this.bytes.readUInt16BE(this.take(2));
  }

  int32(): number {
    return this.bytes.readInt32BE(this.take(4));
  }

  /** Values beyond 2^53 are rounded. Offsets, timestamps and producer ids stay below. */
  int64(): number {
    const at = this.take(8);
    return this.bytes.readInt32BE(at) * 2 ** 32 + this.bytes.readUInt32BE(at + 4);
  }

  /** Reads an unsigned integer in groups of seven bits, the lowest group first. */
  varint(): number {
    const first = this.bytes[this.take(1)];
    if (first < 0x80) return first;
    let value = first & 0x7f;
    for (let n = 1; n < VARINT_BYTES_MAX; n++) {
      const byte = this.bytes[this.take(1)];
      value += (byte & 0x7f) * 2 ** (7 * n);
      if (byte < 0x80) return value;
    }
    throw new MalformedMessageError(
      `The varint before byte ${this.at} is longer than ${VARINT_BYTES_MAX} bytes.`,
    );
  }

  /** Returns an id as 22 characters of base64url, as Kafka's tools print it. */
  uuid(): string {
    const at = this.take(UUID_BYTES);
    return this.bytes.toString('base64url', at, at + UUID_BYTES);
  }

  text(length: number): string {
    const at = this.take(length);
    const text = this.bytes.toString('utf8', at, at + length);
    // Make sure that every decoded string can be encoded again, so that a broker can store or send back what
    // a client sent.
    if (length * UTF8_GROWTH_MAX > STRING_BYTES_MAX && Buffer.byteLength(text) > STRING_BYTES_MAX) {
      throw new MalformedMessageError(`The string at byte ${at} is longer than ${STRING_BYTES_MAX} bytes.`);
    }
    return text;
  }

  view(length: number): Buffer {
    const at = this.take(length);
    return this.bytes.subarray(at, at + length);
  }
}
