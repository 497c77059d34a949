// On a connection, each request or response is preceded by its length in four bytes.

const LENGTH_BYTES = 4;
/** The API key, the version and the correlation id. Without them, no response is possible. */
export const MIN_REQUEST_BYTES = 8;
/** A partial frame gets a buffer of this many times the bytes that have arrived. */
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

export interface BufferSource {
  acquire(bytes: number): Buffer;
  release(buffer: Buffer): void;
  /**
   * Called before memory is acquired for an incomplete frame of this length. If it returns false, only the bytes
   * that have arrived get memory.
   */
  reserve?(length: number): boolean;
}

const UNPOOLED: BufferSource = { acquire: Buffer.allocUnsafe, release: () => undefined };

/**
 * Splits the bytes of a connection into frames. It copies each frame, because a socket reuses its memory while
 * decoded messages keep views of their frames. A claimed length alone allocates nothing.
 */
export class FrameSplitter {
  readonly #minBytes: number;
  maxBytes: number;
  readonly #onFrame: (frame: Buffer) => void;
  readonly #buffers: BufferSource;
  #partial: Buffer = NO_BYTES;
  /** How many bytes of `#partial` have arrived, including the length. */
  #received = 0;
  /** The size that `#partial` must reach: first that of the length prefix, then that of the whole frame. */
  #needed = LENGTH_BYTES;

  constructor(
    maxBytes: number,
    onFrame: (frame: Buffer) => void,
    minBytes = MIN_REQUEST_BYTES,
    buffers = UNPOOLED,
  ) {
    this.#minBytes = minBytes;
    this.maxBytes = maxBytes;
    this.#onFrame = onFrame;
    this.#buffers = buffers;
  }

  /** The memory held for an incomplete frame. */
  get bufferedBytes(): number {
    return this.#partial.length;
  }

  /** How much of an incomplete frame has yet to arrive. */
  get missingBytes(): number {
    return this.#needed - this.#received;
  }

  push(bytes: Buffer): void {
    for (let at = 0; at < bytes.length; ) {
      if (this.#received === 0 && bytes.length - at >= LENGTH_BYTES) {
        const end = at + LENGTH_BYTES + this.#lengthAt(bytes, at);
        if (end <= bytes.length) {
          const frame = this.#buffers.acquire(end - at - LENGTH_BYTES);
          bytes.copy(frame, 0, at + LENGTH_BYTES, end);
          this.#onFrame(frame);
          at = end;
          continue;
        }
      }
      at += this.#appendPartial(bytes, at);
    }
  }

  /**
   * Copies the bytes that belong to the current frame, including its length prefix. Returns how many it
   * copied.
   */
  #appendPartial(bytes: Buffer, at: number): number {
    const needed = this.#needed;
    const count = Math.min(needed - this.#received, bytes.length - at);
    const received = this.#received + count;
    if (received > this.#partial.length) {
      const growth = this.#buffers.reserve?.(needed - LENGTH_BYTES) === false ? 1 : GROWTH;
      const size = Math.max(LENGTH_BYTES, Math.min(needed, growth * received));
      const larger = this.#buffers.acquire(size);
      this.#partial.copy(larger, 0, 0, this.#received);
      this.#buffers.release(this.#partial);
      this.#partial = larger;
    }
    bytes.copy(this.#partial, this.#received, at, at + count);
    this.#received = received;
    if (received < needed) return count;
    if (needed === LENGTH_BYTES) {
      this.#needed += this.#lengthAt(this.#partial, 0);
      return count;
    }
    const frame = this.#partial.subarray(LENGTH_BYTES, needed);
    this.#partial = NO_BYTES;
    this.#received = 0;
    this.#needed = LENGTH_BYTES;
    this.#onFrame(frame);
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
