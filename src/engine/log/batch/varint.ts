// Kafka's variable-length integers: zigzag (0, -1, 1, -2 ... become 0, 1, 2, 3 ...), then seven bits to a
// byte, lowest group first, the top bit set on every byte but the last.
//
//   varint   a 32-bit value,  1 to 5 bytes    lengths, counts, offset deltas
//   varlong  a 64-bit value,  1 to 10 bytes   timestamp deltas
import { CorruptBatchError } from './record-batch.ts';

export function varintBytes(value: number): number {
  const zigzag = ((value << 1) ^ (value >> 31)) >>> 0;
  return zigzag < 0x80 ? 1 : groupsOf(zigzag);
}

/** Returns the position after the varint. The caller ensures that it fits. */
export function writeVarint(bytes: Uint8Array, at: number, value: number): number {
  const zigzag = ((value << 1) ^ (value >> 31)) >>> 0;
  // Most deltas take one byte, and most lengths two. These need no loop.
  if (zigzag < 0x80) {
    bytes[at] = zigzag;
    return at + 1;
  }
  if (zigzag < 0x4000) {
    bytes[at] = zigzag | 0x80;
    bytes[at + 1] = zigzag >>> 7;
    return at + 2;
  }
  return writeGroups(bytes, at, zigzag);
}

/** `value` may be any safe integer. */
export function varlongBytes(value: number): number {
  if ((value | 0) === value) return varintBytes(value);
  const sign = value < 0 ? -1 : 0;
  const high = zigzagHigh(value, sign);
  if (high === 0) return groupsOf(zigzagLow(value, sign));
  // Four groups come from the low word. The fifth has its last four bits and the first three of the high
  // word.
  return high < 0x8 ? 5 : 5 + groupsOf(high >>> 3);
}

/** Returns the position after the varlong. The caller ensures that it fits. */
export function writeVarlong(bytes: Uint8Array, at: number, value: number): number {
  if ((value | 0) === value) return writeVarint(bytes, at, value);
  const sign = value < 0 ? -1 : 0;
  const high = zigzagHigh(value, sign);
  const low = zigzagLow(value, sign);
  if (high === 0) return writeGroups(bytes, at, low);
  bytes[at] = low | 0x80;
  bytes[at + 1] = (low >>> 7) | 0x80;
  bytes[at + 2] = (low >>> 14) | 0x80;
  bytes[at + 3] = (low >>> 21) | 0x80;
  const fifth = (low >>> 28) | ((high & 0x7) << 4);
  if (high < 0x8) {
    bytes[at + 4] = fifth;
    return at + 5;
  }
  bytes[at + 4] = fifth | 0x80;
  return writeGroups(bytes, at + 5, high >>> 3);
}

/** Returns the number of seven-bit groups in an unsigned 32-bit value, at least one. */
function groupsOf(unsigned: number): number {
  if (unsigned < 0x4000) return unsigned < 0x80 ? 1 : 2;
  if (unsigned < 0x200000) return 3;
  return unsigned < 0x10000000 ? 4 : 5;
}

function writeGroups(bytes: Uint8Array, at: number, unsigned: number): number {
  let rest = unsigned;
  let next = at;
  while (rest >= 0x80) {
    bytes[next++] = rest | 0x80;
    rest >>>= 7;
  }
  bytes[next++] = rest;
  return next;
}

// JavaScript converts numbers to 32 bits modulo 2^32, exactly. So both halves of a 64-bit zigzag are computed
// without BigInt.
function zigzagLow(value: number, sign: number): number {
  return (((value | 0) << 1) ^ sign) >>> 0;
}

function zigzagHigh(value: number, sign: number): number {
  const high = Math.floor(value / 4294967296);
  return (((high << 1) | ((value >>> 31) & 1)) ^ sign) >>> 0;
}

/**
 * Reads fields from untrusted bytes. Every read is checked against `end`. An integer that does not fit its
 * type throws a CorruptBatchError instead of being truncated.
 */
export class VarintReader {
  bytes: Uint8Array;
  at: number;
  /** The position at which reading must stop. It must not exceed `bytes.length`. */
  end: number;

  constructor(bytes: Uint8Array, at: number, end: number) {
    this.bytes = bytes;
    this.at = at;
    this.end = end;
  }

  readByte(): number {
    if (this.at >= this.end) throw new CorruptBatchError('A record ends in the middle of a field.');
    return this.bytes[this.at++];
  }

  readVarint(): number {
    const byte = this.readByte();
    return byte < 0x80 ? (byte >>> 1) ^ -(byte & 1) : this.#readLongVarint(byte);
  }

  /** The result is exact up to 2^53. */
  readVarlong(): number {
    const byte = this.readByte();
    return byte < 0x80 ? (byte >>> 1) ^ -(byte & 1) : this.#readLongVarlong(byte);
  }

  #readLongVarint(first: number): number {
    let zigzag = first & 0x7f;
    for (let shift = 7; shift < 28; shift += 7) {
      const byte = this.readByte();
      zigzag |= (byte & 0x7f) << shift;
      if (byte < 0x80) return (zigzag >>> 1) ^ -(zigzag & 1);
    }
    const last = this.readByte();
    if (last > 0x0f) throw new CorruptBatchError('A variable-length integer does not fit 32 bits.');
    zigzag |= last << 28;
    return (zigzag >>> 1) ^ -(zigzag & 1);
  }

  #readLongVarlong(first: number): number {
    let low = first & 0x7f;
    let high = 0;
    for (let group = 1; group < 10; group++) {
      const byte = this.readByte();
      const bits = byte & 0x7f;
      if (group < 4) {
        low |= bits << (7 * group);
      } else if (group === 4) {
        low |= bits << 28;
        high = bits >>> 4;
      } else {
        high |= bits << (7 * group - 32);
      }
      // The first nine groups hold 63 bits, so the tenth group may only be 0 or 1.
      if (group === 9 && byte > 1) break;
      if (byte < 0x80) return unzigzag(low, high);
    }
    throw new CorruptBatchError('A variable-length integer does not fit 64 bits.');
  }
}

function unzigzag(low: number, high: number): number {
  const sign = -(low & 1);
  const lowWord = ((low >>> 1) | (high << 31)) ^ sign;
  return ((high >>> 1) ^ sign) * 4294967296 + (lowWord >>> 0);
}
