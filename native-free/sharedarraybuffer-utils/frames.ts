// What channels and rings have in common: a region of shared memory, and frames for the messages in it.
//
//   region                                                     one frame
//   +--------+---------+------------------------+------+      +--------+-------+---------------+-----+
//   | state  | 8 bytes | frames, capacity bytes | rest |      | length | kind  | payload       | pad |
//   +--------+---------+------------------------+------+      | int32  | int32 | length bytes  |     |
//   0        multiple of 64                                   +--------+-------+---------------+-----+
//                                                             0        4       8
//
// A frame takes a multiple of 16 bytes, including its header. The first frame begins 8 bytes after a multiple of 16, so
// that each payload begins at a multiple of 16 in the buffer.
//
// The area for frames is circular, and one pass through it is called a "lap". A frame never wraps around. If it does
// not fit before the end, a header of length PADDING marks the rest of the lap as empty, and the frame begins the next
// lap.

/** Regions are aligned to the processor's cache lines. */
export const REGION_ALIGNMENT = 64;

const MIN_CAPACITY_BYTES = 64;
const MAX_CAPACITY_BYTES = 2 ** 30;

export function checkCapacity(what: string, capacity: number): void {
  if (!Number.isInteger(capacity) || !Number.isInteger(Math.log2(capacity))) {
    throw new RangeError(`The capacity of a ${what} must be a power of two, not ${capacity}.`);
  }
  if (capacity < MIN_CAPACITY_BYTES || capacity > MAX_CAPACITY_BYTES) {
    throw new RangeError(
      `The capacity of a ${what} must be between ${MIN_CAPACITY_BYTES} and ${MAX_CAPACITY_BYTES} bytes, ` +
        `not ${capacity}.`,
    );
  }
}

/** Validates a region's position and returns an Int32 view of it. */
export function regionWords(
  what: string,
  buffer: SharedArrayBuffer,
  byteOffset: number,
  bytes: number,
): Int32Array<SharedArrayBuffer> {
  if (!(buffer instanceof SharedArrayBuffer)) {
    throw new TypeError(`A ${what} needs a SharedArrayBuffer.`);
  }
  if (!Number.isSafeInteger(byteOffset) || byteOffset < 0 || byteOffset % REGION_ALIGNMENT !== 0) {
    throw new RangeError(
      `A ${what} must begin at a multiple of ${REGION_ALIGNMENT} bytes, not at byte ${byteOffset}.`,
    );
  }
  if (byteOffset + bytes > buffer.byteLength) {
    throw new RangeError(
      `A ${what} of ${bytes} bytes at byte ${byteOffset} does not fit into a buffer of ${buffer.byteLength}.`,
    );
  }
  return new Int32Array(buffer, byteOffset, bytes / 4);
}

export const FRAME_ALIGNMENT = 16;
export const FRAME_HEADER_BYTES = 8;

/** A header with this length means that the rest of the area is empty, and the next frame is at its start. */
export const PADDING = -1;

/** A frame takes (payload length + FRAME_ROUNDING) & FRAME_MASK bytes. */
export const FRAME_ROUNDING = FRAME_HEADER_BYTES + FRAME_ALIGNMENT - 1;
export const FRAME_MASK = ~(FRAME_ALIGNMENT - 1);

/** The offset of the first frame in a region whose state takes `stateBytes`. */
export function firstFrameOffset(stateBytes: number): number {
  return stateBytes + FRAME_HEADER_BYTES;
}

/** The size of a region: its state, the frames, and padding to a multiple of 64. */
export function framedRegionBytes(stateBytes: number, capacity: number): number {
  return stateBytes + capacity + 64;
}

/** Thrown when a reader finds an invalid frame header, which means that something else has overwritten the memory. */
export class CorruptFrameError extends Error {
  readonly code = 'CORRUPT_FRAME';
  override name = 'CorruptFrameError';
}

export function corruptFrame(what: string, at: number, length: number): CorruptFrameError {
  return new CorruptFrameError(`The ${what} is corrupt: a frame at byte ${at} claims a length of ${length}.`);
}

export function messageTooLong(what: string, length: number, maxMessageBytes: number): RangeError {
  return new RangeError(
    `A message for this ${what} must have a length from 0 to ${maxMessageBytes} bytes, not ${length}.`,
  );
}

export function frameTooLong(length: number, reserved: number): RangeError {
  return new RangeError(`A frame with ${reserved} reserved bytes cannot end at ${length}.`);
}
