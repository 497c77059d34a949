/** Helpers for LZ4 and Snappy: finding repeated bytes (matches), and fast copies that may write past their end. */
import { MATCH_TABLE } from './workspace';

/** Error codes of the decompressors. They are negative to distinguish them from lengths. */
export const CORRUPT: i32 = -1;
export const TOO_LARGE: i32 = -2;
export const TRUNCATED: i32 = -3;

export const MATCH_TABLE_BYTES: usize = 16384;

/**
 * Clears the match table. A cleared entry points to position 0 of the input. That is harmless, because the compressors
 * compare the actual bytes before they use a match.
 */
export function clearMatches(workspace: usize): void {
  memory.fill(workspace + MATCH_TABLE, 0, MATCH_TABLE_BYTES);
}

/** Hashes four bytes of input by multiplication, and returns the address of their entry in the match table. */
// @ts-ignore: decorator
@inline
export function slotOf<Entry>(table: usize, word: u32): usize {
  const shift: u32 = sizeof<Entry>() == 2 ? 19 : 20;
  return table + ((<usize>((word * 0x9e3779b1) >> shift)) << (sizeof<Entry>() == 2 ? 1 : 2));
}

/** Returns how many consecutive bytes are equal at `a` and at the later address `b`. Stops when `b` reaches `end`. */
// @ts-ignore: decorator
@inline
export function alike(a: usize, b: usize, end: usize): usize {
  const start = b;
  while (end - b >= 8) {
    const difference = load<u64>(a) ^ load<u64>(b);
    if (difference != 0) return b - start + (<usize>ctz(difference) >> 3);
    a += 8;
    b += 8;
  }
  while (b < end && load<u8>(a) == load<u8>(b)) {
    a++;
    b++;
  }
  return b - start;
}

/** Copies eight bytes at a time. Reads and writes may overrun by up to seven bytes, or by eight if `length` is 0. */
// @ts-ignore: decorator
@inline
export function copyByEights(to: usize, from: usize, length: usize): void {
  const end = to + length;
  do {
    store<u64>(to, load<u64>(from));
    to += 8;
    from += 8;
  } while (to < end);
}

/** Copies 16 bytes at a time. Reads and writes may overrun by up to 15 bytes, or by 16 if `length` is 0. */
// @ts-ignore: decorator
@inline
export function copyBySixteens(to: usize, from: usize, length: usize): void {
  const end = to + length;
  do {
    v128.store(to, v128.load(from));
    to += 16;
    from += 16;
  } while (to < end);
}

/**
 * Decodes a match: copies `length` bytes to `to`, from `distance` bytes earlier in the output. If the distance is
 * shorter than the length, the bytes repeat as a pattern. Vector copies can overrun by 15 bytes, so close to the
 * output's `capacity`, the last bytes are copied one at a time.
 */
// @ts-ignore: decorator
@inline
export function repeat(to: usize, distance: usize, length: usize, capacity: usize): void {
  const wide = capacity - length >= 16 ? length : length > 16 ? length - 16 : 0;
  if (wide > 0) {
    if (distance >= 16) copyBySixteens(to, to - distance, wide);
    else repeatPattern(to, distance, wide);
  }
  for (let at = to + wide, end = to + length; at < end; at++) store<u8>(at, load<u8>(at - distance));
}

/** Handles patterns shorter than a vector: doubles the pattern until whole vectors can be copied from it. */
function repeatPattern(to: usize, distance: usize, length: usize): void {
  const end = to + length;
  if (distance == 1) {
    const filled = i8x16.splat(load<u8>(to - 1));
    do {
      v128.store(to, filled);
      to += 16;
    } while (to < end);
    return;
  }
  let period = distance;
  while (period < 16 && to < end) {
    // Only the first `period` bytes of this store are sure to be correct. The next store overwrites the rest.
    v128.store(to, v128.load(to - period));
    to += period;
    period <<= 1;
  }
  while (to < end) {
    v128.store(to, v128.load(to - period));
    to += 16;
  }
}
