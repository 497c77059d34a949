import type { ScratchMemory } from '../kernels/scratch-memory.ts';
import { alignToWord, withScratchMemory } from '../kernels/scratch-memory.ts';
import { xxhash32 } from '../xxhash32/index.ts';
import {
  FLAG_INDEPENDENT,
  FLAG_VERSION,
  FRAME_MAGIC,
  MIN_BLOCK_BYTES,
  MIN_BLOCK_CODE,
  STORED,
} from './frame-format.ts';

const HEADER_BYTES = 7;
const MARK_BYTES = 4;

/**
 * The header that Kafka's Java client writes: independent blocks of 64 KiB, no checksums, no content size.
 */
const header = makeHeader();

function makeHeader(): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES);
  new DataView(bytes.buffer).setUint32(0, FRAME_MAGIC, true);
  bytes[4] = FLAG_VERSION | FLAG_INDEPENDENT;
  bytes[5] = MIN_BLOCK_CODE << 4;
  bytes[6] = xxhash32(bytes.subarray(4, 6)) >>> 8;
  return bytes;
}

function putWord(bytes: Uint8Array, at: number, word: number): void {
  bytes[at] = word;
  bytes[at + 1] = word >>> 8;
  bytes[at + 2] = word >>> 16;
  bytes[at + 3] = word >>> 24;
}

/**
 * Writes one block with its length, uncompressed if compression does not shrink it. Returns the next address.
 */
function putBlock(scratch: ScratchMemory, source: number, length: number, at: number): number {
  const body = at + MARK_BYTES;
  const compressed = scratch.kernels.lz4CompressBlock(source, length, body, length - 1);
  if (compressed > 0) {
    putWord(scratch.bytes, at, compressed);
    return body + compressed;
  }
  putWord(scratch.bytes, at, length + STORED);
  scratch.bytes.copyWithin(body, source, source + length);
  return body + length;
}

/** Compresses bytes to one LZ4 frame, as Kafka's Java client does. */
export function lz4CompressFrame(input: Uint8Array): Uint8Array {
  return withScratchMemory((scratch) => {
    const source = scratch.copyIn(input);
    const blocks = Math.ceil(input.length / MIN_BLOCK_BYTES);
    const frame = alignToWord(source + input.length);
    scratch.reserve(frame + HEADER_BYTES + input.length + (blocks + 1) * MARK_BYTES);
    scratch.bytes.set(header, frame);
    let at = frame + HEADER_BYTES;
    for (let done = 0; done < input.length; done += MIN_BLOCK_BYTES) {
      at = putBlock(scratch, source + done, Math.min(MIN_BLOCK_BYTES, input.length - done), at);
    }
    putWord(scratch.bytes, at, 0);
    return scratch.copyOut(frame, at + MARK_BYTES - frame);
  });
}
