import { snappyBoundBytes } from '../kernels/index.ts';
import type { ScratchMemory } from '../kernels/scratch-memory.ts';
import { alignToWord, withScratchMemory } from '../kernels/scratch-memory.ts';
import { XERIAL_HEADER_BYTES, XERIAL_MAGIC, XERIAL_VERSION } from './xerial-format.ts';

/** The block size of Kafka's Java client. */
const XERIAL_BLOCK_BYTES = 32_768;
const LENGTH_BYTES = 4;
const MAX_VARINT_BYTES = 5;

/** Writes a raw block: its uncompressed length as a varint, then the body. Returns its end. */
function putRaw(scratch: ScratchMemory, source: number, length: number, at: number): number {
  let rest = length;
  let body = at;
  for (; rest > 0x7f; rest >>>= 7) scratch.bytes[body++] = (rest & 0x7f) | 0x80;
  scratch.bytes[body++] = rest;
  return body + scratch.kernels.snappyCompress(source, length, body);
}

function putWord(bytes: Uint8Array, at: number, word: number): void {
  bytes[at] = word >>> 24;
  bytes[at + 1] = word >>> 16;
  bytes[at + 2] = word >>> 8;
  bytes[at + 3] = word;
}

/** Compresses bytes to one raw Snappy block. */
export function snappyCompress(input: Uint8Array): Uint8Array {
  return withScratchMemory((scratch) => {
    const source = scratch.copyIn(input);
    const block = alignToWord(source + input.length);
    scratch.reserve(block + MAX_VARINT_BYTES + snappyBoundBytes(input.length));
    return scratch.copyOut(block, putRaw(scratch, source, input.length, block) - block);
  });
}

/** Compresses bytes to Snappy blocks in xerial's framing, as Kafka's Java client does. */
export function snappyCompressXerial(input: Uint8Array): Uint8Array {
  return withScratchMemory((scratch) => {
    const source = scratch.copyIn(input);
    const frame = alignToWord(source + input.length);
    const blocks = Math.ceil(input.length / XERIAL_BLOCK_BYTES);
    const maxBlockBytes = LENGTH_BYTES + MAX_VARINT_BYTES + snappyBoundBytes(XERIAL_BLOCK_BYTES);
    scratch.reserve(frame + XERIAL_HEADER_BYTES + blocks * maxBlockBytes);
    scratch.bytes.set(XERIAL_MAGIC, frame);
    putWord(scratch.bytes, frame + XERIAL_MAGIC.length, XERIAL_VERSION);
    putWord(scratch.bytes, frame + XERIAL_MAGIC.length + LENGTH_BYTES, XERIAL_VERSION);
    let at = frame + XERIAL_HEADER_BYTES;
    for (let done = 0; done < input.length; done += XERIAL_BLOCK_BYTES) {
      const length = Math.min(XERIAL_BLOCK_BYTES, input.length - done);
      const end = putRaw(scratch, source + done, length, at + LENGTH_BYTES);
      putWord(scratch.bytes, at, end - at - LENGTH_BYTES);
      at = end;
    }
    return scratch.copyOut(frame, at - frame);
  });
}
