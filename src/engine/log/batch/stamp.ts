// Kafka's CRC does not cover the offset, length, leader epoch or partition of a batch. So a log mixes a hash of these
// values, the *stamp*, into the CRC field of each batch that it stores:
//
//   stored CRC = Kafka's CRC XOR stamp(topic id, partition, base offset, length, leader epoch)
//
// A batch that matches its stamped CRC was written for that offset of that log, wherever it is found. The *seed* is a
// hash of the topic id and the partition (stampSeedOf() in file-names.ts). Clients get Kafka's CRC.
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import { batchBytes, CRC_FROM, MAGIC_AT, readCrc, readInt32, writeCrc } from './record-batch.ts';

/** The seed that turns stamps off, for reading files that Kafka wrote. No Tidemark log has this seed. */
export const NO_STAMP = 0;

/** From MurmurHash2. It is odd, so multiplying by it loses no bits. */
const MULTIPLIER = 0x5bd1e995;

/** Computes the stamp of a batch from the seed and from the batch's base offset, length and leader epoch. */
function stampOf(bytes: Uint8Array, at: number, seed: number): number {
  if (seed === NO_STAMP) return 0;
  let hash = seed;
  for (let field = 0; field < MAGIC_AT; field += 4) {
    hash = Math.imul(hash ^ readInt32(bytes, at + field), MULTIPLIER);
    hash ^= hash >>> 15;
  }
  // A stamp of 0 would leave the CRC unchanged, so an unstamped batch would pass for a stamped batch.
  return hash || 1;
}

/** Returns Kafka's CRC of a stored batch. It is not computed from the records, so a corrupt batch stays corrupt. */
export function readUnstampedCrc(bytes: Uint8Array, at: number, seed: number): number {
  return (readCrc(bytes, at) ^ stampOf(bytes, at, seed)) >>> 0;
}

/** Stamps a batch whose header is otherwise final, and returns `bytes`. */
export function stamp<T extends Uint8Array>(bytes: T, at: number, seed: number): T {
  writeCrc(bytes, at, (readCrc(bytes, at) ^ stampOf(bytes, at, seed)) >>> 0);
  return bytes;
}

/**
 * Removes the stamps of the batches between two positions, which restores Kafka's CRCs. It changes `bytes`, so pass a
 * copy: a read from an in-memory log returns the log's own memory.
 */
export function unstamp(bytes: Uint8Array, from: number, to: number, seed: number): void {
  // XOR is its own inverse.
  for (let at = from; at < to; at += batchBytes(bytes, at)) stamp(bytes, at, seed);
}

export function matchesStampedCrc(bytes: Uint8Array, at: number, seed: number): boolean {
  const crc = crc32c(bytes.subarray(at + CRC_FROM, at + batchBytes(bytes, at)));
  return crc === readUnstampedCrc(bytes, at, seed);
}
