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
// One thread writes, and any number of threads read. A position may change by any amount, and may decrease.
//
// Usually the high bits stay the same, and the writer only stores the low bits in the current slot. If the high bits
// change, the writer first stores the low bits in the other slot. It then stores a new tag, which switches the slot,
// the high bits and the version in one step. The tag therefore always selects a complete value, even if the writer dies
// halfway, and readers never have to wait.
//
// The version wraps after 2048 changes of the high bits. A reader could get a wrong value only if an exact multiple of
// 2048 such changes happened between its two loads of the tag, and the high bits ended up the same.

/** The size of a position. A position that is aligned to this size never crosses a cache line. */
export const POSITION_BYTES = 16;

/** The exclusive upper bound of a position. */
export const POSITION_END = 2 ** 53;

const HIGH_STEP = 2 ** 32;
const HIGH_MASK = 0x1f_ffff;
const VERSION_STEP = HIGH_MASK + 1;
/** The top bit of the version, which selects the slot. */
const SLOT_FLIP = 1 << 31;

/**
 * Stores a position. A thread that loads the new value also sees all earlier writes of this thread. Only the position's
 * single writer may call this.
 */
export function storePosition(int32: Int32Array, index: number, value: number): void {
  if (!(value >= 0 && value < POSITION_END)) throw positionError(value);
  const high = (value / HIGH_STEP) >>> 0;
  // Plain load: only this thread writes the tag.
  const tag = int32[index];
  if ((tag & HIGH_MASK) === high) {
    // The high bits are unchanged, so one atomic store of the low bits is enough.
    Atomics.store(int32, index + 1 + (tag >>> 31), value | 0);
  } else {
    storeWithNewTag(int32, index, value | 0, nextTag(tag, high));
  }
}

/** Loads a position. Afterwards, this thread also sees everything that the writer wrote before storing that value. */
export function loadPosition(int32: Int32Array, index: number): number {
  for (;;) {
    const tag = Atomics.load(int32, index);
    const low = Atomics.load(int32, index + 1 + (tag >>> 31));
    // If the tag is unchanged, the low bits belong to its high bits. Otherwise the writer changed the high bits between
    // the two loads, so try again. A dead writer cannot make this loop spin.
    if (Atomics.load(int32, index) === tag) return (tag & HIGH_MASK) * HIGH_STEP + (low >>> 0);
  }
}

/** Returns the next tag, which selects the other slot. The version's ten-bit counter grows on each return to slot 0. */
function nextTag(tag: number, high: number): number {
  const version = tag & ~HIGH_MASK;
  const flipped = version ^ SLOT_FLIP;
  const counted = flipped < 0 ? flipped : (flipped + VERSION_STEP) & ~SLOT_FLIP;
  return counted | high;
}

function storeWithNewTag(int32: Int32Array, index: number, low: number, tag: number): void {
  // Fill the slot that the current tag does not select. A slow reader may still read this slot with an older tag. The
  // store is atomic, so that a reader that sees these bits also sees that its tag is outdated.
  Atomics.store(int32, index + 1 + (tag >>> 31), low);
  // A reader that sees the new tag also sees the low bits, and all earlier writes of this thread.
  Atomics.store(int32, index, tag);
}

function positionError(value: number): RangeError {
  return new RangeError(`A position must be a number from 0 to 2^53 - 1, not ${value}.`);
}
