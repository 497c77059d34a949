// A broadcast ring: one thread writes, and any number of threads read at their own pace. The writer never waits. If a
// reader falls behind by nearly the capacity, the writer overwrites frames that the reader has not read. The reader is
// then "lapped". It detects this, and has to seek to a newer position.
//
//   byte 0      published   position up to which frames may be read        writer: the ring's writer
//   byte 128    claimed     stride up to which the writer may be writing   writer: the ring's writer
//   byte 264    frames      see frames.ts                                  writer: the ring's writer
//
// A position counts all bytes ever written. The position modulo the capacity is an offset in the ring.
//
//        position - capacity                          published       claimed
//   ---------|-------------------------------------------|---------------|------>
//      gone  |  may be gone | whole frames               | being written |
//            ^              ^
//            |              claimed - capacity: where intact frames begin
//
// The writer first raises `claimed` to announce which bytes it will overwrite. It then writes them, and raises
// `published`. A reader uses a frame in place, and reads `claimed` afterwards. If the claim has not reached the frame,
// the frame was intact. fence.ts explains how this order is enforced.
//
// `claimed` advances in steps of up to 64 KiB, called "strides", so that one store and one fence cover many frames. It
// counts strides instead of bytes to fit into 32 bits. Its wraparound could mislead a reader only if the writer wrote
// 2^32 strides while the reader was using one frame. For a ring of 1 MiB or more, that is 256 TiB.
//
// A writer that dies leaves complete frames up to `published`, and `claimed` covers whatever it was
// overwriting. Its successor attaches to the same region and continues at `published`. It never lowers
// `claimed`.

import { fenceReadsBeforeLoad, fenceStoreBeforeWrites } from './fence.ts';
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
import { loadPosition, storePosition } from './position.ts';

export const RING_LAYOUT = defineLayout('ring', [
  { field: 'published', type: 'position', writer: "the ring's writer" },
  // Readers load this for every frame, but it changes rarely, so it does not share a cache line with
  // `published`.
  { field: 'claimed', type: 'int32', writer: "the ring's writer", alone: true },
]);

const PUBLISHED = RING_LAYOUT.index.published;
const CLAIMED = RING_LAYOUT.index.claimed;
const FRAMES = firstFrameOffset(RING_LAYOUT.bytes);

const MAX_STRIDE_BYTES = 64 * 1024;

/** Returns how many bytes of memory a ring needs. That memory must be zeroed and 64-byte aligned. */
export function ringBytes(capacity: number): number {
  checkCapacity('ring', capacity);
  return framedRegionBytes(RING_LAYOUT.bytes, capacity);
}

/** Initializes a region as an empty ring, whatever it held before. No reader or writer may be attached. */
export function clearRing(buffer: SharedArrayBuffer, byteOffset: number, capacity: number): void {
  const words = regionWords('ring', buffer, byteOffset, ringBytes(capacity));
  storePosition(words, PUBLISHED, 0);
  Atomics.store(words, CLAIMED, 0);
}

/** Limits a frame to a quarter of the capacity. With larger frames, the writer would overtake even fast readers. */
function maxMessageBytesOf(capacity: number): number {
  return capacity / 4 - FRAME_HEADER_BYTES;
}

function strideBytesOf(capacity: number): number {
  return Math.max(FRAME_ALIGNMENT, Math.min(MAX_STRIDE_BYTES, capacity / 16));
}

function attach(
  buffer: SharedArrayBuffer,
  byteOffset: number,
  capacity: number,
): Int32Array<SharedArrayBuffer> {
  const words = regionWords('ring', buffer, byteOffset, ringBytes(capacity));
  if (loadPosition(words, PUBLISHED) % FRAME_ALIGNMENT !== 0) {
    throw new RangeError(
      `There is no ring of ${capacity} bytes at byte ${byteOffset}, or it has been overwritten.`,
    );
  }
  return words;
}

/** The writing side. A ring has one writer at a time. */
export class RingWriter {
  readonly maxMessageBytes: number;
  readonly #words: Int32Array<SharedArrayBuffer>;
  /** The byte offset in the buffer at which the area for frames begins. */
  readonly #framesOffset: number;
  readonly #capacity: number;
  readonly #strideBytes: number;
  /** The position at which the current lap (one pass through the ring) began. */
  #lap: number;
  /** End of the committed frames, relative to the lap. */
  #at: number;
  /** How far this writer has announced that it may write, relative to `#lap`. The value can exceed the capacity. */
  #claimedAt: number;
  /** The value of `published` that this writer stored last. */
  #published: number;
  /**
   * Start of the reserved frame, relative to the lap. Equals the capacity if the frame begins the next lap.
   */
  #start = 0;
  /** Payload bytes of the reserved frame, or -1 if none is reserved. */
  #reserved = -1;
  #kind = 0;

  constructor(buffer: SharedArrayBuffer, byteOffset: number, capacity: number) {
    this.#words = attach(buffer, byteOffset, capacity);
    this.maxMessageBytes = maxMessageBytesOf(capacity);
    this.#framesOffset = byteOffset + FRAMES;
    this.#capacity = capacity;
    this.#strideBytes = strideBytesOf(capacity);
    this.#published = loadPosition(this.#words, PUBLISHED);
    this.#at = this.#published % capacity;
    this.#lap = this.#published - this.#at;
    const strides = (Atomics.load(this.#words, CLAIMED) - this.#lap / this.#strideBytes) | 0;
    this.#claimedAt = strides * this.#strideBytes;
    if (this.#claimedAt < this.#at || this.#claimedAt > this.#at + capacity) {
      throw new RangeError(
        `There is no ring of ${capacity} bytes at byte ${byteOffset}, or it has been overwritten.`,
      );
    }
  }

  /** End of the committed frames: the position of a reader that has read them all. */
  get position(): number {
    return this.#lap + this.#at;
  }

  /**
   * Reserves space for a message of up to `length` bytes, and returns the payload's byte offset in the buffer, a
   * multiple of 16. Calling reserve() again before commit() discards the earlier reservation.
   */
  reserve(length: number, kind = 0): number {
    if (length >>> 0 !== length || length > this.maxMessageBytes) {
      throw messageTooLong('ring', length, this.maxMessageBytes);
    }
    const at = this.#at;
    const bytes = (length + FRAME_ROUNDING) & FRAME_MASK;
    const wraps = at + bytes > this.#capacity;
    const start = wraps ? this.#capacity : at;
    if (start + bytes > this.#claimedAt) this.#claim(start + bytes);
    if (wraps && at < this.#capacity) this.#words[(FRAMES + at) >> 2] = PADDING;
    this.#start = start;
    this.#reserved = length;
    this.#kind = kind;
    return this.#framesOffset + FRAME_HEADER_BYTES + (wraps ? 0 : at);
  }

  /**
   * Completes the reserved frame, which may be shorter than reserved. Readers see it only after publish().
   */
  commit(length = this.#reserved): void {
    if (length >>> 0 !== length || length > this.#reserved) throw frameTooLong(length, this.#reserved);
    let start = this.#start;
    if (start === this.#capacity) {
      this.#lap += start;
      this.#claimedAt -= start;
      start = 0;
    }
    const header = (FRAMES + start) >> 2;
    this.#words[header] = length;
    this.#words[header + 1] = this.#kind;
    this.#at = start + ((length + FRAME_ROUNDING) & FRAME_MASK);
    this.#reserved = -1;
  }

  /** Makes all committed frames visible. Wake the readers afterwards. */
  publish(): void {
    const position = this.#lap + this.#at;
    if (position === this.#published) return;
    this.#published = position;
    // A reader that sees this position also sees the headers and payloads that were written before it.
    storePosition(this.#words, PUBLISHED, position);
  }

  /** Announces that everything up to `end`, rounded up to a stride, may be overwritten from now on. */
  #claim(end: number): void {
    const strides = Math.ceil(end / this.#strideBytes);
    this.#claimedAt = strides * this.#strideBytes;
    // A reader that sees any of the bytes written from now on also sees this value when it checks afterwards.
    Atomics.store(this.#words, CLAIMED, (this.#lap / this.#strideBytes + strides) | 0);
    fenceStoreBeforeWrites();
  }
}

/** A reading side. A ring may have any number of readers, in any threads. */
export class RingReader {
  /** Current frame: byte offset of its payload in the buffer. */
  offset = 0;
  /** Current frame: length of its payload. */
  length = 0;
  /** Current frame: the kind given to reserve(). */
  kind = 0;
  /** Current frame: the position at which it begins, for intactSince(). */
  framePosition = 0;
  /** The writer has overtaken this reader. next() returns false until seek() or seekToEnd(). */
  lapped = false;
  readonly #words: Int32Array<SharedArrayBuffer>;
  readonly #framesOffset: number;
  readonly #capacity: number;
  readonly #maxMessageBytes: number;
  readonly #strideBytes: number;
  readonly #strideShift: number;
  readonly #stridesPerLap: number;
  /** The position at which the reader's current lap began. `#lapStrides` is that position in strides, modulo 2^32. */
  #lap = 0;
  #lapStrides = 0;
  /** Start of the next frame, relative to `#lap`. */
  #at = 0;
  /** End of the published frames when last checked, relative to `#lap`. */
  #publishedAt = 0;
  /** Current frame: the stride in which it begins, modulo 2^32. */
  #frameStride = 0;

  /** `position` must be the start of a frame. If it is omitted, the reader starts after the last published frame. */
  constructor(buffer: SharedArrayBuffer, byteOffset: number, capacity: number, position?: number) {
    this.#words = attach(buffer, byteOffset, capacity);
    this.#framesOffset = byteOffset + FRAMES;
    this.#capacity = capacity;
    this.#maxMessageBytes = maxMessageBytesOf(capacity);
    this.#strideBytes = strideBytesOf(capacity);
    this.#strideShift = Math.log2(this.#strideBytes);
    this.#stridesPerLap = capacity / this.#strideBytes;
    if (position === undefined) this.seekToEnd();
    else this.seek(position);
  }

  /** The position of the next frame. Pass it to seek() or to a new reader to continue from here. */
  get position(): number {
    return this.#lap + this.#at;
  }

  /**
   * Moves to the next frame, and sets `offset`, `length` and `kind`. Call intact() after using the payload. Returns
   * false if no further frame is published, or the reader is lapped. Throws a CorruptFrameError, without moving, if the
   * frame header is invalid.
   */
  next(): boolean {
    const capacity = this.#capacity;
    if (this.lapped) return false;
    for (;;) {
      if (this.#at === this.#publishedAt && !this.#pollPublished()) return false;
      if (this.#at === capacity) this.#beginLap();
      const at = this.#at;
      const header = (FRAMES + at) >> 2;
      const length = this.#words[header];
      const kind = this.#words[header + 1];
      const stride = (this.#lapStrides + (at >> this.#strideShift)) | 0;
      if (!this.#isUnclaimed(stride)) return false;
      const available = Math.min(this.#publishedAt, capacity) - at;
      if (length >= 0 && length <= this.#maxMessageBytes) {
        const bytes = (length + FRAME_ROUNDING) & FRAME_MASK;
        if (bytes > available) throw corruptFrame('ring', at, length);
        this.#at = at + bytes;
        this.#frameStride = stride;
        this.framePosition = this.#lap + at;
        this.offset = this.#framesOffset + FRAME_HEADER_BYTES + at;
        this.length = length;
        this.kind = kind;
        return true;
      }
      // The header must now be padding. Valid padding never begins a lap, and a published frame always follows it.
      if (length !== PADDING || at === 0 || this.#publishedAt <= capacity)
        throw corruptFrame('ring', at, length);
      this.#at = capacity;
    }
  }

  /**
   * Whether the current frame is still intact. Call this after using its bytes. If the result is false, the writer may
   * have overwritten them: `lapped` is set, and the caller must undo everything that it derived from the bytes.
   */
  intact(): boolean {
    return this.#isUnclaimed(this.#frameStride);
  }

  /** Like intact(), but for all frames since the one at `framePosition`, with a single check. */
  intactSince(framePosition: number): boolean {
    return this.#isUnclaimed(Math.floor(framePosition / this.#strideBytes) | 0);
  }

  /** Moves to a position where a frame begins. If that frame was already overwritten, next() sets `lapped`. */
  seek(position: number): void {
    const published = loadPosition(this.#words, PUBLISHED);
    if (!Number.isSafeInteger(position) || position < 0 || position % FRAME_ALIGNMENT !== 0) {
      throw new RangeError(`A position in a ring must be a multiple of ${FRAME_ALIGNMENT}, not ${position}.`);
    }
    if (position > published) {
      throw new RangeError(`Position ${position} is after the end of the ring, which is ${published}.`);
    }
    this.#moveTo(position);
  }

  /** Skips all frames that are already published. */
  seekToEnd(): void {
    this.#moveTo(loadPosition(this.#words, PUBLISHED));
  }

  /** Whether there is a frame to read, or the reader is lapped. */
  hasWork(): boolean {
    return this.lapped || loadPosition(this.#words, PUBLISHED) !== this.#lap + this.#at;
  }

  #moveTo(position: number): void {
    this.#at = position % this.#capacity;
    this.#lap = position - this.#at;
    this.#lapStrides = (this.#lap / this.#strideBytes) | 0;
    this.#publishedAt = this.#at;
    this.#frameStride = (this.#lapStrides + (this.#at >> this.#strideShift)) | 0;
    this.framePosition = position;
    this.length = 0;
    this.lapped = false;
  }

  #beginLap(): void {
    this.#lap += this.#capacity;
    this.#lapStrides = (this.#lapStrides + this.#stridesPerLap) | 0;
    this.#publishedAt -= this.#capacity;
    this.#at = 0;
  }

  /** Checks for newly published frames. False if there are none, or so many that this reader is lapped. */
  #pollPublished(): boolean {
    // After this atomic load, all bytes of the published frames are visible to this thread.
    const lag = loadPosition(this.#words, PUBLISHED) - this.#lap - this.#at;
    if (lag === 0) return false;
    if (lag < 0 || lag > this.#capacity) {
      this.lapped = true;
      return false;
    }
    this.#publishedAt = this.#at + lag;
    return true;
  }

  /**
   * Validates the preceding reads of the bytes from this stride on. If the writer has claimed those bytes for
   * overwriting, sets `lapped` and returns false.
   */
  #isUnclaimed(stride: number): boolean {
    fenceReadsBeforeLoad();
    // With the fence, this load is ordered after the reads that it confirms.
    const ahead = (Atomics.load(this.#words, CLAIMED) - stride) >>> 0;
    if (ahead <= this.#stridesPerLap) return true;
    this.lapped = true;
    return false;
  }
}
