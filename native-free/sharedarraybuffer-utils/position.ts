// A 64-bit position in shared memory, read and written as a JavaScript number (0 .. 2^53 - 1).
//
//   int32 word   0            1           2           3
//              +------------+-----------+-----------+---------+
//              | tag        | low bits  | low bits  | (unused)|
//              |            | slot 0    | slot 1    |         |
//              +------------+-----------+-----------+---------+
//   tag:  bit 31 ........ 21   20 ................... 0
//         version (11 bits)    bits 32-52 of the value
//         its top bit picks the slot that holds the value's low 32 bits
//
// One thread writes, and any number of threads read. As long as the high bits do not change, which is for 4
// GiB of progress, a store is one atomic store into the slot in use. When they change, the low bits go into
// the other slot. Then one store of the tag selects that slot and brings the new high bits and a new version.
// So a writer that dies never leaves half a value, and readers never wait for it: whatever the tag selects is
// complete. Positions may change by any amount, also backwards.
//
// The version wraps after 2048 changes of the high bits. A reader could only be fooled if it was suspended
// between two consecutive loads for exactly a multiple of 2048 such changes that end at the same high bits.

/** The size of a position. Aligned to it, a position never crosses a cache line. */
export const POSITION_BYTES = 16;

/** The exclusive upper bound of a position. */
export const POSITION_END = 2 ** 53;

const HIGH_STEP = 2 ** 32;
const HIGH_MASK = 0x1f_ffff;
const VERSION_STEP = HIGH_MASK + 1;
/** The top bit of the version, which selects the slot. */
const SLOT_FLIP = 1 << 31;

/** Stores a position and publishes all earlier writes of this thread. Only the single writer may call it. */
export function storePosition(int32: Int32Array, index: number, value: number): void {
  if (!(value >= 0 && value < POSITION_END)) throw positionError(value);
  const high = (value / HIGH_STEP) >>> 0;
  // Plain load: only this thread writes the tag.
  const tag = int32[index];
  if ((tag & HIGH_MASK) === high) {
    // Publishes: all earlier writes of this thread are ordered before the new low bits.
    Atomics.store(int32, index + 1 + (tag >>> 31), value | 0);
  } else {
    storeWithNewTag(int32, index, value | 0, nextTag(tag, high));
  }
}

/** Returns the latest complete value. Later reads of this thread are ordered after it. */
export function loadPosition(int32: Int32Array, index: number): number {
  for (;;) {
    const tag = Atomics.load(int32, index);
    const low = Atomics.load(int32, index + 1 + (tag >>> 31));
    // If the tag has not changed, the slot belonged to it throughout. This loop repeats only if the high bits
    // have changed in between, never because a writer has died.
    if (Atomics.load(int32, index) === tag) return (tag & HIGH_MASK) * HIGH_STEP + (low >>> 0);
  }
}

/** Flips the slot. The other ten bits of the version count up whenever slot 0 is next. */
function nextTag(tag: number, high: number): number {
  const version = tag & ~HIGH_MASK;
  const flipped = version ^ SLOT_FLIP;
  const counted = flipped < 0 ? flipped : (flipped + VERSION_STEP) & ~SLOT_FLIP;
  return counted | high;
}

function storeWithNewTag(int32: Int32Array, index: number, low: number, tag: number): void {
  // No reader of the current tag reads this slot. The store is atomic, so that it becomes visible after the
  // previous tag, which still used the slot.
  Atomics.store(int32, index + 1 + (tag >>> 31), low);
  // Publishes: the low bits and all earlier writes of this thread are ordered before the tag that selects
  // them.
  Atomics.store(int32, index, tag);
}

function positionError(value: number): RangeError {
  return new RangeError(`A position must be a number from 0 to 2^53 - 1, not ${value}.`);
}
