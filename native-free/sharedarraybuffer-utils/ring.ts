// A broadcast ring: one thread writes, and any number of threads read at their own pace. The writer never
// waits. A reader that falls behind by nearly the capacity is lapped, detects it, and continues elsewhere.
//
//   byte 0      published   position up to which frames may be read        writer: the ring's writer
//   byte 128    claimed     stride up to which the writer may be writing   writer: the ring's writer
//   byte 264    frames      see frames.ts                                  writer: the ring's writer
//
// A position counts all bytes ever written. Modulo the capacity it is a place in the ring.
//
//        position - capacity                          published       claimed
//   ---------|-------------------------------------------|---------------|------>
//      gone  |  may be gone | whole frames               | being written |
//            ^              ^
//            |              claimed - capacity: where intact frames begin
//
// The writer announces which bytes it will overwrite, writes them, and publishes. A reader uses the bytes in
// place and checks afterwards that they were intact: it reads `claimed` after the bytes, and if that has not
// reached them, nothing was written over them in the meantime. fence.ts explains why this order holds.
// `claimed` moves in strides of up to 64 KiB, so that announcing costs one store and one fence for many
// frames. It is counted in strides to fit into one word. It is ambiguous only for a reader that was suspended
// within a frame while the writer wrote 2^32 strides, which is a quarter of a pebibyte for rings from 1 MiB
// on.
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

/** The size of a ring. Its memory must be zeroed and 64-byte aligned. */
export function ringBytes(capacity: number): number {
  checkCapacity('ring', capacity);
  return framedRegionBytes(RING_LAYOUT.bytes, capacity);
}

/** Empties a ring, or turns used memory into one. No reader or writer may be attached. */
export function clearRing(buffer: SharedArrayBuffer, byteOffset: number, capacity: number): void {
  const words = regionWords('ring', buffer, byteOffset, ringBytes(capacity));
  storePosition(words, PUBLISHED, 0);
  Atomics.store(words, CLAIMED, 0);
}

/** A quarter of the capacity. Longer messages would lap even readers that are not slow. */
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
  /** Byte offset in the buffer of the first frame of a lap. */
  readonly #framesOffset: number;
  readonly #capacity: number;
  readonly #strideBytes: number;
  /** Position at which the current lap began. */
  #lap: number;
  /** End of the committed frames, relative to the lap. */
  #at: number;
  /** End of the claimed bytes, relative to the lap. May be in the next lap. */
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
   * Reserves space for a message of up to `length` bytes, and returns the payload's byte offset in the
   * buffer, a multiple of 16. An uncommitted reservation is replaced by the next.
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

  /** Makes all committed frames visible. Ring the readers' bells afterwards. */
  publish(): void {
    const position = this.#lap + this.#at;
    if (position === this.#published) return;
    this.#published = position;
    // Publishes: headers and payloads are ordered before the position that lets readers see them.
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
  /** Position at which the next frame's lap began, also in strides modulo 2^32. */
  #lap = 0;
  #lapStrides = 0;
  /** Start of the next frame, relative to that lap. */
  #at = 0;
  /** End of the published frames when last checked, relative to that lap. */
  #publishedAt = 0;
  /** Current frame: the stride in which it begins, modulo 2^32. */
  #frameStride = 0;

  /** Starts at `position`, where a frame must begin, or at the end of what is published. */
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

  /** Where the next frame begins. A reader that starts there later misses nothing. */
  get position(): number {
    return this.#lap + this.#at;
  }

  /**
   * Moves to the next frame. Returns false if none is published or the reader is lapped. The frame's length,
   * offset and kind are then valid; check intact() after using the payload. Throws a CorruptFrameError,
   * without moving, if the frame header is invalid.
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
      // Padding is always followed by a frame, so it is never the last thing published.
      if (length !== PADDING || at === 0 || this.#publishedAt <= capacity)
        throw corruptFrame('ring', at, length);
      this.#at = capacity;
    }
  }

  /**
   * Call this after using the bytes of the current frame. False if they may have been overwritten: then
   * everything derived from them must be undone, and the reader is lapped.
   */
  intact(): boolean {
    return this.#isUnclaimed(this.#frameStride);
  }

  /** Like intact(), but for all frames since the one at `framePosition`, with a single check. */
  intactSince(framePosition: number): boolean {
    return this.#isUnclaimed(Math.floor(framePosition / this.#strideBytes) | 0);
  }

  /** Moves to a position where a frame begins. If it is too old, next() finds the reader lapped. */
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
    // Orders the writer's bytes before our reads of them.
    const lag = loadPosition(this.#words, PUBLISHED) - this.#lap - this.#at;
    if (lag === 0) return false;
    if (lag < 0 || lag > this.#capacity) {
      this.lapped = true;
      return false;
    }
    this.#publishedAt = this.#at + lag;
    return true;
  }

  /** Whether the bytes from this stride on were still unclaimed when the preceding reads completed. */
  #isUnclaimed(stride: number): boolean {
    fenceReadsBeforeLoad();
    // With the fence, this load is ordered after the reads that it confirms.
    const ahead = (Atomics.load(this.#words, CLAIMED) - stride) >>> 0;
    if (ahead <= this.#stridesPerLap) return true;
    this.lapped = true;
    return false;
  }
}
