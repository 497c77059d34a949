/*
 * Computes CRC-32C by "folding": XOR operations shorten the message without changing its checksum, until the rest is
 * short enough for lookup tables. Below, adding means XOR, and the "register" is the running value of the CRC.
 *
 * The polynomial P of CRC-32C divides Q = x^209 + x^144 + x^54 + x^39 + x^14 + 1. Squaring is linear over
 * GF(2), so P also divides Q(X) for X = x^8, x^16, ... x^128. With X = x^128 the message is a sequence of
 * 16-byte words. A word w at index i can be removed if it is added to the words that lie 65, 155, 170, 195
 * and 209 places further on:
 *
 *      i                 i+65          i+155  i+170  i+195  i+209
 *      w ---- removed -> ^w            ^w     ^w     ^w     ^w
 *
 * Instead of writing each word to five later places, the code reads five earlier words for each word m[i] of the
 * message. This is called "completing" the word:
 *
 *      completed[i] = m[i] ^ completed[i-65] ^ completed[i-155] ^ ... ^ completed[i-209]
 *
 * Only the last 209 words remain, because all earlier words have been added to later ones. These words are called the
 * "tail". Smaller words (X = x^32, X = x^8) leave a shorter tail. So the code folds with words of 16 bytes, then 4
 * bytes, then 1 byte, and the tables process the last 224 bytes. With every word size, all five distances are at least
 * 16 bytes, so a whole SIMD vector of 16 bytes can be completed in one operation.
 */
import { CRC_TABLES, FOLD, TAIL_OF_1, TAIL_OF_4, TAIL_OF_16 } from './workspace';

const POLYNOMIAL_REVERSED: u32 = 0x82f63b78;
const TABLE_BYTES: usize = 1024;

/**
 * The minimum input length for the fold with each word size, measured in bench/other/kit/codecs. The fold with 16-byte words
 * pays off from about 12 KiB. The other folds pay off as soon as they are possible, which is when the first 209 words
 * do not overlap the last 209.
 */
const FOLD_OF_16_FROM: usize = 12288;
const FOLD_OF_4_FROM: usize = 1680;
const FOLD_OF_1_FROM: usize = 432;

/**
 * The fold with 16-byte words processes one block at a time, and keeps the 209 completed words before the block as its
 * "history". Together, the block and the history fit into the L1 cache.
 */
const HISTORY_BYTES: usize = 209 * 16;
const BLOCK_BYTES: usize = 16384;

/** Writes the sixteen CRC lookup tables into a workspace. */
export function prepareCrc(workspace: usize): void {
  const tables = workspace + CRC_TABLES;
  for (let byte: u32 = 0; byte < 256; byte++) {
    let register = byte;
    for (let bit = 0; bit < 8; bit++) register = (register >> 1) ^ (POLYNOMIAL_REVERSED & (0 - (register & 1)));
    store<u32>(tables + ((<usize>byte) << 2), register);
  }
  for (let at: usize = 0; at < TABLE_BYTES; at += 4) {
    let register = load<u32>(tables + at);
    for (let table: usize = 1; table < 16; table++) {
      register = load<u32>(tables + ((<usize>(register & 0xff)) << 2)) ^ (register >> 8);
      store<u32>(tables + table * TABLE_BYTES + at, register);
    }
  }
}

/** Returns the address of the first table's entry for one byte of `word`. `shift` is the bit position of that byte. */
// @ts-expect-error: decorator
@inline
function entry(tables: usize, word: u32, shift: u32): usize {
  return tables + (((<usize>(word >> shift)) & 0xff) << 2);
}

/** Updates the CRC register with `length` bytes by table lookup, sixteen bytes at a time. */
function throughTables(tables: usize, register: u32, address: usize, length: usize): u32 {
  while (length >= 16) {
    const a = load<u32>(address) ^ register;
    const b = load<u32>(address, 4);
    const c = load<u32>(address, 8);
    const d = load<u32>(address, 12);
    register =
      load<u32>(entry(tables, d, 0), 3 * TABLE_BYTES) ^ load<u32>(entry(tables, d, 8), 2 * TABLE_BYTES) ^ load<u32>(entry(tables, d, 16), 1 * TABLE_BYTES) ^ load<u32>(entry(tables, d, 24), 0 * TABLE_BYTES) ^
      load<u32>(entry(tables, c, 0), 7 * TABLE_BYTES) ^ load<u32>(entry(tables, c, 8), 6 * TABLE_BYTES) ^ load<u32>(entry(tables, c, 16), 5 * TABLE_BYTES) ^ load<u32>(entry(tables, c, 24), 4 * TABLE_BYTES) ^
      load<u32>(entry(tables, b, 0), 11 * TABLE_BYTES) ^ load<u32>(entry(tables, b, 8), 10 * TABLE_BYTES) ^ load<u32>(entry(tables, b, 16), 9 * TABLE_BYTES) ^ load<u32>(entry(tables, b, 24), 8 * TABLE_BYTES) ^
      (load<u32>(entry(tables, a, 0), 15 * TABLE_BYTES) ^ load<u32>(entry(tables, a, 8), 14 * TABLE_BYTES) ^ load<u32>(entry(tables, a, 16), 13 * TABLE_BYTES) ^ load<u32>(entry(tables, a, 24), 12 * TABLE_BYTES));
    address += 16;
    length -= 16;
  }
  while (length > 0) {
    register = load<u32>(entry(tables, register ^ load<u8>(address), 0)) ^ (register >> 8);
    address++;
    length--;
  }
  return register;
}

/**
 * Completes one vector by XORing it with earlier completed data. The five distances (65, 155, 170, 195 and 209 words)
 * are numbered 1 to 5, and only those from `first` to `last` are used. `base` is the address 209 words before the
 * result, because the offset of a load cannot be negative.
 */
// @ts-expect-error: decorator
@inline
function complete<Word>(word: v128, base: usize, first: i32, last: i32): v128 {
  if (first <= 1 && last >= 1) word = v128.xor(word, v128.load(base, 144 * sizeof<Word>()));
  if (first <= 2 && last >= 2) word = v128.xor(word, v128.load(base, 54 * sizeof<Word>()));
  if (first <= 3 && last >= 3) word = v128.xor(word, v128.load(base, 39 * sizeof<Word>()));
  if (first <= 4 && last >= 4) word = v128.xor(word, v128.load(base, 14 * sizeof<Word>()));
  if (first <= 5 && last >= 5) word = v128.xor(word, v128.load(base));
  return word;
}

// @ts-expect-error: decorator
@inline
function completeRun<Word>(source: usize, base: usize, vectors: usize, first: i32, last: i32): void {
  for (let end = source + (vectors << 4); source != end; source += 16, base += 16) {
    v128.store(base, complete<Word>(v128.load(source), base, first, last), 209 * sizeof<Word>());
  }
}

/** Returns the index of the first vector that has a byte at least `distance` words after the start of the message. */
// @ts-expect-error: decorator
@inline
function reached<Word>(distance: usize): usize {
  return (distance * sizeof<Word>()) >> 4;
}

/** Returns the index of the first vector that begins at least `distance` words after the start of the tail. */
// @ts-expect-error: decorator
@inline
function passed<Word>(distance: usize): usize {
  return (distance * sizeof<Word>() + 15) >> 4;
}

/**
 * Completes the first vectors of a message, for which some of the five distances reach back before its start. Returns
 * their length in bytes. `register` is the CRC of any preceding data, and is XORed into the first four bytes.
 */
// @ts-expect-error: decorator
@inline
function foldHead<Word>(source: usize, target: usize, register: u32): usize {
  const base = target - 209 * sizeof<Word>();
  v128.store(target - 16, i32x4.splat(0));
  completeRun<Word>(source, base, reached<Word>(65), 1, 0);
  store<u32>(target, load<u32>(target) ^ register);
  let at = reached<Word>(65) << 4;
  completeRun<Word>(source + at, base + at, reached<Word>(155) - reached<Word>(65), 1, 1);
  at = reached<Word>(155) << 4;
  completeRun<Word>(source + at, base + at, reached<Word>(170) - reached<Word>(155), 1, 2);
  at = reached<Word>(170) << 4;
  completeRun<Word>(source + at, base + at, reached<Word>(195) - reached<Word>(170), 1, 3);
  at = reached<Word>(195) << 4;
  completeRun<Word>(source + at, base + at, reached<Word>(209) - reached<Word>(195), 1, 4);
  return reached<Word>(209) << 4;
}

/** Completes whole vectors in the middle of a message, four at a time. */
// @ts-expect-error: decorator
@inline
function foldMiddle<Word>(source: usize, target: usize, bytes: usize): void {
  let base = target - 209 * sizeof<Word>();
  for (let end = source + (bytes & ~63); source != end; source += 64, base += 64) {
    const a = complete<Word>(v128.load(source), base, 1, 5);
    const b = complete<Word>(v128.load(source, 16), base + 16, 1, 5);
    const c = complete<Word>(v128.load(source, 32), base + 32, 1, 5);
    const d = complete<Word>(v128.load(source, 48), base + 48, 1, 5);
    v128.store(base, a, 209 * sizeof<Word>());
    v128.store(base, b, 209 * sizeof<Word>() + 16);
    v128.store(base, c, 209 * sizeof<Word>() + 32);
    v128.store(base, d, 209 * sizeof<Word>() + 48);
  }
  completeRun<Word>(source, base, (bytes & 63) >> 4, 1, 5);
}

/** Like foldMiddle(), but also copies the input to `copy`. This is cheap, because the input is loaded anyway. */
function copyMiddle(source: usize, target: usize, bytes: usize, copy: usize): void {
  let base = target - HISTORY_BYTES;
  for (let end = source + (bytes & ~63); source != end; source += 64, base += 64, copy += 64) {
    const a = v128.load(source);
    const b = v128.load(source, 16);
    const c = v128.load(source, 32);
    const d = v128.load(source, 48);
    v128.store(copy, a);
    v128.store(copy, b, 16);
    v128.store(copy, c, 32);
    v128.store(copy, d, 48);
    v128.store(base, complete<v128>(a, base, 1, 5), HISTORY_BYTES);
    v128.store(base, complete<v128>(b, base + 16, 1, 5), HISTORY_BYTES + 16);
    v128.store(base, complete<v128>(c, base + 32, 1, 5), HISTORY_BYTES + 32);
    v128.store(base, complete<v128>(d, base + 48, 1, 5), HISTORY_BYTES + 48);
  }
  memory.copy(copy, source, bytes & 63);
  completeRun<v128>(source, base, (bytes & 63) >> 4, 1, 5);
}

// @ts-expect-error: decorator
@inline
function gatherRun<Word>(source: usize, base: usize, tail: usize, from: usize, to: usize, first: i32): void {
  for (let at = from << 4; at < to << 4; at += 16) {
    v128.store(tail + at, complete<Word>(v128.load(source + at), base + at, first, 5));
  }
}

/**
 * Finishes a fold: XORs the earlier completed words into the last 209 words of the message, and writes the result to
 * `tail`. Returns its length in bytes.
 */
// @ts-expect-error: decorator
@inline
function foldTail<Word>(source: usize, target: usize, tail: usize): usize {
  const base = target - 209 * sizeof<Word>();
  v128.store(target, i32x4.splat(0));
  gatherRun<Word>(source, base, tail, 0, passed<Word>(65), 1);
  gatherRun<Word>(source, base, tail, passed<Word>(65), passed<Word>(155), 2);
  gatherRun<Word>(source, base, tail, passed<Word>(155), passed<Word>(170), 3);
  gatherRun<Word>(source, base, tail, passed<Word>(170), passed<Word>(195), 4);
  gatherRun<Word>(source, base, tail, passed<Word>(195), passed<Word>(209), 5);
  return passed<Word>(209) << 4;
}

/**
 * Folds a message down to 209 words, rounded up to whole vectors. Writes them to `tail`, and returns their length in
 * bytes. `bytes` must be a multiple of 16, and at most BLOCK_BYTES.
 */
function foldOnce<Word>(workspace: usize, register: u32, source: usize, bytes: usize, tail: usize): usize {
  const target = workspace + FOLD;
  const taken = bytes - (passed<Word>(209) << 4);
  const head = foldHead<Word>(source, target, register);
  foldMiddle<Word>(source + head, target + head, taken - head);
  return foldTail<Word>(source + taken, target + taken, tail);
}

/** Like foldOnce(), but folds a long message block by block. Also copies the message to `copy`, unless that is 0. */
function foldBlocks(workspace: usize, register: u32, source: usize, bytes: usize, tail: usize, copy: usize): usize {
  const history = workspace + FOLD;
  const block = history + HISTORY_BYTES;
  let left = bytes - HISTORY_BYTES;
  left -= foldHead<v128>(source, history, register);
  if (copy != 0) {
    memory.copy(copy, source, HISTORY_BYTES);
    memory.copy(copy + bytes - HISTORY_BYTES, source + bytes - HISTORY_BYTES, HISTORY_BYTES);
    copy += HISTORY_BYTES;
  }
  source += HISTORY_BYTES;
  while (left > BLOCK_BYTES) {
    if (copy != 0) {
      copyMiddle(source, block, BLOCK_BYTES, copy);
      copy += BLOCK_BYTES;
    } else foldMiddle<v128>(source, block, BLOCK_BYTES);
    memory.copy(history, history + BLOCK_BYTES, HISTORY_BYTES);
    source += BLOCK_BYTES;
    left -= BLOCK_BYTES;
  }
  if (copy != 0) copyMiddle(source, block, left, copy);
  else foldMiddle<v128>(source, block, left);
  return foldTail<v128>(source + left, block + left, tail);
}

/**
 * Updates the CRC register with `length` bytes, a multiple of 16. Uses each fold for which the input is long enough.
 */
function throughFolds(workspace: usize, register: u32, address: usize, length: usize, copy: usize): u32 {
  let source = address;
  let bytes = length;
  if (bytes >= FOLD_OF_16_FROM) {
    const tail = workspace + TAIL_OF_16;
    bytes = foldBlocks(workspace, register, source, bytes, tail, copy);
    source = tail;
    register = 0;
  }
  if (bytes >= FOLD_OF_4_FROM) {
    const tail = workspace + TAIL_OF_4;
    bytes = foldOnce<u32>(workspace, register, source, bytes, tail);
    source = tail;
    register = 0;
  }
  if (bytes >= FOLD_OF_1_FROM) {
    const tail = workspace + TAIL_OF_1;
    bytes = foldOnce<u8>(workspace, register, source, bytes, tail);
    source = tail;
    register = 0;
  }
  return throughTables(workspace + CRC_TABLES, register, source, bytes);
}

/** Updates the CRC register with `length` bytes. The caller inverts the register's bits before and afterwards. */
export function crc32c(workspace: usize, register: u32, address: usize, length: usize): u32 {
  const whole = length & ~15;
  register = throughFolds(workspace, register, address, whole, 0);
  return throughTables(workspace + CRC_TABLES, register, address + whole, length & 15);
}

/**
 * Like crc32c(), but also copies the bytes to `copy`. The two ranges must not overlap. Long inputs are copied and
 * checksummed in a single pass.
 */
export function crc32cCopy(workspace: usize, register: u32, address: usize, length: usize, copy: usize): u32 {
  const whole = length & ~15;
  if (whole < FOLD_OF_16_FROM) {
    memory.copy(copy, address, length);
    return crc32c(workspace, register, copy, length);
  }
  memory.copy(copy + whole, address + whole, length & 15);
  register = throughFolds(workspace, register, address, whole, copy);
  return throughTables(workspace + CRC_TABLES, register, address + whole, length & 15);
}
