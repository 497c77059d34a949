// On a connection, each request or response is preceded by its length in four bytes.

const LENGTH_BYTES = 4;
/** The smallest valid request has an API key, a version and a correlation id. Without them, no response is possible. */
export const MIN_REQUEST_BYTES = 8;
/**
 * When the buffer of an incomplete frame is full, it grows to this many times the bytes received, up
 * to the frame's size.
 */
const GROWTH = 4;
const NO_BYTES = Buffer.alloc(0);

const HTTP = /^(HTTP|GET |HEAD|POST|PUT |DELE|OPTI|PATC|CONN|PRI )/;
/** The first two bytes of a TLS handshake or alert, whatever its version. */
const TLS = [0x1603, 0x1503];

/** Thrown for an invalid length prefix, which usually means that the peer does not speak Kafka's protocol. */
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
   * Called before the buffer of an incomplete frame grows, with the frame's full length. If it returns false, the
   * buffer grows only enough for the bytes that have already arrived.
   */
  reserve?(length: number): boolean;
}

const UNPOOLED: BufferSource = { acquire: Buffer.allocUnsafe, release: () => undefined };

/**
 * Splits the bytes of a connection into frames. Each frame is copied, because the socket reuses its read buffer, while
 * a decoded message keeps views of its frame. Memory is allocated as bytes arrive, so a forged length prefix causes no
 * large allocation.
 */
export class FrameSplitter {
  readonly #minBytes: number;
  maxBytes: number;
  readonly #onFrame: (frame: Buffer) => void;
  readonly #buffers: BufferSource;
  #partial: Buffer = NO_BYTES;
  /** How many bytes of the incomplete frame have arrived, including its length prefix. */
  #received = 0;
  /**
   * How many bytes are needed for the next step: four until the length prefix is complete, and then the size
   * of the whole frame.
   */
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
