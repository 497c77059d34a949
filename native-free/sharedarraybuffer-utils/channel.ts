// A channel: messages of any length from one thread to another, in order, each exactly once.
//
//   byte 0      published   end of the frames that the reader may read     writer: the channel's writer
//   byte 128    released    end of the frames that the reader has finished writer: the channel's reader
//   byte 264    frames      see frames.ts                                  writer: the channel's writer
//
// Only the writing thread calls reserve, commit and publish. Only the reading thread calls next and release.
// `published` and `released` count bytes modulo 2^32. Their difference is the number of bytes in use, and never exceeds
// the capacity.
//
// If the writer dies, all published frames are complete. A new writer can attach to the same region, and continues
// after them. If the reader dies, a new reader starts at the first frame that was not released.

import {
  checkCapacity,
  corruptFrame,
  FRAME_ALIGNMENT,
  FRAME_HEADER_BYTES,
  FRAME_MASK,
  FRAME_ROUNDING,
  firstFrameOffset,
  framedRegionBytes,
  frameTooLong,
  messageTooLong,
  PADDING,
  regionWords,
} from './frames.ts';
import { defineLayout } from './layout.ts';

export const CHANNEL_LAYOUT = defineLayout('channel', [
  { field: 'published', type: 'int32', writer: "the channel's writer" },
  { field: 'released', type: 'int32', writer: "the channel's reader" },
]);

const PUBLISHED = CHANNEL_LAYOUT.index.published;
const RELEASED = CHANNEL_LAYOUT.index.released;
const FRAMES = firstFrameOffset(CHANNEL_LAYOUT.bytes);

/** Returns how many bytes of memory a channel needs. That memory must be zeroed and 64-byte aligned. */
export function channelBytes(capacity: number): number {
  checkCapacity('channel', capacity);
  return framedRegionBytes(CHANNEL_LAYOUT.bytes, capacity);
}

/** Initializes a region as an empty channel, whatever it held before. No reader or writer may be attached. */
export function clearChannel(buffer: SharedArrayBuffer, byteOffset: number, capacity: number): void {
  const words = regionWords('channel', buffer, byteOffset, channelBytes(capacity));
  Atomics.store(words, PUBLISHED, 0);
  Atomics.store(words, RELEASED, 0);
}

/** Limits a frame to half the capacity. Frames do not wrap, so a larger frame might not fit even an empty channel. */
function maxMessageBytesOf(capacity: number): number {
  return capacity / 2 - FRAME_HEADER_BYTES;
}

function attach(
  buffer: SharedArrayBuffer,
  byteOffset: number,
  capacity: number,
): Int32Array<SharedArrayBuffer> {
  const words = regionWords('channel', buffer, byteOffset, channelBytes(capacity));
  const published = Atomics.load(words, PUBLISHED);
  const inFlight = (published - Atomics.load(words, RELEASED)) | 0;
  if (inFlight < 0 || inFlight > capacity || published % FRAME_ALIGNMENT !== 0) {
    throw new RangeError(
      `There is no channel of ${capacity} bytes at byte ${byteOffset}, or it has been overwritten.`,
    );
  }
  return words;
}

/** The writing side. A channel has one writer at a time. */
export class ChannelWriter {
  readonly maxMessageBytes: number;
  readonly #words: Int32Array<SharedArrayBuffer>;
  /** The byte offset in the buffer at which the area for frames begins. */
  readonly #framesOffset: number;
  readonly #capacity: number;
  /** End of the committed frames. */
  #committed: number;
  /** The value of `published` that this writer stored last. */
  #published: number;
  /** `released` as last read. The reader may have released more since. */
  #released: number;
  /** Start of the reserved frame. Valid only if #reserved is not -1. */
  #start = 0;
  /** Payload bytes of the reserved frame, or -1 if none is reserved. */
  #reserved = -1;
  #kind = 0;

  constructor(buffer: SharedArrayBuffer, byteOffset: number, capacity: number) {
    this.#words = attach(buffer, byteOffset, capacity);
    this.maxMessageBytes = maxMessageBytesOf(capacity);
    this.#framesOffset = byteOffset + FRAMES;
    this.#capacity = capacity;
    this.#published = Atomics.load(this.#words, PUBLISHED);
    this.#committed = this.#published;
    this.#released = Atomics.load(this.#words, RELEASED);
  }

  /**
   * Reserves space for a message of up to `length` bytes, and returns the payload's byte offset in the buffer, a
   * multiple of 16. Returns -1 if the channel is too full. Calling reserve() again before commit() discards the earlier
   * reservation.
   */
  reserve(length: number, kind = 0): number {
    if (length >>> 0 !== length || length > this.maxMessageBytes) {
      throw messageTooLong('channel', length, this.maxMessageBytes);
    }
    const capacity = this.#capacity;
    const committed = this.#committed;
    const bytes = (length + FRAME_ROUNDING) & FRAME_MASK;
    const at = committed & (capacity - 1);
    const rest = capacity - at;
    const skipped = bytes > rest ? rest : 0;
    const maxInFlight = capacity - bytes - skipped;
    if (((committed - this.#released) | 0) > maxInFlight) {
      // This atomic load guarantees that the reader has finished with the released frames before we overwrite them.
      this.#released = Atomics.load(this.#words, RELEASED);
      if (((committed - this.#released) | 0) > maxInFlight) {
        this.#reserved = -1;
        return -1;
      }
    }
    if (skipped !== 0) this.#words[(FRAMES + at) >> 2] = PADDING;
    this.#start = (committed + skipped) | 0;
    this.#reserved = length;
    this.#kind = kind;
    return this.#framesOffset + FRAME_HEADER_BYTES + (skipped === 0 ? at : 0);
  }

  /** Completes the reserved frame, which may be shorter than reserved. publish() makes it visible. */
  commit(length = this.#reserved): void {
    if (length >>> 0 !== length || length > this.#reserved) throw frameTooLong(length, this.#reserved);
    const start = this.#start;
    const header = (FRAMES + (start & (this.#capacity - 1))) >> 2;
    this.#words[header] = length;
    this.#words[header + 1] = this.#kind;
    this.#committed = (start + ((length + FRAME_ROUNDING) & FRAME_MASK)) | 0;
    this.#reserved = -1;
  }

  /** Makes all committed frames visible. Wake the reader afterwards. */
  publish(): void {
    if (this.#published === this.#committed) return;
    this.#published = this.#committed;
    // A reader that sees this atomic store also sees the headers and payloads that were written before it.
    Atomics.store(this.#words, PUBLISHED, this.#committed);
  }

  /** Whether reserve(length) would succeed now. A writer can sleep on this condition. */
  hasCapacity(length: number): boolean {
    const bytes = (length + FRAME_ROUNDING) & FRAME_MASK;
    const rest = this.#capacity - (this.#committed & (this.#capacity - 1));
    return bytes + (bytes > rest ? rest : 0) <= this.freeBytes;
  }

  /** The number of unused bytes. A message of this size may still not fit, because frames do not wrap around. */
  get freeBytes(): number {
    return this.#capacity - ((this.#committed - Atomics.load(this.#words, RELEASED)) | 0);
  }

  /** Whether the reader has released everything that was committed. */
  isEmpty(): boolean {
    return Atomics.load(this.#words, RELEASED) === this.#committed;
  }
}

/** The reading side. A channel has one reader at a time. */
export class ChannelReader {
  /** Current frame: byte offset of its payload in the buffer. */
  offset = 0;
  /** Current frame: length of its payload. */
  length = 0;
  /** Current frame: the kind given to reserve(). */
  kind = 0;
  readonly #words: Int32Array<SharedArrayBuffer>;
  readonly #framesOffset: number;
  readonly #capacity: number;
  readonly #maxMessageBytes: number;
  /** End of the current frame. */
  #read: number;
  /** `published` as last read. The writer may have published more since. */
  #published: number;
  /** The value of `released` that this reader stored last. */
  #released: number;

  constructor(buffer: SharedArrayBuffer, byteOffset: number, capacity: number) {
    this.#words = attach(buffer, byteOffset, capacity);
    this.#framesOffset = byteOffset + FRAMES;
    this.#capacity = capacity;
    this.#maxMessageBytes = maxMessageBytesOf(capacity);
    this.#released = Atomics.load(this.#words, RELEASED);
    this.#read = this.#released;
    this.#published = this.#released;
  }

  /**
   * Moves to the next frame. Returns false if none is published. The bytes of a frame do not change until
   * release(). Throws a CorruptFrameError, without moving, if the frame header is invalid.
   */
  next(): boolean {
    const capacity = this.#capacity;
    for (;;) {
      const read = this.#read;
      if (read === this.#published) {
        // After this atomic load, all bytes of the published frames are visible to this thread.
        this.#published = Atomics.load(this.#words, PUBLISHED);
        if (read === this.#published) return false;
      }
      const at = read & (capacity - 1);
      const header = (FRAMES + at) >> 2;
      const length = this.#words[header];
      const available = Math.min((this.#published - read) | 0, capacity - at);
      if (length >= 0 && length <= this.#maxMessageBytes) {
        const bytes = (length + FRAME_ROUNDING) & FRAME_MASK;
        if (bytes > available) throw corruptFrame('channel', at, length);
        this.#read = (read + bytes) | 0;
        this.offset = this.#framesOffset + FRAME_HEADER_BYTES + at;
        this.length = length;
        this.kind = this.#words[header + 1];
        return true;
      }
      // The header must now be padding. Valid padding never begins at offset 0, and extends to the end of the area.
      if (length !== PADDING || at === 0 || available !== capacity - at) {
        throw corruptFrame('channel', at, length);
      }
      this.#read = (read + available) | 0;
    }
  }

  /** Returns the space of all frames read so far to the writer. Wake the writer afterwards. */
  release(): void {
    if (this.#released === this.#read) return;
    this.#released = this.#read;
    // This atomic store guarantees that our reads of the frames finish before the writer can overwrite them.
    Atomics.store(this.#words, RELEASED, this.#read);
  }

  /** Whether next() would find a frame. */
  hasWork(): boolean {
    return Atomics.load(this.#words, PUBLISHED) !== this.#read;
  }
}
