import { MAX_TCP_RESPONSE_BYTES } from '../../limits.ts';

const INITIAL_BYTES = 256;
const MAX_REUSED_BYTES = 256 << 10;
/** Up to this size, a loop copies ASCII faster than a call into Node.js. */
const SHORT_TEXT_BYTES = 32;
const UUID_BYTES = 16;
const UUID_CHARACTERS = 22;

/**
 * Throws if a message is too long. Without this limit, a request could ask for a response that does not fit in memory.
 */
function checkLength(bytes: number): void {
  if (bytes > MAX_TCP_RESPONSE_BYTES)
    throw new RangeError(`The message is longer than the ${MAX_TCP_RESPONSE_BYTES} bytes that are allowed.`);
}

/** Writes the primitive types of Kafka's protocol into a buffer that grows. */
export class Writer {
  #bytes: Buffer;
  #length = 0;

  constructor(expectedBytes = INITIAL_BYTES) {
    this.#bytes = Buffer.allocUnsafe(expectedBytes);
  }

  /** A view of the bytes written so far. It stays valid until `reset`. */
  get written(): Buffer {
    return this.#bytes.subarray(0, this.#length);
  }

  /** Returns the bytes so far, and starts again with an empty buffer. */
  protected detach(): Buffer {
    const { written } = this;
    this.#bytes = Buffer.allocUnsafe(INITIAL_BYTES);
    this.#length = 0;
    return written;
  }

  /**
   * Empties the writer, and invalidates earlier views of its bytes. The buffer is reused, unless it has grown large.
   */
  reset(): this {
    if (this.#bytes.length > MAX_REUSED_BYTES) this.detach();
    this.#length = 0;
    return this;
  }

  get length(): number {
    return this.#length;
  }

  /** Reserves `length` bytes, and returns where they start. */
  reserve(length: number): number {
    const at = this.#length;
    this.#length = at + length;
    if (this.#length > this.#bytes.length) this.#grow(at);
    return at;
  }

  #grow(usedBytes: number): void {
    checkLength(this.#length);
    const larger = Buffer.allocUnsafe(Math.max(this.#length, this.#bytes.length * 2));
    this.#bytes.copy(larger, 0, 0, usedBytes);
    this.#bytes = larger;
  }

  bool(value: boolean): void {
    this.int8(value ? 1 : 0);
  }

  int8(value: number): void {
    this.#integer(value, 1, -0x80, 0x7f);
  }

  int16(value: number): void {
    this.#integer(value, 2, -0x8000, 0x7fff);
  }

  uint16(value: number): void {
    this.#integer(value, 2, 0, 0xffff);
  }

  int32(value: number): void {
    this.#integer(value, 4, -0x8000_0000, 0x7fff_ffff);
  }

  int64(value: number): void {
    // Reader.int64() rounds the largest values up to 2^63, which does not fit in 64 signed bits. Clamp it to 2^63 - 1.
    const high = Math.min(Math.floor(value / 2 ** 32), 0x7fffffff);
    this.int32(high);
    this.#integer(Math.min(value - high * 2 ** 32, 0xffffffff), 4, 0, 0xffffffff);
  }

  /** Writes an unsigned integer in groups of seven bits, the lowest group first. */
  varint(value: number): void {
    let rest = value;
    while (rest >= 0x80) {
      this.#byte((rest % 0x80) + 0x80);
      rest = Math.floor(rest / 0x80);
    }
    this.#byte(rest);
  }

  /** Writes the 16 bytes of an id, which is given as 22 characters of base64url. */
  uuid(value: string): void {
    const at = this.reserve(UUID_BYTES);
    const length = this.#bytes.write(value, at, UUID_BYTES, 'base64url');
    if (length !== UUID_BYTES || value.length !== UUID_CHARACTERS) {
      throw new Error(`"${value}" is not an id: an id has 16 bytes, as 22 characters of base64url.`);
    }
  }

  /** Writes only the text. Its length in bytes must have been written before. */
  text(value: string, byteLength: number): void {
    const at = this.reserve(byteLength);
    const bytes = this.#bytes;
    if (byteLength > SHORT_TEXT_BYTES || byteLength !== value.length)
      bytes.write(value, at, byteLength, 'utf8');
    else for (let n = 0; n < byteLength; n++) bytes[at + n] = value.charCodeAt(n);
  }

  raw(value: Uint8Array): void {
    const at = this.reserve(value.length);
    if (value.length > 0) this.#bytes.set(value, at);
  }

  /**
   * Writes a big-endian integer of `length` bytes. Buffer's own methods are avoided because they make five function
   * calls per integer, which added up to a tenth of all calls for a small request.
   */
  #integer(value: number, length: number, min: number, max: number): void {
    if (value < min || value > max) throw new RangeError(`${value} does not fit a field of ${length} bytes.`);
    const at = this.reserve(length);
    for (let n = 0; n < length; n++) this.#bytes[at + n] = value >> (8 * (length - 1 - n));
  }

  #byte(value: number): void {
    const at = this.reserve(1);
    this.#bytes[at] = value;
  }
}

const LENGTH_BYTES = 4;
/** Byte fields below this size are copied into the response, which is cheaper than sending them as separate buffers. */
const MIN_PIECE_BYTES = 4096;

/**
 * Writes a response as a list of buffers, called pieces. A large value, such as records, becomes a piece of its own
 * without being copied, so it must not change until it is sent.
 */
export class ResponseWriter extends Writer {
  #pieces: Buffer[] = [];
  #pieceBytes = 0;
  readonly #isFramed: boolean;

  /** `isFramed` means that the response starts with its length, as on a TCP connection. */
  constructor(isFramed = true) {
    super();
    this.#isFramed = isFramed;
    this.reset();
  }

  override reset(): this {
    this.#pieces = [];
    this.#pieceBytes = 0;
    super.reset();
    if (this.#isFramed) this.int32(0);
    return this;
  }

  override raw(value: Uint8Array): void {
    if (value.length < MIN_PIECE_BYTES) {
      super.raw(value);
      return;
    }
    this.#pieceBytes += this.length + value.length;
    checkLength(this.#pieceBytes);
    this.#pieces.push(this.detach(), Buffer.from(value.buffer, value.byteOffset, value.length));
  }

  /** Returns the whole response. Nothing may be written afterwards, until `reset`. */
  finish(): readonly Buffer[] {
    const pieces = this.#pieces;
    pieces.push(this.written);
    if (this.#isFramed) pieces[0].writeInt32BE(this.#pieceBytes + this.length - LENGTH_BYTES, 0);
    return pieces;
  }
}
