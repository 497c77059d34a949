/**
 * Table-driven CRC-32C in plain TypeScript. It is the reference for the WebAssembly kernel, and is faster than the
 * kernel for short inputs.
 */

const POLYNOMIAL_REVERSED = 0x82f63b78;
const TABLE_WORDS = 256;

/**
 * Eight lookup tables for the slicing-by-8 algorithm, in one array. Entry b of table t is the CRC register after
 * processing the byte b followed by t zero bytes.
 */
const tables = makeTables();

function makeTables(): Int32Array {
  const entries = new Int32Array(8 * TABLE_WORDS);
  for (let byte = 0; byte < TABLE_WORDS; byte++) {
    let register = byte;
    for (let bit = 0; bit < 8; bit++) {
      register = (register >>> 1) ^ (POLYNOMIAL_REVERSED & -(register & 1));
    }
    entries[byte] = register;
  }
  for (let at = TABLE_WORDS; at < entries.length; at++) {
    const register = entries[at - TABLE_WORDS] as number;
    entries[at] = (entries[register & 0xff] as number) ^ (register >>> 8);
  }
  return entries;
}

/** Returns the CRC-32C of a range of the bytes. To checksum data in parts, pass the previous result as `seed`. */
export function crc32cByTable(bytes: Uint8Array, seed = 0, from = 0, to = bytes.length): number {
  let register = ~seed;
  let at = from;
  for (const whole = to - 7; at < whole; at += 8) {
    register =
      (tables[1792 + ((bytes[at] as number) ^ (register & 0xff))] as number) ^
      (tables[1536 + ((bytes[at + 1] as number) ^ ((register >>> 8) & 0xff))] as number) ^
      (tables[1280 + ((bytes[at + 2] as number) ^ ((register >>> 16) & 0xff))] as number) ^
      (tables[1024 + ((bytes[at + 3] as number) ^ (register >>> 24))] as number) ^
      (tables[768 + (bytes[at + 4] as number)] as number) ^
      (tables[512 + (bytes[at + 5] as number)] as number) ^
      (tables[256 + (bytes[at + 6] as number)] as number) ^
      (tables[bytes[at + 7] as number] as number);
  }
  for (; at < to; at++) {
    register = (tables[(register ^ (bytes[at] as number)) & 0xff] as number) ^ (register >>> 8);
  }
  return ~register >>> 0;
}
