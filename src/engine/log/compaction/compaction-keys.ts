import { Buffer } from 'node:buffer';

const MIN_SLOTS = 1024;
/** A slot holds a hash, a key position and an offset. */
const SLOT_BYTES = 16;
/** At least a third of the slots stays empty, so that chains are short. */
const MAX_LOAD_FACTOR = 2 / 3;
/** Up to this size a loop over the bytes is faster than the call that copies or compares them. */
const SHORT_KEY_BYTES = 64;
const LENGTH_BYTES = 4;

/**
 * Maps each key to its last offset in the dirty (not yet compacted) part of a log.
 *
 * This hash table stores whole keys. If it stored only their hashes, a collision would lose a record forever. A
 * stronger hash is not worthwhile: the hashes in native-free do not resist deliberate collisions, MD5 costs a
 * microsecond per key, and most keys are hardly longer than a 128-bit hash. A slot of the table consists of:
 *
 *   hashes[slot]         32 bits of hash, so that a chain is walked without looking at keys
 *   keyPositions[slot]   the key's position in `keys`, plus one; 0 is an empty slot
 *   offsets[slot]        the last offset
 */
export class KeyOffsets {
  readonly #maxBytes: number;
  #hashes = new Int32Array(MIN_SLOTS);
  #keyPositions = new Uint32Array(MIN_SLOTS);
  #offsets = new Float64Array(MIN_SLOTS);
  /** The keys one after the other, each with its length in four bytes before it. */
  #keys = Buffer.allocUnsafeSlow(MIN_SLOTS * SLOT_BYTES);
  #keysEnd = 0;
  #count = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get count(): number {
    return this.#count;
  }

  /** Whether `count` more keys of `keyBytes` in total fit. They always fit into an empty table. */
  hasCapacityFor(count: number, keyBytes: number): boolean {
    if (this.#count === 0) return true;
    const tableBytes = slotsFor(this.#count + count) * SLOT_BYTES;
    return tableBytes + this.#keysEnd + count * LENGTH_BYTES + keyBytes <= this.#maxBytes;
  }

  /** Sets the key's last offset. Offsets must come in ascending order. */
  put(bytes: Uint8Array, from: number, length: number, offset: number): void {
    if (this.#count >= this.#hashes.length * MAX_LOAD_FACTOR) this.#growTable();
    const hash = hashOf(bytes, from, length);
    const slot = this.#find(hash, bytes, from, length);
    this.#offsets[slot] = offset;
    if (this.#keyPositions[slot] !== 0) return;
    this.#hashes[slot] = hash;
    this.#keyPositions[slot] = this.#addKey(bytes, from, length) + 1;
    this.#count += 1;
  }

  /** Returns the key's last offset, or -1 if the key is unknown. */
  get(bytes: Uint8Array, from: number, length: number): number {
    const slot = this.#find(hashOf(bytes, from, length), bytes, from, length);
    return this.#keyPositions[slot] === 0 ? -1 : this.#offsets[slot];
  }

  /** Returns the key's slot, or the empty slot where it belongs. */
  #find(hash: number, bytes: Uint8Array, from: number, length: number): number {
    const mask = this.#hashes.length - 1;
    let slot = hash & mask;
    while (this.#keyPositions[slot] !== 0) {
      if (this.#hashes[slot] === hash && this.#isKey(this.#keyPositions[slot] - 1, bytes, from, length))
        break;
      slot = (slot + 1) & mask;
    }
    return slot;
  }

  #isKey(keyPosition: number, bytes: Uint8Array, from: number, length: number): boolean {
    const keys = this.#keys;
    if (keys.readUInt32LE(keyPosition) !== length) return false;
    const start = keyPosition + LENGTH_BYTES;
    if (length > SHORT_KEY_BYTES) {
      return keys.compare(bytes, from, from + length, start, start + length) === 0;
    }
    for (let index = 0; index < length; index++) {
      if (keys[start + index] !== bytes[from + index]) return false;
    }
    return true;
  }

  #addKey(bytes: Uint8Array, from: number, length: number): number {
    const keyPosition = this.#keysEnd;
    const end = keyPosition + LENGTH_BYTES + length;
    if (end > this.#keys.length) this.#growKeys(end);
    const keys = this.#keys;
    keys.writeUInt32LE(length, keyPosition);
    const start = keyPosition + LENGTH_BYTES;
    if (length > SHORT_KEY_BYTES) keys.fill(bytes.subarray(from, from + length), start, end);
    else for (let index = 0; index < length; index++) keys[start + index] = bytes[from + index];
    this.#keysEnd = end;
    return keyPosition;
  }

  #growKeys(needed: number): void {
    const available = this.#maxBytes - this.#hashes.length * SLOT_BYTES;
    const larger = Buffer.allocUnsafeSlow(Math.max(needed, Math.min(available, this.#keys.length * 2)));
    this.#keys.copy(larger, 0, 0, this.#keysEnd);
    this.#keys = larger;
  }

  #growTable(): void {
    const hashes = this.#hashes;
    const keyPositions = this.#keyPositions;
    const offsets = this.#offsets;
    const slots = hashes.length * 2;
    this.#hashes = new Int32Array(slots);
    this.#keyPositions = new Uint32Array(slots);
    this.#offsets = new Float64Array(slots);
    for (let old = 0; old < hashes.length; old++) {
      if (keyPositions[old] === 0) continue;
      let slot = hashes[old] & (slots - 1);
      while (this.#keyPositions[slot] !== 0) slot = (slot + 1) & (slots - 1);
      this.#hashes[slot] = hashes[old];
      this.#keyPositions[slot] = keyPositions[old];
      this.#offsets[slot] = offsets[old];
    }
  }
}

/**
 * Returns the number of slots for this many keys. put() doubles the table just before it would be too full.
 */
function slotsFor(count: number): number {
  let slots = MIN_SLOTS;
  while (count > slots * MAX_LOAD_FACTOR) slots *= 2;
  return slots;
}

/**
 * Hashes a key with FNV-1a and the finalizer of murmur3, which spreads it to the low bits. Unlike the hashes
 * in native-free, this needs no view of the key: for short keys, creating a view costs more than hashing.
 */
function hashOf(bytes: Uint8Array, from: number, length: number): number {
  let hash = 0x811c9dc5;
  for (let at = from; at < from + length; at++) hash = Math.imul(hash ^ bytes[at], 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}
