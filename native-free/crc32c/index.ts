/** CRC-32C (Castagnoli). A WebAssembly kernel checksums a copy of the input in a small per-thread memory. */
import { Buffer } from 'node:buffer';
import { Kernels, WORKSPACE_BYTES } from '../kernels/index.ts';
import { crc32cByTable } from './table.ts';

export { crc32cByTable } from './table.ts';

/** Shorter inputs are checksummed in JavaScript, because copying them to WebAssembly would cost more than it saves. */
const MIN_KERNEL_BYTES = 128;

/** Chunks of this size stay in the L2 cache between the copy and the checksum. */
const CHUNK_BYTES = 65_536;
const PAGE_BYTES = 65_536;

/**
 * TypedArray.set() copies to shared memory a word at a time only if source and destination have the same alignment
 * (address modulo 8). Otherwise it copies byte by byte, which is five times slower. So the scratch memory has a
 * destination view for each of the eight alignments.
 */
const WORD_BYTES = 8;

/** Inputs of at least this length are copied with Buffer.fill(), which does a plain memcpy and is faster than set(). */
const MIN_FILL_BYTES = 4096;

interface Scratch {
  readonly kernels: Kernels;
  readonly views: readonly Buffer[];
}

let scratch: Scratch | undefined;

function createScratch(): Scratch {
  const pages = Math.ceil((WORKSPACE_BYTES + CHUNK_BYTES + WORD_BYTES) / PAGE_BYTES);
  const memory = new WebAssembly.Memory({ initial: pages, maximum: pages, shared: true });
  const views: Buffer[] = [];
  for (let shift = 0; shift < WORD_BYTES; shift++) {
    views.push(Buffer.from(memory.buffer, WORKSPACE_BYTES + shift, CHUNK_BYTES));
  }
  return { kernels: new Kernels(memory, 0), views };
}

/** Returns the CRC-32C of the bytes. To checksum data in parts, pass the previous result as `seed`. */
export function crc32c(bytes: Uint8Array, seed = 0): number {
  const length = bytes.length;
  if (length < MIN_KERNEL_BYTES) return crc32cByTable(bytes, seed);
  scratch ??= createScratch();
  const { kernels, views } = scratch;
  const shift = bytes.byteOffset % WORD_BYTES;
  const view = views[shift] as Buffer;
  if (length <= CHUNK_BYTES) {
    copyTo(view, bytes);
    return kernels.crc32c(WORKSPACE_BYTES + shift, length, seed);
  }
  let checksum = seed;
  for (let at = 0; at < length; at += CHUNK_BYTES) {
    const chunk = bytes.subarray(at, at + CHUNK_BYTES);
    copyTo(view, chunk);
    checksum = kernels.crc32c(WORKSPACE_BYTES + shift, chunk.length, checksum);
  }
  return checksum;
}

function copyTo(view: Buffer, bytes: Uint8Array): void {
  if (bytes.length < MIN_FILL_BYTES) view.set(bytes);
  else view.fill(bytes, 0, bytes.length);
}
