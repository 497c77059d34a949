// On a connection, each request or response is preceded by its length in four bytes.

const LENGTH_BYTES = 4;
/** The API key, the version and the correlation id of a request. Without them, no answer is possible. */
export const REQUEST_MIN_BYTES = 8;
/** A frame that arrives in pieces gets a buffer of this many times the bytes that have arrived. */
const GROWTH = 4;
const NO_BYTES = Buffer.alloc(0);

const HTTP = /^(HTTP|GET |HEAD|POST|PUT |DELE|OPTI|PATC|CONN|PRI )/;
/** The first two bytes of a TLS handshake or alert, whatever its version. */
const TLS = [0x1603, 0x1503];

/** The connection does not speak Kafka's protocol, or has stopped speaking it. */
export class FrameError extends Error {
  readonly speaks: 'HTTP' | 'TLS' | 'unknown';

  constructor(message: string, speaks: FrameError['speaks'] = 'unknown') {
    super(message);
    this.speaks = speaks;
  }
}

/** Gives out buffers, and takes them back once they are not used any more. */
export interface BufferSource {
  take(bytes: number): Buffer;
  giveBack(buffer: Buffer): void;
}

/**
 * Splits the bytes of a connection into frames. With `buffers`, each frame is copied into one of them. Otherwise a
 * frame that arrives in one piece is a view of these bytes. A claimed length alone allocates nothing.
 */
export class FrameReader {
  readonly #minBytes: number;
  /** The longest frame that is accepted. */
  maxBytes: number;
  readonly #take: (frame: Buffer) => void;
  readonly #buffers: BufferSource | undefined;
  #partial: Buffer = NO_BYTES;
  /** How many bytes of `#partial` have arrived, including the length. */
  #have = 0;
  /**
   * How many bytes `#partial` will have: those of the length first, and of the whole frame once the length is
   * known.
   */
  #wanted = LENGTH_BYTES;

  constructor(
    maxBytes: number,
    take: (frame: Buffer) => void,
    minBytes = REQUEST_MIN_BYTES,
    buffers?: BufferSource,
  ) {
    this.#minBytes = minBytes;
    this.maxBytes = maxBytes;
    this.#take = take;
    this.#buffers = buffers;
  }

  /** The memory that is held for an incomplete frame. */
  get heldBytes(): number {
    return this.#partial.length;
  }

  push(bytes: Buffer): void {
    for (let at = 0; at < bytes.length; ) {
      if (this.#have === 0 && bytes.length - at >= LENGTH_BYTES) {
        const end = at + LENGTH_BYTES + this.#lengthAt(bytes, at);
        if (end <= bytes.length) {
          this.#take(this.#kept(bytes.subarray(at + LENGTH_BYTES, end)));
          at = end;
          continue;
        }
      }
      at += this.#keep(bytes, at);
    }
  }

  #kept(frame: Buffer): Buffer {
    if (this.#buffers === undefined) return frame;
    const copy = this.#buffers.take(frame.length);
    frame.copy(copy);
    return copy;
  }

  /**
   * Copies the bytes that belong to the present frame, beginning with its length. Returns how many bytes that
   * were.
   */
  #keep(bytes: Buffer, at: number): number {
    const wanted = this.#wanted;
    const count = Math.min(wanted - this.#have, bytes.length - at);
    const have = this.#have + count;
    if (have > this.#partial.length) {
      const size = Math.max(LENGTH_BYTES, Math.min(wanted, GROWTH * have));
      const larger = this.#buffers?.take(size) ?? Buffer.allocUnsafe(size);
      this.#partial.copy(larger, 0, 0, this.#have);
      this.#buffers?.giveBack(this.#partial);
      this.#partial = larger;
    }
    bytes.copy(this.#partial, this.#have, at, at + count);
    this.#have = have;
    if (have < wanted) return count;
    if (wanted === LENGTH_BYTES) {
      this.#wanted += this.#lengthAt(this.#partial, 0);
      return count;
    }
    const frame = this.#partial.subarray(LENGTH_BYTES, wanted);
    this.#partial = NO_BYTES;
    this.#have = 0;
    this.#wanted = LENGTH_BYTES;
    this.#take(frame);
    return count;
  }

  #lengthAt(bytes: Buffer, at: number): number {
    const length = bytes.readInt32BE(at);
    if (length >= this.#minBytes && length <= this.maxBytes) return length;
    if (HTTP.test(bytes.toString('latin1', at, at + LENGTH_BYTES)))
      throw new FrameError('It speaks HTTP, and this port speaks the protocol of Kafka.', 'HTTP');
    if (TLS.includes(bytes.readUInt16BE(at)))
      throw new FrameError(
        'It speaks TLS, which this port does not. Set security.protocol=PLAINTEXT.',
        'TLS',
      );
    throw new FrameError(
      `It announced ${length} bytes, and ${this.#minBytes} to ${this.maxBytes} are allowed.`,
    );
  }
}
